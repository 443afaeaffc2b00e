// The dialogs that add and edit a user.
import { api } from '../lib/api.js';
import { dialog, toast } from '../lib/dialog.js';
import { h } from '../lib/dom.js';
import { field, input, select, valueOf } from '../lib/form.js';
import { dateTime } from '../lib/format.js';
import { rolePicker } from '../lib/roles.js';
import { scope } from '../lib/scope.js';
import { changed, dayMs, fieldFor, managedNotice, showOnce } from './parts.js';
import { t, tn } from './zh.js';

/**
 * @param {string[][]} options
 * @param {string} [hint]
 */
function passwordFields(options, hint) {
  const choice = select('login', options);
  return [
    field(t('Password'), choice, hint),
    fieldFor(choice, 'typed', t('New password'), input('password', { type: 'password', autocomplete: 'new-password', required: true })),
  ];
}

const newPasswordOptions = [['generate', t('Generate a password')], ['typed', t('Enter a password')]];

/**
 * The node generates the password, because only then can it know that a fast hash is safe.
 * @param {FormData} data
 */
const passwordIn = data => valueOf(data, 'login') === 'generate'
  ? { generate_password: true } : { password_text: valueOf(data, 'password') || undefined };

/** @param {string[][]} first the options before the periods */
function expiryFields(first) {
  const choice = select('expiry', [...first, ...[1, 7, 30, 90, 365].map(n => [String(n), tn(n, 'In {n} day', 'In {n} days')]), ['date', t('At a date and time')]]);
  return [
    field(t('Access expires'), choice, t('When access expires, the user’s clients are disconnected.')),
    fieldFor(choice, 'date', t('Date and time'), input('expires', { type: 'datetime-local', max: '9999-01-01T00:00', required: true })),
  ];
}

/** @param {FormData} data */
function expiryIn(data) {
  const choice = valueOf(data, 'expiry');
  if (choice === '' || choice === 'never') return choice;
  return new Date(choice === 'date' ? valueOf(data, 'expires') : Date.now() + Number(choice) * dayMs).toISOString();
}

/** @type {(user: string, password: string) => Promise<unknown>} */
const showPassword = (user, password) => showOnce(t('Password of {name}', { name: user }), password,
  t('The password is shown only once. If it is lost, edit the user and generate another.'));

/** @param {string} [value] */
const descriptionField = value => field(t('Description (optional)'), input('description', { maxlength: 200, value }),
  t('What and where the device is, such as “water meter, building 3, basement”. Alarms quote it.'));

export async function addUser() {
  const roles = rolePicker('roles', t('Roles'));
  const added = await dialog(t('Add user'), [
    field(t('Name'), input('name', { required: true, value: scope.tenant && scope.tenant + '.' })),
    descriptionField(),
    passwordFields([...newPasswordOptions, ['none', t('No password: logs in with a certificate')]]),
    roles.element,
    expiryFields([['', t('Never')]]),
  ], {
    label: t('Add'),
    async run(data) {
      const user = valueOf(data, 'name').trim();
      const change = await changed(api('POST', '/v1/user/add', {
        body: { name: user, ...passwordIn(data), roles: await roles.read(), expires: expiryIn(data), description: valueOf(data, 'description').trim() || undefined },
      }));
      return { user, generated: change.generated_password };
    },
  });
  if (!added) return;
  toast(t('{name} was added. ACL rules decide what it may do.', { name: added.user }));
  if (added.generated) await showPassword(added.user, added.generated);
}

/** @type {[keyof Schema<'Quota'>, string][]} */
const limits = [
  ['message_rate', t('Messages per second')], ['byte_rate', t('Bytes per second')], ['connections', t('Connections per node')],
  ['subscriptions', t('Subscriptions')], ['packet_size', t('Packet size in bytes')], ['inflight', t('Messages in flight')], ['topic_levels', t('Topic levels')],
];

/** @param {Schema<'Quota'>} quota */
const limitFields = quota => h('details', { open: Object.keys(quota).length > 0 }, h('summary', {}, t('Limits')),
  h('p', { class: 'hint' }, t('Leave a field empty to use the node’s limit.')),
  h('div', { class: 'side-by-side' }, limits.map(([key, label]) => field(label, input(key, { type: 'number', min: 0, value: quota[key] })))));

/**
 * Returns the limits only if one of them was edited.
 * @type {(data: FormData, before: Schema<'Quota'>) => Schema<'Quota'> | undefined}
 */
const limitsIn = (data, before) => limits.every(([key]) => Number(valueOf(data, key)) === (before[key] ?? 0))
  ? undefined : Object.fromEntries(limits.map(([key]) => [key, Number(valueOf(data, key))]));

/** @param {string} user */
export async function editUser(user) {
  const u = await api('GET', '/v1/users/{user}', { path: { user } });
  const roles = rolePicker('roles', t('Roles'), { value: u.roles }), quota = u.limits ?? {};
  const saved = await dialog(t('Edit {name}', { name: user }), [
    managedNotice(u.owner),
    descriptionField(u.description),
    passwordFields([['keep', t('Do not change')], ...newPasswordOptions], t('A new password disconnects the clients that logged in with the old one.')),
    roles.element,
    expiryFields([...u.expires ? [['', dateTime(u.expires)], ['never', t('Never')]] : [['', t('Never')]], ['0', t('Now')]]),
    limitFields(quota),
  ], {
    label: t('Save'),
    async run(data) {
      const description = valueOf(data, 'description').trim();
      const change = await changed(api('POST', '/v1/user/set', {
        body: {
          name: user, if_version: u.version, ...passwordIn(data), expires: expiryIn(data), limits: limitsIn(data, quota),
          description: description === (u.description ?? '') ? undefined : description,
          roles: roles.control.value === roles.control.defaultValue ? undefined : await roles.read(),
        },
      }));
      return { generated: change.generated_password };
    },
  });
  if (!saved) return;
  toast(t('{name} was saved.', { name: user }));
  if (saved.generated) await showPassword(user, saved.generated);
}
