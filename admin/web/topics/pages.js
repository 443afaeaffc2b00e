import { t } from './zh.js';

/** @type {Section} */
export default {
  pages: [
    { tab: 'topics', path: 'topics', title: t('Topics'), load: () => import('./explorer.js') },
    { tab: 'topics', path: 'topics/recorded', title: t('Recorded'), tenants: 'too', role: 'operator', load: () => import('./recorded.js') },
    { tab: 'topics', path: 'topics/retained', title: t('Retained'), tenants: 'too', load: () => import('./retained.js') },
    { tab: 'topics', path: 'tail', title: t('Live tail'), tenants: 'too', load: () => import('./tail.js') },
    { tab: 'topics', path: 'publish', title: t('Publish'), tenants: 'too', role: 'operator', load: () => import('./publish.js') },
  ],
};
