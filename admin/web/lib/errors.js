// Translates the server's errors, warnings and explanations by their codes, which docs/reference/errors.md lists.
import { h } from './element.js';
import { chinese, kinds } from './errors-zh.js';
import { interpolate, language } from './i18n.js';
import { t } from './zh.js';

/**
 * English texts in terms of the page and its controls. For other codes, the server's own sentence is shown.
 * @type {Record<string, string>}
 */
const english = {
  edit_conflict: 'Somebody else has changed this in the meantime, so nothing was saved. Close this dialog and open it again to see their change.',
  acl_changed: 'Somebody else was saving ACL rules at the same moment. Try again.',
  user_exists: 'A user with this name exists already. Choose another name, or edit that user.',
  user_not_found: 'There is no user {name}. A user from an authentication backend is listed only after its first login.',
  acl_exists: 'This subject already has rules. Edit the existing rules instead.',
  object_exists: 'A {kind} with this name already exists. Choose another name, or edit that {kind}.',
  ban_exists: 'This is already banned, for longer or with another reason. Lift that ban first.',
  user_still_expired: 'the user still cannot log in, because it has expired',
  user_still_banned: 'the user still cannot log in, because it is banned',
  user_still_disabled: 'the user still cannot log in, because it is disabled or has expired',
  apply_needs_force: '{reason}: if this is intended, select Force',
  connector_no_history: 'No history records "{filter}", so there are no past messages to deliver for it.',
  connector_ignores_quality: 'No field reads item.quality, so bad and stale Sparkplug values are stored like good ones.',
  sheet_changed: 'Nothing was imported, because somebody else has changed users of this sheet since the preview. Preview it again.',
  sheet_workbook: 'This file is a workbook. In the spreadsheet program, save the sheet as CSV.',
  sheet_empty: 'The file has no users. It needs a header row with a column such as name, and one row for each device.',
  sheet_encoding_needed: 'The file is not UTF-8. Choose its encoding below, or save it in Excel as CSV UTF-8.',
  sheet_encoding_ambiguous: 'The file is valid UTF-8, and would have other characters as {encoding}. If it is UTF-8, choose Unicode below. Otherwise save it in Excel as CSV UTF-8.',
  sheet_not_gbk: 'The file is UTF-8 or UTF-16. Choose Unicode below.',
  sheet_not_text: 'The file is not text in this encoding. In Excel, save it as CSV UTF-8.',
  sheet_garbled: 'Row {line} is invalid in this encoding. Choose another one below, or correct the row and save the file as CSV UTF-8.',
  sheet_ambiguous: 'The file can be read in two ways. Choose its format under File options.',
  note_encoding: 'The file was read as {encoding}.',
  note_columns: 'Ignored: {what}',
  note_preamble: 'The text above the header in row {line} is ignored.',
  row_no_name: 'The name is missing.',
  row_no_password: 'The password is missing. Add one, or generate passwords or certificates.',
  row_duplicate: 'Row {line} has the same name. Remove one of them.',
  row_name_case: 'The name differs from row {line} only in letter case, so their certificate files would collide.',
  row_few_cells: 'The row has {cells} cells, but the header has {titles}. Check the separators and quotes.',
  row_many_cells: 'The row has {cells} cells, but the header has {titles}. Check the separators and quotes.',
  row_date_invalid: 'The expiry is not a valid date. Use a form such as 2027-03-31, or never.',
  row_date_ambiguous: 'The day and month of the expiry are ambiguous. Use a form such as 2027-03-31.',
  row_cell_number: 'The spreadsheet has turned a cell into a number or formula. Format the column as text and enter the value again.',
  row_cell_error: 'A cell has a spreadsheet error value. Correct the formula or widen the column, and save again.',
  row_name_not_file: 'The name cannot be used for a certificate file. It must not contain slashes, begin with a dot or be ca.',
  row_name_too_long: 'The name is too long for a certificate. Use at most {limit} characters.',
  row_name_corrupt: 'The name has an invisible or corrupt character. Retype it.',
  row_name_invalid: 'The name has a control character, or is too long. Retype it.',
  row_name_separator: 'The name contains a separator. Use the same separator as the header, or quote the name.',
  row_password_corrupt: 'The password has a line break or a corrupt character. Retype it.',
  row_hash_unknown: 'The password looks like a hash. Choose its algorithm under File options, or choose plain text.',
  row_no_colon: 'The file has no header. Begin it with a row such as name,password,roles.',
  row_no_header: 'The file has no header. Begin it with a row such as name,password,roles.',
  row_second_header: 'This is a second header. Remove it.',
  row_open_quote: 'A quote is never closed, so the rest of the file could not be read.',
  row_api_role: 'This user would have access to the dashboard. Remove the row, or enter its api- role under Roles for every row.',
};

