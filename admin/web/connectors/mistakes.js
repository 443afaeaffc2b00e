// Shows what is wrong with a connector's form, at the field that is at fault.
import { ApiError, messageOf } from '../lib/api.js';
import { h } from '../lib/dom.js';
import { chainOf } from '../lib/errors.js';
import { uniqueId } from '../lib/form.js';
import { detail } from './words.js';
import { t } from './zh.js';

/** @typedef {import('./controls.js').Mistake} Mistake */

export const nameTaken = t('A connector with this name already exists. Choose another name, or edit that connector.');

const filterRule = t('A topic filter is not valid. + and # must each fill a whole level, # must come last, and $share and $history are not allowed.');

/**
 * The server checks a definition, and names the first fault. Each row has codes of such faults, the name of the control at
 * fault (* is the kind of connector), and the words for it. If an error and its reason both have a row, the first counts.
 * @type {[codes: string[], control: string, words: string, withDetail?: boolean][]}
 */
const refusals = [
  [['connector_name_invalid'], 'name', t('Use up to 64 letters, digits, dots, dashes and underscores, beginning with a letter or a digit.')],
  [['connector_kind_changed', 'connector_since_changed'], 'name', nameTaken],
  [['bridge_prefix_invalid'], 'mqtt.topics', t('A prefix must not contain + or #.')],
  [['bridge_prefix_reserved'], 'mqtt.topics', t('These topics are reserved in this cluster. Give them a prefix here, such as office/.')],
  [['bridge_topic_invalid'], 'mqtt.topics', filterRule],
  [['bridge_loop'], 'mqtt.topics', t('Together with another bridge, this would create a loop. Put both directions in one bridge.')],
  [['connector_filter_invalid', 'connector_filter_shared', 'connector_filter_replay'], 'from', filterRule],
  [['connector_filter_limit'], 'from', t('There are too many filters. Use wildcards, or a second connector.')],
  [['connector_qos0_uncovered', 'connector_needs_qos0'], 'from', t('The key qos0 does not fit these filters. Change it with Edit as YAML.')],
  [['connector_needs_births'], 'from', t('Sparkplug B also needs the birth messages. Add a filter for NBIRTH or DBIRTH.')],
  [['connector_since_sparkplug'], 'since', t('A connector that decodes Sparkplug B cannot start in the past.')],
  [['connector_since_invalid'], 'since', t('Enter a duration such as 7d, a time such as 2026-12-24T09:00:00Z, or earliest.')],
  [['connector_max_messages_invalid'], 'queue.max_messages', t('Enter a whole number of at least 2.')],
  [['connector_max_bytes_invalid'], 'queue.max_bytes', t('Enter a size of at least 1KiB, such as 500MiB or 2GiB.')],
  [['connector_rate_invalid'], '*.rate', t('Enter 1 to 999999 per second, minute or hour, such as 100/s, 20/m or 75/h.')],

  [['bridge_address_invalid'], 'mqtt.address', t('Enter an address such as tls://HOST:8883, wss://HOST/mqtt or tcp://HOST:1883, without a user or a query.')],
  [['bridge_client_id_taken'], 'mqtt.client_id', t('Another bridge uses this client ID at the same broker.')],
  [['postgres_url_invalid'], 'postgres.server', t('Enter only the host and the port, such as db.example.org:5432.')],
  [['postgres_ca_missing'], 'postgres.server', t('To verify only the CA, provide the CA certificate of the server. Otherwise verify the name too.')],
  [['postgres_table_invalid'], 'postgres.table', t('Enter table or schema.table, each at most 63 bytes long.')],
  [['kafka_brokers_invalid'], 'kafka.brokers', t('Enter each broker as HOST:PORT, on a line of its own.')],
  [['kafka_topic_invalid'], 'kafka.topic', t('Kafka allows only letters, digits, dots, dashes and underscores.')],
  [['webhook_url_invalid', 'webhook_url_has_login'], 'webhook.url', t('Enter a URL that begins with https:// or http://, without a user or a password.')],
  [['webhook_path_not_stored'], 'webhook.url', t('No path is stored. Enter the whole URL.')],
  [['influx_precision_set'], 'webhook.url', t('Times are written in nanoseconds. Remove precision from the URL.')],
  [['webhook_timeout_invalid', 'connector_duration_invalid'], 'webhook.timeout', t('Enter a duration of at most one minute, such as 10s.')],
  [['webhook_batch_invalid'], 'webhook.batch', t('Enter a number from 1 to 5000.')],
  [['webhook_parallel_invalid'], 'webhook.parallel', t('Enter a number from 1 to 256.')],
  [['webhook_format_unfit'], 'webhook.format', t('An unchanged payload cannot have fields or be sent in a batch. Choose JSON.')],
  [['influx_tag_invalid'], 'webhook.influx.tags', t('Each tag must be one of the fields, other than time, and be listed once.')],
  [['influx_field_missing'], 'map.fields', t('InfluxDB needs a field that is neither a tag nor the time.')],
  [['influx_name_invalid'], 'map.fields', t('In InfluxDB, a name cannot contain backslashes or quotes, or begin with #.')],
  [['webhook_body_invalid'], 'webhook.body', t('The template is not valid.'), true],
  [['webhook_header_name_invalid'], 'webhook.headers', t('The name of a header can have only letters, digits and dashes.')],
  [['webhook_header_reserved', 'webhook_header_of_login'], 'webhook.headers', t('The connector or its login sets one of these headers itself. Remove it.'), true],
  [['webhook_header_value_invalid', 'webhook_media_type_invalid'], 'webhook.headers', t('The value of a header is not valid.'), true],

  [['connector_user_missing'], '*.user', t('A password needs a user.')],
  [['connector_token_url_invalid'], '*.oauth.token_url', t('Enter a URL that begins with https:// or http://, without a user or a password.')],
  [['connector_certificates_unused'], '*.ca', t('Certificates need an encrypted connection. Turn on TLS, or remove them.')],
  [['connector_ca_invalid'], '*.ca', t('This is not a certificate in PEM format.')],
  [['connector_key_pair_incomplete'], '*.cert', t('A client certificate and its private key are needed together.')],
  [['connector_key_pair_invalid'], '*.cert', t('Enter a certificate and its own private key, both in PEM format. The key must not be encrypted.')],

  [['postgres_columns_and_map'], 'map.fields', t('This connector has the key postgres.columns, which cannot be combined with these columns. Change it with Edit as YAML.')],
  [['map_fields_missing'], 'map.fields', t('Add at least one field.')],
  [['map_each_sparkplug'], 'map.each', t('Sparkplug B already gives one row for each metric. Leave this empty.')],
  [['map_each_invalid', 'map_each_not_payload'], 'map.each', t('Enter the path of an array or an object in the payload, such as payload.readings.')],
  [['map_each_missing'], 'map.each', t('To use item, index or key, say which array or object gives the rows.')],
  [['map_when_invalid'], 'map.when', t('This is not a valid condition. Enter a comparison, such as payload.temperature > 80.'), true],
  [['postgres_field_reserved'], 'map.fields', t('The connector uses the columns source and at itself. Choose another name.')],
  [['postgres_field_too_long', 'map_name_invalid'], 'map.fields', t('The name is too long, or has a control character.')],
  [['map_source_invalid'], 'map.fields', t('This is not a source. Enter one such as payload.temperature, payload["Motor Speed"], topic.2 or client.')],
  [['zone_unknown', 'map_zone_missing', 'map_format_has_zone_name'], 'map.fields', t('Enter a time zone such as Asia/Shanghai, UTC or +08:00.')],
  [['map_unit_and_format'], 'map.fields', t('A time can have a unit or a format, but not both.')],
  [['map_not_time'], 'map.fields', t('A format and a time zone need the type Time.')],
  [['map_format_without_date', 'map_format_without_pm'], 'map.fields', t('Write the time 2 January 2006, 15:04:05 as the device would, such as 02.01.2006 15:04:05.')],
  [['map_field_invalid'], 'map.fields', t('The expression is not valid.'), true],

  [['sample_topic_invalid'], 'sample.topic', t('Enter a topic without + or #.')],
  [['sample_not_matched'], 'sample.topic', t('No topic filter of the connector matches this topic.')],
  [['sample_not_published'], 'sample.topic', t('No message is known for these filters, and none was published meanwhile. Enter one.')],
];

