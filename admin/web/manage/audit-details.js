// Rewords the details of audit records. They are stored as English text.
import { dateTime, duration, parseDuration } from '../lib/format.js';
import { language } from '../lib/i18n.js';
import { t, tn } from './zh.js';

const comma = language === 'zh' ? '，' : ', ';

/** @param {string} text a duration as Go prints it */
const period = text => duration(parseDuration(text) ?? 0);

/** @param {string} text */
const validity = text => parseDuration(text) ? t('valid for {time}', { time: period(text) }) : '';

/** @type {Record<string, string>} */
const roles = { viewer: t('viewer'), operator: t('operator'), admin: t('admin') };

/** @type {Record<string, string>} */
const verbs = { add: t('Add'), change: t('Change'), remove: t('Remove') };

/** @type {Record<string, string>} */
const historyKeys = { filters: t('Topic filters'), max_age: t('Maximum age'), max_bytes: t('Maximum size'), qos0: 'QoS 0', receipts: t('Receipts') };

/** @param {string} part such as "qos0: true -> false" */
const historyChange = part => part.replace(/^(filters|max_age|max_bytes|qos0|receipts): (.*)$/s, (_, key, value) =>
  `${historyKeys[key]}: ${key === 'filters' ? value : value.replace('true', t('Yes')).replace('false', t('No'))}`);

/** @param {string} part of the details of a user's change */
function userChange(part) {
  const [key] = part.split(' ', 1), value = part.slice(key.length + 1);
  if (part === 'password') return t('new password');
  if (part === 'description') return t('description');
  if (key === 'disabled') return value === 'true' ? t('disabled') : t('enabled');
  if (key === 'roles') return value ? t('roles {roles}', { roles: value }) : t('no roles');
  if (key === 'limits') return t('limits {limits}', { limits: value });
  if (key === 'expires') return value === 'never' ? t('never expires') : t('expires {time}', { time: dateTime(value) });
  return part;
}

/**
 * Each has the beginning of an operation's name, the form of its details, and their new wording. The groups of
 * the form are the arguments. Empty parts of the wording are left out.
 * @type {[string, RegExp, (...groups: string[]) => string | (string | false)[]][]}
 */
