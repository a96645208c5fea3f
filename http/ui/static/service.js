// The view of one service: what is wrong, the release, the plots, the instances by version, and then the details.

import {Action} from './action.js';
import {now, servicePath} from './api.js';
import {
  CONDITION_WORDS, age, availability, button, columnHead, definitions, groupRow, hostPort, href, link, mark, onFirstClick,
  searchField, searchText, searchWords, serviceLink, tagList,
} from './components.js';
import {SERVICE_CONDITIONS} from './conditions.js';
import {CONDITIONS, conditionOf, conditionSince, earliest, hasAddress, ids, isAvailable, sourceOf, summaryOf} from './diagnosis.js';
import {h, isInUse, memoize, redrawAndFocus} from './dom.js';
import {feed} from './feed.js';
import {
  HOUR, MINUTE, SECOND, clock, compareNames, count, distinct, duration, exactClock, list, number, parseDuration, shellArguments,
} from './format.js';
import {callsWarning, conditionsWarning, noPermission} from './notices.js';
import {servicePlots} from './plots.js';
import {policyOf, versionName} from './policy.js';
import {retryOf, rolloutOf} from './rollout.js';
import {calls, callsTo, hasNoLeader, historyOf, may, nodeIsDown, poll, state} from './state.js';
import {failedTries, triesOf} from './tries.js';

const SEARCH_ABOVE = 30; // instances
const LARGE_ABOVE = 100; // instances; a large service lists only the first ones in trouble
const TROUBLE_ROWS = 15; // of each version of a large service
const MORE_ROWS = 100; // for each click

export function service(view, name) {
  const watchers = may('read', name) && poll(servicePath(name) + '/watchers', 5 * SECOND);
  if (!watchers || watchers.error?.denied) {
    return noPermission(name, watchers.error?.missingPermission ?? {permission: 'read', service: name});
  }
  const history = historyOf(name);
  const summary = summaryOf(name);
  const registered = summary.all.length > 0;
  const isKnown = summary.condition !== 'absent';
  view.actions ??= new Map(); // by instance
  const edited = summary.instances.get(view.form?.id);
  const isDone = edited?.maintenance.enabled && !view.actions.get(edited.id)?.isPending; // A write can succeed after its timeout.
  if (!edited || isDone) view.form = null;
  return h('div', {class: 'page split'},
    h('section', {},
      h('h1', {}, isKnown ? headline(summary) : `Service “${name}” not found.`),
      h('p', {class: 'lead'},
        isKnown ? explanation(summary) : 'Nothing is registered under that name. This page will update when an instance registers.'),
      failedTries([summary]),
      conditionsWarning(),
      callsWarning(),
      retryOf(view, name),
      rolloutOf(view, summary),
      servicePlots(view, name, history.transitions),
      registered && (summary.all.length > SEARCH_ABOVE || view.search) && h('div', {key: 'tools', class: 'tools'},
        searchField(view, 'Find instances', 'ID, tag or address')),
      registered && table(view, summary, history),
      triesOf(name),
      policyOf(name),
      h('section', {key: 'clients', class: 'clients'},
        h('h2', {}, 'Clients'),
        h('p', {class: 'relations'}, relations(name), watchers.data && watcherList(view, watchers.data.watchers)))),
    feed(view, name));
}

// The summary in words

function headline({label, condition, all, available}) {
  const share = available.length === all.length && all.length > 1 ? 'all' : `${number(available.length)} of`;
  const instances = all.length ? `${share} ${count(all.length, 'instance')} available` : 'no instances';
  const verdict = condition === 'unknown' ? 'has an unknown condition' : `is ${CONDITION_WORDS[condition] ?? condition}`;
  return [label, ' ', h('span', {class: condition}, verdict), h('span', {}, ', ', instances)];
}

const callersOf = name => calls().filter(call => call.to === name).map(call => call.from);

function explanation({name, condition, answer, available, changed}) {
  if (!answer.message) {
    const [lastChange] = historyOf(name).transitions; // The history includes removed instances.
    return `The last change was at ${exactClock(Math.max(changed, lastChange?.time ?? 0))}.`;
  }
  const callers = list(callersOf(name)).join('');
  return [
    SERVICE_CONDITIONS[condition], answer.since && ` since ${exactClock(answer.since)}`, `: ${answer.message}.`,
    answer.caused_by && [' Check ', list(answer.caused_by.map(serviceLink)), '.'],
    condition === 'down' && !available.length &&
      ` Restore an instance or start a new one. Until then, every call${callers && ' from ' + callers} will fail.`,
  ];
}

