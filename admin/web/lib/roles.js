// Choosing the roles of MQTT users. Any name is a valid role, so only a comparison with the others reveals a typo.
import { api, messageOf } from './api.js';
import { button, fill, h, name as nameOf, notice } from './dom.js';
import { checkbox, field, input } from './form.js';
import { compare, count, listOf } from './format.js';
import { t, tn, tx } from './zh.js';

/** @typedef {Schema<'RoleUsage'>} RoleUsage */

const rolesOffered = 12;
const separators = /[,，、]/;

/** @param {string} list */
export const splitRoles = list => [...new Set(list.split(separators).map(role => role.trim()).filter(Boolean))];

/** @param {string} [q] */
const loadRoles = q => api('GET', '/v1/roles', { query: { q, limit: 1000 } });

/** The first 1,000 roles that users have or that have ACL rules. */
export const roleNames = async () => ((await loadRoles()).items ?? []).map(role => role.name).sort(compare);

/**
 * Reports whether two names differ only in case, or in one inserted, removed, replaced or swapped letter.
 * @param {string} one
 * @param {string} other
 */
function isSimilar(one, other) {
  const a = one.toLowerCase(), b = other.toLowerCase();
  let i = 0;
  while (i < a.length && a[i] === b[i]) i++;
  const swapped = a[i] === b[i + 1] && a[i + 1] === b[i] && a.slice(i + 2) === b.slice(i + 2);
  return swapped || [[1, 0], [0, 1], [1, 1]].some(([skipA, skipB]) => a.slice(i + skipA) === b.slice(i + skipB));
}

/** The roles of the cluster. If they exceed one page, the others are loaded when they are searched for. */
export class KnownRoles {
  /** @type {Map<string, RoleUsage>} */
  byName = new Map();
  /** @type {Map<string, Promise<boolean>>} */
  searches = new Map();

  /**
   * Loads the roles that contain a text, and resolves to whether it got all of them.
   * @param {string} q
   * @returns {Promise<boolean>}
   */
  async search(q) {
    if (q && await this.search('')) return true;
    const pending = this.searches.get(q) ?? loadRoles(q).then(({ items, next }) => {
      for (const role of items ?? []) this.byName.set(role.name, role);
      return !next;
    });
    this.searches.set(q, pending);
    return pending.catch(error => {
      this.searches.delete(q);
      throw error;
    });
  }

  /**
   * Returns the names that no user has and that have no ACL rules.
   * @param {string[]} names
   */
  async unknown(names) {
    await this.search('');
    const found = [];
    for (const role of names) if (!this.byName.has(role) && await this.search(role) && !this.byName.has(role)) found.push(role);
    return found;
  }

  /** @param {string} role */
  meant(role) {
    return [...this.byName.keys()].find(known => isSimilar(known, role));
  }
}

/**
 * A field for a list of roles. It offers the existing ones, and makes the user confirm a new name.
 * Call read when the form is submitted: it throws while a new name is not confirmed.
 * @param {string} name of the text control; the confirmation is the checkbox NAME_new
 * @param {string} label
 * @param {{value?: readonly string[] | null, hint?: string, required?: boolean, wildcard?: boolean}} [options] wildcard: * needs no confirmation
 */
export function rolePicker(name, label, options = {}) {
  const picker = new RolePicker(name, label, options);
  return { element: picker.element, control: picker.control, read: () => picker.read() };
}

class RolePicker {
  known = new KnownRoles();
  offers = h('div', { class: 'role-offers', role: 'group', 'aria-label': t('Existing roles') });
  warning = h('div', { class: 'role-warning', role: 'status' });
  /** The new names that the warning is about. */
  warned = '';

  /**
   * @param {string} name
   * @param {string} label
   * @param {{value?: readonly string[] | null, hint?: string, required?: boolean, wildcard?: boolean}} options
   */
  constructor(name, label, { value, hint, required, wildcard }) {
    this.initial = splitRoles((value ?? []).join(',')).concat(wildcard ? ['*'] : []);
    this.control = input(name, { value: (value ?? []).join(', '), required, oninput: () => this.update() });
    this.element = field(label, this.control, hint ?? t('Choose roles, or type them with commas between them.'));
    this.element.append(this.offers, this.warning);
    this.update();
  }

