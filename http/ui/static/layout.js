// Decides when the map gets a new layout. That moves the services, so it happens as rarely as possible.

import {memoize, redraw} from './dom.js';
import {HOUR, SECOND, compareNames, distinct, number} from './format.js';

// A larger map is several screens high, and its layout takes seconds.
const MAX_SERVICES = 80;
const MAX_PAIRS = 200;

const MAX_ADDED_PAIRS = 3; // that are drawn into a layout which was made without them
const TIMEOUT = 20 * SECOND;

// Boxes have two lines in a small map, and one line in a large map. Sizes are in pixels.
const SMALL_MAP_PAIRS = 14;
const TALL_BOX = {tall: true, height: 56, minWidth: 172, padding: 84, gap: 40, arrowGap: 48};
const FLAT_BOX = {tall: false, height: 24, minWidth: 56, padding: 30, gap: 8, arrowGap: 4};

export const pairKey = call => `${call.from} ${call.to}`;
export const namesIn = memoize(calls => distinct(calls.flatMap(call => [call.from, call.to])).sort(compareNames));

const fits = calls => calls.length <= MAX_PAIRS && namesIn(calls).length <= MAX_SERVICES;

const recent = new Map(); // the pairs of the last hour, so that a rare call keeps its place
let current = {};
let running = false;

/**
 * Returns {layout}, or {reason} if there can be no map, or {} until the first layout is ready. In a layout, `places` has the
 * {column, y} of each service, and `routes` has those at which the arrow of a pair crosses columns, from left to right.
 * `travel` has the total vertical distance that the arrows cover in the gap before each column.
 */
export function layoutOf(calls) {
  if (!fits(calls)) {
    return {reason: `It would contain ${number(namesIn(calls).length)} services and ${number(calls.length)} arrows. ` +
      `The limit is ${MAX_SERVICES} services and ${MAX_PAIRS} arrows.`};
  }
  for (const call of calls) recent.set(pairKey(call), {...call, seen: Date.now()});
  for (const [key, {seen}] of recent) if (Date.now() - seen > HOUR) recent.delete(key);
  if (!running && needsLayout(calls)) start(fits([...recent.values()]) ? [...recent.values()] : calls);
  return current;
}

function needsLayout(calls) {
  const {layout, retryAt = 0} = current;
  if (!layout) return Date.now() >= retryAt;
  const added = calls.filter(call => !layout.routes.has(pairKey(call)));
  return added.length > MAX_ADDED_PAIRS || namesIn(added).some(name => !layout.places.has(name));
}

// The content security policy refuses a plain string as the address of a worker.
const rules = {createScriptURL: () => 'layout-worker.js'};
const workerURL = (window.trustedTypes?.createPolicy('layout', rules) ?? rules).createScriptURL('');

function start(calls) {
  const worker = new Worker(workerURL, {type: 'module'});
  const fail = () => finish({reason: 'The browser could not lay out the graph.', retryAt: Date.now() + TIMEOUT});
  const timer = setTimeout(fail, TIMEOUT);
  function finish(result) {
    clearTimeout(timer);
    worker.terminate();
    current = result;
    running = false;
    redraw();
  }
  running = true;
  worker.onerror = fail;
  worker.onmessage = ({data}) => finish({layout: data});
  const box = calls.length > SMALL_MAP_PAIRS ? FLAT_BOX : TALL_BOX;
  worker.postMessage({names: namesIn(calls), box, calls: calls.map(call => ({...call, key: pairKey(call)}))});
}
