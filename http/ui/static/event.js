// One event of the history: its symbol, its sentence, and what opens on a click.

import {definitions, serviceLink, time} from './components.js';
import {hasAddress} from './diagnosis.js';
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
  cluster: 'M-3,0 a3,3 0 0 0 6,0 a3,3 0 0 0 -6,0',
  change: 'M-2,0 a2,2 0 0 0 4,0 a2,2 0 0 0 -4,0',
};

const DEFAULT_OPERATOR = 'operator'; // the name in a certificate unless somebody chose another

export const symbolOf = kind => h('path', {class: 'symbol k-' + kind, d: SYMBOLS[kind] ?? SYMBOLS.change});

/** An item of the list. The set `opened` has the keys of the open events. The page of a service needs no link to itself. */
export function eventItem(event, opened, withLink) {
  const {key, kind, service, message} = event;
  function onclick(click) {
    if (click.target.closest('a')) return;
    click.preventDefault();
    if (opened.has(key)) opened.delete(key);
    else opened.add(key);
    redraw();
  }
  const words = withLink && service ? [serviceLink(service), message.slice(service.length)] : message;
  return h('li', {key, class: 'event k-' + kind},
    h('details', {open: opened.has(key)},
      h('summary', {'data-event': key, onclick},
        time(event.time, timeOfDay),
        h('svg', {width: 12, height: 20, viewBox: '-6 -10 12 20', 'aria-hidden': 'true'}, symbolOf(kind)),
        h('p', {}, words)),
      opened.has(key) && eventDetails(event)));
}

function eventDetails(event) {
  const {transitions} = event;
  const instances = transitions.filter(t => t.instance).map(t => instanceLine(t, event));
  const blamed = transitions.flatMap(t => t.incident?.instances ?? []);
  const recorded = worthShowing(transitions).map(t => h('p', {}, time(Date.parse(t.time), exactTimeOfDay), ' ', t.message));
  return definitions(null, [
    ['When', when(event)],
    [event.kind === 'crash' ? 'Reported by' : 'By', lines(transitions.map(t => t.by && origin(t.by)))],
    [transitions.every(isFailedStart) ? 'Processes' : 'Instances', lines([...instances, ...blamed].sort(compareNames))],
    ['Recorded', recorded.length > 0 && recorded],
    ['Seen by', distinct(transitions.flatMap(t => t.instance?.seen_by ?? [])).sort(compareNames).join(', ')],
    ['Not shown', event.omitted_transitions && count(event.omitted_transitions, 'more change')],
  ]);
}

const isFailedStart = ({instance}) => instance?.cause === 'start_failed';

// Returns the transitions whose messages say more than that of their event. If all are alike, the event has summed them up, but
// without the TTL that has run out, or the output of a check that has passed.
function worthShowing(transitions) {
  const step = ({instance, rollout, incident}) =>
    [instance?.cause, instance?.to, instance?.output, instance?.exit?.count, rollout?.stage, incident?.begin].join();
  if (distinct(transitions.map(step)).length > 1) return transitions;
  const [{instance}] = transitions;
  const hasDetails = instance?.cause === 'lease_expired' || (instance?.to === 'healthy' && instance.output);
  return hasDetails ? transitions.slice(0, 1) : [];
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

function clientName({token, token_id: tokenID, operator}) {
  if (tokenID) return `token ${token} (${tokenID})`;
  if (operator === DEFAULT_OPERATOR) return 'operator';
  return operator && `operator ${operator}`;
}

function origin(client) {
  const {address, user_agent: userAgent} = client;
  const name = clientName(client);
  const who = name ? `${name} from ${address}` : address;
  return userAgent ? `${who}, ${userAgent.replace(/^Mozilla.*/, 'a browser')}` : who;
}

function instanceLine({service, instance: {id, address}}, event) {
  const name = event.service ? id : `${service} ${id}`;
  const place = address && !hasAddress(id, address) ? ` at ${address}` : '';
  return name + place;
}
