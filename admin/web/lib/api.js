// The client of the admin API. Paths, parameters, bodies and responses are typed by the OpenAPI document.
import { detailText, errorText } from './errors.js';
import { language } from './i18n.js';
import { scoped } from './scope.js';
import { t } from './zh.js';

export class ApiError extends Error {
  /**
   * @param {Partial<Schema<'Problem'>> | null} problem
   * @param {number} status 0 if the node did not respond
   */
  constructor(problem, status) {
    super(errorText(problem) || detailText(problem) || t('The node responded with status {status}.', { status }));
    this.kind = problem?.kind ?? '';
    this.code = problem?.code ?? '';
    this.args = problem?.args ?? {};
    this.status = status;
    /** The node's own sentence, in English. */
    this.detail = problem?.detail ?? '';
  }
}

const unreachable = () => new ApiError({ kind: 'unreachable', detail: t('The node is not responding. Check that it is running, or use another node.') }, 0);

/** @param {unknown} error */
export const messageOf = error => error instanceof Error ? error.message : String(error);

/** @param {unknown} error */
export const isAbort = error => error instanceof DOMException && error.name === 'AbortError';

/** Dispatches "ended" when the node no longer accepts the login. */
export const session = new EventTarget();

const sessionEnded = () => session.dispatchEvent(new Event('ended'));

/**
 * @typedef {object} Untyped
 * @property {Record<string, unknown>} [path]
 * @property {Record<string, unknown>} [query]
 * @property {unknown} [body]
 * @property {Record<string, string>} [headers]
 * @property {AbortSignal} [signal]
 */

/**
 * @param {string} template
 * @param {Untyped} options
 */
function address(template, { path = {}, query = {} }) {
  const search = new URLSearchParams();
  for (const [key, value] of Object.entries(query)) {
    if (value !== '' && value !== undefined && value !== null && value !== false) search.set(key, String(value));
  }
  const filled = template.replace(/\{(\w+)\}/g, (_, key) => {
    const value = String(path[key]);
    if (!['', '.', '..', '/', '-', 'list'].includes(value)) return encodeURIComponent(value);
    search.set(key, value); // these do not survive in a path, so the API takes them from the query
    return '-';
  });
  return String(search) ? `${filled}?${search}` : filled;
}

/**
 * @param {Method} method
 * @param {string} path
 * @param {Untyped} options
 */
async function send(method, path, options) {
  const { body, signal } = options;
  const headers = new Headers({ 'Accept-Language': language === 'zh' ? 'zh-CN' : 'en', ...options.headers });
  /** @type {RequestInit} */
  const init = { method, headers, signal, cache: 'no-store' };
  if (body !== undefined) {
    headers.set('Content-Type', 'application/json');
    init.body = JSON.stringify(body);
  }
  const response = await fetch(address(scoped(path), options), init).catch(error => { throw isAbort(error) ? error : unreachable(); });
  if (response.ok) return response;
  if (response.status === 401 && !path.startsWith('/v1/session/') && path !== '/v1/session') sessionEnded();
  throw new ApiError(await response.json().catch(() => null), response.status);
}

/**
 * Makes a request and returns the successful response unread.
 * @template {Method} M
 * @template {ApiPath<M>} P
 * @param {M} method
 * @param {P} path
 * @param {ApiArguments<M, P>} rest
 */
export function request(method, path, ...rest) {
  return send(method, path, /** @type {Untyped} */ (rest[0] ?? {}));
}

/**
 * @template {Method} M
 * @template {ApiPath<M>} P
 * @param {M} method
 * @param {P} path
 * @param {ApiArguments<M, P>} rest
 * @returns {Promise<ApiResult<M, P>>}
 */
export async function api(method, path, ...rest) {
  const response = await request(method, path, ...rest);
  const body = await response.text().catch(error => { throw isAbort(error) ? error : unreachable(); });
  return JSON.parse(body || 'null');
}

// A stream of server-sent events has a comment every five seconds.
const silenceLimit = 20000;

