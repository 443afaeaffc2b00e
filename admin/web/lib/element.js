// Creates and updates elements. Strings always become text, never markup.
import { fit, shorten, visible } from './untrusted.js';

const addresses = new Set(['href', 'src', 'action', 'formaction']);
const localAddress = /^(#|\/[\w?#]|blob:|[\w-]+\.svg$)/;

/**
 * @param {Element} e
 * @param {Attributes} attributes
 */
function setAttributes(e, attributes) {
  for (const [key, value] of Object.entries(attributes)) {
    if (value === undefined || value === null || value === false) continue;
    if (key.startsWith('on')) {
      if (typeof value !== 'function') throw new TypeError(`${key} must be a function`);
      e.addEventListener(key.slice(2), /** @type {EventListener} */ (value));
      continue;
    }
    const s = value === true ? (key.startsWith('aria-') ? 'true' : '') : String(value);
    if (addresses.has(key) && !localAddress.test(s)) throw new TypeError(`${key} must be an address of the dashboard`);
    if (key === 'value' && (e instanceof HTMLInputElement || e instanceof HTMLTextAreaElement)) e.defaultValue = s;
    else e.setAttribute(key, key === 'title' ? visible(s) : key === 'aria-label' ? shorten(visible(s), 400) : s);
  }
}

/**
 * @param {Element} e
 * @param {Child} child
 * @returns {Node[]}
 */
function nodesOf(e, child) {
  if (child === undefined || child === null || child === false || child === '') return [];
  if (child instanceof Node) return [child];
  if (typeof child === 'object') return child.flatMap(c => nodesOf(e, c));
  return [document.createTextNode(fit(e, String(child)))];
}

/**
 * Creates an HTML element. Attributes and children that are false, null or undefined are left out.
 * @template {keyof HTMLElementTagNameMap} T
 * @param {T} tag
 * @param {Attributes | null} [attributes]
 * @param {...Child} children
 */
export function h(tag, attributes, ...children) {
  const e = document.createElement(tag);
  setAttributes(e, attributes ?? {});
  e.append(...nodesOf(e, children));
  return e;
}

/**
 * @template {keyof SVGElementTagNameMap} T
 * @param {T} tag
 * @param {Attributes | null} [attributes]
 * @param {...Child} children
 */
export function svg(tag, attributes, ...children) {
  const e = document.createElementNS('http://www.w3.org/2000/svg', tag);
  setAttributes(e, attributes ?? {});
  e.append(...nodesOf(e, children));
  return e;
}

/**
 * Replaces the children of an element.
 * @template {Element} E
 * @param {E} e
 * @param {...Child} children
 */
export function fill(e, ...children) {
  e.replaceChildren(...nodesOf(e, children));
  return e;
}

/**
 * Sets the text only if it differs, so that screen readers do not repeat it.
 * @param {Element} e
 * @param {string | number} value
 */
export function text(e, value) {
  const s = fit(e, String(value));
  if (e.textContent !== s) e.textContent = s;
}

/**
 * Like fill, but changes only what differs, so that focus, selection and a click in progress survive
 * frequent updates. An unchanged button keeps its old listener, so its label must identify its target.
 * @param {Element} e
 * @param {...Child} children
 */
export function patch(e, ...children) {
  patchChildren(e, nodesOf(e, children));
}

/**
 * @param {Element} e
 * @param {Node[]} wanted
 */
function patchChildren(e, wanted) {
  const present = [...e.childNodes];
  for (const extra of present.slice(wanted.length)) extra.remove();
  wanted.forEach((next, i) => {
    const old = present[i];
    if (!old) e.append(next);
    else if (old.isEqualNode(next)) return;
    else if (old instanceof Element && next instanceof Element && old.localName === next.localName && old.localName !== 'button') {
      for (const key of old.getAttributeNames()) if (!next.hasAttribute(key)) old.removeAttribute(key);
      for (const { name, value } of next.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
      patchChildren(old, [...next.childNodes]);
    } else old.replaceWith(next);
  });
}
