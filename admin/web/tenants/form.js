// The dialog that adds a tenant or changes its quotas.
import { api, ApiError } from '../lib/api.js';
import { dialog, keepOpen, toast } from '../lib/dialog.js';
import { fill, h, notice } from '../lib/dom.js';
import { checkbox, field, input, valueOf } from '../lib/form.js';
import { changed } from '../manage/parts.js';
import { t } from './zh.js';

/** @type {{key: keyof Schema<'Tenant'>['quotas'], label: string, unit: number, initial: number}[]} */
const fields = [
  { key: 'connections', label: t('Connections'), unit: 1, initial: 1000 },
  { key: 'sessions', label: t('Sessions'), unit: 1, initial: 10000 },
  { key: 'users', label: t('Users'), unit: 1, initial: 10000 },
  { key: 'retained_bytes', label: t('Retained messages in MiB'), unit: 1 << 20, initial: 64 },
  { key: 'queue_bytes', label: t('Queued messages in MiB'), unit: 1 << 20, initial: 0 },
  { key: 'message_rate', label: t('Messages per second on each node'), unit: 1, initial: 0 },
  { key: 'byte_rate', label: t('KiB per second on each node'), unit: 1 << 10, initial: 0 },
];

/** @param {Schema<'Tenant'>} [old] omitted for a new tenant */
export async function editTenant(old) {
  const risk = h('div', { role: 'status' });
  const controls = [
    !old && field(t('Name'), input('name', { required: true }), t('Up to 32 lower-case letters, digits and hyphens.')),
    !old && field(t('Topic prefix'), input('prefix', { class: 'mono', placeholder: 'tenants/NAME/' }), t('The park sees its topics under this prefix, which cannot change.')),
    h('p', { class: 'hint' }, t('A quota of 0 means no limit.')),
    fields.map(({ key, label, unit, initial }) => field(label,
      input(key, { type: 'number', min: 0, step: unit > 1 ? 'any' : 1, required: true, value: String(old ? old.quotas[key] / unit : initial) }))),
  ];
  const saved = await dialog(old ? t('Edit {name}', { name: old.name }) : t('Add tenant'), [h('div', { oninput: () => fill(risk) }, controls), risk], {
    label: t('Save'),
    async run(data) {
      const name = old?.name ?? valueOf(data, 'name');
      const quotas = Object.fromEntries(fields.map(f => [f.key, Math.ceil(Number(valueOf(data, f.key)) * f.unit)]));
      const body = { prefix: valueOf(data, 'prefix'), quotas, if_version: old?.version ?? '0', force: data.has('force') };
      try {
        await changed(api('PUT', '/v1/tenants/{name}', { path: { name }, body }));
        return name;
      } catch (error) {
        if (!(error instanceof ApiError) || error.code !== 'force_required') throw error;
        const words = old ? t('The new quota drops the oldest of its queued messages.') : t('A history may have recorded messages under this prefix, which the tenant could read.');
        fill(risk, notice('warning', words), checkbox('force', t('Save anyway')));
        return keepOpen;
      }
    },
  });
  if (saved) toast(t('{name} was saved.', { name: saved }));
}
