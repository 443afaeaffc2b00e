// Modal dialogs. The frame closes them when the page behind them changes.
import { messageOf } from './api.js';
import { h } from './element.js';
import { formWithButtons, uniqueId } from './form.js';
import { warningsOf } from './errors.js';
import { listOf } from './format.js';
import { toast } from './toast.js';
import { t } from './zh.js';

export { toast };

/** A dialog stays open if its action returns this. */
export const keepOpen = Symbol('keep open');

/**
 * Resolves to the result of run (true if it has none), or to null if the dialog is cancelled.
 * Without a label, the dialog has only a button that closes it.
 * @template [T=void]
 * @param {Child} title
 * @param {Child} content
 * @param {{label?: string, run?: (data: FormData, form: HTMLFormElement) => T, danger?: boolean, wide?: boolean, cancel?: string}} [options]
 * @returns {Promise<Exclude<Awaited<T>, symbol | void | null> | (undefined extends Awaited<T> ? true : null extends Awaited<T> ? true : never) | null>}
 */
export function dialog(title, content, { label, run, danger, wide, cancel } = {}) {
  return new Promise(resolve => {
    const id = uniqueId();
    /** @type {any} */
    let result = null;
    let running = Promise.resolve();
    /** @type {(data: FormData, form: HTMLFormElement) => Promise<void>} */
    const submit = async (data, form) => {
      try {
        const value = await run?.(data, form);
        if (value === keepOpen) return;
        result = value ?? true;
        e.close();
      } catch (error) {
        if (e.open) throw error;
        toast(messageOf(error), true);
      }
    };
    const buttons = [
      h('button', { type: 'button', onclick: () => e.close() }, cancel ?? (label ? t('Cancel') : t('Close'))),
      label && h('button', { type: 'submit', class: danger ? 'danger' : 'primary' }, label),
    ];
    const e = h('dialog', { 'aria-labelledby': id, class: wide && 'wide' },
      formWithButtons([h('h2', { id }, title), content], buttons, (data, form) => running = submit(data, form)));
    e.addEventListener('close', () => {
      e.remove();
      // Closing does not cancel a request that was sent, so the caller still gets its result.
      const done = () => resolve(result);
      running.then(done, done);
    });
    document.body.append(e);
    e.showModal();
  });
}

/**
 * Asks before a destructive action.
 * @template T
 * @param {Child} title
 * @param {Child} words
 * @param {string} label
 * @param {(data: FormData) => T} run
 */
export const confirm = (title, words, label, run) =>
  dialog(title, typeof words === 'string' ? h('p', {}, words) : words, { label, run, danger: true });

/**
 * Shows the warnings of a change, and the nodes that have not applied it yet.
 * @template {{not_applied?: string[] | null} & import('./errors.js').Warned} C
 * @param {C} change
 */
export function reportChange(change) {
  if (change.not_applied?.length) {
    toast(t('Not yet applied on {nodes}. Each node applies the change before it serves clients again.', { nodes: listOf(change.not_applied) }), true);
  }
  for (const warning of warningsOf(change)) toast(t('Warning: {warning}', { warning }), true);
  return change;
}
