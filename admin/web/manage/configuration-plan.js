// What applying a file would do, or has done.
import { events, isAbort, messageOf } from '../lib/api.js';
import { reportChange } from '../lib/dialog.js';
import { button, h, mark, name, notice, tiles } from '../lib/dom.js';
import { chainOf, sentence, warningsOf } from '../lib/errors.js';
import { count, listOf } from '../lib/format.js';
import { list } from '../lib/list.js';
import { table } from '../lib/table.js';
import { lossesView } from './losses.js';
import { none } from './parts.js';
import { t, tn } from './zh.js';

/** @typedef {Schema<'ObjectChange'>} Difference */

/**
 * @typedef {object} Run
 * @property {Schema<'FileError'>[]} errors
 * @property {string[]} missingSecrets the references in the file that the request had no content for
 * @property {Difference[]} differences
 * @property {Schema<'AccessLoss'>[]} losses
 * @property {Schema<'ApplyResult'>} [result] absent unless the run succeeded
 * @property {string} failure why there is no result
 */

const errorsShown = 100;

/**
 * @param {'/v1/apply' | '/v1/apply/plan'} path
 * @param {Schema<'ApplyRequest'>} body
 * @param {AbortSignal} [signal]
 */
export async function runFile(path, body, signal) {
  /** @type {Run} */
  const run = { errors: [], missingSecrets: [], differences: [], losses: [], failure: t('The connection was lost.') };
  try {
    for await (const e of events('POST', path, { body, signal })) {
      for (const error of e.errors ?? []) {
        const reference = chainOf(error).find(e => e.code === 'secret_missing')?.args.reference;
        if (reference) run.missingSecrets.push(reference);
        else run.errors.push(error);
      }
      run.differences.push(...e.differences ?? []);
      run.losses.push(...e.losses ?? []);
      run.result ??= e.result;
    }
  } catch (error) {
    if (isAbort(error)) throw error;
    run.failure = messageOf(error);
  }
  return run;
}

/** @type {Record<string, [Level, string]>} */
const actions = { remove: ['critical', t('Remove')], change: ['warning', t('Change')], add: ['ok', t('Add')] };

/** @type {Record<string, string | undefined>} */
const kinds = { setting: t('Setting'), acl: t('ACL rules'), user: t('User'), connector: t('Connector'), history: t('History'), share: t('Share group') };

/** @param {string} detail */
const detailLine = detail => h('li', { class: detail.startsWith('- ') ? 'removed' : detail.startsWith('+ ') && 'added' },
  h('code', {}, detail));

/** @type {Column<Difference>[]} */
const columns = [
  { name: t('Name'), value: d => d.name, cell: d => name(d.name) },
  { name: t('Kind'), phone: 'beneath', value: d => kinds[d.kind] ?? d.kind },
  { name: t('Action'), phone: 'beside', value: d => actions[d.action][1], cell: d => mark(...actions[d.action]) },
  {
    name: t('Details'), class: 'words', value: d => d.details?.join('\n'),
    cell: d => d.details?.length ? h('ul', { class: 'difference' }, d.details.map(detailLine)) : none(),
  },
];

/**
 * Removals come first, so that thousands of additions cannot hide one.
 * @param {Page} page
 * @param {Difference[]} differences
 */
function differenceList(page, differences) {
  const items = Object.keys(actions).flatMap(action => differences.filter(d => d.action === action));
  page.setQuery({ q: '', sort: '' });
  return items.length > 0 && list(page, {
    label: t('Changes'), file: 'changes', columns, local: true, search: t('Search changes'), load: async () => ({ items }),
    total: n => tn(n, '{n} change', '{n} changes'), empty: [],
  }).element;
}

/** @param {Schema<'ApplyResult'>} result */
const totals = result => [
  tiles([
    { id: 'added', label: t('Additions'), value: count(result.added) },
    { id: 'changed', label: t('Updates'), value: count(result.changed), level: result.changed > 0 && 'warning' },
    { id: 'removed', label: t('Removals'), value: count(result.removed), level: result.removed > 0 && 'critical' },
    { id: 'unchanged', label: t('Unchanged'), value: count(result.unchanged) },
  ]),
  warningsOf(result).map(warning => notice('warning', warning)),
];

