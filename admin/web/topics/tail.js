// The messages that match a filter, as they are published.
import { messageOf, watch } from '../lib/api.js';
import { button, empty, fill, h, heading, link, mark, name, notice, text } from '../lib/dom.js';
import { input } from '../lib/form.js';
import { bytes, clock, count } from '../lib/format.js';
import { href } from '../lib/router.js';
import { scope } from '../lib/scope.js';
import { filterProblem } from './filter.js';
import { payloadView, propertiesView, publisher } from './message.js';
import { formatControl, preview } from './payload.js';
import { t, tn, tx } from './zh.js';

/** @typedef {Schema<'TailEvent'>} Message */
/** @typedef {{resumed: Date}} Gap where the tail was paused or not connected */

const mostMessages = 500, drawEvery = 100;

/** @param {Message | Gap} m */
function row(m) {
  if ('resumed' in m) return h('li', { class: 'tail-gap' }, mark('warning', t('Messages may be missing here. The tail resumed at {time}.', { time: clock(m.resumed) })));
  const topic = m.topic ?? '', body = h('div', { class: 'tail-body' });
  const expand = () => fill(body, payloadView(m), propertiesView(m), h('p', { class: 'message-details' },
    h('span', {}, tx('From {publisher}', { publisher: publisher(m.publisher) })), m.retain && h('span', {}, t('retained')),
    !scope.tenant && link(href('topics', { topic }), t('Open in the topic tree'))));
  return h('li', {}, h('details', { ontoggle: expand }, h('summary', {},
    h('time', { datetime: m.at }, clock(m.at ?? '', true)), name(topic), h('span', { class: 'topic-value', translate: 'no' }, preview(m)),
    h('span', { class: 'num' }, m.qos), h('span', { class: 'num' }, bytes(m.size))), body));
}

/**
 * @param {HTMLElement} box
 * @param {Page} page
 */
export function show(box, page) {
  /** Oldest first; the last `fresh` of them are not drawn yet. @type {(Message | Gap)[]} */
  let messages = [];
  let fresh = 0, seen = 0, missed = 0, timer = 0, filter = '', connected = false, interrupted = false;
  /** @type {AbortController | null} */
  let stream = null;

  const control = input('filter', { id: 'filter', class: 'mono', required: true, value: page.query.get('filter') ?? '', placeholder: 'plant/+/temperature', 'aria-label': t('Topic filter') });
  const list = h('ol', { class: 'tail-list', tabindex: 0, 'aria-label': t('Messages, newest first') });
  const total = h('span', { class: 'total' }), problem = h('div', { hidden: true });
  const waiting = empty(t('Waiting for messages'), t('New messages from every node appear here. Earlier ones do not.'));
  const body = h('div', {}, empty(t('No topic filter yet'), t('Enter a topic filter: + matches one level, and # at the end matches all remaining levels.')));
  const pause = button(t('Pause'), () => stream ? stop() : listen(), { hidden: true });
  const clear = button(t('Clear'), () => reset(), { hidden: true });

  const draw = () => {
    timer = 0;
    messages = messages.slice(-mostMessages);
    list.prepend(...messages.slice(Math.max(0, messages.length - fresh)).reverse().map(row));
    fresh = 0;
    while (list.children.length > messages.length) list.lastChild?.remove();
    waiting.hidden = messages.length > 0;
    list.hidden = !waiting.hidden;
    text(pause, stream ? t('Pause') : t('Resume'));
    text(total, stream && !connected ? t('Connecting…') : [tn(seen, '{n} message', '{n} messages'),
      missed > 0 && t('{count} too fast to show', { count: count(missed) }), !stream && t('paused')].filter(Boolean).join(' · '));
  };
  const reset = () => {
    [messages, fresh, seen, missed, interrupted] = [[], 0, 0, 0, false];
    draw();
  };
  const stop = () => {
    stream?.abort();
    [stream, connected, interrupted] = [null, false, interrupted || connected];
    draw();
  };
  const listen = () => {
    stream = new AbortController();
    watch('/v1/watch/messages', { query: { filter }, signal: AbortSignal.any([page.signal, stream.signal]) }, m => {
      seen += m.missed ?? 1;
      missed += m.missed ?? 0;
      if (!m.missed) {
        messages.push(m);
        fresh++;
      }
      timer ||= setTimeout(draw, drawEvery);
    }, (on, error) => {
      if (on && interrupted) {
        messages.push({ resumed: new Date() });
        fresh++;
      }
      interrupted = !on && (interrupted || connected);
      connected = problem.hidden = on;
      fill(problem, !on && notice('warning', t('Not connected, so messages are being missed.'), ' ', error && messageOf(error)));
      draw();
    });
    draw();
  };
  const start = () => {
    control.setCustomValidity(filterProblem(control.value));
    if (!control.reportValidity()) return;
    filter = control.value;
    page.setQuery({ filter });
    pause.hidden = clear.hidden = false;
    fill(body, h('div', { class: 'tail-columns', 'aria-hidden': 'true' }, [t('Time'), t('Topic'), t('Payload'), 'QoS', t('Size')].map(s => h('span', {}, s))), list, waiting);
    stop();
    reset();
    listen();
  };

  control.addEventListener('input', () => control.setCustomValidity(''));
  const formats = formatControl(() => {
    fill(list);
    fresh = messages.length;
    if (filter) draw();
  });
  fill(box, heading(t('Live tail'), t('A tail costs as much as a subscriber with the same filter, so avoid # on a busy cluster.')),
    h('form', { class: 'tools', onsubmit: event => { event.preventDefault(); start(); } },
      control, h('button', { type: 'submit', class: 'primary' }, t('Start')), pause, clear, total, formats), problem, body);
  if (control.value) start();
  else control.focus();
}
