// The messages that wait for a device, and the receipts of those that were published to it.
import { api, ApiError } from '../lib/api.js';
import { button, card, fill, h, link, name, notice, patch, text } from '../lib/dom.js';
import { bytes, decode, payload, time } from '../lib/format.js';
import { list } from '../lib/list.js';
import { may } from '../lib/state.js';
import { receiptAnswers } from './codes.js';
import { dateOf } from './columns.js';
import { publisherLink } from './link.js';
import { answerOf, evidenceOf, reasonOf, showReceipt } from './receipt.js';
import { t, tn, tx } from './zh.js';

/** @typedef {Schema<'Receipt'>} Receipt */

/** @param {{publisher?: string}} m @returns {Child} */
const publisherOf = m => m.publisher ? publisherLink(m.publisher) : '–';

/** @type {Column<Receipt>[]} */
const receiptColumns = [
  { name: t('Topic'), class: 'id', value: r => r.topic, cell: r => name(r.topic) },
  { name: t('Published at'), class: 'nowrap', phone: 'beneath', value: r => dateOf(r.time), cell: r => time(r.time, 'dateTime') },
  { name: t('Result'), phone: 'beside', value: r => receiptAnswers[r.answer] ?? r.answer, cell: answerOf },
  {
    name: t('Details'), class: 'words', value: r => [reasonOf(r), evidenceOf(r)].filter(Boolean).join('; '),
    cell: r => [reasonOf(r), evidenceOf(r) && h('span', { class: 'under' }, evidenceOf(r))],
  },
  { name: t('Publisher'), class: 'id', value: r => r.publisher, cell: publisherOf },
  { name: 'QoS', num: true, value: r => r.qos },
  { name: t('Position'), only: 'csv', value: r => r.position },
  { name: t('Actions'), class: 'actions', cell: r => button(t('Show message'), () => showReceipt(r)) },
];

/** @param {string} why @returns {Child} */
const howToTurnOn = why => notice('notice', why, ' ',
  tx('An administrator can turn receipts on for the command topics under {page}. They cover the messages from then on.', {
    page: link('#/admin/histories', t('Histories')),
  }));

/** @param {string | undefined} code the empty_reason of a page @returns {Child} */
function whyEmpty(code) {
  switch (code) {
    case 'no_history': return howToTurnOn(t('No history records the topics that this device subscribes to.'));
    case 'receipts_off': return howToTurnOn(t('A history records these topics, but keeps no receipts.'));
    case 'no_subscriptions': return notice('notice', t('No subscription of this device is known. Enter a topic to ask about its messages.'));
  }
  return null;
}

/** The server bounds its work for a page, so a page may be empty although more follow. */
const emptyPagesToSkip = 5;

/** @param {Page} page */
function receipts(page) {
  const client = page.params.client, notes = h('div', { class: 'stack' });
  const found = list(page, {
    label: t('Recent commands'), file: 'receipts', prefix: 'receipt_', columns: receiptColumns, every: 10_000,
    filters: [{ name: 'topic', label: t('Topic filter') }, { name: 'answer', label: t('Result'), options: [['', t('All results')], ...Object.entries(receiptAnswers)] }],
    empty: [t('No commands with receipts')],
    load: async ({ cursor, limit, filters }, signal) => {
      /** @param {string | undefined} from */
      const ask = from => api('GET', '/v1/receipts', { query: { client, order: 'newest', cursor: from, limit, topic: filters.topic, answer: filters.answer }, signal });
      try {
        let answer = await ask(cursor);
        for (let i = 0; i < emptyPagesToSkip && !answer.items?.length && answer.next; i++) answer = await ask(answer.next);
        patch(notes, whyEmpty(answer.empty_reason), answer.gap && notice('warning', t('The history no longer has all messages of this period.')));
        return answer;
      } catch (e) {
        if (!(e instanceof ApiError) || (e.status !== 404 && e.status !== 409)) throw e;
        patch(notes, howToTurnOn(t('Receipts are off for these topics, so the cluster cannot tell whether the device received a message.')));
        return { items: [] };
      }
    },
  });
  return { element: [notes, found.element], reload: found.reload };
}

/** @param {Schema<'QueuedMessage'>} m */
const textOf = m => payload(decode(m.payload)).text;

/** @type {Column<Schema<'QueuedMessage'>>[]} */
const queueColumns = [
  { name: t('Topic'), class: 'id', value: m => m.topic, cell: m => name(m.topic) },
  { name: t('Published at'), class: 'nowrap', phone: 'beneath', value: m => dateOf(m.at), cell: m => time(m.at, 'dateTime') },
  { name: t('Payload'), value: textOf, cell: m => h('pre', { class: 'whole', tabindex: '0' }, textOf(m), decode(m.payload).length < m.size && '…') },
  { name: t('Size'), num: true, phone: 'beside', value: m => m.size, cell: m => bytes(m.size) },
  { name: 'QoS', num: true, value: m => m.qos },
  { name: t('Publisher'), class: 'id', value: m => m.publisher, cell: publisherOf },
  { name: t('Expires'), class: 'nowrap', value: m => dateOf(m.expires), cell: m => m.expires ? time(m.expires, 'ago') : t('Never') },
];

/** @param {Page} page */
const queue = page => list(page, {
  label: t('Queued messages'), file: 'queue', prefix: 'queue_', columns: queueColumns, empty: [t('No messages are queued')],
  load: ({ cursor, limit }, signal) => api('GET', '/v1/sessions/{client}/messages', { path: { client: page.params.client }, query: { cursor, limit }, signal })
    .catch(e => {
      if (e instanceof ApiError && e.status === 404) return { items: [] }; // there is no session
      throw e;
    }),
});

/** @type {import('./device.js').DeviceTab} */
export function showMessages(box, page, summary) {
  const commands = summary.device?.internal ? null : receipts(page);
  const waiting = may('operator') ? queue(page) : null;
  const expired = h('p', { class: 'hint', hidden: true });
  fill(box,
    commands && h('div', { id: 'receipts' }, card(t('Recent commands'), commands.element)),
    h('div', { id: 'queue' }, card(t('Queued messages'),
      expired, waiting?.element ?? h('p', { class: 'hint' }, t('Queued messages include their payloads, so listing them requires the operator role.')))));
  let queued = summary.session?.queued_messages;
  return next => {
    const n = next.session?.expired_messages ?? 0;
    expired.hidden = !n;
    text(expired, tn(n, '{n} message has expired. It will not be sent, and is not listed.', '{n} messages have expired. They will not be sent, and are not listed.'));
    if (next.session?.queued_messages === queued) return;
    queued = next.session?.queued_messages;
    waiting?.reload();
    commands?.reload();
  };
}
