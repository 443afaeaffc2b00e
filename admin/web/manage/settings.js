// The cluster's settings.
import { api } from '../lib/api.js';
import { confirm, toast } from '../lib/dialog.js';
import { chip, fill, h, heading, name, notice } from '../lib/dom.js';
import { field, input, select, valueOf } from '../lib/form.js';
import { language } from '../lib/i18n.js';
import { list } from '../lib/list.js';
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
  'sparkplug.aware': onOff,
  'subscriptions.overlap': ['separate', 'single'],
};

/** @param {Setting} s */
async function edit(s) {
  const options = choices[s.key]?.map(value => [value, value]);
  const saved = await previewDialog(t('Edit {name}', { name: s.key }), [
    h('p', {}, helpOf(s)),
    field(t('Value'), options ? select('value', options, s.value) : input('value', { value: s.value, required: true, class: 'mono' }), t('Default: {value}', { value: s.default })),
  ], {
    label: t('Save'),
    async preview(data) {
      const effect = await lossWarning(s, valueOf(data, 'value').trim());
      return effect ? { effect, label: t('Delete data and save'), danger: true } : null;
    },
    save: data => api('POST', '/v1/setting/set', { body: { key: s.key, value: valueOf(data, 'value').trim(), if_value: s.value } }),
  });
  if (saved) toast(t('{name} was saved.', { name: s.key }));
}

/** @param {Setting} s */
async function reset(s) {
  const weakens = s.key.startsWith('backup.') && s.value === 'on' && s.default === 'off';
  const done = await confirm(t('Reset {name}', { name: s.key }),
    [h('p', {}, helpOf(s)), h('p', {}, t('The value changes from {value} to the default, {preset}.', { value: s.value, preset: s.default })),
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
    { name: t('Value'), class: 'setting', phone: 'beside', value: s => s.value, cell: s => [name(s.value), s.value !== s.default && [' ', chip(t('modified'))]] },
    { name: t('Default'), class: 'mono', value: s => s.default },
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
