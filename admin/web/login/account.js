// Who is logged in, for the header.
import { dialog } from '../lib/dialog.js';
import { button, chip, h, name, notice, pairs, svg } from '../lib/dom.js';
import { changePassword } from './password.js';
import { t } from './zh.js';

/** @type {Record<string, string>} */
const methods = { user: t('Password'), ldap: t('Directory (LDAP)'), oidc: t('Single sign-on'), token: t('API token'), certificate: t('Client certificate') };

/** @type {Record<string, string>} */
const permissions = {
  viewer: t('Read everything except secrets.'),
  operator: t('Read everything except secrets, manage clients and messages, and drain nodes.'),
  admin: t('Everything, including users, permissions and settings.'),
};

/**
 * @param {Schema<'Login'>} me
 * @param {string} role in the language of the page
 */
export function account(me, role) {
  const details = () => dialog(t('Your account'), h('div', { class: 'stack' },
    pairs([
      [t('Name'), name(me.name)], [t('Role'), role], [t('Permissions'), permissions[me.role]], [t('Logged in with'), methods[me.via] ?? me.via],
      [t('Valid on'), me.local ? t('Only {node}', { node: me.node }) : t('All nodes')],
    ]),
    me.via === 'user' && h('div', {}, button(t('Change password'), () => changePassword(me.name))),
    me.local && notice('warning', t('The cluster could not store this session, because it had no quorum. Other nodes will ask you to log in again.')),
  ));
  return button([
    h('span', { class: 'person' }, me.name), chip(role), me.local && chip(t('this node only')),
    svg('svg', { class: 'icon', viewBox: '0 0 16 16', fill: 'currentColor', 'aria-hidden': 'true' },
      svg('circle', { cx: 8, cy: 4.5, r: 3 }), svg('path', { d: 'M2 15a6 6 0 0 1 12 0z' })),
  ], details, { kind: 'plain', class: 'who', title: t('Logged in as {name}', { name: me.name }), 'aria-haspopup': 'dialog' });
}
