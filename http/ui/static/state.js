// What the page knows. One watch keeps services and transitions up to date. Everything else is polled.

import {now, read, watch} from './api.js';
import {memoize, redraw} from './dom.js';
import {MINUTE, SECOND, duration, parseDuration} from './format.js';

const MAX_TRANSITIONS = 5000; // in a history
export const MAX_LIVE_AGE = 5 * SECOND; // of data that counts as live
const RESUME_DELAY = 2 * SECOND; // for which the watch may be behind its node
export const OUTPUT_INTERVAL = 10 * SECOND; // between two calls of refreshOutputs

export const state = {
  hasServices: false, // until the first response
  services: new Map(), // by name. A changed service is a new object {name, instances}.
  policies: new Map(), // by service, for those with instances
  watching: false,
  watchError: null,
  node: null, // name of the node that serves the watch. Behind a load balancer, other requests reach other nodes.
  cluster: null, // id of that node's cluster
  index: 0, // of the last event
  changeIndex: 0, // of the last event that may have changed a condition
  cameOrWent: new Map(), // the index at which a service got its first instance or lost its last, until the conditions are that new
  confirmedAt: 0, // when the services were last known to be up to date
};

// Polling

const polls = new Map();

/**
 * Returns {data, error} for a path of the API, and reads the path again in the background if the interval has passed.
 * After an error, data is the last good response. The page is drawn every second, so it polls exactly what it shows.
 */
export function poll(path, interval) {
  if (!polls.has(path)) polls.set(path, {due: 0});
  const entry = polls.get(path);
  if (performance.now() >= entry.due) refresh(entry, path, interval);
  return entry;
}

/** Reads a path into an entry {data, error, due}. The interval lasts from the response until the entry is due again. */
export async function refresh(entry, path, interval, onData = data => data) {
  entry.due = Infinity;
  try {
    Object.assign(entry, {data: await read(path), error: null});
    onData(entry.data);
  } catch (error) {
    entry.error = error;
    if (error.status === 401) me.due = 0;
  }
  entry.due = performance.now() + (entry.error && entry.error.status !== 403 ? SECOND : interval);
  redraw();
}

const self = {due: 0};
const me = {due: 0};

// The age of the services is that of the node that sends them.
function pollSelf() {
  const query = state.watching && state.node ? '?node=' + encodeURIComponent(state.node) : '';
  if (performance.now() >= self.due) refresh(self, 'cluster/self' + query, SECOND / 2, noteProgress);
  return self;
}

export const thisNode = () => pollSelf().data;
export const nodeName = () => thisNode()?.id ?? 'The node';
export const nodeIsDown = () => Boolean(pollSelf().error && !pollSelf().error.denied);
export const pollCluster = () => poll('cluster', SECOND);

export function user() {
  if (performance.now() >= me.due) refresh(me, 'me', MINUTE);
  return me.data;
}

export const setUser = data => Object.assign(me, {data, due: data ? performance.now() + MINUTE : 0});

/** Only /v1/me decides this. Otherwise a proxy that refuses one other path would reload the page without end. */
export const isSignedOut = () => me.error?.status === 401;

// Freshness

// A watch is silent if a proxy has stopped forwarding it, but also after a write that changes nothing for watchers, such as a new
// token. So if the node is ahead of the watch, the page resumes the watch on a new connection, which responds at once in either case.
const connection = {
  end: new AbortController(),
  index: 0, // up to which the watch has sent all changes
  awaited: null, // {index, seenAt, confirmedAt} of a state of the node that the watch has yet to reach
};

const watchLag = () => connection.awaited?.index > connection.index ? performance.now() - connection.awaited.seenAt : 0;

function noteProgress({applied_index: index, age}) {
  if (!state.watching) return;
  const awaited = connection.awaited ??= {index, seenAt: performance.now(), confirmedAt: Math.max(0, now() - parseDuration(age))};
  if (awaited.index <= connection.index) {
    state.confirmedAt = awaited.confirmedAt;
    connection.awaited = null;
  } else if (watchLag() >= RESUME_DELAY && !awaited.hasResumed) {
    awaited.hasResumed = true;
    connection.end.abort();
  }
}

export const isWatchStalled = () => watchLag() >= MAX_LIVE_AGE;

export const hasNoLeader = () => Boolean(pollCluster().data && !pollCluster().data.leader);

export const isStale = () =>
  Boolean(state.watchError) || isWatchStalled() || nodeIsDown() || hasNoLeader() || parseDuration(thisNode()?.age) >= MAX_LIVE_AGE;

