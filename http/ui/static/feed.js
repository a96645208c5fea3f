// The column beside a view that says what happened: in all services, or in one.

import {now} from './api.js';
import {CONDITION_WORDS, button, mark, serviceLink, time} from './components.js';
import {h} from './dom.js';
import {MINUTE, clock, compareNames, count, distinct, exactClock, list, number} from './format.js';

const FEED_LENGTH = 10; // entries, until the user asks for more
const MAX_GAP = 2 * MINUTE; // between transitions that share an entry
const CHART_MINUTES = 30;

const RULES = {
  registered: 'registered',
  deregistered: 'deregistered',
  exited: 'exited without being told to stop',
  maintenance: 'put into maintenance',
  lease_expired: 'sent no heartbeat',
  lease_revived: 'sent heartbeats again',
  lease_reaped: 'removed after the lease expired',
  check_passed: 'passed a check',
  check_failed: 'failed a check',
  check_silent: 'stopped responding',
  check_not_run: 'could not be checked',
  restored: 'restored from a snapshot',
  host: 'changed status with its host',
  policy: 'changed',
};

/** Reports whether the registry has removed an instance because of a check, and not because of its lease. */
export const removedByCheck = ({rule, evidence}) => rule === 'lease_reaped' && /the check has been unhealthy/.test(evidence);

// The titles of the rules that concern a whole service.
const SERVICE_RULES = {policy: 'The policy has changed', rollout: 'Rollout'};

export const hasInstance = transition => !(transition.cause.rule in SERVICE_RULES);
const markOf = transition => hasInstance(transition) ? transition.to : 'maintenance';

function describe({from, to, cause: {rule, evidence}}) {
  if (removedByCheck({rule, evidence})) return 'removed after a check had failed for too long';
  if (rule === 'reported') return 'reported as ' + to;
  if (rule === 'restored' && to === 'absent') return 'removed by the restore of a snapshot';
  if (rule === 'maintenance' && to !== 'maintenance') return 'back from maintenance';
  if (rule === 'registered' && from !== 'absent') return 'registered again';
  return RULES[rule] ?? rule;
}

/**
 * Groups transitions that have the same key and follow each other closely. All lists are newest first. The first group that
 * names an instance has its latest transition, or an unhealthy instance could seem to have recovered.
 */
function group(transitions, keyOf) {
  const groups = [];
  const lastOfKey = new Map(); // positions in groups
  const firstOfInstance = new Map(); // likewise
  for (const transition of transitions) {
    const key = keyOf(transition);
    const instance = `${transition.service} ${transition.id}`;
    let position = lastOfKey.get(key) ?? -1;
    if (position < (firstOfInstance.get(instance) ?? 0) || groups[position].at(-1).time - transition.time > MAX_GAP) {
      position = groups.length;
      groups.push([]);
    }
    groups[position].push(transition);
    lastOfKey.set(key, position);
    if (!firstOfInstance.has(instance)) firstOfInstance.set(instance, position);
  }
  return groups;
}

function instanceNames(transitions, limit) {
  const ids = distinct(transitions.map(t => t.id));
  return ids.length > limit ? count(ids.length, 'instance') : ids.sort(compareNames).join(', ');
}

/** The column itself. It shows the first items with showItem, and keeps their number in view.feedLength. */
export function feed(view, title, introduction, items, showItem) {
  const length = view.feedLength ?? FEED_LENGTH;
  return h('aside', {class: 'rail', 'aria-labelledby': 'feed-title'},
    h('h2', {id: 'feed-title'}, title),
    introduction,
    h('ol', {class: 'feed'}, items.slice(0, length).map(showItem)),
    items.length > length && button('Show earlier changes', () => view.feedLength = length + 3 * FEED_LENGTH));
}

export const feedEntry = (when, condition, title, ...lines) =>
  h('li', {}, when, mark(condition), h('div', {}, h('b', {}, title), lines.map(line => line && h('span', {}, line))));

