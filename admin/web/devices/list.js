// The list of devices. The server searches, sorts, counts and pages.
import { api } from '../lib/api.js';
import { button, fill, h, heading, link, patch, tabs } from '../lib/dom.js';
import { count, duration } from '../lib/format.js';
import { list } from '../lib/list.js';
import { actionMenu } from '../lib/menu.js';
import { href } from '../lib/router.js';
import { scope } from '../lib/scope.js';
import { firstOverview, may, nodeNames, onOverview, outdated } from '../lib/state.js';
import { tenantColumn, tenantFilter } from '../tenants/parts.js';
import { ban, disconnect, endSession, labelOf } from './actions.js';
import { bulkActions } from './bulk.js';
import { disconnectReasons } from './codes.js';
import { columnsFor } from './columns.js';
import { connectionEvents } from './events.js';
import { sharedUser } from './link.js';
import { t, tn, tx } from './zh.js';

/** @typedef {{label: string, hint: Child, empty: [string, string], sort?: string, optional?: boolean, count?: (c: Schema<'DeviceCounts'>) => number}} View */

/** The views of the list, by the state that they ask for. An optional one has a tab only if it has devices. @type {Record<string, View>} */
const views = {
  '': {
    label: t('All'), count: c => c.online + c.offline, hint: t('Every client ID that has connected or has a session.'),
    empty: [t('No devices yet'), t('A device appears here as soon as it connects to any node.')],
  },
  online: {
    label: t('Online'), count: c => c.online, hint: t('The clients that are connected now, on all nodes.'),
    empty: [t('No device is online'), t('If you expect some, look for refused logins under Problems.')],
  },
  offline: {
    label: t('Offline'), count: c => c.offline, hint: t('Devices that are not connected now, including those with clean sessions.'),
    empty: [t('No device is offline'), t('Every known device is connected.')],
  },
  overdue: {
    label: t('Overdue'), count: c => c.overdue, optional: true, hint: t('Devices of a watched role that have been offline for longer than it allows.'),
    empty: [t('No device is overdue'), t('The offline alarm determines which devices are watched.')],
  },
  asleep: {
    label: t('Asleep'), count: c => c.asleep, optional: true, hint: t('Devices of a watched role that are offline, and still within the time that it allows.'),
    empty: [t('No device is asleep'), t('The offline alarm determines which devices are watched.')],
  },
  certificate_due: {
    label: t('Certificate expires soon'), optional: true, hint: t('Devices that last connected with a certificate that expires soon, whoever issued it.'),
    empty: [t('No device needs a new certificate'), t('A device leaves this list when it connects with its new certificate.')],
  },
  flapping: {
    label: t('Flapping'), count: c => c.flapping, sort: 'reconnects',
    hint: t('Devices that reconnected at least five times in the last hour, and did not end their last connection normally.'),
    empty: [t('No device is flapping'), t('No device keeps losing its connection.')],
  },
  never_connected: {
    label: t('Never connected'), count: c => c.never_connected,
    hint: t('Users that have never connected. A client ID is unknown until its first connection.'),
    empty: [t('Every user has connected'), t('Users appear here from their creation until their first connection.')],
  },
  queued: {
    label: t('With queued messages'), sort: 'queue', hint: t('Sessions with unacknowledged messages, the longest queue first.'),
    empty: [t('No messages are queued'), t('Messages are queued for a persistent session while its client is offline or slow.')],
  },
  internal: {
    label: t('Internal'), count: c => c.internal ?? 0,
    hint: tx('The sessions of {connectors} and imports. They are not counted as devices.', { connectors: link('#/admin/connectors', t('connectors')) }),
    empty: [t('No internal sessions'), t('Each connector keeps its messages in a session of its own.')],
  },
};

/** The node reads all records for each page, so a list that takes it long is refreshed less often. */
const refreshMs = 5000, slowMs = 200, slowRefreshMs = 30_000;

