// Parts that several views use: links, times, controls, and the marks that stand for instances.

import {now} from './api.js';
import {CONDITIONS, conditionOf, isAvailable} from './diagnosis.js';
import {h, memoize, redraw, redrawAndFocus} from './dom.js';
import {clock, count, duration, list, number} from './format.js';

/** Returns the address of a view, for example href('services', 'payments'). */
export const href = (...parts) => '#/' + parts.map(encodeURIComponent).join('/');

export const link = (text, target) => h('a', {href: target}, text);
export const serviceLink = name => link(name, href('services', name));

/** Says in a sentence that some services have a condition, as in "ledger and payments are down. ". It is empty without services. */
export function haveCondition(summaries, condition) {
  const names = summaries.filter(summary => summary.condition === condition).map(summary => summary.name);
  if (!names.length) return [];
  const subject = names.length > 2 ? count(names.length, 'service') : list(names.toSorted().map(serviceLink));
  if (condition === 'unknown') return ['The condition of ', subject, ' is unknown. '];
  return [subject, names.length > 1 ? ' are ' : ' is ', CONDITION_WORDS[condition] ?? condition, '. '];
}

/** Names all services that are not known to work. It is empty if there are none. */
export const troubleOf = summaries => ['down', 'degraded', 'unknown'].flatMap(condition => haveCondition(summaries, condition));

export const brand = () => h('a', {class: 'brand', href: href('services'), 'aria-label': 'Muster'},
  h('img', {src: 'icon.svg', alt: '', width: 22, height: 22}), h('span', {}, 'Muster'));

/** A link that the keys j and k reach. */
export const rowLink = (text, target) => h('a', {href: target, 'data-step': target, title: text}, text);

export function time(value, format = clock) {
  const date = new Date(value);
  return h('time', {datetime: date.toISOString(), title: date.toString()}, format(value));
}

export const age = value => time(value, () => duration(now() - value));

/** A button that runs an action, which may be asynchronous, and draws the page before and after its end. */
export function button(label, action, attributes = {class: 'quiet'}) {
  async function onclick(event) {
    redraw();
    await action(event);
    redraw();
  }
  return h('button', {type: 'button', onclick, ...attributes}, label);
}

/** Wraps the action of a button that must ignore the rest of a double click, because the first click has changed the page. */
export const onFirstClick = action => event => event.detail < 2 && action();

