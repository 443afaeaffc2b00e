// The first screen: is the site all right?
import { affectedPage } from '../alarms/links.js';
import { sentence } from '../alarms/parts.js';
import { alarmSymptom, alarmText, alarmTitle, causesFirst, needsAttention } from '../alarms/text.js';
import { api, isAbort, messageOf, poll } from '../lib/api.js';
import { fill, h, link, loading, mark, notice, patch, tiles } from '../lib/dom.js';
import { bytes, count, rate, time } from '../lib/format.js';
import { clusterRate } from '../lib/rates.js';
import { href } from '../lib/router.js';
import { onChange, outdated, state } from '../lib/state.js';
import { charts } from './charts.js';
import { firstSteps } from './steps.js';
import { isEmpty, verdict } from './verdict.js';
import { t, tn, tx } from './zh.js';

const alarmsShown = 4;

/** @type {Record<string, string>} */
const levelNames = { critical: t('Critical'), warning: t('Warning') };

/**
 * @param {HTMLElement} box
 * @param {Page} page
 */
export function show(box, page) {
  const status = h('div', {}, loading()), steps = h('div', { hidden: true }), figures = h('div', { class: 'stack' });
  fill(box, h('h1', { class: 'hidden' }, t('Overview')), h('div', { class: 'stack' }, status, steps, figures), charts(page));

  /** @type {Schema<'DeviceCounts'> | null} */
  let devices = null;
  let devicesError = '';
  const draw = () => {
    const o = state.overview;
    if (!o || !devices && !devicesError) return;
    patch(status, headline(o, devices));
    steps.hidden = outdated() || !isEmpty(devices);
    if (!steps.hidden && !steps.firstChild) fill(steps, firstSteps(page));
    patch(figures, tiles([...deviceTiles(o, devices).map(lastKnown), ...loadTiles(o), ...connectorTiles(o), ifConnected(toleranceTile(o))]),
      devicesError && state.connected && notice('warning', t('The devices could not be counted: {error}', { error: devicesError })));
  };
  onChange(page.signal, draw);
  poll(page.signal, 2000, async () => {
    try {
      devices = await api('GET', '/v1/device-counts', { signal: page.signal });
      devicesError = '';
    } catch (error) {
      if (isAbort(error)) return;
      devicesError = messageOf(error);
    }
    draw();
  });
}

/**
 * @param {Schema<'Overview'>} o
 * @param {Schema<'DeviceCounts'> | null} devices
 */
function headline(o, devices) {
  const { level, title, detail } = verdict(o, outdated() ? null : devices, state.connected);
  const alarms = causesFirst(o.alarms).filter(needsAttention), more = alarms.length - alarmsShown;
  return h('section', { class: `verdict ${level}`, 'aria-label': t('Status') },
    h('div', { class: 'line' }, h('h2', { 'aria-live': 'polite' }, mark(level, title)), h('p', {}, detail)),
    alarms.length > 0 && h('ul', { class: 'current-alarms' },
      alarms.slice(0, alarmsShown).map(a => h('li', { class: alarms.some(cause => cause.kind === a.caused_by) && 'effect' },
        mark(a.level === 'critical' ? 'critical' : 'warning', levelNames[a.level] ?? a.level),
        h('div', {}, link(href('alarms', { id: a.id }), alarmTitle(a)), affected(a)), a.since && time(a.since, 'ago'))),
      more > 0 && h('li', {}, h('span', {}), link(href('alarms'), tn(more, '{n} more alarm', '{n} more alarms')))));
}

/**
 * Names the devices or topics of an alarm, with their places. An alarm that is known only from its record has no separate symptom.
 * @param {Schema<'Alarm'>} alarm
 */
function affected(alarm) {
  const text = alarmSymptom(alarm) || (alarm.devices?.length || alarm.topics?.length) && alarmText(alarm);
  return text ? h('p', { class: 'affected' }, sentence(text), ' ', affectedPage(alarm)) : null;
}

/** @typedef {Parameters<typeof tiles>[0][number]} Tile */

/**
 * Moves a figure that cannot be current into the note.
 * @param {Tile} tile
 * @returns {Tile}
 */
const lastKnown = tile => outdated() ? { ...tile, value: t('Unknown'), level: false, note: tx('last known: {value}', { value: tile.value }) } : tile;

/**
 * Does the same for a figure that a node also knows without a quorum.
 * @param {Tile} tile
 */
