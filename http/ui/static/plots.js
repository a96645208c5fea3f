// Plots of the calls to a service over time: small ones for a row of the overview, and large ones for the page of the service.

import {now} from './api.js';
import {CONDITION_WORDS, mark} from './components.js';
import {CONDITIONS, isFailing} from './diagnosis.js';
import {$, h, redraw, textWidth} from './dom.js';
import {MINUTE, SECOND, clock, count, distinct, exactClock, figure, list, parseDuration, percent} from './format.js';
import {readLimit} from './notices.js';
import {SERIES_SPAN, callsTo, callsWindow, pointsOf, pollSeries} from './state.js';

const STEP = 10 * SECOND; // of the points
const MIN_TICK_DISTANCE = 25; // in percent of the plot
const LABEL_GAP = 20; // pixels that a label needs beside its text

/** What is plotted. The top of a scale is at least minTop, so that a single failure does not look like an outage. */
export const MEASURES = [
  {field: 'rate', label: 'Calls per second', head: 'Calls', format: figure, unit: '/s', minTop: 1},
  {field: 'failed_ratio', label: 'Failed calls', head: 'Failed', format: percent, unit: '', minTop: 0.02},
  {field: 'p99', label: 'Latency, p99', head: 'p99', format: figure, unit: ' ms', minTop: 1},
];

/** Returns the recent totals of a service in the form of a point. They are the figures that decide whether its calls fail. */
export function currentPoint(name) {
  const totals = callsTo(name);
  return totals && {...totals, p99: parseDuration(totals.p99) || null};
}

const stepOf = time => Math.floor(time / STEP) * STEP;

/**
 * Returns the time axis for the plots of some services. It reaches from their first point to the last, so that even one point fills
 * a plot. It ends later to show the latest transition, or if the calls have stopped. x is in percent.
 */
export function axisFor(services, latestTransition) {
  const lists = services.map(pointsOf).filter(points => points.length);
  const called = lists.length > 0 && services.some(callsTo);
  const lastEnd = called ? Math.max(...lists.map(points => points.at(-1).end)) : stepOf(now());
  const end = Math.max(lastEnd, stepOf(latestTransition?.time ?? 0) + STEP);
  const begin = Math.max(end - SERIES_SPAN, Math.min(end - STEP, ...lists.map(points => points[0].begin)));
  return {begin, end, x: time => Math.max(0, (time - begin) / (end - begin) * 100)};
}

/** Says why the plots may lack data. */
export const seriesProblem = ({error}) => error && ' The plots could not be updated.';

const valueText = (point, {field, format, unit}) => (point?.[field] ?? null) === null ? '–' : format(point[field]) + unit;
const valueClass = (point, {field}) => field === 'failed_ratio' && point && isFailing(point) && 'error';

// Returns a round number above all values, whose half is round too.
function scaleTop(points, {field, minTop}) {
  const highest = Math.max(minTop, ...points.map(point => point[field] * 1.05));
  const power = 10 ** Math.floor(Math.log10(highest));
  return Math.min(field === 'failed_ratio' ? 1 : Infinity, power * [1, 1.6, 2, 3, 4, 6, 8, 10].find(factor => factor * power >= highest));
}

// Draws each point as a horizontal line over its period. Nothing is drawn for a period without a report.
function curve(points, measure, {x}) {
  const top = scaleTop(points, measure);
  const y = point => 100 - point[measure.field] / top * 100;
  function paths(shown) {
    const runs = [];
    for (const point of shown) {
      if (runs.at(-1)?.at(-1).end === point.begin) runs.at(-1).push(point);
      else runs.push([point]);
    }
    const lines = run => run.map(point => `V${y(point)}H${x(point.end)}`).join('');
    return [
      h('path', {class: 'area', d: runs.map(run => `M${x(run[0].begin)} 100${lines(run)}V100`).join('')}),
      h('path', {class: 'values', d: runs.map(run => `M${x(run[0].begin)} ${y(run[0])}${lines(run)}`).join('')}),
    ];
  }
  return h('svg', {class: 'curve', viewBox: '0 0 100 100', preserveAspectRatio: 'none'},
    paths(points.filter(point => point[measure.field] !== null)),
    measure.field === 'failed_ratio' && h('svg', {class: 'failures'}, paths(points.filter(isFailing))));
}

