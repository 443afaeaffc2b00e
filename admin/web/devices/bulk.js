// The actions on several rows of the device list.
import { api } from '../lib/api.js';
import { h } from '../lib/dom.js';
import { scope } from '../lib/scope.js';
import { may } from '../lib/state.js';
import { addBan, banEffect, banFields } from './actions.js';
import { sharedUser } from './link.js';
import { t, tn } from './zh.js';

/** @typedef {Schema<'Device'>} Device */

/** @param {Device} d */
async function disconnect(d) {
  if (sharedUser(d)) throw new Error(t('It has no client ID. Ban or disable its user instead.'));
  const kicked = await api('DELETE', '/v1/clients/{client}', { path: { client: d.client } });
  if (!kicked.node) throw new Error(t('It was not connected.'));
}

/** @param {Device} d */
async function forget(d) {
  if (d.no_record) throw new Error(t('It has no record, and is listed because of its session. End the session instead.'));
  if (d.state === 'online') throw new Error(t('It is online. Only offline devices can be forgotten.'));
  return api('DELETE', '/v1/devices/{client}', { path: { client: d.client } });
}

/**
 * @param {string} state the view of the list
 * @param {() => void} finish is called before the list is reloaded
 * @returns {BulkOptions<Device> | undefined}
 */
export function bulkActions(state, finish) {
  if (state === 'never_connected' || state === 'internal') return undefined;
  return {
    key: d => d.client, name: d => sharedUser(d) ? t('{user} (without a client ID)', { user: sharedUser(d) }) : d.client, all: true,
    actions: [
      may('operator') && !['offline', 'overdue', 'asleep'].includes(state) && {
        label: t('Disconnect'), danger: true,
        title: n => tn(n, 'Disconnect {n} device', 'Disconnect {n} devices'),
        content: () => t('Their connections are closed and their last wills are published. Their sessions are kept, and they can reconnect immediately.'),
        prepare: () => ({ each: disconnect, finish }),
        done: n => tn(n, '{n} device was disconnected.', '{n} devices were disconnected.'),
      },
      may('admin') && !scope.tenant && {
        label: t('Ban'), danger: true,
        title: n => tn(n, 'Ban {n} device', 'Ban {n} devices'),
        content: rows => [
          h('p', {}, t('Each client ID gets a ban of its own.'), ' ', banEffect),
          rows.some(sharedUser) && h('p', {}, t('For a row without a client ID, its user is banned, with all its devices.')),
          banFields(),
        ],
        prepare: data => ({ each: d => sharedUser(d) ? addBan('user', sharedUser(d), data) : addBan('client', d.client, data), finish }),
        done: n => tn(n, '{n} device is banned.', '{n} devices are banned.'),
      },
      may('admin') && state !== 'online' && {
        label: t('Forget'), danger: true,
        title: n => tn(n, 'Forget {n} device', 'Forget {n} devices'),
        content: () => t('Their records are deleted and their timelines are hidden. Sessions and users are kept, and a device is listed as long as it has a session.'),
        prepare: () => ({ each: forget, finish }),
        done: n => tn(n, '{n} device was forgotten.', '{n} devices were forgotten.'),
      },
    ],
  };
}