function relations(name) {
  const links = names => list(names.map(other => state.services.has(other) ? serviceLink(other) : other));
  const callers = callersOf(name);
  const callees = calls().filter(call => call.from === name).map(call => call.to);
  return [
    callers.length ? ['Called by ', links(callers), '. '] : !callsTo(name) && 'No incoming calls were reported. ',
    callees.length > 0 && ['Calls ', links(callees), '. '],
    callers.length + callees.length > 0 && [link('View calls', href('calls', name)), '. '],
  ];
}

function watcherList(view, watchers) {
  const total = watchers.reduce((n, watcher) => n + watcher.count, 0);
  if (!total) return 'No clients are watching this service.';
  return [
    button(`${count(total, 'client is', 'clients are')} watching this service`, () => view.showWatchers = !view.showWatchers,
      {class: 'quiet', 'aria-expanded': String(Boolean(view.showWatchers))}),
    view.showWatchers && [': ', list(watchers.map(w => `${w.name} (${number(w.count)} on ${w.node})`), 50)],
    '.',
  ];
}

// The table

const severity = instance => CONDITIONS.indexOf(conditionOf(instance));
const byTrouble = (a, b) => severity(a) - severity(b) || compareNames(a.id, b.id);

const versionOf = instance => instance.metadata?.version ?? '';

// The version with the worst instance is first, and otherwise the newest.
const versionsByTrouble = memoize(({all}) => [...Map.groupBy(all.toSorted(byTrouble), versionOf)]
  .sort(([, [a]], [, [b]]) => severity(a) - severity(b) || compareNames(versionOf(b), versionOf(a))));

const byInstance = memoize(transitions => Map.groupBy(transitions, t => t.id));

// Returns the versions with the ids to show. While the table is in use, rows keep their place and new ones go last.
function arrange(view, summary) {
  const keepOrder = view.order && view.searched === view.search && (view.form || isInUse('.instances'));
  if (!keepOrder) Object.assign(view, {order: new Map(), searched: view.search});
  view.limits ??= new Map();
  const words = searchWords(view);
  const current = new Map(versionsByTrouble(summary));
  const versions = [];
  for (const version of new Set([...view.order.keys(), ...current.keys()])) {
    const all = current.get(version) ?? [];
    const found = all.filter(instance => words.every(word => searchText(instance).includes(word)));
    let limit = LARGE_ABOVE;
    if (summary.all.length > LARGE_ABOVE && !words.length) {
      limit = Math.min(TROUBLE_ROWS, found.filter(instance => conditionOf(instance) !== 'healthy').length);
    }
    const order = new Set([...view.order.get(version) ?? [], ...ids(found.slice(0, view.limits.get(version) ?? limit))]);
    view.order.set(version, order);
    const hidden = found.filter(instance => !order.has(instance.id));
    if (order.size || hidden.length) versions.push({version, all, shown: [...order], hidden});
  }
  return versions;
}

function table(view, summary, history) {
  const versions = arrange(view, summary);
  if (!versions.length) return h('p', {class: 'rest count'}, 'No matching instances.');
  const axis = timeAxis(summary, history);
  const hasVersions = summary.all.some(versionOf);
  function rowsOf(id, version) {
    const instance = summary.instances.get(id);
    if (!instance) return wideRow('gone', `${id} is no longer registered.`, '.' + id);
    if (versionOf(instance) !== version) return wideRow('gone', `${id} is now running a different version.`, '.' + id);
    const action = view.actions.get(id);
    const hasForm = view.form?.id === id;
    const status = action?.isPending && !hasForm ? h('p', {role: 'status'}, 'Ending maintenance…') : action?.alert();
    return [
      row(view, instance, timeline(axis, instance, history)),
      hasForm && wideRow('confirm', maintenanceForm(view, summary, instance)),
      status && wideRow('status', status, '.status ' + id),
      view.opened === id && wideRow('details', details(instance)),
    ];
  }
  return h('table', {class: 'instances', 'aria-label': 'Instances'},
    h('thead', {}, h('tr', {},
      columnHead('Instance'), columnHead(axisLabels(axis), 'hour'), columnHead('Status'),
      columnHead('Weight', 'num'), columnHead('Lease', 'num lease'), columnHead('Maintenance', 'num'))),
    versions.map(group => h('tbody', {key: group.version},
      hasVersions && groupRow(group.version ? `Version ${group.version}` : 'No version', availability(group.all)),
      group.shown.map(id => rowsOf(id, group.version)),
      group.hidden.length > 0 && wideRow('rest', showMore(view, group)))));
}

