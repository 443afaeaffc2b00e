// The pages that add and edit a connector.
import { api, ApiError, isAbort, messageOf } from '../lib/api.js';
import { confirm, reportChange, toast } from '../lib/dialog.js';
import { button, chip, fill, h, heading, notice } from '../lib/dom.js';
import { chainOf } from '../lib/errors.js';
import { valueOf } from '../lib/form.js';
import { href } from '../lib/router.js';
import { splitLines } from '../manage/parts.js';
import { otherPaths, toYaml, valuesOf } from './definition.js';
import { formOf, kindOf } from './kinds.js';
import { askBeforeLeaving } from './leaving.js';
import { clearMistakes, mistakesOf, nameTaken, showMistakes } from './mistakes.js';
import { trialCard } from './trial.js';
import { detail, kinds } from './words.js';
import { yamlEditor } from './yaml.js';
import { t, tx } from './zh.js';

/** @typedef {import('./definition.js').Submission} Submission */
/** @typedef {import('./definition.js').Values} Values */

class Editor {
  unsaved = false;
  /** @type {ReturnType<typeof yamlEditor> | null} The YAML view, while it replaces the fields. */
  yaml = null;
  yamlEdited = false;

  fields = h('div', { class: 'stack' });
  yamlBox = h('div', { hidden: true, oninput: () => { this.yamlEdited = true; } });
  failure = h('div', { class: 'failure' });
  switcher = button(t('Edit as YAML'), () => this.yaml ? this.showFields() : this.showYaml(), { id: 'switch-view' });

  /**
   * @param {Page} page
   * @param {string} kind
   * @param {Values} values
   * @param {{name: string, version: string}} [existing]
   */
  constructor(page, kind, values, existing) {
    this.page = page;
    this.kind = kind;
    this.values = values;
    this.existing = existing;
    this.parts = formOf(kind, values, !existing);
    const others = otherPaths(values, this.parts.paths);
    fill(this.fields, this.parts.element,
      others.length > 0 && notice('notice', tx('These settings are kept as they are, and can be changed as YAML: {keys}', { keys: others.map(chip) })));
    const trial = trialCard({
      kind, isNew: !existing, signal: page.signal, attempt: (elsewhere, run) => this.attempt(elsewhere, run),
      filters: () => splitLines(valueOf(new FormData(this.form), 'from')),
    });
    /** @param {Event} event */
    const oninput = ({ target }) => {
      const edited = target instanceof Element && (target.closest('.rows') ?? target.closest('.field'));
      if (edited) clearMistakes(edited);
      this.unsaved = true;
      trial.clear(); // Its result says nothing about a definition that has changed since.
    };
    const back = existing ? href('admin/connector', { name: existing.name }) : href('admin/connectors');
    this.form = h('form', { class: 'connector-form stack', novalidate: true, onsubmit: event => this.submit(event) },
      h('div', { oninput }, this.fields, this.yamlBox), trial.element, this.failure,
      h('div', { class: 'buttons' }, h('button', { type: 'submit', class: 'primary' }, existing ? t('Save') : t('Add connector')),
        h('a', { class: 'button', href: back }, t('Cancel')), this.switcher));
    // Enter in the topic of the sample must not save the connector.
    trial.element.addEventListener('keydown', event => {
      if (event.key !== 'Enter' || !(event.target instanceof HTMLInputElement)) return;
      event.preventDefault();
      document.getElementById('test')?.click();
    });
    askBeforeLeaving(page.signal, () => this.unsaved);
  }

  /** Applies the fields to a copy of the definition. */
  readFields() {
    /** @type {import('./controls.js').Draft} */
    const draft = { values: structuredClone(this.values), files: {}, mistakes: [] };
    this.parts.write(draft);
    const name = this.existing?.name ?? draft.values.name ?? '';
    return { mistakes: draft.mistakes, submission: { name, text: toYaml(draft.values), files: draft.files } };
  }

  showYaml() {
    clearMistakes(this.form);
    const { mistakes, submission } = this.readFields(), wrong = mistakes.filter(mistake => !mistake.missing);
    if (wrong.length) showMistakes(wrong, this.failure);
    else this.setView(yamlEditor(submission));
  }

  async showFields() {
    const words = t('The form cannot show what you changed in the YAML. To keep those changes, save them first.');
    if (this.yamlEdited && !await confirm(t('Discard the changes to the YAML?'), words, t('Discard'), () => {})) return;
    clearMistakes(this.form);
    this.setView(null);
  }

