// The view of all services.

import {now, url} from './api.js';
import {
  age, button, columnHead, command, groupRow, href, legend, mark, message, rowLink, searchField, searchText, searchWords,
  serviceLink, strip, tagList,
} from './components.js';
import {earliest, isFailing, outages, problemsOf, summarizeAll, summaryOf} from './diagnosis.js';
import {h, isInUse, memoize, redrawAndFocus} from './dom.js';
import {feed, sinceYesterday} from './feed.js';
import {HOUR, MINUTE, clock, compareNames, count, distinct, duration, list, number, shellWord} from './format.js';
import {PERIODS, pollEvents} from './history.js';
import {callsWarning, readLimit} from './notices.js';
import {MEASURES, axisFor, currentPoint, plotCells, seriesProblem} from './plots.js';
import {rolloutBadge} from './rollout.js';
import {curl} from './session.js';
import {
  MAX_SERIES, calledServices, calls, callsTo, callsWindow, hasAllCalls, historyOfAll, isLive, may, pointsOf, pollSeries, state, user,
} from './state.js';
import {failedTries} from './tries.js';

const MAX_ROWS = 100; // of the table, until the user asks for more
const MAX_HEALTHY = 200; // likewise, of the list of healthy services
const MAX_TALL_ROWS = 8; // With more services, the plots are one line high.

const GROUPS = {
  down: 'Down', failing: 'Failing calls', partly: 'Degraded', remote: 'Served remotely', maintenance: 'In maintenance', healthy: 'Healthy',
};

const byName = (a, b) => compareNames(a.name, b.name);
const share = ({available, all}) => available.length / (all.length || 1);
const byShare = (a, b) => share(a) - share(b);
const byGroup = (a, b) => Object.keys(GROUPS).indexOf(a.group) - Object.keys(GROUPS).indexOf(b.group);
const byFailedCalls = (a, b) => (b.failingCalls?.failed_ratio ?? 0) - (a.failingCalls?.failed_ratio ?? 0);
const worstFirst = (a, b) => byGroup(a, b) || byFailedCalls(a, b) || b.failing.length - a.failing.length || byShare(a, b);

const callersByService = memoize(calls => Map.groupBy(calls, call => call.to));
const callerCount = summary => callersByService(calls()).get(summary.name)?.length ?? 0;

const latestByService = memoize(transitions => new Map(transitions.toReversed().map(t => [t.service, t])));
const latestTransitions = () => latestByService(historyOfAll().transitions);
const changedAt = summary => Math.max(summary.changed, latestTransitions().get(summary.name)?.time ?? 0);

const COLUMNS = [
  {label: 'Service', compare: byName},
  {label: 'Available', className: 'num', compare: (a, b) => a.available.length - b.available.length},
  {label: 'Instances by zone', compare: byShare},
  {label: 'Problem', compare: (a, b) => byGroup(a, b) || compareNames(problemsOf(a), problemsOf(b))},
  {label: 'Callers', className: 'num wide', compare: (a, b) => callerCount(b) - callerCount(a)},
  {label: 'Changed', className: 'num', compare: (a, b) => changedAt(b) - changedAt(a)},
];

// With few services, each has a row with plots. What is wrong goes below the rest of the row.
const PLOT_COLUMNS = [
  ...COLUMNS.slice(0, 3),
  ...MEASURES.map(({head, field}) => ({label: head, className: 'measure', compare: (a, b) => latest(b, field) - latest(a, field)})),
  COLUMNS.at(-1),
];
const latest = ({name}, field) => currentPoint(name)?.[field] ?? -1;

const transitionsByService = memoize(transitions => Map.groupBy(transitions, t => t.service));

function plotsOf(all) {
  const names = all.map(s => s.name);
  const series = pollSeries(names);
  const className = all.length > MAX_TALL_ROWS ? 'with-plots compact' : 'with-plots';
  const latestLoss = historyOfAll().transitions.find(t => t.to === 'unhealthy');
  return {series, className, axis: axisFor(names, latestLoss)};
}

export function overview(view) {
  const all = [...summarizeAll(), ...missingServices().map(summaryOf)].sort(byName);
  if (!all.length) return noServices(view);

  const groups = Object.fromEntries(Object.keys(GROUPS).map(group => [group, all.filter(s => s.group === group)]));
  const failedMachines = outages(all, 'address');
  const words = searchWords(view);
  const filtered = Boolean(words.length || view.group);
  const plots = all.length <= MAX_SERIES && plotsOf(all);
  if (!(plots ? PLOT_COLUMNS : COLUMNS).includes(view.column)) view.column = null;
  const grouped = !filtered && !view.column;
  const listsHealthy = grouped && !plots;
  const rows = listsHealthy ? all.filter(s => s.group !== 'healthy') : (groups[view.group] ?? all).filter(s => matches(s, words));
  rows.sort((a, b) => view.column ? view.column.compare(a, b) * view.direction : worstFirst(a, b));

  return h('div', {class: 'page split'},
    h('section', {},
      h('h1', {}, headline(all, groups)),
      h('p', {class: 'lead'}, whereToLook(view, all, groups, failedMachines), ' ', readLimit()),
      failedTries(calledServices()),
      callsWarning(),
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
      listsHealthy && groups.healthy.length > 0 && healthyList(view, groups.healthy)),
    feed(view));
}

