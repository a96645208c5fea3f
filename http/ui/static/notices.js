// What the page says when its data is old or missing: what happened, what still works, and what to do.

import {now} from './api.js';
import {command, href, link, mark, message} from './components.js';
import {conditionsError} from './conditions.js';
import {h} from './dom.js';
import {count, duration, exactClock, list, number, sentence} from './format.js';
import {
  hasNoLeader, isStale, isWatchStalled, may, nodeIsDown, nodeName, pollCalls, pollCluster, state, thisNode, user,
} from './state.js';

/** Reports whether a node of the cluster has responded to the node that serves the page. */
export const responds = node => node.state !== 'unknown';

const otherNodes = () => pollCluster().data?.nodes.filter(node => node.id !== nodeName()) ?? [];

// Links to the same view on other nodes. The content security policy does not let the page ask them itself.
const openOn = nodes => nodes.filter(node => /^https?:\/\//.test(node.http))
  .map(node => h('a', {class: 'button', href: `${node.http}/ui/${location.hash}`}, `Open on ${node.id}`));

const banner = (what, effect, advice, actions) => h('section', {class: 'notice', 'aria-label': 'Notice'},
  mark('warning'),
  h('div', {}, h('h2', {}, what), h('p', {}, effect), h('p', {}, advice)),
  h('div', {class: 'actions'}, actions));

function shownState() {
  if (!state.confirmedAt) return 'The data shown may be stale.';
  return `Showing data as of ${exactClock(state.confirmedAt)} (${duration(now() - state.confirmedAt)} ago).`;
}

/** The notice above a view, or null if all is well. The view of the cluster explains problems of the cluster itself. */
export function notice(viewName) {
  const cluster = pollCluster().data;
  if (nodeIsDown()) {
    return banner(`${nodeName()} is not responding.`, state.hasServices && `${shownState()} This page is no longer updating.`,
      'This page will reconnect when the node is back. Other nodes may still be available.', openOn(otherNodes()));
  }
  if (!state.hasServices || !cluster || viewName === 'cluster') return null;
  const seeCluster = h('a', {class: 'button', href: href('cluster')}, 'View cluster');
  if (hasNoLeader()) {
    const since = cluster.leader_since;
    return banner(since ? `The cluster has had no leader since ${exactClock(since)}.` : 'The cluster has no leader.',
      `${shownState()} Discovery continues to serve this data. Registrations, heartbeats and other writes are failing.`,
      adviceWithoutLeader(cluster), seeCluster);
  }
  if (isStale()) {
    const stall = isWatchStalled() && 'the node has changes that do not reach this page; make sure no proxy is holding back responses';
    const reason = cluster.writes.reason ?? state.watchError?.message ?? stall;
    return banner(`${nodeName()} has stopped sending updates.`, `${shownState()} This page is no longer updating.`,
      [reason && sentence(reason) + ' ', 'The other nodes may have newer data.'], openOn(otherNodes()));
  }
  if (!cluster.writes.available) {
    return banner(`Writes through ${nodeName()} are failing.`, 'Discovery still works.', sentence(cluster.writes.reason), seeCluster);
  }
  const unhealthy = votersOf(cluster).find(node => node.health === 'unhealthy');
  if (unhealthy && !cluster.failure_tolerance) {
    return banner(`${unhealthy.id} is unhealthy.`, 'The cluster is available, but it may not survive another failure.',
      `Cause: ${unhealthy.problem}.`, seeCluster);
  }
  const unresponsive = votersOf(cluster).filter(node => !responds(node));
  if (unresponsive.length && !cluster.failure_tolerance) {
    return banner(doNotRespond(unresponsive), 'The cluster is available, but it would not survive another failure.',
      'Start the stopped nodes, or check the network.', seeCluster);
  }
  return null;
}

const doNotRespond = nodes => `${list(nodes.map(node => node.id)).join('')} ${nodes.length > 1 ? 'are' : 'is'} not responding.`;

export const votersOf = cluster => cluster.nodes.filter(node => node.role === 'voter');
export const quorumOf = cluster => Math.floor(votersOf(cluster).length / 2) + 1;

export function adviceWithoutLeader(cluster) {
  const unresponsive = votersOf(cluster).filter(node => !responds(node));
  const needed = quorumOf(cluster) - votersOf(cluster).filter(responds).length;
  const allRun = unresponsive.every(node => node.health === 'unhealthy');
  if (needed <= 0 || allRun) return sentence(cluster.writes.reason ?? 'an election is in progress');
  return `${doNotRespond(unresponsive)} Start ${count(needed, 'more node')} to restore quorum; a leader is then elected automatically. ` +
    `If the other nodes are already running, ${nodeName()} is partitioned from them; open the dashboard on one of them.`;
}

/** The page of a node that has not sent the services yet. */
export function notReady() {
  const error = state.watchError;
  if (error?.denied) return noPermission('the services', error.missingPermission);
  if (!error || nodeIsDown()) return null;
  const {applied_index: applied, target_index: target} = thisNode() ?? {};
  const healthy = otherNodes().filter(node => responds(node) && node.health === 'healthy');
  const elsewhere = healthy.length > 0 &&
    [h('p', {}, 'Try a healthy node instead:'), h('p', {class: 'actions'}, openOn(healthy))];
  const reason = pollCluster().data?.writes.reason;
  if (target > applied) {
    return message(`${nodeName()} is catching up.`,
      h('p', {}, `It has applied ${number(applied)} of ${number(target)} log entries. Its data is stale, so this page stays empty ` +
        'until the node has caught up. Do not restart the node.'),
      h('progress', {max: target, value: applied, 'aria-label': 'Entries applied'}),
      reason && h('p', {}, sentence(reason)),
      elsewhere);
  }
  return message(`${nodeName()} is not ready.`,
    h('p', {}, sentence(reason ?? error.message)),
    h('p', {}, 'Its data may be stale, so this page stays empty until the node has caught up with a leader. ',
      link('View cluster', href('cluster')), '.'),
    elsewhere);
}

/** The page of a view whose only request has not succeeded yet. */
export function unavailable(what, error) {
  if (!error || nodeIsDown()) return null;
  if (error.denied) return noPermission(what, error.missingPermission);
  return message(`${nodeName()} cannot show ${what}.`, h('p', {}, sentence(error.message)));
}

/** Says that the node leaves out services, or is null if the user may read all. */
export function readLimit() {
  if (may('read', '*')) return null;
  const {read} = user().permissions;
  return read.length ? ['Your token has read access only to ', list(read), '.'] : 'Your token has no read access to any service.';
}

function describePermission({permission, service}) {
  if (!service) return `the ${permission} permission`;
  return `the ${permission} permission for ${service === '*' ? 'all services' : `service ${service}`}`;
}

/** The page of a view that the user may not see. `missing` is the missing_permission of a problem document. */
export function noPermission(what, missing = {permission: 'read'}) {
  const {name = 'anonymous', permissions} = user() ?? {};
  const readable = permissions?.read.filter(pattern => pattern !== '*') ?? [];
  return message(`You do not have permission to view ${what}.`,
    h('p', {}, `You are signed in as ${name}.`, readable.length > 0 && [' You have read access to ', list(readable), '.']),
    h('p', {}, 'To request access, send the following to a cluster operator:'),
    command(`${name} needs ${describePermission(missing)}`),
    h('p', {}, link('Back to services', href('services'))));
}

/** Says why the page has no conditions. A notice already does if the node is down. */
export function conditionsWarning() {
  const error = !nodeIsDown() && conditionsError();
  if (!error) return null;
  const reason = error.status === 404 ? 'A node runs an older release that does not report them. Finish the upgrade.' : sentence(error.message);
  return h('p', {key: 'conditions', class: 'caution'}, 'The conditions of the services could not be loaded. ', reason);
}

/** Warns that failing calls may be unknown to the page. */
export function callsWarning() {
  const {data, error} = pollCalls();
  const problem = error ? 'The latest call statistics could not be loaded.' : data && missingReports(data);
  return problem && h('p', {key: 'incomplete', class: 'caution'}, problem, ' Some failures might be missing from this page.');
}

/** Names the nodes whose call reports a response of the API lacks. */
export const missingReports = ({missing_nodes: missing, incomplete_nodes: incomplete}) => {
  if (missing.length > 0) return [' Call reports from ', list(missing), ' are missing.'];
  return Boolean(incomplete) && [' Some call reports are missing, because ', list(incomplete), ' had no room for them.'];
};