/**
 * Yields the lines of a stream, and fails if the connection breaks or goes silent.
 * @param {Response} response
 * @param {boolean} hasHeartbeat
 */
async function* lines(response, hasHeartbeat) {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  if (!reader) return;
  const cancel = () => reader.cancel().catch(() => {});
  let rest = '', silent = false;
  const giveUp = () => { silent = true; cancel(); };
  try {
    for (;;) {
      const timer = hasHeartbeat ? setTimeout(giveUp, silenceLimit) : 0;
      const { done, value } = await reader.read()
        .catch(error => { throw isAbort(error) ? error : unreachable(); })
        .finally(() => clearTimeout(timer));
      if (silent) throw unreachable();
      if (done) return;
      const complete = (rest + value).split('\n');
      rest = complete.pop() ?? '';
      yield* complete;
    }
  } finally {
    cancel();
  }
}

/** @param {Response} response */
async function* parseEvents(response) {
  const serverSent = response.headers.get('Content-Type')?.startsWith('text/event-stream') ?? false;
  let event = '';
  for await (const line of lines(response, serverSent)) {
    if (serverSent && line.startsWith('event: ')) event = line.slice('event: '.length);
    if (serverSent ? !line.startsWith('data: ') : !line) continue;
    const data = JSON.parse(serverSent ? line.slice('data: '.length) : line);
    if (event === 'problem') {
      if (data.kind === 'unauthenticated') sessionEnded();
      throw new ApiError(data, data.status ?? 500);
    }
    yield data;
  }
}

/**
 * Reads a stream once, whether it has server-sent events or lines of JSON.
 * @template {Method} M
 * @template {ApiPath<M>} P
 * @param {M} method
 * @param {P} path
 * @param {ApiArguments<M, P>} rest
 * @returns {AsyncGenerator<ApiResult<M, P>>}
 */
export async function* events(method, path, ...rest) {
  yield* parseEvents(await request(method, path, ...rest));
}

/**
 * Resolves after ms milliseconds, or as soon as the signal is aborted.
 * @param {AbortSignal} signal
 * @param {number} ms
 * @returns {Promise<void>}
 */
export const sleep = (signal, ms) => new Promise(resolve => {
  const wake = () => {
    clearTimeout(timer);
    signal.removeEventListener('abort', wake);
    resolve();
  };
  const timer = setTimeout(wake, signal.aborted ? 0 : ms);
  signal.addEventListener('abort', wake);
});

/**
 * Follows a stream until the signal is aborted. It reconnects unless the node refuses the request itself.
 * @template {ApiPath<'GET'>} P
 * @param {P} path
 * @param {ApiOptions<'GET', P> & {signal: AbortSignal}} options
 * @param {(event: ApiResult<'GET', P>) => void} onEvent
 * @param {(connected: boolean, error?: ApiError) => void} [onState]
 */
export async function watch(path, options, onEvent, onState) {
  const { signal } = options;
  for (let pause = 500; !signal.aborted; pause = Math.min(pause * 2, 5000)) {
    let failure;
    try {
      const response = await send('GET', path, /** @type {Untyped} */ (options));
      onState?.(true);
      for await (const event of parseEvents(response)) {
        if (signal.aborted) return;
        pause = 500;
        onEvent(event);
      }
    } catch (error) {
      if (error instanceof ApiError) failure = error;
      else if (!isAbort(error)) reportError(error);
    }
    if (signal.aborted) return;
    onState?.(false, failure);
    if (failure && [400, 401, 403, 404].includes(failure.status)) return;
    await sleep(signal, pause);
  }
}

/**
 * Runs f now, and again ms milliseconds after each run while the browser tab is visible.
 * @param {AbortSignal} signal
 * @param {number} ms
 * @param {() => unknown} f
 */
export async function poll(signal, ms, f) {
  while (!signal.aborted) {
    try {
      await f();
    } catch (error) {
      if (!isAbort(error)) reportError(error);
    }
    await sleep(signal, ms);
    while (document.hidden && !signal.aborted) await sleep(signal, 500);
  }
}
