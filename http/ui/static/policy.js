// The policy of a service, and the share of the calls that it gives each version.

import {definitions} from './components.js';
import {isAvailable} from './diagnosis.js';
import {h} from './dom.js';
import {compareNames, list} from './format.js';
import {state} from './state.js';

/** Returns the versions that a service with automatic rollouts remembers, as {version, state, cap}, the latest last. */
export const rolloutsOf = name => state.policies.get(name)?.rollouts ?? [];

/**
 * Returns the shares that callers follow, as a Map from version to percent. It is empty if there are none. For
 * automatic rollouts, it computes them like Rollouts.Split in the package registry.
 */
export function splitOf(name) {
  const split = new Map(Object.entries(state.policies.get(name)?.split ?? {}));
  const unaccepted = rolloutsOf(name).filter(rollout => !isAccepted(rollout));
  if (!unaccepted.length) return split;
  const all = [...state.services.get(name)?.instances.values() ?? []];
  const available = all.filter(isAvailable);
  const scale = scaleOf(all);
  const weightOf = instances => instances.reduce((sum, i) => sum + i.weight * (isFromConsul(i) ? scale : 1), 0);
  const byVersion = Map.groupBy(available, ({metadata}) => unaccepted.find(r => r.version === metadata?.version));
  const baseline = weightOf(byVersion.get(undefined) ?? []);
  byVersion.delete(undefined);
  for (const [rollout, instances] of byVersion) {
    const fair = Math.floor(100 * 100 * weightOf(instances) / (weightOf(instances) + baseline)) / 100;
    const limit = baseline > 0 && rollout.cap || 100;
    split.set(rollout.version, rollout.state === 'running' ? Math.min(fair, limit) : 0);
  }
  return split;
}

const isFromConsul = ({consul_api: consulAPI, metadata}) => consulAPI || metadata?.['muster.owner']?.startsWith('consul:');

// Returns the factor for the weights of the instances from Consul, like ScaleOf in the package weight.
function scaleOf(instances) {
  const others = instances.filter(instance => !isFromConsul(instance));
  if (!others.length || instances.filter(isFromConsul).some(({weight}) => weight !== 1)) return 1;
  return Math.round(others.reduce((sum, {weight}) => sum + weight, 0) / others.length);
}

const isAccepted = rollout => rollout.state === 'promoted' || rollout.state === 'skipped';

export const unlistedShare = split => Math.round(100 * [...split.values()].reduce((rest, share) => rest - share, 100)) / 100;

export const shareText = (split, version) => split.has(version) ? `${split.get(version)}%` : `${unlistedShare(split)}% (unlisted)`;

export const versionName = version => version || 'no version';

/** The section for the page of a service, or null if it has no policy. */
export function policyOf(name) {
  const policy = state.policies.get(name);
  if (!policy) return null;
  const {access, sticky, routes = []} = policy;
  const split = new Map(Object.entries(policy.split ?? {}));
  function versions(isWanted) {
    const latestFirst = rolloutsOf(name).filter(isWanted).map(({version}) => version).reverse();
    return latestFirst.length > 0 && list(latestFirst, 5);
  }
  const shares = [...split.keys()].sort(compareNames).map(version => `${versionName(version)}: ${split.get(version)}%`);
  const entries = [
    ['Allowed callers', access && `${access.allow.join(', ') || 'none'} (${access.enforce ? 'enforced' : 'not enforced'})`],
    ['Split', split.size > 0 && [...shares, `unlisted versions: ${unlistedShare(split)}%`].join(', ')],
    ['Automatic rollouts', policy.auto_rollout && `${policy.auto_rollout} per rollout`],
    ['Accepted versions', versions(isAccepted)],
    ['Rejected versions', versions(rollout => rollout.state === 'rolled_back')],
    ['Sticky sessions', sticky && (sticky.header ? `header ${sticky.header}` : `cookie ${sticky.cookie}`)],
    ['Pin header', policy.pin_header],
    ['Calls', limitsOf(policy)],
    ...routes.map(route => [`Route ${route.prefix}`, limitsOf(route) || 'service defaults']),
  ];
  return entries.some(([, text]) => text) && h('section', {key: 'policy', class: 'policy'}, h('h2', {}, 'Policy'), definitions(null, entries));
}

const showTimeout = timeout => timeout === '0s' ? 'no timeout' : `timeout ${timeout}`;

const limitsOf = ({idempotent, timeout, try_timeout: tryTimeout, retries}) => [
  idempotent && 'idempotent', timeout && showTimeout(timeout), tryTimeout && `try timeout ${tryTimeout}`,
  retries !== undefined && `retries ${retries}`,
].filter(Boolean).join(', ');
