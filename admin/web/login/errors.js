// Why a login failed, in the language of the page.
import { ApiError, messageOf } from '../lib/api.js';
import { t } from './zh.js';

const tooMany = t('Too many failed attempts. Wait a minute and try again.');
const noRole = t('Your account is valid, but none of your groups has a dashboard role. Ask an administrator for access.');

/**
 * @param {Record<string, string>} byKind
 * @returns {(error: unknown) => string}
 */
const explain = byKind => error => error instanceof ApiError && byKind[error.kind] || messageOf(error);

export const tokenError = explain({ unauthenticated: t('The API token is unknown or no longer valid.'), too_many: tooMany });

export const passwordError = explain({
  unauthenticated: t('The user name or password is wrong, or this account cannot log in to the dashboard. After several failed attempts, even the right password may be refused for a while.'),
  unavailable: t('The password cannot be checked right now. Try again, or use an API token.'),
  too_many: tooMany, denied: noRole,
});

const providerErrors = new Map(Object.entries({
  invalid: t('This login was not started in this browser, or it took too long. Try again.'),
  unauthenticated: t('The login at the identity provider was cancelled or could not be verified. The node’s server log has the cause.'),
  not_found: t('Single sign-on is not configured on this node.'),
  too_many: tooMany, denied: noRole,
}));

/** @param {string} kind from the address, where anybody can put anything */
export const providerError = kind => providerErrors.get(kind)
  ?? t('The node cannot use the identity provider. An administrator can find the cause with mqcluster login test.');
