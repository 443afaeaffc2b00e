// Selecting rows of a list and applying one action to all of them. See ListOptions.bulk in types.d.ts.
import { ApiError, messageOf } from './api.js';
import { dialog, reportChange, toast } from './dialog.js';
import { button, fill, h, name, notice, text } from './dom.js';
import { warningsOf } from './errors.js';
import { count } from './format.js';
import { t, tn } from './zh.js';

const parallelRequests = 4;
const namesShown = 8;

/**
 * @template R
 * @typedef {object} Outcome
 * @property {R[]} done
 * @property {{row: R, error: unknown}[]} failures
 * @property {number} untried
 */

/**
 * After these errors, the remaining rows would fail in the same way.
 * @param {unknown} error
 */
const endsTheRun = error => error instanceof ApiError && (error.status === 0 || error.status === 401);

/**
 * After these errors, the change may have been made although its response is missing.
 * @param {unknown} error
 */
const isUnconfirmed = error => error instanceof ApiError && (error.status === 0 || error.status >= 500);

/**
 * Applies a job to the rows, a few at a time, until all are done or stopped returns true.
 * @template R
 * @param {R[]} rows
 * @param {BulkJob<R>} job
 * @param {() => boolean} stopped
 * @param {(finished: number) => void} onProgress
 * @returns {Promise<Outcome<R>>}
 */
async function applyToAll(rows, job, stopped, onProgress) {
  /** @type {Outcome<R>} */
  const outcome = { done: [], failures: [], untried: 0 };
  const behind = new Set(), warnings = new Set();
  let next = 0, ended = false;
  const work = async () => {
    while (next < rows.length) {
      if (ended || stopped()) return;
      const row = rows[next++];
      try {
        /** @type {any} */
        const change = await job.each(row);
        for (const node of change?.not_applied ?? []) behind.add(node);
        for (const warning of warningsOf(change)) warnings.add(warning);
        outcome.done.push(row);
      } catch (error) {
        outcome.failures.push({ row, error });
        ended ||= endsTheRun(error);
      }
      onProgress(outcome.done.length + outcome.failures.length);
    }
  };
  await Promise.all(Array.from({ length: parallelRequests }, work));
  reportChange({ not_applied: [...behind], warnings: [...warnings].slice(0, 3) });
  return { ...outcome, untried: rows.length - next };
}

/** @template R */
export class Selection {
  /**
   * The selected rows by their keys, as they were last loaded. They may be on other pages.
   * @type {Map<string, R>}
   */
  chosen = new Map();
  /** @type {Map<string, {row: R, box: HTMLInputElement}>} */
  visible = new Map();
  /** @type {HTMLInputElement | undefined} */
  pageBox;
  morePages = false;
  /** Counts the times that the selection was cleared, so that a late "select all" cannot undo that. */
  generation = 0;

  summary = h('strong', { role: 'status' });
  selectPage = button(t('Select this page'), () => this.choosePage(true), { kind: 'link' });
  selectAll = button('', () => this.chooseAll(), { kind: 'link' });

  /**
   * @param {BulkOptions<R>} options
   * @param {{signal: AbortSignal, loadAll: () => Promise<R[]>, reload: () => Promise<void>}} list
   */
  constructor(options, list) {
    this.options = options;
    this.list = list;
    this.element = h('div', { class: 'bulk', role: 'group', 'aria-label': t('Actions for the selected rows'), hidden: true },
      h('div', { class: 'bulk-scope' }, this.summary, this.selectPage, this.selectAll, button(t('Clear selection'), () => this.clear(), { kind: 'link' })),
      h('div', { class: 'buttons' }, options.actions.map(action => action && button(action.label, () => this.start(action), { kind: action.danger && 'danger' }))));
  }

  /** @param {R} row */
  nameOf(row) {
    return (this.options.name ?? this.options.key)(row);
  }

  /**
   * Returns the checkboxes for a table of these rows.
   * @param {R[]} rows
   * @param {boolean} morePages
   * @param {number} [total]
   * @returns {import('./table.js').Selecting<R>}
   */
  checkboxes(rows, morePages, total) {
    this.morePages = morePages;
    this.total = total;
    this.visible.clear();
    for (const row of rows.filter(r => this.options.selectable?.(r) ?? true)) {
      const key = this.options.key(row), box = h('input', { type: 'checkbox', 'aria-label': t('Select {name}', { name: this.nameOf(row) }) });
      box.addEventListener('change', () => {
        if (box.checked) this.chosen.set(key, row);
        else this.chosen.delete(key);
        this.update();
      });
      this.visible.set(key, { row, box });
      if (this.chosen.has(key)) this.chosen.set(key, row);
    }
    const pageBox = this.pageBox = h('input', { type: 'checkbox', 'aria-label': t('Select this page'), disabled: !this.visible.size });
    pageBox.addEventListener('change', () => this.choosePage(pageBox.checked));
    this.update();
    return { page: pageBox, row: row => this.visible.get(this.options.key(row))?.box };
  }

