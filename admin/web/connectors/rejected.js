// The table of the messages that a connector's target has rejected, or on which the members of a pool keep failing.
import { dialog } from '../lib/dialog.js';
import { h, name, pairs } from '../lib/dom.js';
import { bytes, decode, payload, time } from '../lib/format.js';
import { rowButton } from '../manage/parts.js';
import { readable } from '../topics/payload.js';
import { t } from './zh.js';

/** @typedef {Schema<'ConnectorRefused'>} Rejected */

/**
 * @param {Rejected} m
 * @param {Child} reason
 */
function showMessage(m, reason) {
  const { text, hex, cut, shown } = readable(m);
  return dialog(t('Rejected message'), [
    pairs([
      [t('Topic'), m.topic], [t('Reason'), reason], [t('Published'), time(m.time)], [t('Rejected at'), time(m.at)],
      m.client && [t('Client ID'), m.client], ['QoS', m.qos], [t('Size'), bytes(m.size)],
    ]),
    h('h3', {}, hex ? t('Payload (hexadecimal)') : t('Payload')), h('pre', { class: 'payload', tabindex: 0 }, text),
    cut && h('p', { class: 'hint' }, t('Only the first {size} are shown. The export has the whole payload.', { size: bytes(shown) })),
  ], { wide: true });
}

/**
 * @template {Rejected} M
 * @param {(m: M) => Child} reasonOf
 * @param {(m: M) => Child} [moreActions]
 * @returns {Column<M>[]}
 */
export const rejectedColumns = (reasonOf, moreActions) => [
  { name: t('Topic'), value: m => m.topic, cell: m => name(m.topic) },
  { name: t('Rejected at'), value: m => new Date(m.at) },
  { name: t('Reason'), class: 'words', phone: 'beneath', value: m => m.reason, cell: reasonOf },
  { name: t('Payload'), value: m => payload(decode(m.payload)).text, cell: m => name(readable(m).text.slice(0, 200)) },
  { name: '', class: 'actions', cell: m => [rowButton(t('View'), m.topic, () => showMessage(m, reasonOf(m))), moreActions?.(m)] },
];
