// The Devices tab, and the Problems page. That is under Alarms, which a tenant does not have.
import { t } from './zh.js';

/** @type {Section} */
export default {
  pages: [
    { tab: 'devices', path: 'devices', title: t('Devices'), tenants: 'too', load: () => import('./list.js') },
    { tab: 'devices', path: 'devices/{client}', title: t('Device'), tenants: 'too', parent: 'devices', load: () => import('./device.js') },
    { tab: 'devices', path: 'problems', title: t('Problems'), tenants: 'only', load: () => import('./problems.js') },
    { tab: 'alarms', path: 'problems', title: t('Problems'), load: () => import('./problems.js') },
  ],
};
