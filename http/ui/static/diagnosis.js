// Works out what is wrong with instances, services and machines.

import {memoize} from './dom.js';
import {clock, compareNames, distinct, list, percent, subject} from './format.js';
import {callsTo, state} from './state.js';

/** The conditions of an instance, the worst first. A failing instance passes its checks, but the tries of its callers fail. */
export const CONDITIONS = ['unhealthy', 'failing', 'unknown', 'warning', 'maintenance', 'healthy'];

export function conditionOf(instance) {
  if (instance.maintenance.enabled) return 'maintenance';
  if (instance.failsWith && instance.status === 'healthy') return 'failing';
  const warns = instance.status === 'healthy' && instance.checks?.some(check => check.status === 'warning');
  return warns ? 'warning' : instance.status;
}

/** Reports whether discovery returns the instance. */
export const isAvailable = instance => instance.status === 'healthy' && !instance.maintenance.enabled;

// A new instance that waits for its first check is no loss.
const isStarting = instance => !instance.reported && instance.checks?.some(c => c.status === 'unknown' && !c.output);

/** Reports whether too many calls fail. The node decides that, by the rule that it also has for incidents. */
export const isFailing = calls => Boolean(calls.failing);

export const ids = instances => instances.map(instance => instance.id);

/** Returns since when an instance has its condition. A warning does not change the status, so its check has the time. */
export function conditionSince(instance) {
  if (conditionOf(instance) !== 'warning') return instance.since;
  return Math.max(instance.since, Date.parse(instance.checks.find(check => check.status === 'warning').changed_at));
}

export const earliest = instances => instances.reduce((time, i) => Math.min(time, conditionSince(i)), Infinity);

/** Returns the registry from which a sync has copied an instance, such as consul:dc1, or ''. See registrar/copies.go. */
export function sourceOf({metadata}) {
  const owner = metadata?.['muster.owner'] ?? '';
  return /^(consul|kubernetes|cluster):/.test(owner) ? owner : '';
}

const siteOf = instance => sourceOf(instance).match(/^cluster:(.*)/)?.[1];

// The copy may be younger than the failover. See internal/registry/sitecopy.
const copiedSince = instance => Date.parse(instance.metadata['muster.since']) || instance.since;

// Returns {sites, since} if copies from other sites are available, and otherwise null.
function servedFromOf(available) {
  const copies = available.filter(siteOf);
  if (!copies.length) return null;
  const since = copies.reduce((time, copy) => Math.min(time, copiedSince(copy)), Infinity);
  return {sites: distinct(copies.map(siteOf)).sort(compareNames), since};
}

/** Returns "served from west since 02:51". */
export const describeServedFrom = ({sites, since}) => `served from ${list(sites).join('')} since ${clock(since)}`;

/**
 * Sorts the instances of a service by condition and zone. Its group is down, failing (its calls fail), remote (it is served from
 * another site), partly, maintenance or healthy.
 */
const summarize = memoize(service => {
  const all = [...service.instances.values()];
  const {unhealthy = [], failing = [], unknown = [], warning = [], maintenance = []} = Object.groupBy(all, conditionOf);
  const preserved = warning.filter(instance => instance.checks.some(check => check.preserved));
  const available = all.filter(isAvailable);
  const zones = [...Map.groupBy(all, instance => instance.zone ?? '')].sort(([a], [b]) => compareNames(a, b));
  const changed = all.reduce((time, instance) => Math.max(time, conditionSince(instance)), 0);
  const servedFrom = servedFromOf(available);

  let group = 'healthy';
  if (!available.length) group = 'down';
  else if (service.failingCalls) group = 'failing';
  else if (failing.length || service.failingVersion) group = 'partly';
  else if (servedFrom) group = 'remote';
  else if (unhealthy.length || !unknown.every(isStarting) || preserved.length) group = 'partly';
  else if (maintenance.length) group = 'maintenance';
  const label = all[0]?.display_name ?? service.name;
  return {...service, label, all, available, unhealthy, failing, unknown, warning, maintenance, preserved, zones, changed, servedFrom, group};
});

const MAX_NAMED_INSTANCES = 5; // as callreport.MaxInstances

// As in api/call_outliers.go, which explains them.
const MIN_OUTLIER_SHARE = 0.9;
const MIN_EXPECTED_FAILURES = 3;