const wideRow = (className, content, key = '.' + className) =>
  h('tr', {key, class: className}, h('td', {colspan: 6}, content));

function showMore(view, {version, shown, hidden}) {
  const trouble = hidden.filter(instance => conditionOf(instance) !== 'healthy').length;
  const left = trouble || hidden.length;
  const more = Math.min(MORE_ROWS, left);
  const label = `Show ${more < left ? more + ' of ' : ''}${number(left)} ${trouble ? 'more with problems' : 'healthy'}`;
  return button(label, () => view.limits.set(version, shown.length + more));
}

function row(view, instance, hour) {
  const {id, lease, weight} = instance;
  const condition = conditionOf(instance);
  const opened = view.opened === id;
  return h('tr', {key: id, class: condition},
    h('th', {scope: 'row'}, h('div', {class: 'name'}, mark(condition), h('div', {},
      button(id, () => view.opened = !opened && id, {class: 'inline', 'data-step': id, 'aria-expanded': String(opened)}),
      instanceLocation(instance),
      tagList(instance.tags)))),
    h('td', {class: 'hour'}, hour),
    h('td', {class: 'now'},
      h('b', {}, CONDITION_WORDS[condition]), ' ', causeOrAge(instance, condition),
      condition === 'unhealthy' && h('span', {}, ', receiving no traffic'),
      h('span', {class: 'output'}, evidence(instance))),
    h('td', {class: 'num weight'}, weight),
    h('td', {class: 'num two-lines lease'},
      lease ? duration(parseDuration(lease.ttl)) : h('span', {}, 'none'),
      instance.expired && h('span', {}, expiry(lease))),
    h('td', {class: 'num'}, maintenanceSwitch(view, instance)));
}

const IDLE_REASONS = {
  rejected: 'its version was rejected',
  no_share: 'the split gives its version 0%',
  stale: 'a newer instance has its address and port',
  no_identity: 'it has no identity for mutual TLS',
};

function causeOrAge(instance, condition) {
  if (condition === 'failing') return `with ${instance.failsWith}`;
  if (condition === 'idle') return `because ${IDLE_REASONS[instance.idleReason] ?? 'the policy excludes it'}`;
  return h('span', {}, age(conditionSince(instance)));
}

// An id often is the address, or contains it.
function instanceLocation(instance) {
  let address = hostPort(instance);
  if (hasAddress(instance.id, address)) address = '';
  else if (hasAddress(instance.id, instance.address)) address = `port ${instance.port}`;
  const source = sourceOf(instance);
  return h('p', {class: 'where'},
    address && h('code', {}, address),
    instance.zone && h('span', {}, instance.zone),
    source && h('span', {}, `copied from ${source}`));
}

function expiry({expired_at: expiredAt, deregister_after: delay}) {
  return delay ? `removal at ${clock(Date.parse(expiredAt) + parseDuration(delay))}` : 'expired';
}

// Describes the result of a check, like Check.Explanation in package registry. It returns undefined if there is nothing to say.
function explain({preserved, reason, output, ttl, hold_time: holdTime}) {
  if (preserved) return `${output}; kept in rotation because a network problem is suspected: ` +
    'many instances in the same service and zone are timing out at once';
  if (reason === 'partly_reachable') return `partly reachable: ${output}`;
  if (reason === 'ttl_expired') return `TTL expired: no heartbeat for ${ttl}`;
  if (reason === 'damped') return `flap damping: the instance is excluded from discovery until its checks have passed for ${holdTime}`;
  return output;
}

