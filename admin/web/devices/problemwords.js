// The cause and the remedy of a problem in the page's language.
import { language } from '../lib/i18n.js';
import { handshakes, remedies } from './remedies.js';

/**
 * `original` is the node's own text, where that is more specific than the translation.
 * @param {{reason: string, code?: string, what: string, remedy: string}} problem
 * @returns {{what: string, remedy: string, original?: string, pages: import('./problemlinks.js').Destination[]}}
 */
export function problemWords({ reason, code = '', what, remedy }) {
  const tls = reason === 'listener_tls', general = Object.hasOwn(remedies, reason) ? remedies[reason] : undefined;
  const known = (tls ? handshakes[code] : undefined) ?? general;
  if (!known) return { what, remedy, pages: ['device'] };
  if (language === 'zh') return { what: known.cause, remedy: known.zh, original: tls ? what : undefined, pages: known.pages };
  // The node has specific advice for many more handshakes than are known here.
  const specific = tls && !remedy.includes('mqcluster ');
  return { what, remedy: specific ? remedy : known.en ?? general?.en ?? remedy, pages: known.pages };
}
