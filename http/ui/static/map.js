// The map of all services: a box for each, and an arrow from each caller to the service that it calls. Sizes are in pixels.

import {CONDITION_WORDS, href, mark, strip} from './components.js';
import {checkFirst, serviceNames} from './conditions.js';
import {isFailing, summaryOf} from './diagnosis.js';
import {$, classes, h, redraw, textWidth} from './dom.js';
import {compareNames, figure, number, percent} from './format.js';
import {namesIn, pairKey} from './layout.js';
import {callsTo, state} from './state.js';

const MAX_UNCONNECTED = 50; // services in the list below the map
const MARGIN = 24; // on both sides of the page, and once more for loops in the last column
const MIN_GAP = 36; // between columns
const MAX_GAP = 240;
const MAX_BOX_WIDTH = 280;
const HEAD_LENGTH = 8;

// Paths around the current point.
const LOCK = 'm-5,-1 h1 v-2 a4,4 0 0 1 8,0 v2 h1 v8 h-10 z m3,0 h4 v-2 a2,2 0 0 0 -4,0 z';
const CROSS = 'm-6,-6 l12,12 m0,-12 l-12,12';

// The mark for each condition of a service that does not simply work.
const MARKS = {down: 'unhealthy', degraded: 'warning', unknown: 'unknown', maintenance: 'maintenance'};

const clamp = (value, min, max) => Math.max(min, Math.min(value, max));

// The boxes are ordinary links above a drawing of the arrows. The content security policy allows no style attributes.
const positions = new CSSStyleSheet();
document.adoptedStyleSheets.push(positions);

/** Draws the calls in a layout of layout.js. */
export function serviceMap(calls, layout) {
  const {places, box, height} = layout;
  const columns = fitColumns(layout);
  const width = columns.at(-1).right + MARGIN;
  const drawn = calls.filter(call => places.has(call.from) && places.has(call.to));
  const connected = new Set(namesIn(calls));
  const boxes = [...places]
    .filter(([name]) => connected.has(name) || summaryOf(name).condition !== 'absent')
    .sort(([, a], [, b]) => a.column - b.column || a.y - b.y);
  positions.replaceSync(boxes.map(([, {column, y}], n) => {
    const {left, right} = columns[column];
    return `.map li:nth-child(${n + 1}) { left: ${left}px; top: ${y - box.height / 2}px; width: ${right - left}px; }`;
  }).join('\n'));

  const active = ($('.map a:hover') ?? $('.map a:focus-visible'))?.dataset.name;
  const isActive = call => call.from === active || call.to === active;
  const neighbours = new Set([active, ...namesIn(drawn.filter(isActive))]);
  const maxRate = Math.max(1, ...drawn.map(call => call.rate));
  const thickness = call => 1 + (box.tall ? 5 : 3.5) * Math.sqrt(call.rate / maxRate);
  const arrows = drawn
    .sort((a, b) => isActive(a) - isActive(b) || isFailing(a) - isFailing(b)) // The last one is on top.
    .map(call => arrow(call, pointsOf(call, layout, columns), thickness(call), isActive(call)));
  scrollToFailure(boxes.map(([name]) => name), drawn);

  return [
    width > $('#main').clientWidth && h('p', {class: 'count'}, 'Scroll to see the whole map.'),
    h('section', {class: classes('map', box.tall && 'tall', active && 'highlighted'), 'aria-label': 'Service map'},
      h('div', {},
        h('svg', {width, height, 'aria-hidden': 'true'}, arrows),
        h('ul', {}, boxes.map(([name]) =>
          h('li', {key: name, class: neighbours.has(name) && 'active'}, serviceBox(name, box.tall)))))),
    legend(drawn),
    unconnected(serviceNames().filter(name => !places.has(name))),
  ];
}

let scrolledAtWidth; // of the window

