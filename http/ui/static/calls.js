// The view of the calls between services. It opens with the map. One service is shown in columns: its callers, the service,
// what it calls, and what one of those calls.

import {
  availability, columnHead, command, haveCondition, href, link, message, rowLink, searchField, strip, troubleOf,
} from './components.js';
import {serviceNames} from './conditions.js';
import {isFailing, summarizeAll, summaryOf} from './diagnosis.js';
import {classes, h, isInUse, memoize} from './dom.js';
import {distinct, figure, list, parseDuration, percent} from './format.js';
import {layoutOf, namesIn, pairKey} from './layout.js';
import {securityText, serviceMap} from './map.js';
import {conditionsWarning, missingReports, readLimit, unavailable} from './notices.js';
import {callsTo, callsWindow, hasAllCalls, pollCalls, state} from './state.js';
import {failedTries} from './tries.js';

const RANKING_ROWS = 8;

// Sizes in pixels, as in style.css.
const HEAD_HEIGHT = 56;
const ROW_HEIGHT = 32;
const FOCUS_BOX = {top: HEAD_HEIGHT, height: 96};

const hasLatency = call => call.failed_ratio < 1 && parseDuration(call.p99) > 0;
const worstFirst = (a, b) => b.failed_ratio - a.failed_ratio || b.rate - a.rate;

/** Shows the map, or the calls of a service and those of its callee `next`. Both names are optional. */
export function callGraph(view, name, next) {
  const {data, error} = pollCalls();
  if (!data) return unavailable('the calls', error);
  if (!data.calls.length) return noCalls(data);

  const all = arrange(view, data.calls);
  const {layout, reason} = name ? {} : layoutOf(data.calls);
  const focused = reason ? view.name ??= firstService(all) : name;

  return h('div', {class: 'page'},
    h('h1', {}, focused ? serviceHeadline(focused, all) : mapHeadline(all)),
    reason && h('p', {class: 'lead'}, 'The service map is unavailable. ', reason),
    conditionsWarning(),
    // The line is always there, so that the map below it does not move.
    failedTries(name ? [summaryOf(name)] : summarizeAll(), {includeFailing: true}) ||
      h('p', {class: 'lead'}, 'No failed tries were reported for any instance that receives traffic.'),
    h('div', {class: 'tools'},
      serviceChooser(view, data.calls),
      name && link('All services', href('calls')),
      h('span', {class: 'count'}, `Calls in the last ${callsWindow()}. A retried call counts once.`, missingReports(data), ' ', readLimit())),
    !focused && !layout && h('p', {class: 'lead count'}, 'Loading the service map…'),
    focused && columns(all, focused, next),
    layout && serviceMap(data.calls, layout),
    (focused || layout) && h('div', {key: 'rankings', class: 'pair'},
      ranking('Highest failure rates across all services', all.filter(isFailing), 'No significant failures.'),
      ranking('Slowest calls across all services', slowestFirst(data.calls), 'No latency was reported.')));
}

function columns(all, name, next) {
  const from = service => all.filter(call => call.from === service);
  const callers = all.filter(call => call.to === name);
  const callees = from(name);
  const selected = callees.find(call => call.to === next) ?? callees.find(call => from(call.to).length);
  const further = selected ? from(selected.to) : [];
  const selectedRow = {top: HEAD_HEIGHT + callees.indexOf(selected) * ROW_HEIGHT, height: ROW_HEIGHT};
  const height = HEAD_HEIGHT + Math.max(callers.length, callees.length, further.length, 3) * ROW_HEIGHT;

  return h('div', {class: 'graph'},
    column(`Calls to ${name}`, callers, 'from'),
    lines(callers, FOCUS_BOX, height, 'in'),
    focusBox(name),
    lines(callees, FOCUS_BOX, height, 'out'),
    column(`Calls from ${name}`, callees, 'to', selected),
    lines(further, selectedRow, height, 'out'),
    selected && column(['Calls from ', link(selected.to, href('calls', selected.to))], further, 'to'));
}

// Returns the calls, the worst first. While a table is in use, the previous order is kept.
function arrange(view, calls) {
  if (!view.order || !isInUse('.page')) view.order = new Map(calls.toSorted(worstFirst).map((call, n) => [pairKey(call), n]));
  const position = call => view.order.get(pairKey(call)) ?? view.order.size;
  return calls.toSorted((a, b) => position(a) - position(b));
}

const slowestFirst = memoize(calls =>
  calls.filter(hasLatency).sort((a, b) => parseDuration(b.p99) - parseDuration(a.p99)));

// Chooses the caller with the worst failures, or else the busiest service that both gets and makes calls.
function firstService(calls) {
  const called = new Set(calls.map(call => call.to));
  return (calls.find(isFailing) ?? calls.find(call => called.has(call.from)) ?? calls[0]).from;
}

const few = names => list(names, 3).join('');
const hasCondition = (name, ...conditions) => conditions.includes(summaryOf(name).condition);

function mapHeadline(calls) {
  const trouble = troubleOf(summarizeAll());
  const failing = distinct(calls.filter(isFailing).map(call => call.to)).filter(name => !hasCondition(name, 'down', 'degraded'));
  if (failing.length) trouble.push(`Some calls to ${few(failing)} are failing.`);
  if (trouble.length) return trouble;
  if (!hasAllCalls()) return 'Some call reports are missing.';
  return calls.every(call => !call.failed_ratio) ? 'All reported calls are succeeding.' : 'Almost all reported calls are succeeding.';
}

