// The mesh as a ring of machines, with a line for each link. Links that routes of the answering node use are bold.
import { html } from "./vendor/htm-preact.js";
import { useAnswer } from "./api.js";
import { useHealth } from "./findings.js";
import { tone } from "./values.js";

const MAX_NODES = 60;
const MAX_LEVEL = 16; // the labels of more nodes point outwards
const LABEL_CHARACTERS = 16;
const LABEL_WIDTH = 120;

const pair = (one, other) => [one, other].sort().join("\n");

// In the order of their paths, so that a machine stands beside the one that relays for it.
function layOut(machines, paths) {
  const order = ({ node, is_self }) => (is_self ? "" : paths.find((path) => path.at(-1) === node)?.join("\n") ?? `~${node}`);
  const radius = Math.max(90, machines.length * 4);
  const places = machines.toSorted((a, b) => (order(a) < order(b) ? -1 : 1)).map((machine, at) => {
    const angle = Math.PI * (1 + (2 * at) / machines.length);
    return [machine.node, { ...machine, angle, x: radius * Math.cos(angle), y: radius * Math.sin(angle) }];
  });
  return { places: new Map(places), radius };
}

function dot({ node, health, is_self, angle, x, y }, isRadial) {
  const [across, down] = [Math.cos(angle), Math.sin(angle)];
  const anchor = !isRadial && Math.abs(across) < 0.1 ? "middle" : across < 0 ? "end" : "start";
  const turn = isRadial ? (angle * 180) / Math.PI + (across < 0 ? 180 : 0) : 0;
  return html`<g class="${tone(health)} ${health} ${is_self ? "self" : ""}" transform="translate(${x} ${y})">
    <title>${node}: ${health}</title>
    <circle r="7" />
    <text text-anchor=${anchor} transform="translate(${across * 14} ${down * 18}) rotate(${turn})">
      ${node.length > LABEL_CHARACTERS ? `${node.slice(0, LABEL_CHARACTERS - 1)}…` : node}
    </text>
  </g>`;
}

function ring(machines, paths) {
  const { places, radius } = layOut(machines, paths);
  const used = new Set(paths.flatMap((path) => path.slice(1).map((name, at) => pair(path[at], name))));
  const links = new Set([...machines.flatMap(({ node, neighbours = [] }) => neighbours.map((other) => pair(node, other))), ...used]);
  const line = (link) => {
    const [from, to] = link.split("\n").map((name) => places.get(name));
    return from && to && html`<line class=${used.has(link) && "used"} x1=${from.x} y1=${from.y} x2=${to.x} y2=${to.y} />`;
  };
  const isRadial = machines.length > MAX_LEVEL;
  const [right, bottom] = [radius + LABEL_WIDTH, machines.length < 3 ? 20 : radius + (isRadial ? LABEL_WIDTH : 30)];
  return html`<figure class="content">
    <svg role="img" aria-label="The machines and their links" width=${2 * right} viewBox="${-right} ${-bottom} ${2 * right} ${2 * bottom}">
      ${[...links].map(line)}${[...places.values()].map((place) => dot(place, isRadial))}
    </svg>
  </figure>`;
}

export function Drawing({ node }) {
  const { machines, error, isLate } = useHealth(node);
  const routed = useAnswer("routes.list", { node });
  if (machines.length < 2) return null;
  const paths = routed.answer?.routes.map((route) => route.path) ?? [];
  return html`<section aria-label="Drawing" class=${(error || isLate) && "stale"}>
    <header><h2>All links <small>routes of this node use the bold ones</small></h2></header>
    ${machines.length > MAX_NODES ? html`<p class="empty">A mesh of more than ${MAX_NODES} nodes is not drawn.</p>` : ring(machines, paths)}
  </section>`;
}
