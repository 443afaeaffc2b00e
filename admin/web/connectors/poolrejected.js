// The messages that a worker pool has set aside.
import { api } from '../lib/api.js';
import { confirm, toast } from '../lib/dialog.js';
import { button, h, name } from '../lib/dom.js';
import { count, time } from '../lib/format.js';
import { list } from '../lib/list.js';
import { may } from '../lib/state.js';
import { dangerButton, rowButton } from '../manage/parts.js';
import { moveAll, reportRetried } from './actions.js';
import { rejectedColumns } from './rejected.js';
import { t, tx } from './zh.js';

/** @typedef {Schema<'ShareRefused'>} Failed */

/** @type {Record<string, string | undefined>} */
const causes = {
  denied: t('The ACL rules let no member read it'),
  too_large: t('It exceeds the Maximum Packet Size of every member that may read it'),
  ended: t('The last member left before it was done'),
};

/** @param {Failed} m */
const reasonOf = m => causes[m.cause] ?? [
  tx('Failed attempts: {n}, the last by {member}', { n: count(m.attempts), member: name(m.member) }),
  h('span', { class: 'under' }, m.retry_at ? tx('Next attempt: {time}', { time: time(m.retry_at) }) : t('No further attempts')),
];

/**
 * Returns the section of a pool's page, and a function that is told the pool's state. Only an operator may read payloads.
 * @param {Page} page
 * @param {{name: string}} path
 */
export function rejectedOfPool(page, path) {
  if (!may('operator')) return { section: [], update() {} };

  /** @param {number} [position] */
  async function retry(position) {
    await moveAll(upTo => api('POST', '/v1/shares/{name}/retry', { path, body: { position, up_to: upTo } }))
      .then(reportRetried).finally(reload);
  }

  /** @param {Failed} [m] */
  async function discard(m) {
    const question = m ? t('The message on {topic} is deleted. This cannot be undone.', { topic: m.topic })
      : t('All rejected messages of {name} are deleted. This cannot be undone.', path);
    const run = () => moveAll(upTo => api('POST', '/v1/shares/{name}/discard', { path, body: { position: m?.position, up_to: upTo } }));
    if (await confirm(t('Discard the rejected messages'), question, t('Discard'), run).finally(reload)) toast(t('The rejected messages were discarded.'));
  }

  const retryAll = button(t('Retry all'), () => retry(), { kind: 'primary', hidden: true });
  const discardAll = button(t('Discard all'), () => discard(), { kind: 'danger', hidden: true });
  /** @type {Column<Failed>[]} */
  const columns = rejectedColumns(reasonOf, m => [
    rowButton(t('Retry'), m.topic, () => retry(m.position)), dangerButton(t('Discard'), m.topic, () => discard(m)),
  ]);
  const { element, reload } = list(page, {
    label: t('Rejected messages'), file: 'rejected-messages', columns, actions: [discardAll, retryAll], every: 5000,
    load: ({ cursor, limit, exporting }, signal) => api('GET', '/v1/shares/{name}/refused', { path, query: { cursor, limit, brief: !exporting }, signal }),
    empty: [t('No messages were rejected'), t('A message that the members cannot process is kept here until it is retried or discarded.')],
  });
  return {
    section: [h('h2', {}, t('Rejected messages')), element],
    /** @param {Schema<'ShareGroup'>} pool */
    update(pool) {
      retryAll.hidden = discardAll.hidden = !pool.refused && !pool.retrying;
    },
  };
}
