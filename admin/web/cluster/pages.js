import { t } from './zh.js';

/** @type {Section} */
export default {
  pages: [
    { tab: 'cluster', path: 'cluster', title: t('Nodes'), load: () => import('./nodes.js') },
    { tab: 'cluster', path: 'cluster/listeners', title: t('Listeners'), load: () => import('./listeners.js') },
    { tab: 'cluster', path: 'cluster/routes', title: t('Routes'), load: () => import('./routes.js') },
  ],
};
