// Importing a device sheet: the form and the preview. import-run.js takes over from there.
import { ApiError, events } from '../lib/api.js';
import { button, card, descriptionOf, fill, h, heading, mark, name, notice, text, tiles } from '../lib/dom.js';
import { errorText, warningsOf } from '../lib/errors.js';
import { checkbox, field, form, input, select, valueOf } from '../lib/form.js';
import { count, listOf } from '../lib/format.js';
import { list } from '../lib/list.js';
import { KnownRoles, rolePicker } from '../lib/roles.js';
import { downloadCsv } from '../lib/csv.js';
import { currentImport, SheetImport } from './import-run.js';
import { certificateFields, chips, dayNs, expiryCell, none } from './parts.js';
import { t, tn } from './zh.js';

/** @typedef {Schema<'SheetRow'>} Row */

const maxBytes = 16 << 20;
const rolesChecked = 50;

/** The errors that another encoding may cure. */
const encodingErrors = ['sheet_encoding_needed', 'sheet_encoding_ambiguous', 'sheet_not_gbk', 'sheet_garbled'];

/**
 * @param {HTMLElement} box
 * @param {Page} page
 */
export function show(box, page) {
  const body = h('div', { class: 'stack' });
  const showStep = () => fill(body, currentImport()?.view(showStep) ?? firstSteps(page, showStep));
  fill(box, heading(t('Import a device sheet'), t('Create users and their credentials from a spreadsheet. Nothing changes until you confirm the preview.')), body);
  showStep();
}

/**
 * @param {Page} page
 * @param {() => void} onStart
 */
function firstSteps(page, onStart) {
  const preview = h('div', { class: 'stack preview' }), progress = h('p', { class: 'hint', role: 'status' });
  let planning = new AbortController();
  const roles = rolePicker('roles', t('Roles for every row'));
  const encoding = encodingSelect();
  const encodingField = field(t('Encoding'), encoding, t('Check the names in the preview. If they look wrong, choose another encoding.'));
  const encodingChoice = h('div', { class: 'encoding', hidden: true }, encodingField);
  const sheetForm = form(sheetFields(roles.element), t('Preview'), async data => {
    planning = new AbortController();
    const signal = AbortSignal.any([page.signal, planning.signal]);
    fill(preview, progress);
    text(progress, t('Reading the file…'));
    try {
      const request = { ...await requestOf(data), encoding: encoding.value, roles: await roles.read() };
      const { rows, result } = await plan(request, progress, signal);
      const roleWarning = await newRolesNotice(rows, request.roles);
      signal.throwIfAborted();
      fill(preview, previewCard(page, rows, result, roleWarning, () => {
        SheetImport.start({ ...request, if_version: result.version });
        onStart();
      }));
      encodingChoice.hidden = false;
      encodingChoice.scrollIntoView({ block: 'start' });
    } catch (error) {
      if (error instanceof ApiError && encodingErrors.includes(error.code)) encodingChoice.hidden = false;
      throw error;
    } finally {
      progress.remove();
    }
  });
  // A preview is valid only for the file and the options that it was made with.
  sheetForm.addEventListener('input', event => {
    planning.abort();
    fill(preview);
    if (event.target instanceof HTMLInputElement && event.target.type === 'file') {
      encoding.value = '';
      encodingChoice.hidden = true;
    }
  });
  encoding.addEventListener('change', () => {
    planning.abort();
    fill(preview);
    // The form takes no new request until the aborted one has ended.
    setTimeout(() => sheetForm.requestSubmit());
  });
  return [h('div', { class: 'split' }, card(t('1. Choose the file'), sheetForm), formatCard()), encodingChoice, preview];
}

function encodingSelect() {
  return select('encoding', [
    ['', t('Unicode, or GBK with a Chinese header')], ['gbk', t('Simplified Chinese (GBK, GB18030)')], ['big5', t('Traditional Chinese (Big5)')],
    ['shift_jis', t('Japanese (Shift_JIS)')], ['euc-kr', t('Korean (EUC-KR)')], ['windows-1252', t('Western European (Windows-1252)')],
    ['windows-1250', t('Central European (Windows-1250)')], ['windows-1251', t('Cyrillic (Windows-1251)')],
  ]);
}

