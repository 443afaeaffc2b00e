// What to do first, for a cluster to which no device has connected yet.
import { api, isAbort } from '../lib/api.js';
import { button, card, download, failed, fill, h, link, loading, mark, name, patch } from '../lib/dom.js';
import { decode } from '../lib/format.js';
import { href } from '../lib/router.js';
import { may, state } from '../lib/state.js';
import { t, tx } from './zh.js';

/** @type {Record<string, string | undefined>} */
const schemes = { tls: 'mqtts', tcp: 'mqtt', wss: 'wss', ws: 'ws' };

/**
 * A listener on all interfaces is reached by a name in its certificate: that of this page, if the certificate has it.
 * @param {Schema<'Listener'>} listener
 */
function urlOf({ kind, address, path = '', certificate }) {
  const colon = address.lastIndexOf(':'), bound = address.slice(0, colon), names = certificate?.names ?? [];
  const known = !names.length || names.includes(location.hostname.replace(/^\[|\]$/g, '')) ? location.hostname : names[0];
  return `${schemes[kind]}://${['', '0.0.0.0', '[::]'].includes(bound) ? known : bound}${address.slice(colon)}${path}`;
}

async function downloadCA() {
  download('ca.pem', decode((await api('GET', '/v1/cert/ca')).pem), 'application/x-pem-file');
}

/** @type {(title: Child, ...text: Child[]) => Child} */
const step = (title, ...text) => h('li', {}, h('strong', {}, title), h('p', {}, text));

/** @param {AbortSignal} signal */
async function steps(signal) {
  const [nodes, backups, alarms] = await Promise.all([
    api('GET', '/v1/listeners', { signal }), api('GET', '/v1/backup-jobs', { signal }), api('GET', '/v1/alarms', { signal }),
  ]);
  const listeners = (nodes?.find(n => n.node === state.overview?.node)?.listeners ?? []).filter(l => l.open && schemes[l.kind]);
  return h('ol', { class: 'first-steps' },
    step(t('Give the devices the address'), listeners.map(l => [name(urlOf(l)), ' ']),
      listeners.length ? t('If the nodes have a load balancer, use its address instead.') : t('This node accepts no clients. Use the address of another node.')),
    listeners.some(l => l.certificate && !l.certificate.file) && step(t('Give them the CA file'),
      t('With it, a device checks that it has reached this cluster.'), ' ', button(t('Download ca.pem'), downloadCA, { kind: 'link' })),
    step(t('Add the devices'),
      tx('{add} or {sheet}, and allow their topics under {rules}.', {
        add: link(href('admin/users'), t('Add a user')), rules: link(href('admin/acls'), t('ACL rules')),
        sheet: may('admin') ? link(href('admin/import'), t('import a device sheet')) : t('import a device sheet'),
      }), ' ',
      tx('To take the users and rules of a Mosquitto, run {command} on a node.', { command: h('code', {}, 'mqcluster import mosquitto --config mosquitto.conf') })),
    !backups.jobs?.length && step(mark('warning', t('There is no backup')), link(href('admin/backups'), t('Set up backups'))),
    !alarms.webhooks?.length && !alarms.cluster_webhook
      && step(mark('warning', t('Nobody is notified of alarms')), link(href('alarms/notifications'), t('Set up notifications'))));
}

/** @param {Page} page */
export function firstSteps({ signal }) {
  const body = h('div', {}, loading());
  const load = () => steps(signal).then(list => { patch(body, list); }, error => { if (!isAbort(error)) fill(body, failed(error, load)); });
  load();
  return card(t('First steps'), body);
}
