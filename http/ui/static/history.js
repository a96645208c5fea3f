// When the page reads the events of the history. The node groups and words them, for `muster why` too.

import {now, read} from './api.js';
import {redraw} from './dom.js';
import {DAY, HOUR, SECOND, dayAndClock} from './format.js';
import {historyOf, historyOfAll, isStale, state} from './state.js';

const LIMIT = 300; // events of each kind

// A request costs the node a pass over the history.
const MIN_INTERVAL = 2 * SECOND; // after the watch has brought transitions, or after an error
const MAX_INTERVAL = 30 * SECOND;

export const PERIODS = {
  hour: {label: 'Hour', words: 'the last hour', span: HOUR},
  day: {label: 'Day', words: 'the last 24 hours', span: DAY},
  week: {label: 'Week', words: 'the last 7 days', span: 7 * DAY},
};

const requests = new Map(); // by query

/**
 * Returns {data, error} like poll, for one service or for all. The events have a key, and times in milliseconds.
 * data.completeSince is set only if a part of the period is missing.
 */
export function pollEvents(period, service) {
  const filter = service ? '&service=' + encodeURIComponent(service) : '';
  const query = `since=${period.span / HOUR}h&limit=${LIMIT}${filter}`;
  if (!requests.has(query)) requests.set(query, {sentAt: -Infinity});
  const request = requests.get(query);
  const {changedAt} = service ? historyOf(service) : historyOfAll();
  if (isDue(request, changedAt)) load(request, query, period);
  return request;
}

function isDue({loading, sentAt, error}, changedAt) {
  if (loading) return false;
  const isOutdated = error ? !error.denied : changedAt >= sentAt;
  return performance.now() - sentAt >= (isOutdated ? MIN_INTERVAL : MAX_INTERVAL);
}

async function load(request, query, period) {
  request.loading = true;
  request.sentAt = performance.now();
  try {
    const response = await read(`history?${query}&min_index=${state.index}`);
    request.data = parseResponse(response, period);
    request.error = null;
  } catch (error) {
    request.error = error;
  }
  request.loading = false;
  redraw();
}

function parseResponse(response, period) {
  const completeSince = Date.parse(response.complete_since);
  const isCutOff = completeSince > now() - period.span;
  return {...response, events: response.events.map(parseEvent), completeSince: isCutOff ? completeSince : null};
}

const parseEvent = event => ({...event, key: keyOf(event).join(' '), time: Date.parse(event.time), end: Date.parse(event.end)});

// The message and the end of an event change while it grows. Its first transition stays, except in a crash loop: there each exit
// replaces the record of the previous one, and only the beginning stays.
function keyOf({time, transitions: [first]}) {
  const {kind, service, index, by, instance, rollout, incident, cluster} = first;
  if (instance?.exit) {
    const {version, cause, exit} = instance;
    return [time, service, version, cause, exit.status, exit.signal, by?.token ?? by?.operator];
  }
  // One log entry can have several records.
  return [index, kind, service, instance?.id, instance?.cause, instance?.to, rollout?.stage, incident?.begin, cluster?.node];
}

/** Says why the result of pollEvents may lack something that happened. It is empty if there is no such doubt. */
export function historyWarning({data, error}) {
  if (error?.denied) return 'Viewing the history requires a token created with --read.';
  if (error) return data ? 'The history could not be updated.' : 'The history could not be loaded.';
  if (data?.completeSince) return `The history is incomplete before ${dayAndClock(data.completeSince)}.`;
  return isStale() ? 'The latest events may be missing.' : '';
}