/** @param {HTMLElement} rolesField */
function sheetFields(rolesField) {
  const certs = checkbox('certs', t('Issue a client certificate and key for each user'));
  const certOptions = h('fieldset', { hidden: true, disabled: true, 'aria-label': t('Certificates') }, certificateFields('cert_'));
  certs.addEventListener('change', () => { certOptions.hidden = certOptions.disabled = !certs.querySelector('input')?.checked; });
  // Without this, the browser keeps the old content when a corrected file of the same name is chosen.
  const file = input('file', { type: 'file', required: true });
  file.addEventListener('click', () => { file.value = ''; });
  const automatic = ['', t('Automatic')];
  const algorithms = ['md5', 'sha', 'sha256', 'sha512', 'bcrypt', 'pbkdf2-sha256', 'pbkdf2-sha512'].map(a => [a, a]);
  return [
    field(t('Device sheet (CSV)'), file),
    checkbox('passwords', t('Generate a password for each row that has none'), true),
    certs, certOptions,
    h('div', { class: 'side-by-side' },
      rolesField,
      field(t('Users that already exist'), select('existing', [
        ['keep', t('Leave them unchanged')], ['update', t('Update them from the sheet')], ['replace', t('Update them and replace their credentials')],
      ]))),
    h('details', {}, h('summary', {}, t('File options')), h('div', { class: 'side-by-side' },
      field(t('Format'), select('format', [automatic, ['table', t('Table with a header')], ['lines', t('NAME:PASSWORD lines')]])),
      field(t('Password hash algorithm'), select('hash_algorithm', [automatic, ['plain', t('Plain text')], ...algorithms])),
      field(t('Salt position'), select('salt_position', [['', '–'], ['prefix', t('Prefix')], ['suffix', t('Suffix')], ['disable', t('No salt')]])),
      field(t('PBKDF2 iterations'), input('iterations', { type: 'number', min: 1 })))),
  ];
}

function formatCard() {
  const example = [
    ['name', 'password', 'roles', 'expires', 'location'],
    ['sensor-1', '', 'device', '', 'B2-101'],
    ['valve-17', '', 'device', `${new Date().getFullYear() + 1}-12-31`, 'B3'],
  ];
  return card(t('What the sheet looks like'),
    h('p', {}, t('Save the sheet as CSV. The first row names the columns, in English or Chinese. Only the name is required. A location or description is shown with the device and in its alarms. Unknown columns are ignored.')),
    h('pre', {}, example.map(row => row.join(',')).join('\n')),
    h('p', { class: 'hint' }, t('Mosquitto password files and user tables from EMQX are recognised too. If the file is not Unicode, you can choose its encoding at the preview.')),
    h('p', {}, button(t('Download a template'), () => downloadCsv('devices', example))));
}

/**
 * @param {FormData} data
 * @returns {Promise<Schema<'SheetRequest'>>}
 */
async function requestOf(data) {
  const file = data.get('file');
  if (!(file instanceof File) || file.size > maxBytes) throw new Error(t('Choose a file of at most 16 MiB.'));
  const bytes = await file.arrayBuffer().catch(() => { throw new Error(t('The file has changed or cannot be read. Choose it again.')); });
  return {
    file: btoa(Array.from(new Uint8Array(bytes), b => String.fromCharCode(b)).join('')),
    existing: valueOf(data, 'existing'),
    generate_passwords: data.has('passwords'), generate_certs: data.has('certs'),
    cert_lifetime_ns: Number(valueOf(data, 'cert_days')) * dayNs, cert_algorithm: valueOf(data, 'cert_algorithm'),
    format: valueOf(data, 'format'),
    hash_algorithm: valueOf(data, 'hash_algorithm'), salt_position: valueOf(data, 'salt_position'), iterations: Number(valueOf(data, 'iterations')),
    time_zone: Intl.DateTimeFormat().resolvedOptions().timeZone,
  };
}

/**
 * @param {Schema<'SheetRequest'>} body
 * @param {HTMLElement} progress
 * @param {AbortSignal} signal
 */
async function plan(body, progress, signal) {
  /** @type {Row[]} */
  const rows = [];
  for await (const e of events('POST', '/v1/user-sheets/plan', { body, signal })) {
    signal.throwIfAborted();
    rows.push(...e.rows ?? []);
    text(progress, t('Checked {done} of {total} rows…', { done: count(e.done), total: count(e.total) }));
    if (e.result) return { rows, result: e.result };
  }
  throw new Error(t('The connection was lost.'));
}

/**
 * Warns of the roles in the listed rows that may be typos.
 * @param {Row[]} rows
 * @param {string[]} confirmed
 */
async function newRolesNotice(rows, confirmed) {
  const known = new KnownRoles(), used = new Set(rows.flatMap(row => row.roles ?? []));
  const unknown = await known.unknown([...used].filter(role => !confirmed.includes(role)).slice(0, rolesChecked));
  return unknown.length > 0 && notice('warning', t('These roles of the sheet are new: no user has them, and they have no ACL rules. Check their spelling.'), ' ', chips(unknown));
}

