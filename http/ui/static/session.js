// Signing in to a secure cluster with a token, and signing out.

import {Problem, read, storeToken, storedToken, url} from './api.js';
import {brand, button, message} from './components.js';
import {$, h, patch} from './dom.js';
import {sentence, shellWord} from './format.js';
import {user} from './state.js';

/**
 * Resolves to the response of /v1/me, after the user has signed in if the node requires that. It resolves to undefined after other
 * errors, which the views explain.
 */
export async function signIn() {
  try {
    return await read('me');
  } catch (error) {
    if (error.status !== 401) return undefined;
    const failure = storedToken() && 'You were signed out. ' + describe(error);
    if (failure) storeToken('');
    patch($('header'), brand());
    document.title = 'Sign in · Muster';
    return new Promise(resolve => isSecureContext ? showForm(failure, resolve) : patch($('#main'), needsHTTPS()));
  }
}

function describe(error) {
  if (error.name === 'SecurityError') return 'The browser blocked this page from storing the token. Allow site data for this page.';
  if (!(error instanceof Problem) || error.noResponse) return 'The node did not respond. Try again.';
  return sentence(error.message);
}

function showForm(failure, onSuccess) {
  async function onsubmit(event) {
    event.preventDefault();
    const token = $('#token').value.trim();
    if (!/^[!-~]+$/.test(token)) return showForm('Enter only the token. It starts with muster_ and contains no spaces.', onSuccess);
    patch($('#failure')); // Screen readers announce the same error again only after a change.
    patch($('.sign-in .main'), 'Signing in…');
    try {
      const me = await read('me', token);
      storeToken(token);
      onSuccess(me);
    } catch (error) {
      showForm(describe(error), onSuccess);
    }
  }
  // The field has no name, so a browser can't put its value into a URL.
  patch($('#main'), h('div', {class: 'sign-in'}, message('Sign in to this cluster.',
    h('form', {onsubmit},
      h('label', {for: 'token'}, 'Token'),
      h('input', {
        type: 'password', id: 'token', autocomplete: 'off', 'aria-describedby': 'failure', 'aria-invalid': String(Boolean(failure)),
      }),
      h('button', {class: 'button main'}, 'Sign in'),
      h('p', {id: 'failure', class: 'error', role: 'alert'}, failure)),
    h('p', {class: 'count'}, 'The token is stored until you sign out or close this tab. An operator can create a token with:'),
    h('pre', {class: 'command'}, `muster token create NAME --read '*' --tls-dir OPERATOR_DIR`))));
  $('#token').focus();
  $('#token').select();
}

const needsHTTPS = () => h('div', {class: 'sign-in'}, message('Signing in requires HTTPS.',
  h('p', {}, 'This cluster requires a token, but the page was loaded over plain HTTP, where the token could be intercepted.'),
  h('p', {}, 'Open the dashboard at an https:// address.')));

export let leaving = false;

/** Loads the page again, so that no data and no open request remain. The page is empty meanwhile, because the node may hang. */
export function leave() {
  leaving = true;
  document.title = 'Muster';
  for (const part of ['header', '#notice', '#main', '#curl', '#announcement']) patch($(part));
  location.reload();
}

function signOut() {
  storeToken('');
  leave();
}

/** Who is signed in, for the top bar. A page can't make the browser forget a certificate, so only a token can sign out. */
export const account = () => user()?.identity && [
  h('p', {id: 'user', title: user().identity}, h('span', {class: 'sr-only'}, 'Signed in as '), user().name),
  storedToken() && button('Sign out', signOut, {class: 'quiet', id: 'sign-out'}),
];

// curl ignores an empty CURL_CA_BUNDLE, so the command also works with a certificate from a public CA.
const SECURE_CURL =
  'echo "Authorization: Bearer ${MUSTER_TOKEN:-$(cat "$MUSTER_TOKEN_FILE")}" | CURL_CA_BUNDLE="$MUSTER_CA_FILE" curl -H @-';

/** Returns a curl command for a path of the API. It uses the variables of the CLI, and keeps the token out of the process list. */
export const curl = (path, flags = '') => `${user()?.identity ? SECURE_CURL : 'curl'} ${flags}${shellWord(url(path))}`;
