// What other pages need to know about an alarm. An older node sends neither titles nor Chinese.
import { language } from '../lib/i18n.js';

// A quoted name is matched first, so that nothing in it is taken for a command.
const quotedOrCommand = /"(?:[^"\\]|\\.)*"| ?[(（]mqcluster [^)）]*[)）]/g;

/**
 * The text of an alarm without the commands in parentheses and the remedy of a problem, for which there are pages.
 * @param {Schema<'Alarm'>} alarm
 */
export function alarmText(alarm) {
  const text = language === 'zh' && (alarm.symptom_zh || alarm.text_zh) || alarm.symptom || alarm.text;
  return text.replace(quotedOrCommand, part => part.startsWith('"') ? part : '');
}

/** @param {Schema<'Alarm'>} alarm */
export const alarmTitle = alarm => language === 'zh' && alarm.title_zh || alarm.title || alarm.text;

/** @param {Schema<'Alarm'>} alarm */
export const needsAttention = alarm => alarm.level !== 'notice' && !alarm.acknowledged && !alarm.silenced;

/**
 * Returns the alarms with each cause directly before its effects.
 * @param {Schema<'Alarm'>[] | null | undefined} alarms
 */
export const causesFirst = alarms => (alarms ?? []).toSorted((a, b) => (a.order ?? 0) - (b.order ?? 0));
