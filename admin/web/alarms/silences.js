// Silences: setting them, listing them and ending them.
import { deviceLink } from '../devices/link.js';
import { api } from '../lib/api.js';
import { dialog, reportChange, toast } from '../lib/dialog.js';
import { button, card, h, name } from '../lib/dom.js';
import { field, input, select, valueOf } from '../lib/form.js';
import { duration, time } from '../lib/format.js';
import { may } from '../lib/state.js';
import { actorName } from '../manage/audit-details.js';
import { alarmTitle } from './text.js';
import { t, tx } from './zh.js';

const hourSeconds = 3600;
const lengths = [1, 2, 8, 24, 7 * 24, 30 * 24].map(hours => [String(hours * hourSeconds), duration(hours * hourSeconds)]);

/**
 * @param {string} title
 * @param {Child} content
 * @param {string[][]} options for the length of the silence, in seconds
 * @param {(data: FormData) => Partial<Schema<'SilenceRequest'>>} selector
 */
async function askForSilence(title, content, options, selector) {
  const change = await dialog(title, [
    content,
    field(t('Duration'), select('seconds', options, options[1][0])),
    field(t('Note (optional)'), input('note', { maxlength: 500 }), t('Your colleagues see the note together with your name.')),
  ], {
    label: t('Silence'),
    run: data => api('POST', '/v1/silences', {
      body: { ...selector(data), for_ns: Number(valueOf(data, 'seconds')) * 1e9, note: valueOf(data, 'note') },
    }),
  });
  if (change) reportChange(change);
}

const effect = () => h('p', {}, t('Silenced alarms stay in this list, but nobody is notified of them. One whose cause outlasts the silence starts then.'));

/** @param {Schema<'Alarm'>} alarm */
export const silenceAlarm = alarm => askForSilence(t('Silence this alarm'), [
  h('p', {}, h('strong', {}, alarmTitle(alarm))), effect(), h('p', {}, t('The silence ends early if the trouble spreads or gets worse.')),
], lengths, () => ({ alarm: alarm.id }));

export const silenceAll = () => askForSilence(t('Silence all alarms'), effect(), lengths, () => ({}));

export const silenceDevice = () => askForSilence(t('Silence a device'),
  field(t('Client ID'), input('device', { required: true }), t('The device no longer counts as offline, as refused or as losing messages.')),
  [...lengths, ['0', t('Until it is ended')]], data => ({ device: valueOf(data, 'device') }));

/**
 * @param {Schema<'Silence'>} silence
 * @param {Schema<'Alarm'>[]} alarms
 */
function selected({ kind, node, about, device }, alarms) {
  if (device) return tx('Device {device}', { device: deviceLink(device) });
  const alarm = alarms.find(a => a.kind === kind && (a.node || '') === (node || '') && (a.about || '') === (about || ''));
  if (alarm) return alarmTitle(alarm);
  return kind || node || about ? [kind, node, about].map(part => part && [name(part), ' ']) : t('All alarms');
}

/** @param {string} id */
async function end(id) {
  reportChange(await api('DELETE', '/v1/silences/{id}', { path: { id } }));
  toast(t('The silence has ended.'));
}

/**
 * @param {Schema<'Silence'>[]} all
 * @param {Schema<'Alarm'>[]} alarms
 * @param {() => Promise<void>} reload
 */
export const silenceList = (all, alarms, reload) => all.length > 0 && card(t('Silences'), h('ul', { class: 'silences' }, all.map(s => h('li', {},
  h('div', { class: 'alarm-body' },
    h('strong', {}, selected(s, alarms)),
    h('p', { class: 'alarm-facts' },
      h('span', {}, s.until ? tx('Until {when}', { when: time(s.until) }) : t('Until it is ended')),
      h('span', {}, tx('Set by {who}', { who: name(actorName(s.by)) })),
      s.note && h('q', {}, s.note))),
  may('operator') && button(t('End'), () => end(s.id).then(reload), { 'aria-label': t('End silence {id}', { id: s.id }) })))));
