// Links from a problem to the pages on which it is fixed or examined.
import { link } from '../lib/dom.js';
import { href } from '../lib/router.js';
import { isClosed } from '../lib/scope.js';
import { deviceHref } from './link.js';
import { t } from './zh.js';

/** @typedef {Schema<'ProblemsProblem'>} Problem */
/** @typedef {keyof ReturnType<typeof destinations>} Destination */

/**
 * The label and the address of each page. The address is empty if the problem lacks the name that it needs.
 * @param {Problem} p
 */
function destinations(p) {
  const { client = '', user, address, topic = '' } = p;
  /** @param {string} [tab] */
  const device = tab => client && deviceHref(client, tab);
  /** @type {(action: string, subject: string) => string} */
  const check = (action, subject) => href('admin/explain', { user, client, action, topic: subject });
  /** @param {string} q */
  const settings = q => [t('Change the settings'), href('admin/settings', { q })];
  return {
    user: user ? [t('Open the user'), href('admin/users', { q: user })] : [t('Open the users'), href('admin/users')],
    users: [t('Open the users'), href('admin/users')],
    checkPublish: [t('Check its access'), check('publish', topic)],
    checkSubscribe: [t('Check its access'), check('subscribe', topic)],
    checkJoin: [t('Check its access'), check('join', topic.split('/')[1] ?? '')],
    rules: [t('Open the ACL rules'), href('admin/acls')],
    tenants: [t('Open the tenants'), href('admin/tenants')],
    bans: [t('Open the bans'), href('admin/bans')],
    certificates: [t('Open the certificates'), href('admin/certificates')],
    listeners: [t('Open the listeners'), href('cluster/listeners')],
    histories: [t('Open the histories'), href('admin/histories')],
    pools: [t('Open the worker pools'), href('pools')],
    nodes: [t('Open the nodes'), href('cluster')],
    alarms: [t('Open the alarms'), href('alarms')],
    audit: [t('Open the audit log'), href('admin/audit')],
    queueLimits: settings('queue.max_'),
    totalLimits: settings('queue.total_'),
    overlap: settings('subscriptions.overlap'),
    delayedLimits: settings('delayed.'),
    device: [t('Open the device'), device()],
    timeline: [t('Open its timeline'), device('timeline')],
    queue: [t('Open its queue'), device('messages')],
    subscriptions: [t('Open its subscriptions'), device('subscriptions')],
    queues: [t('Show the longest queues'), href('devices', { state: 'queued' })],
    flapping: [t('Show the flapping devices'), href('devices', { state: 'flapping' })],
    logins: [t('Show the refused logins'), href('problems', { kind: 'login', q: user || address })],
    address: [t('Show the devices at this address'), address && href('devices', { q: address })],
  };
}

/** @param {Problem} p @param {Destination[]} pages @returns {Child} */
export function problemLinks(p, pages) {
  const all = destinations(p);
  return pages.map(page => all[page]).map(([label, address]) => address && !isClosed(address) && link(address, label));
}