const total = numbers => numbers.reduce((sum, n = 0) => sum + n, 0);
const failedAtInstances = results => total(Object.keys(FAILED_RESULTS).filter(name => name !== 'no_instance').map(name => results[name]));

// Returns the tries of the version that has nearly all failures, if another version worked at the same time. The successes in
// calls.versions do not show that, because they can be from before the failures began. See OutlierVersion in api/call_outliers.go.
function outlierVersionOf({results, versions, instances}) {
  const beside = instances.filter(instance => instance.successes_at_other_versions);
  const failed = total(beside.map(instance => instance.failed_tries));
  const elsewhere = Math.max(0, ...beside.map(instance => instance.successes_at_other_versions));
  const compared = failed + total(beside.map(instance => instance.successes)) + elsewhere;
  const hasEvidence = elsewhere * failed / compared >= MIN_EXPECTED_FAILURES;
  if (!hasEvidence || versions.every(isFailing)) return undefined;
  return versions.find(tries => isFailing(tries) && failedAtInstances(tries.results) >= MIN_OUTLIER_SHARE * failedAtInstances(results));
}

// Returns the tries of an outlier version that fails at most of its instances. Reports name only the few instances that fail most,
// and those of a large version can't all be among them.
function failingVersionOf(calls, service) {
  const tries = outlierVersionOf(calls);
  if (!tries?.version) return undefined;
  const instances = [...service.instances.values()].filter(instance => instance.metadata?.version === tries.version);
  const {split = {}, rollouts = []} = state.policies.get(service.name) ?? {};
  const hasOwnShare = Object.hasOwn(split, tries.version) ||
    rollouts.some(r => r.version === tries.version && ['running', 'rolled_back'].includes(r.state));
  if (instances.length === 1 && !hasOwnShare) return undefined; // The name of the instance says more.
  const named = new Set(ids(calls.instances));
  const failed = instances.filter(instance => named.has(instance.id)).length;
  return failed > instances.length / 2 || failed >= MAX_NAMED_INSTANCES ? tries : undefined;
}

// Adds the reported failures to a service. Without failures it stays the same object, so its summary is not computed again.
const withFailures = memoize(calls => memoize(service => {
  const failing = calls.instances.filter(({id, failing}) => failing && service.instances.has(id));
  const failingVersion = failingVersionOf(calls, service);
  if (!failing.length && !isFailing(calls) && !failingVersion) return service;
  const instances = new Map(service.instances);
  for (const {id, cause} of failing) instances.set(id, {...instances.get(id), failsWith: cause});
  return {...service, instances, failingVersion, failingCalls: isFailing(calls) && calls};
}));

/** Returns the summary of a service by name. If the service is not registered, it is down and has no instances. */
export function summaryOf(name) {
  const service = state.services.get(name) ?? {name, instances: new Map()};
  const calls = callsTo(name);
  return summarize(calls ? withFailures(calls)(service) : service);
}

export const summarizeAll = () => [...state.services.keys()].map(summaryOf);

/** The results of a try that count as failures, in words. */
export const FAILED_RESULTS = {
  '5xx': 'status 5xx', '429': 'status 429', 'refused': 'connection failed', 'broken': 'broken connection', 'timeout': 'timeout',
  'no_instance': 'no instance available',
};

/** Names the causes of failed tries, the most frequent first. */
export const causesOf = ({results}) => Object.keys(FAILED_RESULTS)
  .filter(result => results[result] > 0)
  .sort((a, b) => results[b] - results[a])
  .map(result => FAILED_RESULTS[result]);

export const failedShare = calls => `${percent(calls.failed_ratio)} of calls failing`;

/**
 * Describes the failing version of a service, and the other failing instances by cause, as in "p1 and p2 are failing with status 503".
 * With capitalize, each text can begin a sentence. The id of an instance keeps its case.
 */
export function describeFailing({failing, failingVersion}, {capitalize = false} = {}) {
  const others = failing.filter(instance => !failingVersion || instance.metadata?.version !== failingVersion.version);
  const texts = [...Map.groupBy(others, instance => instance.failsWith)].map(([cause, same]) =>
    `${list(ids(same)).join('')} ${same.length > 1 ? 'are' : 'is'} failing with ${cause}`);
  if (failingVersion) {
    const version = `${capitalize ? 'Version' : 'version'} ${failingVersion.version}`;
    texts.unshift(`${version} has a failure rate of ${percent(failingVersion.failed_ratio)} per try (${causesOf(failingVersion)[0]})`);
  }
  return texts;
}

