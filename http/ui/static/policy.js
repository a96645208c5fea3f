// The policy of a service, and the share of the calls that it gives each version.

import {definitions} from './components.js';
import {h} from './dom.js';
import {compareNames} from './format.js';
import {state} from './state.js';

/** Returns the split of a service as a Map from version to percent. It is empty if there is none. */
export const splitOf = name => new Map(Object.entries(state.policies.get(name)?.split ?? {}));

export const restOf = split => Math.round(100 * [...split.values()].reduce((rest, share) => rest - share, 100)) / 100;

export const shareText = (split, version) => split.has(version) ? `${split.get(version)}%` : `rest: ${restOf(split)}%`;

export const versionName = version => version || 'no version';

/** The section for the page of a service, or null if it has no policy. */
export function policyOf(name) {
  const policy = state.policies.get(name);
  if (!policy) return null;
  const {access, sticky, routes = []} = policy;
  const split = splitOf(name);
  const shares = [...split.keys()].sort(compareNames).map(version => `${versionName(version)}: ${split.get(version)}%`);
  const entries = [
    ['Allowed callers', access && `${access.allow.join(', ') || 'none'} (${access.enforce ? 'enforced' : 'not enforced'})`],
    ['Split', split.size > 0 && [...shares, `rest: ${restOf(split)}%`].join(', ')],
    ['Sticky', sticky && (sticky.header ? `header ${sticky.header}` : `cookie ${sticky.cookie}`)],
    ['Pin header', policy.pin_header],
    ['Calls', limitsOf(policy)],
    ...routes.map(route => [`Route ${route.prefix}`, limitsOf(route) || 'as other calls']),
  ];
  return entries.some(([, text]) => text) && h('section', {key: 'policy', class: 'policy'}, h('h2', {}, 'Policy'), definitions(null, entries));
}

const showTimeout = timeout => timeout === '0s' ? 'no timeout' : `timeout ${timeout}`;

const limitsOf = ({idempotent, timeout, try_timeout: tryTimeout, retries}) => [
  idempotent && 'idempotent', timeout && showTimeout(timeout), tryTimeout && `try timeout ${tryTimeout}`,
  retries !== undefined && `retries ${retries}`,
].filter(Boolean).join(', ');