const ifConnected = tile => state.connected ? tile : lastKnown(tile);

/**
 * @param {Schema<'Overview'>} o
 * @param {Schema<'DeviceCounts'> | null} devices
 * @returns {Tile[]}
 */
const deviceTiles = (o, devices) => [
  {
    id: 'online', label: t('Devices online'), value: devices ? count(devices.online) : '–', href: href('devices', { state: 'online' }),
    note: tn(o.counts.clients, '{n} client connected', '{n} clients connected'),
  },
  {
    id: 'offline', label: t('Devices offline'), value: devices ? count(devices.offline) : '–', href: href('devices', { state: 'offline' }),
    level: devices?.overdue ? 'warning' : devices !== null && devices.offline > devices.asleep && 'notice',
    note: devices?.overdue || devices?.asleep ? t('{overdue} overdue, {asleep} asleep', { overdue: count(devices.overdue), asleep: count(devices.asleep) })
      : devices?.never_connected ? tn(devices.never_connected, '{n} user has never connected', '{n} users have never connected') : t('seen before, missing now'),
  },
  {
    id: 'flapping', label: t('Flapping'), value: devices ? count(devices.flapping) : '–', href: href('devices', { state: 'flapping' }),
    level: Boolean(devices?.flapping) && 'warning', note: t('5 or more reconnects in an hour'),
  },
];

/** @param {number | null} n */
const perSecond = n => n === null ? '–' : rate(n);

/**
 * @param {Schema<'Overview'>} o
 * @returns {Tile[]}
 */
function loadTiles(o) {
  const dropped = clusterRate('dropped'), size = bytes(o.counts.stored_bytes);
  return [
    ifConnected({
      id: 'messages', label: t('Messages in/s'), value: perSecond(clusterRate('messages_in')), href: href(dropped ? 'problems' : 'topics'),
      level: Boolean(dropped) && 'warning',
      note: dropped ? t('{out}/s out, {dropped}/s dropped', { out: perSecond(clusterRate('messages_out')), dropped: rate(dropped) })
        : t('{out}/s out', { out: perSecond(clusterRate('messages_out')) }),
    }),
    lastKnown({
      id: 'queued', label: t('Queued messages'), value: count(o.counts.stored_messages), href: href('devices', { state: 'queued' }),
      note: o.connectors?.some(c => c.backlog) ? t('{size}, including those for connectors', { size }) : size,
    }),
  ];
}

/** @type {(part: number, whole: number) => string} */
const share = (part, whole) => t('{part} of {whole}', { part: count(part), whole: count(whole) });

/**
 * The backlog of the connectors is part of the queued messages, so this tile shows whether they work.
 * @param {Schema<'Overview'>} o
 * @returns {Tile[]}
 */
function connectorTiles(o) {
  const all = o.connectors ?? [], rejected = all.reduce((sum, c) => sum + c.refused, 0);
  if (!all.length) return [];
  const [running, failing, paused, starting] = ['running', 'waiting', 'paused', 'starting'].map(wanted => all.filter(c => c.state === wanted).length);
  const notes = [
    failing && t('{n} failing', { n: count(failing) }), paused && t('{n} paused', { n: count(paused) }),
    starting && t('{n} starting', { n: count(starting) }), rejected && tn(rejected, '{n} message rejected', '{n} messages rejected'),
  ];
  return [lastKnown({
    id: 'connectors', label: t('Connectors running'), value: share(running, all.length), href: href('admin/connectors'),
    level: failing > 0 && 'warning', note: notes.filter(Boolean).join(' · ') || t('no rejected messages'),
  })];
}

/**
 * @param {Schema<'Overview'>} o
 * @returns {Tile}
 */
function toleranceTile(o) {
  const spare = o.health.quorum === 'lost' ? -1 : o.health.tolerated_failures, nodes = o.nodes ?? [], up = share(nodes.filter(n => n.up).length, nodes.length);
  const zones = o.critical_zones?.join(', ');
  const tolerated = zones ? t('cannot lose zone {zones}', { zones }) : tn(spare, 'tolerates {n} failure', 'tolerates {n} failures');
  return {
    id: 'tolerance', label: t('Nodes up'), value: spare < 0 ? t('No quorum') : up, href: href('cluster'),
    level: spare < 0 ? 'critical' : (spare === 0 || Boolean(zones)) && 'warning',
    note: spare < 0 ? up : spare === 0 ? t('cannot tolerate a failure') : tolerated,
  };
}
