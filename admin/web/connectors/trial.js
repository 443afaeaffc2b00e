// The dry run of a connector's form: it logs in to the target, and shows what would become of one message.
import { api, events, request } from '../lib/api.js';
import { button, card, fill, h, name, notice } from '../lib/dom.js';
import { warningsOf } from '../lib/errors.js';
import { checkbox, field, input, textarea } from '../lib/form.js';
import { count, decode, payload as textOf } from '../lib/format.js';
import { table } from '../lib/table.js';
import { causeOf, detail, findingsOf, rejectionReason, unreadableReason, verbatim } from './words.js';
import { t, tn } from './zh.js';

/** @typedef {{topic: string, payload?: string | null}} Sample */

/** How long a dry run waits for a message, if the cluster knows none. */
const liveSeconds = 20;

/**
 * Splits a JSON object or array into its keys and the text of its values. JSON.parse would round long numbers.
 * @param {string} json
 * @returns {[string, string][]}
 */
function membersOf(json) {
  /** @type {[string, string][]} */
  const members = [];
  let depth = 0, start = 0, key = '';
  for (const { 0: token, index } of json.matchAll(/"(?:[^"\\]|\\.)*"|[{}[\],:]/g)) {
    if (token === '}' || token === ']') depth--;
    if (token === '{' || token === '[') {
      if (depth++ === 0) start = index + 1;
    } else if (depth === 0 || depth === 1 && (token === ',' || token === ':')) {
      const text = json.slice(start, index).trim();
      if (token === ':') key = JSON.parse(text);
      else if (text) members.push([key, text]);
      start = index + 1;
    }
  }
  return members;
}

/**
 * @param {string} title
 * @param {string[]} rows each a JSON object
 * @param {number} total
 */
function rowsTable(title, rows, total) {
  const cells = rows.map(row => new Map(membersOf(row)));
  /** @param {string} [json] */
  const cell = (json = 'null') => json === 'null' ? h('span', { class: 'none' }, 'null') : name(json.startsWith('"') ? JSON.parse(json) : json);
  /** @type {Column<Map<string, string>>[]} */
  const columns = [...cells[0].keys()].map(key => ({ name: key, phone: 'beneath', cell: row => cell(row.get(key)) }));
  return columns.length > 0 && [
    h('h3', {}, title),
    h('div', { translate: 'no' }, table(title, columns, cells)),
    total > rows.length && h('p', { class: 'hint' }, t('The first {shown} of {n} rows are shown.', { shown: count(rows.length), n: count(total) })),
  ];
}

/**
 * @param {string} kind
 * @param {string} response the trial as JSON
 */
function outcome(kind, response) {
  /** @type {Schema<'ConnectorTrial'>} */
  const trial = JSON.parse(response);
  const mapped = membersOf(new Map(membersOf(response)).get('rows') ?? '[]').map(([, row]) => row), written = trial.written ?? [];
  const isStored = kind === 'postgres' && written.length > 0, rows = isStored ? written : mapped;
  const found = findingsOf(trial);
  // A bridge reports what it cannot subscribe to after its login.
  const level = trial.problem || trial.rejected ? 'off' : kind === 'mqtt' && found.length > 1 ? 'warning' : 'ok';
  return [
    trial.problem && notice('critical', t('The connector would not work.'), ' ', causeOf(trial), detail(trial.problem)),
    trial.rejected && notice('critical', t('This message would be rejected.'), ' ', rejectionReason(trial.rejected, trial.rejected_code)),
    found.length > 0 && notice(level, found, h('span', { class: 'under' }, t('Tested from node {node}.', { node: trial.node }))),
    trial.filtered && notice('notice', t('This message gives no row, so it would be left out.')),
    trial.loses && notice('warning', t('Saving this would discard queued messages.'), detail(trial.loses)),
    warningsOf(trial).map(warning => notice('warning', warning)),
    trial.unreadable?.map(u => notice('warning', tn(u.count, '{n} value of {field} cannot be read.', '{n} values of {field} cannot be read.', { field: u.field }),
      ' ', u.example && [verbatim(u.example), ': '], unreadableReason(u))),
    rows.length > 0 && rowsTable(isStored ? t('Rows as PostgreSQL would store them') : t('Resulting rows'), rows, trial.row_count ?? 0),
    !isStored && written.length > 0 && [h('h3', {}, kind === 'kafka' ? t('Kafka records') : t('HTTP requests')), written.map(text => h('pre', { tabindex: 0 }, text))],
  ];
}

