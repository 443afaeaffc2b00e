// The members of the cluster, and the state of Raft.
import { button, card, fill, h, heading, loading, mark, name, notice, pairs, patch, tiles } from '../lib/dom.js';
import { bytes, compare, count, date, duration, rate } from '../lib/format.js';
import { nodeRate } from '../lib/rates.js';
import { may, onOverview } from '../lib/state.js';
import { table } from '../lib/table.js';
import { drain, endDrain } from './drain.js';
import { t, tn } from './zh.js';

/** @typedef {Schema<'NodeReport'>} Member */

/** @type {Record<string, string>} */
const roleNames = { leader: t('Leader'), voter: t('Voter'), serving: t('Non-voting'), 'non-voter': t('Catching up') };

/**
 * @param {HTMLElement} box
 * @param {Page} page
 */
export function show(box, page) {
  const content = h('div', { class: 'stack' }, loading());
  fill(box, heading(t('Nodes'), t('Every node has all the data. The cluster serves clients while a majority of its voters is up.')), content);
  const columns = may('operator') ? [...nodeColumns, drainColumn] : nodeColumns;
  onOverview(page.signal, o => {
    const nodes = (o.nodes ?? []).toSorted((a, b) => compare(a.node, b.node));
    patch(content, summary(o),
      o.critical_zones && notice('warning', t('The cluster would stop if it lost any of these zones: {zones}. Keep voters running in three places.', { zones: o.critical_zones.join(', ') })),
      table(t('Nodes'), nodes.some(n => n.zone) ? columns.toSpliced(3, 0, zoneColumn) : columns, nodes, { row: n => ({ 'data-node': n.node }) }),
      o.endpoint && endpointCard(o.endpoint),
      h('h2', {}, t('Replication')),
      table(t('Replication'), raftColumns, nodes),
      card(t('Raft, as seen by {node}', { node: o.node }), pairs([
        [t('Cluster ID'), name(o.cluster_id)],
        [t('Term'), count(o.term)],
        [t('Last index'), count(o.last_index)],
        [t('Commit index'), count(o.commit_index)],
        [t('Applied index'), count(o.applied_index)],
      ])));
  });
}

/** @param {Schema<'Overview'>} o */
function summary(o) {
  const { voters, voters_up: up, quorum } = o.health, nodes = o.nodes ?? [];
  const electing = quorum === 'electing', spare = quorum === 'lost' ? -1 : o.health.tolerated_failures;
  const lag = Math.max(0, ...nodes.map(n => n.lag)), down = nodes.filter(n => !n.up).length;
  return tiles([
    {
      id: 'leader', label: t('Leader'), value: o.leader || t('None'), level: !o.leader && (electing ? 'warning' : 'critical'),
      note: electing ? t('election in progress') : t('term {term}', { term: count(o.term) }),
    },
    {
      id: 'voters', label: t('Voters up'), value: t('{up} of {all}', { up, all: voters }), level: spare < 0 ? 'critical' : spare === 0 && 'warning',
      note: spare < 0 ? t('no quorum') : spare === 0 ? t('cannot lose a voter') : tn(spare, 'can lose {n} voter', 'can lose {n} voters'),
    },
    {
      id: 'log', label: t('Raft log entries'), value: count(o.commit_index),
      note: down ? tn(down, '{n} node is unreachable', '{n} nodes are unreachable')
        : lag ? tn(lag, 'at most {n} entry behind', 'at most {n} entries behind') : t('all nodes are in sync'),
    },
    { id: 'sessions', label: t('Sessions'), value: count(o.counts.client_sessions), note: tn(o.counts.subscriptions, '{n} stored subscription', '{n} stored subscriptions') },
  ]);
}

/** @param {Schema<'FloatingAddress'>} endpoint */
function endpointCard({ address, hosts, holders }) {
  /** @type {Record<string, () => Child>} */
  const states = {
    holder: () => mark((holders ?? []).length > 1 ? 'critical' : 'ok', t('Holds the address')),
    standby: () => mark('ok', t('Can take the address')),
    fault: () => mark('warning', t('Network or HAProxy not ready')),
    stopped: () => mark('warning', t('keepalived is stopped')),
    installing: () => mark('notice', t('Being installed')),
    outdated: () => mark('notice', t('Installed by an older version')),
    unknown: () => mark('warning', t('Its node does not respond')),
  };
  return card(t('Floating address {address}', { address }), pairs((hosts ?? []).map(host => [host.node, states[host.state]?.() ?? host.state])));
}