function serviceHeadline(name, calls) {
  const summary = summaryOf(name);
  const totals = callsTo(name);
  const condition = [troubleOf([summary]), haveCondition([summary], 'maintenance')].flat();
  // The figures cover a minute or more and arrive late, so they can look good for a service that has just gone down.
  let incoming = !condition.length && `Calls to ${name} are succeeding. `;
  if (!totals) incoming = `No calls to ${name} were reported. `;
  else if (totals.failed_ratio >= 0.001) incoming = `${percent(totals.failed_ratio)} of calls to ${name} are failing. `;

  const outgoing = calls.filter(call => call.from === name);
  const failing = outgoing.filter(isFailing).map(call => `${call.to} (${percent(call.failed_ratio)})`);
  const down = outgoing.filter(call => !isFailing(call) && hasCondition(call.to, 'down')).map(call => call.to);
  return [
    condition, incoming,
    failing.length > 0 && `Its calls to ${few(failing)} are failing. `,
    down.length > 0 && `It calls ${few(down)}, which ${down.length > 1 ? 'are' : 'is'} down.`,
  ];
}

function serviceChooser(view, calls) {
  const text = view.search.trim().toLowerCase();
  const names = text ? [...namesIn(calls), ...serviceNames()] : [];
  const match = names.find(name => name === text) ?? names.find(name => name.includes(text));
  function onchange() {
    if (!match) return;
    view.search = '';
    location.hash = href('calls', match);
  }
  return [
    searchField(view, 'Show calls for a service', 'Find a service', {list: 'names', onchange}),
    h('datalist', {id: 'names'}, namesIn(calls).map(name => h('option', {}, name))),
    h('span', {class: 'count', role: 'status'}, text && !match && 'No matching services.'),
  ];
}

function focusBox(name) {
  const summary = state.services.has(name) && summaryOf(name);
  return h('section', {key: 'focus', class: 'focus'},
    h('h2', {}, name),
    summary && strip(summary),
    h('p', {class: 'count'}, summary ? link(availability(summary.all), href('services', name)) : 'not registered'));
}

const figureHeads = () => ['Calls/s', 'Failed', 'p99 ms'].map(label => columnHead(label, 'num'));

const figures = call => [
  h('td', {class: 'num'}, figure(call.rate)),
  h('td', {class: 'num failed'}, percent(call.failed_ratio)),
  h('td', {class: 'num'}, hasLatency(call) && figure(parseDuration(call.p99))),
];

// Lists one side of the calls, 'from' or 'to'. A click on a callee shows its calls in the next column.
function column(title, calls, side, selected) {
  function row(call) {
    const target = side === 'from' ? href('calls', call.from) : href('calls', call.from, call.to);
    const className = classes(isFailing(call) && 'unhealthy', call === selected && 'selected');
    return h('tr', {key: call[side], class: className}, h('th', {scope: 'row'}, rowLink(call[side], target)), figures(call));
  }
  return h('section', {class: 'calls'}, h('h2', {}, title), h('table', {},
    h('thead', {}, h('tr', {}, columnHead('Service'), figureHeads())),
    h('tbody', {}, calls.length ? calls.map(row) : emptyRow(4, 'None reported.'))));
}

const emptyRow = (colspan, text) => h('tr', {}, h('td', {class: 'count', colspan}, text));

// Connects the rows of a column with a box. The thickness of a line is the logarithm of its rate.
function lines(calls, box, height, direction) {
  const pitch = Math.min(9, box.height / calls.length);
  const paths = calls.map((call, n) => {
    const atBox = box.top + box.height / 2 + (n - (calls.length - 1) / 2) * pitch;
    const atRow = HEAD_HEIGHT + (n + 0.5) * ROW_HEIGHT;
    const [left, right] = direction === 'out' ? [atBox, atRow] : [atRow, atBox];
    return h('path', {
      class: isFailing(call) && 'bad',
      d: `M0 ${left} C40 ${left} 40 ${right} 80 ${right}`,
      'stroke-width': Math.max(1.5, 2 * Math.log10(call.rate + 1)),
    });
  });
  return h('svg', {class: 'lines', viewBox: `0 0 80 ${height}`, height, preserveAspectRatio: 'none', 'aria-hidden': 'true'},
    paths);
}

function ranking(title, calls, empty) {
  const row = call => h('tr', {key: pairKey(call), class: isFailing(call) && 'unhealthy'},
    h('th', {scope: 'row'}, link(call.from, href('calls', call.from))),
    h('td', {}, link(call.to, href('calls', call.from, call.to)), securityText(call) && h('span', {class: 'count'}, ` ${securityText(call)}`)),
    figures(call));
  return h('section', {}, h('table', {class: 'edges'},
    h('caption', {}, title),
    h('thead', {}, h('tr', {}, columnHead('Caller'), columnHead('Service'), figureHeads())),
    h('tbody', {}, calls.length ? calls.slice(0, RANKING_ROWS).map(row) : emptyRow(5, empty))));
}

const noCalls = data => message(`No calls were reported in the last ${callsWindow()}.`,
  readLimit() && h('p', {}, readLimit(), ' A call is shown only if you have read access to both the caller and the called service.'),
  h('p', {}, 'A node loses its call reports when it stops. Clients send new reports within a minute.',
    missingReports(data)),
  h('p', {}, 'Applications report their calls automatically if they use the proxy or the Go SDK:'),
  command('hc := &http.Client{Transport: mesh.NewTransport(c)}'),
  h('p', {}, 'To see an example, run:'),
  command('muster demo'));
