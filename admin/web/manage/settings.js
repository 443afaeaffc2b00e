// The cluster's settings.
import { api } from '../lib/api.js';
import { confirm, toast } from '../lib/dialog.js';
import { chip, fill, h, heading, name, notice } from '../lib/dom.js';
import { field, input, select, valueOf } from '../lib/form.js';
import { parseDuration } from '../lib/format.js';
import { language } from '../lib/i18n.js';
import { list } from '../lib/list.js';
import { rolePicker, splitRoles } from '../lib/roles.js';
import { adminActions, changed, previewDialog, rowButton } from './parts.js';
import { lossWarning } from './setting-losses.js';
import { settingsInChinese } from './settings-zh.js';
import { t, tn } from './zh.js';

/** @typedef {Schema<'Setting'>} Setting */

/** @param {Setting} s */
const helpOf = s => language === 'zh' && settingsInChinese[s.key] || s.help.charAt(0).toUpperCase() + s.help.slice(1) + '.';

const onOff = ['on', 'off'];

/**
 * The settings that have a few fixed values. The server checks all values.
 * @type {Record<string, string[] | undefined>}
 */
const choices = {
  'auth.scram': onOff, 'backup.ca_key': onOff, 'backup.history': onOff, 'queue.qos0': onOff, 'clock.after_outage': ['hold', 'follow'], 'cluster.voters': ['3', '5'], presence: ['off', 'on', 'retained'],
  'compatibility.emqx': onOff,
  'sparkplug.aware': onOff,
  'subscriptions.overlap': ['separate', 'single'],
  'sys.scope': ['node', 'cluster'],
};

/**
 * Writes a duration such as 720h0m0s as 30d, which the server also accepts.
 * @param {string} value
 */
function readable(value) {
  const seconds = parseDuration(value) ?? 0;
  const unit = Object.entries({ d: 86400, h: 3600, m: 60 }).find(([, size]) => seconds > 0 && seconds % size === 0);
  return unit ? seconds / unit[1] + unit[0] : value;
}

/**
 * Returns the field for a setting, and a function that reads its value.
 * @param {Setting} s
 * @returns {[Child, (data: FormData) => Promise<string>]}
 */
function valueField(s) {
  if (s.key === 'alarms.offline_roles') {
    const picker = rolePicker('value', t('Roles'), { value: s.value === 'none' ? [] : splitRoles(s.value), wildcard: true });
    return [picker.element, async data => valueOf(data, 'value').trim() !== 'none' && (await picker.read()).join(',') || 'none'];
  }
  const options = choices[s.key]?.map(value => [value, value]);
  const control = options ? select('value', options, s.value) : input('value', { value: readable(s.value), required: true, class: 'mono' });
  return [field(t('Value'), control, t('Default: {value}', { value: readable(s.default) })), async data => valueOf(data, 'value').trim()];
}

/** @param {Setting} s */
async function edit(s) {
  const [control, read] = valueField(s);
  const saved = await previewDialog(t('Edit {name}', { name: s.key }), [
    h('p', {}, helpOf(s)),
    control,
  ], {
    label: t('Save'),
    async preview(data) {
      const effect = await lossWarning(s, await read(data));
      return effect ? { effect, label: t('Delete data and save'), danger: true } : null;
    },
    save: async data => api('POST', '/v1/setting/set', { body: { key: s.key, value: await read(data), if_value: s.value } }),
  });
  if (saved) toast(t('{name} was saved.', { name: s.key }));
}

/** @param {Setting} s */
async function reset(s) {
  const weakens = s.key.startsWith('backup.') && s.value === 'on' && s.default === 'off';
  const done = await confirm(t('Reset {name}', { name: s.key }),
    [h('p', {}, helpOf(s)), h('p', {}, t('The value changes from {value} to the default, {preset}.', { value: readable(s.value), preset: readable(s.default) })),
      weakens ? notice('warning', t('Later backups will be incomplete.')) : await lossWarning(s, s.default)],
    t('Reset'), () => changed(api('POST', '/v1/setting/set', { body: { key: s.key, unset: true, if_value: s.value } })));
  if (done) toast(t('{name} was saved.', { name: s.key }));
}

/**
 * @param {HTMLElement} box
 * @param {Page} page
 */
export function show(box, page) {
  /** @type {Column<Setting>[]} */
  const columns = [
    { name: t('Setting'), class: 'setting', value: s => s.key, cell: s => name(s.key) },
    { name: t('Value'), class: 'setting', phone: 'beside', value: s => readable(s.value), cell: s => [name(readable(s.value)), s.value !== s.default && [' ', chip(t('modified'))]] },
    { name: t('Default'), class: 'mono', value: s => readable(s.default) },
    { name: t('Description'), class: 'words', value: helpOf },
    ...adminActions((/** @type {Setting} */ s) => [
      s.changed && rowButton(t('Reset'), s.key, () => reset(s).finally(reload)),
      rowButton(t('Edit'), s.key, () => edit(s).finally(reload)),
    ]),
  ];
  const { element, reload } = list(page, {
    label: t('Settings'), file: 'settings', columns, local: true, search: t('Search settings'),
    load: async (_, signal) => ({ items: await api('POST', '/v1/setting/list', { body: { name: '' }, signal }) }),
    total: n => tn(n, '{n} setting', '{n} settings'), empty: [t('There are no settings')],
  });
  fill(box, heading(t('Settings'), t('These apply to the whole cluster immediately. Listeners and other options of a single node are in its configuration file.')), element);
}
