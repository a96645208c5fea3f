// The view of the cluster: answers to an operator's questions, the nodes, and their events.

import {Action} from './action.js';
import {now} from './api.js';
import {button, columnHead, definitions, mark, message, onFirstClick, time} from './components.js';
import {h} from './dom.js';
import {DAY, SECOND, bytes, clock, count, distinct, duration, exactClock, list, number, parseDuration, sentence}
  from './format.js';
import {adviceWithoutLeader, quorumOf, responds, unavailable, votersOf} from './notices.js';
import {nodeIsDown, nodeName, poll, pollCluster, state, user} from './state.js';

const MAX_LOST_LEADERS = 2; // in a day, for a cluster that counts as stable
const FEED_LENGTH = 10; // events, until the user asks for more
const EXPIRY_WARNING = 30 * DAY; // as in muster doctor
const CA_EXPIRY_WARNING = 90 * DAY;

const names = nodes => list(nodes.map(node => node.id));
const maySeeEvents = () => user()?.permissions.metrics ?? true;
const isHealthyVoter = node => node.role === 'voter' && node.health === 'healthy';

/** Returns the condition of a node for its mark. */
export function nodeCondition(node) {
  if (nodeIsDown()) return node.id === nodeName() ? 'unhealthy' : 'unknown';
  return {healthy: 'healthy', catching_up: 'warning'}[node.health] ?? 'unhealthy';
}

export function cluster(view) {
  const {data: c, error} = pollCluster();
  if (!c) return unavailable('the cluster', error);
  if (!c.id) return message(`${nodeName()} has not joined a cluster yet.`, h('p', {}, sentence(c.writes.reason)));
  const events = maySeeEvents() ? poll('cluster/events', 2 * SECOND).data?.events : undefined;
  view.transfer ??= new Action();
  const questions = c.leader ? questionsWithLeader(c, events) : questionsWithoutLeader(c, events);
  return h('div', {class: 'page split'},
    h('section', {},
      h('h1', {}, h('span', {}, 'Can the cluster survive a node failure? '), survival(c)),
      definitions('questions', nodeIsDown() ? [] : [...questions, ['Are the certificates valid?', certificateAnswer(c)]]),
      nodeTable(view, c),
      view.transfer.alert()),
    eventColumn(view, events ?? []));
}

// Questions

function survival(c) {
  const voters = votersOf(c);
  const has = n => `No. ${n} of ${count(voters.length, 'node')} ${n === 1 ? 'is' : 'are'} available, and quorum requires ${quorumOf(c)}.`;
  if (nodeIsDown()) return 'Unknown. Try another node.';
  if (!c.leader) {
    const running = voters.filter(responds).length;
    return running < quorumOf(c) ? has(running) : 'Unknown. The cluster has no leader.';
  }
  if (c.failure_tolerance === 1) return 'Yes, it can lose one node.';
  if (c.failure_tolerance > 1) return `Yes, it can lose ${c.failure_tolerance} nodes.`;
  if (voters.length < 3) return `No. The cluster needs at least 3 voters but has only ${voters.length}.`;
  return has(voters.filter(isHealthyVoter).length);
}

function questionsWithoutLeader(c, events) {
  const last = events?.find(event => event.type === 'leader_elected');
  const known = state.confirmedAt ? `the state as of ${exactClock(state.confirmedAt)}` : 'the last known state';
  return [
    ['When was the leader lost?', c.leader_since &&
      [exactClock(c.leader_since), '.', last && ` The last leader was ${last.node}, in term ${last.term}.`]],
    ['What still works?', state.watching ? `Service discovery still works, using ${known}. Writes are unavailable.` :
      `${nodeName()} cannot serve reads or writes until it catches up with a leader.`],
    ['What should I do?', adviceWithoutLeader(c)],
  ];
}

const questionsWithLeader = (c, events) => [
  ['Which nodes need attention?', c.nodes.map(nodeProblem).filter(Boolean).join(' ')],
  ['Is the cluster accepting writes?', c.writes.reason && `${c.writes.available ? 'Yes' : 'No'}. ${sentence(c.writes.reason)}`],
  ['Can it survive a zone failure?', c.failure_tolerance > 0 && zoneAnswer(c)],
  ['Do all nodes have the same data?', c.nodes.length > 1 && stateAnswer(c)],
  ['Is the leader stable?', events ? stabilityAnswer(c, events) : maySeeEvents() && '…'],
  ['Is there enough disk space?', diskAnswer(c.nodes.filter(node => node.disk_size))],
  ['Do the node versions match?', versionAnswer(c.nodes.filter(node => node.version))],
];

function nodeProblem({id, health, health_since: since, problem}) {
  const condition = since ? `${id} has been ${health} since ${exactClock(since)}.` : `${id} is ${health}.`;
  return {
    stopped: `${condition} Start it again.`,
    unreachable: `${condition} Start it, or check its network.`,
    unhealthy: `${id} is unhealthy: ${problem}.`,
    catching_up: `${id} is catching up. Do not stop another node until it has finished.`,
  }[health];
}

