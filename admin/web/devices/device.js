// The page of one client ID, which the cluster need not have seen.
import { api, isAbort, poll, sleep } from '../lib/api.js';
import { button, card, failed, fill, h, heading, link, mark, name, notice, pairs, patch, tabs, tiles } from '../lib/dom.js';
import { bytes, count, dateTime, duration, protocol, time } from '../lib/format.js';
import { href } from '../lib/router.js';
import { scope } from '../lib/scope.js';
import { may } from '../lib/state.js';
import { showAccess } from './access.js';
import { ban, disconnect, endSession, forget, hostOf, labelOf, purge } from './actions.js';
import { disconnectReason } from './codes.js';
import { expiredOf, lastSeenOf, lifetimeOf, queueOf, stateOf, userOf } from './columns.js';
import { deviceHref, sharedUser } from './link.js';
import { showMessages } from './messages.js';
import { problemList, refusalNotice } from './problems.js';
import { sendRequest } from './request.js';
import { showSubscriptions } from './subscriptions.js';
import { showTimeline } from './timeline.js';
import { showTopics } from './topics.js';
import { showTrace } from './trace.js';
import { trafficCard } from './traffic.js';
import { t, tn, tx } from './zh.js';

/** @typedef {Schema<'DeviceSummary'>} Summary */
/**
 * A tab draws itself once. It may return a function, which is called with each new summary.
 * @typedef {(box: HTMLElement, page: Page, summary: Summary) => ((summary: Summary) => void) | void} DeviceTab
 */

/** @type {Record<string, {label: string, show: DeviceTab, role?: Role}>} */
const sections = {
  topics: { label: t('Topics'), show: showTopics },
  timeline: { label: t('Timeline'), show: showTimeline },
  messages: { label: t('Messages'), show: showMessages },
  subscriptions: { label: t('Subscriptions'), show: showSubscriptions },
  access: { label: t('Permissions'), show: showAccess },
  problems: { label: t('Problems'), show: showProblems },
  trace: { label: t('Live trace'), show: showTrace, role: 'operator' },
};

/** @type {(part: string) => boolean} */
const isInScope = part => !scope.tenant || !['topics', 'trace', 'ban'].includes(part);

const refreshMs = 3000;

/** @param {HTMLElement} box @param {Page} page */
export async function show(box, page) {
  const client = page.params.client, { signal } = page;
  const load = () => Promise.all([
    api('GET', '/v1/devices/{client}/summary', { path: { client }, signal }),
    api('GET', '/v1/problems', { query: { client, limit: 1 }, signal }),
  ]);
  page.setTitle(labelOf({ client }));
  const [first, firstProblems] = await load();
  const user = sharedUser(first.device ?? { client });

  const allowed = Object.entries(sections).filter(([key, s]) => may(s.role ?? 'viewer') && isInScope(key));
  const [chosen, section] = allowed.find(([key]) => key === page.query.get('tab')) ?? allowed[0];
  const stale = h('div', {}), facts = h('div', { class: 'stack' }), content = h('div', { class: 'stack details' });
  const actions = actionButtons(client, Boolean(user), () => refresh());
  const navigation = tabs(t('Details of the device'), allowed.map(([key, s]) => ({ label: s.label, href: deviceHref(client, key), current: key === chosen })));
  const title = user ? [name(user), ' ', h('span', { class: 'remark' }, t('without a client ID'))] : name(client);
  fill(box, heading(title, link('#/devices', t('← All devices')), ...actions.buttons), stale, facts, !user && [navigation, content]);
  const update = user ? undefined : section.show(content, page, first);

  /** @param {Summary} summary @param {number} problems */
  const draw = (summary, problems) => {
    actions.update(summary);
    update?.(summary);
    const d = summary.device;
    patch(facts, notices(client, user, summary), d && [headline(d, problems), details(d, summary.session)]);
  };
  async function refresh() {
    try {
      const [summary, problems] = await load();
      fill(stale);
      draw(summary, problems.total);
    } catch (e) {
      if (!isAbort(e)) fill(stale, failed(e, refresh));
    }
  }
  draw(first, firstProblems.total);
  if (page.query.has('tab') && !user) returnTo(navigation);
  sleep(signal, refreshMs).then(() => poll(signal, refreshMs, refresh));
}

