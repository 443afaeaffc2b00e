// What others wrote, made fit to be looked at: client ids, topics and reasons may have
// 65,535 bytes, and characters that are not seen.

// Control characters, and those that turn the direction of text: with U+202E, a name that
// ends in gnp.exe looks as if it ended in exe.png.
// eslint-disable-next-line no-control-regex
const unseen = /[\u0000-\u0008\u000b\u000c\u000e-\u001f\u007f-\u009f\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]/g;
const breaks = /[\t\n\r]/g;
const mark = c => '⟨U+' + c.charCodeAt(0).toString(16).toUpperCase().padStart(4, '0') + '⟩';

// visible puts a mark in the place of each character that is not seen; in a name that is
// every line break as well.
export function visible(s, name) {
  s = s.replace(unseen, mark);
  return name ? s.replace(breaks, mark) : s;
}

// shorten cuts out the middle: many names differ at their end only.
export function shorten(s, most) {
  if (s.length <= most) return s;
  const tail = Math.floor(most / 4);
  return s.slice(0, most - tail - 1).replace(/[\ud800-\udbff]$/, '') + '…' + s.slice(-tail).replace(/^[\udc00-\udfff]/, '');
}

const whole = new Set(['pre', 'dd', 'textarea']);
const named = /(^| )(id|mono|link|chip|name)( |$)/;
const prose = /(^| )words( |$)/;

// fit returns a text as an element shows it. What is cut is whole on hover.
export function fit(e, s) {
  const tag = e.localName;
  const classes = e.getAttribute('class') || '';
  const name = (tag === 'td' || tag === 'th') && !prose.test(classes) || named.test(classes);
  const all = visible(s, name && !whole.has(tag));
  const some = whole.has(tag) ? all : shorten(all, name ? 120 : tag === 'p' || classes.includes('remedy') ? 1000 : 400);
  if (some !== all && !e.hasAttribute('title')) e.setAttribute('title', all);
  return some;
}