/**
 * Returns a recent message that matches one of the first filters, if the node knows one in full.
 * @param {string[]} filters
 * @param {AbortSignal} signal
 * @returns {Promise<Sample | undefined>}
 */
async function recentMessage(filters, signal) {
  for (const filter of filters.slice(0, 5)) {
    let topic = filter;
    if (/[+#]/.test(filter)) {
      const { items } = await api('GET', '/v1/topics/tree', { query: { q: filter, system: filter.startsWith('$'), limit: 50 }, signal });
      const known = (items ?? []).flatMap(({ name: found, value }) => value ? { found, at: Date.parse(value.at) } : []);
      if (!known.length) continue;
      topic = known.reduce((a, b) => b.at > a.at ? b : a).found;
    }
    // The tree has only the beginning of a payload. The first event of a topic has its latest messages.
    for await (const event of events('GET', '/v1/watch/topic', { query: { topic }, signal })) {
      const latest = event.messages?.at(-1) ?? event.retained;
      if (latest && decode(latest.payload).length === latest.size) return { topic, payload: latest.payload };
      break;
    }
  }
  return undefined;
}

/** The fields for a message. One that was loaded into them keeps its exact bytes until its payload is edited. */
function sampleFields() {
  const topic = input('sample.topic', { class: 'mono', placeholder: 'plant/line1/state' });
  const payload = textarea('sample.payload', { rows: 3, class: 'mono', placeholder: '{"temperature": 21.5}' });
  let loaded = { text: '', base64: '' };
  return {
    topic,
    element: h('div', { class: 'beside-each-other' },
      field(t('Topic of a sample message'), topic, t('Leave it empty to test only the connection.')), field(t('Payload'), payload)),
    /** @returns {Sample | undefined} */
    read() {
      if (!topic.value && !payload.value) return undefined;
      const typed = () => btoa(Array.from(new TextEncoder().encode(payload.value), byte => String.fromCharCode(byte)).join(''));
      return { topic: topic.value.trim(), payload: payload.value === loaded.text ? loaded.base64 : typed() };
    },
    /** @param {Sample} sample */
    show(sample) {
      topic.value = sample.topic;
      payload.value = textOf(decode(sample.payload)).text;
      loaded = { text: payload.value, base64: sample.payload ?? '' };
    },
  };
}

/**
 * @param {object} form
 * @param {string} form.kind
 * @param {boolean} form.isNew
 * @param {AbortSignal} form.signal
 * @param {() => string[]} form.filters
 * @param {(elsewhere: Element, run: (body: import('./definition.js').Submission) => Promise<void>) => Promise<void>} form.attempt
 *   runs a request with the form's definition, and shows its mistakes
 */
export function trialCard({ kind, isNew, signal, filters, attempt }) {
  const result = h('div', { class: 'trial controls', role: 'status' }), sample = sampleFields(), isSink = kind !== 'mqtt';
  const send = checkbox('sample.send', t('Really send the sample above. This cannot be undone.'));
  let running = new AbortController();
  const clear = () => {
    running.abort();
    fill(result);
  };
  /** @param {boolean} real */
  const run = real => attempt(result, async submission => {
    clear();
    running = new AbortController();
    const until = AbortSignal.any([signal, running.signal]), progress = h('p', { class: 'hint' }, t('Testing…'));
    fill(result, progress);
    try {
      const message = real ? await recentMessage(filters(), until) : sample.read(), waits = real && !message;
      if (waits) fill(progress, t('Waiting up to {n} seconds for a message…', { n: liveSeconds }));
      // A message that the user has not seen yet is never sent.
      const sends = Boolean(message && !real && send.querySelector(':checked'));
      const body = { ...submission, edit: !isNew, report: true, sample: message, live_s: waits ? liveSeconds : 0, send: sends };
      const response = await (await request('POST', '/v1/connectors/{name}/trial', { path: { name: submission.name }, body, signal: until })).text();
      if (real) sample.show(JSON.parse(response).sample);
      fill(result, outcome(kind, response));
    } finally {
      progress.remove();
    }
  });
  const element = card(t('Dry run'),
    h('p', { class: 'hint' }, isSink ? t('Connects to the target and shows what would become of a message. Nothing is saved.')
      : t('Logs in to the other broker and tries the subscriptions. Nothing is published or saved.')),
    isSink && sample.element, (kind === 'webhook' || kind === 'kafka') && send,
    h('div', { class: 'buttons' }, button(t('Test'), () => run(false), { id: 'test' }), isSink && button(t('Test with a recent message'), () => run(true))),
    result);
  return { element, clear };
}