/** @typedef {{lines: string[], goTo: (line: number) => void}} Source */

/**
 * @param {Schema<'FileError'>[]} errors
 * @param {Source} [source]
 */
const errorTable = (errors, source) => errors.length > 0 && [
  table(t('Mistakes'), [
    { name: t('Line'), cell: e => !e.line ? t('Whole file') : source ? button(t('Line {n}', { n: e.line }), () => source.goTo(e.line), { kind: 'link' }) : e.line },
    { name: t('Mistake'), class: 'words mistake', phone: 'beneath', cell: e => sentence(e.message, e) },
    { name: t('Content'), class: 'words mistake', phone: 'beneath', cell: e => source?.lines[e.line - 1] ? name(source.lines[e.line - 1].trim()) : none() },
  ], errors.slice(0, errorsShown)),
  errors.length > errorsShown && h('p', { class: 'hint' }, t('and {n} more', { n: count(errors.length - errorsShown) })),
];

/** @param {Schema<'Drift'> | undefined} drift */
const unlistedView = drift => drift && drift.unlisted_count > 0 && h('details', {},
  h('summary', {}, tn(drift.unlisted_count, '{n} related object is not in the file, and stays as it is', '{n} related objects are not in the file, and stay as they are')),
  table(t('Objects that are not in the file'), [
    { name: t('Name'), cell: o => name(o.name) }, { name: t('Kind'), phone: 'beside', value: o => kinds[o.kind] ?? o.kind },
  ], drift.unlisted ?? []));

/**
 * @param {Page} page
 * @param {Run} run
 * @param {Source & {apply: () => Promise<void>}} editor
 * @returns {Child}
 */
export function previewView(page, { errors, missingSecrets, differences, losses, result, failure }, editor) {
  if (!result) {
    const secrets = new Set(missingSecrets).size;
    return [
      errors.length > 0 && notice('critical', tn(errors.length, 'The file has {n} mistake, so it cannot be applied.', 'The file has {n} mistakes, so it cannot be applied.')),
      secrets > 0 && notice('warning', tn(secrets, 'The file needs {n} secret. Supply it above.', 'The file needs {n} secrets. Supply them above.')),
      !errors.length && !secrets && notice('critical', t('The preview failed: {error}', { error: failure })),
      errorTable(errors, editor), differenceList(page, differences),
    ];
  }
  if (!differences.length) return [notice('ok', t('The cluster already matches the file.')), totals(result), unlistedView(result.drift)];
  return [
    totals(result), differenceList(page, differences),
    lossesView(result.affected ?? 0, losses, result.unasked), unlistedView(result.drift),
    h('div', { class: 'buttons' },
      button(tn(differences.length, 'Apply {n} change', 'Apply {n} changes'), editor.apply, { kind: result.removed || result.affected ? 'danger' : 'primary', id: 'apply' }),
      h('span', { class: 'hint' }, t('New objects will belong to the owner {owner}.', { owner: result.owner }))),
  ];
}

/**
 * @param {Page} page
 * @param {Run} run
 * @param {Run} previewed
 * @returns {Child}
 */
export function outcomeView(page, { errors, differences, result, failure }, previewed) {
  if (!result) {
    return [
      notice('critical', t('The file was not applied completely: {error}', { error: failure })),
      h('p', {}, t('A part of it may be in effect. Preview it again to see what is left.')), errorTable(errors),
    ];
  }
  reportChange({ not_applied: result.not_applied });
  /** @param {Difference} d */
  const key = d => `${d.action} ${d.kind} ${d.name}`;
  const expected = new Set(previewed.differences.map(key)), unexpected = differences.filter(d => !expected.has(key(d)));
  return [
    notice('ok', t('The file was applied.')),
    unexpected.length > 0 && notice('warning', t('Somebody changed the cluster at the same moment, so the file also changed {names}.', { names: listOf(unexpected.slice(0, 20).map(d => d.name)) })),
    totals(result), differenceList(page, differences),
  ];
}
