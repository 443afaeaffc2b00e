import { t } from './zh.js';

/** @type {Section} */
export default {
  pages: [
    { tab: 'alarms', path: 'alarms', title: t('Active alarms'), load: () => import('./active.js') },
    { tab: 'alarms', path: 'alarms/history', title: t('Alarm history'), load: () => import('./history.js') },
    { tab: 'alarms', path: 'alarms/notifications', title: t('Notifications'), load: () => import('./notifications.js') },
    { tab: 'alarms', path: 'alarms/silent', title: t('Silent topics'), parent: 'alarms', load: () => import('./silent.js') },
    { tab: 'alarms', path: 'alarms/runbook', title: t('Runbook'), parent: 'alarms', load: () => import('./runbook.js') },
  ],
};