/** @type {Record<string, [Level, string]>} */
const actions = {
  refuse: ['critical', t('Refused')], change: ['warning', t('To change')], add: ['ok', t('To add')], skip: ['notice', t('Skipped')], none: ['off', t('Unchanged')],
};

/** @type {Record<string, string | undefined>} */
const differences = { password: t('password'), roles: t('roles'), expiry: t('expiry'), description: t('description'), certificate: t('certificate') };

/** @param {Row} row */
function detailsOf(row) {
  const what = listOf((row.differs ?? []).map(d => differences[d] ?? d));
  if (row.action === 'refuse') return errorText(row) ?? t('This row {reason}', { reason: row.reason });
  if (row.action === 'change') return t('New {what}', { what });
  if (row.action === 'skip') return row.reason ? errorText(row) ?? row.reason : t('Exists with different {what}', { what });
  return row.action === 'none' ? t('Exists, and keeps its credentials') : '';
}

/** @type {Column<Row>[]} */
const columns = [
  { name: t('Row'), value: r => r.line },
  { name: t('User'), phone: 'beneath', value: r => r.name, cell: r => r.name ? name(r.name) : none() },
  { name: t('Outcome'), phone: 'beside', value: r => actions[r.action][1], cell: r => mark(...actions[r.action]) },
  { name: t('Details'), class: 'words', value: detailsOf },
  { name: t('Description'), class: 'words', value: r => r.description, cell: r => descriptionOf(r) ?? none() },
  { name: t('Roles'), value: r => r.roles?.join(', '), cell: r => chips(r.roles) },
  {
    name: t('Expires'), value: r => r.expires && r.expires !== 'never' ? new Date(r.expires) : null,
    cell: r => r.expires ? expiryCell(r.expires === 'never' ? undefined : r.expires) : none(),
  },
];

/**
 * @param {Page} page
 * @param {Row[]} rows
 * @param {Schema<'SheetResult'>} result
 * @param {Child} roleWarning
 * @param {() => void} start
 */
function previewCard(page, rows, result, roleWarning, start) {
  const { added, changed, unchanged, skipped = 0, refused } = result, order = Object.keys(actions);
  const sorted = rows.toSorted((a, b) => order.indexOf(a.action) - order.indexOf(b.action) || a.line - b.line);
  page.setQuery({ q: '', outcome: '', sort: '' });
  return [
    h('h2', {}, t('2. Check the preview')),
    tiles([
      { id: 'added', label: t('To add'), value: count(added) },
      { id: 'changed', label: t('To change'), value: count(changed), level: changed > 0 && 'warning' },
      { id: 'unchanged', label: t('Unchanged'), value: count(unchanged) },
      { id: 'skipped', label: t('Skipped'), value: count(skipped) },
      { id: 'refused', label: t('Refused'), value: count(refused), level: refused > 0 && 'critical' },
    ]),
    (result.notes ?? []).map((note, i) => notice('notice', errorText(result.note_codes?.[i]) ?? note)),
    warningsOf(result).map(warning => notice('warning', warning)),
    roleWarning,
    verdict(result, start),
    rows.length < added + changed + unchanged + skipped + refused && h('p', { class: 'hint' }, t('The table lists the first 1,000 rows of each outcome.')),
    list(page, {
      label: t('Preview'), file: 'import-preview', columns, local: true, search: t('Search users'),
      filters: [{ name: 'outcome', label: t('Outcome'), options: [['', t('Any outcome')], ...order.map(key => [key, actions[key][1]])] }],
      load: async ({ filters }) => ({ items: sorted.filter(r => !filters.outcome || r.action === filters.outcome) }),
      total: n => tn(n, '{n} row', '{n} rows'), empty: [t('The file has no users')],
    }).element,
  ];
}

/**
 * @param {Schema<'SheetResult'>} result
 * @param {() => void} start
 */
function verdict(result, start) {
  const users = result.added + result.changed;
  if (result.refused) return notice('critical', t('Nothing can be imported while a row is refused. Correct the sheet, and choose it again.'));
  if (!users) return notice('notice', t('There is nothing to import. If the credentials of these users were lost, choose to replace their credentials.'));
  return h('div', { class: 'buttons' },
    button(tn(users, 'Import {n} user', 'Import {n} users'), start, { kind: 'primary', id: 'start-import' }),
    h('span', { class: 'hint' }, t('Passwords to generate: {passwords}. Certificates to issue: {issued}; to revoke: {revoked}.', {
      passwords: count(result.passwords_generated), issued: count(result.certificates_issued), revoked: count(result.certificates_revoked),
    })));
}
