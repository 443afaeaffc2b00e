// The steps of the messages that a device publishes or receives, as they happen.
import { events, isAbort } from '../lib/api.js';
import { button, empty, failed, fill, h, mark, name, text } from '../lib/dom.js';
import { clock, listOf } from '../lib/format.js';
import { table } from '../lib/table.js';
import { receiptReasons, traceSteps } from './codes.js';
import { publisherLink, receiverLink } from './link.js';
import { t, tn } from './zh.js';

/** @typedef {Schema<'TraceStep'>} Step */

/** A trace costs every node some work, and a busy client has more steps than anybody reads. */
const keptSteps = 200, maxSteps = 2000, drawMs = 250;

/** The common explanations of steps. Others are shown as the node words them. @type {Record<string, string>} */
const explanations = {
  queue_full: receiptReasons.queue_full, expired: receiptReasons.expired, too_large: receiptReasons.too_large,
  receive_denied: receiptReasons.denied, publish_denied: receiptReasons.denied,
  not_proposed: t('The cluster could not store the message'),
  disk_full: t('A disk is nearly full'),
  client_moved: t('The client has moved to another node'),
  overtaken: t('It arrived out of order'),
  'the client is offline': t('The client is offline'),
  'no member can take it yet': t('No member of the share group can take it yet'),
  'the connection is behind': t('The connection is behind'),
  'nobody waits for it in the log': t('No persistent session subscribes to it'),
};

/** @param {Step} s */
function stepOf(s) {
  const bad = s.step === 'dropped' || s.step === 'refused', good = s.step === 'delivered' || s.step === 'acknowledged';
  return mark(bad ? 'critical' : good ? 'ok' : 'off', s.step === 'note' ? t('Note') : traceSteps[s.step] ?? s.step);
}

/** @type {Column<Step>[]} */
const columns = [
  { name: t('Time'), class: 'nowrap', cell: s => clock(s.at, true) },
  { name: t('Step'), phone: 'beside', cell: stepOf },
  { name: t('Topic'), class: 'id', phone: 'beneath', cell: s => s.topic ? name(s.topic) : '–' },
  { name: 'QoS', num: true, cell: s => s.topic ? s.qos : '–' },
  { name: t('Client ID'), class: 'id', cell: s => s.client ? receiverLink(s.client) : '–' },
  { name: t('Publisher'), class: 'id', cell: s => s.publisher ? publisherLink(s.publisher) : '–' },
  { name: t('Node'), class: 'nowrap', cell: s => s.node },
  { name: t('Details'), class: 'words', cell: s => s.why ? explanations[s.why] ?? s.why : '' },
];

/** @type {import('./device.js').DeviceTab} */
export function showTrace(box, page) {
  const status = h('span', { class: 'hint', role: 'status', id: 'trace-status' });
  const output = h('div', { id: 'trace' }, empty(t('No trace is running'), t('A trace shows each step of the messages that this device publishes or receives, on every node. It shows no payloads.')));
  /** @type {AbortController | null} */
  let running = null;

  /** @param {AbortSignal} signal @returns {Promise<string>} why it ended */
  const follow = async signal => {
    /** @type {Step[]} */
    let steps = [];
    const nodes = new Set();
    let seen = 0, drawn = -1;
    const draw = () => {
      if (drawn === seen) return;
      drawn = seen;
      steps = steps.sort((a, b) => Date.parse(b.at) - Date.parse(a.at)).slice(0, keptSteps);
      fill(output, steps.length ? table(t('Live trace'), columns, steps) : empty(t('No messages yet')));
    };
    const timer = setInterval(draw, drawMs);
    try {
      for await (const step of events('POST', '/v1/trace', { body: { client: page.params.client }, signal })) {
        if (step.step === 'note' && step.why === 'is traced') {
          text(status, t('Tracing on {nodes}.', { nodes: listOf([...nodes.add(step.node)].sort()) }));
          continue;
        }
        steps.unshift(step);
        if (++seen === maxSteps) return tn(seen, 'Stopped after {n} step.', 'Stopped after {n} steps.');
      }
      return signal.aborted ? t('Stopped.') : t('The node ended the trace.');
    } finally {
      clearInterval(timer);
      draw();
    }
  };

  const start = async () => {
    const mine = running = new AbortController();
    text(toggle, t('Stop trace'));
    text(status, t('Connecting…'));
    try {
      text(status, await follow(AbortSignal.any([page.signal, mine.signal])));
    } catch (e) {
      text(status, t('Stopped.'));
      if (!isAbort(e)) output.prepend(failed(e));
    }
    mine.abort();
    running = null;
    text(toggle, t('Start trace'));
  };
  const toggle = button(t('Start trace'), () => { if (running) running.abort(); else start(); }, { kind: 'primary', id: 'trace-toggle' });
  fill(box, h('div', { class: 'tools' }, toggle, status), output);
}