/** The search field of a view. It keeps its text in view.search. */
export function searchField(view, label, placeholder, attributes) {
  function oninput(event) {
    view.search = event.target.value.replace(/^\//, ''); // Users also press / when the field has the focus.
    redrawAndFocus('#search'); // immediately, because the next key may open the first result
  }
  return h('label', {class: 'search'},
    h('input', {
      type: 'search', id: 'search', 'aria-label': label, placeholder, autocomplete: 'off', spellcheck: 'false',
      value: view.search, oninput, ...attributes,
    }),
    h('kbd', {'aria-hidden': 'true'}, '/'));
}

export const searchWords = view => view.search.toLowerCase().split(/\s+/).filter(Boolean);

export const hostPort = ({address, port}) => address.includes(':') ? `[${address}]:${port}` : `${address}:${port}`;

/** What a search finds in an instance. */
export const searchText = memoize(instance =>
  [instance.id, hostPort(instance), instance.zone, instance.tags, instance.metadata?.version].join(' ').toLowerCase());

let copied = {};

/** Text with a button that copies it. */
export function copyable(text) {
  async function copy(event) {
    // navigator.clipboard does not exist on pages without TLS.
    getSelection().selectAllChildren(event.target.previousElementSibling);
    copied = {text, label: document.execCommand('copy') ? 'Copied' : 'Press Ctrl+C'};
    await new Promise(resolve => setTimeout(resolve, 1600));
    copied = {};
  }
  const label = copied.text === text ? copied.label : 'Copy';
  return [h('code', {}, text), button(label, copy, {class: 'quiet', 'aria-label': `${label}: ${text}`})];
}

export const command = text => h('pre', {class: 'command'}, copyable(text));

/** A page with a message instead of data. */
export const message = (title, ...content) => h('div', {key: 'message', class: 'page message'}, h('h1', {}, title), content);

/** A list of [term, description]. Entries without a description are left out. */
export const definitions = (className, entries) => h('dl', {class: className},
  entries.map(([term, description]) => description && h('div', {}, h('dt', {}, term), h('dd', {}, description))));

export const columnHead = (label, className) => h('th', {scope: 'col', class: className}, label);

/** The heading of a group of rows. */
export const groupRow = (title, detail, colspan = 6) =>
  h('tr', {class: 'group'}, h('th', {colspan, scope: 'rowgroup'}, title, ' ', h('span', {}, detail)));

const MAX_TAGS = 3;

/** The first tags of a list. The tooltip has all. */
export const tagList = (tags = []) => tags.length > 0 && h('div', {class: 'tags', title: tags.join('\n')},
  tags.slice(0, MAX_TAGS).map(tag => h('span', {}, tag)),
  tags.length > MAX_TAGS && `+${number(tags.length - MAX_TAGS)}`);

// Marks

export const CONDITION_WORDS = {
  healthy: 'healthy', warning: 'warning', unhealthy: 'unhealthy', failing: 'failing calls', unknown: 'unknown',
  idle: 'no traffic', maintenance: 'in maintenance', absent: 'no longer registered',
};

// The rectangles of each mark: style, x, y, width, height. The shapes differ, so colour is never the only signal.
const SHAPES = {
  healthy: [['healthy', 0, 0, 4, 16]],
  warning: [['warning', 0, 0, 4, 4], ['warning', 0, 6, 4, 10]],
  failing: [['failing', 0, 0, 4, 10], ['failing', 0, 12, 4, 4]],
  idle: [['unknown', 0, 8, 4, 8]],
  maintenance: [['maintenance', 0.5, 0.5, 3, 15]],
  unknown: [['unknown', 0, 0, 4, 4], ['unknown', 0, 6, 4, 4], ['unknown', 0, 12, 4, 4]],
  absent: [['unknown', -1, 13, 6, 3]],
};

// An unhealthy instance is crossed out, because it gets no calls. A failing one still stands, as an exclamation mark.
function shape(condition, left) {
  if (condition === 'unhealthy') return h('path', {class: 'm-unhealthy', d: `M${left - 1},4 l6,8 m0,-8 l-6,8`});
  return SHAPES[condition].map(([style, x, y, width, height]) => h('rect', {class: 'm-' + style, x: left + x, y, width, height}));
}

export const mark = condition => h('svg', {class: 'mark', width: 6, height: 16, 'aria-hidden': 'true'}, shape(condition, 1));

export const availability = instances =>
  `${number(instances.filter(isAvailable).length)} of ${number(instances.length)} available`;

const MAX_MARKS = 24;
const MAX_ZONES = 6;
const ZONE_GAP = 6; // pixels

/** One mark for each instance of a service, by zone. Large services get marks in proportion. The pitch is in pixels. */
export function strip({all, zones}, pitch = 8) {
  const groups = zones.length > MAX_ZONES ? [['', all]] : zones;
  const limit = all.length > MAX_MARKS ? Math.floor(MAX_MARKS / groups.length) : MAX_MARKS;
  const shapes = [];
  let x = 1;
  for (const [, instances] of groups) {
    for (const condition of inProportion(instances.map(conditionOf), limit)) {
      shapes.push(shape(condition, x));
      x += pitch;
    }
    x += ZONE_GAP;
  }
  const title = groups.map(([zone, instances]) => (zone && zone + ': ') + availability(instances)).join('\n');
  const width = x - pitch - 1;
  return h('svg', {class: 'strip', width, height: 16, viewBox: `0 0 ${width} 16`, preserveAspectRatio: 'none', 'aria-hidden': 'true'},
    h('title', {}, title), shapes);
}

// Shortens a list of conditions. Shares are rounded up, the worst first, so that a single failure stays visible.
function inProportion(conditions, limit) {
  if (conditions.length <= limit) return conditions;
  const share = condition => Math.ceil(conditions.filter(c => c === condition).length / conditions.length * limit);
  return CONDITIONS.flatMap(condition => Array(share(condition)).fill(condition)).slice(0, limit).reverse();
}

export const legend = () => definitions('legend', [
  [[mark('healthy'), 'Healthy'], 'receives traffic'],
  [[mark('warning'), 'Warning'], 'receives traffic, but a check reports a warning'],
  [[mark('failing'), 'Failing calls'], 'passes its health checks, but calls to it are failing'],
  [[mark('unhealthy'), 'Unhealthy'], 'receives no traffic'],
  [[mark('idle'), 'No traffic'], 'is healthy, but the policy excludes it, for example after a rollback'],
  [[mark('maintenance'), 'Maintenance'], 'taken out of service by a user'],
  [[mark('unknown'), 'Unknown'], 'waiting for the first check result'],
]);
