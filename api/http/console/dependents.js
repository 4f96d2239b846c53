// What depends on an unreachable machine, by the answers of the reachable ones. `offers.js` asks them.
import { html } from "./vendor/htm-preact.js";
import { aside } from "./offers.js";
import { link } from "./values.js";

const UNFINISHED = ["queued", "running", "waiting"];
const MAX_LINES = 5; // of one kind
const MAX_NAMES = 3;

const count = (names) => (names.length > MAX_NAMES ? `${names.length} machines` : names.join(", "));

function tunnel(name, at, one) {
  if (one.node !== name && one.at !== name) return [];
  return html`<li>${one.name}${aside(`of ${at}`, one.at === name ? `listens here at ${one.listen}` : `to ${one.target}`)}</li>`;
}

function site(name, at, { name: proxy, urls, targets }) {
  if (!targets.some((target) => target.node === name)) return [];
  const hasOther = targets.some((target) => target.node !== name && target.state === "up");
  return html`<li>${link(urls[0] ?? proxy)}${aside(`at ${at}`, hasOther && "has another target")}</li>`;
}

function transfer(name, at, { peer, state, direction, local_path }) {
  if (peer !== name || !UNFINISHED.includes(state)) return [];
  return html`<li>${local_path}${aside(`${direction} at ${at}`)}</li>`;
}

function group(name, { group: title, members, missing = [], leader }) {
  if (!members.includes(name)) return [];
  const left = `${members.filter((one) => one !== name && !missing.includes(one)).length} of ${members.length} voters left`;
  return html`<li>${title}${aside(left, !leader && "no leader")}</li>`;
}

// A refusal, or a version without the operation, must not read as "nothing depends on it".
function gaps(found, unasked) {
  const failed = (key) => [...found].filter(([, answers]) => answers[key]?.error).map(([at]) => at);
  return [
    ...Object.entries({ tunnels: failed("tunnels"), sites: failed("sites"), transfers: failed("transfers") })
      .filter(([, names]) => names.length).map(([what, names]) => `${what} of ${count(names)}`),
    failed("raft").length && "Raft groups",
    unasked.length && `anything of ${count(unasked)}`,
  ].filter(Boolean);
}

// reachable: the names of all reachable machines. identity: the state of `cluster.identity`.
export function Dependents({ name, found, reachable, identity }) {
  const each = (list, line) => [...found].flatMap(([at, answers]) => (list(answers) ?? []).flatMap((one) => line(name, at, one)));
  const kinds = Object.entries({
    Authority: identity.answer?.authority === name ? [html`<li>joins, removals and renewals of certificates wait</li>`] : [],
    Tunnels: each(({ tunnels }) => tunnels?.tunnels, tunnel),
    Sites: each(({ sites }) => sites.proxies, site),
    Raft: each(({ raft }) => raft?.groups, (_, __, one) => group(name, one)),
    Transfers: each(({ transfers }) => transfers?.transfers, transfer),
  }).filter(([, lines]) => lines.length);
  const unknown = gaps(found, reachable.filter((one) => !found.get(one)?.tunnels));
  if (identity.error && identity.error.code !== "not_found") unknown.push("the authority");
  const list = (lines) => html`<ul>
    ${lines.slice(0, MAX_LINES)}${lines.length > MAX_LINES && html`<li class="faint">${lines.length - MAX_LINES} more</li>`}
  </ul>`;
  return html`<div class="offers dependents">
    ${kinds.length > 0 ? html`
      <p class="bad">Depends on it:</p>
      <dl>${kinds.map(([kind, lines]) => html`<dt>${kind}</dt><dd>${list(lines)}</dd>`)}</dl>`
    : html`<p class="faint">Nothing is known to depend on it.</p>`}
    ${unknown.length > 0 && html`<p class="faint">Not checked: ${unknown.join("; ")}</p>`}
  </div>`;
}