// Why an instance is unhealthy, for one instance and for several.
const FAILURES = {
  unresponsive: ['is not responding', 'are not responding'],
  refused: ['is refusing connections', 'are refusing connections'],
  check: ['is failing a health check', 'are failing a health check'],
  expired: ['is not sending heartbeats', 'are not sending heartbeats'],
  host: ['is on a host with a failing check', 'are on hosts with a failing check'],
  reported: ['is reported as unhealthy', 'are reported as unhealthy'],
};

function failureOf(instance) {
  if (instance.failing_host_check) return FAILURES.host;
  const check = instance.checks?.find(check => check.status === 'unhealthy');
  if (!check) return instance.expired ? FAILURES.expired : FAILURES.reported;
  if (check.reason === 'timeout') return FAILURES.unresponsive;
  return check.reason === 'refused' ? FAILURES.refused : FAILURES.check;
}

export const isUnresponsive = instance => failureOf(instance) === FAILURES.unresponsive;

/** Groups unhealthy instances by their failure. `place` is " at ADDRESS" or " in ZONE" if all of a group share it. */
export const failures = unhealthy =>
  [...Map.groupBy(unhealthy, failureOf)].map(([verbs, instances]) => ({verbs, instances, place: placeOf(instances)}));

/** Reports whether an id such as web:10.0.0.7 shows an address. That id does not show 10.0.0.70, nor the reverse. */
export function hasAddress(id, address) {
  const words = text => ` ${text.replace(/[^a-z\d.]+/gi, ' ').trim()} `;
  return words(id).includes(words(address));
}

export function placeOf(instances) {
  const idTellsPlace = instances.length === 1 && hasAddress(instances[0].id, instances[0].address);
  if (idTellsPlace) return '';
  const shared = field => instances.every(instance => instance[field] === instances[0][field]) && instances[0][field];
  if (shared('address')) return ' at ' + shared('address');
  return shared('zone') ? ' in ' + shared('zone') : '';
}

/** Says in a few words what is wrong with a service. */
export const problemsOf = memoize(({all, failingCalls, failingVersion, failing, unhealthy, unknown, preserved, maintenance, servedFrom}) => {
  const parts = [];
  if (servedFrom) parts.push(describeServedFrom(servedFrom));
  if (failingCalls) {
    const cause = all.length > 0 && !failing.length && !failingVersion && causesOf(failingCalls)[0];
    parts.push(failedShare(failingCalls) + (cause ? ` (${cause})` : ''));
  }
  if (!all.length) parts.push('no instances registered');
  parts.push(...describeFailing({failing, failingVersion}));
  parts.push(...failures(unhealthy).map(({verbs, instances, place}) => subject(ids(instances), ...verbs) + place));
  if (preserved.length) parts.push(subject(ids(preserved), 'unresponsive but kept in rotation'));
  if (unknown.length) parts.push(subject(ids(unknown), 'has an unknown status', 'have an unknown status'));
  if (maintenance.length) {
    const reason = !parts.length && maintenance.length === 1 && maintenance[0].maintenance.reason;
    parts.push(subject(ids(maintenance), 'in maintenance') + (reason ? ': ' + reason : ''));
  }
  return parts.join('; ');
});

/**
 * Finds addresses or zones with instances of several services, none of which works. The field is 'address' or 'zone'.
 * It returns a map from each to its failed instances, the largest first.
 */
export function outages(summaries, field) {
  const failed = new Set(summaries.flatMap(summary => [...summary.unhealthy, ...summary.preserved]));
  const places = Map.groupBy(failed, instance => instance[field]);
  places.delete(undefined);
  for (const {available} of summaries) {
    for (const instance of available) if (!failed.has(instance)) places.delete(instance[field]);
  }
  const shared = [...places].filter(([, instances]) => distinct(instances.map(i => i.service)).length > 1);
  return new Map(shared.sort(([, a], [, b]) => b.length - a.length));
}
