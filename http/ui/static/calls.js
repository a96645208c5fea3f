// The view of the calls between services, in columns: callers, one service, what it calls, and what one of those calls.

import {availability, columnHead, command, href, link, message, rowLink, searchField, strip} from './components.js';
import {isFailing, summaryOf} from './diagnosis.js';
import {h, isInUse, memoize} from './dom.js';
import {compareNames, distinct, figure, list, parseDuration, percent} from './format.js';
import {missingReports, readLimit, unavailable} from './notices.js';
import {pollCalls, state} from './state.js';

const RANKING_ROWS = 8;

// Sizes in pixels, as in style.css.
const HEAD_HEIGHT = 56;
const ROW_HEIGHT = 32;
const FOCUS_BOX = {top: HEAD_HEIGHT, height: 96};

const hasLatency = call => call.failed < 1 && parseDuration(call.p99) > 0;
const worstFirst = (a, b) => b.failed - a.failed || b.rate - a.rate;
const sum = (calls, value) => calls.reduce((total, call) => total + value(call), 0);

/** Shows the calls of a service, and those of its callee `next`. Both names are optional. */
export function callGraph(view, name, next) {
  const {data, error} = pollCalls();
  if (!data) return unavailable('the calls', error);
  if (!data.calls.length) return noCalls(data);

  const all = arrange(view, data.calls);
  const from = service => all.filter(call => call.from === service);
  name ??= view.name ??= firstService(all);
  const callers = all.filter(call => call.to === name);
  const callees = from(name);
  const selected = callees.find(call => call.to === next) ?? callees.find(call => from(call.to).length);
  const further = selected ? from(selected.to) : [];
  const selectedRow = {top: HEAD_HEIGHT + callees.indexOf(selected) * ROW_HEIGHT, height: ROW_HEIGHT};
  const height = HEAD_HEIGHT + Math.max(callers.length, callees.length, further.length, 3) * ROW_HEIGHT;

  return h('div', {class: 'page'},
    h('h1', {}, headline(name, callers, callees)),
    h('div', {class: 'tools'},
      serviceChooser(view, data.calls),
      h('span', {class: 'count'}, 'Last 5 minutes, as the callers saw it.', missingReports(data), ' ', readLimit())),
    h('div', {class: 'graph'},
      column(`Callers of ${name}`, callers, 'from'),
      lines(callers, FOCUS_BOX, height, 'in'),
      focusBox(name),
      lines(callees, FOCUS_BOX, height, 'out'),
      column(`${name} calls`, callees, 'to', selected),
      lines(further, selectedRow, height, 'out'),
      selected && column([link(selected.to, href('calls', selected.to)), ' calls'], further, 'to')),
    h('div', {class: 'pair'},
      ranking('Worst failures anywhere', all.filter(isFailing), 'No pair of services has 1% of failed calls or more.'),
      ranking('Slowest calls anywhere', slowestFirst(data.calls), 'No latency is known.')));
}

// Returns the calls, the worst first. While a table is in use, the previous order is kept.
function arrange(view, calls) {
  const key = call => `${call.from} ${call.to}`;
  if (!view.order || !isInUse('.page')) view.order = new Map(calls.toSorted(worstFirst).map((call, n) => [key(call), n]));
  const position = call => view.order.get(key(call)) ?? view.order.size;
  return calls.toSorted((a, b) => position(a) - position(b));
}

const slowestFirst = memoize(calls =>
  calls.filter(hasLatency).sort((a, b) => parseDuration(b.p99) - parseDuration(a.p99)));

// Chooses the caller with the worst failures, or else the busiest service that both gets and makes calls.
function firstService(calls) {
  const called = new Set(calls.map(call => call.to));
  return (calls.find(isFailing) ?? calls.find(call => called.has(call.from)) ?? calls[0]).from;
}

// The figures cover minutes and arrive late, so they can look good for a service that has just gone down.
const isDown = name => state.services.has(name) && summaryOf(name).group === 'down';

function headline(name, callers, callees) {
  const failed = sum(callers, call => call.rate * call.failed) / sum(callers, call => call.rate);
  let incoming = `${name} responds to its callers.`;
  if (isDown(name)) incoming = `${name} is down.`;
  else if (!callers.length) incoming = `No calls to ${name} are known.`;
  else if (failed === 1) incoming = `${name} fails every call it gets.`;
  else if (failed >= 0.001) incoming = `${name} fails ${percent(failed)} of the calls it gets.`;

  const failing = callees.filter(isFailing).map(call => `${call.failed === 1 ? 'all' : percent(call.failed)} to ${call.to}`);
  if (failing.length) return [incoming, ' Of its own, ', list(failing, 3), ' fail.'];
  const down = callees.map(call => call.to).filter(isDown);
  if (down.length) return [incoming, ' It calls ', list(down, 3), `, which ${down.length > 1 ? 'are' : 'is'} down.`];
  return [incoming, callees.length > 0 && ' The services that it calls respond.'];
}

const namesIn = memoize(calls => distinct(calls.flatMap(call => [call.from, call.to])).sort(compareNames));

function serviceChooser(view, calls) {
  function onchange({target: {value}}) {
    const name = namesIn(calls).includes(value) ? value : namesIn(calls).find(name => name.includes(value));
    if (!value || !name) return;
    view.search = '';
    location.hash = href('calls', name);
  }
  return [
    searchField(view, 'Show the calls of', 'Another service', {list: 'names', onchange}),
    h('datalist', {id: 'names'}, namesIn(calls).map(name => h('option', {}, name))),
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
  h('td', {class: 'num failed'}, percent(call.failed)),
  h('td', {class: 'num'}, hasLatency(call) && figure(parseDuration(call.p99))),
];

// Lists one side of the calls, 'from' or 'to'. A click on a callee shows its calls in the next column.
function column(title, calls, side, selected) {
  function row(call) {
    const target = side === 'from' ? href('calls', call.from) : href('calls', call.from, call.to);
    const className = [isFailing(call) && 'unhealthy', call === selected && 'selected'].filter(Boolean).join(' ');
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
  const row = call => h('tr', {key: `${call.from} ${call.to}`, class: isFailing(call) && 'unhealthy'},
    h('th', {scope: 'row'}, link(call.from, href('calls', call.from))),
    h('td', {}, link(call.to, href('calls', call.from, call.to))),
    figures(call));
  return h('section', {}, h('table', {class: 'edges'},
    h('caption', {}, title),
    h('thead', {}, h('tr', {}, columnHead('Caller'), columnHead('Called'), figureHeads())),
    h('tbody', {}, calls.length ? calls.slice(0, RANKING_ROWS).map(row) : emptyRow(5, empty))));
}

const noCalls = data => message('No calls of the last 5 minutes are known.',
  readLimit() && h('p', {}, readLimit(), ' A call is shown if you may read both of its services.'),
  h('p', {}, 'A node that stops loses the reports that it has received. Clients report again within a minute.',
    missingReports(data)),
  h('p', {}, 'Applications report their calls by themselves if they make them through the Go SDK:'),
  command('hc := &http.Client{Transport: mesh.NewTransport(c)}'),
  h('p', {}, 'To see an example, run:'),
  command('muster demo'));
