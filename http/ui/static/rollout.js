// The latest rollout of a service: a section for its page, and a badge for lists.

import {Action} from './action.js';
import {now} from './api.js';
import {button, columnHead, onFirstClick} from './components.js';
import {h, redrawAndFocus} from './dom.js';
import {
  DAY, SECOND, compareNames, distinct, exactClock, figure, list, number, parseDuration, percent, sentence,
} from './format.js';
import {PERIODS, pollEvents} from './history.js';
import {unlistedShare, rolloutsOf, splitOf, versionName} from './policy.js';
import {hasNoLeader, may, nodeIsDown, poll} from './state.js';

const VERDICTS = {promoted: 'promoted', skipped: 'accepted without a baseline comparison', rolled_back: 'rolled back'};

const ACTIONS = {
  abort: {
    label: 'Abort', progress: 'Aborting…', states: ['running', 'promoted', 'skipped'],
    effect: 'will be rejected. Its instances will keep running, but will receive traffic only if no other version is healthy.',
  },
  promote: {
    label: 'Promote', progress: 'Promoting…', states: ['running', 'rolled_back'],
    effect: 'will be accepted immediately, and its instances will receive their full share of traffic.',
  },
  retry: {
    label: 'Retry', progress: 'Retrying…', states: ['rolled_back'],
    effect: 'will be rolled out again as soon as it has a healthy instance.',
  },
};

/** Returns a badge such as "2.4 at 5%", or null. A verdict is shown while it is among the events of the last day. */
export function rolloutBadge(name) {
  const {version, state} = rolloutsOf(name).at(-1) ?? {};
  const isVerdict = ({service, rollout}) => service === name && rollout?.version === version && rollout.stage === state;
  const isRecent = () => pollEvents(PERIODS.day).data?.events.some(event => event.transitions.some(isVerdict));
  if (!state || (state !== 'running' && !isRecent())) return null;
  const share = splitOf(name).get(version);
  const text = `${version} ${VERDICTS[state] ?? (share === undefined ? 'rolling out' : `at ${share}%`)}`;
  return h('span', {class: 'rollout-badge ' + state, title: 'Rollout: ' + text},
    h('span', {class: 'sr-only'}, 'rollout: '), text);
}

const pathOf = name => 'rollouts/' + encodeURIComponent(name);

// The policy lists the versions that were running when rollouts were enabled, but they have had no rollout.
const isRecentVerdict = ({warning, since, reason}) =>
  warning || (now() - Date.parse(since) < DAY && reason.code !== 'already_running');

/** The result of a retry whose rollout has not begun, or null. The policy forgets such a version. */
export function retryOf(view, name) {
  const version = view.retriedVersion;
  const rollout = rolloutsOf(name).find(rollout => rollout.version === version);
  if (rollout && rollout.state !== 'rolled_back') view.retriedVersion = null;
  return version && !rollout && h('section', {key: 'retry', class: 'rollout', role: 'status'},
    h('h2', {}, `${version} is no longer rejected`),
    h('p', {}, 'Its rollout starts as soon as it has a healthy instance.'));
}

/** The section for the page of a service, or null. Its details need a token that may read the service. */
export function rolloutOf(view, {name, available}) {
  const latest = rolloutsOf(name).at(-1);
  if (!latest) return null;
  const {data} = poll(`${pathOf(name)}?version=${encodeURIComponent(latest.version)}`, SECOND);
  const rollout = data ?? latest;
  const isRunning = rollout.state === 'running';
  if (!isRunning && !(data && isRecentVerdict(data))) return null;
  const {progress, reason, message, warning} = rollout;
  const sides = progress ?? reason;
  return h('section', {key: 'rollout', class: 'rollout ' + rollout.state, 'aria-labelledby': 'rollout-title'},
    h('h2', {id: 'rollout-title'}, title(rollout)),
    data && h('p', {}, progress ? status(progress) : sentence(message)),
    warning && h('p', {class: 'caution'}, sentence(warning)),
    h('div', {key: 'body', class: 'rollout-body'},
      isRunning && h('div', {}, shareBar(splitOf(name), rollout.version, available), progress && steps(progress)),
      (sides?.canary || sides?.baseline) && h('div', {class: 'rollout-figures'}, figures(rollout, sides))),
    data && controls(view, data));
}

function title({version, state, since}) {
  if (state === 'running') return `Rolling out ${version}`;
  return [`${version} was ${VERDICTS[state]} `, h('span', {}, `at ${exactClock(Date.parse(since))}`)];
}

