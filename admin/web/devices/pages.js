// The Devices tab, and the Problems page. That is under Alarms, which a tenant does not have.
import { href } from '../lib/router.js';
import { t } from './zh.js';

// The states and orders in links to the former Sessions page.
/** @type {Record<string, string>} */
const sessionStates = { connected: 'online', away: 'offline' };
/** @type {Record<string, string>} */
const sessionOrders = { '-Queued': 'queue', '-Bytes': 'bytes', '-Oldest': 'oldest' };

/** @type {Section} */
export default {
  pages: [
    { tab: 'devices', path: 'devices', title: t('Devices'), tenants: 'too', load: () => import('./list.js') },
    { tab: 'devices', path: 'devices/{client}', title: t('Device'), tenants: 'too', parent: 'devices', load: () => import('./device.js') },
    { tab: 'devices', path: 'problems', title: t('Problems'), tenants: 'only', load: () => import('./problems.js') },
    { tab: 'alarms', path: 'problems', title: t('Problems'), load: () => import('./problems.js') },
  ],
  redirects: {
    clients: query => href('devices', { state: 'online', q: query.get('q'), node: query.get('node') }),
    sessions: query => {
      const sort = sessionOrders[query.get('sort') ?? ''];
      return href('devices', { state: sort ? 'queued' : sessionStates[query.get('state') ?? ''], q: query.get('q'), sort });
    },
  },
};
