// A section of the runbook. The node has a copy, so it can be read without the internet.
import { api } from '../lib/api.js';
import { fill, h, heading, link } from '../lib/dom.js';
import { language } from '../lib/i18n.js';
import { href } from '../lib/router.js';
import { t } from './zh.js';

/**
 * Shows the code, emphasis and links in a Markdown paragraph. A link to another page of the manual stays text.
 * @param {string} text
 * @returns {Child[]}
 */
const inline = text => text.split(/(`[^`]+`|\*\*[^*]+\*\*|\[[^\]]+\]\([^)]+\))/).map((part, i) => {
  if (i % 2 === 0) return part;
  if (part.startsWith('`')) return h('code', {}, part.slice(1, -1));
  if (part.startsWith('*')) return h('strong', {}, inline(part.slice(2, -2)));
  const [label, target] = part.slice(1, -1).split('](');
  return target.startsWith('#') ? link(href('alarms/runbook', { name: target.slice(1) }), inline(label)) : inline(label);
});

/** @param {string} lines */
const unwrapped = lines => inline(lines.trim().replace(/(?<=[^ -~])\n *(?=[^ -~])/g, '').replace(/\n */g, ' '));

/** @param {string} block a paragraph, a list, a table or code */
function blockOf(block) {
  if (block.trimStart().startsWith('```')) return h('pre', {}, block.replace(/^ *```.*\n?/gm, ''));
  if (block.startsWith('|')) {
    const rows = block.split('\n').slice(2).map(row => row.split('|').slice(1, -1));
    return h('ul', {}, rows.map(([first, ...rest]) => h('li', {}, h('strong', {}, unwrapped(first)), rest.map(cell => [' · ', unwrapped(cell)]))));
  }
  const [before, ...items] = block.split(/^(?:\d+\.|-) /m), start = /^(\d+)\. /m.exec(block)?.[1];
  return [before && h('p', {}, unwrapped(before)), items.length > 0 && h(start ? 'ol' : 'ul', { start }, items.map(item => h('li', {}, unwrapped(item))))];
}

/**
 * @param {HTMLElement} box
 * @param {Page} page
 */
export async function show(box, { query, signal, setTitle }) {
  const { title, markdown } = await api('GET', '/v1/runbook/{name}', { path: { name: query.get('name') || 'node_down' }, query: { language }, signal });
  setTitle(title);
  fill(box, heading(title, link(href('alarms'), t('← Active alarms'))), h('article', { class: 'card stack runbook' }, markdown.split(/\n{2,}/).map(blockOf)));
}
