// Asks whether a user may do something, and shows the deciding rule.
import { api } from '../lib/api.js';
import { card, fill, h, heading, link, mark, name, pairs } from '../lib/dom.js';
import { errorText, sentence } from '../lib/errors.js';
import { field, form, input, select, valueOf } from '../lib/form.js';
import { href } from '../lib/router.js';
import { t } from './zh.js';

/** @param {Schema<'AclAnswer'>} a */
function reasonOf(a) {
  const clauses = (a.reason_codes ?? []).map(errorText);
  return clauses.length && clauses.every(Boolean) ? clauses.join('；') : sentence(a.reason);
}

/** @type {(allowed: boolean, partial?: boolean) => Child} */
const verdict = (allowed, partial) => partial ? mark('warning', t('Allowed in part')) : allowed ? mark('ok', t('Allowed')) : mark('critical', t('Denied'));

/** @type {(d: Schema<'AclDecision'>, partial?: boolean) => Child} */
const half = (d, partial) => [verdict(d.allowed, partial), d.rule && [' · ', name(d.rule)]];

/** @param {Schema<'AclAnswer'>} a */
const answerCard = a => card(h('span', { class: 'verdict' }, verdict(a.allowed, a.partial)),
  pairs([
    a.request && [t('Request a subscription'), half(a.request)],
    a.request?.allowed && a.receive && [t('Receive messages'), half(a.receive, a.partial)],
    [t('Deciding rule'), a.rule ? name(a.rule) : t('None')],
    a.subject && [t('Subject'), link(href('admin/acls', { q: a.subject }), name(a.subject))],
    [t('Explanation'), reasonOf(a)],
    a.warning && [t('Note'), sentence(a.warning, a.warning_code)],
  ]));

/**
 * @param {HTMLElement} box
 * @param {Page} page
 */
export function show(box, page) {
  const answer = h('div', { class: 'answer', role: 'status' }), { query } = page;
  const question = form(h('div', { class: 'side-by-side' },
    field(t('User'), input('user', { class: 'mono', value: query.get('user'), placeholder: t('Empty: anonymous') })),
    field(t('Client ID'), input('client', { class: 'mono', value: query.get('client') })),
    field(t('Action'), select('action', [
      ['publish', t('Publish')], ['subscribe', t('Subscribe')], ['request', t('Request a subscription')], ['receive', t('Receive messages')], ['join', t('Join a group')],
    ], query.get('action'))),
    field(t('Topic or filter'), input('topic', { class: 'mono', value: query.get('topic'), required: true, placeholder: 'plant/dev1/temperature' }))),
  t('Check'), async data => {
    const body = { user: valueOf(data, 'user'), client: valueOf(data, 'client'), action: valueOf(data, 'action'), topic: valueOf(data, 'topic') };
    page.setQuery(body);
    fill(answer);
    fill(answer, answerCard(await api('POST', '/v1/acl/explain', { body, signal: page.signal })));
  });
  fill(box, heading(t('Check access'), t('Runs the same authorisation check that is used for clients, and shows the deciding rule.')), card('', question), answer);
  if (query.get('topic')) question.requestSubmit();
}
