// The state of the site in one line.
import { needsAttention } from '../alarms/text.js';
import { t, tn } from './zh.js';

/** @param {Schema<'DeviceCounts'> | null} devices */
export const isEmpty = devices => devices !== null && devices.online + devices.offline === 0;

/** @type {Record<string, {level: Level, title: string, detail: string} | undefined>} */
const withoutQuorum = {
  lost: { level: 'critical', title: t('The cluster has no quorum'), detail: t('This node cannot serve clients until it reaches a majority of the voters.') },
  electing: { level: 'warning', title: t('The cluster is electing a leader'), detail: t('This usually takes a few seconds.') },
  cut_off: { level: 'critical', title: t('This node is cut off from the leader'), detail: t('Open the dashboard of another node.') },
  removed: { level: 'critical', title: t('This node is no longer a member'), detail: t('Open the dashboard of another node.') },
};

/** @param {Schema<'DeviceCounts'> | null} devices */
function aboutDevices(devices) {
  if (!devices) return '';
  const { online, offline, flapping, overdue, asleep } = devices, missing = offline - asleep - overdue;
  if (isEmpty(devices)) return t('No device has connected yet.');
  return [
    !offline && tn(online, 'The only device is online.', 'All {n} devices are online.'),
    overdue && tn(overdue, '{n} device is overdue.', '{n} devices are overdue.'),
    missing && tn(missing, '{n} device is offline.', '{n} devices are offline.'),
    asleep && tn(asleep, '{n} device is asleep.', '{n} devices are asleep.'),
    flapping && tn(flapping, '{n} device keeps losing its connection.', '{n} devices keep losing their connections.'),
  ].filter(Boolean).join(' ');
}

/**
 * Offline devices alone are no warning: many sleep between their readings. The alarm for devices
 * that stay offline covers those that should not.
 * @param {Schema<'Overview'>} overview
 * @param {Schema<'DeviceCounts'> | null} devices
 * @param {boolean} connected whether the overview is current
 * @returns {{level: Level, title: string, detail: string}}
 */
export function verdict(overview, devices, connected) {
  if (!connected) return { level: 'off', title: t('Status unknown'), detail: t('This node is not responding. Open the dashboard of another node.') };
  const fault = withoutQuorum[overview.health.quorum];
  if (fault) return fault;

  const all = overview.alarms ?? [], alarms = all.filter(needsAttention), detail = aboutDevices(devices);
  if (alarms.length) {
    return { level: alarms.some(a => a.level === 'critical') ? 'critical' : 'warning', title: tn(alarms.length, '{n} alarm needs attention', '{n} alarms need attention'), detail };
  }
  const known = all.filter(a => a.level !== 'notice');
  if (known.length) {
    const title = known.every(a => a.acknowledged) ? tn(known.length, '{n} acknowledged alarm is still active', '{n} acknowledged alarms are still active')
      : tn(known.length, '{n} silenced alarm is still active', '{n} silenced or acknowledged alarms are still active');
    return { level: 'notice', title, detail };
  }
  if (isEmpty(devices)) return { level: 'ok', title: t('The cluster is ready for devices'), detail };
  if (devices && devices.offline === devices.asleep && !devices.flapping) return { level: 'ok', title: t('Everything is running normally'), detail };
  return { level: devices ? 'notice' : 'ok', title: t('The cluster is healthy'), detail };
}
