// Works out what is wrong with instances, services and machines.

import {memoize} from './dom.js';
import {compareNames, distinct, subject} from './format.js';
import {state} from './state.js';

/** The conditions of an instance, the worst first. */
export const CONDITIONS = ['unhealthy', 'unknown', 'warning', 'maintenance', 'healthy'];

export function conditionOf(instance) {
  if (instance.maintenance.enabled) return 'maintenance';
  const warns = instance.status === 'healthy' && instance.checks?.some(check => check.status === 'warning');
  return warns ? 'warning' : instance.status;
}

/** Reports whether discovery returns the instance. */
export const isAvailable = instance => instance.status === 'healthy' && !instance.maintenance.enabled;

// A new instance that waits for its first check is no loss.
const isStarting = instance => !instance.reported && instance.checks?.some(c => c.status === 'unknown' && !c.output);

/** Reports whether so many calls have failed that they are shown in red. */
export const isFailing = calls => calls.failed >= 0.01;

export const ids = instances => instances.map(instance => instance.id);

/** Returns since when an instance has its condition. A warning does not change the status, so its check has the time. */
export function conditionSince(instance) {
  if (conditionOf(instance) !== 'warning') return instance.since;
  return Math.max(instance.since, Date.parse(instance.checks.find(check => check.status === 'warning').changed_at));
}

export const earliest = instances => instances.reduce((time, i) => Math.min(time, conditionSince(i)), Infinity);

/** Sorts the instances of a service by condition and zone. Its group is down, partly, maintenance or healthy. */
const summarize = memoize(service => {
  const all = [...service.instances.values()];
  const {unhealthy = [], unknown = [], warning = [], maintenance = []} = Object.groupBy(all, conditionOf);
  const preserved = warning.filter(instance => instance.checks.some(check => check.preserved));
  const available = all.filter(isAvailable);
  const zones = [...Map.groupBy(all, instance => instance.zone ?? '')].sort(([a], [b]) => compareNames(a, b));
  const changed = all.reduce((time, instance) => Math.max(time, conditionSince(instance)), 0);

  let group = 'healthy';
  if (!available.length) group = 'down';
  else if (unhealthy.length || !unknown.every(isStarting) || preserved.length) group = 'partly';
  else if (maintenance.length) group = 'maintenance';
  const label = all[0]?.display_name ?? service.name;
  return {name: service.name, label, all, available, unhealthy, unknown, warning, maintenance, preserved, zones, changed, group};
});

/** Returns the summary of a service by name. If the service is not registered, it is down and has no instances. */
export const summaryOf = name => summarize(state.services.get(name) ?? {name, instances: new Map()});

export const summarizeAll = () => [...state.services.values()].map(summarize);

// Why an instance is unhealthy, for one instance and for several.
const FAILURES = {
  unresponsive: ['does not respond', 'do not respond'],
  refused: ['refuses connections', 'refuse connections'],
  check: ['fails a health check', 'fail a health check'],
  expired: ['sends no heartbeat', 'send no heartbeat'],
  host: ['is on a host that fails a check', 'are on hosts that fail a check'],
  reported: ['is reported as unhealthy', 'are reported as unhealthy'],
};

function failureOf(instance) {
  if (instance.host_failure) return FAILURES.host;
  const check = instance.checks?.find(check => check.status === 'unhealthy');
  if (!check) return instance.expired ? FAILURES.expired : FAILURES.reported;
  if (/^no (response|route)/.test(check.output)) return FAILURES.unresponsive;
  return check.output === 'connection refused' ? FAILURES.refused : FAILURES.check;
}

export const isUnresponsive = instance => failureOf(instance) === FAILURES.unresponsive;

/** Groups unhealthy instances by their failure. `place` is " at ADDRESS" or " in ZONE" if all of a group share it. */
export const failures = unhealthy =>
  [...Map.groupBy(unhealthy, failureOf)].map(([verbs, instances]) => ({verbs, instances, place: placeOf(instances)}));

export function placeOf(instances) {
  const shared = field => instances.every(instance => instance[field] === instances[0][field]) && instances[0][field];
  if (shared('address')) return ' at ' + shared('address');
  return shared('zone') ? ' in ' + shared('zone') : '';
}

/** Says in a few words what is wrong with a service. */
export const problemsOf = memoize(({all, unhealthy, unknown, preserved, maintenance}) => {
  if (!all.length) return 'no instance is left';
  const parts = failures(unhealthy).map(({verbs, instances, place}) => subject(ids(instances), ...verbs) + place);
  if (preserved.length) parts.push(subject(ids(preserved), 'unresponsive, but kept'));
  if (unknown.length) parts.push(subject(ids(unknown), 'has an unknown status', 'have an unknown status'));
  if (maintenance.length) {
    const reason = !parts.length && maintenance.length === 1 && maintenance[0].maintenance.reason;
    parts.push(subject(ids(maintenance), 'in maintenance') + (reason ? ': ' + reason : ''));
  }
  return parts.join(', ');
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
