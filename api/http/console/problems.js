// What stands above every view: the findings of the answering node, and the machines that are not well. No view repeats them.
import { html } from "./vendor/htm-preact.js";
import { gateway } from "./api.js";
import { condition, findingInWords, findingsOf, isProblem, nextStep, reasonInWords, useHealth } from "./findings.js";
import { Problem, prose, tone } from "./values.js";

const UNFOLDED = 4;
export const WORST_FIRST = ["degraded", "silent", "unreachable"];

function ownLines(status) {
  const { node, insecure = [], slow_clients = [], slow_peers = [] } = status;
  const word = condition(status);
  const all = findingsOf(status);
  const isFirst = (one) => all.find(({ code }) => code === one.code) === one; // these stay unfolded, and have the next step
  const found = all.toSorted((a, b) => isFirst(b) - isFirst(a)).map((one) => ({
    ...(isProblem(one) ? { colour: tone(word), subject: `${node} is ${word}` } : { colour: "warn", subject: node }),
    isProblem: isProblem(one),
    reason: findingInWords(one),
    step: isFirst(one) && nextStep(one.code),
  }));
  const notes = [
    ...insecure.map((listener) => `insecure: ${listener}`),
    ...slow_peers.map(({ peer }) => `the link to ${peer} is too slow for its messages`),
    ...slow_clients.map(({ client }) => `the client ${client} is too slow to read its messages`),
  ];
  return [...found, ...notes.map((reason) => ({ colour: "warn", subject: node, reason }))];
}

function lines(machines, status) {
  const own = status ? ownLines(status) : [];
  const problems = own.filter((one) => one.isProblem);
  const others = machines.filter(({ node }) => !problems.length || node !== status.node).toSorted((a, b) => b.is_self - a.is_self);
  return [
    ...problems,
    ...WORST_FIRST.flatMap((health) => others.filter((one) => one.health === health))
      .map(({ node, health, reason }) => ({ colour: tone(health), subject: `${node} is ${health}`, reason: reasonInWords(reason) })),
    ...own.filter((one) => !one.isProblem),
  ];
}

export function Problems({ node }) {
  const { machines, status, ...listed } = useHealth(node);
  const error = listed.error ?? status.error;
  const isLate = listed.isLate || status.isLate;
  const isStale = isLate || Boolean(error && error.status !== 403); // then the style sheet leaves nothing green
  const found = lines(machines, status.answer).map(({ colour, subject, reason, step }) => html`<li class=${colour}>
    <strong>${subject}:</strong> <span>${prose(reason)}</span>${step && html`<small>${prose(step)}</small>`}
  </li>`);
  return html`<aside aria-label="Problems" class=${isStale && "stale"}>
    <${Problem} error=${error} retries />
    ${isLate && !error && html`<p class="notice warn">Waiting for ${node || gateway.name}. What you see may be outdated.</p>`}
    ${found.length > 0 && html`<div class="content problems">
      <ul>${found.slice(0, UNFOLDED)}</ul>
      ${found.length > UNFOLDED && html`<details><summary>${found.length - UNFOLDED} more</summary><ul>${found.slice(UNFOLDED)}</ul></details>`}
    </div>`}
  </aside>`;
}