/** @typedef {{code?: string, args?: Record<string, string> | null} | null | undefined} Coded */

/**
 * Returns the code and the arguments of an argument that is a sentence of its own. Any other has no code.
 * @param {Coded} coded
 * @param {string} name
 * @returns {{code?: string, args: Record<string, string>}}
 */
export function inner(coded, name) {
  const own = Object.entries(coded?.args ?? {}).filter(([key]) => key.startsWith(name + '.'));
  const { code, ...args } = Object.fromEntries(own.map(([key, value]) => [key.slice(name.length + 1), value]));
  return { code, args };
}

/**
 * Returns an error and the reasons inside it, the outermost first.
 * @param {Coded} coded
 * @returns {{code: string, args: Record<string, string>}[]}
 */
export const chainOf = coded => coded?.code ? [{ code: coded.code, args: coded.args ?? {} }, ...chainOf(inner(coded, 'reason'))] : [];

/**
 * @param {Record<string, string>} texts by code
 * @param {Coded} coded
 * @returns {string | undefined}
 */
function render(texts, coded) {
  if (!coded?.code || !Object.hasOwn(texts, coded.code)) return undefined;
  const { before = '', after = '', ...values } = coded.args ?? {};
  for (const [name, value] of Object.entries(values)) {
    const word = texts === chinese && ['kind', 'operation', 'what'].includes(name) ? kinds.get(value) : undefined;
    values[name] = word ?? render(texts, inner(coded, name)) ?? value;
  }
  return before + interpolate(texts[coded.code], values).join('') + after;
}

/**
 * Returns the text for an error that has just happened, or undefined if the server's sentence is to be shown.
 * @param {Coded} coded
 */
export const errorText = coded => render(language === 'zh' ? chinese : english, coded);

/**
 * Like errorText, for an error in the audit log, where advice about a dialog makes no sense.
 * @param {Coded} coded
 */
export const outcomeText = coded => language === 'zh' ? render(chinese, coded) : undefined;

/**
 * Shows a sentence of the server. In Chinese, one without a translation is shown as a quotation.
 * @param {string} text
 * @param {Coded} [coded]
 * @returns {Child}
 */
export const sentence = (text, coded) => errorText(coded) ?? (language === 'en' ? text : h('q', { lang: 'en' }, text));

/** @typedef {{warnings?: string[] | null, warning_codes?: Coded[] | null}} Warned */

/**
 * Returns the warnings of a response in the page's language.
 * @param {Warned | undefined} response
 */
export const warningsOf = response => (response?.warnings ?? []).map((text, i) => errorText(response?.warning_codes?.[i]) ?? text);

/**
 * Returns the sentence of an error that has no text here. In Chinese, it is quoted.
 * @param {{kind?: string, detail?: string} | null} problem
 */
export function detailText(problem) {
  const detail = problem?.detail;
  if (!detail || language === 'en' || problem.kind === 'unreachable') return detail; // the dashboard itself words that one
  return t('The node responded: “{detail}”', { detail });
}