/** @param {Member} n */
function nodeState(n) {
  if (!n.up) return mark('critical', t('Down'));
  if (n.draining) return mark('notice', n.clients ? t('Draining') : t('Drained'));
  if (n.disk === 'full') return mark('critical', t('Disk full'));
  if (n.disk === 'low') return mark('warning', t('Disk low'));
  if (n.refusing_clients) return mark('warning', t('Memory low'));
  return n.ready ? mark('ok', t('Ready')) : mark('warning', t('Not ready'));
}

/**
 * A cell that only a reachable node can fill.
 * @param {(n: Member) => Child} cell
 * @returns {(n: Member) => Child}
 */
const reported = cell => n => n.up && cell(n) || '–';

/** @type {(free: number, size: number | undefined) => Child} */
const capacity = (free, size) => size ? [bytes(Math.max(0, free)), ' ', h('span', { class: 'under' }, t('of {size}', { size: bytes(size) }))] : null;

/** @type {(counter: import('../lib/rates.js').Counter) => (n: Member) => Child} */
const rateCell = counter => n => {
  const value = nodeRate(n, counter);
  return value === null ? '–' : rate(value);
};

/**
 * A long address is broken in its host, and never in its port.
 * @param {Member} n
 */
function addressOf({ address }) {
  const port = Math.max(0, address.lastIndexOf(':'));
  return h('span', { class: 'under' }, address.slice(0, port), h('span', { class: 'nowrap' }, address.slice(port)));
}

/** @type {Column<Member>} */
const zoneColumn = { name: t('Zone'), phone: 'beneath', value: n => n.witness ? t('{zone} (witness)', { zone: n.zone ?? '' }) : n.zone };

/** @type {Column<Member>[]} */
const nodeColumns = [
  { name: t('Node'), cell: n => [name(n.node), ' ', addressOf(n)] },
  { name: t('State'), phone: 'beside', cell: nodeState },
  { name: t('Role'), phone: 'beneath', class: 'nowrap', value: n => roleNames[n.role] ?? n.role },
  { name: t('Clients'), phone: 'beneath', num: true, cell: reported(n => count(Math.max(0, n.clients - (n.connectors ?? 0)))) },
  { name: t('In/s'), num: true, cell: rateCell('messages_in') },
  { name: t('Out/s'), num: true, cell: rateCell('messages_out') },
  { name: t('Disk free'), num: true, cell: reported(n => capacity(n.disk_free_bytes ?? 0, n.disk_size_bytes)) },
  { name: t('Memory free'), num: true, cell: reported(n => capacity((n.memory_limit_bytes ?? 0) - (n.memory_used_bytes ?? 0), n.memory_limit_bytes)) },
  { name: t('Uptime'), num: true, cell: reported(n => duration(n.uptime_s)) },
];

/** @type {Column<Member>} */
const drainColumn = {
  name: '', class: 'actions',
  cell: ({ node, up, draining }) => up && (draining
    ? button(t('Return to service'), () => endDrain(node), { 'aria-label': t('Return to service: {node}', { node }) })
    : button(t('Drain…'), () => drain(node), { 'aria-label': t('Drain {node}', { node }) })),
};

/** @type {Column<Member>[]} */
const raftColumns = [
  { name: t('Node'), cell: n => name(n.node) },
  { name: t('Applied index'), phone: 'beneath', num: true, cell: reported(n => count(n.applied_index)) },
  { name: t('Entries behind'), phone: 'beneath', num: true, cell: reported(n => count(n.lag)) },
  { name: t('Lease left'), num: true, cell: reported(n => n.lease_ms >= 0 && t('{n} ms', { n: count(n.lease_ms) })) },
  { name: t('Feature level'), num: true, value: n => n.feature_level },
  { name: t('Certificate expires'), num: true, cell: reported(n => n.cert_until && date(n.cert_until)) },
  { name: t('Version'), class: 'words', value: n => n.version },
];