// Scrolls a map that does not fit to the service that fails. Afterwards the position is the user's, until the phone is turned.
function scrollToFailure(names, calls) {
  if ($('.map') && scrolledAtWidth === innerWidth) return;
  scrolledAtWidth = innerWidth;
  const worst = names.includes(checkFirst()) ? checkFirst() : calls.find(isFailing)?.to;
  if (!worst) return;
  queueMicrotask(() => { // The map is on the page by then.
    const map = $('.map');
    const item = $(`[data-name="${CSS.escape(worst)}"]`, map).parentElement;
    map.scrollLeft = item.offsetLeft + item.offsetWidth + HEAD_LENGTH - map.clientWidth; // leaves room for its callers
    map.scrollTop = item.offsetTop - map.clientHeight / 3;
  });
}

const sum = numbers => numbers.reduce((a, b) => a + b, 0);

// Returns the left and right edge of each column. Only the gaps depend on the window, so text keeps its size.
function fitColumns({places, travel, box}) {
  const widths = Array.from(travel, () => box.minWidth);
  for (const [name, {column}] of places) {
    widths[column] = clamp(textWidth(name, box.tall ? 'bold 14px' : '13px') + box.padding, widths[column], MAX_BOX_WIDTH);
  }
  // A gap with many steep arrows gets more of the free space.
  const weights = widths.map((_, column) => column && Math.sqrt((travel[column] ?? 0) + box.height));
  const free = $('#main').clientWidth - 3 * MARGIN - sum(widths) - MIN_GAP * (widths.length - 1);
  const scale = Math.max(free / sum(weights), 0.5); // A map that does not fit scrolls.
  let right = 0;
  return widths.map((width, column) => {
    const gap = column && Math.min(MIN_GAP + Math.floor(scale * weights[column]), MAX_GAP);
    right += gap + width;
    return {left: right - width, right};
  });
}

function serviceBox(name, tall) {
  const registered = state.services.has(name);
  const summary = summaryOf(name);
  const {condition, message, failed_ratio: failedRatio} = summary.answer;
  const problem = MARKS[condition] && (CONDITION_WORDS[condition] ?? condition) + (failedRatio ? `, ${percent(failedRatio)} fail` : '');
  const rate = callsTo(name) && `${figure(callsTo(name).rate)} calls/s`;
  const facts = [problem, !registered && 'not registered', rate].filter(Boolean);
  const description = [name, ...facts].join(', ') + (message ? ': ' + message : '');
  return h('a', {
    class: classes('box', condition, !registered && 'unregistered'), title: description, 'aria-label': description,
    href: href('calls', name), 'data-step': href('calls', name), 'data-name': name,
    onpointerenter: redraw, onpointerleave: redraw, onfocus: redraw, onblur: redraw,
  },
  h('b', {}, name),
  tall ? [registered && strip(summary, 6), h('span', {}, facts[0] ?? 'no callers')] : problem && mark(MARKS[condition]));
}

// Returns the points [x, y] of an arrow from the caller to the called service.
function pointsOf(call, layout, columns) {
  const [from, to] = [layout.places.get(call.from), layout.places.get(call.to)];
  const offset = layout.box.height / 3; // keeps other arrows apart from those that point to the right
  if (from.column === to.column) {
    const {right} = columns[from.column];
    return [[right, from.y - offset], [right, to.y + offset]];
  }
  const forward = from.column < to.column;
  const [first, last] = forward ? [from, to] : [to, from];
  const route = layout.routes.get(pairKey(call)) ?? routeBetween(first, last, layout);
  const shift = forward ? 0 : offset;
  const points = [
    [columns[first.column].right, first.y + shift],
    ...route.flatMap(({column, y}) => [columns[column].left, columns[column].right].map(x => [x, y + shift / 3])),
    [columns[last.column].left, last.y + shift],
  ];
  return forward ? points : points.reverse();
}

// Routes a pair that the layout does not know. Its arrow passes below the boxes that are in its way.
function routeBetween(first, last, {places, box}) {
  const clearance = (box.height + box.gap) / 2;
  const route = [];
  for (let column = first.column + 1; column < last.column; column++) {
    const obstacle = [...places.values()].find(place => place.column === column && Math.abs(place.y - first.y) < clearance);
    route.push({column, y: obstacle ? obstacle.y + clearance : first.y});
  }
  return route;
}