const vertical = (className, x) => h('line', {class: className, x1: x + '%', x2: x + '%', y1: 0, y2: '100%'});
const horizontal = y => h('line', {class: 'grid', x1: 0, x2: '100%', y1: y + '%', y2: y + '%'});

// Returns the status changes on an axis, one for each step, the newest first. Each has the worst condition of its step.
function statusChanges(transitions, axis) {
  const shown = transitions.filter(t => t.time >= axis.begin && t.from !== t.to);
  return [...Map.groupBy(shown, t => stepOf(t.time))].map(([step, all]) => {
    const checked = all.filter(t => t.to !== 'unknown' || t.from !== 'absent'); // A new instance waits for its first check.
    const byCondition = Map.groupBy(checked.length ? checked : all, t => t.to);
    const conditions = ['unhealthy', 'absent', ...CONDITIONS.slice(1)].filter(condition => byCondition.has(condition));
    const texts = conditions.map(condition => {
      const ids = distinct(byCondition.get(condition).map(t => t.id));
      const hasShortName = ids.length === 1 && ids[0].length <= 16;
      const words = checked.length ? CONDITION_WORDS[condition] : 'started';
      return `${hasShortName ? ids[0] : count(ids.length, 'instance')} ${words}`;
    });
    return {step, condition: conditions[0], texts, x: Math.min(100, axis.x(byCondition.get(conditions[0]).at(-1).time))};
  });
}

/** The cells of a row of the overview: the current value of each measure, and a small plot that marks lost instances. */
export function plotCells(name, transitions, axis) {
  const points = pointsOf(name);
  const current = currentPoint(name);
  const losses = statusChanges(transitions, axis).filter(change => change.condition === 'unhealthy');
  return MEASURES.map(measure => {
    const values = points.map(point => point[measure.field]).filter(value => value !== null);
    const highest = values.length > 0 && `peak ${measure.format(Math.max(...values))}${measure.unit}`;
    return h('td', {class: 'measure', 'data-label': measure.head, title: highest && `${measure.label}: ${highest}`},
      h('span', {class: valueClass(current, measure)}, valueText(current, measure)),
      h('svg', {role: 'img', 'aria-label': highest || 'not measured'},
        horizontal(100), losses.map(loss => vertical('change unhealthy', loss.x)), curve(points, measure, axis)));
  });
}