/** Choosing a tab loads the page again, at its top. On a small screen, the tab would be out of sight. @param {HTMLElement} navigation */
function returnTo(navigation) {
  const current = navigation.querySelector('[aria-current]');
  if (current instanceof HTMLElement) current.focus({ preventScroll: true });
  if (navigation.getBoundingClientRect().top > innerHeight * 0.75) navigation.scrollIntoView();
}

/**
 * The buttons stay in place and are hidden while they do not apply.
 * @param {string} client
 * @param {boolean} shared the record stands for a user's clients, so there is no one connection or session to act on
 * @param {() => Promise<void>} done
 */
function actionButtons(client, shared, done) {
  /** @type {Schema<'Device'> | undefined} */
  let device;
  /** @type {Summary | undefined} */
  let latest;
  /** @type {{id: string, role: Role, label: string, run: () => Promise<boolean>, applies: () => unknown}[]} */
  const all = [
    { id: 'request', role: 'operator', label: t('Send request'), run: () => sendRequest(client, latest), applies: () => device },
    { id: 'disconnect', role: 'operator', label: t('Disconnect'), run: () => disconnect(client), applies: () => device?.state === 'online' },
    { id: 'purge', role: 'operator', label: t('Purge queue'), run: () => purge(client), applies: () => device?.session?.queued_messages || device?.session?.expired_messages },
    { id: 'end', role: 'operator', label: t('End session'), run: () => endSession(client), applies: () => device?.session },
    { id: 'ban', role: 'admin', label: t('Ban'), run: () => ban(device ?? { client }), applies: () => true },
    { id: 'forget', role: 'admin', label: t('Forget'), run: () => forget(client), applies: () => device?.state === 'offline' && !device.no_record },
  ];
  const allowed = all.filter(a => may(a.role) && isInScope(a.id) && (!shared || a.id === 'ban' || a.id === 'forget'));
  const buttons = allowed.map(a => button(a.label, async () => { if (await a.run()) await done(); }, { kind: a.id === 'request' ? undefined : 'danger', 'data-action': a.id }));
  /** @param {Summary} summary */
  const update = summary => {
    latest = summary;
    device = summary.device;
    allowed.forEach((a, i) => { buttons[i].hidden = Boolean(device?.internal) || !a.applies(); });
  };
  return { buttons, update };
}

/** @param {string} client @param {string} user of a shared record @param {Summary} summary @returns {Child} */
function notices(client, user, { device, bans, last_refusal }) {
  /** @type {Record<string, string>} */
  const kinds = { client: t('The client ID is banned.'), user: t('Its user is banned.'), address: t('Its last address is banned.') };
  return [
    last_refusal && refusalNotice(last_refusal),
    (bans ?? []).map(b => notice(b.automatic ? 'warning' : 'critical', kinds[b.kind] ?? b.kind, ' ',
      b.automatic && [t('A node imposed the ban automatically.'), ' '], b.reason && [tx('Reason: {reason}.', { reason: h('span', { translate: 'no' }, b.reason) }), ' '],
      b.expires_at && [t('The ban expires at {time}.', { time: dateTime(b.expires_at) }), ' '], link(href('admin/bans', { q: b.value }), t('Show the ban')))),
    user && notice('notice', device ? t('This record stands for the clients of this user that connect without a client ID. It has no session and no timeline.')
      : t('There is no record of clients of this user that connect without a client ID.'), ' ', link(href('problems', { q: user }), t('Show its problems'))),
    !device && !user && notice('notice', t('This client ID has no session and no device record. Check the spelling, or look for refused logins.'), ' ',
      link(deviceHref(client, 'problems'), t('Show its problems'))),
    device?.internal && notice('notice', tx('This is an internal session. It is managed with its {connector} or import.', { connector: link('#/admin/connectors', t('connector')) })),
    device?.no_record && !device.internal
      && notice('notice', t('This client has no device record: its ID was assigned by the broker, is longer than 256 bytes, or was forgotten. It is listed only while it has a session.')),
  ];
}

