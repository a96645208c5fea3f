// The latest rollout of a service: a section for its page, and a badge for lists.

import {now} from './api.js';
import {columnHead} from './components.js';
import {h} from './dom.js';
import {DAY, SECOND, compareNames, distinct, exactClock, figure, list, number, parseDuration, percent, sentence} from './format.js';
import {PERIODS, pollEvents} from './history.js';
import {restOf, splitOf, versionName} from './policy.js';
import {poll, state} from './state.js';

const STATES = {waiting: 'waiting', running: 'running', promoted: 'promoted', rolled_back: 'rolled back', undecided: 'undecided'};

const MIN_EXCESS = 0.01; // of failures that are shown in red; the leader has the same limit

const isActive = rollout => rollout.state === 'waiting' || rollout.state === 'running';

// The watch brings the state and the share. Like the CLI, this returns a rollout until a day after its end.
function recentRollout(name) {
  const rollout = state.policies.get(name)?.rollout;
  const isRecent = rollout && (isActive(rollout) || now() - Date.parse(rollout.since) < DAY);
  return isRecent ? rollout : null;
}

/** Returns a badge such as "2.4 at 25%", or null. */
export function rolloutBadge(name) {
  const rollout = recentRollout(name);
  if (!rollout) return null;
  const text = `${rollout.version} ${rollout.state === 'running' ? `at ${rollout.share}%` : STATES[rollout.state]}`;
  return h('span', {class: 'rollout-badge ' + rollout.state, title: 'Rollout: ' + text},
    h('span', {class: 'sr-only'}, 'rollout: '), text);
}

/** The section for the page of a service, or null. Its details need a token that may read the service. */
export function rolloutOf({name, available}) {
  const rollout = recentRollout(name);
  if (!rollout) return null;
  const {data} = poll('rollouts/' + encodeURIComponent(name), SECOND);
  const details = data?.version === rollout.version && data.state === rollout.state && data;
  return h('section', {key: 'rollout', class: 'rollout ' + rollout.state, 'aria-labelledby': 'rollout-title'},
    h('h2', {id: 'rollout-title'}, title(rollout)),
    details && h('p', {}, status(details)),
    details && details.warning && h('p', {class: 'caution'}, sentence(details.warning)),
    h('div', {key: 'body', class: 'rollout-body'},
      h('div', {}, shareBar(splitOf(name), rollout, available), details && steps(details)),
      details && details.step > 0 && h('div', {class: 'rollout-figures'}, figures(details))),
    details && h('p', {key: 'origin', class: 'count'}, origin(details)));
}

function title(rollout) {
  if (isActive(rollout)) return `Rolling out ${rollout.version}`;
  return [`${rollout.version} was ${STATES[rollout.state]} `, h('span', {}, `at ${exactClock(Date.parse(rollout.since))}`)];
}

function status(details) {
  if (!isActive(details)) return sentence(details.message);
  const {step, plan, since, waiting_for: waitingFor} = details;
  return [
    step > 0 && `Step ${step} of ${plan.length} began at ${exactClock(Date.parse(since))}. `,
    waitingFor && `Waiting for ${waitingFor}.`,
  ];
}

// Returns who has started a rollout, if the events of the last day have that.
function starterOf({service, id}) {
  const isStart = ({index, rollout}) => index === id && rollout?.stage === 'started';
  return pollEvents(PERIODS.day, service).data?.events.find(event => event.transitions.some(isStart))?.by;
}

function origin(details) {
  const starter = starterOf(details);
  const canGoBack = details.state === 'promoted' ? Boolean(details.replaced) : isActive(details) || details.share > 0;
  return [
    `Started at ${exactClock(Date.parse(details.started_at))}${starter ? ' by ' + starter : ''}.`,
    canGoBack && [' To go back: ', h('code', {}, `muster rollout ${details.service} --abort`)],
  ];
}

// Returns the groups between which callers divide their calls. The one with the version of the rollout is first.
function groupsOf(split, rollout, available) {
  const versions = distinct(available.map(instance => instance.metadata?.version ?? '')).sort(compareNames);
  const isInvolved = version => version === rollout.version || rollout.replaced?.includes(version);
  const groups = [...split]
    .filter(([version, share]) => share > 0 || isInvolved(version))
    .map(([version, share]) => ({versions: [version], share}));
  groups.push({versions: versions.filter(version => !split.has(version)), share: restOf(split)});
  for (const group of groups) group.isNew = group.versions.includes(rollout.version);
  return groups.sort((a, b) => b.isNew - a.isNew);
}

function shareBar(split, rollout, available) {
  const groups = groupsOf(split, rollout, available);
  let left = 0;
  const parts = groups.filter(group => group.share > 0).map(({share, isNew}) => {
    const part = h('rect', {class: isNew && 'new', x: left + '%', width: share + '%', height: 16, rx: 3});
    left += share;
    return part;
  });
  const label = ({versions, share, isNew}) => h('li', {class: isNew && 'new'},
    h('b', {}, `${share}%`), ' to ', versions.length ? list(versions.map(versionName), 3) : 'the rest, which has no instance');
  return [
    h('ul', {class: 'shares', 'aria-label': 'Shares of the calls'}, groups.map(label)),
    h('svg', {class: 'share-bar', width: '100%', height: 16, 'aria-hidden': 'true'}, parts),
  ];
}

function steps(details) {
  const isPromoted = details.state === 'promoted';
  if (isPromoted && details.step === 0) return null; // There was nothing to compare with.
  function item(label, n) {
    const step = n + 1;
    if (isPromoted || step < details.step) return h('li', {class: 'passed'}, '✓ ', label);
    if (step > details.step) return h('li', {}, label);
    return h('li', {class: 'present', 'aria-current': 'step'}, !isActive(details) && '✕ ', label);
  }
  return h('ol', {class: 'steps', 'aria-label': 'Steps'}, [...details.plan.map(share => `${share}%`), 'Promotion'].map(item));
}

function figures({version, canary, rest}) {
  const latency = text => parseDuration(text) ? `${figure(parseDuration(text))} ms` : '–';
  const failedShare = group => group.failed / Math.max(group.calls, 1);
  function row(name, group, other) {
    const failsMore = failedShare(group) >= failedShare(other) + MIN_EXCESS;
    const share = part => group.calls ? percent(part / group.calls) : '–';
    const cells = [
      number(group.calls), h('span', {class: failsMore && 'error'}, share(group.failed)), share(group.client_errors),
      latency(group.median), latency(group.p90), number(group.crashes),
    ];
    return h('tr', {}, h('th', {scope: 'row'}, name), cells.map(cell => h('td', {class: 'num'}, cell)));
  }
  const heads = ['Calls', 'Failed', '4xx', 'Median', 'p90', 'Crashes'];
  return h('table', {'aria-label': 'Figures of the rollout'},
    h('caption', {}, 'First tries during the whole rollout'),
    h('thead', {}, h('tr', {}, columnHead('Version'), heads.map(head => columnHead(head, 'num')))),
    h('tbody', {}, row(version, canary, rest), row('The rest', rest, canary)));
}
