// The policy of a service, and the share of the calls that it gives each version.

import {definitions} from './components.js';
import {answerFor} from './conditions.js';
import {h} from './dom.js';
import {compareNames, list} from './format.js';
import {state} from './state.js';

/** Returns the versions that a service with automatic rollouts remembers, as {version, state, cap}, the latest last. */
export const rolloutsOf = name => state.policies.get(name)?.rollouts ?? [];

/** Returns the shares that callers follow, as a Map from version to percent. It is empty if there are none. */
export const splitOf = name => new Map(Object.entries(answerFor(name).split ?? {}));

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
