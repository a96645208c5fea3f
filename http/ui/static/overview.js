// The view of all services.

import {now, url} from './api.js';
import {
  age, button, columnHead, command, groupRow, haveCondition, href, legend, mark, message, rowLink, searchField, searchText,
  searchWords, serviceLink, strip, tagList, troubleOf,
} from './components.js';
import {SERVICE_CONDITIONS, areConditionsRecent, checkFirst, failedPlace} from './conditions.js';
import {summarizeAll, summaryOf} from './diagnosis.js';
import {classes, h, isInUse, memoize, redrawAndFocus} from './dom.js';
import {feed, sinceYesterday} from './feed.js';
import {MINUTE, clock, compareNames, count, distinct, duration, list, number, shellWord} from './format.js';
import {callsWarning, conditionsWarning, readLimit} from './notices.js';
import {MEASURES, axisFor, currentPoint, plotCells, seriesProblem} from './plots.js';
import {rolloutBadge} from './rollout.js';
import {curl} from './session.js';
import {
  MAX_SERIES, calls, callsTo, callsWindow, historyOfAll, isLive, may, pointsOf, pollSeries, user,
} from './state.js';
import {failedTries} from './tries.js';

const MAX_ROWS = 100; // of the table, until the user asks for more
const MAX_PLAIN = 200; // likewise, of the list of services that work and have no message
const MAX_TALL_ROWS = 8; // With more services, the plots are one line high.

const RANKS = Object.keys(SERVICE_CONDITIONS);

const byName = (a, b) => compareNames(a.name, b.name);
const share = ({available, all}) => available.length / (all.length || 1);
const byShare = (a, b) => share(a) - share(b);
const byCondition = (a, b) => RANKS.indexOf(a.condition) - RANKS.indexOf(b.condition);
const byFailedCalls = (a, b) => (b.answer.failed_ratio ?? 0) - (a.answer.failed_ratio ?? 0);
const worstFirst = (a, b) => byCondition(a, b) || byFailedCalls(a, b) || b.failing.length - a.failing.length || byShare(a, b);
const messageOf = summary => summary.answer.message ?? '';
const isPlain = summary => summary.condition === 'working' && !summary.answer.message;

const transitionsByService = memoize(transitions => Map.groupBy(transitions, t => t.service));
const transitionsOf = name => transitionsByService(historyOfAll().transitions).get(name) ?? [];
const changedAt = summary => Math.max(summary.changed, transitionsOf(summary.name)[0]?.time ?? 0);

const COLUMNS = [
  {label: 'Service', compare: byName},
  {label: 'Available', className: 'num', compare: (a, b) => a.available.length - b.available.length},
  {label: 'Instances by zone', compare: byShare},
  {label: 'Problem', compare: (a, b) => byCondition(a, b) || compareNames(messageOf(a), messageOf(b))},
  {label: 'Changed', className: 'num', compare: (a, b) => changedAt(b) - changedAt(a)},
];

// With few services, each has a row with plots. What is wrong goes below the rest of the row.
const PLOT_COLUMNS = [
  ...COLUMNS.slice(0, 3),
  ...MEASURES.map(({head, field}) => ({label: head, className: 'measure', compare: (a, b) => latest(b, field) - latest(a, field)})),
  COLUMNS.at(-1),
];
const latest = ({name}, field) => currentPoint(name)?.[field] ?? -1;

function plotsOf(all) {
  const names = all.map(s => s.name);
  const series = pollSeries(names);
  const className = all.length > MAX_TALL_ROWS ? 'with-plots compact' : 'with-plots';
  const latestLoss = historyOfAll().transitions.find(t => t.to === 'unhealthy');
  return {series, className, axis: axisFor(names, latestLoss)};
}

export function overview(view) {
  const all = summarizeAll().sort(byName);
  if (!all.length) return noServices(view);

  const groups = Object.groupBy(all, summary => summary.condition);
  const words = searchWords(view);
  const filtered = Boolean(words.length || view.group);
  const plots = all.length <= MAX_SERIES && plotsOf(all);
  if (!(plots ? PLOT_COLUMNS : COLUMNS).includes(view.column)) view.column = null;
  const grouped = !filtered && !view.column;
  const plain = grouped && !plots ? all.filter(isPlain) : [];
  const rows = all.filter(s => plain.length ? !isPlain(s) : (!view.group || s.condition === view.group) && matches(s, words));
  rows.sort((a, b) => view.column ? view.column.compare(a, b) * view.direction : worstFirst(a, b));

  return h('div', {class: 'page split'},
    h('section', {},
      h('h1', {}, headline(all, groups)),
      h('p', {class: 'lead'}, whereToLook(view, all, groups), ' ', readLimit()),
      failedTries(all),
      conditionsWarning(),
      plots && callsWarning(),
      sinceYesterday(),
      h('div', {class: 'tools'},
        searchField(view, 'Find services', 'Name, tag, instance or address'),
        tabs(view, all, groups),
        h('span', {class: 'count', role: 'status'}, filtered && count(rows.length, 'service'))),
      table(view, rows, grouped, plots),
      plots && rows.length > 0 && h('p', {key: 'plots', class: 'rest count'},
        `Calls to each service. A retried call counts once. Values cover the last ${callsWindow()}; `,
        `plots cover ${duration(plots.axis.end - plots.axis.begin)}.`,
        seriesProblem(plots.series)),
      filtered && !rows.length && h('p', {key: 'none', class: 'rest count'},
        'No matching services. You can search by name, tag, version, zone, instance ID or address.'),
      plain.length > 0 && plainList(view, plain, groups.working)),
    feed(view));
}

