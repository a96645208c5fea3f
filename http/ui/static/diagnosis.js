// Joins the instances of each service with the node's answer about it.

import {answerFor, serviceNames} from './conditions.js';
import {memoize} from './dom.js';
import {compareNames} from './format.js';
import {state} from './state.js';

/**
 * The conditions of an instance, the worst first. A failing instance passes its checks, but the tries of its callers fail. An idle
 * one passes them too, but the policy gives it no traffic.
 */
export const CONDITIONS = ['unhealthy', 'failing', 'unknown', 'warning', 'idle', 'maintenance', 'healthy'];

export function conditionOf(instance) {
  if (instance.maintenance.enabled) return 'maintenance';
  if (instance.status !== 'healthy') return instance.status;
  if (instance.idleReason) return 'idle';
  if (instance.failsWith) return 'failing';
  return instance.checks?.some(check => check.status === 'warning') ? 'warning' : 'healthy';
}

/** Reports whether the instance receives traffic. */
export const isAvailable = instance => ['healthy', 'warning', 'failing'].includes(conditionOf(instance));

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

// Returns the instances of a service with what the answer says about them.
function annotate({instances}, {idle = {}, failed_tries: failedTries = []}) {
  const notes = [
    ...Object.entries(idle).map(([id, idleReason]) => [id, {idleReason}]),
    ...failedTries.filter(isFailing).map(({id, cause}) => [id, {failsWith: cause}]),
  ].filter(([id]) => instances.has(id));
  return notes.length ? new Map([...instances, ...notes.map(([id, note]) => [id, {...instances.get(id), ...note}])]) : instances;
}

// Most services share one answer, so their summaries outlast a response.
const summarize = memoize(answer => memoize(service => {
  const instances = annotate(service, answer);
  const all = [...instances.values()];
  const {failing = [], unknown = [], warning = [], idle = [], maintenance = []} = Object.groupBy(all, conditionOf);
  return {
    name: service.name, label: all[0]?.display_name ?? service.name, answer, condition: answer.condition,
    instances, all, failing, unknown, warning, idle, maintenance,
    available: all.filter(isAvailable),
    zones: [...Map.groupBy(all, instance => instance.zone ?? '')].sort(([a], [b]) => compareNames(a, b)),
    changed: all.reduce((time, instance) => Math.max(time, conditionSince(instance)), 0),
  };
}));

/** Returns the summary of a service by name. Its condition is 'absent' if the node knows nothing about it. */
export const summaryOf = name => summarize(answerFor(name))(state.services.get(name) ?? {name, instances: new Map()});

export const summarizeAll = () => serviceNames().map(summaryOf);

/** Reports whether an id such as web:10.0.0.7 shows an address. That id does not show 10.0.0.70, nor the reverse. */
export function hasAddress(id, address) {
  const words = text => ` ${text.replace(/[^a-z\d.]+/gi, ' ').trim()} `;
  return words(id).includes(words(address));
}
