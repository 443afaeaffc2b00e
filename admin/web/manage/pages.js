import { t } from './zh.js';

/** @type {Section} */
export default {
  pages: [
    { tab: 'admin', path: 'admin/users', title: t('Users'), tenants: 'too', load: () => import('./users.js') },
    { tab: 'admin', path: 'admin/import', title: t('Import a device sheet'), parent: 'admin/users', role: 'admin', load: () => import('./import.js') },
    { tab: 'admin', path: 'admin/acls', title: t('ACL rules'), tenants: 'too', load: () => import('./acls.js') },
    { tab: 'admin', path: 'admin/explain', title: t('Check access'), tenants: 'too', load: () => import('./explain.js') },
    { tab: 'admin', path: 'admin/certificates', title: t('Certificates'), tenants: 'too', load: () => import('./certificates.js') },
    { tab: 'admin', path: 'admin/tokens', title: t('API tokens'), tenants: 'too', load: () => import('./tokens.js') },
    { tab: 'admin', path: 'admin/bans', title: t('Bans'), load: () => import('./bans.js') },
    { tab: 'admin', path: 'admin/histories', title: t('Histories'), load: () => import('./histories.js') },
    { tab: 'admin', path: 'admin/settings', title: t('Settings'), load: () => import('./settings.js') },
    { tab: 'admin', path: 'admin/configuration', title: t('Export and apply'), role: 'operator', load: () => import('./configuration.js') },
    { tab: 'admin', path: 'admin/backups', title: t('Backups'), load: () => import('./backups.js') },
    { tab: 'admin', path: 'admin/audit', title: t('Audit log'), load: () => import('./audit.js') },
    { tab: 'alarms', path: 'alarms/offline', title: t('Offline alarm'), load: () => import('./offline.js') },
  ],
};