  /** @param {ReturnType<typeof yamlEditor> | null} yaml */
  setView(yaml) {
    if (this.yamlEdited) this.yamlBox.dispatchEvent(new Event('input', { bubbles: true }));
    this.yaml = yaml;
    this.yamlEdited = false;
    fill(this.yamlBox, yaml?.element);
    this.fields.hidden = Boolean(yaml);
    this.yamlBox.hidden = !yaml;
    fill(this.switcher, yaml ? t('Back to the form') : t('Edit as YAML'));
    scrollTo(0, 0);
  }

  /**
   * Makes a request with the definition, unless it is incomplete, and shows what is wrong.
   * @param {Element} elsewhere shows the errors that concern no field
   * @param {(submission: Submission) => Promise<void>} run
   */
  async attempt(elsewhere, run) {
    clearMistakes(this.form);
    const { mistakes, submission } = this.yaml ? { mistakes: [], submission: this.yaml.read() } : this.readFields();
    if (mistakes.length) return showMistakes(mistakes, elsewhere);
    try {
      await run({ ...submission, name: this.existing?.name ?? (submission.name || 'unnamed') });
    } catch (error) {
      if (isAbort(error)) return;
      const refused = error instanceof ApiError && (error.kind === 'invalid' || error.kind === 'conflict');
      showMistakes(refused ? mistakesOf(this.form, this.kind, error) : [{ words: messageOf(error) }], elsewhere);
    }
  }

  /** @param {Event} event */
  async submit(event) {
    event.preventDefault();
    if (this.form.hasAttribute('aria-busy')) return;
    this.form.setAttribute('aria-busy', 'true');
    await this.attempt(this.failure, async submission => {
      if (!await (this.existing ? this.update(submission, this.existing.version) : this.create(submission))) return;
      this.unsaved = false;
      toast(t('The connector was saved.'));
      if (!this.page.signal.aborted) location.hash = href('admin/connector', { name: submission.name });
    });
    this.form.removeAttribute('aria-busy');
  }

  /** @param {Submission} submission */
  async create({ name, ...body }) {
    const { index } = await api('PUT', '/v1/connectors/{name}', { path: { name }, body: { ...body, if_absent: true } }).then(reportChange);
    if (!index) showMistakes([{ at: this.yaml ? null : this.form.querySelector('[name=name]'), words: nameTaken }], this.failure);
    return Boolean(index);
  }

  /**
   * @param {Submission} submission
   * @param {string} version
   */
  async update({ name, ...body }, version) {
    const path = { name };
    /** @param {boolean} force */
    const put = force => api('PUT', '/v1/connectors/{name}/definition', { path, body: { ...body, if_version: version, force } }).then(reportChange);
    try {
      return Boolean(await put(false));
    } catch (error) {
      if (!(error instanceof ApiError) || error.kind !== 'conflict') throw error;
      const loss = chainOf(error).find(e => e.code === 'connector_edit_loses')?.args.reason;
      if (loss) {
        const words = h('p', {}, t('Saving this would discard queued messages.'), detail(loss));
        return Boolean(await confirm(t('Discard queued messages?'), words, t('Save and discard'), () => put(true)));
      }
      if ((await api('GET', '/v1/connectors/{name}/definition', { path })).version === version) throw error;
      throw new Error(t('Somebody else has changed this connector in the meantime, so nothing was saved. Reload the page to see their change.'));
    }
  }
}

/** @param {HTMLElement} box */
function showKinds(box) {
  fill(box, heading(t('Add connector'), t('Where should the messages go?')),
    h('div', { class: 'tiles kinds' }, Object.entries(kinds).map(([kind, words]) =>
      h('a', { class: 'tile', href: href('admin/connector/new', { kind }) },
        h('h2', {}, words?.title), h('span', { class: 'hint' }, words?.purpose)))));
}

/**
 * @param {HTMLElement} box
 * @param {Page} page
 */
export function showNew(box, page) {
  const kind = page.query.get('kind') ?? '', words = Object.hasOwn(kinds, kind) && kinds[kind];
  if (!words) showKinds(box);
  else fill(box, heading(t('Add connector: {kind}', { kind: words.title }), words.purpose), new Editor(page, kind, {}).form);
}

/**
 * @param {HTMLElement} box
 * @param {Page} page
 */
export async function showEdit(box, page) {
  const name = page.query.get('name') ?? '', title = t('Edit {name}', { name });
  const definition = await api('GET', '/v1/connectors/{name}/definition', { path: { name }, signal: page.signal });
  const values = definition.values ? valuesOf(definition) : {}, kind = kindOf(values);
  if (!kind) throw new Error(t('This node is too old to edit this connector. Use an upgraded node.'));
  page.setTitle(title);
  fill(box, heading(title, t('{kind}. Its queued messages are kept.', { kind: kinds[kind]?.title })),
    new Editor(page, kind, values, { name, version: definition.version }).form);
}
