// The routes of the answering node as a tree: a column for each hop, a line for each link that a route uses.
import { html } from "./vendor/htm-preact.js";

const MOST_NODES = 60;
const WIDTH = 136;
const HEIGHT = 28;
const COLUMN = WIDTH + 56;
const ROW = HEIGHT + 10;
const LABEL_CHARACTERS = 16;

// Each leaf gets a row of its own, and a node stands midway between its children.
function layOut(routes) {
  const root = { name: routes[0].path[0], children: new Map() };
  for (const { path } of routes) {
    let parent = root;
    for (const name of path.slice(1)) {
      if (!parent.children.has(name)) parent.children.set(name, { name, parent, children: new Map() });
      parent = parent.children.get(name);
    }
  }
  const nodes = [];
  let leaves = 0;
  const place = (node, hops) => {
    const below = [...node.children.values()].map((child) => place(child, hops + 1));
    nodes.push(Object.assign(node, { x: 1 + hops * COLUMN, y: below.length ? (below[0] + below.at(-1)) / 2 : (leaves++ + 0.5) * ROW }));
    return node.y;
  };
  place(root, 0);
  return { nodes, width: Math.max(...nodes.map(({ x }) => x)) + WIDTH + 1, height: leaves * ROW };
}

function drawn({ name, parent, x, y }) {
  const bend = x - (COLUMN - WIDTH) / 2;
  return html`<g class=${!parent && "self"}>
    <title>${name}</title>
    ${parent && html`<path d="M${parent.x + WIDTH} ${parent.y} C${bend} ${parent.y} ${bend} ${y} ${x} ${y}" />`}
    <rect x=${x} y=${y - HEIGHT / 2} width=${WIDTH} height=${HEIGHT} rx="6" />
    <text x=${x + WIDTH / 2} y=${y}>${name.length > LABEL_CHARACTERS ? `${name.slice(0, LABEL_CHARACTERS - 1)}…` : name}</text>
  </g>`;
}

export function drawing({ routes = [] }) {
  if (!routes.length) return null;
  if (routes.length + 1 > MOST_NODES) return html`<p class="empty">A mesh of more than ${MOST_NODES} nodes is not drawn.</p>`;
  const { nodes, width, height } = layOut(routes);
  return html`<figure class="scroll" tabindex="0">
    <svg role="img" aria-label="The routes as a tree" width=${width} height=${height}>${nodes.map(drawn)}</svg>
  </figure>`;
}
