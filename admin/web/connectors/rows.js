// The parts of a connector's form that are lists: a bridge's topics, the fields of a mapping, and a webhook's headers.
import { button, h } from '../lib/dom.js';
import { field, input, select, uniqueId } from '../lib/form.js';
import { requiredValue, watchValue } from './controls.js';
import { setValue, stored, valueAt } from './definition.js';
import { t } from './zh.js';

/** @typedef {import('./controls.js').Control} Control */
/** @typedef {import('./controls.js').Draft} Draft */
/** @typedef {import('./controls.js').Part} Part */
/** @typedef {import('./definition.js').Values} Values */

/**
 * Rows that the user can add and remove.
 * @template I, R
 * @param {string} name
 * @param {string} addLabel
 * @param {(I | undefined)[]} items undefined stands for an empty row
 * @param {(item?: I) => {cells: Child, below?: Child, read: (draft: Draft) => R | null}} createRow read returns null for an empty row
 */
function rowList(name, addLabel, items, createRow) {
  /** @type {Set<(draft: Draft) => R | null>} */
  const readers = new Set();
  const rows = h('div', { class: 'controls' });
  const adder = button(addLabel, () => {
    add().querySelector('input')?.focus();
    edited();
  });
  const edited = () => rows.dispatchEvent(new Event('input', { bubbles: true }));
  /** @param {I} [item] */
  function add(item) {
    const { cells, below, read } = createRow(item);
    const row = h('div', { class: 'row' }, h('div', { class: 'cells' }, cells, button(t('Remove'), () => {
      readers.delete(read);
      row.remove();
      adder.focus();
      edited();
    })), below);
    readers.add(read);
    return rows.appendChild(row);
  }
  for (const item of items) add(item);
  return {
    element: h('div', { class: 'rows', 'data-name': name }, rows, adder),
    read: (/** @type {Draft} */ draft) => [...readers].map(read => read(draft)).filter(value => value !== null),
  };
}

/** @type {(draft: Draft, names: Set<string>, name: string, at: Control) => void} */
function checkUnique(draft, names, name, at) {
  if (name && names.has(name)) draft.mistakes.push({ at, words: t('This name is used twice.') });
  names.add(name);
}

/**
 * A line of mqtt.topics: PATTERN DIRECTION QOS [LOCAL REMOTE].
 * @param {string} [line]
 */
function topicRow(line) {
  const words = line?.match(/"[^"]*"|[^ \t\n\f\r]+/g)?.map(word => word.replaceAll('"', '')) ?? ['', 'out', '1'];
  const pattern = input('topic.pattern', { value: words[0], placeholder: 'plant/#', class: 'mono' });
  const direction = select('topic.direction', [['out', t('To the other broker')], ['in', t('From the other broker')], ['both', t('Both ways')]], words[1]);
  const qos = select('topic.qos', [['0', '0'], ['1', '1'], ['2', '2']], words[2]);
  const local = input('topic.local', { value: words[3], class: 'mono' }), remote = input('topic.remote', { value: words[4], class: 'mono' });
  const changes = [pattern, direction, qos, local, remote].map(watchValue);
  return {
    cells: [field(t('Topic filter'), pattern), field(t('Direction'), direction), field('QoS', qos), field(t('Prefix here'), local), field(t('Prefix there'), remote)],
    /** @param {Draft} draft */
    read(draft) {
      if (line && !changes.some(changed => changed())) return line;
      if (!(pattern.value + local.value + remote.value).trim()) return null;
      const [filter, here, there] = [pattern, local, remote].map(control => {
        if (control.value.includes('"')) draft.mistakes.push({ at: control, words: t('A bridge cannot forward topics with double quotes.') });
        return `"${control.value.trim()}"`;
      });
      return `${filter} ${direction.value} ${qos.value} ${here} ${there}`;
    },
  };
}

/** @type {(values: Values) => Part} */
export function bridgeTopics(values) {
  const path = 'mqtt.topics', { element, read } = rowList(path, t('Add a topic'), valueAt(values, path) ?? [undefined], topicRow);
  return {
    element, paths: [path],
    write(draft) {
      const lines = read(draft);
      if (!lines.length) draft.mistakes.push({ at: element, words: t('Enter at least one topic filter.'), missing: true });
      setValue(draft.values, path, lines);
    },
  };
}

const fieldTypes = [
  ['float', t('Number')], ['int', t('Whole number')], ['decimal', t('Exact decimal')], ['bool', t('Boolean')],
  ['string', t('Text')], ['time', t('Time')], ['json', 'JSON'], ['bytes', t('Bytes')],
];

/**
 * The keys of a field that say how to read its value.
 * @param {Values} present
 */