/** @param {HTMLElement} box @param {Page} page */
export async function show(box, page) {
  await firstOverview(page.signal); // for the names of the nodes
  const wanted = page.query.get('state') ?? (page.query.get('offline_for') ? 'offline' : '');
  if (wanted === 'offline') page.setQuery({ state: wanted }); // or clearing the duration would change the address to another view
  const state = Object.hasOwn(views, wanted) ? wanted : '', view = views[state];
  const navigation = h('div', { class: 'views' }, viewTabs(state, {}));
  const events = connectionEvents(page.signal);
  /** @type {{key: string, at: number, answer: Schema<'DevicePage'>} | null} */
  let recent = null;
  let actedAt = 0, counted = false;
  // The effect of a disconnect may show only in the refresh after this reload.
  const acted = () => { recent = null; actedAt = Date.now(); };
  const reload = () => { acted(); devices.reload(); };
  const filters = filtersFor(state, page.query), toggle = filterToggle(filters, page.query);
  const devices = list(page, {
    label: t('Devices'), file: state ? 'devices-' + state : 'devices', every: refreshMs, empty: view.empty,
    search: t('Search client ID, user, description or address'), filters, actions: toggle, bulk: bulkActions(state, acted),
    columns: [...columnsFor(state), ...tenantColumn(), ...actionsFor(state, reload)],
    total: n => state === 'never_connected' ? tn(n, '{n} user', '{n} users') : state === 'internal' ? tn(n, '{n} session', '{n} sessions') : tn(n, '{n} device', '{n} devices'),
    load: async ({ q, cursor, limit, sort, reverse, filters: chosen }, signal) => {
      const query = { ...chosen, q, cursor, limit, reverse, state, sort: sort || view.sort, sessions: true }, key = JSON.stringify(query);
      if (recent?.key === key && Date.now() - recent.at < slowRefreshMs && !outdated()) return recent.answer;
      const asked = Date.now(), answer = await api('GET', '/v1/devices', { query, signal });
      recent = Date.now() - asked > slowMs && asked - actedAt > refreshMs ? { key, at: Date.now(), answer } : null;
      patch(navigation, viewTabs(state, { q, role: chosen.role, user: chosen.user, node: chosen.node, tenant: chosen.tenant }, answer));
      if (!counted) revealCurrentView(navigation); // the counts have moved it
      counted = true;
      return answer;
    },
  });
  let wasOutdated = outdated();
  onOverview(page.signal, () => {
    if (wasOutdated !== outdated()) reload();
    wasOutdated = outdated();
  });
  devices.element.classList.add('device-list');
  fill(box, heading(t('Devices'), view.hint, !scope.tenant && [offlineAlarmLink(), events.button]), events.element, navigation, devices.element,
    state === 'offline' && oneOffAdvice(() => devices.setFilter('sort', '-connections')));
}

const offlineAlarmLink = () => h('a', { class: 'button', href: href('alarms/offline') }, t('Offline alarm'));

/** On a phone, the views are one line that scrolls sideways. @param {HTMLElement} navigation */
function revealCurrentView(navigation) {
  const current = navigation.querySelector('[aria-current]');
  current?.parentElement?.scrollBy(current.getBoundingClientRect().left - innerWidth / 3, 0);
}

/**
 * On a phone, the filters are folded away behind this button, unless a link has set one.
 * @param {ListFilter[]} filters @param {URLSearchParams} query
 */
function filterToggle(filters, query) {
  const toggle = button(t('Filters'), () => toggle.setAttribute('aria-expanded', String(toggle.ariaExpanded !== 'true')),
    { class: 'filter-toggle', 'aria-expanded': String(filters.some(f => query.get(f.name))) });
  return toggle;
}

/** @param {() => void} fewestFirst */
const oneOffAdvice = fewestFirst => h('p', { class: 'hint' },
  t('Tools and scripts that connected once stay in this list too. To leave them out, filter by the role of your devices.'), ' ',
  may('admin') && tx('To remove them, {sort}, select them and choose Forget.', { sort: button(t('list the fewest connections first'), fewestFirst, { kind: 'link' }) }));

