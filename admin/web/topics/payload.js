// Payloads as text. They are never parsed and printed again, which would round large numbers.
import { h } from '../lib/dom.js';
import { select } from '../lib/form.js';
import { bytes, decode } from '../lib/format.js';
import { t } from './zh.js';

/** @typedef {{payload?: string | null, size: number}} Payload the beginning in base64, and the size of the whole */

const formatKey = 'payload-format';

const chosenFormat = () => localStorage.getItem(formatKey) ?? 'utf-8';

/**
 * The control that chooses the encoding for all topic pages.
 * @param {() => void} changed
 */
export function formatControl(changed) {
  const control = select('format', [['utf-8', 'UTF-8'], ['gbk', 'GBK'], ['hex', t('Hex')]], chosenFormat());
  control.addEventListener('change', () => {
    localStorage.setItem(formatKey, control.value);
    changed();
  });
  return h('label', { class: 'inline' }, t('Show payloads as'), control);
}

/**
 * Returns null if the bytes are not text in this encoding.
 * @param {Uint8Array} raw
 * @param {string} encoding
 * @param {boolean} cut the last character may be incomplete
 */
function textIn(raw, encoding, cut) {
  try {
    const s = new TextDecoder(encoding, { fatal: true, ignoreBOM: true }).decode(raw, { stream: cut });
    // Firmware in C often sends the NUL that ends its JSON string.
    // oxlint-disable-next-line no-control-regex
    return /[\u0000-\u0008\u000b\u000c\u000e-\u001f]/.test(s.replace(/^(\s*[{[].*[}\]])\u0000$/s, '$1')) ? null : s;
  } catch {
    return null;
  }
}

/**
 * A payload in the chosen encoding, or else in hex, with 16 bytes on a line.
 * @param {Payload} message
 */
export function readable(message) {
  const raw = decode(message.payload), cut = raw.length < message.size, format = chosenFormat();
  const text = format === 'hex' && raw.length ? null : textIn(raw, format === 'gbk' ? 'gbk' : 'utf-8', cut);
  const hex = () => Array.from(raw, (b, i) => (i === 0 ? '' : i % 16 ? ' ' : '\n') + b.toString(16).padStart(2, '0')).join('');
  return { text: text ?? hex(), hex: text === null, cut, shown: raw.length };
}

/**
 * The beginning of a payload, for one line.
 * @param {Payload} message
 * @returns {Child}
 */
export function preview(message) {
  if (!message.size) return h('span', { class: 'none' }, t('(empty)'));
  const limit = 200; // base64 characters, so a multiple of 4
  const { text, hex, cut } = readable({ payload: message.payload?.slice(0, limit), size: message.size });
  return [hex && h('span', { class: 'kind' }, t('Hex')), text + (cut ? '…' : '')];
}

/**
 * The number of bytes in a whole payload.
 * @param {{payload?: string | null}} message
 */
export const sizeOf = ({ payload }) => payload ? payload.length / 4 * 3 - (payload.endsWith('==') ? 2 : payload.endsWith('=') ? 1 : 0) : 0;

/** @param {{payload?: string | null}} message */
const whole = message => ({ payload: message.payload, size: sizeOf(message) });

/**
 * The columns for messages that have their whole payload. The screen shows its beginning, and an export all of it.
 * @type {Column<{payload?: string | null, qos: number}>[]}
 */
export const payloadColumns = [
  {
    name: t('Payload'), class: 'message-payload', phone: 'beneath', value: m => readable(whole(m)).text,
    cell: m => h('span', { class: 'topic-value', translate: 'no' }, preview(whole(m))),
  },
  { name: t('Payload format'), only: 'csv', value: m => readable(whole(m)).hex ? t('Hex') : t('Text') },
  { name: t('Size'), num: true, value: sizeOf, cell: m => bytes(sizeOf(m)) },
  { name: 'QoS', num: true, value: m => m.qos },
];

/**
 * A JSON Pointer with its keys in the chosen encoding. The server writes a byte that is not UTF-8 as ~xHH.
 * @param {string} pointer
 */
export function readablePointer(pointer) {
  const raw = Uint8Array.from(pointer.split(/(~x[0-9a-f]{2}|~0)/).flatMap((part, i) =>
    i % 2 === 0 ? [...new TextEncoder().encode(part)] : part === '~0' ? 0x7e : parseInt(part.slice(2), 16)));
  const format = chosenFormat();
  return (format === 'hex' ? null : textIn(raw, format === 'gbk' ? 'gbk' : 'utf-8', false))
    ?? Array.from(raw, b => b < 0x80 ? String.fromCharCode(b) : '\\x' + b.toString(16)).join('');
}

/** @param {Payload} message */
export const looksLikeJson = message => /^\s*[{[]/.test(new TextDecoder().decode(decode(message.payload?.slice(0, 64))));

/** @param {string} topic */
export const isSparkplug = topic => /^([^$].*\/)?spBv1\.0\/[^/]*\/(N(BIRTH|DATA|CMD|DEATH)\/[^/]*|D(BIRTH|DATA|CMD|DEATH)\/[^/]*\/[^/]*)$/.test(topic);

/** Deeper levels are not indented further, or a payload of brackets would become huge. */
const deepestIndent = 20;

/**
 * Changes only the whitespace between the tokens of a JSON object or array. Returns null for other text.
 * @param {string} text
 */
export function indented(text) {
  try {
    if (typeof JSON.parse(text) !== 'object') return null;
  } catch {
    return null;
  }
  let depth = 0;
  const line = () => '\n' + '  '.repeat(Math.min(depth, deepestIndent));
  return text.replace(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, token => {
    if (token === '{' || token === '[') depth++;
    if (token === '}' || token === ']') depth--;
    return { '{': '{' + line(), '[': '[' + line(), ',': ',' + line(), '}': line() + '}', ']': line() + ']', ':': ': ' }[token] ?? token.trim();
  });
}