/** The plots of a service, one above the other. The pointer or the arrow keys choose a step, which view.step keeps. */
export function servicePlots(view, name, transitions) {
  const series = pollSeries([name]);
  const points = pointsOf(name);
  if (!points.length) return series.error && h('p', {key: 'plots', class: 'count'}, seriesProblem(series));
  const axis = axisFor([name], transitions[0]);
  const changes = statusChanges(transitions, axis);
  const within = time => Math.min(Math.max(stepOf(time), axis.begin), axis.end - STEP);
  const step = view.step ? within(view.step) : points.at(-1).begin;
  const point = points.find(point => point.begin === step);
  const period = `${exactClock(step)} to ${exactClock(step + STEP)}`;
  const events = list(changes.find(change => change.step === step)?.texts ?? []).join('');
  const values = point ? MEASURES.map(m => `${m.label}: ${valueText(point, m)}`).join('; ') : 'no report';

  // Until the user chooses a step, the figures are those of the headline. The last step alone would contradict it.
  const figures = view.step ? point : currentPoint(name);
  const figuresPeriod = view.step ? `at ${exactClock(step)}` : `last ${callsWindow()}`;
  const readout = view.step
    ? [`Values from ${period}`, !point && ': no report', '. ', events && h('b', {}, events)]
    : 'Point at a plot, or tap it, to see the values at that time.';

  function choose(time) {
    view.step = time;
    redraw();
  }
  function onpointermove({clientX, currentTarget}) {
    const {left, width} = currentTarget.querySelector('.plot').getBoundingClientRect();
    choose(axis.begin + (clientX - left) / width * (axis.end - axis.begin));
  }
  function onkeydown(event) {
    const from = within(view.step ?? step);
    const time = {ArrowLeft: from - STEP, ArrowRight: from + STEP, Home: axis.begin, End: axis.end}[event.key];
    if (!time || event.altKey || event.metaKey) return;
    event.preventDefault();
    choose(time);
  }
  const cursor = view.step &&
    h('rect', {class: 'cursor', x: axis.x(step) + '%', width: axis.x(axis.begin + STEP) + '%', height: '100%'});
  const overlay = [cursor, changes.map(change => vertical('change ' + change.condition, change.x))];

  return h('section', {key: 'plots', class: 'plots'},
    h('h2', {}, 'Calls ', h('span', {}, `since ${exactClock(axis.begin)}. A retried call counts once.`,
      seriesProblem(series), ' ', readLimit())),
    h('div', {
      role: 'slider', tabindex: 0, 'aria-label': 'Selected time', 'aria-valuemin': axis.begin, 'aria-valuemax': axis.end - STEP,
      'aria-valuenow': step, 'aria-valuetext': `${period}. ${values}. ${events}`,
      onpointermove, onpointerdown: onpointermove, onkeydown, onfocus: () => choose(view.step ?? step), onblur: () => choose(null),
      onpointerleave: ({currentTarget, pointerType}) => pointerType === 'touch' || currentTarget.matches(':focus-visible') || choose(null),
    },
    h('svg', {class: 'changes'}, changeMarks(changes)),
    MEASURES.map(measure => [plotLabel(measure, figures, figuresPeriod), largePlot(measure, points, axis, overlay)]),
    h('svg', {class: 'times'}, ticks(axis).map(tick => h('text', {x: axis.x(tick) + '%', y: 16}, tickLabel(tick, tickInterval(axis)))))),
    h('p', {class: 'count'}, readout));
}

// Returns the room for a label, in percent of the plots as they were last drawn. Before that, no label has room.
function labelWidth(text) {
  const width = $('.plots .times')?.clientWidth;
  if (width === undefined) redraw();
  return 100 * (textWidth(text, '12px') + LABEL_GAP) / (width ?? 0);
}

const tickLabel = (time, interval) => interval < MINUTE ? exactClock(time) : clock(time);

function tickInterval({begin, end}) {
  const fits = interval => 100 * interval / (end - begin) >= Math.max(MIN_TICK_DISTANCE, labelWidth(tickLabel(end, interval)));
  return [STEP, 20 * SECOND, 30 * SECOND, MINUTE, 2 * MINUTE, 5 * MINUTE].find(fits) ?? 10 * MINUTE;
}

function ticks({begin, end, x}) {
  const interval = tickInterval({begin, end});
  const all = [];
  for (let tick = Math.ceil(begin / interval) * interval; x(tick) < 98; tick += interval) all.push(tick);
  return all.filter(tick => x(tick) > 2);
}

const plotLabel = (measure, point, period) => h('p', {},
  measure.label, ' ', h('b', {class: valueClass(point, measure)}, valueText(point, measure)), ' ', h('small', {}, period));

function largePlot(measure, points, axis, overlay) {
  const top = scaleTop(points, measure);
  const scale = [[0, top], [50, top / 2]].map(([y, value]) => [y, measure.format(value) + measure.unit]);
  return h('svg', {class: 'plot'},
    [...scale, [100, '0']].map(([y, label]) => [horizontal(y), h('text', {x: '100%', dx: 8, y: y + '%', dy: 4}, label)]),
    ticks(axis).map(tick => vertical('grid', axis.x(tick))), curve(points, measure, axis), overlay);
}

// A mark has its text on a side that has room.
function changeMarks(changes) {
  let free = 100; // The text of a newer mark begins here.
  return changes.map(({x, condition, texts}, n) => {
    const width = labelWidth(texts[0]);
    const right = free - x > width;
    const left = !right && x - (changes[n + 1]?.x ?? 0) > width;
    free = left ? x - width : x;
    return h('svg', {x: x + '%'},
      h('svg', {x: -3}, mark(condition)),
      (left || right) && h('text', {x: left ? -10 : 10, y: 12, 'text-anchor': left && 'end'}, texts[0]));
  });
}
