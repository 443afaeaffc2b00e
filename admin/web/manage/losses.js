// The clients, connected or not, that a change of rules or users would affect.
import { h, name, notice } from '../lib/dom.js';
import { count, listOf } from '../lib/format.js';
import { table } from '../lib/table.js';
import { none } from './parts.js';
import { t, tn } from './zh.js';

const clientsShown = 100;

/** @param {string[] | null | undefined} filters */
const filtersCell = filters => filters?.length ? filters.map(f => h('div', {}, name(f))) : none();

/** @type {Column<Schema<'AccessLoss'>>[]} */
const columns = [
  { name: t('Client ID'), cell: l => [name(l.client), l.offline && h('span', { class: 'under' }, t('offline'))] },
  { name: t('User'), cell: l => l.user ? name(l.user) : none() },
  { name: t('Can no longer publish to'), phone: 'beneath', cell: l => filtersCell(l.publish) },
  { name: t('No longer receives'), phone: 'beneath', cell: l => filtersCell(l.subscribe) },
];

/** @type {Column<Schema<'AccessLoss'>>} */
const disconnectedColumn = { name: t('Is disconnected'), phone: 'beneath', value: l => Boolean(l.disconnected) };

/**
 * @param {number} affected
 * @param {Schema<'AccessLoss'>[]} losses some of the affected clients
 * @param {string[] | null | undefined} unasked the nodes that did not respond
 * @returns {Child}
 */
export function lossesView(affected, losses, unasked) {
  const shown = losses.slice(0, clientsShown);
  return [
    affected ? notice('critical', tn(affected, '{n} client would lose access.', '{n} clients would lose access.'))
      : notice('ok', t('No known client would lose access.')),
    unasked?.length ? notice('warning', t('The clients on {nodes} could not be checked.', { nodes: listOf(unasked) })) : null,
    shown.length > 0 && table(t('Affected clients'), shown.some(l => l.disconnected) ? [...columns, disconnectedColumn] : columns, shown),
    shown.length < affected && h('p', { class: 'hint' }, t('and {n} more', { n: count(affected - shown.length) })),
  ];
}
