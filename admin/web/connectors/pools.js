// Worker pools, which the API calls share groups: their list, and the members of one.
import { deviceLink } from '../devices/link.js';
import { api, ApiError } from '../lib/api.js';
import { dialog, reportChange, toast } from '../lib/dialog.js';
import { button, card, fill, h, heading, link, mark, name, notice, pairs, patch, text, tiles } from '../lib/dom.js';
import { errorText } from '../lib/errors.js';
import { field, select, valueOf } from '../lib/form.js';
import { count, time } from '../lib/format.js';
import { list } from '../lib/list.js';
import { href } from '../lib/router.js';
import { may } from '../lib/state.js';
import { adminActions, chips, dateOf, rowButton } from '../manage/parts.js';
import { rejectedOfPool } from './poolrejected.js';
import { t, tn } from './zh.js';

/** @typedef {Schema<'ShareGroup'>} Pool */

const refreshEvery = 3000;

/** @type {Record<string, {title: string, effect: string} | undefined>} */
const strategies = {
  spread: { title: t('Spread'), effect: t('A message goes to the member with the fewest unacknowledged messages. There is no order between members.') },
  topic: { title: t('By topic'), effect: t('All messages of a topic go to the same member, in order.') },
  client: { title: t('By publisher'), effect: t('All messages of a publisher go to the same member, in order.') },
  first: { title: t('One active member'), effect: t('All messages go to the member that has been connected for longest. The others are on standby.') },
};

/** @type {Record<string, [Level, string] | undefined>} */
const memberStates = {
  online: ['ok', t('Online')], active: ['ok', t('Active')], standby: ['notice', t('Standby')],
  leaving: ['notice', t('Leaving')], denied: ['warning', t('Denied by the ACL rules')], offline: ['off', t('Offline')],
};

/** @param {Pool} pool */
const strategyOf = pool => strategies[pool.strategy]?.title ?? pool.strategy;

/** @type {(pool: Pool) => [Level, string]} */
function stateOf(pool) {
  if (!pool.member_count) return pool.refused ? ['warning', t('Ended, with rejected messages')] : ['off', t('No members')];
  if (pool.queue_full) return ['critical', t('Dropping messages')];
  if (pool.connected && pool.refused) return ['warning', t('Has rejected messages')];
  return pool.connected ? ['ok', t('Online')] : ['warning', t('All members offline')];
}

/** @param {Pool} pool */
function filtersOf(pool) {
  const shown = (pool.filters ?? []).map(f => f.filter), more = pool.filter_count - shown.length;
  return [chips(shown), more > 0 && h('span', { class: 'under' }, t('and {n} more', { n: count(more) }))];
}

/** @param {Pool} pool */
const connectedOf = pool => t('{connected} of {n}', { connected: count(pool.connected), n: count(pool.member_count) });

/**
 * @param {Pool} pool
 * @param {string} strategy
 */
async function saveStrategy({ name: group, version }, strategy) {
  const path = { name: group };
  try {
    const change = await api('PUT', '/v1/shares/{name}', { path, body: { strategy, if_version: version } });
    // The server's only warning is that the pool has no members, which the page shows.
    reportChange({ ...change, warnings: [] });
  } catch (error) {
    // The default strategy is not stored, so the server reports another person's change of it as "exists already".
    const overtaken = error instanceof ApiError && error.kind === 'conflict'
      && (await api('GET', '/v1/shares/{name}/members', { path, query: { limit: 1 } })).group.version !== version;
    throw overtaken ? new Error(errorText({ code: 'edit_conflict', args: { kind: 'share', name: group } })) : error;
  }
}

/** @param {Pool} pool */
async function changeStrategy(pool) {
  const control = select('strategy', Object.entries(strategies).map(([value, words]) => [value, words?.title ?? value]), pool.strategy);
  const effect = h('p', { role: 'status' }), explain = () => text(effect, strategies[control.value]?.effect ?? '');
  control.addEventListener('change', explain);
  explain();
  const saved = await dialog(t('Strategy of {name}', { name: pool.name }), [
    field(t('Strategy'), control), effect,
    h('p', { class: 'hint' }, t('It applies to the backlog too, but only later messages are certain to be in the new order.')),
  ], {
    label: t('Save'), run: data => saveStrategy(pool, valueOf(data, 'strategy')),
  });
  if (saved) toast(t('The strategy was saved.'));
}

/**
 * @param {HTMLElement} box
 * @param {Page} page
 */
