// The columns of the device list, and the cells that the page of one device shares with it.
import { descriptionOf, h, link, mark, name } from '../lib/dom.js';
import { bytes, count, duration, protocol, time } from '../lib/format.js';
import { href } from '../lib/router.js';
import { outdated } from '../lib/state.js';
import { disconnectReason } from './codes.js';
import { deviceHref, deviceLink, sharedUser } from './link.js';
import { t, tn } from './zh.js';

/** @typedef {Schema<'Device'>} Device */

const indefinitely = 0xffffffff;

/** @param {string | undefined} at */
export const dateOf = at => at ? new Date(at) : null;

/** @param {string} words */
export const faint = words => h('span', { class: 'none' }, words);

/** @param {Device} d */
function stateWord(d) {
  const state = d.state === 'online' ? t('Online') : d.overdue ? t('Overdue') : d.asleep ? t('Asleep') : t('Offline');
  return outdated() ? t('{state} (last known)', { state }) : state;
}

/** @param {Device} d @returns {Child} */
export const stateOf = d => h('span', { class: 'states' },
  mark(outdated() ? 'off' : d.state === 'online' ? 'ok' : d.overdue ? 'warning' : 'off', stateWord(d)), d.flapping && mark('warning', t('Flapping')));

/** @param {Device} d @returns {Child} */
export const lastSeenOf = d => [
  d.last_seen && d.last_seen_approximate && h('abbr', { title: t('Approximate: its node did not report the last packet.') }, '~'),
  time(d.last_seen, 'ago'),
];

/** @param {string | undefined} user @returns {Child} */
export const userOf = user => user ? name(user) : faint(t('anonymous'));

/** How long a session outlives its connection. @param {number} seconds */
export const lifetimeOf = seconds => seconds === 0 ? t('While connected') : seconds === indefinitely ? t('Indefinitely') : duration(seconds);

/** @param {Device} d @returns {Child} */
const clientOf = d => sharedUser(d)
  ? [link(deviceHref(d.client), name(sharedUser(d))), h('span', { class: 'remark' }, t('without a client ID'))]
  : deviceLink(d.client);

/** @param {Device} d */
export const expiredOf = ({ session }) => session?.expired_messages ? tn(session.expired_messages, '{n} expired', '{n} expired') : '';

/** @param {Device} d @returns {Child} */
export function queueOf({ session }) {
  if (!session) return '–';
  const n = count(session.queued_messages) + (session.queued_more ? '+' : '');
  if (!session.queue_full) return n;
  return h('span', { title: t('The queue is at its limit: the oldest messages are being dropped.') }, mark('warning', t('{n} (full)', { n })));
}

/** The messages in a node's memory, which include those of QoS 0. @param {Device} d @returns {Child} */
function bufferOf(d) {
  const c = d.session?.connection;
  if (!c) return '–';
  if (!c.behind) return h('span', { title: bytes(c.queued_bytes) }, count(c.queued));
  return h('span', { title: t('{size} in memory, and more in the session queue', { size: bytes(c.queued_bytes) }) }, mark('warning', count(c.queued) + '+'));
}

/** The idle time stands out when the keep alive has nearly run out. @param {Device} d @returns {Child} */
function idleOf(d) {
  const c = d.session?.connection;
  if (!c) return '–';
  const seconds = c.quiet_ms / 1000, words = duration(seconds);
  const title = c.keep_alive_s ? t('Keep alive: {time}', { time: duration(c.keep_alive_s) }) : t('No keep alive');
  return h('span', { title }, c.keep_alive_s && seconds > c.keep_alive_s * 1.2 ? mark('warning', words) : words);
}

/** @param {Device} d @returns {Child} */
const expiresOf = ({ session, state }) => !session || state === 'online' ? '–' : session.ends ? time(session.ends, 'ago') : t('Never');