/**
 * Finds the row of the field that an error names, or else the control with the name.
 * @type {(form: HTMLFormElement, name: string, fieldName?: string) => Element | null}
 */
function culprit(form, name, fieldName) {
  const row = [...form.querySelectorAll('input')].find(e => e.name === 'field.name' && e.value.trim() === fieldName)?.closest('.row');
  return row ?? form.querySelector(`[name="${name}"], [data-name="${name}"]`);
}

/**
 * Turns the server's refusal of a definition into mistakes.
 * @param {HTMLFormElement} form
 * @param {string} kind
 * @param {unknown} error
 * @returns {Mistake[]}
 */
export function mistakesOf(form, kind, error) {
  const message = messageOf(error), chain = error instanceof ApiError ? chainOf(error) : [];
  if (chain.some(e => e.code === 'connector_address_changed')) {
    const words = t('Enter this again. A stored secret is never sent to a changed address.');
    const kept = [...form.querySelectorAll('input, textarea')].filter(e => e instanceof HTMLElement && !e.closest('[hidden]') && 'value' in e
      && (e.hasAttribute('data-stored') ? !e.value : e.getAttribute('name') === 'webhook.url' && String(e.value).endsWith('(stored)')));
    return kept.length ? kept.map(at => ({ at, words })) : [{ words: t('The address has changed, so each (stored) must be replaced with the secret.') }];
  }
  const [, name, words, withDetail] = refusals.find(([codes]) => chain.some(e => codes.includes(e.code))) ?? [];
  const at = name ? culprit(form, name.replace('*', kind), chain.find(e => e.args.field)?.args.field) : null;
  if (error instanceof ApiError && at && !at.closest('[hidden]')) {
    // The place of the mistake is in a file that the user has not seen.
    const text = chain.findLast(e => e.code === 'at_line' || e.code === 'at_key')?.args.reason ?? error.detail.slice(error.args.before?.length ?? 0);
    return [{ at, words: [words, withDetail && detail(text)] }];
  }
  // A Chinese message needs no introduction. Both keep their line number, for the YAML view.
  if (/^\p{Script=Han}/u.test(message)) return [{ words: message }];
  return [{ words: [t('The definition was not accepted.'), detail(message)] }];
}

/** @param {Element} within */
export function clearMistakes(within) {
  for (const e of within.querySelectorAll('.mistake')) e.remove();
  for (const e of within.querySelectorAll('[aria-invalid]')) {
    e.removeAttribute('aria-invalid');
    e.removeAttribute('aria-errormessage');
  }
}

/**
 * Shows mistakes, and moves to the first.
 * @param {Mistake[]} mistakes
 * @param {Element} elsewhere gets those that concern no field
 */
export function showMistakes(mistakes, elsewhere) {
  const notes = mistakes.map(({ at, words }) => {
    const note = h('p', { class: 'fail mistake', role: 'alert', id: uniqueId() }, words);
    (at?.closest('.row') ?? at?.closest('.field') ?? at ?? elsewhere).append(note);
    if (at?.hasAttribute('name')) {
      at.setAttribute('aria-invalid', 'true');
      at.setAttribute('aria-errormessage', note.id);
    }
    const fold = note.closest('details');
    if (fold) fold.open = true;
    return note;
  });
  const first = mistakes[0]?.at;
  if (first instanceof HTMLElement) first.focus({ preventScroll: true });
  notes[0]?.scrollIntoView({ block: 'center' });
}
