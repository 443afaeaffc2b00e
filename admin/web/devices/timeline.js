// A device's connects, disconnects and session events, and the periods in which it was offline.
import { api } from '../lib/api.js';
import { empty, fill, h, mark, name, notice } from '../lib/dom.js';
import { dateTime, duration, protocol, time } from '../lib/format.js';
import { list } from '../lib/list.js';
import { disconnectReason, eventKinds, sessionEnds } from './codes.js';
import { dateOf } from './columns.js';
import { technicalDetail } from './detail.js';
import { t } from './zh.js';

/**
 * For a disconnect, `back` is the time of the next connect: null if there is none yet, and
 * undefined if it is unknown.
 * @typedef {Schema<'DeviceEvent'> & {back?: string | null}} Entry
 */

/** @param {string} from @param {string} to */
const secondsBetween = (from, to) => Math.max(Date.parse(to) - Date.parse(from), 0) / 1000;

/** @param {Schema<'Peer'>} p */
const peerOf = p => t('from {address} as {user} on node {node}', { address: p.address ?? '–', user: p.user || t('anonymous'), node: p.node ?? '–' });

/** The main line of an event. @param {Entry} e */
function summaryOf(e) {
  switch (e.kind) {
    case 'connected': return e.resumed ? t('Session resumed') : t('New session');
    case 'disconnected': return disconnectReason(e.reason ?? 'unknown');
    case 'subscribed': case 'unsubscribed': return (e.filters ?? []).join(', ') + (e.more_filters ? ', …' : '');
    case 'trimmed': return e.reason ? t('The limit {setting} dropped queued messages.', { setting: e.reason }) : t('A limit dropped queued messages.');
    case 'purged': return t('An operator discarded the queued messages.');
    case 'session_ended': return sessionEnds[e.reason ?? 'unknown'] ?? e.text;
    case 'existing': return t('The session was imported, or is older than the timeline.');
  }
  return e.text;
}

/** The second line of an event. @param {Entry} e */
function detailOf(e) {
  if (e.kind === 'connected') return [peerOf(e), e.protocol && protocol(e.protocol)].filter(Boolean).join(' · ');
  if (e.kind !== 'disconnected') return '';
  const quiet = e.last_seen ? secondsBetween(e.last_seen, e.at) : 0;
  return [
    e.taken_over_by && peerOf(e.taken_over_by),
    e.connected_at && t('connected for {time}', { time: duration(secondsBetween(e.connected_at, e.at)) }),
    quiet >= 1 && t('last packet {time} earlier', { time: duration(quiet) }),
  ].filter(Boolean).join(' · ');
}

/** A device that sleeps between its readings ends each connection itself. @param {Entry} e */
const isPlanned = e => e.reason === 'disconnect';

/** @param {Entry} e @returns {Child} */
function outageOf(e) {
  if (e.back === undefined) return '';
  if (e.back === null) return mark(isPlanned(e) ? 'off' : 'warning', t('Still offline'));
  return [duration(secondsBetween(e.at, e.back)), h('span', { class: 'under' }, t('until {time}', { time: dateTime(e.back) }))];
}

/** @param {Entry} e @returns {Child} */
function kindOf(e) {
  const words = eventKinds[e.kind] ?? e.kind;
  if (e.kind === 'connected') return mark('ok', words);
  if (e.kind === 'disconnected') return mark(e.reason === 'disconnect' ? 'off' : 'warning', words);
  return mark(e.kind === 'trimmed' ? 'critical' : 'notice', words);
}

