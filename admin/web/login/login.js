// Begins and ends sessions, and draws the login page.
import { ApiError, api, messageOf } from '../lib/api.js';
import { button, fill, h } from '../lib/dom.js';
import { field, formWithButtons, input, valueOf } from '../lib/form.js';
import { preferences } from '../lib/preferences.js';
import { passwordError, providerError, tokenError } from './errors.js';
import { changePassword } from './password.js';
import { t, tx } from './zh.js';

const linkPrefix = '#token=', errorPrefix = '#login-error=';

// The page to show after the detour to the provider.
const returnKey = 'login-return';

// A login link that is opened in this tab does not load the page again by itself.
addEventListener('hashchange', () => { if (location.hash.startsWith(linkPrefix)) location.reload(); });

/**
 * Returns the login of a link or of an existing session. The login page shows an error that it throws.
 * @returns {Promise<Schema<'Login'> | null>}
 */
export async function resume() {
  const { hash } = location, before = sessionStorage.getItem(returnKey);
  sessionStorage.removeItem(returnKey);
  if (hash.startsWith(linkPrefix)) return followLink(hash.slice(linkPrefix.length));
  const failed = hash.startsWith(errorPrefix);
  if (failed || !hash && before) history.replaceState(null, '', before || '#/overview');
  return api('GET', '/v1/session').catch(error => {
    if (failed) throw new Error(providerError(hash.slice(errorPrefix.length)));
    if (error instanceof ApiError && error.status === 401) return null;
    throw error;
  });
}

/** @param {string} token */
function followLink(token) {
  history.replaceState(null, '', '#/overview');
  // Links end up in histories and chats, so a real cluster's tokens do not belong in them.
  if (!/^(localhost|127(\.\d+){3}|\[::1\])$/.test(location.hostname)) {
    throw new Error(t('Login links work only on a loopback address. Enter the API token here.'));
  }
  return submit({ token }, tokenError);
}

/**
 * @param {Schema<'LoginRequest'>} body
 * @param {(error: unknown) => string} explain
 */
const submit = (body, explain) => api('POST', '/v1/session', { body }).catch(error => { throw new Error(explain(error)); });

/** @typedef {(login: Schema<'Login'>) => void} Done */

/** @param {boolean} primary */
const submitButton = primary => h('button', { type: 'submit', class: primary && 'primary' }, t('Log in'));

/** @param {Done} done */
function tokenForm(done) {
  const token = input('token', { id: 'token', type: 'password', required: true, placeholder: 'MQA1.…' });
  const command = h('code', {}, 'mqcluster api-token create --name anna --role operator');
  return formWithButtons(field(t('API token'), token, tx('An administrator can create one on any node: {command}', { command })), submitButton(true),
    async () => done(await submit({ token: token.value.trim() }, tokenError)));
}

/**
 * @param {Done} done
 * @param {boolean} primary
 */
function passwordForm(done, primary) {
  const password = input('password', { id: 'password', type: 'password', autocomplete: 'current-password', required: true });
  return formWithButtons([
    field(t('User name'), input('user', { id: 'user', autocomplete: 'username', required: true })), field(t('Password'), password),
  ], submitButton(primary), async data => {
    try {
      const body = { user: valueOf(data, 'user').trim(), password: password.value };
      const login = await api('POST', '/v1/session', { body }).catch(error => {
        if (error instanceof ApiError && error.code === 'password_change_required') return changePassword(body.user, body.password);
        throw new Error(passwordError(error));
      });
      if (login) done(login);
    } catch (error) {
      password.focus();
      password.select();
      throw error;
    }
  });
}

/**
 * A navigation, because the Content Security Policy lets no form or script reach the provider.
 * @param {Schema<'OIDCMethod'>} provider
 */
const providerButton = ({ name, url }) => button(name ? t('Log in with {provider}', { provider: name }) : t('Log in with single sign-on'), () => {
  sessionStorage.setItem(returnKey, location.hash);
  location.assign(url);
}, { kind: 'primary', id: 'sso' });

/**
 * @param {HTMLElement} root
 * @param {string} message
 * @returns {Promise<Schema<'Login'>>}
 */
export async function logIn(root, message) {
  const methods = h('div', { class: 'methods' });
  const note = h('p', { class: 'banner warning', role: 'alert', hidden: !message }, message);
  fill(root, h('main', { id: 'main', class: 'door' },
    h('div', { class: 'card' },
      h('div', { class: 'title' }, h('img', { src: 'icon.svg', alt: '', width: 44, height: 44 }), h('h1', {}, t('Log in to mqcluster')), h('p', { class: 'hint' }, location.host)),
      note, methods),
    preferences()));
  const { password, oidc } = await askMethods(note);
  return new Promise(done => {
    /** @param {boolean} byToken */
    const show = byToken => {
      const personal = [oidc && providerButton(oidc), oidc && password && h('p', { class: 'or' }, t('or')), password && passwordForm(done, !oidc)];
      const other = button(byToken ? t('Log in with your account') : t('Use an API token'), () => show(!byToken), { kind: 'link' });
      fill(methods, byToken ? tokenForm(done) : personal, Boolean(password || oidc) && other);
      /** @type {HTMLElement | null} */ (methods.querySelector('input, button'))?.focus();
    };
    show(!password && !oidc);
  });
}

/**
 * Asks until the node responds: it may be restarting.
 * @param {HTMLElement} note shows the error meanwhile
 * @returns {Promise<Schema<'LoginMethods'>>}
 */
async function askMethods(note) {
  const message = note.textContent;
  for (;;) {
    try {
      const methods = await api('GET', '/v1/session/methods');
      fill(note, message).hidden = !message;
      return methods;
    } catch (error) {
      fill(note, messageOf(error)).hidden = false;
      await new Promise(resolve => { setTimeout(resolve, 2000); });
    }
  }
}

/** Returns a message for the login page. */
export async function logOut() {
  try {
    await api('DELETE', '/v1/session');
    return '';
  } catch (error) {
    if (!(error instanceof ApiError && error.kind === 'unavailable')) throw error;
    return t('This browser is logged out. The cluster could not delete the session, so it will expire within an hour.');
  }
}
