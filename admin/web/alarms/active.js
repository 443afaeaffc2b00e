// The active alarms and the silences.
import { deviceLink } from '../devices/link.js';
import { api, isAbort, messageOf, poll } from '../lib/api.js';
import { dialog, reportChange, toast } from '../lib/dialog.js';
import { button, chip, empty, failed, fill, h, heading, link, loading, name, notice, patch } from '../lib/dom.js';
import { field, input, valueOf } from '../lib/form.js';
import { time } from '../lib/format.js';
import { href } from '../lib/router.js';
import { may } from '../lib/state.js';
import { relatedPage, runbookLink } from './links.js';
import { acknowledgement, describe, levelMark, levelOf } from './parts.js';
import { silenceAlarm, silenceAll, silenceDevice, silenceList } from './silences.js';
import { alarmTitle, causesFirst } from './text.js';
import { t, tn, tx } from './zh.js';

/**
 * @param {HTMLElement} box
 * @param {Page} page
 */
export function show(box, page) {
  const warning = h('div', { role: 'status', class: 'refresh-warning' }), body = h('div', { class: 'stack' }, loading());
  const linked = page.query.get('id'); // A chat message or the overview links to one alarm.
  let asked = 0, shown = 0;
  const load = async () => {
    const turn = ++asked;
    try {
      const list = await api('GET', '/v1/alarms', { signal: page.signal });
      if (turn < shown) return; // a later request, made after a change, has overtaken this one
      const isFirst = !shown;
      shown = turn;
      fill(warning);
      patch(body, sections(list, linked, load));
      if (isFirst) body.querySelector('[aria-current]')?.scrollIntoView({ block: 'center' });
    } catch (error) {
      if (isAbort(error)) return;
      if (shown) patch(warning, notice('warning', t('The alarms could not be refreshed: {error}', { error: messageOf(error) })));
      else patch(body, failed(error, load));
    }
  };
  fill(box,
    heading(t('Active alarms'), t('Each alarm says what is wrong and what to do. It ends automatically when its cause is gone.'),
      may('operator') && button(t('Silence a device…'), () => silenceDevice().then(load)),
      may('operator') && button(t('Silence all…'), () => silenceAll().then(load))),
    warning, body);
  poll(page.signal, 2000, load);
}

/**
 * @param {Schema<'AlarmList'>} list
 * @param {string | null} linked the ID of the alarm to highlight
 * @param {() => Promise<void>} reload
 */
function sections(list, linked, reload) {
  const all = causesFirst(list.items), silenced = all.filter(a => a.silenced);
  const open = all.filter(a => !a.acknowledged && !a.silenced), acknowledged = all.filter(a => a.acknowledged && !a.silenced);
  /** @param {Schema<'Alarm'>} a an alarm, whose cause is the nearest one of that kind before it */
  const causeOf = a => all.slice(0, all.indexOf(a)).findLast(cause => cause.kind === a.caused_by);
  /** @param {Schema<'Alarm'>[]} alarms */
  const items = alarms => h('ul', { class: 'alarm-list' }, alarms.map(a => item(a, causeOf(a), a.id === linked, reload)));
  return [
    linked && !all.some(a => a.id === linked) && notice('notice', tx('Alarm {id} is no longer active. {link}', {
      id: name(linked), link: link(href('alarms/history'), t('Alarm history')),
    })),
    !list.webhooks?.length && !list.cluster_webhook && notice('notice', tx('Nobody is notified of alarms. {link}', {
      link: link(href('alarms/notifications'), t('Set up notifications')),
    })),
    h('section', { class: 'stack open-alarms' },
      open.length ? [h('h2', {}, tn(open.length, '{n} unacknowledged alarm', '{n} unacknowledged alarms')), items(open)]
        : empty(all.length ? t('All alarms are acknowledged or silenced') : t('No active alarms'),
          tx('Earlier alarms are in the {history}.', { history: link(href('alarms/history'), t('alarm history')) }))),
    acknowledged.length > 0 && h('section', { class: 'stack acknowledged-alarms' },
      h('h2', {}, tn(acknowledged.length, '{n} acknowledged alarm', '{n} acknowledged alarms')), items(acknowledged)),
    silenced.length > 0 && h('section', { class: 'stack silenced-alarms' },
      h('h2', {}, tn(silenced.length, '{n} silenced alarm', '{n} silenced alarms')), items(silenced)),
    silenceList(list.silences ?? [], all, reload),
  ];
}