  /** The text after the last comma, unless it is a whole role. */
  unfinished() {
    const last = this.control.value.split(separators).at(-1)?.trim() ?? '';
    return this.known.byName.has(last) || this.initial.includes(last) ? '' : last;
  }

  unknown() {
    return this.known.unknown(splitRoles(this.control.value).filter(role => !this.initial.includes(role)));
  }

  async update() {
    const { value } = this.control;
    try {
      const unknown = await this.unknown();
      if (value !== this.control.value) return;
      const typed = this.unfinished(), all = [...this.known.byName.values()].filter(role => !separators.test(role.name));
      const matches = all.filter(role => role.name.toLowerCase().includes(typed.toLowerCase()));
      this.offer(matches.length ? matches : all, matches.length ? typed : '');
      // The beginning of an existing role is not yet a mistake.
      this.warn(unknown.filter(role => role !== typed || !matches.length));
    } catch (error) {
      fill(this.offers, h('span', { class: 'hint' }, t('The existing roles could not be loaded: {error}', { error: messageOf(error) })));
    }
  }

  /**
   * @param {RoleUsage[]} roles
   * @param {string} completed the text that a chosen role replaces
   */
  offer(roles, completed) {
    const chosen = splitRoles(this.control.value), focused = this.offers.contains(document.activeElement) && document.activeElement?.textContent;
    const shown = roles.toSorted((a, b) => b.users - a.users || compare(a.name, b.name)).slice(0, rolesOffered);
    const buttons = shown.sort((a, b) => compare(a.name, b.name)).map(role => {
      const pressed = chosen.includes(role.name);
      return button(nameOf(role.name), () => pressed ? this.replace(role.name, '') : this.replace(completed, role.name), {
        'aria-pressed': String(pressed),
        title: `${tn(role.users, '{n} user', '{n} users')}, ${tn(role.rules, '{n} ACL rule', '{n} ACL rules')}`,
      });
    });
    fill(this.offers, buttons, roles.length > shown.length && h('span', { class: 'hint' }, t('and {n} more', { n: count(roles.length - shown.length) })));
    if (focused) (buttons.find(b => b.textContent === focused) ?? this.control).focus();
  }

  /**
   * @param {string} old
   * @param {string} role
   */
  replace(old, role) {
    this.control.value = splitRoles([...splitRoles(this.control.value).filter(r => r !== old), role].join(',')).join(', ');
    this.control.dispatchEvent(new Event('input', { bubbles: true }));
  }

  /**
   * A confirmation lasts only while the new names stay the same.
   * @param {string[]} unknown
   */
  warn(unknown) {
    if (this.warned === unknown.join(',')) return;
    this.warned = unknown.join(',');
    fill(this.warning, unknown.length > 0 && notice('warning',
      unknown.map(role => {
        const meant = this.known.meant(role);
        const correct = () => {
          this.replace(role, meant ?? '');
          this.control.focus();
        };
        return h('p', {}, tx('{role} is new: no user has this role, and it has no ACL rules.', { role: nameOf(role) }), ' ',
          meant && button(tx('Did you mean {role}?', { role: nameOf(meant) }), correct, { kind: 'link' }));
      }),
      checkbox(this.control.name + '_new', tn(unknown.length, 'Use the new role', 'Use the new roles'))));
  }

  async read() {
    const roles = splitRoles(this.control.value), unknown = await this.unknown();
    this.warn(unknown);
    const confirmation = this.warning.querySelector('input');
    if (!confirmation || confirmation.checked) return roles;
    confirmation.focus();
    throw new Error(t('Correct the spelling of {roles}, or confirm it as new.', { roles: listOf(unknown) }));
  }
}
