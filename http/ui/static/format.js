// Numbers, times and lists as text. Times and durations are in milliseconds, and shown in the browser's time zone.

import {now} from './api.js';

export const SECOND = 1000;
export const MINUTE = 60 * SECOND;
export const HOUR = 60 * MINUTE;
export const DAY = 24 * HOUR;

export const number = new Intl.NumberFormat('en', {maximumFractionDigits: 1}).format;

/** Formats a rate or a latency with two digits or more. */
export const figure = n => n < 0.1 ? '<0.1' : number(n < 10 ? n : Math.round(n));

/** Formats a share from 0 to 1, like api.Percent. It shows 0% and 100% only if they are exact. */
export function percent(share) {
  if (share > 0 && share < 0.001) return '<0.1%';
  return share > 0.999 && share < 1 ? '>99.9%' : `${number(share * 100)}%`;
}

/** Quotes text for a POSIX shell, if it needs that. It has the rule of escape.Word in Go. */
export const shellWord = text => /^[\w@%+:,./-][\w@%+:,./=-]*$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;

/** Joins the arguments of a muster command. If one begins with a hyphen, -- keeps it from being taken for a flag. */
export const shellArguments = (...values) =>
  [...values.some(value => value.startsWith('-')) ? ['--'] : [], ...values.map(shellWord)].join(' ');

/** Compares names so that p2 precedes p10. */
export const compareNames = new Intl.Collator('en', {numeric: true}).compare;

/** Returns "1 instance" or "2 instances". */
export const count = (n, one, many = one + 's') => `${number(n)} ${n === 1 ? one : many}`;

/** Returns the parts of "a, b and c", or of "a, b and 7 more" above the limit. The items can be elements. */
export function list(items, limit = 6) {
  if (items.length > limit) items = [...items.slice(0, limit - 1), `${number(items.length - limit + 1)} more`];
  return items.flatMap((item, n) => n === 0 ? [item] : [n === items.length - 1 ? ' and ' : ', ', item]);
}

export const distinct = values => [...new Set(values)];

/** Turns a message of the API into a sentence. Node names such as n1 keep their case. */
export const sentence = text => text.replace(/^[a-z](?=[a-z]*[ :])/, first => first.toUpperCase()).replace(/\.?$/, '.');

export const exactTimeOfDay = time => new Date(time).toTimeString().slice(0, 8);
export const timeOfDay = time => exactTimeOfDay(time).slice(0, 5);

/** Returns "Mon, Dec 14". */
export const dayOf = new Intl.DateTimeFormat('en', {weekday: 'short', day: 'numeric', month: 'short'}).format;
export const dayAndClock = time => `${dayOf(time)}, ${timeOfDay(time)}`;

/** Returns "02:51", or "Dec 14, 02:51" if that was too long ago to be clear. */
export const clock = time => datePrefix(time) + timeOfDay(time);
export const exactClock = time => datePrefix(time) + exactTimeOfDay(time);

function datePrefix(time) {
  if (Math.abs(now() - new Date(time)) < 20 * HOUR) return '';
  return new Date(time).toLocaleDateString('en', {day: 'numeric', month: 'short'}) + ', ';
}

export function duration(ms) {
  const [unit, name] = [[DAY, 'd'], [HOUR, 'h'], [MINUTE, 'min']].find(([unit]) => ms >= 2 * unit) ?? [SECOND, 's'];
  return `${Math.floor(Math.max(0, ms) / unit)} ${name}`;
}

const UNITS = {h: HOUR, m: MINUTE, s: SECOND, ms: 1, µs: 1e-3, ns: 1e-6};

/** Parses a duration of the API, such as "1m30s". */
export const parseDuration = (text = '') =>
  [...text.matchAll(/([\d.]+)([a-zµ]+)/g)].reduce((ms, [, value, unit]) => ms + value * UNITS[unit], 0);

export const bytes = (n = 0) => n >= 2 ** 30 ? `${number(n / 2 ** 30)} GiB` : `${Math.round(n / 2 ** 20)} MiB`;
