// Refused clients and lost messages, with the cause and the remedy.
import { api } from '../lib/api.js';
import { fill, h, heading, name, notice } from '../lib/dom.js';
import { compare, count, dateTime, time } from '../lib/format.js';
import { list } from '../lib/list.js';
import { problemKinds } from './codes.js';
import { dateOf, faint } from './columns.js';
import { receiverLink } from './link.js';
import { problemWords } from './problemwords.js';
import { t, tn } from './zh.js';

/** @typedef {Schema<'ProblemsProblem'>} Problem */

/** The API returns at most this many, the newest first, and has no cursor. */
const maxProblems = 1000;

const command = /(mqcluster (?:status|problems --kind [a-z]+|doctor --connect|[a-z]+ [a-z]+))/;

/** @param {string} words */
const sentence = words => words.charAt(0).toUpperCase() + words.slice(1);

/** @param {Problem} p @returns {Child} */
function adviceOf(p) {
  const { remedy, cause } = problemWords(p);
  return [
    sentence(remedy).split(command).map((part, i) => i % 2 ? h('code', {}, part) : part),
    [cause, p.detail].map(line => line && h('span', { class: 'under' }, line)),
  ];
}

/** @type {Column<Problem>[]} */
const columns = [
  {
    name: t('Problem'), class: 'words', sort: 'problem', value: p => problemWords(p).what,
    cell: p => [h('strong', {}, sentence(problemWords(p).what)), p.kind !== 'ban' && h('span', { class: 'under' }, problemKinds[p.kind] ?? p.kind)],
  },
  { name: t('Client ID'), class: 'id', phone: 'beneath', sort: 'client', value: p => p.client, cell: p => p.client ? receiverLink(p.client) : faint(t('unknown')) },
  { name: t('User'), class: 'id', sort: 'user', value: p => p.user, cell: p => p.user ? name(p.user) : '–' },
  { name: t('Address'), class: 'nowrap', sort: 'address', value: p => p.address, cell: p => p.address ? name(p.address) : '–' },
  {
    name: t('Count'), num: true, phone: 'beside', sort: 'count', descending: true, value: p => p.count,
    cell: p => h('span', { title: t('{n} since {time}', { n: count(p.lately), time: dateTime(p.since) }) }, count(p.count)),
  },
  { name: t('Last occurred'), class: 'nowrap', sort: 'last', descending: true, value: p => dateOf(p.last), cell: p => time(p.last, 'ago') },
  { name: t('Node'), class: 'nowrap', sort: 'node', value: p => p.node },
  { name: t('What to do'), class: 'words', value: p => problemWords(p).remedy, cell: adviceOf },
  { name: t('Details'), only: 'csv', value: p => [problemWords(p).cause, p.detail].filter(Boolean).join('; ') },
];

/** @param {Problem[]} problems @param {string} sort @param {boolean} reverse */
function sortProblems(problems, sort, reverse) {
  const { value, descending } = columns.find(c => c.sort === sort) ?? {};
  if (value) problems.sort((a, b) => (Boolean(descending) === reverse ? 1 : -1) * compare(value(a), value(b)));
}

/** The problems of all clients, or of one. @param {Page} page @param {string} [client] @returns {Child} */
export function problemList(page, client) {
  const notes = h('div', { class: 'stack' });
  const found = list(page, {
    label: t('Problems'), file: 'problems', every: 5000, columns: columns.filter(c => !client || c.sort !== 'client'),
    search: client ? undefined : t('Search client ID, user or address'),
    filters: client ? [] : [{ name: 'kind', label: t('Kind'), options: [['', t('All kinds')], ...Object.entries(problemKinds)] }],
    total: n => tn(n, '{n} problem', '{n} problems'),
    empty: [t('No problems'), client ? t('No node has refused this client or lost a message for it since it was started.') : t('No node has refused a client or lost a message since it was started.')],
    load: async ({ q, cursor, limit, sort, reverse, filters }, signal) => {
      const from = Number(cursor || 0), to = Math.min(from + limit, maxProblems);
      const answer = await api('GET', '/v1/problems', { query: { q, client, kind: filters.kind, limit: sort ? maxProblems : to }, signal });
      const items = answer.items ?? [], partial = answer.total > maxProblems && (Boolean(sort) || to === maxProblems);
      sortProblems(items, sort, reverse);
      fill(notes, (answer.missing ?? []).map(m => notice('warning', t('Node {node} did not report its problems: {why}', m))),
        partial && notice('notice', t('Only the newest {n} problems are listed. Search or choose a kind to see others.', { n: count(maxProblems) })));
      return { items: items.slice(from, to), total: answer.total, next: to < Math.min(answer.total, maxProblems) ? String(to) : undefined };
    },
  });
  return [notes, found.element];
}

/** @param {HTMLElement} box @param {Page} page */
export function show(box, page) {
  fill(box, heading(t('Problems'), t('Refused clients and lost messages that each node has recorded since it started, newest first.')), problemList(page));
}
