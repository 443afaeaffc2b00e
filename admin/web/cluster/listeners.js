// The listeners of every node, with their certificates.
import { api } from '../lib/api.js';
import { dialog } from '../lib/dialog.js';
import { button, fill, h, heading, mark, name, notice, pairs, patch } from '../lib/dom.js';
import { sentence } from '../lib/errors.js';
import { ago, compare, dateTime, time } from '../lib/format.js';
import { list } from '../lib/list.js';
import { t, tn, tx } from './zh.js';

/** @typedef {Schema<'Listener'> & {node: string}} Listener */

const namesShown = 2;

/** @type {Record<string, string | undefined>} */
const protocols = {
  tls: t('MQTT with TLS'), tcp: t('MQTT, unencrypted'), wss: t('WebSocket with TLS'), ws: t('WebSocket, unencrypted'),
  api: t('Dashboard and API'), health: t('Health and metrics'),
};

/** @param {string | undefined} at */
const isPast = at => Boolean(at && Date.parse(at) <= Date.now());

/** @param {Listener} l */
const namesUserByCert = l => l.identity === 'cn' || l.identity === 'san';

/** @param {Listener} l */
function authentication(l) {
  if (l.kind === 'health') return t('None');
  if (l.kind === 'api') return t('Login, API token or certificate');
  if (l.require_client_cert && namesUserByCert(l)) return t('Certificate');
  if (l.require_client_cert) return l.allow_anonymous ? t('Certificate, optional password') : t('Certificate and password');
  if (namesUserByCert(l)) return l.allow_anonymous ? t('Certificate, password or anonymous') : t('Certificate or password');
  return l.allow_anonymous ? t('Password or anonymous') : t('Password');
}

/**
 * What is wrong with a listener, worst first.
 * @param {Listener} l
 * @returns {{level: Level, label: string, advice: string, cause?: Child}[]}
 */
function problemsOf({ open, problem, problem_code, rejected, rejected_code, certificate, crl_expires: crlExpires }) {
  /** @type {ReturnType<typeof problemsOf>} */
  const all = [];
  /** @type {(level: Level, label: string, advice: string, cause?: Child) => unknown} */
  const add = (level, label, advice, cause) => all.push({ level, label, advice, cause });
  const expired = isPast(certificate?.not_after), replace = t('Replace the certificate and key files on the node. It loads them within seconds.');
  if (!open) add('critical', t('Closed'), t('The node cannot open it, and keeps trying.'), problem && sentence(problem, problem_code));
  if (expired) add('critical', t('Certificate expired'), certificate?.file ? replace : t('The node could not renew it. Check its server log.'));
  if (crlExpires) {
    add(isPast(crlExpires) ? 'critical' : 'warning', isPast(crlExpires) ? t('CRL expired') : t('CRL expires soon'),
      t('Replace the CRL file, which is valid until {time}. After that, the certificates of its CA are refused.', { time: dateTime(crlExpires) }));
  }
  if (open && problem) add('warning', t('Old configuration'), t('Its new configuration cannot be used, so it keeps the previous one.'), sentence(problem, problem_code));
  if (rejected) add('warning', t('Files rejected'), t('It keeps its previous TLS files, but would not open after a restart. Correct the new ones.'), sentence(rejected, rejected_code));
  if (certificate?.due && !expired) add('warning', t('Certificate expires soon'), replace);
  return all;
}

/** @type {(l: Listener) => [Level, string]} */
const stateOf = l => {
  const [worst] = problemsOf(l);
  return worst ? [worst.level, worst.label] : ['ok', t('Open')];
};

/** @param {Listener} l */
const problemNotices = l => problemsOf(l).map(({ level, label, advice, cause }) => notice(level,
  h('p', {}, h('strong', {}, tx('{listener} on {node}: {problem}.', { listener: name(l.name), node: name(l.node), problem: label })), ' ', advice),
  cause && h('p', { class: 'hint' }, cause)));

/** @param {Schema<'ListenerCert'>} cert */
const sourceOf = cert => cert.file ? name(cert.file) : t('Cluster CA, renewed automatically');

