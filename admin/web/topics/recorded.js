// The messages that the histories have recorded, by topic filter and time.
import { publisherLink } from '../devices/link.js';
import { api, ApiError } from '../lib/api.js';
import { button, empty, fill, h, heading, link, mark, name, notice } from '../lib/dom.js';
import { clock, date, dateTime, time } from '../lib/format.js';
import { list } from '../lib/list.js';
import { href } from '../lib/router.js';
import { scope } from '../lib/scope.js';
import { filterField, queryForm } from './filter.js';
import { messageDialog } from './message.js';
import { formatControl, payloadColumns } from './payload.js';
import { Period, timeOf } from './period.js';
import { t, tx } from './zh.js';

/** @typedef {Schema<'RecordedMessage'>} Message */

/** @param {Message} m */
const exactTime = m => h('time', { datetime: m.time, title: time(m.time).title }, `${date(m.time)} ${clock(m.time, true)}`);

/** @param {Message} m */
function open(m) {
  const hasProperties = m.content_type || m.response_topic || m.correlation_data || m.user_properties;
  return messageDialog(m, [[t('Time'), exactTime(m)], m.user && [t('User'), name(m.user)], m.retain && [t('Retained'), t('Yes')]], hasProperties ? m : undefined);
}

/** @type {Record<string, () => string>} */
const gapReasons = {
  stalled: () => t('The nodes could not write the history to their disks.'),
  lost: () => t('No node has this part of the history.'),
  disk_full: () => t('This part of the history was deleted to free disk space.'),
  not_restored: () => t('The backup did not have this part of the history.'),
  after_backup: () => t('The cluster was restored from a backup.'),
  after_recovery: () => t('The cluster was recovered from one node.'),
  storage_full: () => t('QoS 0 messages were not recorded, because storage was short.'),
  not_committed: () => t('QoS 0 messages were not recorded, because their node could not reach a quorum.'),
};

/** @param {{gap_reason?: string}} gap */
const whyMissing = ({ gap_reason: reason = '' }) => gapReasons[reason]?.();

/** @type {Column<Message>[]} */
const columns = [
  {
    name: t('Time'), class: 'message-time', value: m => new Date(m.time),
    cell: m => [
      button(exactTime(m), () => open(m), { kind: 'link', 'aria-haspopup': 'dialog' }),
      m.gap && mark('warning', t('Messages may be missing before this one')), m.gap_reason && h('div', {}, whyMissing(m)),
    ],
  },
  { name: t('Topic'), phone: 'beneath', value: m => m.topic, cell: m => name(m.topic) },
  ...payloadColumns,
  { name: t('Publisher'), value: m => m.publisher, cell: m => m.publisher ? publisherLink(m.publisher) : '–' },
  { name: t('User'), value: m => m.user, cell: m => m.user ? name(m.user) : '–' },
  { name: t('Retained'), only: 'csv', value: m => Boolean(m.retain) },
  { name: t('Gap before'), only: 'csv', value: m => Boolean(m.gap) },
  { name: t('Position'), only: 'csv', value: m => m.offset },
];

/** @param {string} filter */
const notRecorded = filter => empty(t('No history records these topics'),
  scope.tenant ? tx('Check the filter {filter}. The park’s administrator can start recording.', { filter: name(filter) })
    : tx('Check the filter {filter}. An administrator can start recording under {page}.', { filter: name(filter), page: link(href('admin/histories'), t('Histories')) }));

/**
 * @param {Page} page
 * @param {{filter: string, since: string, until: string}} query
 */
function results(page, query) {
  const element = h('div', { class: 'stack' }), gapAtEnd = h('div');
  const period = { from: dateTime(timeOf(query.since)), to: dateTime(query.until ? timeOf(query.until) : Date.now()) };
  const found = list(page, {
    label: t('Recorded messages'), file: 'messages', columns, actions: formatControl(() => { found.reload(); }),
    empty: [t('No messages in this period'), t('Nothing that matches the filter was recorded from {from} to {to}.', period)],
    load: ({ cursor, limit }, signal) => api('GET', '/v1/messages', { query: { ...query, cursor, limit }, signal }).catch(error => {
      if (error instanceof ApiError && error.status === 404) fill(element, notRecorded(query.filter));
      throw error;
    }),
    onPage: answer => fill(gapAtEnd, answer.gap && notice('warning', t('Messages may be missing at the end of this period.'), ' ', whyMissing(answer))),
  });
  return fill(element, found.element, gapAtEnd);
}

/**
 * @param {HTMLElement} box
 * @param {Page} page
 */
export function show(box, page) {
  const filter = filterField(page), period = new Period(page, () => form.submit()), body = h('div');
  const form = queryForm([filter.control, period.element], () => {
    const problem = filter.problem() ?? period.accept();
    if (!problem) page.setQuery({ filter: filter.value() });
    fill(body, !problem && results(page, { filter: filter.value(), ...period.value }));
    return problem;
  });
  const zone = new Intl.DateTimeFormat().resolvedOptions().timeZone;
  fill(box, heading(t('Recorded messages'), t('The messages that histories have recorded, oldest first. Times are in your time zone, {zone}.', { zone })), form.element, body);
  form.submit();
}