/** @satisfies {Record<string, Column<Device>>} */
const all = {
  client: { name: t('Client ID'), class: 'id', sort: 'client', value: d => d.client, cell: d => [clientOf(d), descriptionOf(d)] },
  description: { name: t('Description'), value: d => d.description },
  state: { name: t('State'), value: stateWord, cell: stateOf },
  lastSeen: { name: t('Last seen'), class: 'nowrap', sort: 'last_seen', descending: true, value: d => dateOf(d.last_seen), cell: lastSeenOf },
  user: { name: t('User'), class: 'id', sort: 'user', value: d => d.user, cell: d => userOf(d.user) },
  address: { name: t('Address'), class: 'nowrap', sort: 'address', value: d => d.address, cell: d => d.address ? name(d.address) : '–' },
  node: { name: t('Node'), class: 'nowrap', sort: 'node', value: d => d.node },
  protocol: { name: t('Protocol'), class: 'nowrap', sort: 'protocol', descending: true, value: d => d.protocol ? protocol(d.protocol) : null },
  connected: { name: t('Last connect'), class: 'nowrap', sort: 'connected', descending: true, value: d => dateOf(d.connected_at), cell: d => time(d.connected_at, 'ago') },
  disconnected: {
    name: t('Disconnected at'), class: 'nowrap', value: d => dateOf(d.last_disconnect?.at), cell: d => time(d.last_disconnect?.at, 'dateTime'),
  },
  reason: { name: t('Last disconnect'), value: d => d.last_disconnect && disconnectReason(d.last_disconnect.reason) },
  reconnects: { name: t('Reconnects/h'), num: true, sort: 'reconnects', descending: true, value: d => d.no_record ? null : d.reconnects },
  connections: { name: t('Connections'), num: true, sort: 'connections', descending: true, value: d => d.no_record ? null : d.connections },
  subscriptions: { name: t('Subscriptions'), num: true, sort: 'subscriptions', descending: true, value: d => d.session?.subscriptions },
  inFlight: { name: t('In flight'), num: true, sort: 'in_flight', descending: true, value: d => d.session?.connection?.in_flight },
  buffered: { name: t('Buffered'), num: true, sort: 'buffered', descending: true, value: d => d.session?.connection?.queued, cell: bufferOf },
  idle: { name: t('Idle'), num: true, sort: 'idle', descending: true, value: d => d.session?.connection && Math.round(d.session.connection.quiet_ms / 1000), cell: idleOf },
  queued: {
    name: t('Queued'), num: true, sort: 'queue', descending: true, value: d => d.session?.queued_messages,
    cell: d => [queueOf(d), expiredOf(d) && h('span', { class: 'under nowrap' }, expiredOf(d))],
  },
  bytes: {
    name: t('Queue size'), num: true, sort: 'bytes', descending: true, value: d => d.session?.queued_bytes,
    cell: d => d.session?.queued_bytes ? bytes(d.session.queued_bytes) : '–',
  },
  oldest: {
    name: t('Oldest message'), class: 'nowrap', sort: 'oldest', value: d => dateOf(d.session?.queued_since), cell: d => time(d.session?.queued_since, 'ago'),
  },
  expiry: {
    name: t('Session kept'), class: 'nowrap', sort: 'expiry', descending: true, value: d => d.session?.expiry_s,
    cell: d => d.session ? lifetimeOf(d.session.expiry_s) : '–',
  },
  certificate: {
    name: t('Certificate expires'), class: 'nowrap', value: d => dateOf(d.certificate_expires), cell: d => time(d.certificate_expires, 'dateTime'),
  },
  expires: { name: t('Session expires'), class: 'nowrap', sort: 'expires', value: d => dateOf(d.session?.ends), cell: expiresOf },
};

/** The columns on the screen, by the state that is listed. @type {Record<string, (keyof typeof all)[]>} */
const shown = {
  '': ['client', 'state', 'lastSeen', 'user', 'address', 'node', 'reconnects', 'queued', 'expiry'],
  online: ['client', 'user', 'address', 'node', 'protocol', 'connected', 'subscriptions', 'inFlight', 'buffered', 'idle'],
  offline: ['client', 'lastSeen', 'reason', 'user', 'address', 'connections', 'queued', 'expires'],
  overdue: ['client', 'lastSeen', 'reason', 'user', 'address', 'queued'],
  asleep: ['client', 'lastSeen', 'reason', 'user', 'address', 'queued'],
  certificate_due: ['client', 'state', 'certificate', 'lastSeen', 'user', 'address'],
  flapping: ['client', 'state', 'reconnects', 'reason', 'lastSeen', 'user', 'address', 'node'],
  queued: ['client', 'state', 'queued', 'bytes', 'oldest', 'user', 'subscriptions', 'expires', 'lastSeen'],
  internal: ['client', 'state', 'queued', 'bytes', 'oldest', 'node', 'subscriptions'],
};

/** The values that a closed row shows on a phone, after the client ID. @type {Record<string, (keyof typeof all)[] | undefined>} */
const onPhone = {
  online: ['node', 'user'], offline: ['lastSeen', 'reason'], overdue: ['lastSeen', 'reason'], asleep: ['lastSeen', 'reason'],
  certificate_due: ['state', 'certificate'], queued: ['queued', 'oldest'], internal: ['queued', 'state'],
};

/** @type {Column<Device>[]} */
const neverConnected = [
  { name: t('User'), class: 'id', sort: 'user', value: d => d.user, cell: d => [link(href('admin/users', { q: d.user }), name(d.user)), descriptionOf(d)] },
  { name: t('Problems'), phone: 'beside', cell: d => link(href('problems', { q: d.user }), t('Search for this user')) },
];

/**
 * The columns for a state. An export has all columns, whichever are on the screen.
 * @param {string} state
 * @returns {Column<Device>[]}
 */
export function columnsFor(state) {
  if (state === 'never_connected') return neverConnected;
  const keys = shown[state], [beside, beneath] = onPhone[state] ?? ['state', 'lastSeen'];
  /** @type {Column<Device>[]} */
  const columns = keys.map(key => ({ ...all[key], phone: key === beside ? 'beside' : key === beneath ? 'beneath' : undefined }));
  for (const [key, column] of Object.entries(all)) {
    if (!keys.some(k => k === key)) columns.push({ ...column, only: 'csv', sort: undefined });
  }
  return columns;
}
