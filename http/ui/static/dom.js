// Views describe the page with h(). patch() changes only what differs, so focus, selection and scrolling stay.
// Text never becomes HTML, because any client can register any text.

const SVG_TAGS = new Set(['svg', 'path', 'rect', 'line', 'text', 'title']);

// The narrow layout turns rows into grids. Without explicit roles, screen readers would no longer see a table.
const ROLES = {table: 'table', thead: 'rowgroup', tbody: 'rowgroup', tr: 'row', td: 'cell', th: 'rowheader'};

const isAbsent = value => value === undefined || value === null || value === false;
const flatten = children => children.flat(Infinity).filter(child => !isAbsent(child) && child !== '');

export const $ = (selector, root = document) => root.querySelector(selector);
export const $$ = (selector, root = document) => [...root.querySelectorAll(selector)];

/**
 * Describes an element. Attributes and children that are false, null or undefined are left out. The attribute `key`
 * identifies an element among its siblings, and `onclick` and the like are event handlers.
 */
export function h(tag, {key, ...attributes} = {}, ...children) {
  if (ROLES[tag]) attributes.role = attributes.scope === 'col' ? 'columnheader' : ROLES[tag];
  return {tag, key, attributes, children: flatten(children)};
}

/** Joins the class names that are not false. */
export const classes = (...names) => names.filter(Boolean).join(' ');

const descriptions = new WeakMap(); // what each element was last patched with
const identity = description => `${description?.tag} ${description?.key}`;

/** Makes the children of an element match the descriptions. */
export function patch(parent, ...children) {
  const wanted = flatten(children);
  const unused = Map.groupBy(parent.childNodes, node => identity(descriptions.get(node)));
  const nodes = wanted.map(child => unused.get(identity(child))?.shift() ?? create(child));
  for (const node of [...unused.values()].flat()) node.remove();

  let next = parent.firstChild;
  nodes.forEach((node, n) => {
    update(node, wanted[n]);
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
  });
}

function create({tag}) {
  if (!tag) return document.createTextNode('');
  return SVG_TAGS.has(tag) ? document.createElementNS('http://www.w3.org/2000/svg', tag) : document.createElement(tag);
}

function update(node, description) {
  if (!description.tag) {
    if (node.data !== String(description)) node.data = description;
    return;
  }
  const old = descriptions.get(node);
  if (old === description) return;
  descriptions.set(node, description);
  for (const name in {...old?.attributes, ...description.attributes}) {
    const value = description.attributes[name];
    if (name.startsWith('on') || name === 'value') {
      if (node[name] !== value) node[name] = value;
    } else if (isAbsent(value)) {
      node.removeAttribute(name);
    } else if (value !== old?.attributes[name]) {
      node.setAttribute(name, value === true ? '' : value);
    }
  }
  patch(node, description.children);
}

/** Draws the page again with the next frame. main.js handles the event. */
export const redraw = () => dispatchEvent(new Event('redraw'));

/** Draws the page immediately, and moves the focus to an element of it. */
export const redrawAndFocus = selector => dispatchEvent(new CustomEvent('redraw', {detail: selector}));

/** Reports whether the pointer or the keyboard focus is in the rows of a table. Its rows must not move then. */
export function isInUse(table) {
  const hasPointer = !matchMedia('(pointer: coarse)').matches; // On touch screens, :hover stays after a tap.
  return Boolean($(`${table} tbody :focus-visible`) || hasPointer && $(`${table} tbody:hover`));
}

const canvas = document.createElement('canvas').getContext('2d');

/** Returns the width of a text in pixels. The font is a size with an optional weight, such as 'bold 14px'. */
export function textWidth(text, font) {
  canvas.font = `${font} ${getComputedStyle(document.body).fontFamily}`;
  return Math.ceil(canvas.measureText(text).width);
}

/** Returns a function that computes its result once for each object. The objects must not change. */
export function memoize(compute) {
  const results = new WeakMap();
  return object => {
    if (!results.has(object)) results.set(object, compute(object));
    return results.get(object);
  };
}