const matches = (summary, words) => words.every(word =>
  summary.name.includes(word) || summary.all.some(instance => searchText(instance).includes(word)));

function headline(all, {working = [], maintenance}) {
  const trouble = troubleOf(all);
  if (trouble.length) return trouble;
  const [is, are] = isLive() && areConditionsRecent() ? ['is', 'are'] : ['was', 'were'];
  return [
    working.length === 1 && [serviceLink(working[0].name), ` ${is} working. `],
    working.length > 1 && `${maintenance ? '' : 'All '}${number(working.length)} services ${are} working. `,
    haveCondition(all, 'maintenance'),
  ];
}

function checkPlace(view, {kind, name, instances, since}) {
  function show() {
    view.search = name;
    redrawAndFocus('#search');
  }
  return [
    `All ${number(instances)} instances ${kind === 'zone' ? 'in' : 'at'} `, button(name, show, {class: 'inline'}),
    ` have failed, starting at ${clock(since)}. Check that ${kind} first.`,
  ];
}

function whereToLook(view, all, {down, degraded, unknown}) {
  if (failedPlace()) return checkPlace(view, failedPlace());
  if (checkFirst()) {
    const {name, answer} = summaryOf(checkFirst());
    return ['Check ', serviceLink(name), ` first: ${answer.message}`, answer.since && ` (since ${clock(answer.since)})`, '.'];
  }
  if (down || degraded) return 'The next call reports will show where the failures begin.';
  if (unknown) return [serviceLink(unknown[0].name), `: ${messageOf(unknown[0])}.`];
  const total = field => all.reduce((n, summary) => n + summary[field].length, 0);
  const part = (field, words) => total(field) > 0 && `, ${number(total(field))} ${words}`;
  return [
    `${count(total('available'), 'instance')} available`, part('warning', 'of them with a warning'),
    part('unknown', 'starting'), part('idle', 'without traffic'), part('maintenance', 'in maintenance'), '.',
  ];
}

function tabs(view, all, groups) {
  const tab = (group, label, services = []) => button([label, ' ', h('span', {}, number(services.length))],
    () => view.group = group, {'aria-pressed': String(view.group === group)});
  return h('div', {class: 'tabs', role: 'group', 'aria-label': 'Show'},
    tab(undefined, 'All', all),
    Object.entries(SERVICE_CONDITIONS).map(([group, label]) => tab(group, label, groups[group])));
}

// While the table is in use, a row moves only to another heading, and new rows go to the end.
function inStableOrder(view, rows, grouped) {
  const keepOrder = view.order && view.searched === view.search && isInUse('.services');
  if (!keepOrder) Object.assign(view, {order: new Map(rows.map(({name}, n) => [name, n])), searched: view.search});
  const position = ({name}) => view.order.get(name) ?? view.order.size;
  return rows.toSorted((a, b) => (grouped && byCondition(a, b)) || position(a) - position(b));
}

function table(view, rows, grouped, plots) {
  const limit = view.maxRows ?? MAX_ROWS;
  const shown = inStableOrder(view, rows.slice(0, limit), grouped);
  if (!shown.length) return null;
  const sections = Map.groupBy(shown, s => grouped && SERVICE_CONDITIONS[s.condition]);
  const size = heading => rows.filter(s => SERVICE_CONDITIONS[s.condition] === heading).length;

  return [
    h('table', {class: plots ? 'services ' + plots.className : 'services', 'aria-label': 'Services'},
      h('thead', {}, h('tr', {},
        (plots ? PLOT_COLUMNS : COLUMNS).map(column => sortableHead(view, column)),
        plots && columnHead('Problem', 'sr-only'))),
      [...sections].map(([heading, summaries]) => h('tbody', {key: heading},
        heading && groupRow(heading, number(size(heading)), 5),
        summaries.map(summary => row(summary, plots))))),
    rows.length > limit && h('p', {key: 'rest', class: 'rest'},
      button(`Show more (${number(rows.length)} total)`, () => view.maxRows = limit + MAX_ROWS)),
  ];
}

