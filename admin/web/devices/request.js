// Sends a command to a device, and shows its reply or why there was none.
import { api } from '../lib/api.js';
import { dialog, keepOpen } from '../lib/dialog.js';
import { fill, h, notice } from '../lib/dom.js';
import { field, input, select, suggest, textarea, valueOf } from '../lib/form.js';
import { readable, sizeOf } from '../topics/payload.js';
import { recipientsView } from '../topics/recipients.js';
import { brief } from './actions.js';
import { t } from './zh.js';

/** @param {Schema<'RequestResult'>} result @param {AbortSignal} signal */
function outcome({ reply, report, may_still_arrive }, signal) {
  if (!reply) {
    return [notice('warning', t('No reply came in time. The request will no longer be sent, but a device that received it may have acted on it.')),
      may_still_arrive && notice('warning', t('It may still arrive over a slow link or through a proxy.')),
      h('p', { class: 'hint' }, t('When the request was published:')), recipientsView(report, false, signal)];
  }
  return [notice('ok', t('{client} replied.', { client: brief(reply.publisher) })),
    h('pre', { class: 'payload', tabindex: 0, role: 'group', 'aria-label': t('Reply') }, readable({ payload: reply.payload, size: sizeOf(reply) }).text)];
}

/** @param {string} client @param {Schema<'DeviceSummary'> | undefined} summary */
export async function sendRequest(client, summary) {
  const topics = (summary?.session?.subscription_list ?? []).map(s => s.filter).filter(filter => !/[+#]|^\$/.test(filter));
  const topic = suggest(input('topic', { class: 'mono', required: true, value: topics.length === 1 ? topics[0] : '' }), async () => topics);
  const payload = textarea('payload', { class: 'mono', rows: 3 });
  const match = select('match', [
    ['correlation', t('Correlation data (MQTT 5)')], ['json', t('An equal JSON field')], ['any', t('The first message on the reply topic')],
  ], (summary?.device?.protocol ?? 5) < 5 ? 'json' : 'correlation');
  const jsonField = input('field', { class: 'mono', value: 'id', required: true });
  const enableField = () => { jsonField.disabled = match.value !== 'json'; };
  match.addEventListener('change', enableField);
  enableField();
  const result = h('div', { class: 'stack', role: 'status' }), open = new AbortController();
  await dialog(t('Send a request to {client}', { client: brief(client) }), [
    field(t('Topic'), topic, t('Every subscriber of this topic receives the request.')),
    field(t('Payload'), payload),
    h('div', { class: 'side-by-side' },
      field(t('Reply topic'), input('reply_topic', { class: 'mono', required: true })),
      field(t('Seconds to wait'), input('wait', { type: 'number', min: 1, max: 60, value: '10', required: true })),
      field(t('Recognise the reply by'), match), field(t('JSON field'), jsonField)),
    result,
  ], { label: t('Send request'), cancel: t('Close'), wide: true, run: async data => {
    fill(result, t('Waiting for the reply…'));
    const body = {
      topic: topic.value, text: payload.value, qos: 1, reply_topic: valueOf(data, 'reply_topic'),
      match: match.value === 'json' ? 'json:' + jsonField.value : match.value, wait_ms: Number(valueOf(data, 'wait')) * 1000,
    };
    const answer = await api('POST', '/v1/request', { body }).finally(() => fill(result));
    fill(result, outcome(answer, open.signal));
    return keepOpen;
  } });
  open.abort();
  return false;
}
