// The recipients of a published message. Only a receipt proves that a client has it.
import { receiptAnswers, receiptReasons } from '../devices/codes.js';
import { deviceLink } from '../devices/link.js';
import { api, isAbort, messageOf, sleep } from '../lib/api.js';
import { button, fill, h, link, mark, name, notice, patch } from '../lib/dom.js';
import { count, listOf } from '../lib/format.js';
import { href } from '../lib/router.js';
import { scope } from '../lib/scope.js';
import { table } from '../lib/table.js';
import { t, tn, tx } from './zh.js';

/** @typedef {Schema<'Recipient'>} Recipient */

const connectorPrefix = '$connect/';
/** The pauses, in milliseconds, before each check for outstanding receipts. */
const receiptPauses = [200, 500, 1000, 2000, 4000, 8000, 15000];

/** @type {Record<string, Level>} */
const answerLevels = { yes: 'ok', no: 'critical', queued: 'notice', sent: 'notice' };

/** @param {Recipient} r */
function subscriber({ client = '', shared, shortened }) {
  if (shared) return tx('A member of {filter}', { filter: name(shared) });
  if (!client.startsWith(connectorPrefix)) return shortened ? name(client) : deviceLink(client);
  const connector = client.slice(connectorPrefix.length);
  return link(href('admin/connector', { name: connector }), t('Connector {name}', { name: connector }));
}

/** @param {Recipient} r */
function outcome(r) {
  if (r.state === 'connected') return mark('ok', t('Connected'));
  if (r.state === 'queued') return mark('notice', t('Queued'));
  return [mark('critical', t('Dropped')), h('span', { class: 'under' }, receiptReasons[r.reason ?? ''] ?? r.reason)];
}

/**
 * @param {Schema<'PublishReport'>} report
 * @param {boolean} retained
 */
function verdict({ connected, queued, dropped, matched, unreachable, recipients, tenant_only: tenantOnly }, retained) {
  const complete = !unreachable?.length, reached = connected + queued > 0;
  const sentences = [
    connected > 0 && tn(connected, 'Passed to {n} connected subscriber.', 'Passed to {n} connected subscribers.'),
    // A message also waits for a share group whose members are connected, but busy.
    queued > 0 && (recipients?.some(r => r.shared) ? tn(queued, 'Queued for {n} subscriber.', 'Queued for {n} subscribers.')
      : tn(queued, 'Queued for {n} offline subscriber.', 'Queued for {n} offline subscribers.')),
    !reached && (complete && !tenantOnly ? t('Nobody received this message.') : t('No recipient is known.')),
    dropped > 0 && tn(dropped, 'Dropped for {n} subscriber.', 'Dropped for {n} subscribers.'),
    !reached && !dropped && complete && !tenantOnly && (matched
      ? t('A stored session subscribes to the topic, but it is offline, and nothing is queued for it at this QoS.') : t('No connected client or queueing session subscribes to the topic.')),
    !complete && t('No response from {nodes}, so the subscribers there are not counted.', { nodes: listOf(unreachable ?? []) }),
    tenantOnly && t('Services of the park are not listed, and may have received it.'),
    retained && t('It is retained for later subscribers.'),
  ];
  return notice(reached && !dropped && complete ? 'ok' : 'warning', sentences.filter(Boolean).join(' '));
}

/**
 * @param {Schema<'PublishReport'>} report
 * @param {boolean} retained
 * @param {AbortSignal} signal
 */
export function recipientsView(report, retained, signal) {
  const recipients = report.recipients ?? [], total = report.connected + report.queued + report.dropped;
  const clients = recipients.flatMap(r => !scope.tenant && report.receipts && r.client && !r.shortened && !r.client.startsWith(connectorPrefix) ? [r.client] : []);
  /** @type {Map<string, Schema<'Receipt'>>} */
  let receipts = new Map();
  /** @param {Recipient} r */
  const receiptCell = r => {
    const receipt = receipts.get(r.client ?? '');
    if (!receipt) return h('span', { class: 'none' }, '–');
    return [mark(answerLevels[receipt.answer] ?? 'off', receiptAnswers[receipt.answer] ?? receipt.answer),
      h('span', { class: 'under' }, receiptReasons[receipt.reason] ?? receipt.detail)];
  };
  /** @type {Column<Recipient>[]} */
  const columns = [
    { name: t('Subscriber'), cell: subscriber },
    { name: t('When published'), cell: outcome, phone: 'beside' },
    { name: t('Node'), value: r => r.node },
    { name: 'QoS', value: r => r.qos, num: true },
  ];
  if (clients.length) columns.push({ name: t('Receipt'), cell: receiptCell, class: 'words', phone: 'beneath' });

  const rows = h('div'), problem = h('div');
  const draw = () => patch(rows, table(t('Recipients'), columns, recipients));
  /** Resolves to whether a connected client has yet to answer. */
  const check = async () => {
    try {
      const found = await api('POST', '/v1/publish/receipts', { body: { position: report.position, clients }, signal }) ?? [];
      receipts = new Map(found.map(r => [r.client, r.receipt]));
      fill(problem);
      draw();
      return found.some(r => r.receipt.reason === 'delivering');
    } catch (error) {
      if (!isAbort(error)) fill(problem, notice('warning', t('The receipts could not be loaded: {reason}', { reason: messageOf(error) })));
      return true;
    }
  };
  const follow = async () => {
    for (const pause of receiptPauses) {
      await sleep(signal, pause);
      if (signal.aborted || !await check()) return;
    }
  };
  if (total) draw();
  if (clients.length) follow();
  return h('div', { class: 'stack' }, verdict(report, retained), rows, problem,
    total > recipients.length && h('p', { class: 'hint' }, t('{shown} of {total} subscribers are listed.', { shown: count(recipients.length), total: count(total) })),
    clients.length > 0 && h('div', { class: 'buttons' }, button(t('Check receipts again'), check)),
    total > 0 && !report.receipts && !scope.tenant && h('p', { class: 'hint' }, tx('This does not show whether the subscribers acknowledged the message. For that, record the topic in a {history} with receipts.',
      { history: link(href('admin/histories'), t('history')) })));
}