const matches = (summary, words) => words.every(word =>
  summary.name.includes(word) || summary.all.some(instance => searchText(instance).includes(word)));

// The last transitions of services that lost all instances to expired leases. The registry no longer lists them.
const expiredServices = () => [...latestTransitions().values()]
  .filter(t => t.cause === 'lease_reaped' && now() - t.time < HOUR && !state.services.has(t.service));

// The names of services that are not registered but should be: their leases have expired, or calls to them fail.
const missingServices = () => distinct([...expiredServices(), ...calledServices().filter(isFailing)].map(s => s.service))
  .filter(name => !state.services.has(name));

// A service that runs only at another site is no news. The history knows the difference.
const hasFailedOver = ({name}) => pollEvents(PERIODS.day).data?.events
  .some(event => event.kind === 'failover' && event.ongoing && event.service === name);

function headline(all, {down, failing, partly, remote}) {
  const named = services => services.length > 2 ? count(services.length, 'service') : list(services.map(s => serviceLink(s.name)));
  const {versions = [], others = []} = Object.groupBy(partly, s => s.failingVersion ? 'versions' : 'others');
  const {retried = [], lost = []} = Object.groupBy(others, s => s.failing.length ? 'retried' : 'lost');
  const parts = [];
  if (down.length) parts.push(named(down), down.length === 1 ? ' is down. ' : ' are down. ');
  if (failing.length) parts.push('Calls to ', named(failing), ' are failing. ');
  if (versions.length) parts.push('A version of ', named(versions), ' is failing. ');
  if (retried.length) {
    const one = retried.flatMap(s => s.failing).length === 1;
    parts.push(one ? 'An instance of ' : 'Instances of ', named(retried), one ? ' is failing. ' : ' are failing. ');
  }
  const failedOver = remote.filter(hasFailedOver);
  if (failedOver.length) parts.push(named(failedOver), failedOver.length === 1 ? ' is' : ' are', ' served from another site. ');
  if (lost.length) {
    const words = parts.length ? ['other service has', 'other services have'] : ['service has', 'services have'];
    parts.push(`${count(lost.length, ...words)} lost instances.`);
  }
  if (parts.length) return parts;
  const verdict = hasAllCalls() ? 'healthy' : 'registered'; // Checks alone do not show that a service works.
  if (all.length === 1) return [serviceLink(all[0].name), ` ${isLive() ? 'is' : 'was'} ${verdict}.`];
  return `All ${number(all.length)} services ${isLive() ? 'are' : 'were'} ${verdict}.`;
}

function whereToLook(view, all, {down, failing, partly}, failedMachines) {
  function outage([place, instances], preposition, kind) {
    function show() {
      view.search = place;
      redrawAndFocus('#search');
    }
    return [
      `All ${number(instances.length)} instances ${preposition} `, button(place, show, {class: 'inline'}),
      ` have failed, starting at ${clock(earliest(instances))}. Check that ${kind} first.`,
    ];
  }
  const [zone] = outages(all, 'zone');
  const [machine] = failedMachines;
  if (zone && zone[1].length > (machine?.[1].length ?? 0)) return outage(zone, 'in', 'zone');
  if (machine) return outage(machine, 'at', 'machine');

  const [expired] = expiredServices();
  if (expired) {
    const cause = expired.check ? 'a health check had been failing for too long' : 'it stopped sending heartbeats';
    return ['The last instance of ', serviceLink(expired.service), ` was removed at ${clock(expired.time)} because ${cause}.`];
  }
  const [worst] = [...down, ...failing, ...partly].sort(worstFirst);
  if (worst?.failingCalls || worst?.failingVersion || worst?.failing.length) {
    return ['Check ', serviceLink(worst.name), ` first: ${problemsOf(worst)}.`];
  }
  if (worst) {
    const failed = [...worst.unhealthy, ...worst.preserved, ...worst.unknown];
    const since = earliest(failed.length ? failed : worst.maintenance);
    return ['Check ', serviceLink(worst.name), ` first: ${problemsOf(worst)} (since ${clock(since)}).`];
  }
  const total = field => all.reduce((n, summary) => n + summary[field].length, 0);
  const part = (field, words) => total(field) > 0 && `, ${number(total(field))} ${words}`;
  return [
    `${count(total('available'), 'instance')} available`,
    part('warning', 'of them with a warning'), part('unknown', 'starting'), part('maintenance', 'in maintenance'), '.',
  ];
}

