// ACL rules by subject, and their editor with its preview.
import { api } from '../lib/api.js';
import { toast } from '../lib/dialog.js';
import { fill, h, heading, name, notice } from '../lib/dom.js';
import { warningsOf } from '../lib/errors.js';
import { field, input, suggest, textarea, valueOf } from '../lib/form.js';
import { count } from '../lib/format.js';
import { list } from '../lib/list.js';
import { roleNames } from '../lib/roles.js';
import { lossesView } from './losses.js';
import { adminActions, adminButton, managedNotice, paging, previewDialog, rowButton, splitLines } from './parts.js';
import { t, tn, tx } from './zh.js';

/** @typedef {Schema<'Acl'>} Acl */

const rulesShown = 20;

/** Leaves out comments, as mqcluster acl set --file does. @param {string} text */
const rulesIn = text => splitLines(text).filter(line => !line.startsWith('#'));

/** @param {Acl} acl */
function rulesCell({ rules }) {
  const all = rules ?? [];
  return [
    h('ol', { class: 'rules' }, all.slice(0, rulesShown).map(rule => h('li', { class: rule.startsWith('deny') ? 'deny' : 'allow' }, h('code', {}, rule)))),
    all.length > rulesShown && h('span', { class: 'under' }, t('and {n} more', { n: count(all.length - rulesShown) })),
  ];
}

/**
 * @param {HTMLElement} box
 * @param {Page} page
 */
export function show(box, page) {
  /** @type {Column<Acl>[]} */
  const columns = [
    { name: t('Subject'), sort: 'subject', value: a => a.subject, cell: a => name(a.subject) },
    { name: t('Rules'), class: 'words', phone: 'beneath', value: a => a.rules?.join('\n'), cell: rulesCell },
    ...adminActions((/** @type {Acl} */ a) => rowButton(t('Edit'), a.subject, () => edit(a).finally(reload))),
  ];
  const { element, reload } = list(page, {
    label: t('ACL rules'), file: 'acl-rules', columns, search: t('Search subjects'),
    load: (query, signal) => api('GET', '/v1/acls', { query: paging(query, 'subject'), signal }),
    total: n => tn(n, '{n} subject', '{n} subjects'),
    empty: [t('There are no rules'), t('Anything that no rule allows is denied, so no client can publish or subscribe yet.')],
  });
  fill(box,
    heading(t('ACL rules'), t('The first matching rule decides: those of the user come first, then those of its roles, then those of *. Without a match, access is denied.'),
      adminButton(t('Add rules'), () => edit({ subject: '', rules: [] }).finally(reload))),
    element);
}

const roleSubjects = async () => (await roleNames()).map(role => 'role:' + role);

/** @param {Acl} acl */
async function edit({ subject, rules }) {
  const before = rules ?? [];
  /** @param {FormData} data */
  const bodyOf = data => ({ subject: subject || valueOf(data, 'subject').trim(), before, after: rulesIn(valueOf(data, 'rules')) });
  const saved = await previewDialog(subject ? t('Rules of {subject}', { subject }) : t('Add rules'), [
    !subject && field(t('Subject'), suggest(input('subject', { required: true, class: 'mono', placeholder: 'role:device' }), roleSubjects),
      t('user:NAME, role:NAME, anonymous, or * for everyone')),
    field(t('Rules, one per line'),
      textarea('rules', { rows: 7, class: 'mono', value: before.join('\n'), required: !subject, placeholder: 'allow publish sensors/%c/#\nallow subscribe commands/%c/#' }),
      [t('Each rule is allow or deny, then publish, subscribe, both, receive or request, then a topic filter. %u is the user name and %c the client ID. An empty list removes the subject.'),
        ' ', t('The action join takes the group of a shared subscription, or # for all groups. Joining is allowed unless a rule denies it.'),
        ' ', t('Lines that begin with # are comments, and are not saved.')]),
  ], {
    label: t('Preview'), wide: true,
    async preview(data) {
      const p = await api('POST', '/v1/acl/preview', { body: bodyOf(data) });
      return { effect: effectOf(before, p), label: t('Save rules'), danger: p.affected > 0 };
    },
    save(data) {
      const { subject: target, ...body } = bodyOf(data);
      return api('POST', '/v1/acls/{subject}/edit', { path: { subject: target }, body });
    },
  });
  if (saved) toast(t('The rules are now active.'));
}

/**
 * @param {string[]} before
 * @param {Schema<'AclPreview'>} p
 */
function effectOf(before, p) {
  const after = p.after ?? [], had = new Set(before), has = new Set(after);
  const lines = [
    ...before.filter(rule => !has.has(rule)).map(rule => h('li', { class: 'removed' }, h('code', {}, '− ' + rule))),
    ...after.filter(rule => !had.has(rule)).map(rule => h('li', { class: 'added' }, h('code', {}, '+ ' + rule))),
  ];
  return [
    managedNotice(p.owner),
    lines.length ? h('ul', { class: 'difference', tabindex: 0, 'aria-label': t('Changed rules') }, lines)
      : h('p', {}, before.join('\n') === after.join('\n') ? t('The rules are unchanged.') : t('Only the order of the rules changes.')),
    warningsOf(p).map(warning => notice('warning', tx('Warning: {warning}', { warning }))),
    lossesView(p.affected, p.losses ?? [], p.unasked),
    h('p', { class: 'hint' }, tn(p.users, 'These rules apply to {n} user.', 'These rules apply to {n} users.')),
  ];
}