function evidence({maintenance, expired, failing_host_check: hostCheck, lease, reported, checks = []}) {
  if (maintenance.host) return `inherited from host ${maintenance.host}` + (maintenance.reason ? ': ' + maintenance.reason : '');
  if (maintenance.enabled) return maintenance.reason;
  const worstFirst = checks.toSorted((a, b) => CONDITIONS.indexOf(a.status) - CONDITIONS.indexOf(b.status));
  const outputOf = check => check.preserved ? 'timed out, but kept in rotation because a network problem is suspected' : explain(check) ?? check.status;
  const results = [...Map.groupBy(worstFirst, outputOf)]
    .map(([output, same]) => `${list(same.map(check => check.name)).join('')}: ${output}`);
  const hostFailure = hostCheck && `host check ${hostCheck} is not passing`;
  return [expired && `no heartbeat for ${lease.ttl}`, hostFailure, reported?.output, ...results].filter(Boolean).join('; ');
}

function details({service, id, tags, metadata = {}, lease, reported, maintenance, checks = []}) {
  const removal = lease?.deregister_after
    ? `the instance is removed ${lease.deregister_after} after the lease expires`
    : 'the instance is never removed automatically';
  const rule = check => check.type !== 'ttl'
    ? `${check.type} ${check.path ?? ''} every ${check.interval}, unhealthy after ${count(check.fall, 'failure')}`
    : check.ttl ? `unhealthy after ${check.ttl} without a report` : 'status set by a client';
  const describe = check => `${rule(check)}. Currently ${check.status}${explain(check) ? ': ' + explain(check) : ''}`;
  return definitions(null, [
    ['Tags', tags?.join(', ')],
    ...Object.entries(metadata),
    ['Lease', lease && `${lease.ttl}; ${removal}`],
    ['Reported', reported && [reported.status, reported.output && ': ' + reported.output]],
    ['Maintenance', maintenance.reason],
    ...checks.map(check => [`Check ${check.name}`, describe(check)]),
    ['History', h('code', {}, `muster why ${shellArguments(service, id)}`)],
  ]);
}

// The timeline

// The timeline shows an hour. For a younger service it shows the shortest of these spans that covers its history.
const SPANS = [20 * SECOND, MINUTE, 4 * MINUTE, 20 * MINUTE];

function timeAxis(summary, history) {
  const first = Math.min(earliest(summary.all), history.transitions.at(-1)?.time ?? 0);
  const span = SPANS.find(span => now() - first < span) ?? HOUR;
  const step = span / 100; // Shorter periods would be invisible.
  const end = Math.ceil(now() / step) * step;
  const begin = end - span;
  const interval = span > MINUTE ? span / 4 : span / 2;
  const ticks = [];
  for (let tick = Math.ceil(begin / interval) * interval; tick < end; tick += interval) ticks.push(tick);
  return {begin, end, span, step, ticks, x: time => ((time - begin) / span * 100).toFixed(2) + '%'};
}

function axisLabels({begin, end, span, step, ticks, x}) {
  const [label, margin] = span > MINUTE ? [clock, 8 * step] : [exactClock, 13 * step];
  return [
    h('span', {class: 'sr-only'}, `Last ${duration(span)}`),
    h('svg', {width: '100%', height: 20, 'aria-hidden': 'true'},
      ticks.filter(tick => tick > begin + margin && tick < end - margin)
        .map(tick => h('text', {x: x(tick), y: 14, 'text-anchor': 'middle'}, label(tick)))),
  ];
}

// Returns the known periods of an instance as [from, until, condition], the oldest first.
function periods(instance, history, end) {
  const transitions = byInstance(history.transitions).get(instance.id) ?? [];
  const past = transitions.map((t, n) => periodsBefore(t, transitions[n + 1], history));
  const byChecks = {...instance, failsWith: null, idleReason: null}; // The node does not say since when these hold.
  const since = conditionSince(byChecks);
  return [...past.reverse().flat(), [instance.since, since, 'healthy'], [since, end, conditionOf(byChecks)]];
}

// The record of a crash loop has replaced those of its earlier exits and restarts. The page has them only if it was open then.
function periodsBefore({time, from, exit}, previous, {completeSince}) {
  const since = previous?.time ?? completeSince;
  const loopBegin = exit?.count > 1 && Date.parse(exit.first);
  if (!loopBegin || previous?.time >= loopBegin) return [[since, time, from]];
  return [[since, loopBegin, previous?.to ?? 'absent'], [loopBegin, time, exit.failed ? 'crash-loop' : 'unknown']];
}