function tabs(view, all, groups) {
  const tab = (group, label, services) => button([label, ' ', h('span', {}, number(services.length))],
    () => view.group = group, {'aria-pressed': String(view.group === group)});
  const isOffered = group => group !== 'remote' || groups.remote.length > 0 || view.group === group; // Most teams have one site.
  return h('div', {class: 'tabs', role: 'group', 'aria-label': 'Show'},
    tab(undefined, 'All', all),
    Object.entries(GROUPS).filter(([group]) => isOffered(group)).map(([group, label]) => tab(group, label, groups[group])));
}

// While the table is in use, a row moves only to another heading, and new rows go to the end.
function inStableOrder(view, rows, grouped) {
  const keepOrder = view.order && view.searched === view.search && isInUse('.services');
  if (!keepOrder) Object.assign(view, {order: new Map(rows.map(({name}, n) => [name, n])), searched: view.search});
  const position = ({name}) => view.order.get(name) ?? view.order.size;
  return rows.toSorted((a, b) => (grouped && byGroup(a, b)) || position(a) - position(b));
}

function table(view, rows, grouped, plots) {
  const limit = view.maxRows ?? MAX_ROWS;
  const shown = inStableOrder(view, rows.slice(0, limit), grouped);
  if (!shown.length) return null;
  const sections = Map.groupBy(shown, s => grouped && GROUPS[s.group]);
  const size = heading => rows.filter(s => GROUPS[s.group] === heading).length;

  return [
    h('table', {class: plots ? 'services ' + plots.className : 'services', 'aria-label': 'Services'},
      h('thead', {}, h('tr', {},
        (plots ? PLOT_COLUMNS : COLUMNS).map(column => sortableHead(view, column)),
        plots && columnHead('Problem', 'sr-only'))),
      [...sections].map(([heading, summaries]) => h('tbody', {key: heading},
        heading && groupRow(heading, number(size(heading))),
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
  const transitions = transitionsByService(historyOfAll().transitions).get(name) ?? [];
  if (callsTo(name) || pointsOf(name).length) return plotCells(name, transitions, axis);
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
  const className = summary.group + (now() - changed < MINUTE ? ' fresh' : '');
  const why = h('td', {class: 'why'}, problemsOf(summary));
  const when = h('td', {class: 'num when'}, changed > 0 && age(changed));
  return h('tr', {key: summary.name, class: className, 'data-go': true, onclick},
    h('th', {scope: 'row'}, rowLink(summary.label, target), rolloutBadge(summary.name), tagsOf(summary)),
    h('td', {class: 'num available'}, h('b', {}, number(summary.available.length)), ` of ${number(summary.all.length)}`),
    marksCell(summary),
    plots ? [callCells(summary, plots), when, why] : [why, h('td', {class: 'num wide'}, callerCount(summary) || ''), when]);
}

const healthyItem = (summary, badge) => h('li', {key: summary.name},
  rowLink(summary.label, href('services', summary.name)),
  h('span', {class: 'sr-only'}, `, ${count(summary.all.length, 'instance')}`),
  badge,
  strip(summary, 6));
const plainHealthyItem = memoize(healthyItem);

function healthyList(view, services) {
  const shown = view.allHealthy ? services : services.slice(0, MAX_HEALTHY);
  function item(summary) {
    const badge = rolloutBadge(summary.name);
    return badge ? healthyItem(summary, badge) : plainHealthyItem(summary);
  }
  return h('section', {class: 'healthy-list'},
    h('h2', {}, 'Healthy ', h('span', {}, number(services.length))),
    h('ul', {}, shown.map(item)),
    shown.length < services.length &&
      h('p', {class: 'rest'}, button(`Show all ${number(services.length)}`, () => view.allHealthy = true)));
}

function noServices(view) {
  const hasPast = historyOfAll().transitions.length > 0 || historyOfAll().hasFailedStarts;
  let title = hasPast ? 'No services are currently registered.' : 'Nothing is registered yet.';
  if (!may('read', '*')) title = 'No services are visible to you.';
  const content = may('write', 'hello') ? firstSteps() : h('p', {}, readLimit() ?? 'Services appear here within a second of registering.');
  if (!hasPast) return message(title, content);
  return h('div', {class: 'page split'}, h('section', {class: 'message'}, h('h1', {}, title), content), feed(view));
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