/** @param {Listener} l */
function showDetails(l) {
  const cert = l.certificate, checksClients = l.require_client_cert || namesUserByCert(l);
  return dialog(tx('{listener} on {node}', { listener: name(l.name), node: name(l.node) }), [
    problemNotices(l),
    pairs([
      [t('Protocol'), protocols[l.kind] ?? l.kind],
      [t('Address'), name(l.address + (l.path ?? ''))],
      [t('Authentication'), authentication(l)],
      namesUserByCert(l) && [t('User name from'), l.identity === 'cn' ? t('The certificate’s common name') : t('The certificate’s alternative name')],
      namesUserByCert(l) && [t('Names without a user'), l.allow_unknown_users ? t('Accepted') : t('Refused')],
      checksClients && [t('Client CA'), l.client_ca_file ? [name(l.client_ca_file), l.trust_cluster_ca && [' + ', t('Cluster CA')]] : t('Cluster CA')],
      l.client_ca_file && ['CRL', l.crl_file ? name(l.crl_file) : t('None')],
    ]),
    cert && [h('h3', {}, t('Certificate')), pairs([
      [t('Subject'), name(cert.subject)],
      [t('Valid for'), (cert.names ?? []).map(host => h('div', {}, name(host)))],
      [t('Issuer'), name(cert.issuer)],
      [t('Valid from'), time(cert.not_before)],
      [t('Expires'), [time(cert.not_after), h('span', { class: 'under' }, ago(cert.not_after))]],
      [t('Source'), sourceOf(cert)],
      [t('Key type'), cert.key],
      ['SHA-256', name(cert.sha256)],
    ])],
  ], { wide: true });
}

/** @param {Listener} l */
function certificateCell({ certificate: cert }) {
  if (!cert) return h('span', { class: 'none' }, '–');
  const names = cert.names ?? [];
  return [name(names.slice(0, namesShown).join(', ') + (names.length > namesShown ? ', …' : '')), h('span', { class: 'under' }, cert.file ? name(cert.issuer) : t('Cluster CA'))];
}

/** @type {Column<Listener>[]} */
const columns = [
  { name: t('Listener'), value: l => l.name, cell: l => name(l.name) },
  { name: t('Node'), phone: 'beneath', value: l => l.node, class: 'mono nowrap' },
  { name: t('State'), phone: 'beside', value: l => stateOf(l)[1], cell: l => mark(...stateOf(l)) },
  { name: t('Address'), phone: 'beneath', class: 'mono nowrap', value: l => l.address },
  { name: t('Protocol'), value: l => protocols[l.kind] ?? l.kind },
  { name: t('Authentication'), value: authentication },
  { name: t('Certificate'), value: l => l.certificate?.names?.join(', '), cell: certificateCell },
  { name: t('Issuer'), only: 'csv', value: l => l.certificate?.issuer },
  { name: t('Expires'), value: l => l.certificate && new Date(l.certificate.not_after), cell: l => time(l.certificate?.not_after, 'date') },
  { name: '', class: 'actions', cell: l => button(t('Details'), () => showDetails(l), { 'aria-label': `${t('Details')} ${l.name} ${l.node}` }) },
];

/**
 * @param {HTMLElement} box
 * @param {Page} page
 */
export function show(box, page) {
  const problems = h('div', { class: 'stack problems' });
  const { element } = list(page, {
    label: t('Listeners'), file: 'listeners', columns, local: true, every: 10000, search: t('Search listeners'),
    async load(_, signal) {
      const nodes = (await api('GET', '/v1/listeners', { signal }) ?? []).toSorted((a, b) => compare(a.node, b.node));
      const items = nodes.flatMap(({ node, listeners }) => (listeners ?? []).map(l => ({ ...l, node })));
      patch(problems,
        nodes.filter(n => n.error).map(n => notice('warning', t('The listeners of {node} are not shown, because it does not respond.', { node: n.node }))),
        items.map(problemNotices));
      return { items };
    },
    total: n => tn(n, '{n} listener', '{n} listeners'), empty: [t('No node has reported its listeners')],
  });
  fill(box, heading(t('Listeners'), t('The ports on which each node accepts connections. They are set in the node’s configuration file.')), problems, element);
}