export function showPools(box, page) {
  /** @type {Column<Pool>[]} */
  const columns = [
    { name: t('Pool'), value: p => p.name, cell: p => link(href('pool', { name: p.name }), name(p.name)) },
    { name: t('Status'), phone: 'beside', value: p => stateOf(p)[1], cell: p => mark(...stateOf(p)) },
    { name: t('Topic filters'), class: 'words', value: p => p.filters?.map(f => f.filter).join(' '), cell: filtersOf },
    { name: t('Strategy'), value: strategyOf },
    { name: t('Members online'), num: true, phone: 'beneath', value: connectedOf },
    { name: t('Backlog'), num: true, phone: 'beneath', value: p => p.backlog },
    { name: t('Oldest message'), value: p => dateOf(p.oldest), cell: p => time(p.oldest, 'ago') },
    ...adminActions((/** @type {Pool} */ p) => rowButton(t('Change strategy'), p.name, () => changeStrategy(p).finally(reload))),
  ];
  const { element, reload } = list(page, {
    label: t('Worker pools'), file: 'worker-pools', columns, search: t('Search pools'), every: refreshEvery,
    load: ({ q, cursor, limit }, signal) => api('GET', '/v1/shares', { query: { q, cursor, limit, brief: true }, signal }),
    total: n => tn(n, '{n} pool', '{n} pools'),
    empty: [t('There are no worker pools'), t('A pool appears when a client subscribes to $share/NAME/FILTER.')],
  });
  fill(box, heading(t('Worker pools'), t('Clients that subscribe to $share/NAME/FILTER share its messages: each goes to one member.')), element);
}

/** @type {Column<Schema<'ShareMember'>>[]} */
const memberColumns = [
  { name: t('Client ID'), value: m => m.client, cell: m => deviceLink(m.client) },
  { name: t('Status'), phone: 'beside', value: m => memberStates[m.state]?.[1], cell: m => mark(...memberStates[m.state] ?? ['notice', m.state]) },
  { name: t('Topic filter'), value: m => m.filter, cell: m => name(m.filter ?? '') },
  { name: t('Node'), value: m => m.node },
  { name: 'QoS', num: true, value: m => m.qos },
  { name: t('Unacknowledged'), num: true, phone: 'beneath', value: m => m.held },
  { name: t('Most at a time'), num: true, value: m => m.window },
  { name: t('Partitions of 256'), num: true, value: m => m.partitions },
];

/** @param {Pool} pool */
const summary = pool => [
  pool.queue_full && notice('critical', t('The backlog is at a queue limit, so its oldest messages are dropped.')),
  pool.order_per_filter && notice('notice', t('This pool has several topic filters, and messages stay in order only within each of them.')),
  tiles([
    { id: 'members', label: t('Members online'), value: connectedOf(pool), level: pool.member_count > 0 && !pool.connected && 'warning' },
    { id: 'waiting', label: t('Waiting for a member'), value: count(pool.waiting) },
    { id: 'held', label: t('Unacknowledged'), value: count(pool.backlog - pool.waiting), note: t('Given to members') },
    { id: 'rejected', label: t('Rejected'), value: count(pool.refused ?? 0), level: pool.refused > 0 && 'warning' },
    { id: 'oldest', label: t('Oldest message'), value: time(pool.oldest, 'ago') },
  ]),
  card('', pairs([
    [t('Status'), mark(...stateOf(pool))],
    [t('Strategy'), [strategyOf(pool), h('span', { class: 'under' }, strategies[pool.strategy]?.effect)]],
    [t('Topic filters'), filtersOf(pool)],
  ])),
];

/**
 * @param {HTMLElement} box
 * @param {Page} page
 */
export function showPool(box, page) {
  const path = { name: page.query.get('name') ?? '' }, details = h('div', { class: 'stack' });
  /** @type {Pool | undefined} */
  let pool;
  const change = button(t('Change strategy'), () => pool && changeStrategy(pool).finally(members.reload), { hidden: true });
  const members = list(page, {
    label: t('Members'), file: 'pool-members', columns: memberColumns, every: refreshEvery,
    load: ({ cursor, limit }, signal) => api('GET', '/v1/shares/{name}/members', { path, query: { cursor, limit }, signal }),
    onPage({ group }) {
      pool = group;
      change.hidden = false;
      patch(details, summary(group));
      rejected.update(group);
    },
    empty: [t('No members'), t('Check that the workers subscribe to $share/NAME/FILTER with the name of this pool.')],
  });
  const rejected = rejectedOfPool(page, path);
  page.setTitle(path.name);
  fill(box, heading(name(path.name), t('Worker pool'), may('admin') && change), details, h('h2', {}, t('Members')), members.element,
    rejected.section);
}
