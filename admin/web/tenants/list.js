// The park's list of tenants.
import { api } from '../lib/api.js';
import { confirm, toast } from '../lib/dialog.js';
import { fill, h, heading, link, mark, name } from '../lib/dom.js';
import { list } from '../lib/list.js';
import { href } from '../lib/router.js';
import { adminActions, adminButton, changed, dangerButton, rowButton } from '../manage/parts.js';
import { editTenant } from './form.js';
import { quotas, useOf } from './parts.js';
import { t, tn } from './zh.js';

/** @typedef {Schema<'Tenant'>} Tenant */

/** @type {(tenant: Tenant) => [Level, string]} */
const stateOf = ({ state, throttled }) => {
  if (state === 'active') return throttled ? ['warning', t('Throttled')] : ['ok', t('Active')];
  return ['off', state === 'suspended' ? t('Suspended') : t('Being removed')];
};

/** @param {{name: string}} path */
async function suspend(path) {
  const done = await confirm(t('Suspend {name}', path), t('Its clients are disconnected, and cannot reconnect until it is resumed. Its data is kept.'),
    t('Suspend'), () => changed(api('PUT', '/v1/tenants/{name}/suspension', { path })));
  if (done) toast(t('{name} is suspended.', path));
}

/** @param {{name: string}} path */
async function resume(path) {
  await changed(api('DELETE', '/v1/tenants/{name}/suspension', { path }));
  toast(t('{name} is active.', path));
}

/** @param {{name: string}} path */
async function remove(path) {
  const done = await confirm(t('Remove {name}', path),
    t('Its users, rules, sessions and messages are deleted, and its certificates are revoked. This cannot be undone, and the name of a tenant that was used stays taken.'),
    t('Remove'), () => changed(api('DELETE', '/v1/tenants/{name}', { path })));
  if (done) toast(t('{name} was removed.', path));
}

/** @type {(quota: typeof quotas[number]) => Column<Tenant>} */
const quotaColumn = quota => ({
  name: quota.label, value: tenant => tenant.used[quota.key],
  cell(tenant) {
    const { used, limit, nearlyFull } = useOf(tenant, quota);
    return nearlyFull ? mark('warning', `${used} / ${limit}`) : `${used} / ${limit}`;
  },
});

/**
 * @param {HTMLElement} box
 * @param {Page} page
 */
export function show(box, page) {
  /** @type {Column<Tenant>[]} */
  const columns = [
    { name: t('Tenant'), value: one => one.name, cell: one => link(`/?tenant=${one.name}${href('overview')}`, name(one.name)) },
    { name: t('Status'), phone: 'beside', value: one => stateOf(one)[1], cell: one => mark(...stateOf(one)) },
    { name: t('Topic prefix'), phone: 'beneath', value: one => one.prefix, cell: one => name(one.prefix) },
    ...quotas.map(quotaColumn),
    ...adminActions((/** @type {Tenant} */ one) => [
      rowButton(t('Edit'), one.name, () => editTenant(one).finally(reload)),
      one.state === 'active' && dangerButton(t('Suspend'), one.name, () => suspend({ name: one.name }).finally(reload)),
      one.state === 'suspended' && [
        rowButton(t('Resume'), one.name, () => resume({ name: one.name }).finally(reload)),
        dangerButton(t('Remove'), one.name, () => remove({ name: one.name }).finally(reload)),
      ],
    ]),
  ];
  const { element, reload } = list(page, {
    label: t('Tenants'), file: 'tenants', columns, search: t('Search names'), every: 10000,
    load: ({ q, cursor, limit }, signal) => api('GET', '/v1/tenants', { query: { q, cursor, limit }, signal }),
    total: n => tn(n, '{n} tenant', '{n} tenants'),
    empty: [t('There are no tenants')],
  });
  fill(box,
    heading(t('Tenants'), t('Companies with their own topics, client IDs and quotas. Open one to manage its users, rules and API tokens.'),
      h('a', { class: 'button', href: href('admin/usage') }, t('Usage')), adminButton(t('Add tenant'), () => editTenant().finally(reload))),
    element);
}