// Clicks sort by the column, then in reverse, then by trouble again.
function sortableHead(view, column) {
  const sorted = view.column === column;
  const [order, arrow] = view.direction > 0 ? ['ascending', ' ↓'] : ['descending', ' ↑'];
  function sort() {
    if (!sorted) Object.assign(view, {column, direction: 1});
    else if (view.direction > 0) view.direction = -1;
    else view.column = null;
    view.order = null;
  }
  return h('th', {scope: 'col', class: column.className, 'aria-sort': sorted && order},
    button([column.label, sorted && arrow], sort, {}));
}

const marksCell = memoize(summary => h('td', {}, summary.all.length > 0 && strip(summary)));
const tagsOf = memoize(({all}) => tagList(distinct(all.flatMap(instance => instance.tags ?? [])).sort(compareNames)));

function callCells({name}, {series, axis}) {
  if (callsTo(name) || pointsOf(name).length) return plotCells(name, transitionsOf(name), axis);
  const callees = calls().filter(call => call.from === name).map(call => call.to);
  let text = 'No incoming calls were reported.';
  if (callees.length) text += ` It calls ${list(callees, 3).join('')}.`;
  return h('td', {class: 'no-calls count', colspan: MEASURES.length}, series.data && text);
}

function row(summary, plots) {
  const target = href('services', summary.name);
  const changed = changedAt(summary);
  function onclick(event) {
    if (!event.target.closest('a') && getSelection().isCollapsed) location.hash = target;
  }
  const className = classes(summary.condition, summary.answer.failed_ratio && 'failing', now() - changed < MINUTE && 'fresh');
  const why = h('td', {class: 'why'}, messageOf(summary));
  const when = h('td', {class: 'num when'}, changed > 0 && age(changed));
  return h('tr', {key: summary.name, class: className, 'data-go': true, onclick},
    h('th', {scope: 'row'}, rowLink(summary.label, target), rolloutBadge(summary.name), tagsOf(summary)),
    h('td', {class: 'num available'}, h('b', {}, number(summary.available.length)), ` of ${number(summary.all.length)}`),
    marksCell(summary),
    plots ? [callCells(summary, plots), when, why] : [why, when]);
}

const plainItem = (summary, badge) => h('li', {key: summary.name},
  rowLink(summary.label, href('services', summary.name)),
  h('span', {class: 'sr-only'}, `, ${count(summary.all.length, 'instance')}`),
  badge,
  strip(summary, 6));
const itemWithoutBadge = memoize(plainItem);

function plainList(view, services, working) {
  const shown = view.allPlain ? services : services.slice(0, MAX_PLAIN);
  function item(summary) {
    const badge = rolloutBadge(summary.name);
    return badge ? plainItem(summary, badge) : itemWithoutBadge(summary);
  }
  return h('section', {class: 'plain-list'},
    h('h2', {}, services.length < working.length ? 'Also working ' : 'Working ', h('span', {}, number(services.length))),
    h('ul', {}, shown.map(item)),
    shown.length < services.length &&
      h('p', {class: 'rest'}, button(`Show all ${number(services.length)}`, () => view.allPlain = true)));
}

function noServices(view) {
  const hasPast = historyOfAll().transitions.length > 0 || historyOfAll().hasFailedStarts;
  let title = hasPast ? 'No services are currently registered.' : 'Nothing is registered yet.';
  if (!may('read', '*')) title = 'No services are visible to you.';
  const content = may('write', 'hello') ? firstSteps() : h('p', {}, readLimit() ?? 'Services appear here within a second of registering.');
  if (!hasPast) return message(title, conditionsWarning(), content);
  return h('div', {class: 'page split'}, h('section', {class: 'message'}, h('h1', {}, title), conditionsWarning(), content), feed(view));
}

function firstSteps() {
  const node = url('..').replace(/\/$/, '');
  return [
    user()?.identity && h('p', {}, 'These commands need MUSTER_TOKEN_FILE and MUSTER_CA_FILE, as muster dev --secure prints them.'),
    h('p', {}, 'Start any application with muster run to register it on startup and deregister it on exit:'),
    command(`muster run hello --addr ${shellWord(node)} --port 8000 -- python3 -m http.server 8000`),
    h('p', {}, 'Or register over HTTP:'),
    command(`${curl('services/hello/instances/h1', '-X PUT ')} -d '{"address": "127.0.0.1", "port": 8000}'`),
    h('p', {class: 'wait'}, mark('unknown'), 'Waiting for an instance. It will appear here within a second of registering.'),
    h('h2', {}, 'Legend'),
    legend(),
  ];
}
