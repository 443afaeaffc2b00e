// The certificates that the cluster issued or that devices present, by expiry.
import { deviceHref } from '../devices/link.js';
import { api } from '../lib/api.js';
import { confirm, dialog, toast } from '../lib/dialog.js';
import { download, fill, h, heading, link, mark, name } from '../lib/dom.js';
import { warningsOf } from '../lib/errors.js';
import { field, input, valueOf } from '../lib/form.js';
import { list } from '../lib/list.js';
import { may } from '../lib/state.js';
import { archiveOf, certificateBulk, fileNameOf, isManaged, issueCert, issueWarnings } from './certificate-bulk.js';
import { adminActions, adminButton, certificateFields, changed, dangerButton, dayMs, paging, rowButton } from './parts.js';
import { t, tn } from './zh.js';

/** @typedef {Schema<'ListedCert'>} Cert */

/** @type {(c: Cert) => [Level, string]} */
const stateOf = c => c.state === 'revoked' ? ['off', t('Revoked')] : c.state === 'expired' ? ['off', t('Expired')]
  : c.state === 'untrusted' ? ['critical', t('No listener accepts it')]
    : c.due ? ['warning', c.renewed ? t('Renewed, but still in use') : t('Expires soon')] : ['ok', c.renewed ? t('Valid, renewed') : t('Valid')];

/** @type {Record<string, string>} */
const kinds = { client: t('Client'), node: t('Node'), listener: t('Listener') };

/**
 * Selects the certificates that somebody has to renew in a period. Months are those of the local calendar.
 * @param {string} due a number of days, or next_month
 */
function dueQuery(due) {
  const now = new Date();
  /** @param {number} ahead */
  const month = ahead => new Date(now.getFullYear(), now.getMonth() + ahead).toISOString();
  if (due === 'next_month') return { unrenewed: true, expires_from: month(1), expires_before: month(2) };
  return /^\d{1,4}$/.test(due) ? { unrenewed: true, expires_before: new Date(now.getTime() + Number(due) * dayMs).toISOString() } : {};
}

/** @param {Cert} [old] the certificate to renew */
async function issue(old) {
  const subject = old?.subject;
  const issued = await dialog(subject ? t('Renew the certificate of {name}', { name: subject }) : t('Issue a certificate'), [
    await issueWarnings(),
    !subject && field(t('User'), input('name', { required: true })),
    certificateFields(),
    h('p', { class: 'hint' }, t('The certificate and its new key are downloaded once. If the file is lost, revoke the certificate and issue another. Earlier certificates stay valid.')),
  ], {
    label: t('Issue and download'),
    run: data => issueCert(subject || valueOf(data, 'name').trim(), data, old?.state === 'revoked' ? undefined : old?.serial),
  });
  if (!issued) return;
  download(fileNameOf(issued.subject) + '.zip', archiveOf([issued]), 'application/zip');
  toast(t('The certificate was issued.'));
  for (const warning of warningsOf(issued)) toast(warning, true);
}

/** @param {Cert} c */
async function revoke(c) {
  const done = await confirm(t('Revoke the certificate of {name}', { name: c.subject }), [
    h('p', {}, t('Clients that use it lose access immediately on every node. This cannot be undone.')), h('p', { class: 'hint mono' }, c.serial),
  ], t('Revoke'), () => changed(api('POST', '/v1/cert/revoke', { body: { name: c.serial } })));
  if (done) toast(t('The certificate was revoked.'));
}

/**
 * @param {HTMLElement} box
 * @param {Page} page
 */
export function show(box, page) {
  /** @type {Column<Cert>[]} */
  const columns = [
    { name: t('Name'), sort: 'name', value: c => c.subject, cell: c => c.presented_by ? link(deviceHref(c.presented_by), name(c.subject || c.presented_by)) : name(c.subject) },
    { name: t('Status'), phone: 'beside', value: c => stateOf(c)[1], cell: c => mark(...stateOf(c)) },
    { name: t('Days left'), num: true, phone: 'beneath', value: c => c.state === 'valid' ? Math.max(0, Math.floor((Date.parse(c.not_after) - Date.now()) / dayMs)) : null },
    { name: t('Expires'), sort: 'expires', value: c => new Date(c.not_after) },
    { name: t('Valid from'), sort: 'issued', value: c => new Date(c.not_before) },
    { name: t('Kind'), value: c => c.presented_by ? t('Client, other CA') : kinds[c.kind] ?? c.kind },
    { name: t('Serial number'), class: 'mono', value: c => c.serial },
    { name: t('Client ID'), only: 'csv', value: c => c.presented_by },
    ...adminActions((/** @type {Cert} */ c) => isManaged(c) && [
      !c.renewed && rowButton(t('Renew'), c.subject, () => issue(c).finally(reload)),
      c.state !== 'expired' && dangerButton(t('Revoke'), c.subject, () => revoke(c).finally(reload)),
    ]),
  ];
  /** @type {(value: string, preset: string) => string} */
  const chosen = (value, preset) => value === 'all' ? '' : value || preset;
  const { element, reload } = list(page, {
    label: t('Certificates'), file: 'certificates', columns, search: t('Search names and serial numbers'),
    bulk: may('admin') ? certificateBulk : undefined,
    filters: [
      { name: 'due', label: t('Due for renewal'), options: [['', t('Any expiry')], ...[14, 30, 90].map(n => [String(n), t('Due within {n} days', { n })]), ['next_month', t('Due next month')]] },
      { name: 'state', label: t('Status'), options: [['', t('Valid')], ['untrusted', t('No listener accepts it')], ['expired', t('Expired')], ['revoked', t('Revoked')], ['all', t('Any status')]] },
      { name: 'kind', label: t('Kind'), options: [['', kinds.client], ['node', kinds.node], ['listener', kinds.listener], ['all', t('Any kind')]] },
    ],
    load: (query, signal) => api('GET', '/v1/certs', {
      query: { presented: true, ...paging(query, 'expires'), ...dueQuery(query.filters.due), state: chosen(query.filters.state, 'valid'), kind: chosen(query.filters.kind, 'client') },
      signal,
    }),
    total: n => tn(n, '{n} certificate', '{n} certificates'),
    empty: [t('There are no valid client certificates'), t('An administrator can issue one here, or many by importing a device sheet.')],
  });
  fill(box,
    heading(t('Certificates'), t('The certificates that the cluster issued or that devices present, the next to expire first. Nodes renew their own automatically.'),
      adminButton(t('Issue a certificate'), () => issue().finally(reload))),
    element);
}