/** While the watch connects, for example after the tab was hidden, the data is neither live nor known to be stale. */
export const isLive = () => state.watching && !isStale();

/** Reports whether the user has the permission 'read' or 'write' on a service. The node enforces permissions, not the page. */
export function may(permission, service) {
  const matches = pattern => pattern.endsWith('*') ? service.startsWith(pattern.slice(0, -1)) : pattern === service;
  return user()?.permissions[permission].some(pattern => matches(pattern.toLowerCase())) ?? true;
}

// Recent calls

export const CALLS_PATH = 'calls?window=1m';
const MANY_SERVICES = 100; // With more, requests about all services are expensive, so they are sent less often.

export const hasManyServices = () => state.services.size > MANY_SERVICES;

export const pollCalls = () => poll(CALLS_PATH, (hasManyServices() ? 5 : 2) * SECOND);
export const calls = () => pollCalls().data?.calls ?? [];

const byService = memoize(({services}) => new Map(services.map(totals => [totals.service, totals])));

/** Returns the totals of all calls to a service, or undefined if none are known. */
export function callsTo(service) {
  const {data} = pollCalls();
  return data && byService(data).get(service);
}

/** Reports whether the page has the latest reports of all nodes. */
export const hasAllCalls = () => {
  const {data, error} = pollCalls();
  return !error && data?.missing_nodes.length === 0 && !data.incomplete_nodes;
};

/** Returns the time that the figures cover, as text. It is longer in a large registry. */
export const callsWindow = () => duration(parseDuration(pollCalls().data?.window ?? '1m'));

// Calls over time

export const MAX_SERIES = 30; // services in one request
export const SERIES_SPAN = 30 * MINUTE; // that the page keeps; nodes keep five minutes

const series = {due: 0, path: '', points: new Map()};

/**
 * Returns the points of a service that pollSeries has collected, the oldest first. A point has the fields of the API, with begin,
 * end and p99 in milliseconds. Its p99 is null if no latency was measured.
 */
export const pointsOf = service => series.points.get(service) ?? [];

/** Polls the calls to some services over time, and returns {data, error} like poll. */
export function pollSeries(services) {
  const path = 'calls/series?' + new URLSearchParams(services.map(name => ['service', name]));
  const due = series.path === path ? performance.now() >= series.due : series.due < Infinity;
  if (due) refresh(Object.assign(series, {path}), path, 5 * SECOND, addPoints);
  return series;
}

function addPoints({step, services}) {
  for (const [name, points] of Object.entries(services)) {
    const known = new Map(pointsOf(name).map(point => [point.begin, point]));
    for (const point of points) {
      const begin = Date.parse(point.time);
      if (point.count < known.get(begin)?.count) continue; // A node has lost reports, or did not respond.
      known.set(begin, {...point, begin, end: begin + parseDuration(step), p99: parseDuration(point.p99) || null});
    }
    series.points.set(name, [...known.values()].sort((a, b) => a.begin - b.begin));
  }
  for (const [name, points] of series.points) {
    const kept = points.filter(point => point.end > now() - SERIES_SPAN);
    if (kept.length) series.points.set(name, kept);
    else series.points.delete(name);
  }
}

// Transitions

/** The latest transitions of one service, or of all if the service is ''. It is loaded once, and the watch adds to it. */
class History {
  transitions = []; // of registered instances, newest first; see parseRecord
  hasFailedStarts = false; // of processes that were never registered
  completeSince = Infinity; // older transitions may be missing
  changedAt = performance.now(); // when the watch last brought transitions, or may have missed some
  #records = []; // of all kinds
  #index = 0; // of the state that was loaded
  #request = {due: 0};

  constructor(service) {
    this.service = service;
  }

  /** Loads the history if that is still to do. It must not be older than the watch, or transitions in between would be lost. */
  load() {
    if (!state.watching || performance.now() < this.#request.due) return this;
    const filter = this.service && '&service=' + encodeURIComponent(this.service);
    refresh(this.#request, `transitions?limit=${MAX_TRANSITIONS}&min_index=${state.index}${filter}`, Infinity, response => {
      this.#index = response.index;
      this.completeSince = Date.parse(response.complete_since) || 0;
      this.#set([...this.#records.filter(t => t.index > response.index), ...response.transitions.map(parseRecord)]);
    });
    return this;
  }

  reload() {
    this.#request = {due: 0};
    this.changedAt = performance.now();
  }