function zoneAnswer(c) {
  const voters = c.nodes.filter(isHealthyVoter);
  if (voters.some(node => !node.zone)) return 'Unknown. Not all nodes have a zone. Set --zone on each node.';
  const zones = Map.groupBy(voters, node => node.zone);
  const critical = [...zones].find(([, nodes]) => nodes.length > c.failure_tolerance);
  if (critical) return ['No. ', names(critical[1]), ` are in ${critical[0]}. Losing that zone would break quorum.`];
  return zones.size === voters.length ? 'Yes. Each node is in a different zone.' : 'Yes. Quorum survives the loss of any one zone.';
}

function stateAnswer(c) {
  const check = c.state_check;
  if (!check) return 'Not compared yet. The nodes compare their state every 10 s.';
  const when = `Last compared ${duration(now() - Date.parse(check.time))} ago, at log index ${number(check.index)}.`;
  const missing = votersOf(c).filter(node => !check.nodes.includes(node.id));
  return missing.length ? ['Unknown. The last comparison did not include ', names(missing), `. ${when}`] : `Yes. ${when}`;
}

function stabilityAnswer(c, events) {
  const elections = events.filter(event => event.type === 'leader_elected' && now() - Date.parse(event.time) < DAY);
  // The events begin with the start of the node that has run longest.
  const uptime = Math.max(...c.nodes.map(node => node.started_at ? now() - Date.parse(node.started_at) : 0));
  const period = `in the last ${uptime >= DAY ? '24 hours' : duration(uptime)}`;
  const lost = elections.filter(event => event.cause === 'lost').length;
  return [
    lost > MAX_LOST_LEADERS ? 'No. ' : 'Yes. ',
    `${c.leader} has been the leader${c.leader_since ? ' since ' + clock(c.leader_since) : ''} (term ${c.term}). `,
    `${count(elections.length, 'election')} ${period}`, lost > 0 && `, ${lost} of them caused by a leader failure`, '.',
  ];
}

function diskAnswer(nodes) {
  const spare = node => (node.disk_free ?? 0) - (node.disk_reserve ?? 0);
  const [least] = nodes.toSorted((a, b) => spare(a) - spare(b));
  return least && `${spare(least) > 0 ? 'Yes' : 'No'}. Free space is lowest on ${least.id}, at ${bytes(least.disk_free)}. ` +
    `That node rejects new writes when less than ${bytes(least.disk_reserve)} is free.`;
}

function versionAnswer(nodes) {
  const versions = distinct(nodes.map(node => node.version));
  if (versions.length < 2) return 'Yes.';
  const users = version => [version, ' on ', names(nodes.filter(node => node.version === version)), '. '];
  return ['No. ', versions.map(users), 'New features become available once every node is upgraded.'];
}

const timeLeft = expiry => Date.parse(expiry) - now();

function certificateAnswer(c) {
  const nodes = c.nodes.filter(node => node.tls);
  if (!nodes.length) {
    return user() &&
      (user().identity ? 'Only operators can view certificates.' : 'There are none. The cluster is running without TLS or tokens.');
  }
  // The CAs come first, because a certificate that ends with its CA can't be renewed.
  const [first] = [
    ...nodes.map(({id, tls}) => ({name: `The CA certificate on ${id}`, expiry: tls.ca_expires_at, isCA: true})),
    ...nodes.map(({id, tls}) => ({name: `The node certificate on ${id}`, expiry: tls.expires_at})),
  ].sort((a, b) => Date.parse(a.expiry) - Date.parse(b.expiry));
  const left = timeLeft(first.expiry);
  const [warning, advice] = first.isCA ? [CA_EXPIRY_WARNING, ' Rotate it now.'] : [EXPIRY_WARNING, ' Renew it now.'];
  const unknown = c.nodes.filter(node => !node.tls);
  const verdict = unknown.length ? ['Unknown for ', names(unknown)] : 'Yes';
  return [
    left > 0 ? [verdict, `. ${first.name} expires first, in ${duration(left)}.`] : `No, ${first.name.replace('The', 'the')} has expired.`,
    left < warning && h('span', {class: 'error'}, advice),
    nodes.map(({id, tls}) => tls.reload_error &&
      h('p', {class: 'error'}, `${id} cannot load a modified TLS file and would not come back up if restarted: ${tls.reload_error}`)),
  ];
}

// Nodes

function expiryDate(expiry, warning) {
  const date = new Date(expiry).toLocaleDateString('en', {dateStyle: 'medium'});
  return h('div', {class: timeLeft(expiry) < warning && 'error'}, time(expiry, () => date));
}