  /** @param {boolean} selected */
  choosePage(selected) {
    for (const [key, { row }] of this.visible) {
      if (selected) this.chosen.set(key, row);
      else this.chosen.delete(key);
    }
    this.update();
  }

  async chooseAll() {
    const { generation } = this, rows = await this.list.loadAll();
    if (generation !== this.generation) return;
    this.chosen = new Map(rows.filter(row => this.options.selectable?.(row) ?? true).map(row => [this.options.key(row), row]));
    this.sizeOfAll = this.chosen.size;
    this.update();
  }

  clear() {
    this.generation++;
    this.sizeOfAll = undefined;
    this.chosen.clear();
    this.update();
  }

  update() {
    const focused = this.element.contains(document.activeElement) ? document.activeElement : null;
    let onPage = 0;
    for (const [key, { box }] of this.visible) {
      box.checked = this.chosen.has(key);
      if (box.checked) onPage++;
    }
    const wholePage = onPage === this.visible.size;
    if (this.pageBox) {
      this.pageBox.checked = wholePage && onPage > 0;
      this.pageBox.indeterminate = !wholePage && onPage > 0;
    }
    text(this.summary, t('{n} selected', { n: count(this.chosen.size) }));
    text(this.selectAll, this.total === undefined ? t('Select all that match') : t('Select all {n} that match', { n: count(this.total) }));
    this.selectPage.hidden = wholePage;
    this.selectAll.hidden = !this.options.all || !this.morePages || this.chosen.size === this.sizeOfAll;
    this.element.hidden = !this.chosen.size;
    // A button that has just been hidden must not take the keyboard focus with it.
    if (!focused?.closest('[hidden]')) return;
    const successor = this.element.hidden ? this.visible.values().next().value?.box : this.element.querySelector('button:not([hidden])');
    if (successor instanceof HTMLElement) successor.focus({ preventScroll: true });
  }

  /** @param {BulkAction<R>} action */
  async start(action) {
    const rows = [...this.chosen.values()];
    const bar = h('progress', { max: rows.length, value: 0, 'aria-label': t('Progress') }), figures = h('span');
    const progress = h('div', { class: 'bulk-progress', hidden: true }, bar, figures);
    const names = h('p', { class: 'bulk-names' }, rows.slice(0, namesShown).map(row => name(this.nameOf(row))),
      rows.length > namesShown && h('span', { class: 'hint' }, t('and {n} more', { n: count(rows.length - namesShown) })));
    const content = await action.content?.(rows);
    if (this.list.signal.aborted) return;
    const result = await dialog(action.title(rows.length), [names, typeof content === 'string' ? h('p', {}, content) : content, progress], {
      label: action.confirm ?? action.label, danger: action.danger,
      run: async (data, form) => {
        const job = await action.prepare(data, rows);
        /** @param {number} finished */
        const onProgress = finished => {
          bar.value = finished;
          text(figures, t('{done} of {n}', { done: count(finished), n: count(rows.length) }));
        };
        onProgress(0);
        progress.hidden = false;
        const cancel = form.querySelector(':scope > .buttons > button');
        if (cancel) fill(cancel, t('Stop'));
        const outcome = await applyToAll(rows, job, () => !form.closest('dialog')?.open, onProgress);
        return { job, outcome };
      },
    });
    if (!result) return;
    for (const row of result.outcome.done) this.chosen.delete(this.options.key(row));
    this.update();
    this.list.reload();
    await this.report(action, result.outcome, await result.job.finish?.(result.outcome.done));
  }

  /**
   * @param {BulkAction<R>} action
   * @param {Outcome<R>} outcome
   * @param {Child | void} extra
   */
  async report(action, { done, failures, untried }, extra) {
    const complete = !failures.length && !untried;
    if (complete && !extra) {
      toast(action.done(done.length));
      return;
    }
    const total = done.length + failures.length + untried;
    await dialog(t('{action}: {done} of {n} done', { action: action.label, done: count(done.length), n: count(total) }), [
      failures.length > 0 && [
        notice('critical', tn(failures.length, '{n} row failed and is still selected.', '{n} rows failed and are still selected.')),
        failures.some(({ error }) => isUnconfirmed(error))
          && notice('warning', t('Some of them may have been changed without a confirmation. Repeat the action for the selected rows.')),
        h('ul', { class: 'bulk-failures', tabindex: 0, 'aria-label': t('Failures') },
          failures.map(({ row, error }) => h('li', {}, name(this.nameOf(row)), h('span', {}, messageOf(error))))),
      ],
      untried > 0 && notice('warning', tn(untried, '{n} row was not tried and is still selected.', '{n} rows were not tried and are still selected.')),
      extra || null,
    ]);
  }
}
