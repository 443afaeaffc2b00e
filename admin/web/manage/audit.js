// Who requested which change, and its outcome.
import { api } from '../lib/api.js';
import { fill, h, heading, mark } from '../lib/dom.js';
import { outcomeText, sentence } from '../lib/errors.js';
import { list } from '../lib/list.js';
import { actorName, detailsOf, objectOf } from './audit-details.js';
import { none, paging, wholeName } from './parts.js';
import { t, tn, tx } from './zh.js';

// The prefixes of operation names.
const groups = [
  'acl', 'alarm', 'api-token', 'apply', 'backup', 'ban', 'ca', 'cert', 'config', 'connector', 'device', 'drain', 'enrolment', 'history',
  'import', 'join', 'leave', 'login', 'publish', 'retained', 'session', 'setting', 'share', 'token', 'user',
];

/** @param {Schema<'AuditRecord'>} r */
const outcomeOf = r => r.refused ? t('Refused: {reason}', { reason: outcomeText(r) ?? r.refused }) : t('Succeeded');

/** @param {Schema<'AuditRecord'>} r */
const outcomeCell = r => r.refused
  ? mark('critical', h('span', {}, tx('Refused: {reason}', { reason: outcomeText(r) ?? sentence(r.refused) }))) : mark('ok', t('Succeeded'));

/**
 * The details quote rules, names and notes as they were typed.
 * @param {Schema<'AuditRecord'>} r
 */
const detailsCell = r => detailsOf(r) ? h('span', { translate: 'no' }, detailsOf(r)) : none();

/** @type {Column<Schema<'AuditRecord'>>[]} */
const columns = [
  { name: t('Time'), sort: 'newest', descending: true, value: r => new Date(r.at) },
  { name: t('By'), sort: 'actor', class: 'actor', phone: 'beneath', value: r => actorName(r.actor) },
  { name: t('Operation'), sort: 'operation', class: 'mono nowrap', phone: 'beside', value: r => r.operation },
  { name: t('Object'), sort: 'subject', phone: 'beneath', value: objectOf, cell: r => r.subject ? wholeName(objectOf(r)) : none() },
  { name: t('Details'), class: 'words', value: detailsOf, cell: detailsCell },
  { name: t('Outcome'), class: 'words', value: outcomeOf, cell: outcomeCell },
  { name: t('Node'), value: r => r.node },
];

/**
 * @param {HTMLElement} box
 * @param {Page} page
 */
export function show(box, page) {
  fill(box, heading(t('Audit log'), t('Changes and attempted changes to the cluster, newest first. Messages that MQTT clients publish are not recorded.')), list(page, {
    label: t('Audit log'), file: 'audit-log', columns, search: t('Search people, operations and objects'), every: 10000,
    filters: [
      { name: 'operation', label: t('Operation'), options: [['', t('Any operation')], ...groups.map(g => [g, g])] },
      { name: 'refused', label: t('Outcome'), options: [['', t('Any outcome')], ['true', t('Refused')]] },
    ],
    load(query, signal) {
      const { operation, refused } = query.filters;
      return api('GET', '/v1/audit', { query: { ...paging(query, 'newest'), operation, refused: refused === 'true' }, signal });
    },
    total: n => tn(n, '{n} record', '{n} records'),
    empty: [t('No changes yet'), t('Every change made with a command, the API or this dashboard is recorded here.')],
  }).element);
}
