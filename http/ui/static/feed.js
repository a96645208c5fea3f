// What happened, in all services or in one: the column beside a view, and the line below the headline of the first page.

import {now} from './api.js';
import {button} from './components.js';
import {$, h, redrawAndFocus} from './dom.js';
import {eventItem} from './event.js';
import {count, dayOf, sentence} from './format.js';
import {PERIODS, historyWarning, pollEvents} from './history.js';
import {timeline} from './timeline.js';

// The latest events of each kind have their own places in the list, so a busy morning can't hide last night's incident.
const PLACES = {incident: 6, failover: 3, rollback: 3, crash: 3, unhealthy: 2, release: 2, cluster: 1, change: 3};
const MIN_LENGTH = 10; // of the list; the latest events take the places that remain
const MORE_EVENTS = 30; // for each click

let period = PERIODS.day; // All views share it, so that the link in a sentence leads to the same time.

/** The line for the first page. It does not depend on the chosen period. */
export function sinceYesterday() {
  const history = pollEvents(PERIODS.day);
  const summary = history.data?.summary;
  const doubt = historyWarning(history);
  const wasCalm = history.data && !summary && !doubt;
  function onclick(click) {
    click.preventDefault(); // The fragment of the URL names the view.
    period = PERIODS.day;
    redrawAndFocus('#feed-title');
    $('#feed-title').scrollIntoView();
  }
  return h('p', {key: 'since-yesterday', id: 'since-yesterday'},
    summary && ['Since yesterday: ', h('a', {href: '#feed-title', onclick}, summary), '. '],
    wasCalm && 'Since yesterday: no incidents, crashes or releases.',
    doubt);
}

/** The column, for all services if none is given. It keeps the keys of events in view.openEvents and view.unfoldedEvents. */
export function feed(view, service) {
  view.openEvents ??= new Set();
  view.unfoldedEvents ??= new Set();
  const history = pollEvents(period, service);
  const {data} = history;
  const doubt = historyWarning(history);
  function show(event) {
    view.openEvents.add(event.key);
    unfold(view, [event]);
  }
  return h('aside', {class: 'rail', 'aria-labelledby': 'feed-title'},
    h('div', {class: 'rail-head'}, h('h2', {id: 'feed-title', tabindex: -1}, 'History'), periodChooser(view)),
    data && timeline(data, period, show),
    doubt && h('p', {class: 'history-note'}, doubt),
    data?.truncated && h('p', {class: 'history-note'}, 'There are too many events to show. The oldest are omitted.'),
    data?.events.length === 0 && !doubt && h('p', {class: 'rest count'}, `No events in ${period.words}.`),
    h('ol', {class: 'feed'}, data && items(view, data.events, service)));
}

function periodChooser(view) {
  function choose(choice) {
    period = choice;
    view.unfoldedEvents.clear(); // They would push the rest of the new period off the screen.
  }
  const tab = choice => button(choice.label, () => choose(choice),
    {'aria-pressed': String(choice === period), title: sentence(choice.words)});
  return h('div', {class: 'periods', role: 'group', 'aria-label': 'Period'}, Object.values(PERIODS).map(tab));
}

function eventsToShow(view, events) {
  const byKind = [...Map.groupBy(events, event => event.kind)];
  const shown = new Set(byKind.flatMap(([kind, same]) => same.slice(0, PLACES[kind] ?? PLACES.change)));
  for (const event of events) {
    if (shown.size < MIN_LENGTH) shown.add(event);
  }
  for (const event of events) {
    const isWanted = view.openEvents.has(event.key) || view.unfoldedEvents.has(event.key);
    if (isWanted || event.ongoing) shown.add(event);
  }
  return shown;
}

// Divides the events into runs. A shown event is alone in its run, and so is one that a button would only replace.
function runsOf(events, shown) {
  const runs = [];
  for (const event of events) {
    const run = runs.at(-1);
    const continuesFold = run && !shown.has(run[0]) && !shown.has(event);
    if (continuesFold) run.push(event);
    else runs.push([event]);
  }
  return runs;
}

function items(view, events, service) {
  const runs = runsOf(events, eventsToShow(view, events));
  const item = run => run.length > 1 ? fold(view, run) : eventItem(run[0], view.openEvents, !service);
  const byDay = Map.groupBy(runs, ([latest]) => dayOf(latest.time));
  return [...byDay].map(([day, runsOfDay]) => [dayHeading(day), runsOfDay.map(item)]);
}

function dayHeading(day) {
  const midnight = new Date(now()).setHours(0, 0, 0, 0);
  const name = {[dayOf(midnight)]: 'Today', [dayOf(midnight - 1)]: 'Yesterday'}[day];
  return h('li', {key: day, class: 'day'}, h('h3', {}, name ? [name, ' ', h('span', {}, day)] : day));
}

function fold(view, events) {
  const isRoutine = events.every(event => event.kind === 'change');
  const label = count(events.length, isRoutine ? 'routine change' : 'more event');
  return h('li', {key: 'fold ' + events.at(-1).key, class: 'fold'},
    button(label, () => unfold(view, events.slice(0, MORE_EVENTS)), {class: 'quiet', 'aria-expanded': 'false'}));
}

function unfold(view, events) {
  for (const {key} of events) view.unfoldedEvents.add(key);
  redrawAndFocus(`[data-event="${CSS.escape(events[0].key)}"]`);
}