/**
 * A duration of the API, such as 15m or 1h30m0s, in words. Any other text is returned as it is.
 * @param {string} value
 */
function atLeast(value) {
  const match = /^(?:(\d+)d)?(?:(\d+)h)?(?:(\d+)m)?(?:(\d+)s)?$/.exec(value);
  if (!match) return value;
  const seconds = [86400, 3600, 60, 1].reduce((sum, unit, i) => sum + unit * Number(match[i + 1] ?? 0), 0);
  return t('{time} or more', { time: duration(seconds) });
}

/**
 * @param {string} state
 * @param {Record<string, string | undefined>} shared the filters that a switch of the view keeps
 * @param {Schema<'DevicePage'>} [answer]
 */
function viewTabs(state, shared, answer) {
  const available = Object.entries(views).filter(([key]) => !scope.tenant || key !== 'internal')
    .filter(([key, view]) => !view.optional || key === state || answer && view.count?.(answer.counts));
  /** @type {(key: string, n: number) => string} */
  const figure = (key, n) => outdated() && ['online', 'offline', 'overdue', 'asleep', 'flapping'].includes(key) ? t('last known: {n}', { n: count(n) }) : count(n);
  return tabs(t('Devices by state'), available.map(([key, view]) => ({
    label: answer && view.count ? `${view.label} (${figure(key, view.count(answer.counts))})` : view.label,
    href: href('devices', { state: key, ...shared }), current: key === state,
  })));
}

/**
 * The filters of a view. Those that a link has set are always shown, so that they can be removed.
 * @param {string} state @param {URLSearchParams} query
 */
function filtersFor(state, query) {
  /** @param {string} name @param {string} label @param {string[][]} options */
  const choice = (name, label, options) => {
    const value = query.get(name);
    if (value && !options.some(([v]) => v === value)) options.push([value, name === 'offline_for' ? atLeast(value) : value]);
    return { name, label, options };
  };
  /** @type {ListFilter[]} */
  const filters = state === 'internal' ? [] : [{ name: 'role', label: t('Role') }, ...tenantFilter()];
  if (query.get('user')) filters.push({ name: 'user', label: t('User') });
  if (state === 'never_connected') return filters;
  if (!scope.tenant) filters.push(choice('node', t('Node'), [['', t('All nodes')], ...nodeNames().map(n => [n, n])]));
  if (state === 'offline' || (state !== 'online' && query.get('offline_for'))) {
    filters.push(choice('offline_for', t('Offline for'), [['', t('Any duration')], ...['10m', '1h', '1d', '7d', '30d'].map(d => [d, atLeast(d)])]));
  }
  if (state === 'offline' || state === 'flapping' || query.get('reason')) {
    filters.push(choice('reason', t('Last disconnect'), [['', t('Any reason')], ...Object.entries(disconnectReasons)]));
  }
  return filters;
}

/** @param {string} state @param {() => void} reload @returns {Column<Schema<'Device'>>[]} */
function actionsFor(state, reload) {
  if (!may('operator') || state === 'never_connected' || state === 'internal') return [];
  /** @param {string} label @param {string} about @param {() => Promise<boolean>} run */
  const action = (label, about, run) => button(label, async () => { if (await run()) reload(); }, { kind: 'danger', 'aria-label': about });
  return [{ name: t('Actions'), class: 'actions', cell: d => {
    const who = { client: labelOf(d) };
    return actionMenu(who.client, [
      d.state === 'online' && !sharedUser(d) ? action(t('Disconnect'), t('Disconnect {client}', who), () => disconnect(d.client))
        : d.session && action(t('End session'), t('End session: {client}', who), () => endSession(d.client)),
      may('admin') && !scope.tenant && action(t('Ban'), t('Ban {client}', who), () => ban(d)),
    ]);
  } }];
}
