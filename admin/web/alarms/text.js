// What other pages need to know about an alarm.
import { language } from '../lib/i18n.js';

// A quoted name is matched first, so that nothing in it is taken for a command.
const quotedOrCommand = /"(?:[^"\\]|\\.)*"|“[^”]*”| ?[(（]mqcluster [^)）]*[)）]/g;

/**
 * The text of an alarm without the commands in parentheses and the remedy of a problem, for which there are pages.
 * @param {Schema<'Alarm'>} alarm
 */
export function alarmText(alarm) {
  const text = alarm.reason && alarmSymptom(alarm) || language === 'zh' && alarm.text_zh || alarm.text;
  return text.replace(quotedOrCommand, part => /^["“]/.test(part) ? part : '');
}

/**
 * The sentence that names the devices or topics of an alarm, if the node sends one.
 * @param {Schema<'Alarm'>} alarm
 */
export const alarmSymptom = alarm => language === 'zh' && alarm.symptom_zh || alarm.symptom;

/** @param {Schema<'Alarm'>} alarm */
export const alarmTitle = alarm => language === 'zh' && alarm.title_zh || alarm.title || alarm.text;

/** @param {Schema<'Alarm'>} alarm */
export const needsAttention = alarm => alarm.level !== 'notice' && !alarm.acknowledged && !alarm.silenced;

/**
 * Returns the alarms with each cause directly before its effects.
 * @param {Schema<'Alarm'>[] | null | undefined} alarms
 */
export const causesFirst = alarms => (alarms ?? []).toSorted((a, b) => (a.order ?? 0) - (b.order ?? 0));
