// Keys, and the dialog that explains them.

import {href, legend} from './components.js';
import {$, $$, patch, redrawAndFocus} from './dom.js';

const SETTING = 'muster-single-keys';

export const showHelp = () => $('#help').showModal();

export function handleKeys() {
  patch($('#legend'), legend());
  $('#show-legend').onclick = showHelp;
  addEventListener('keydown', onKey);
  $('.skip').onclick = event => {
    event.preventDefault(); // The fragment of the URL names the view.
    $('#main').focus();
  };
  try {
    $('#single').checked = localStorage.getItem(SETTING) !== 'false';
    $('#single').onchange = event => localStorage.setItem(SETTING, event.target.checked);
  } catch {
    // The browser forbids storage, so the setting lasts until a reload.
  }
}

const PAGE_KEYS = {
  '/': find,
  '?': showHelp,
  j: () => moveRow(1),
  k: () => moveRow(-1),
  ArrowDown: () => moveRow(1),
  ArrowUp: () => moveRow(-1),
  ArrowRight: () => moveColumn(1),
  ArrowLeft: () => moveColumn(-1),
  Escape: clear,
};

const SEARCH_KEYS = {ArrowDown: () => moveRow(1), Enter: () => $('[data-step]')?.click(), Escape: clear};

function keysFor(element) {
  if (element.id === 'search') return element.list ? {Escape: clear} : SEARCH_KEYS;
  return element.closest?.('form') ? {} : PAGE_KEYS;
}

// An action returns false to leave the key to the browser, for example to scroll.
function onKey(event) {
  if (event.ctrlKey || event.metaKey || event.altKey || $('#help').open) return;
  if (event.key.length === 1 && !$('#single').checked) return;
  const action = keysFor(event.target)[event.key];
  if (action && action() !== false) event.preventDefault();
}

function find() {
  if (!$('#search')) location.hash = href('services');
  redrawAndFocus('#search');
  $('#search')?.select();
}

function clear() {
  const search = $('#search');
  const opened = $('[data-step][aria-expanded=true]');
  if (opened && document.activeElement !== search) {
    opened.click();
    return;
  }
  if (search) {
    search.value = '';
    search.dispatchEvent(new Event('input'));
  }
  $('#main').focus({preventScroll: true});
}

function moveRow(step) {
  const rows = $$('[data-step]');
  const current = rows.findIndex(row => row.closest('tr, li').contains(document.activeElement));
  return focus(rows[current + step]);
}

function moveColumn(step) {
  const columns = $$('.calls:has([data-step])');
  const current = columns.findIndex(column => column.contains(document.activeElement));
  const next = columns[current + step];
  return focus(next && ($('.selected a', next) ?? $('[data-step]', next)));
}

function focus(element) {
  element?.focus();
  return Boolean(element);
}
