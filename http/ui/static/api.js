// Requests to the HTTP API of the node that served the page.

const READ_TIMEOUT = 5_000;
const WRITE_TIMEOUT = 20_000; // A node responds to a write after 15 s at the latest.
const WATCH_TIMEOUT = 20_000; // A watch sends a bookmark every 15 s at the latest.
const MAX_CLOCK_ERROR = READ_TIMEOUT + 1_000; // The header Date has whole seconds, and the response may be late.

let clockOffset = 0;

/** Returns the time in milliseconds. It follows the clock of the node if that of the browser is clearly wrong. */
export const now = () => Date.now() + clockOffset;

/** Returns the URL of a path below /v1/. It is relative to the page, so a proxy can serve Muster under a prefix. */
export const url = path => new URL('../v1/' + path, location.href).href;

export const servicePath = name => 'services/' + encodeURIComponent(name);

/** An error response, with the fields of its problem document. Other errors mean that the node did not respond. */
export class Problem extends Error {
  constructor(status, {detail, code, missing_permission: missingPermission}) {
    super(detail ?? `HTTP status ${status}`);
    Object.assign(this, {status, code, missingPermission, denied: status === 401 || status === 403});
    this.noResponse = !code && status >= 500; // from a proxy
  }
}

const TOKEN_KEY = 'muster-token ' + url(''); // A proxy may serve several clusters under one origin.

/** Returns the token of this tab, or ''. */
export function storedToken() {
  try {
    return sessionStorage.getItem(TOKEN_KEY) ?? '';
  } catch {
    return ''; // The browser forbids storage.
  }
}

export const storeToken = token => sessionStorage.setItem(TOKEN_KEY, token);

// All requests pass through here, also the watch. A context is secure with HTTPS, or if the page comes from this machine.
async function send(path, options, token = storedToken()) {
  const authorization = token && isSecureContext && {Authorization: 'Bearer ' + token};
  const response = await fetch(url(path), {...options, headers: {...options.headers, ...authorization}});
  if (!response.ok) throw new Problem(response.status, await response.json().catch(() => ({})));
  return response;
}

export async function read(path, token) {
  const response = await send(path, {signal: AbortSignal.timeout(READ_TIMEOUT)}, token);
  const offset = Date.parse(response.headers.get('Date')) - Date.now();
  clockOffset = Math.abs(offset) > MAX_CLOCK_ERROR ? offset : 0;
  return response.json();
}

/** Sends a write. It resolves to a message for the user if the write failed, and otherwise to ''. */
export async function write(method, path, body) {
  // The second header tells the node that this is its own page, even if a proxy replaces the header Host.
  const headers = {'Content-Type': 'application/json', 'Muster-Dashboard': 'true'};
  try {
    await send(path, {method, headers, body: JSON.stringify(body), signal: AbortSignal.timeout(WRITE_TIMEOUT)});
    return '';
  } catch (error) {
    if (error instanceof Problem && !error.noResponse) return `Request failed: ${error.message}.`;
    return 'The node did not respond, so the change may or may not have been applied. To find out, open the dashboard on another node.';
  }
}

/**
 * Yields the events of a watch in lists, as {events, headers} with the headers of the response. Each list leads from one
 * state of the registry to a later one.
 */
export async function* watch(query, signal) {
  const end = new AbortController();
  const giveUp = () => end.abort(new Error('the watch timed out; check the network, and make sure no proxy is buffering responses'));
  let timer = setTimeout(giveUp, WATCH_TIMEOUT);
  try {
    const headers = {Accept: 'application/x-ndjson'};
    const response = await send('watch?' + query, {headers, signal: AbortSignal.any([signal, end.signal])});
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let events = [];
    let partialLine = '';
    for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
      clearTimeout(timer);
      timer = setTimeout(giveUp, WATCH_TIMEOUT);
      const lines = chunk.value.split('\n');
      lines[0] = partialLine + lines[0];
      partialLine = lines.pop();
      for (const line of lines) {
        events.push(JSON.parse(line));
        if ('id' in events.at(-1)) {
          yield {events, headers: response.headers};
          events = [];
        }
      }
    }
  } finally {
    clearTimeout(timer);
    end.abort();
  }
}
