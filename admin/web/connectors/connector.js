// One connector: its status, and the messages that its target rejected.
import { api, isAbort, messageOf, poll } from '../lib/api.js';
import { button, card, fill, h, heading, mark, name, notice, pairs, patch, tiles } from '../lib/dom.js';
import { bytes, count, rate, time } from '../lib/format.js';
import { list } from '../lib/list.js';
import { href } from '../lib/router.js';
import { may } from '../lib/state.js';
import { chips } from '../manage/parts.js';
import { discard, editLink, pauseLabel, pauseOrResume, remove, retry } from './actions.js';
import { rejectedColumns } from './rejected.js';
import { causeOf, detail, kindTitle, rejectionReason, stateOf, targetOf, unreadableReason, verbatim } from './words.js';
import { t, tn, tx } from './zh.js';

/** @typedef {Schema<'ConnectorState'>} Connector */
/** @typedef {Schema<'ConnectorRefused'>} Rejected */

/** @type {Record<string, string | undefined>} */
const backfillStates = { running: t('Running'), done: t('Complete'), cancelled: t('Cancelled') };

/** @param {Connector} c */
const status = c => [
  c.problem && notice('warning', causeOf(c), c.state === 'waiting' && [' ', t('Messages are queued, and the connector keeps trying.')], detail(c.problem)),
  tiles([
    { id: 'queued', label: t('Queued'), value: count(c.backlog), note: bytes(c.backlog_bytes) },
    { id: 'rejected', label: t('Rejected'), value: count(c.refused), level: c.refused > 0 && 'warning' },
    ...c.counts ? [
      { id: 'delivered', label: t('Delivered'), value: count(c.counts.delivered) },
      { id: 'expired', label: t('Expired'), value: count(c.counts.expired) },
      { id: 'dropped', label: t('Dropped'), value: count(c.counts.dropped) },
    ] : [],
    { id: 'rate', label: t('Messages/s'), value: rate(c.messages_per_s) },
  ]),
  card('', pairs([
    [t('Status'), mark(...stateOf(c))],
    c.since && [t('Since'), time(c.since)],
    c.checking && [t('Diagnosis'), c.accepted_ahead
      ? t('The oldest message keeps failing; later messages accepted: {n}', { n: count(c.accepted_ahead) })
      : t('Checking whether one message is the cause')],
    c.next_try && [t('Next attempt'), time(c.next_try)],
    [t('Kind'), kindTitle(c)],
    [t('Target'), targetOf(c)],
    [t('Topic filters'), chips(c.topics)],
    c.node && [t('Node'), c.node],
    c.rate_limit && [t('Rate limit'), c.throttled ? t('{rate}, which is holding messages back', { rate: c.rate_limit }) : c.rate_limit],
    c.oldest && [t('Oldest message'), time(c.oldest)],
    c.kind === 'mqtt' && c.node && [t('Since its last start'), t('{out} sent, {in} received', { out: count(c.messages_out), in: count(c.messages_in) })],
    c.kind !== 'mqtt' && c.unqueued > 0 && [t('Not queued'),
      tn(c.unqueued, '{n} QoS 0 message was delivered directly. An outage would have lost it.', '{n} QoS 0 messages were delivered directly. An outage would have lost them.')],
    c.backfill && [t('Backfill'), t('{state}; messages: {n}', { state: backfillStates[c.backfill.state] ?? c.backfill.state, n: count(c.backfill.messages) })],
    c.transient_metrics && [t('Transient metrics left out'), count(c.transient_metrics)],
    ...(c.unreadable ?? []).map(u => [t('Unreadable values'), tx('{n} in {field}, last on {topic}: {reason}', {
      n: count(u.count), field: name(u.field), topic: name(u.topic), reason: [u.example && [verbatim(u.example), ': '], unreadableReason(u)],
    })]),
  ])),
];

/** @param {Rejected} m */
const reasonOf = m => rejectionReason(m.reason, m.reason_code);

/**
 * @param {HTMLElement} box
 * @param {Page} page
 */
export async function show(box, page) {
  const path = { name: page.query.get('name') ?? '' }, { signal } = page;
  const load = () => api('GET', '/v1/connectors/{name}', { path, signal });
  let current = await load();
  const actions = h('div', { class: 'buttons' }), details = h('div', { class: 'stack' }), warning = h('div', { role: 'status', class: 'list-warning' });
  const retryAll = button(t('Retry all'), () => retry(path.name).finally(refresh), { kind: 'primary' });
  const discardAll = button(t('Discard all'), () => discard(path.name).finally(refresh), { kind: 'danger' });
  const rejected = list(page, {
    label: t('Rejected messages'), file: 'rejected-messages', columns: rejectedColumns(reasonOf), actions: [may('operator') && discardAll, may('admin') && retryAll],
    load: ({ cursor, limit, exporting }, listSignal) => api('GET', '/v1/connectors/{name}/refused', { path, query: { cursor, limit, brief: !exporting }, signal: listSignal }),
    empty: [t('No messages were rejected'), t('Messages that the target rejects are kept here until they are retried or discarded.')],
  });

  function draw() {
    retryAll.hidden = discardAll.hidden = !current.refused;
    patch(details, status(current));
    patch(actions, may('admin') && [
      editLink(current),
      button(pauseLabel(current), () => pauseOrResume(current).finally(refresh)),
      button(t('Delete'), async () => { if (await remove(current)) location.hash = href('admin/connectors'); }),
    ]);
  }

  async function update() {
    try {
      const before = current;
      current = await load();
      if (current.refused !== before.refused) rejected.reload();
      fill(warning);
      draw();
    } catch (error) {
      if (!isAbort(error)) patch(warning, notice('warning', t('The status could not be refreshed: {error}', { error: messageOf(error) })));
    }
  }

  function refresh() {
    rejected.reload();
    update();
  }

  page.setTitle(path.name);
  draw();
  fill(box, heading(name(path.name), t('Connector'), may('admin') && actions), warning, details, h('h2', {}, t('Rejected messages')), rejected.element);
  poll(signal, 2000, () => document.querySelector('dialog[open]') || update());
}
