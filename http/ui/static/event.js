// One event of the history: its symbol, its sentence, and what opens on a click.

import {definitions, serviceLink, time} from './components.js';
import {hasAddress, hasInstance} from './diagnosis.js';
import {h, redraw} from './dom.js';
import {compareNames, count, dayOf, distinct, exactTimeOfDay, timeOfDay} from './format.js';

// Paths around the origin. The shapes differ, so colour is never the only signal.
const SYMBOLS = {
  incident: 'M-5,-3 h10 v6 h-10 z',
  failover: 'M-5,-1.5 h5 v-3.5 l5,5 l-5,5 v-3.5 h-5 z',
  crash: 'M0,-5 v10 M-4.3,-2.5 l8.6,5 m0,-5 l-8.6,5',
  unhealthy: 'M-3,-4 l6,8 m0,-8 l-6,8',
  release: 'M0,-5 l5,9 h-10 z',
  rollback: 'M0,5 l5,-9 h-10 z',
  nodes: 'M-3,0 a3,3 0 0 0 6,0 a3,3 0 0 0 -6,0',
  change: 'M-2,0 a2,2 0 0 0 4,0 a2,2 0 0 0 -4,0',
};

export const symbolOf = kind => h('path', {class: 'symbol k-' + kind, d: SYMBOLS[kind] ?? SYMBOLS.change});

/** An item of the list. The set `opened` has the keys of the open events. The page of a service needs no link to itself. */
export function eventItem(event, opened, withLink) {
  const {key, kind, service, text} = event;
  function onclick(click) {
    if (click.target.closest('a')) return;
    click.preventDefault();
    if (opened.has(key)) opened.delete(key);
    else opened.add(key);
    redraw();
  }
  const words = withLink && service ? [serviceLink(service), text.slice(service.length)] : text;
  return h('li', {key, class: 'event k-' + kind},
    h('details', {open: opened.has(key)},
      h('summary', {'data-event': key, onclick},
        time(event.time, timeOfDay),
        h('svg', {width: 12, height: 20, viewBox: '-6 -10 12 20', 'aria-hidden': 'true'}, symbolOf(kind)),
        h('p', {}, words)),
      opened.has(key) && particulars(event)));
}

function particulars(event) {
  const causes = event.transitions.map(transition => transition.cause);
  const instances = event.transitions.filter(hasInstance).map(transition => instanceLine(transition, event));
  const blamed = causes.flatMap(cause => cause.incident?.instances ?? []);
  const furtherEvidence = causes.map(cause => cause.evidence).filter(evidence => !event.text.includes(evidence));
  return definitions(null, [
    ['When', when(event)],
    [event.kind === 'crash' ? 'Reporter' : 'By', lines(causes.map(cause => cause.by && origin(cause.by)))],
    ['Instances', lines([...instances, ...blamed].sort(compareNames))],
    ['Recorded', lines(furtherEvidence)],
    ['Seen by', distinct(causes.flatMap(cause => cause.seen_by ?? [])).sort(compareNames).join(', ')],
    ['Not shown', event.more_transitions && count(event.more_transitions, 'more change')],
  ]);
}

function lines(texts) {
  const shown = distinct(texts.filter(Boolean));
  return shown.length > 0 && shown.map(text => h('p', {}, text));
}

function when({time, end, ongoing}) {
  const first = exactTimeOfDay(time);
  const last = exactTimeOfDay(end);
  if (ongoing) return `since ${first}`;
  if (dayOf(end) !== dayOf(time)) return `${first} to ${dayOf(end)}, ${last}`;
  return first === last ? first : `${first} to ${last}`;
}

function origin({identity, address, user_agent: userAgent}) {
  const name = identity === 'operator operator' ? 'operator' : identity; // The certificate has the default name.
  const who = name ? `${name} from ${address}` : address;
  return userAgent ? `${who}, ${userAgent.replace(/^Mozilla.*/, 'a browser')}` : who;
}

function instanceLine({service, id, address}, event) {
  const name = event.service ? id : `${service} ${id}`;
  const place = address && !hasAddress(id, address) ? ` at ${address}` : '';
  return name + place;
}