const status = ({step, elapsed, duration}) => `Step ${step} of 2. Comparing with the baseline: ${elapsed} of ${duration} elapsed.`;

// Shows the buttons, or the question that one of them has opened. Another version or state closes the question.
function controls(view, {service, version, state, id, started_at: startedAt}) {
  const subject = [id, state].join();
  if (view.question?.subject !== subject) view.question = null;
  function ask(action) {
    view.question = action && {subject, action, request: new Action()};
    redrawAndFocus('.rollout .actions button');
  }
  if (view.question) {
    const {action, request} = view.question;
    const {label, progress, effect} = ACTIONS[action];
    async function send() {
      const succeeded = await request.send('POST', `${pathOf(service)}/${action}`, {version});
      if (succeeded && action === 'retry') view.retriedVersion = version;
    }
    const cancel = () => request.isPending || ask(null);
    return h('div', {key: 'question', class: 'actions', onkeydown: ({key}) => { if (key === 'Escape') cancel(); }},
      h('p', {}, `Version ${version} ${effect}`),
      button('Cancel', cancel, {class: 'button', disabled: request.isPending}),
      button(request.isPending ? progress : `${label} ${version}`, onFirstClick(send), {class: 'button main'}),
      request.alert());
  }
  const disabled = hasNoLeader() || nodeIsDown() || !may('write', service);
  return h('div', {key: 'actions', class: 'actions'},
    h('p', {class: 'count'}, `Started at ${exactClock(Date.parse(startedAt))}.`),
    Object.entries(ACTIONS).filter(([, {states}]) => states.includes(state))
      .map(([action, {label}]) => button(label + '…', onFirstClick(() => ask(action)), {class: 'button', id: action, disabled})));
}

function shareBar(split, canary, available) {
  if (!split.has(canary)) return null;
  const share = split.get(canary);
  const versions = distinct(available.map(instance => instance.metadata?.version ?? '')).sort(compareNames);
  const baseline = versions.filter(version => !split.has(version)).map(versionName);
  return [
    h('ul', {class: 'shares', 'aria-label': 'Traffic split'},
      h('li', {}, h('b', {}, `${share}%`), ` to ${canary}`),
      baseline.length > 0 && h('li', {}, h('b', {}, `${unlistedShare(split)}%`), ' to ', list(baseline, 3))),
    h('svg', {class: 'share-bar', width: '100%', height: 16, 'aria-hidden': 'true'},
      h('rect', {width: '100%', height: 16, rx: 3}),
      h('rect', {class: 'new', width: share + '%', height: 16, rx: 3})),
  ];
}

function steps({step}) {
  function item(label, n) {
    if (n + 1 < step) return h('li', {class: 'passed'}, '✓ ', label);
    return h('li', n + 1 === step ? {class: 'present', 'aria-current': 'step'} : {}, label);
  }
  return h('ol', {class: 'steps', 'aria-label': 'Steps'}, ['Up to 5%', 'Fair share', 'Verdict'].map(item));
}

// A reason leaves out a side whose figures are all 0.
const NO_FIGURES = {calls: 0, failed: 0, stalled: 0, client_errors: 0, crashes: 0, median: '0s', p90: '0s'};

function figures({version, state}, {canary = NO_FIGURES, baseline = NO_FIGURES}) {
  const latency = text => parseDuration(text) ? `${figure(parseDuration(text))} ms` : '–';
  function row(name, side, other) {
    const share = field => side.calls ? percent(side[field] / side.calls) : '–';
    const isWorse = field => side[field] / side.calls > other[field] / Math.max(other.calls, 1);
    const compared = field => h('span', {class: state === 'rolled_back' && isWorse(field) && 'error'}, share(field));
    const cells = [
      number(side.calls), compared('failed'), compared('stalled'), share('client_errors'),
      latency(side.median), latency(side.p90), number(side.crashes),
    ];
    return h('tr', {}, h('th', {scope: 'row'}, name), cells.map(cell => h('td', {class: 'num'}, cell)));
  }
  const heads = ['Calls', 'Failed', 'Stalled', '4xx', 'Median', 'p90', 'Crashes'];
  return h('table', {'aria-label': 'Canary and baseline metrics'},
    h('caption', {}, 'Only the first try of each call is counted. Latency excludes warm-up.'),
    h('thead', {}, h('tr', {}, columnHead('Version'), heads.map(head => columnHead(head, 'num')))),
    h('tbody', {}, row(version, canary, baseline), row('Baseline', baseline, canary)));
}
