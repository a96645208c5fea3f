// The node's answer to the question whether each service is working. The page has no rules of its own for that.

import {memoize} from './dom.js';
import {SECOND, distinct} from './format.js';
import {MAX_LIVE_AGE, hasManyServices, refresh, state} from './state.js';

/**
 * @typedef {{service?: string, condition: string, message?: string}} Answer has the fields of a ServiceCondition of the API.
 * @typedef {{index: number, check_first?: string, failed_place?: object, services: Answer[]}} Answers
 */

/** The labels of the conditions of a service, the worst first. */
export const SERVICE_CONDITIONS = {
  down: 'Down', degraded: 'Degraded', unknown: 'Unknown', maintenance: 'In maintenance', working: 'Working',
};

export const CONDITIONS_PATH = 'conditions?brief=true';

const BURST = 20; // changes that each get a request at once. If they go on, several share one.

const WORKING = {condition: 'working'};
const ABSENT = {condition: 'absent'}; // The service has gone on purpose, or has never existed.
const UNANSWERED = {condition: 'unknown', message: 'the node has not reported its condition', isMissing: true};

/** @type {{data?: Answers, error?: Error, due: number, receivedAt: number, pausedUntil: number}} */
const request = {due: 0, receivedAt: 0, pausedUntil: -Infinity};

/** Reads the conditions again if that is due, or if the watch has brought a change. Returns whether a service awaits its answer. */
export function pollConditions() {
  const time = performance.now();
  const index = request.data?.index ?? 0;
  for (const [name, since] of state.cameOrWent) if (since <= index) state.cameOrWent.delete(name);
  const [interval, pause] = hasManyServices() ? [5 * SECOND, SECOND] : [2 * SECOND, SECOND / 10];
  const isIdle = request.due < Infinity && !request.error && time >= request.pausedUntil;
  if (time >= request.due || (isIdle && index < state.changeIndex)) {
    if (index < state.changeIndex) request.pausedUntil = Math.max(request.pausedUntil, time - BURST * pause) + pause;
    refresh(request, `${CONDITIONS_PATH}&min_index=${state.changeIndex}`, interval, () => request.receivedAt = performance.now());
  }
  const isOnItsWay = request.due === Infinity && index < state.changeIndex;
  return !request.error && (!request.data || isOnItsWay || state.cameOrWent.size > 0);
}

// A recent response outlasts an error, because the next request may reach another node.
const hasExpired = () => Boolean(request.error) && performance.now() - request.receivedAt >= MAX_LIVE_AGE;

/** Returns the error that leaves the page without current conditions, if there is one. */
export const conditionsError = () => hasExpired() || !request.data ? request.error : null;

/** Reports whether the response is recent. It is not when the user returns to a hidden tab. */
export const areConditionsRecent = () => performance.now() - request.receivedAt < 2 * MAX_LIVE_AGE;

const byService = memoize((/** @type {Answers} */ {services}) => new Map(services.map(answer => [answer.service, answer])));

const withdraw = memoize((/** @type {Answer} */ answer) => {
  const detail = answer.message ? ` (${answer.message})` : '';
  const lastKnown = answer.condition === 'unknown' ? answer.message : `last known condition: ${answer.condition}${detail}`;
  return {...answer, ...UNANSWERED, since: undefined, message: lastKnown};
});

/**
 * Returns the answer for a service. After an ordinary change, the previous one holds until the next response.
 * @param {string} name
 * @returns {Answer}
 */
export function answerFor(name) {
  const listed = request.data && byService(request.data).get(name);
  const answer = listed ?? (state.services.has(name) ? WORKING : ABSENT);
  const isGoodNews = !listed || listed.condition === 'working';
  if (isGoodNews && state.cameOrWent.has(name)) return UNANSWERED;
  return hasExpired() && answer !== ABSENT ? withdraw(answer) : answer;
}

/** Returns the names of all services, including those that are down and have no instance. */
export const serviceNames = () =>
  distinct([...state.services.keys(), ...state.cameOrWent.keys(), ...request.data ? byService(request.data).keys() : []]);

/** Returns the name of the service that most likely causes the trouble, if the node can tell. */
export const checkFirst = () => hasExpired() ? undefined : request.data?.check_first;

/** Returns the machine or the zone that has failed as a whole, as a FailedPlace of the API, if there is one. */
export const failedPlace = () => hasExpired() ? undefined : request.data?.failed_place;
