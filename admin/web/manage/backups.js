// The status of the backup schedules, and backups on request.
import { api } from '../lib/api.js';
import { dialog, toast } from '../lib/dialog.js';
import { fill, h, heading, mark, name, notice, patch } from '../lib/dom.js';
import { sentence } from '../lib/errors.js';
import { ago, bytes, duration, time } from '../lib/format.js';
import { list } from '../lib/list.js';
import { downloadBackup } from './backup-download.js';
import { adminActions, adminButton, dateOf, none, rowButton } from './parts.js';
import { t, tn, tx } from './zh.js';

/** @typedef {Schema<'BackupJob'> & {stale: boolean}} Job */

/** @type {(job: Job) => [Level, string]} */
const stateOf = job => job.error ? ['critical', t('Failed')] : job.stale ? ['critical', t('Overdue')]
  : !job.last_success ? ['notice', t('Not run yet')] : job.no_ca_key ? ['warning', t('Lacks the CA key')] : ['ok', t('Up to date')];

/** @param {Job} job */
const problemOf = job => job.error || job.no_ca_key || '';

/** @type {Column<Job>[]} */
const columns = [
  { name: t('Schedule'), value: j => j.name, cell: j => name(j.name) },
  { name: t('Status'), phone: 'beside', value: j => stateOf(j)[1], cell: j => mark(...stateOf(j)) },
  { name: t('Last success'), phone: 'beneath', value: j => dateOf(j.last_success), cell: j => [time(j.last_success), j.last_success && h('span', { class: 'under' }, ago(j.last_success))] },
  { name: t('Interval'), value: j => j.interval_ns / 1e9, cell: j => duration(j.interval_ns / 1e9) },
  { name: t('Location'), class: 'words', value: j => j.external ? t('External job') : j.directory, cell: j => j.external ? t('External job') : name(j.directory ?? '') },
  { name: t('Size'), num: true, value: j => j.bytes, cell: j => j.bytes ? bytes(j.bytes) : none() },
  { name: t('Includes the CA key'), value: j => j.external || !j.last_success ? null : Boolean(j.ca_keys) },
  { name: t('Includes history'), value: j => j.history ? j.history === 'included' : null },
  { name: t('Problem'), class: 'words', value: problemOf, cell: j => problemOf(j) ? sentence(problemOf(j)) : none() },
];

/** @param {Job} job */
async function runNow({ name: node, directory }) {
  const started = await dialog(t('Run the schedule of {node} now', { node }),
    h('p', {}, tx('The node writes a backup to {directory}, and counts its interval from now. As usual, it deletes the oldest backup if it has more than it keeps.', { directory: name(directory ?? '') })),
    { label: t('Run now'), run: () => api('POST', '/v1/nodes/{node}/backup', { path: { node } }) });
  if (started) toast(t('{node} is starting a backup. The table will show its result.', { node }));
}

/** @param {Job[]} jobs */
function summary(jobs) {
  const newest = Math.max(0, ...jobs.map(j => j.last_success ? Date.parse(j.last_success) : 0));
  const failing = jobs.filter(j => j.error || j.stale).length;
  return notice(failing ? 'critical' : newest ? 'ok' : 'warning',
    newest ? t('The newest backup was made {when}.', { when: ago(newest) }) : t('No schedule or job has made a backup yet.'),
    failing > 0 && ' ' + tn(failing, '{n} schedule has failed or is overdue.', '{n} schedules have failed or are overdue.'));
}

/**
 * @param {HTMLElement} box
 * @param {Page} page
 */
export function show(box, page) {
  const verdict = h('div', { class: 'backup-verdict' });
  /** @type {Column<Job>[]} */
  const actions = adminActions((/** @type {Job} */ j) => !j.external && rowButton(t('Run now'), j.name, () => runNow(j).finally(reload)));
  const { element, reload } = list(page, {
    label: t('Backups'), file: 'backups', columns: [...columns, ...actions], local: true, every: 5000,
    async load(_, signal) {
      const { jobs, stale } = await api('GET', '/v1/backup-jobs', { signal });
      const items = (jobs ?? []).map(job => ({ ...job, stale: stale?.includes(`${job.external ? 'job' : 'node'} ${job.name}`) ?? false }));
      patch(verdict, summary(items));
      return { items };
    },
    total: n => tn(n, '{n} schedule', '{n} schedules'), empty: [t('No backups are scheduled')],
  });
  const backUp = async () => {
    const { jobs } = await api('GET', '/v1/backup-jobs', { signal: page.signal });
    await downloadBackup(jobs?.find(j => j.recipient)?.recipient ?? '');
  };
  fill(box,
    heading(t('Backups'), t('The last result of each node’s backup schedule, and of external jobs that report to the cluster.'), adminButton(t('Back up now'), backUp)),
    verdict, element,
    h('p', { class: 'hint' }, tx('To schedule backups, set {directory} and {recipient} in a node’s configuration. A job that runs elsewhere reports its result with {command}.', {
      directory: h('code', {}, 'backup.directory'), recipient: h('code', {}, 'backup.recipient'), command: h('code', {}, 'mqcluster backup report'),
    })));
}
