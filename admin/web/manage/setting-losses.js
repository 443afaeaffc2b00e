// What a change of a setting deletes.
import { api } from '../lib/api.js';
import { h, notice } from '../lib/dom.js';
import { count } from '../lib/format.js';
import { state } from '../lib/state.js';
import { t, tn } from './zh.js';

/** The units of internal/units, in bytes or seconds. @type {Record<string, number | undefined>} */
const units = {
  '': 1, B: 1, kB: 1e3, KB: 1e3, MB: 1e6, GB: 1e9, TB: 1e12, KiB: 2 ** 10, MiB: 2 ** 20, GiB: 2 ** 30, TiB: 2 ** 40,
  ns: 1e-9, us: 1e-6, µs: 1e-6, μs: 1e-6, ms: 1e-3, s: 1, m: 60, h: 3600, d: 86400, w: 604800,
};

/**
 * A count, size or age as a number. 0 means no limit, and so does text that the server will refuse.
 * @param {string} value
 */
const amount = value => [...value.matchAll(/([\d.]+)\s*(\p{L}*)/gu)]
  .reduce((sum, [, n, unit]) => sum + Number(n) * (units[unit] ?? 0), 0) || Infinity;

/** @type {(from: string, to: string) => boolean} */
const lower = (from, to) => amount(to) < amount(from);

const oldestQueued = t('Queues over the new limit lose their oldest messages immediately, until they are slightly below it.');
const largestQueues = t('If more than this is queued, the largest sessions lose their oldest messages immediately, and full connectors and worker pools refuse new ones.');

/** @type {Record<string, {deletes: (from: string, to: string) => boolean, words: string} | undefined>} */
const losses = {
  'audit.max_age': {
    deletes: (from, to) => from !== '0' && (amount(to) === Infinity || lower(from, to)),
    words: t('Older audit records beyond the newest 10,000 are deleted as new ones are added.'),
  },
  'clock.after_outage': {
    deletes: (from, to) => from !== to && to === 'follow',
    words: t('Outages then count towards expiry, which can delete sessions and messages, also for an outage in the past.'),
  },
  'devices.max': { deletes: lower, words: t('Device records beyond the new limit are deleted.') },
  'devices.max_age': { deletes: lower, words: t('Older device events are deleted, and so are the older records of devices that connected only once.') },
  'devices.max_bytes': { deletes: lower, words: t('The oldest device events beyond the new limit are deleted.') },
  presence: { deletes: (from, to) => from !== to && from === 'retained', words: t('The retained messages under $presence/ are deleted.') },
  'queue.max_age': { deletes: lower, words: t('Queued messages that are older than this are deleted immediately, also those of connectors.') },
  'queue.max_bytes': { deletes: lower, words: oldestQueued },
  'queue.max_messages': { deletes: lower, words: oldestQueued },
  'queue.qos0': { deletes: (from, to) => from !== to && to === 'off', words: t('The QoS 0 messages that are queued for offline clients are deleted.') },
  'queue.total_bytes': { deletes: lower, words: largestQueues },
  'queue.total_messages': { deletes: lower, words: largestQueues },
  'sparkplug.aware': { deletes: (from, to) => from !== to && to === 'off', words: t('The retained messages under $sparkplug/certificates/ are deleted.') },
};

/**
 * The limits whose effect the list of queues shows: its order, and whether a queue exceeds the limit.
 * @type {Record<string, {sort: string, exceeds: (queue: Schema<'DeviceSession'>, limit: number) => boolean} | undefined>}
 */
const perQueue = {
  'queue.max_age': { sort: 'oldest', exceeds: (q, limit) => Date.now() - Date.parse(q.queued_since ?? '') > limit * 1000 },
  'queue.max_bytes': { sort: 'bytes', exceeds: (q, limit) => q.queued_bytes > limit },
  'queue.max_messages': { sort: 'queue', exceeds: (q, limit) => q.queued_messages > limit },
};

const queuesRead = 500;

/**
 * @param {string} key
 * @param {number} limit
 */
async function affected(key, limit) {
  const rule = perQueue[key], stored = state.overview?.counts.stored_messages;
  if (!rule) return key.startsWith('queue.total_') && stored !== undefined && t('Messages queued now: {n}.', { n: count(stored) });
  const { items, next } = await api('GET', '/v1/devices', { query: { state: 'queued', sessions: true, sort: rule.sort, limit: queuesRead } });
  const over = (items ?? []).flatMap(({ session }) => session && rule.exceeds(session, limit) ? [session] : []);
  if (!over.length) return t('No queue of a client exceeds the new limit at present.');
  const more = next && over.length === items?.length || over.some(q => q.queued_more) ? '+' : '';
  const messages = over.reduce((sum, q) => sum + q.queued_messages, 0), queues = count(over.length) + more;
  if (key !== 'queue.max_messages') return t('Queues over the new limit: {queues}. Messages in them: {n}.', { queues, n: count(messages) + more });
  const kept = limit < 64 ? limit : limit - Math.floor(limit / 64) - 1; // as the leader trims
  return [t('Queues over the new limit: {queues}. Messages to be deleted: {n}.', { queues, n: count(messages - kept * over.length) + more }), ' ',
    tn(kept, 'Each keeps its newest message.', 'Each keeps its newest {n} messages.')];
}

/**
 * Returns a warning if changing a setting to this value can delete data.
 * @param {Schema<'Setting'>} setting
 * @param {string} value
 * @returns {Promise<Child>}
 */
export async function lossWarning({ key, value: before }, value) {
  const loss = losses[key];
  if (!loss?.deletes(before, value)) return null;
  const figures = await affected(key, amount(value));
  return [notice('warning', loss.words, ' ', t('This cannot be undone.')), figures && h('p', {}, figures)];
}
