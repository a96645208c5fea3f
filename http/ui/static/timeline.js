// When incidents, releases and crashes happened, on one axis of time. Sizes are in pixels.

import {now} from './api.js';
import {h} from './dom.js';
import {symbolOf} from './event.js';
import {DAY, HOUR, MINUTE, dayAndClock, timeOfDay} from './format.js';

// A release, its incident and a crash are often minutes apart. In one row, they would cover each other.
const ROWS = [
  {kind: 'incident', label: 'Incidents'},
  {kind: 'failover', label: 'Failovers', optional: true},
  {kind: 'release', label: 'Releases'},
  {kind: 'rollback', label: 'Rollbacks', optional: true},
  {kind: 'crash', label: 'Crashes'},
  {kind: 'unhealthy', label: 'Unhealthy', optional: true},
];

const WIDTH = 330;
const LEFT = 72;
const RIGHT = WIDTH - 6;
const ROW_HEIGHT = 20;
const MIN_SPAN_WIDTH = 4;
const TARGET_MARGIN = 6; // around a mark, for the pointer
const NOW_WIDTH = 66; // in which the label of a tick would touch "now"
const QUARTER = 15 * MINUTE; // Every time zone is a multiple of it.

/** Draws the data of pollEvents. A click on a mark calls show with its event. The keyboard reaches the same events in the list. */
export function timeline({events, completeSince}, period, show) {
  const end = now();
  const begin = end - period.span;
  const x = time => Math.round(LEFT + Math.max(0, time - begin) / period.span * (RIGHT - LEFT));
  const byKind = Object.groupBy(events, event => event.kind);
  const rows = ROWS.filter(({kind, optional}) => !optional || byKind[kind]);
  const bottom = rows.length * ROW_HEIGHT;

  const row = ({kind, label}, n) => h('svg', {y: (n + 0.5) * ROW_HEIGHT},
    h('text', {y: 4}, label),
    h('line', {class: 'grid', x1: LEFT, x2: RIGHT}),
    byKind[kind]?.map(event => eventMark(event, x, show)));
  const tick = ({time, label}) => [
    h('line', {class: 'grid', x1: x(time), x2: x(time), y2: bottom + 6}),
    x(time) < RIGHT - NOW_WIDTH && h('text', {x: x(time) + 3, y: bottom + 16}, label),
  ];
  const label = `Incidents, releases and crashes in ${period.words}`;
  return h('svg', {class: 'chart', viewBox: `0 0 ${WIDTH} ${bottom + 20}`, role: 'img', 'aria-label': label},
    completeSince && h('rect', {class: 'unrecorded', x: LEFT, width: x(completeSince) - LEFT, height: bottom}),
    ticks(begin, end).map(tick),
    h('text', {x: WIDTH, y: bottom + 16, 'text-anchor': 'end'}, 'now'),
    rows.map(row));
}

function eventMark(event, x, show) {
  const isSpan = event.kind === 'incident' || event.kind === 'failover';
  const end = event.ongoing ? now() : event.end;
  const width = isSpan ? Math.max(x(end) - x(event.time), MIN_SPAN_WIDTH) : 0;
  return h('svg', {key: event.key, class: 'event-mark', x: x(event.time), onclick: () => show(event)},
    h('title', {}, `${dayAndClock(event.time)}: ${event.message}`),
    h('rect', {class: 'target', x: -TARGET_MARGIN, y: -ROW_HEIGHT / 2, width: width + 2 * TARGET_MARGIN, height: ROW_HEIGHT}),
    isSpan ? h('rect', {class: 'symbol k-' + event.kind, y: -5, width, height: 10}) : symbolOf(event.kind));
}

// Ticks are at round local times. One at midnight has the name of the day that begins.
function ticks(begin, end) {
  const interval = Math.min(DAY, (end - begin) / 4);
  const all = [];
  for (let time = Math.ceil(begin / QUARTER) * QUARTER; time < end; time += QUARTER) {
    const date = new Date(time);
    const sinceMidnight = date.getHours() * HOUR + date.getMinutes() * MINUTE;
    if (sinceMidnight === 0) all.push({time, label: date.toLocaleDateString('en', {weekday: 'short'})});
    else if (sinceMidnight % interval === 0) all.push({time, label: timeOfDay(time)});
  }
  return all;
}
