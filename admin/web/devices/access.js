// The user, ACL rules and certificates that apply to a device.
import { api, isAbort } from '../lib/api.js';
import { card, chip, empty, failed, fill, h, link, loading, mark, name, notice, pairs } from '../lib/dom.js';
import { count, time } from '../lib/format.js';
import { href } from '../lib/router.js';
import { table } from '../lib/table.js';
import { faint, userOf } from './columns.js';
import { t } from './zh.js';

/** @typedef {Schema<'DeviceAccess'>} Access */

/** @type {Record<string, string>} */
const actions = {
  publish: t('Publish'), subscribe: t('Subscribe'), both: t('Publish and subscribe'),
  receive: t('Receive only'), request: t('SUBSCRIBE only'), join: t('Join a group'),
};

/** @param {Schema<'AppliedRule'>} r @returns {Child} */
function topicsOf(r) {
  if (r.skipped) return [name(r.filter), h('span', { class: 'under', title: r.skipped }, t('Skipped: it cannot match for this client ID or user.'))];
  if (!r.topics) return [name(r.filter), h('span', { class: 'under' }, t('Depends on the certificate of the connection.'))];
  return [name(r.topics), r.topics !== r.filter && h('span', { class: 'under' }, r.filter)];
}

/** @type {Column<Schema<'AppliedRule'>>[]} */
const ruleColumns = [
  { name: t('Topics'), class: 'id', cell: topicsOf },
  { name: t('Decision'), phone: 'beside', cell: r => mark(r.skipped ? 'off' : r.allow ? 'ok' : 'critical', r.allow ? t('Allow') : t('Deny')) },
  { name: t('Action'), phone: 'beneath', cell: r => actions[r.action] ?? r.action },
  { name: t('Rule of'), class: 'id', cell: r => link(href('admin/acls', { q: r.subject }), name(r.subject)) },
];

/** @param {Schema<'Cert'>} c */
function validityOf(c) {
  const from = Date.parse(c.not_before), until = Date.parse(c.not_after), left = until - Date.now();
  if (c.revoked) return mark('critical', t('Revoked'));
  if (left < 0) return mark('critical', t('Expired'));
  // A short-lived certificate is not about to expire from its first minute.
  return left < Math.min(14 * 86_400_000, (until - from) / 3) ? mark('warning', t('Expires soon')) : mark('ok', t('Valid'));
}

/** @type {Column<Schema<'Cert'>>[]} */
const certificateColumns = [
  { name: t('Serial number'), class: 'id', cell: c => link(href('admin/certificates', { q: c.subject }), name(c.serial)) },
  { name: t('Status'), phone: 'beside', cell: validityOf },
  { name: t('Valid from'), class: 'nowrap', cell: c => time(c.not_before, 'dateTime') },
  { name: t('Expires'), class: 'nowrap', phone: 'beneath', cell: c => time(c.not_after, 'dateTime') },
];

/** @param {Access} access */
function account({ user, account: a }) {
  const roles = [...a?.roles ?? [], ...a?.origin?.roles ?? []];
  const expired = a?.expires && Date.parse(a.expires) < Date.now();
  return pairs([
    [t('User'), a ? link(href('admin/users', { q: user }), name(user)) : userOf(user)],
    Boolean(user) && [t('Status'), !a ? faint(t('Not stored in the cluster'))
      : a.disabled ? mark('critical', t('Disabled')) : expired ? mark('critical', t('Expired')) : mark('ok', t('Enabled'))],
    a && [t('Roles'), roles.length ? roles.map(role => [chip(role), ' ']) : t('None')],
    a && [t('Expires'), a.expires ? time(a.expires, 'dateTime') : t('Never')],
    a?.origin && [t('Authentication backend'), a.origin.source],
  ]);
}

/** @param {string} client @param {Access} access @returns {Child} */
function rules(client, access) {
  const shown = access.rules ?? [];
  return [
    h('p', { class: 'hint' }, t('The first rule that matches decides, and everything else is denied. Rules and roles in a JWT are not shown.'), ' ',
      link(href('admin/explain', { user: access.user, client }), t('Check a topic'))),
    shown.length ? table(t('ACL rules'), ruleColumns, shown) : empty(t('No rule applies'), t('The device can neither publish nor subscribe.')),
    access.total_rules > shown.length && notice('notice', t('These are the first {shown} of {total} rules.', { shown: count(shown.length), total: count(access.total_rules) })),
  ];
}

/** @type {import('./device.js').DeviceTab} */
export function showAccess(box, page, summary) {
  const client = page.params.client;
  const load = async () => {
    fill(box, loading());
    try {
      const access = await api('GET', '/v1/devices/{client}/access', { path: { client }, signal: page.signal });
      const certificates = access.certificates ?? [];
      fill(box, h('div', { id: 'account' }, card(t('Account'), account(access))), h('div', { id: 'rules' }, card(t('ACL rules'), rules(client, access))),
        h('div', { id: 'certificates' }, card(t('Certificates'), certificates.length ? table(t('Certificates'), certificateColumns, certificates)
          : h('p', { class: 'hint' }, t('The cluster has issued no certificate to this user. Certificates from other CAs are not listed.')))));
    } catch (e) {
      if (!isAbort(e)) fill(box, failed(e, load));
    }
  };
  if (summary.device?.internal) fill(box, empty(t('No rule applies'), t('Internal sessions belong to the cluster, not to a user.')));
  else if (summary.device) load();
  else fill(box, empty(t('Its user is unknown'), t('Permissions depend on the user, which is known after the first connection.')));
}