/** @type {Column<Entry>[]} */
const columns = [
  { name: t('Time'), class: 'nowrap', value: e => dateOf(e.at), cell: e => time(e.at, 'dateTime') },
  { name: t('Event'), phone: 'beside', value: e => eventKinds[e.kind] ?? e.kind, cell: kindOf },
  {
    name: t('Details'), class: 'words', phone: 'beneath', value: e => [summaryOf(e), e.detail, detailOf(e)].filter(Boolean).join('; '),
    cell: e => [
      e.filters?.length && e.kind.endsWith('subscribed') ? name(summaryOf(e)) : summaryOf(e),
      detailOf(e) && h('span', { class: 'under' }, detailOf(e)), e.kind === 'disconnected' && technicalDetail(e.detail),
    ],
  },
  { name: t('Offline for'), class: 'nowrap', only: 'screen', cell: outageOf },
  { name: t('Offline until'), only: 'csv', value: e => dateOf(e.back ?? undefined) },
];

/**
 * Pairs each disconnect with the connect that followed it.
 * @param {Schema<'DeviceEvent'>[]} events newest first
 * @param {Entry['back']} back the connect that follows the first event
 * @returns {[Entry[], Entry['back']]} the entries, and `back` for the next page
 */
function pairOutages(events, back) {
  const entries = events.map(e => {
    if (e.kind === 'connected') back = e.at;
    if (e.kind !== 'disconnected') return e;
    const entry = { ...e, back: e.reason === 'taken_over' ? undefined : back };
    back = undefined;
    return entry;
  });
  return [entries, back];
}

/** A bar of the time that the entries cover, with the outages in it. @param {Entry[]} entries @param {boolean} newest @returns {Child} */
function availability(entries, newest) {
  const changes = entries.filter(e => e.kind === 'connected' || e.kind === 'disconnected');
  if (!changes.length) return null;
  const from = Date.parse(changes[changes.length - 1].at), latest = Date.parse(changes[0].back ?? changes[0].at);
  const to = Math.max(newest ? Date.now() : latest, latest + 1);
  const outages = changes.filter(e => e.back !== undefined).map(e => {
    const start = Date.parse(e.at), end = e.back ? Date.parse(e.back) : to;
    const bar = h('span', { class: isPlanned(e) && 'planned', title: `${dateTime(e.at)} · ${duration((end - start) / 1000)} · ${summaryOf(e)}` });
    bar.style.left = 100 * (start - from) / (to - from) + '%';
    bar.style.width = 100 * (end - start) / (to - from) + '%';
    return bar;
  });
  return h('figure', { class: 'availability' },
    h('div', { role: 'img', 'aria-label': t('Online and offline periods of the events below') }, outages),
    h('figcaption', {}, h('span', {}, dateTime(from)), h('span', { class: 'states' }, mark('ok', t('Online')), mark('critical', t('Offline')),
      changes.some(isPlanned) && mark('off', t('Normal disconnect'))),
      h('span', {}, newest ? t('now') : dateTime(to))));
}

/** @type {import('./device.js').DeviceTab} */
export function showTimeline(box, page, summary) {
  if (summary.device?.internal) {
    fill(box, empty(t('No timeline'), t('Internal sessions have no timeline.')));
    return;
  }
  const client = page.params.client, above = h('div', { class: 'stack' });
  /** @type {Map<string, Entry['back']>} by the cursor of a page */
  const backs = new Map([['', null]]);
  const events = list(page, {
    label: t('Timeline'), file: 'timeline', columns, every: 10_000,
    empty: [t('No events'), t('This client ID has not connected, or its events have expired.')],
    load: async ({ cursor, limit }, signal) => {
      const answer = await api('GET', '/v1/devices/{client}/events', { path: { client }, query: { cursor, limit }, signal });
      const [items, back] = pairOutages(answer.items ?? [], backs.get(cursor));
      if (answer.next) backs.set(answer.next, back);
      return { ...answer, items, newest: !cursor };
    },
    onPage: answer => fill(above, availability(answer.items, answer.newest), answer.gap && notice('warning', t('Some events of this period are missing.'))),
  });
  fill(box, above, events.element);
  /** @param {Schema<'DeviceSummary'>} s */
  const version = s => JSON.stringify([s.device?.state, s.device?.connected_at, s.device?.no_record, Boolean(s.session)]);
  let shown = version(summary);
  return next => {
    if (version(next) !== shown) events.reload();
    shown = version(next);
  };
}