function fieldOptions(present) {
  const automatic = ['', t('Automatic')];
  const controls = {
    required: select('field.required', [['', t('Reject if unreadable')], ['true', t('Reject the message')], ['false', t('Write null')]], String(present.required)),
    decimal: select('field.decimal', [automatic, ['.', '21.5'], [',', '21,5']], present.decimal),
    unit: select('field.unit', [automatic, ...['s', 'ms', 'us', 'ns'].map(unit => [unit, unit])], present.unit?.replace('µ', 'u')),
    format: input('field.format', { value: present.format, placeholder: '02.01.2006 15:04:05' }),
    zone: input('field.zone', { value: present.zone, placeholder: 'Asia/Shanghai' }),
  };
  const element = h('details', { open: Object.keys(controls).some(key => key in present) }, h('summary', {}, t('Options')),
    h('div', { class: 'options' },
      field(t('If missing or unreadable'), controls.required), field(t('Decimal separator'), controls.decimal),
      field(t('Unit of an epoch time'), controls.unit), field(t('Time format'), controls.format), field(t('Time zone'), controls.zone)));
  return { element, controls };
}

/**
 * @param {Values} values
 * @param {string} nameLabel what the target calls a field
 * @param {string} addLabel
 * @param {string} untypedLabel what becomes of a field without a type
 * @returns {Part}
 */
export function mappedFields(values, nameLabel, addLabel, untypedLabel = t('Automatic')) {
  const path = 'map.fields', suggestions = uniqueId(), names = new Set();
  /** @param {[string, Values]} [entry] */
  const createRow = ([initialName, present] = ['', {}]) => {
    const name = input('field.name', { value: initialName, class: 'mono' }), renamed = watchValue(name);
    const how = select('field.how', [['from', t('Source')], ['expr', t('Expression')]], present.expr ? 'expr' : 'from');
    const source = input('field.source', { value: present.expr ?? present.from, class: 'mono', list: suggestions, placeholder: 'payload.temperature' });
    const type = select('field.type', [['', untypedLabel], ...fieldTypes], present.type), options = fieldOptions(present);
    const keys = Object.entries({ type, ...options.controls }).map(([key, control]) => ({ key, control, changed: watchValue(control) }));
    const sourceChanges = [how, source].map(watchValue);
    return {
      cells: [field(nameLabel, name), field(t('Read from'), how), field(t('Source or expression'), source), field(t('Type'), type)],
      below: options.element,
      /** @type {(draft: Draft) => [string, Values] | null} */
      read(draft) {
        if (!(name.value + source.value).trim()) return null;
        const next = { ...present }, newName = requiredValue(draft, name), text = requiredValue(draft, source);
        checkUnique(draft, names, newName, name);
        if (sourceChanges.some(changed => changed())) {
          for (const key of ['from', 'expr']) setValue(next, key, key === how.value ? text : undefined);
        }
        for (const { key, control, changed } of keys) {
          if (changed()) setValue(next, key, key === 'required' && control.value ? control.value === 'true' : control.value.trim());
        }
        return [renamed() ? newName : initialName, next];
      },
    };
  };
  const { element, read } = rowList(path, addLabel, [...valueAt(values, path) ?? []], createRow);
  element.append(h('datalist', { id: suggestions }, ['payload', 'topic', 'topic.2', 'client', 'received', 'item', 'key'].map(value => h('option', { value }))));
  return {
    element, paths: [path],
    write(draft) {
      names.clear();
      setValue(draft.values, path, new Map(read(draft)));
    },
  };
}

/**
 * The values of all headers but Content-Type are secrets.
 * @type {(values: Values) => Part}
 */
export function webhookHeaders(values) {
  const paths = ['webhook.headers', 'webhook.header_files'], names = new Set();
  /** @param {[string, string]} [entry] */
  const createRow = ([initialName, present] = ['', '']) => {
    const name = input('header.name', { value: initialName, placeholder: 'X-Api-Key' }), isStored = present === stored;
    const value = input('header.value', isStored ? { placeholder: t('Stored. Leave blank to keep it.'), 'data-stored': true } : { value: present });
    return {
      cells: [field(t('Header'), name), field(t('Value'), value)],
      /** @type {(draft: Draft) => [string, string] | null} */
      read(draft) {
        if (!(name.value + value.value).trim()) return null;
        const newName = requiredValue(draft, name);
        checkUnique(draft, names, newName.toLowerCase(), name);
        return [newName, isStored && !value.value && newName === initialName ? stored : requiredValue(draft, value)];
      },
    };
  };
  const { element, read } = rowList(paths[0], t('Add a header'), paths.flatMap(path => Object.entries(valueAt(values, path) ?? {})), createRow);
  return {
    element, paths,
    write(draft) {
      const plain = new Map(), secrets = new Map();
      names.clear();
      for (const [i, [name, value]] of read(draft).entries()) {
        if (name.toLowerCase() === 'content-type') plain.set(name, value);
        else if (value === stored) secrets.set(name, stored);
        else {
          const file = `header-${i + 1}`;
          secrets.set(name, file);
          draft.files[file] = value;
        }
      }
      setValue(draft.values, paths[0], plain);
      setValue(draft.values, paths[1], secrets);
    },
  };
}