  add(transitions) {
    const own = transitions.filter(t => !this.service || t.service === this.service);
    if (own.length) this.changedAt = performance.now();
    const added = own.filter(t => t.index > this.#index);
    if (added.length) this.#set([...added.map(parseRecord), ...this.#records]);
  }

  #set(records) {
    this.#records = records.slice(0, MAX_TRANSITIONS);
    if (records.length >= MAX_TRANSITIONS) this.completeSince = this.#records.at(-1).time;
    this.transitions = this.#records.filter(t => t.kind === 'instance' && !wasNeverRegistered(t));
    this.hasFailedStarts = this.#records.some(wasNeverRegistered);
  }
}

// Returns the fields of the instance at the top level, and the time in milliseconds.
const parseRecord = ({kind, service, index, time, instance}) => ({...instance, kind, service, index, time: Date.parse(time)});

// Such a record says nothing about the instance with its id. That does not exist, or belongs to another process.
const wasNeverRegistered = ({cause, from, to}) => cause === 'start_failed' && from === to;

const histories = {all: new History(''), one: null};

export const historyOfAll = () => histories.all.load();

export function historyOf(service) {
  if (histories.one?.service !== service) histories.one = new History(service);
  return histories.one.load();
}

// The watch

/** Watches all services until the signal aborts. After an error it starts again with a full copy. */
export async function watchServices(signal) {
  while (!signal.aborted) {
    let failure = new Error('the node closed the watch');
    Object.assign(state, {watching: false, changeIndex: 0}); // The address may now belong to another cluster.
    connection.awaited = null;
    try {
      do await follow(signal); while (connection.end.signal.aborted);
    } catch (error) {
      failure = error;
    }
    if (signal.aborted) return;
    Object.assign(state, {watching: false, watchError: failure});
    redraw();
    await new Promise(resolve => setTimeout(resolve, SECOND * (0.5 + Math.random())));
  }
}

// Applies the events of one connection, until the node or noteProgress ends it.
async function follow(signal) {
  const end = connection.end = new AbortController();
  const indexAtStart = connection.awaited?.index ?? 0; // The node also counts log entries that do not reach its state.
  const position = state.watching ? `&index=${state.index}&cluster=${state.cluster}` : '';
  try {
    for await (const {events, headers} of watch('all=true&transitions=true' + position, AbortSignal.any([signal, end.signal]))) {
      Object.assign(state, {
        watching: true, watchError: null, node: headers.get('Muster-Node'), cluster: headers.get('Muster-Cluster'), index: events.at(-1).id,
      });
      events.forEach(apply);
      connection.index = Math.max(state.index, indexAtStart);
      if (!state.confirmedAt && thisNode()) noteProgress(thisNode());
      redraw();
    }
  } catch (error) {
    if (signal.aborted || !end.signal.aborted) throw error;
  }
}

/** Reads the unhealthy instances again, because a watch sends nothing if only the output of a check has changed. */
export async function refreshOutputs() {
  if (document.hidden || !state.watching) return;
  try {
    for await (const {events} of watch('all=true&status=unhealthy', AbortSignal.timeout(OUTPUT_INTERVAL))) {
      for (const {data} of events) {
        const known = state.services.get(data.service)?.instances;
        const sameVersion = instance => known.get(instance.id)?.modify_index === instance.modify_index;
        if (known) setService(data.service, known, data.instances.filter(sameVersion), []);
      }
      return;
    }
  } catch {
    // The main watch reports problems of the node.
  }
}

function apply({event, data}) {
  if (event !== 'bookmark') state.changeIndex = state.index;
  switch (event) {
    case 'reset':
      state.hasServices = true;
      [state.services, state.policies, state.cameOrWent].forEach(byName => byName.clear());
      Object.values(histories).forEach(history => history?.reload());
      break;
    case 'snapshot':
      state.policies.set(data.service, data.policy);
      setService(data.service, new Map(), data.instances, []);
      break;
    case 'delta':
      setService(data.service, state.services.get(data.service)?.instances ?? new Map(), data.upserted, data.removed);
      break;
    case 'transitions':
      Object.values(histories).forEach(history => history?.add(data.transitions));
      if (data.truncated) Object.values(histories).forEach(history => history?.reload());
      break;
  }
}

function setService(name, instances, upserted, removed) {
  for (const id of removed) instances.delete(id);
  for (const instance of upserted) instances.set(instance.id, {...instance, since: Date.parse(instance.status_since)});
  if (instances.size) {
    const firstIndex = () => upserted.reduce((index, instance) => Math.min(index, instance.create_index), state.index);
    if (!state.services.has(name)) state.cameOrWent.set(name, firstIndex());
    state.services.set(name, {name, instances});
  } else {
    if (state.services.delete(name)) state.cameOrWent.set(name, state.index);
    state.policies.delete(name);
  }
}
