// Starts the page, chooses the view from the URL, and draws it with the bar above and the footer below.

import {servicePath} from './api.js';
import {callGraph} from './calls.js';
import {cluster, nodeCondition} from './cluster.js';
import {brand, button, copyable, href, mark} from './components.js';
import {CONDITIONS_PATH, pollConditions} from './conditions.js';
import {$, h, patch, redraw} from './dom.js';
import {SECOND, distinct, exactClock} from './format.js';
import {handleKeys, showHelp} from './keyboard.js';
import {notReady, notice} from './notices.js';
import {overview} from './overview.js';
import {service} from './service.js';
import {account, curl, leave, leaving, signIn} from './session.js';
import {
  CALLS_PATH, OUTPUT_INTERVAL, isLive, isSignedOut, pollCluster, refreshOutputs, setUser, state, thisNode, user, watchServices,
} from './state.js';

// What the user did in each view, by its address: search, open rows, scroll position, focus. Going back restores it.
const views = new Map();
let current;

function pathOfURL() {
  try {
    const path = location.hash.split('/').slice(1).filter(Boolean).map(part => decodeURIComponent(part).toLowerCase());
    if (['services', 'calls', 'cluster'].includes(path[0])) return path;
  } catch {
    // The URL has a malformed escape.
  }
  return ['services'];
}

// Returns the content of a view, and the path of the API that has its data.
function route(view, [section, name, next]) {
  const ready = state.hasServices && !state.watchError?.denied;
  if (section === 'cluster') return [cluster(view), 'cluster'];
  if (!ready) return [notReady(), 'cluster/self'];
  if (section === 'calls') return [callGraph(view, name, next), CALLS_PATH];
  if (name) return [service(view, name), servicePath(name) + '?status=any'];
  return [overview(view), CONDITIONS_PATH];
}

function topBar(section) {
  const nodes = pollCluster().data?.nodes.map(nodeCondition) ?? [];
  const health = `${nodes.filter(condition => condition === 'healthy').length} of ${nodes.length} nodes healthy`;
  const tab = (name, ...label) => h('a', {href: href(name), 'aria-current': name === section && 'page'}, label);
  return [
    brand(),
    h('nav', {'aria-label': 'Main'},
      tab('services', 'Services'),
      tab('calls', 'Calls'),
      tab('cluster', 'Cluster',
        h('span', {id: 'nodes', role: 'img', 'aria-label': health, title: health}, nodes.map(mark)))),
    clusterName(),
    h('p', {id: 'fresh'}, thisNode() && freshness()),
    account(),
    button('?', showHelp, {id: 'show-help', 'aria-label': 'Shortcuts and legend'}),
  ];
}

// Many clusters keep the default data center, so the random end of the id tells them apart.
function clusterName() {
  const {id, nodes} = pollCluster().data ?? {};
  if (!id) return null;
  const datacenters = distinct(nodes.map(node => node.datacenter).filter(Boolean)).join(', ') || 'dc1';
  return h('p', {key: 'cluster', id: 'cluster-name', title: `Cluster ${id}`},
    h('span', {}, 'Cluster '), h('b', {}, datacenters), h('span', {}, ' · ', id.slice(-6)));
}

function freshness() {
  const live = isLive();
  let text = 'No data';
  if (live) text = 'Live';
  else if (state.hasServices) text = state.confirmedAt ? `As of ${exactClock(state.confirmedAt)}` : 'Age unknown';
  const readOnly = user()?.permissions.write.length === 0;
  return [
    h('b', {class: !live && 'old'}, text),
    h('span', {}, ` from ${thisNode().id}`, readOnly && ', read-only'),
  ];
}

function draw() {
  if (leaving) return;
  if (isSignedOut()) return leave();
  pollConditions();
  const path = pathOfURL();
  const address = href(...path);
  if (!views.has(address)) views.set(address, {search: '', scrollY: 0});
  const previous = current;
  const focused = document.activeElement;
  if (previous) Object.assign(previous, {scrollY, focusedRow: focused.dataset.step});
  current = views.get(address);

  const [content, apiPath] = route(current, path);
  patch($('header'), topBar(path[0]));
  patch($('#notice'), notice(path[0]));
  patch($('#main'), h('div', {key: address}, content));
  patch($('#curl'), h('span', {}, 'Get this data from the API'), copyable(curl(apiPath)));

  const headline = [$('#notice h2'), $('h1')].map(heading => heading?.textContent.trim()).filter(Boolean).join(' ');
  patch($('#announcement'), headline);
  document.title = headline ? `${headline} · Muster` : 'Muster';

  const navigated = previous && previous !== current;
  if (navigated) scrollTo(0, current.scrollY);
  if (navigated || document.activeElement !== focused) {
    const row = $(`[data-step="${CSS.escape(current.focusedRow ?? address)}"]`);
    (row ?? $('#main')).focus({preventScroll: true});
  }
}

const MAX_DRAW_DELAY = 300; // milliseconds

let frame;
let delayedSince;

// A change has no condition until the node responds. Waiting for that saves a drawing, and avoids a flash of "unknown".
function drawSoon(time) {
  if (pollConditions() && time - (delayedSince ??= time) < MAX_DRAW_DELAY) {
    frame = requestAnimationFrame(drawSoon);
    return;
  }
  delayedSince = undefined;
  draw();
}

function onRedraw({detail: focus}) {
  cancelAnimationFrame(frame);
  if (focus) {
    draw();
    $(focus)?.focus();
  } else {
    frame = requestAnimationFrame(drawSoon);
  }
}

let watching;

// Browsers open six connections to a host at most. If hidden tabs kept their watches, the sixth tab would block all.
function watchWhileVisible() {
  watching?.abort();
  document.title = 'Muster';
  if (document.hidden) return;
  watching = new AbortController();
  watchServices(watching.signal);
  draw();
}

// Nothing polls or watches before this, because the node logs each refusal.
setUser(await signIn());

history.scrollRestoration = 'manual';
addEventListener('redraw', onRedraw);
addEventListener('hashchange', draw);
addEventListener('resize', draw); // The map and the labels of plots depend on the width.
document.addEventListener('visibilitychange', watchWhileVisible);
setInterval(redraw, SECOND);
setInterval(refreshOutputs, OUTPUT_INTERVAL);
handleKeys();
watchWhileVisible();
