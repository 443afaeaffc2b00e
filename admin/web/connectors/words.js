// What the dashboard calls the kinds and the states of connectors, and the server's reports on them.
import { h, name } from '../lib/dom.js';
import { chainOf } from '../lib/errors.js';
import { language } from '../lib/i18n.js';
import { t, tx } from './zh.js';

/** @typedef {Schema<'ConnectorState'>} Connector */

/** @type {Record<string, {title: string, purpose: string} | undefined>} */
export const kinds = {
  mqtt: { title: t('MQTT bridge'), purpose: t('Exchange messages with another MQTT broker, in one direction or both.') },
  postgres: { title: 'PostgreSQL', purpose: t('Write each message to a table, exactly once, with its values in columns.') },
  kafka: { title: 'Kafka', purpose: t('Produce a record for each message, keyed by its topic.') },
  webhook: { title: 'Webhook', purpose: t('Send messages to an HTTP server, a chat robot or InfluxDB.') },
};

/** @param {Connector} c */
export const kindTitle = c => kinds[c.kind]?.title ?? t('Unknown');

/** @type {(c: Connector) => Child} */
export function targetOf({ target, target_server: server = '', target_table: table, target_topic: topic }) {
  if (table) return tx('{server}, table {name}', { server: name(server), name: name(table) });
  return topic ? tx('{server}, topic {name}', { server: name(server), name: name(topic) }) : name(target);
}

/** @type {(c: Connector) => [Level, string]} */
export function stateOf(c) {
  switch (c.state) {
    case 'running': return c.problem ? ['warning', t('Running, with a problem')] : ['ok', t('Running')];
    case 'waiting': return ['warning', c.rejecting ? t('All messages rejected') : c.cause ? t('Cannot connect') : t('Cannot deliver')];
    case 'starting': return ['notice', t('Starting')];
    case 'paused': return ['notice', t('Paused')];
    default: return ['warning', c.state];
  }
}

/**
 * Text that is shown as the server or the target wrote it.
 * @param {string} text
 */
export const verbatim = text => h('samp', {}, text);

/** @param {string} text */
export const detail = text => h('span', { class: 'under' }, tx('Detail: {text}', { text: verbatim(text) }));

/** @typedef {import('../lib/errors.js').Coded} Coded */
/** @typedef {Record<string, ((args: Record<string, string>) => Child) | undefined>} Phrases by code */

/** @type {(phrases: Phrases, coded: Coded) => Child} */
const reword = (phrases, coded) => chainOf(coded).map(({ code, args }) => phrases[code]?.(args)).find(Boolean);

/** @param {Record<string, string>} args */
function badStatus({ status }) {
  if (['404', '405', '410'].includes(status)) return t('The server responds with status {status}: check the URL and the method.', { status });
  if (status === '429') return t('The server responds with status 429: it gets too many requests. Set a rate limit.');
  return t('The server responds with status {status}, and does not confirm the message.', { status });
}

const topicUnusable = () => t('The Kafka topic does not exist, or the user may not write to it.');

/** @param {Record<string, string>} args */
const columnMissing = ({ statement }) => tx('The table lacks a column. Add it in PostgreSQL: {statement}', { statement: verbatim(statement) });

/** @type {Phrases} */
const problems = {
  target_rejects_all: () => t('The target rejects every message.'),
  server_status: badStatus,
  server_body_unexpected: badStatus,
  oauth_refused: () => t('The OAuth server issues no token: check the client ID, the secret and the scopes.'),
  kafka_topic_unusable: topicUnusable,
  kafka_topic_read_only: topicUnusable,
  postgres_table_missing: () => t('The table does not exist, and cannot be created.'),
  postgres_column_missing: columnMissing,
  postgres_quality_missing: columnMissing,
  postgres_privilege_missing: () => t('The user lacks a privilege on the table.'),
  bridge_to_itself: () => t('The address belongs to this cluster. A bridge must connect to another broker.'),
  bridge_qos_unsupported: ({ qos }) => t('The other broker supports at most QoS {qos}.', { qos }),
  bridge_subscription_refused: ({ filter }) => tx('The other broker refuses the subscription to {filter}.', { filter: name(filter) }),
  bridge_subscription_ignored: ({ filter }) => tx('The other broker does not respond to the subscription to {filter}.', { filter: name(filter) }),
  bridge_qos_lowered: ({ qos, filter }) => tx('The other broker grants only QoS {qos} for {filter}.', { qos, filter: name(filter) }),
  bridge_qos2_ignored: () => t('The other broker may not support QoS 2.'),
};

