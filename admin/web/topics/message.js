// One message: its payload, its Sparkplug B metrics, and its difference from an earlier one.
import { publisherLink } from '../devices/link.js';
import { dialog } from '../lib/dialog.js';
import { chip, h, link, name, notice, pairs } from '../lib/dom.js';
import { bytes, dateTime, decode, duration, payload, time } from '../lib/format.js';
import { href } from '../lib/router.js';
import { scope } from '../lib/scope.js';
import { table } from '../lib/table.js';
import { visible } from '../lib/untrusted.js';
import { difference } from './diff.js';
import { indented, readable, sizeOf } from './payload.js';
import { t, tn, tx } from './zh.js';

/** @typedef {Schema<'TopicMessage'>} Message */
/** @typedef {Schema<'SparkplugMetric'>} Metric */

/** @param {string | undefined} client */
export const publisher = client => client ? publisherLink(client) : t('the API or the broker');

/** @param {Message} m */
export const details = m => h('p', { class: 'message-details' },
  h('span', {}, tx('{time}, from {publisher}', { time: time(m.at), publisher: publisher(m.publisher) })),
  chip(`QoS ${m.qos}`), chip(bytes(m.size)), m.retain && chip(t('retained')), m.source === 'history' && chip(t('from history')));

/**
 * @param {import('./payload.js').Payload & {retain?: boolean}} m
 * @param {boolean} [indent]
 * @returns {Child}
 */
export function payloadView(m, indent) {
  if (!m.size) return h('p', { class: 'none' }, m.retain ? t('An empty payload, which clears the retained message.') : t('An empty payload.'));
  const { text, hex, cut, shown } = readable(m);
  return [
    h('pre', { class: 'payload', tabindex: 0, role: 'group', 'aria-label': t('Payload') }, (indent && indented(text)) || text),
    (hex || cut) && h('p', { class: 'hint' }, hex && t('Shown in hex.'), ' ', cut && t('Only the first {shown} of {size} are shown.', { shown: bytes(shown), size: bytes(m.size) })),
  ];
}

/** @param {string} base64 */
function correlationView(base64) {
  const { text, hex } = payload(decode(base64));
  return [name(text), hex && [' ', chip(t('Hex'))]];
}

/**
 * The MQTT 5 properties of a message, if it has any.
 * @param {{properties?: Schema<'ShownProperties'>, expiry_s?: number}} m
 * @returns {Child}
 */
export function propertiesView({ properties: p, expiry_s: expiry }) {
  if (!p && !expiry) return null;
  return h('div', { class: 'message-properties' }, pairs([
    p?.content_type && [t('Content type'), name(p.content_type)],
    p?.response_topic && [t('Response topic'), name(p.response_topic)],
    p?.correlation_data && [t('Correlation data'), correlationView(p.correlation_data)],
    expiry && [t('Message expiry'), duration(expiry)],
    p?.user_properties && [t('User properties'), p.user_properties.map(u => h('div', {}, name(u.name), ': ', name(u.value)))],
  ]), p?.incomplete && h('p', { class: 'hint' }, t('The message has more properties than are shown.')));
}

/** The dialog shows as much of a payload as the topic tree does, 64 KiB. This is that length in base64. */
const longestShown = 87380;

/**
 * Shows a message of a list, which has its whole payload.
 * @param {{topic: string, payload?: string | null, qos: number, retain?: boolean, publisher?: string}} m
 * @param {Parameters<typeof pairs>[0]} facts
 * @param {Schema<'ShownProperties'>} [properties]
 */
export const messageDialog = (m, facts, properties) => dialog(name(m.topic), h('div', { class: 'stack message-dialog' },
  pairs([...facts, [t('Publisher'), publisher(m.publisher)], ['QoS', m.qos], [t('Size'), bytes(sizeOf(m))]]),
  h('div', {}, payloadView({ payload: m.payload?.slice(0, longestShown), size: sizeOf(m), retain: m.retain })), propertiesView({ properties }),
  !scope.tenant && link(href('topics', { topic: m.topic }), t('Open in the topic tree'))), { wide: true });

/** @param {Metric} metric */
const metricName = metric => metric.name ?? t('Alias {alias}', { alias: metric.alias });

/** @type {Column<Metric>[]} */
const metricColumns = [
  { name: t('Metric'), class: 'id', cell: metricName },
  { name: t('Value'), class: 'id', phone: 'beside', cell: m => m.unreadable ? h('span', { class: 'none', title: m.unreadable }, t('unreadable')) : m.value },
  { name: t('Type'), value: m => m.type },
  { name: t('Time'), cell: m => [time(m.timestamp, 'clock'), m.historical && chip(t('historical'))] },
];

/**
 * @param {Schema<'Sparkplug'>} decoded
 * @returns {Child}
 */
export function sparkplugView(decoded) {
  if (decoded.error) return notice('warning', t('Cannot be decoded as Sparkplug B: {reason}', { reason: decoded.error }));
  const metrics = decoded.metrics ?? [];
  return [
    metrics.some(m => !m.name) && notice('notice', t('No known birth message names some of these aliases. Request a rebirth while this page is open, or record the births in a history.')),
    table(t('Sparkplug B metrics'), metricColumns, metrics),
    h('p', { class: 'hint' }, [
      decoded.seq && t('Sequence number {seq}.', { seq: decoded.seq }),
      decoded.birth_at && t('Names and types are from the birth message of {time}.', { time: dateTime(decoded.birth_at) }),
      decoded.omitted && tn(decoded.omitted, '{n} more metric is not shown.', '{n} more metrics are not shown.'),
    ].filter(Boolean).join(' ')),
  ];
}

/**
 * @param {Message} m
 * @param {boolean} indent
 */
function comparable(m, indent) {
  if (m.sparkplug && !m.sparkplug.error) return (m.sparkplug.metrics ?? []).map(metric => `${metricName(metric)} = ${metric.value}`).join('\n');
  const { text } = readable(m);
  return (indent && indented(text)) || text;
}

/**
 * @param {Message | undefined} before
 * @param {Message} after
 * @param {boolean} indent
 * @returns {Child}
 */
export function differenceView(before, after, indent) {
  if (!before) return h('p', { class: 'none' }, t('No earlier message is known.'));
  const changes = difference(comparable(before, indent), comparable(after, indent));
  const partly = [before, after].some(m => readable(m).cut || m.sparkplug?.omitted);
  return [
    h('p', { class: 'hint' }, t('Compared with the message of {time}.', { time: dateTime(before.at) }), ' ',
      partly && t('Only the beginnings are compared.')),
    changes.every(c => c.kind === 'same') ? h('p', {}, t('No difference.'))
      // Text nodes, because a string in an element other than pre would be shortened.
      : h('pre', { class: 'difference', tabindex: 0, role: 'group', 'aria-label': t('Difference') },
        changes.map(c => c.kind === 'same' ? c.text : h(c.kind, {}, new Text(visible(c.text))))),
  ];
}