/** What happened in one service, also to instances that are gone, and which client requested it. */
export function serviceFeed(view, history) {
  const keyOf = ({to, cause}) => [to, cause.rule, cause.evidence, cause.by?.identity, cause.by?.address, cause.by?.user_agent].join();
  const groups = group(history.transitions, keyOf);
  const note = history.forbidden ? 'The history needs a token with --read for this service.' : 'No changes are recorded.';
  const empty = (history.loaded || history.forbidden) && !groups.length && h('p', {class: 'count'}, note);
  return feed(view, 'What happened', empty, groups, transitions => {
    const [latest] = transitions;
    const {by, evidence} = latest.cause;
    const begin = transitions.at(-1).time;
    const seenBy = distinct(transitions.flatMap(t => t.cause.seen_by)).sort(compareNames).join(', ');
    return feedEntry(time(latest.time, exactClock), markOf(latest),
      SERVICE_RULES[latest.cause.rule] ?? `${instanceNames(transitions, 4)} ${CONDITION_WORDS[latest.to]}`,
      latest.time - begin > MINUTE && `${count(transitions.length, 'time')} since ${clock(begin)}`,
      hasInstance(latest) && describe(latest) + (seenBy && ` (seen by ${seenBy})`),
      evidence,
      by && ['by ', by.identity && by.identity + ' from ', by.address, by.user_agent && ', ' + by.user_agent.replace(/^Mozilla.*/, 'a browser')],
      begin <= history.completeSince && 'and maybe more; muster why shows earlier changes');
  });
}

/** What happened in all services. Each failed machine has one entry, and so has a service that changes all the time. */
export function overviewFeed(view, history, failedMachines) {
  const addresses = new Map([...failedMachines.values()].flat().map(i => [`${i.service} ${i.id}`, i.address]));
  const machineOf = t => t.to === 'unhealthy' && addresses.get(`${t.service} ${t.id}`);
  const isFirstCheck = t => t.from === 'unknown' && t.cause.rule === 'check_passed';
  const groups = group(history.transitions.filter(t => !isFirstCheck(t)), t => machineOf(t) || `${t.service} ${kindOf(t)}`);

  const begin = (Math.floor(now() / MINUTE) - CHART_MINUTES + 1) * MINUTE;
  const losses = history.transitions.filter(t => t.time >= begin && t.to === 'unhealthy' && t.from !== t.to);
  const lost = distinct(losses.map(t => `${t.service} ${t.id}`)).length;
  const period = history.completeSince > begin ? `since ${clock(history.completeSince)}` : `in ${CHART_MINUTES} minutes`;
  const title = history.loaded ? `${lost ? count(lost, 'instance') : 'No instance'} lost ${period}` : 'What happened';

  return feed(view, title, lossChart(losses, begin), groups, transitions => {
    const [latest] = transitions;
    const services = distinct(transitions.map(t => t.service));
    if (services.length > 1) {
      return feedEntry(time(latest.time), latest.to, `${number(transitions.length)} instances failed`,
        [`all at ${machineOf(latest)}: `, list(services.map(serviceLink))]);
    }
    if (latest.cause.rule === 'rollout') {
      return feedEntry(time(latest.time), markOf(latest), serviceLink(latest.service), `rollout of ${latest.cause.evidence}`);
    }
    const changes = [...Map.groupBy(transitions, describe)].map(([what, same]) => `${instanceNames(same, 1)} ${what}`);
    return feedEntry(time(latest.time), markOf(latest), serviceLink(latest.service),
      changes.reverse().join(', ') + (latest.cause.evidence && ': ' + latest.cause.evidence));
  });
}

function kindOf({cause: {rule}}) {
  if (rule === 'registered' || rule === 'deregistered') return 'registration';
  return rule === 'maintenance' || rule in SERVICE_RULES ? rule : 'health';
}

// A column of blocks for each minute. A block is one instance, or more if the highest column would not fit.
function lossChart(losses, begin) {
  const [width, pitch, baseline, maxBlocks] = [330, 11, 44, 9];
  const minutes = Array(CHART_MINUTES).fill(0);
  for (const t of losses) minutes[Math.min(CHART_MINUTES - 1, Math.floor((t.time - begin) / MINUTE))]++;
  const most = Math.max(...minutes);
  const label = most ? `${most} of them at ${clock(begin + minutes.indexOf(most) * MINUTE)}` : 'No losses';

  const columns = minutes.map((lost, n) => {
    const start = begin + n * MINUTE;
    const length = Math.ceil(lost * maxBlocks / Math.max(most, maxBlocks));
    const block = (_, k) =>
      h('rect', {class: 'm-unhealthy', x: n * pitch + 2, y: baseline - 4 - k * 5, width: 8, height: 4});
    const hasLabel = start % (15 * MINUTE) === 0 && n < CHART_MINUTES - 5;
    return [Array.from({length}, block), hasLabel && h('text', {x: n * pitch + 1, y: 60}, clock(start))];
  });
  return h('svg', {class: 'chart', viewBox: `0 0 ${width} 64`, role: 'img', 'aria-label': label},
    h('line', {x1: 0, x2: width, y1: baseline + 0.5, y2: baseline + 0.5}),
    h('text', {x: width, y: 60, 'text-anchor': 'end'}, 'now'),
    columns);
}