const wordings = [
  ['acl/', /^0 rules: ?$/, () => t('all rules removed')],
  ['acl/', /^(\d+) rules: (.*)$/s, (n, rules) => tn(Number(n), '{n} rule: {rules}', '{n} rules: {rules}', { rules })],
  ['acl/', /^to version (\d+)$/, version => t('to version {version}', { version })],
  ['user/import', /^(\d+) added, (\d+) changed, (\d+) unchanged, (\d+) skipped; (\d+) passwords generated, (\d+) certificates issued, (\d+) revoked$/,
    (added, changed, unchanged, skipped, passwords, issued, revoked) => [
      t('{added} added, {changed} changed, {unchanged} unchanged, {skipped} skipped', { added, changed, unchanged, skipped }),
      tn(Number(passwords), '{n} password generated', '{n} passwords generated'),
      tn(Number(issued), '{n} certificate issued', '{n} certificates issued'), t('{n} revoked', { n: revoked }),
    ]],
  ['user/import', /^(dry run)?(?:, )?(existing users kept)?$/, (dry, kept) => [dry && t('preview only'), kept && t('existing users kept')]],
  ['user/', /^((?:password|disabled|roles|limits|expires).*)$/s, all => all.split(', ').map(userChange)],
  ['cert/issue', /^(\S*) ?for (\S+?)(, for listeners)?$/, (algorithm, time, listeners) => [algorithm, validity(time), listeners && t('for listeners')]],
  ['cert/', /^new keys (true|false)$/, on => on === 'true' ? t('with new keys') : t('with the same keys')],
  ['api-token/create', /^(viewer|operator|admin) for (\S+)$/, (role, time) => [roles[role], validity(time) || t('never expires')]],
  ['token/create', /^uses (\d+), for (\S+)$/, (n, time) => [n !== '0' && tn(Number(n), '{n} use', '{n} uses'), validity(time)]],
  ['ban/add', /^for (\d[\d.hms]*s), ?(.*)$/s, (time, reason) => [t('for {time}', { time: period(time) }), reason]],
  ['setting/', /^unset$/, () => t('reset to the default')],
  ['setting/', /^(?:to|value:.* ->|value:) (.*)$/s, value => t('set to {value}', { value })],
  ['backup', /^with the CA key (true|false)$/, on => on === 'true' ? t('with the CA key') : t('without the CA key')],
  ['backup', /^history segments$/, () => t('history segments')],
  ['backup/report', /^job "(.*)", failed (true|false), forget (true|false)$/, (job, failed, forget) =>
    [job, forget === 'true' ? t('forgotten') : failed === 'true' ? t('reported a failure') : t('reported a success')]],
  ['drain', /^off (true|false), stop (true|false)$/, (off, stop) => off === 'true' ? t('return to service') : stop === 'true' ? t('drain and stop') : t('drain')],
  ['drain', /^(\d+) clients a second, within (\d+) s$/, (rate, seconds) => [
    t('drain'), rate !== '0' && tn(Number(rate), '{n} client per second', '{n} clients per second'), seconds !== '0' && t('within {time}', { time: duration(Number(seconds)) }),
  ]],
  ['leave', /^force (true|false)(, may lose history)?$/, (force, loses) => [force === 'true' && t('forced'), loses && t('may lose history')]],
  ['history/trim', /^before (\d{4}-\S+)$/, time => t('before {time}', { time: dateTime(time) })],
  ['history/set', /^(\w+: .*)$/s, all => all.split('; ').map(historyChange)],
  ['share', /^strategy: (\S+)$/, strategy => t('strategy {strategy}', { strategy })],
  ['import', /^(\d+) users, (\d+) ACLs, (\d+) retained messages, (\d+) sessions$/, (users, acls, retained, sessions) =>
    t('users: {users}, ACL subjects: {acls}, retained messages: {retained}, sessions: {sessions}', { users, acls, retained, sessions })],
  ['apply', /^(?:step (\d+) of (\d+) of: )?(\d+) added, (\d+) changed, (\d+) removed, (\d+) unchanged(.*)$/s, (step, steps, added, changed, removed, unchanged, objects) => [
    step && t('step {step} of {steps}', { step, steps }),
    t('{added} added, {changed} changed, {removed} removed, {unchanged} unchanged', { added, changed, removed, unchanged })
      + (language === 'en' ? objects : objects.replace(/; (add|change|remove) /g, (_, verb) => `；${verbs[verb]} `)),
  ]],
  ['login', /^(?:as (viewer|operator|admin) )?from ([\w.:%]+)(?:, group (".*?"))?(?:, subject (".*"))?$/, (role, address, group, subject) => [
    role && t('as {role}', { role: roles[role] }), t('from {address}', { address }), group && t('group {group}', { group }), subject && t('subject {subject}', { subject }),
  ]],
  ['', /^from ([\d.]+|[\da-f]*:[\da-f:.]+)$/, address => t('from {address}', { address })],
  ['', /^QoS (\d), (\d+) bytes(?:, token ID (\S+))?$/, (qos, size, id) => [`QoS ${qos}`, tn(Number(size), '{n} byte', '{n} bytes'), id && t('token ID {id}', { id })]],
];

/**
 * Returns the details in the page's language. Others, such as a user's note, are returned as they are.
 * @param {Schema<'AuditRecord'>} record
 */
export function detailsOf({ operation, detail }) {
  for (const [prefix, form, reword] of detail ? wordings : []) {
    const found = operation.startsWith(prefix) && form.exec(detail);
    if (found) return [reword(...found.slice(1))].flat().filter(Boolean).join(comma);
  }
  return detail;
}

/** @type {Record<string, string | undefined>} */
const actorKinds = { token: t('token'), user: t('user'), certificate: t('certificate'), node: t('node') };

/** @param {string} actor */
export const actorName = actor => actor.replace(/^(token|user|certificate|node)(?= )/, kind => actorKinds[kind] ?? kind);

/** @param {Schema<'AuditRecord'>} record */
export function objectOf({ operation, subject }) {
  const users = operation === 'user/import' && /^(\d+) users$/.exec(subject);
  return users ? tn(Number(users[1]), '{n} user', '{n} users') : subject;
}