function timeline({begin, end, step, ticks, x}, instance, history) {
  const bars = periods(instance, history, end)
    .filter(([from, until, condition]) => until > Math.max(from, begin) && condition !== 'absent')
    .map(([from, until, condition]) => {
      const left = Math.min(Math.max(from, begin), end - step);
      const width = x(begin + Math.max(until - left, step));
      const height = {healthy: 2, warning: 4}[condition] ?? 8;
      return h('rect', {class: 'r-' + condition, x: x(left), y: -height / 2, width, height});
    });
  return h('svg', {class: 'timeline', width: '100%', height: '100%', 'aria-hidden': 'true'},
    ticks.map(tick => h('line', {class: 'grid', x1: x(tick), x2: x(tick), y1: 0, y2: '100%'})),
    h('svg', {y: '50%', overflow: 'visible'}, bars));
}

// Maintenance

// Resolves to true if the write succeeded. The switch moves only when the watch reports the change.
function setMaintenance(view, {service, id}, maintenance) {
  if (!view.actions.has(id)) view.actions.set(id, new Action());
  return view.actions.get(id).send('PUT', `${servicePath(service)}/instances/${encodeURIComponent(id)}/maintenance`, maintenance);
}

function maintenanceSwitch(view, instance) {
  function toggle() {
    if (instance.maintenance.enabled) return setMaintenance(view, instance, {enabled: false});
    view.form = {id: instance.id};
    redrawAndFocus('#reason');
  }
  return button(h('i'), onFirstClick(toggle), {
    class: 'switch', role: 'switch', 'aria-checked': String(instance.maintenance.enabled),
    'aria-label': `Maintenance for ${instance.id}`,
    disabled: hasNoLeader() || nodeIsDown() || !may('write', instance.service) || Boolean(instance.maintenance.host),
  });
}

function maintenanceForm(view, summary, instance) {
  const isPending = view.actions.get(instance.id)?.isPending;
  function close() {
    if (view.actions.get(instance.id)?.isPending) return; // A write can't be taken back.
    view.form = null;
    view.actions.delete(instance.id);
    redrawAndFocus(`[aria-label="Maintenance for ${CSS.escape(instance.id)}"]`);
  }
  async function onsubmit(event) {
    event.preventDefault();
    if (await setMaintenance(view, instance, {enabled: true, reason: event.target.elements.reason.value})) close();
  }
  function onkeydown(event) {
    if (event.key === 'Escape') close();
  }
  return h('form', {key: instance.id, onsubmit, onkeydown},
    h('label', {for: 'reason'}, `Reason for putting ${instance.id} into maintenance`),
    h('input', {id: 'reason', placeholder: 'kernel update, back by 04:00', 'aria-describedby': 'effect'}),
    h('button', {class: 'button main'}, isPending ? 'Starting maintenance…' : 'Start maintenance'),
    button('Cancel', close, {class: 'button', disabled: isPending}),
    h('p', {id: 'effect'}, effectOfMaintenance(summary, instance), ' The process itself is not stopped.'));
}

function effectOfMaintenance({name, answer, available, idle}, instance) {
  const warning = text => h('b', {class: 'error'}, text);
  const others = available.filter(other => other !== instance);
  if (answer.isMissing) return warning('The page cannot tell which other instances receive traffic.');
  if (!isAvailable(instance)) return 'This instance is already out of rotation. Maintenance keeps it out even if it recovers.';
  const fallback = reason => list(distinct(idle.filter(i => i.idleReason === reason).map(i => versionName(versionOf(i))))).join('');
  if (!others.length) {
    let effect = `Calls will fail unless ${name} can fail over to another site.`;
    if (fallback('no_share')) effect = `Only a version with a share of 0% would remain (${fallback('no_share')}), and get the calls.`;
    else if (fallback('rejected')) effect = `Only a rejected version would remain (${fallback('rejected')}), and get the calls.`;
    return warning('This is the last available instance. ' + effect);
  }
  if (others.every(other => other.failsWith)) return warning('Calls to all other available instances are failing.');
  if (instance.zone && !others.some(other => other.zone === instance.zone)) {
    return `No other instance in ${instance.zone} is available. Traffic will go to other zones.`;
  }
  return `${count(others.length, 'other instance')} will remain available.`;
}
