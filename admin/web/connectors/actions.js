// The dialogs that change a connector.
import { api } from '../lib/api.js';
import { confirm, dialog, toast } from '../lib/dialog.js';
import { h } from '../lib/dom.js';
import { count } from '../lib/format.js';
import { href } from '../lib/router.js';
import { changed } from '../manage/parts.js';
import { t, tn } from './zh.js';

/** @typedef {Schema<'ConnectorState'>} Connector */

/**
 * The link to a connector's form, which looks like a button.
 * @param {Connector} c
 */
export const editLink = c =>
  h('a', { class: 'button', href: href('admin/connector/edit', { name: c.name }), 'aria-label': t('Edit {name}', { name: c.name }) }, t('Edit'));

/** @param {Connector} c */
export const pauseLabel = c => c.state === 'paused' ? t('Resume') : t('Pause');

/** @param {Connector} c */
export async function pauseOrResume(c) {
  const path = { name: c.name };
  if (c.state === 'paused') {
    await changed(api('DELETE', '/v1/connectors/{name}/pause', { path }));
    toast(t('{name} is resumed.', path));
  } else if (await dialog(t('Pause {name}', path), h('p', {}, t('Its messages are queued, up to its queue limit, until it is resumed.')),
    { label: t('Pause'), run: () => changed(api('PUT', '/v1/connectors/{name}/pause', { path })) })) {
    toast(t('{name} is paused.', path));
  }
}

/** @param {Connector} c */
export async function remove(c) {
  const path = { name: c.name };
  const done = await confirm(t('Delete {name}', path),
    t('Its messages are deleted with it: {queued} queued and {rejected} rejected.', { queued: count(c.backlog), rejected: count(c.refused) }),
    t('Delete'), () => changed(api('DELETE', '/v1/connectors/{name}', { path })));
  if (done) toast(t('{name} was deleted.', path));
  return Boolean(done);
}

/**
 * Repeats a request about rejected messages until none is left, and returns their number.
 * @param {(upTo: number) => Promise<Schema<'ConnectorMoved'>>} step
 */
export async function moveAll(step) {
  let messages = 0, upTo = 0;
  for (;;) {
    const moved = await step(upTo);
    messages += moved.messages;
    upTo = moved.up_to;
    if (moved.kept) toast(tn(moved.kept, '{n} message cannot be retried.', '{n} messages cannot be retried.'), true);
    const left = { n: count(moved.left ?? 0) };
    if (moved.no_members) toast(t('Still rejected: {n}. A topic filter has no members: start a worker that subscribes to it, and retry.', left), true);
    else if (moved.full) toast(t('Still rejected: {n}, because the queue is nearly full. Retry them when it has shrunk.', left), true);
    if (!moved.more) return messages;
  }
}

/** @param {number} messages */
export const reportRetried = messages => toast(tn(messages, '{n} message is queued again.', '{n} messages are queued again.'));

/** @param {string} name */
export async function retry(name) {
  reportRetried(await moveAll(upTo => api('POST', '/v1/connectors/{name}/retry', { path: { name }, body: { up_to: upTo } })));
}

/** @param {string} name */
export async function discard(name) {
  const done = await confirm(t('Discard the rejected messages'), t('All rejected messages of {name} are deleted. This cannot be undone.', { name }),
    t('Discard'), () => changed(api('POST', '/v1/session/purge', { body: { name: `$connect/${name}/refused` } })));
  if (done) toast(t('The rejected messages were discarded.'));
}
