// What all pages share: the user, and one stream of the cluster's overview.
import { api, poll, request, sleep, watch } from './api.js';
import { scope } from './scope.js';

export const state = {
  /** Set before any page is shown. */
  me: /** @type {Schema<'Login'>} */ ({}),
  /** @type {Schema<'Overview'> | null} */
  overview: null,
  /**
   * Takes the place of the overview within a tenant.
   * @type {Schema<'Tenant'> | null}
   */
  tenant: null,
  /**
   * The last few overviews, oldest first, for rates.
   * @type {Schema<'Overview'>[]}
   */
  recent: [],
  /** When the overview arrived, by the browser's clock. */
  receivedAt: 0,
  /** False while the node cannot be reached. */
  connected: true,
  /** Within a tenant: the node has said that its copy of the state may be old. */
  stale: false,
};

const roles = ['viewer', 'operator', 'admin'];

/**
 * Reports whether the user has at least this role. This only hides controls: the server enforces roles.
 * @param {Role} role
 */
export const may = role => roles.indexOf(state.me.role) >= roles.indexOf(role);

/** Reports whether the node's copy of the replicated state may be old, so that it does not know who is online. */
export const outdated = () => !state.connected || state.stale || Boolean(state.overview && !(state.overview.quorum && state.overview.readiness.caught_up));

/**
 * Each runs before the user logs out, and can prevent it by resolving to false.
 * @type {Set<() => Promise<boolean>>}
 */
export const beforeLogOut = new Set();

export const nodeNames = () => (state.overview?.nodes ?? []).map(n => n.node);

const changes = new EventTarget();

/**
 * Calls f whenever the overview or the connection changes.
 * @param {AbortSignal} signal
 * @param {() => void} f
 */
export const onChange = (signal, f) => changes.addEventListener('change', f, { signal });

/**
 * Calls f with the current overview, if there is one, and then about once per second.
 * @param {AbortSignal} signal
 * @param {(overview: Schema<'Overview'>) => void} f
 */
export function onOverview(signal, f) {
  const call = () => { if (state.overview) f(state.overview); };
  onChange(signal, call);
  call();
}

/**
 * Waits briefly for the first overview, for a page whose columns or filters depend on it.
 * @param {AbortSignal} signal
 */
export async function firstOverview(signal) {
  if (!scope.tenant) await Promise.race([new Promise(resolve => onOverview(signal, resolve)), sleep(signal, 2000)]);
}

/** The stream has an overview every second. A frozen node keeps its connections open, so only silence reveals it. */
const silenceLimit = 5000;
let silence = 0;

/** @param {Schema<'Overview'>} overview */
function receive(overview) {
  clearTimeout(silence);
  if (!document.hidden) silence = setTimeout(disconnected, silenceLimit);
  state.recent = [...state.recent.filter(o => Date.parse(overview.at) - Date.parse(o.at) < 20000).slice(-5), overview];
  Object.assign(state, { overview, receivedAt: Date.now(), connected: true });
  changes.dispatchEvent(new Event('change'));
}

/** @param {AbortSignal} signal */
async function loadTenant(signal) {
  const response = await request('GET', '/v1/tenants/{tenant}/summary', { path: { tenant: scope.tenant }, signal });
  Object.assign(state, { tenant: await response.json(), connected: true, stale: response.headers.has('Mqcluster-Stale') });
  changes.dispatchEvent(new Event('change'));
}

function disconnected() {
  state.connected = false;
  changes.dispatchEvent(new Event('change'));
}

/**
 * Keeps the overview current until the signal is aborted. A hidden browser tab polls slowly
 * instead of streaming, so that many open tabs do not use up the browser's connections.
 * @param {AbortSignal} signal
 */
export function followOverview(signal) {
  Object.assign(state, { overview: null, tenant: null, recent: [], receivedAt: 0, connected: true, stale: false });
  if (scope.tenant) {
    poll(signal, 5000, () => loadTenant(signal).catch(() => { if (!signal.aborted) disconnected(); }));
    return;
  }
  let current = new AbortController();
  const follow = async () => {
    current.abort();
    current = new AbortController();
    const until = current.signal;
    until.addEventListener('abort', () => clearTimeout(silence));
    if (!document.hidden && state.overview) silence = setTimeout(disconnected, silenceLimit);
    if (!document.hidden) await watch('/v1/watch/overview', { signal: until }, receive, connected => { if (!connected) disconnected(); });
    while (!until.aborted) {
      await api('GET', '/v1/overview', { signal: until }).then(receive, () => { if (!until.aborted) disconnected(); });
      await sleep(until, 15000);
    }
  };
  document.addEventListener('visibilitychange', follow, { signal });
  signal.addEventListener('abort', () => current.abort());
  follow();
}