/**
 * @param {Schema<'Alarm'>} alarm
 * @param {Schema<'Alarm'> | undefined} cause
 * @param {boolean} isLinked
 * @param {() => Promise<void>} reload
 */
function item(alarm, cause, isLinked, reload) {
  const { id, acknowledged: ack, devices, topics, silenced } = alarm, more = (alarm.count ?? 0) - ((devices ?? topics)?.length ?? 0);
  return h('li', { class: `card alarm ${ack || silenced ? 'quiet' : levelOf(alarm)} ${cause ? 'effect' : ''}`, 'data-kind': alarm.kind, 'aria-current': isLinked && 'true' },
    h('div', { class: 'alarm-body' },
      h('div', { class: 'alarm-head' }, levelMark(alarm), h('h3', {}, alarmTitle(alarm)), alarm.clearing && chip(t('No longer observed'))),
      cause && h('p', { class: 'alarm-cause' }, t('Probable cause: {title}', { title: alarmTitle(cause) })),
      h('p', {}, describe(alarm)),
      devices && h('p', { class: 'alarm-devices' },
        devices.map(client => deviceLink(client, 'timeline')), more > 0 && h('span', {}, tn(more, 'and {n} more device', 'and {n} more devices'))),
      topics && h('p', { class: 'alarm-devices' },
        topics.map(topic => link(href('topics', { topic }), name(topic))), more > 0 && h('span', {}, tn(more, 'and {n} more topic', 'and {n} more topics'))),
      ack && h('p', { class: 'alarm-ack' }, acknowledgement(ack), ack.note && h('q', {}, ack.note)),
      h('p', { class: 'alarm-facts' },
        alarm.since && h('span', {}, tx('Since {when}', { when: time(alarm.since) })),
        id ? h('span', {}, t('Alarm {id}', { id })) : !silenced && h('span', {}, t('Not recorded yet')),
        relatedPage(alarm), runbookLink(alarm))),
    id && may('operator') && h('div', { class: 'buttons' },
      ack ? button(t('Withdraw'), () => withdraw(id).then(reload), { 'aria-label': t('Withdraw the acknowledgement of alarm {id}', { id }) })
        : button(t('Acknowledge…'), () => acknowledge(id, alarmTitle(alarm)).then(reload), { 'aria-label': t('Acknowledge alarm {id}', { id }) }),
      !silenced && button(t('Silence…'), () => silenceAlarm(alarm).then(reload), { 'aria-label': t('Silence alarm {id}', { id }) })));
}

/**
 * @param {string} id
 * @param {string} title
 */
async function acknowledge(id, title) {
  const change = await dialog(t('Acknowledge alarm {id}', { id }), [
    h('p', {}, h('strong', {}, title)),
    h('p', {}, t('The alarm stays active, but no longer counts as needing attention. If it gets worse, it must be acknowledged again.')),
    field(t('Note (optional)'), input('note', { maxlength: 500 }), t('Your colleagues see the note together with your name.')),
  ], {
    label: t('Acknowledge'),
    run: data => api('POST', '/v1/alarms/{id}/ack', { path: { id }, body: { note: valueOf(data, 'note') } }),
  });
  if (change) reportChange(change);
}

/** @param {string} id */
async function withdraw(id) {
  reportChange(await api('DELETE', '/v1/alarms/{id}/ack', { path: { id } }));
  toast(t('Alarm {id} is no longer acknowledged.', { id }));
}