function arrow(call, points, width, active) {
  const [tipX, tipY] = points.at(-1);
  const [startX] = points[0];
  const baseX = tipX > startX ? tipX - HEAD_LENGTH : tipX + HEAD_LENGTH;
  const curves = [...points.slice(1, -1), [baseX, tipY]].map(([x, y], n) => {
    const [previousX, previousY] = points[n];
    const bendX = tipX === startX ? tipX + MARGIN : (previousX + x) / 2;
    return `C${bendX},${previousY} ${bendX},${y} ${x},${y}`;
  });
  const headWidth = 5 + 1.7 * width;
  return h('svg', {key: pairKey(call), class: classes('arrow', call.access, isFailing(call) && 'bad', active && 'active')},
    h('title', {}, `${call.from} → ${call.to}: ${figure(call.rate)} calls/s, ${percent(call.failed_ratio)} failed`, securityText(call) && `, ${securityText(call)}`),
    h('path', {class: 'line', d: `M${points[0]} ${curves.join(' ')}`, 'stroke-width': Math.max(width, isFailing(call) ? 2 : 1)}),
    h('path', {d: `M${tipX},${tipY} L${baseX},${tipY - headWidth / 2} v${headWidth} z`}),
    isRefused(call) && h('path', {class: 'cross', d: `M${middleOf(points)} ${CROSS}`}),
    call.encrypted_ratio === 1 && !isRefused(call) && h('path', {class: 'lock', d: `M${middleOf(points)} ${LOCK}`}));
}

// The middle of the last curve, where the arrows to one service are still apart.
function middleOf(points) {
  const [[x1, y1], [x2, y2]] = points.slice(-2);
  return [x1 === x2 ? x1 + 0.75 * MARGIN : (x1 + x2) / 2, (y1 + y2) / 2];
}

const isRefused = call => call.access === 'refused' || call.access === 'would_be_refused';

/** Says whether calls are encrypted, and whether the access rules refuse them. It is empty if neither is so. */
export const securityText = call => [
  call.encrypted_ratio === 1 ? 'encrypted' : call.encrypted_ratio > 0 && `${percent(call.encrypted_ratio)} encrypted`,
  isRefused(call) && call.access.replaceAll('_', ' '),
].filter(Boolean).join(', ');

const symbol = (style, kind, shape) =>
  h('svg', {class: classes('arrow', style), width: 16, height: 16, 'aria-hidden': 'true'}, h('path', {class: kind, d: `M8,8 ${shape}`}));

const legend = calls => h('ul', {class: 'map-legend'},
  h('li', {}, h('i', {class: 'line'}), 'Thicker lines carry more traffic'),
  h('li', {}, h('i', {class: 'line bad'}), 'Failing calls'),
  calls.some(securityText) && [
    h('li', {}, symbol(null, 'lock', LOCK), 'Encrypted'),
    h('li', {}, symbol('would_be_refused', 'cross', CROSS), 'Would be refused if access rules were enforced'),
    h('li', {}, symbol('refused', 'cross', CROSS), 'Refused'),
  ],
  h('li', {}, h('i', {class: 'box down'}), 'Down'),
  h('li', {}, h('i', {class: 'box degraded'}), 'Degraded'),
  h('li', {}, h('i', {class: 'box unknown'}), 'Unknown, or in maintenance'),
  h('li', {}, h('i', {class: 'box unregistered'}), 'Not registered'));

function unconnected(names) {
  const {bad = [], good = []} = Object.groupBy(names.sort(compareNames), name => MARKS[summaryOf(name).condition] ? 'bad' : 'good');
  return names.length > 0 && h('section', {class: 'unconnected'},
    h('h2', {}, 'Services without reported calls'),
    h('ul', {},
      [...bad, ...good].slice(0, MAX_UNCONNECTED).map(name => h('li', {key: name}, serviceBox(name))),
      names.length > MAX_UNCONNECTED && h('li', {class: 'count'}, `and ${number(names.length - MAX_UNCONNECTED)} more`)));
}
