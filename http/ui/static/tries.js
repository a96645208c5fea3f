// The tries of the calls to a service: by result, by version, and the instances at which they failed.

import {columnHead, serviceLink} from './components.js';
import {isFailing} from './diagnosis.js';
import {h} from './dom.js';
import {compareNames, figure, list, number, parseDuration, percent} from './format.js';
import {shareText, splitOf, versionName} from './policy.js';
import {callsTo, callsWindow} from './state.js';

const FAILED_RESULTS = {
  '5xx': 'status 5xx', '429': 'status 429', 'refused': 'connection failed', 'broken': 'broken connection', 'timeout': 'timeout',
  'no_instance': 'no instance available',
};
const RESULTS = {'success': 'success', '4xx': 'status 4xx', ...FAILED_RESULTS};

/**
 * Names the instances that have failed tries. Callers avoid an instance after its first failure, so it can take a minute until it
 * counts as failing. By default, it omits those that the message of their service covers.
 */
export function failedTries(summaries, {includeFailing = false} = {}) {
  const names = summaries.filter(({answer}) => answer.failed_tries)
    .flatMap(({name, answer}) => answer.failed_tries.map(tries => ({name, ...tries, isCovered: tries.failing || answer.failing_version})))
    .filter(({isCovered}) => includeFailing || !isCovered)
    .sort((a, b) => b.failed_tries - a.failed_tries)
    .map(({name, id, cause}) => [`${id} of `, serviceLink(name), ` (${cause})`]);
  return names.length > 0 && h('p', {key: 'tries', class: 'caution'}, 'Recently failed tries: ', list(names, 4), '.');
}

/** The section for the page of a service, or null if no caller has reported tries. */
export function triesOf(name) {
  const calls = callsTo(name);
  const results = Object.entries(calls?.results ?? {}).sort(([, a], [, b]) => b - a);
  const total = results.reduce((sum, [, tries]) => sum + tries, 0);
  if (!total) return null;

  const resultRow = ([result, tries]) =>
    [RESULTS[result] ?? result, number(tries), redIf(result in FAILED_RESULTS, percent(tries / total))];
  return h('section', {key: 'tries', class: 'tries'},
    h('h2', {}, 'Tries ', h('span', {}, `in the last ${callsWindow()}. ${percent(calls.retry_ratio)} were retries.`)),
    h('p', {class: 'count'}, 'A call consists of one or more tries: one for each time it is sent. A call fails only if its last try fails.'),
    h('div', {},
      table(['Result', 'Tries', 'Share of tries'], results.map(resultRow)),
      versionTable(calls.versions, splitOf(name)),
      calls.instances.length > 0 && table(['Instance (with its last error)', 'Failed tries'], calls.instances.map(instanceRow))));
}

const redIf = (red, text) => h('span', {class: red && 'error'}, text);

// With a split, the table has the share of each version beside the measured one. It includes versions that should get calls, but have none.
function versionTable(versions, split) {
  const heads = split.size ? ['Target', 'Share of tries'] : ['Share of tries'];
  const missing = [...split.keys()].filter(version => split.get(version) > 0 && !versions.some(v => v.version === version));
  const all = [...versions, ...missing.map(version => ({version, traffic_ratio: 0, failed_ratio: 0, p99: '0s'}))];
  const row = tries => {
    const p99 = parseDuration(tries.p99);
    const shares = split.size ? [shareText(split, tries.version), percent(tries.traffic_ratio)] : [percent(tries.traffic_ratio)];
    return [versionName(tries.version), ...shares, redIf(isFailing(tries), percent(tries.failed_ratio)), p99 ? `${figure(p99)} ms` : '–'];
  };
  return all.some(v => v.version) &&
    table(['Version', ...heads, 'Failed tries', 'p99 per try'], all.sort((a, b) => compareNames(a.version, b.version)).map(row));
}

const instanceRow = ({id, cause, failing, failed_tries: tries}) => [[id, ': ', redIf(failing, cause)], number(tries)];

const table = (heads, rows) => h('table', {'aria-label': heads[0]},
  h('thead', {}, h('tr', {}, heads.map((head, n) => columnHead(head, n > 0 && 'num')))),
  h('tbody', {}, rows.map(([name, ...figures]) =>
    h('tr', {}, h('th', {scope: 'row'}, name), figures.map(value => h('td', {class: 'num'}, value))))));
