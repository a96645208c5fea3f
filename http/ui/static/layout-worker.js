// Places services in columns with dagre. This is a web worker, because a layout can take more than a second.

import {Graph, layout} from './dagre/dagre.esm.js';

const COLUMN = 100; // the distance of two columns for dagre. map.js fits them to the window.
const EFFORT = 600; // the number of layouts to compare, times their arrows

const sum = numbers => numbers.reduce((a, b) => a + b, 0);
const cost = ({travel, height}) => sum(travel) * height;

// dagre's result depends much on the order of its input. The lowest layout with the flattest arrows is the easiest to read.
onmessage = ({data: {names, calls, box}}) => {
  const pairs = withoutCycles(calls);
  const length = Math.min(names.length, Math.floor(EFFORT / calls.length));
  const rotate = (list, n) => list.map((_, k) => list[(k + Math.floor(n * list.length / length)) % list.length]);
  const layouts = Array.from({length}, (_, n) => arrange(rotate(names, n), rotate(pairs, n), box));
  postMessage(layouts.sort((a, b) => cost(a) - cost(b))[0]);
};

// Says which service of each pair is on the left. That is the caller, except for the arrow with the lowest rate in a cycle.
function withoutCycles(calls) {
  const pairs = [];
  for (const {key, from, to} of calls.toSorted((a, b) => b.rate - a.rate)) {
    const reached = new Set([to]);
    for (const name of reached) pairs.filter(pair => pair.left === name).forEach(pair => reached.add(pair.right));
    pairs.push(reached.has(from) ? {key, left: to, right: from} : {key, left: from, right: to});
  }
  return pairs.sort((a, b) => a.key.localeCompare(b.key)); // so that other rates give the same map after a reload
}

function arrange(names, pairs, box) {
  const id = name => `service ${name}`; // dagre uses ids as keys of objects, where names such as "constructor" are special.
  const graph = new Graph().setGraph({rankdir: 'LR', ranksep: COLUMN / 2, nodesep: box.gap, edgesep: box.arrowGap});
  for (const name of names) graph.setNode(id(name), {width: COLUMN / 2, height: box.height});
  for (const {left, right} of pairs) if (left !== right) graph.setEdge(id(left), id(right), {});
  layout(graph);

  const place = ({x, y}) => ({column: Math.floor(x / COLUMN), y: Math.round(y)});
  const places = new Map(names.map(name => [name, place(graph.node(id(name)))]));
  const routes = new Map();
  const travel = [];
  for (const {key, left, right} of pairs) {
    const points = graph.edge(id(left), id(right))?.points.slice(1, -1) ?? [];
    const route = points.filter((_, n) => n % 2).map(place); // The other points are between the columns.
    routes.set(key, route);
    let previous = places.get(left);
    for (const next of [...route, places.get(right)]) {
      travel[next.column] = (travel[next.column] ?? 0) + Math.abs(next.y - previous.y);
      previous = next;
    }
  }
  const all = [...places.values(), ...routes.values()].flat();
  const top = Math.min(...all.map(({y}) => y)) - box.height; // dagre's own bounds leave out the arrows.
  for (const place of all) place.y -= top;
  return {places, routes, travel, box, height: Math.max(...all.map(({y}) => y)) + box.height};
}
