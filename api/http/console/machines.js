// The first view: each machine of the mesh, as the answering node sees it.
import { html, useState } from "./vendor/htm-preact.js";
import { useAnswer } from "./api.js";
import { Dependents } from "./dependents.js";
import { reasonInWords, useHealth } from "./findings.js";
import { invite, removal } from "./membership.js";
import { Offers, useOffers } from "./offers.js";
import { WORST_FIRST } from "./problems.js";
import { Pages } from "./table.js";
import { Problem, duration, number, prose, shown, text } from "./values.js";

const PAGE_ROWS = 25; // each of them is asked for its offers

function way({ is_self, is_reachable, way: kind, hops, next_hop, rtt_ms }) {
  if (is_self || !is_reachable || !kind) return html`<span class="faint nothing">–</span>`;
  return html`${kind}${hops > 1 && ` by ${next_hop}`} ${rtt_ms >= 0 && html`<small>${text("rtt_ms", rtt_ms)}</small>`}`;
}

// `now` is the answering node's time: the browser's clock may differ.
function lastSeen({ is_reachable, last_seen }, now, isStale) {
  if (is_reachable && !isStale) return "now";
  if (!last_seen) return is_reachable ? "–" : "never";
  if (isStale) return text("at", last_seen);
  const ago = duration(Math.max(0, Date.parse(now) - Date.parse(last_seen)) / 1000, Math.floor);
  return html`<time datetime=${last_seen} title=${text("at", last_seen)}>${ago} ago</time>`;
}

export function Machines({ node, act }) {
  const { answer, error, isLate, machines } = useHealth(node);
  const identity = useAnswer("cluster.identity", { node });
  const [typed, setTyped] = useState("");
  const [turnedTo, turn] = useState(0);
  const isStale = Boolean(error || isLate);
  const all = machines.toSorted((a, b) => b.is_self - a.is_self);
  const wanted = typed.trim().toLowerCase();
  const matching = all.filter((one) => `${one.node} ${one.health}`.toLowerCase().includes(wanted));
  const offset = turnedTo < matching.length ? turnedTo : 0;
  const page = matching.slice(offset, offset + PAGE_ROWS);
  const reachable = (list) => [...new Set(list.filter((one) => one.is_reachable).map((one) => one.node))];
  const hasAbsent = page.some((one) => !one.is_reachable); // any machine may depend on that one
  const asked = reachable([...all.slice(0, 1), ...page, ...(hasAbsent ? all : [])]).slice(0, PAGE_ROWS + 1);
  const found = useOffers(asked, hasAbsent, reachable(all.filter((one) => one.is_metered)));

  const line = (machine) => {
    const { node: name, is_self, is_reachable, version, reason } = machine;
    const health = isStale ? "unknown" : machine.health ?? (is_reachable ? "unknown" : "unreachable"); // earlier versions have none
    const isAbove = WORST_FIRST.includes(health); // then its reason stands above the view
    const notes = [is_self && !node && "this machine", name === identity.answer?.authority && "authority", version];
    return html`<tr key=${name}>
      <td class="column-machine">
        <a href="#roles?${new URLSearchParams({ node: is_self ? node : name })}">${name}</a>
        <small>${notes.filter(Boolean).map((note, at) => html`${at > 0 && " · "}<span>${note}</span>`)}</small>
      </td>
      <td class="column-health" title=${isAbove ? reasonInWords(reason) : ""}>
        ${shown("health", health)}${reason && !isStale && !isAbove && html`<small>${prose(reason)}</small>`}
      </td>
      <td class="column-way" data-label="Connection">${way(machine)}</td>
      <td class="column-seen" data-label="Last seen">${lastSeen(machine, all[0].last_seen, isStale)}</td>
      <td class="column-offers">
        ${is_reachable ? html`<${Offers} name=${name} found=${found} />`
        : html`<${Dependents} name=${name} found=${found} reachable=${reachable(all)} identity=${identity} />`}
      </td>
      <td class="actions">
        ${!is_self && html`<button class="danger" onClick=${() => act({ action: removal(identity), row: machine })}>Remove</button>`}
      </td>
    </tr>`;
  };
  const isBusy = [{ answer, error }, identity].some((one) => !one.answer && !one.error);
  return html`<section aria-label="Machines" aria-busy=${isBusy} class=${isStale && "stale"}>
    <header>
      <h2 title="majula nodes --all">Machines ${answer && html`<small>${number(matching.length)}</small>`}</h2>
      ${(typed || all.length > 10) && html`
        <input type="search" aria-label="Filter" placeholder="Name or health" value=${typed} onInput=${({ target }) => setTyped(target.value)} />`}
      <button class="primary" onClick=${() => act({ action: invite(identity, all), row: {} })}>Invite a machine</button>
    </header>
    <${Problem} error=${error} retries />
    <div class="content">
      ${page.length > 0 && html`<table class="machines">
        <thead><tr>
          ${["Machine", "Health", "Connection", "Last seen", "Offers"].map((name) => html`<th scope="col">${name}</th>`)}
          <th aria-label="Actions" />
        </tr></thead>
        <tbody>${page.map(line)}</tbody>
      </table>`}
      ${!page.length && !error && html`<p class="empty">${answer ? "Nothing matches." : "Reading …"}</p>`}
    </div>
    <${Pages} offset=${offset} total=${matching.length} size=${PAGE_ROWS} onTurn=${turn} />
  </section>`;
}