function nodeTable(view, c) {
  const newest = Math.max(...c.nodes.map(node => node.applied_index));
  const applied = index => [number(index), index < newest && h('span', {}, ` ${number(newest - index)} behind`)];
  const rows = {
    'Role': node => role(view, c, node),
    'If this node fails': node => effectOfFailure(c, node),
    'Applied index': node => responds(node) && applied(node.applied_index),
    'Last contact': lastContact,
    'Disk free': node => node.disk_size && [bytes(node.disk_free), ' ', h('span', {}, `of ${bytes(node.disk_size)}`)],
    'Started': node => node.started_at && time(node.started_at, exactClock),
    'Version': node => node.version,
    'Zone': node => node.zone ?? h('span', {}, 'none'),
    'Address': node => h('code', {}, node.http?.replace('http://', '')),
  };
  if (c.nodes.some(node => node.tls)) {
    rows['Certificate expires'] = ({tls}) => tls && expiryDate(tls.expires_at, EXPIRY_WARNING);
    rows['CA expires'] = ({tls}) => tls && expiryDate(tls.ca_expires_at, CA_EXPIRY_WARNING);
  }
  const head = node => columnHead(h('div', {class: 'name'}, mark(nodeCondition(node)), h('b', {}, node.id)));
  return h('table', {class: 'nodes', 'aria-label': 'Nodes'},
    h('thead', {}, h('tr', {}, h('td'), c.nodes.map(head))),
    h('tbody', {}, Object.entries(rows).map(([label, cell]) =>
      h('tr', {}, h('th', {scope: 'row'}, label), c.nodes.map(node => h('td', {'data-node': node.id}, cell(node)))))));
}

function role(view, c, node) {
  async function transfer() {
    if (view.transferredTerm === c.term) return; // The page has yet to learn of the new leader.
    view.transferredTerm = c.term;
    if (!await view.transfer.send('POST', 'cluster/leadership', {})) view.transferredTerm = null;
  }
  if (node.health === 'stopped' || node.health === 'unhealthy') return node.health;
  if (nodeCondition(node) === 'unhealthy') return 'not responding';
  if (node.role !== 'voter') return 'non-voting follower';
  if (node.state !== 'leader') return node.state;
  const possible = c.nodes.filter(isHealthyVoter).length > 1 && !nodeIsDown() && user()?.permissions.operator;
  const label = view.transferredTerm === c.term ? 'Transferring…' : 'Transfer leadership';
  return ['leader ', possible && button(label, onFirstClick(transfer), {class: 'quiet', id: 'transfer'})];
}

function effectOfFailure(c, node) {
  if (nodeIsDown()) return '';
  if (node.health === 'unhealthy') return 'No effect: this node is already unhealthy.';
  if (!responds(node)) return 'No effect: this node is already unreachable.';
  if (!c.leader) return 'It stops serving discovery.';
  if (!isHealthyVoter(node)) return 'Its clients fail over to other nodes.';
  if (!c.failure_tolerance) return 'Writes fail until quorum is restored.';
  if (node.state === 'leader') return 'A new leader is elected in about a second. Meanwhile, writes are delayed and reads continue.';
  return 'Its clients fail over to other nodes.' + (c.failure_tolerance === 1 ? ' A second failure would stop writes.' : '');
}

function lastContact(node) {
  if (node.id === nodeName()) return 'serving this page';
  if (nodeIsDown()) return '';
  if (node.state === 'leader') return 'just now';
  if (!node.last_contact) return node.health_since && `${duration(now() - Date.parse(node.health_since))} ago`;
  const ms = parseDuration(node.last_contact);
  return `${ms < SECOND ? Math.round(ms) + ' ms' : duration(ms)} ago`;
}

// Events

const EVENTS = {
  leader_elected: ['healthy', 'became the leader'],
  node_started: ['healthy', 'started'],
  node_stopped: ['maintenance', 'stopped'],
  node_unreachable: ['unhealthy', 'became unreachable'],
  node_reachable: ['healthy', 'is reachable again'],
  node_joined: ['healthy', 'joined the cluster'],
  became_voter: ['healthy', 'became a voter'],
  lost_vote: ['warning', 'became a non-voter'],
  node_removed: ['absent', 'was removed'],
};

function eventColumn(view, events) {
  const length = view.feedLength ?? FEED_LENGTH;
  return h('aside', {class: 'rail', 'aria-labelledby': 'feed-title'},
    h('h2', {id: 'feed-title'}, 'History'),
    !maySeeEvents() && h('p', {class: 'count'}, 'Viewing cluster events requires a token created with --metrics.'),
    h('ol', {class: 'feed'}, events.slice(0, length).map(eventEntry)),
    events.length > length && button('Show earlier events', () => view.feedLength = length + 3 * FEED_LENGTH));
}

const feedEntry = (when, condition, title, ...lines) => h('li', {class: 'node-event'},
  when, mark(condition), h('div', {}, h('b', {}, title), lines.map(line => line && h('span', {}, line))));

function eventEntry(event) {
  const [condition, what] = EVENTS[event.type] ?? ['unknown', event.type];
  const cause = {
    transferred: `${event.previous_leader} transferred leadership`,
    lost: `previous leader ${event.previous_leader} failed or lost quorum`,
    after_crash: 'after an unclean shutdown',
  }[event.cause];
  return feedEntry(time(event.time, exactClock), condition, [event.node, ' ', what],
    [cause, event.reason].filter(Boolean).join(': '),
    event.last_seen && `last seen at ${exactClock(event.last_seen)}`,
    event.version && `version ${event.version}`);
}