/**
 * One sentence that says why a connector does not work.
 * @param {{problem_code?: Coded, cause?: string, cause_zh?: string}} report
 * @returns {Child}
 */
export function causeOf({ problem_code: coded, cause, cause_zh: chinese }) {
  if (cause) return language === 'zh' ? `${chinese}。` : `${cause[0].toUpperCase()}${cause.slice(1)}.`;
  return reword(problems, coded) ?? t('The target reports an error.');
}

/** @type {Phrases} */
const findings = {
  found_broker: ({ version }) => t('The login with MQTT {version} worked.', { version }),
  found_postgres: ({ version }) => t('The login to PostgreSQL {version} worked.', { version: version.split(' ')[0] }),
  found_topic_and_sent: () => t('The login worked, and the message was sent to the Kafka topic.'),
  found_topic: () => t('The login worked, and the Kafka topic exists.'),
  found_server: () => t('The server can be reached. No request was sent, so the path and the login are not checked.'),
  found_proxy: () => t('The proxy can be reached. No request was sent, so the server is not checked.'),
  found_response: ({ status }) => t('The message was sent, and the server responded with status {status}.', { status }),
  found_no_table: () => t('The table does not exist yet, and will be created.'),
  found_table: () => t('The table exists, and fits the columns.'),
  found_unlogged_table: () => t('The table is unlogged, so it would lose its rows in a crash.'),
  found_rolled_back: () => t('Everything was rolled back, so the database is unchanged.'),
  found_row_written: () => t('A test row was written and rolled back.'),
  found_row_rejected: () => t('The table rejected a test row without values. Try again with a message.'),
  found_compression_unchecked: ({ compression }) =>
    t('Whether Kafka accepts the compression {compression} is not checked. Azure Event Hubs needs the compression None.', { compression }),
  ...problems,
};

/**
 * What a dry run has found, as sentences.
 * @param {Schema<'ConnectorTrial'>} trial
 * @returns {Child[]}
 */
export function findingsOf({ found, found_codes: codes }) {
  const all = (codes ?? []).map(coded => reword(findings, coded));
  return all.length && all.every(Boolean) ? all.map(words => [words, ' ']) : found ? [verbatim(found)] : [];
}

const timeUnreadable = () => t('The time cannot be read. Set its format in the options of the field.');

/** @type {Phrases} */
const unreadables = {
  value_missing: () => t('The value is missing.'),
  value_not_number: () => t('It is not a number.'),
  value_not_whole: () => t('It is not a whole number.'),
  value_not_boolean: () => t('It is not a boolean.'),
  value_not_json: () => t('The payload is not JSON.'),
  value_not_utf8: () => t('It is not UTF-8.'),
  value_out_of_range: () => t('It is out of range.'),
  value_comma_ambiguous: () => t('The comma is ambiguous. Choose the decimal separator in the options of the field.'),
  value_not_time: timeUnreadable,
  value_not_in_format: timeUnreadable,
  value_without_offset: () => t('The time has no offset. Set its time zone in the options of the field.'),
  value_unit_unclear: () => t('The unit of the time is unclear. Choose it in the options of the field.'),
  value_time_implausible: () => t('The time is before 2001, or over a year ahead. Check the clock of the device.'),
  value_not_iterable: () => t('The payload has no array or object at that path.'),
};

/**
 * Why a mapping could not read a value.
 * @type {(value: Schema<'ConnectorUnreadable'>) => Child}
 */
export const unreadableReason = ({ reason, reason_code: coded }) => reword(unreadables, coded) ?? verbatim(reason);

/**
 * Why a message was rejected. The text before the reason of a mapping has the field and its value.
 * @type {(reason: string, coded: Coded) => Child}
 */
export function rejectionReason(reason, coded) {
  const { before = '', after = '', status, text } = coded?.args ?? {};
  if (coded?.code === 'server_status' && !before) return tx('The server responded: {answer}', { answer: verbatim([status, text].join(' ') + after) });
  const words = reword(unreadables, coded);
  return words ? [verbatim(before), ' ', words] : verbatim(reason);
}