/** @param {Schema<'Device'>} d @param {number} problems */
function headline(d, problems) {
  const { session, last_disconnect: end } = d;
  const since = d.state === 'online' ? d.connected_at : end?.at;
  /** @type {Parameters<typeof tiles>[0]} */
  const all = [
    { id: 'state', label: t('State'), value: stateOf(d), note: since ? t('since {time}', { time: dateTime(since) }) : t('has not connected since its import') },
    { id: 'seen', label: t('Last seen'), value: lastSeenOf(d), note: d.state === 'offline' && end ? disconnectReason(end.reason) : d.last_seen && dateTime(d.last_seen) },
    {
      id: 'queued', label: t('Queued messages'), value: queueOf(d), href: deviceHref(d.client, 'messages'),
      note: session ? [session.queued_messages && bytes(session.queued_bytes), expiredOf(d)].filter(Boolean).join(' · ') : t('no session'),
    },
    {
      id: 'reconnects', label: t('Reconnects in the last hour'), value: d.no_record ? '–' : count(d.reconnects), level: d.flapping ? 'warning' : undefined,
      note: !d.no_record && tn(d.connections, '{n} connection in total', '{n} connections in total'),
    },
    { id: 'problems', label: t('Problems'), value: count(problems), level: problems ? 'warning' : undefined, href: deviceHref(d.client, 'problems') },
  ];
  return tiles(all.filter(tile => isInScope(tile.id ?? '') && (!sharedUser(d) || !tile.href))); // a shared record has no tabs to link to
}

/** @param {Schema<'Device'>} d @param {Schema<'SessionDetail'> | undefined} s */
function details(d, s) {
  const c = d.session?.connection, end = d.last_disconnect, online = d.state === 'online';
  return h('div', { class: 'columns' },
    card(online ? t('Connection') : t('Last connection'), pairs([
      d.client.length > 120 && [t('Client ID'), h('pre', { class: 'whole', tabindex: '0' }, d.client)],
      [t('User'), d.user && !d.internal ? link(href('admin/users', { q: d.user }), name(d.user)) : userOf(d.user)],
      d.description && [t('Description'), h('span', { translate: 'no' }, d.description)],
      [t('Address'), d.address ? name(d.address) : '–'],
      [t('Node'), [d.node ?? '–', online && !c && !sharedUser(d) && [' ', mark('warning', t('connection not confirmed'))]]],
      [t('Protocol'), d.protocol ? protocol(d.protocol) : '–'],
      d.certificate_expires && [t('Certificate expires'), [time(d.certificate_expires, 'dateTime'), d.certificate_due && [' ', mark('warning', t('Renew it'))]]],
      c && [t('Listener'), c.listener ?? '–'],
      c && [t('Keep alive'), c.keep_alive_s ? duration(c.keep_alive_s) : t('None')],
      online && end && [t('Last disconnect'), [time(end.at, 'dateTime'), ' · ', disconnectReason(end.reason)]],
      !d.no_record && [t('First seen'), time(d.first_seen, 'dateTime')],
    ])),
    !sharedUser(d) && card(t('Session'), !s ? h('p', { class: 'hint' }, t('There is no session, so no messages are queued for this device while it is offline.')) : pairs([
      [t('Session kept'), lifetimeOf(s.expiry_s)],
      !online && [t('Session expires'), s.ends ? time(s.ends, 'dateTime') : t('Never')],
      [t('Subscriptions'), link(deviceHref(d.client, 'subscriptions'), count(s.subscriptions))],
      Boolean(s.queued_since) && [t('Oldest message'), time(s.queued_since, 'dateTime')],
      c && [t('In flight'), t('{out} to the device, {in} from it', { out: count(c.in_flight), in: count(c.incoming) })],
      c && [t('Buffered'), [tn(c.queued, '{n} message', '{n} messages'), ' · ', bytes(c.queued_bytes)]],
      [t('Last will'), s.will_topic ? name(s.will_topic) : t('None')],
    ])),
    !sharedUser(d) && online && trafficCard(d));
}

/** @type {DeviceTab} */
function showProblems(box, page, { device }) {
  const host = hostOf(device?.address ?? '');
  fill(box,
    h('p', { class: 'hint' }, t('A failed TLS handshake has no client ID.'), ' ',
      link(href('problems', { q: host }), host ? t('Show the problems of {address}', { address: host }) : t('Show all problems'))),
    problemList(page, page.params.client));
}
