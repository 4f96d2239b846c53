// Values and errors as people read them. The API has units in its names, so the name of a field says how it is shown.
import { html, useErrorBoundary, useRef, useState } from "./vendor/htm-preact.js";

const NOTHING = "–";
export const ABOVE = "see above"; // in place of the text of a finding
const GOOD = new Set("serving healthy running up listening active reachable done on_duty leader valid".split(" "));
const BAD = new Set("degraded quarantined down refused failed unreachable stopped expired unobtainable".split(" "));
const WARN = new Set("starting waiting recovering draining stopping dialing slow stalled busy silent expiring pending with_error".split(" "));
const TROUBLE = /^(error|problem|missing|faults|held_back|dropped_.*)$/;
const TIMES = /^(at|since|started|created|stored|due|last_used|.*expires)$/;
const UNIT = /^is_|_bytes_per_s$|(?<!_per)_(s|ms|bytes)$/g;

export const number = new Intl.NumberFormat("en", { maximumFractionDigits: 1 }).format;
const localTime = new Intl.DateTimeFormat("sv", { dateStyle: "short", timeStyle: "medium" }).format; // as ISO 8601

export function bytes(count) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, count)) / 10));
  return `${number(Math.round(count) / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

export function duration(seconds, round = Number) {
  const [size, unit] = [[86400, "d"], [3600, "h"], [60, "min"]].find(([least]) => seconds >= least) ?? [1, "s"];
  return `${number(round(seconds / size))} ${unit}`;
}

export function heading(name) {
  const words = name.replace(UNIT, "").replace(/_per_s$/, "/s").replaceAll("_", " ")
    .replace(/\b(rtt|cpu|pid|tls|url)/, (word) => word.toUpperCase());
  return words.charAt(0).toUpperCase() + words.slice(1);
}

function figure(name, value) {
  if (value < 0) return NOTHING; // the API's "not known"
  if (name.endsWith("bytes_per_s")) return `${bytes(value)}/s`;
  if (name.endsWith("bytes")) return bytes(value);
  if (name.endsWith("_ms")) return `${value < 1 ? value.toFixed(2) : number(value)} ms`;
  if (/(?<!_per)_s$/.test(name)) return duration(value);
  if (name === "cpu" || name === "loss") return `${number(value * 100)} %`;
  return ["pid", "number", "sequence"].includes(name) ? String(value) : number(value);
}

export function isEmpty(value) {
  return value === undefined || value === null || value === "" || (typeof value === "object" && !Object.keys(value).length);
}

// A value of the configuration, exactly and with a line for each key or entry.
function setting(value) {
  if (JSON.isRawJSON?.(value)) return value.rawJSON;
  if (typeof value === "boolean") return value ? "yes" : "no";
  if (typeof value !== "object") return String(value);
  const lines = Object.entries(value).filter(([, one]) => !isEmpty(one)).map(([key, one]) => {
    const indented = setting(one).replaceAll("\n", "\n  ");
    return Array.isArray(value) ? `- ${indented}` : `${key}:${/^- |\n|^\w+: /.test(indented) ? "\n  " : " "}${indented}`;
  });
  return lines.join("\n");
}

export function text(name, value) {
  if (isEmpty(value)) return NOTHING;
  if (name === "old" || name === "new" || JSON.isRawJSON?.(value)) return setting(value);
  if (typeof value === "number") return figure(name, value);
  if (typeof value === "boolean") return value ? "yes" : "no";
  if (Array.isArray(value)) {
    const parts = value.map((one) => text(name, one));
    return parts.join(name === "path" ? " → " : parts.some((part) => part.includes(" ")) ? "\n" : ", ");
  }
  if (typeof value === "object") {
    return Object.entries(value).filter(([, one]) => !isEmpty(one))
      .map(([key, one]) => `${key.replace(UNIT, "")}: ${text(key, one)}`).join(" · ");
  }
  return TIMES.test(name) && /^\d{4}-.*T/.test(value) && Date.parse(value) ? localTime(new Date(value)) : value;
}

export function tone(state) {
  return GOOD.has(state) ? "good" : BAD.has(state) ? "bad" : WARN.has(state) ? "warn" : "faint";
}

// Anything but a web address that can be opened stays text.
export function link(url) {
  return /^https?:\/\/[^\s*]+$/.test(url) ? html`<a href=${url} target="_blank" rel="noopener noreferrer">${url}</a>` : url;
}

export function shown(name, value) {
  if (!value || isEmpty(value)) return html`<span class="faint">${text(name, value)}</span>`;
  if (name === "effect" && value === "pending") return html`<span class="state warn">not confirmed yet</span>`;
  if (name === "effect") return value === "restart" ? html`<span class="state warn">after a restart</span>` : "at once";
  if (name === "state" || name === "health") return html`<span class="state ${tone(value)}">${text(name, value).replaceAll("_", " ")}</span>`;
  if (name === "urls") return value.map((url) => html`<div>${link(url)}</div>`);
  return TROUBLE.test(name) ? html`<span class="bad">${prose(text(name, value))}</span>` : text(name, value);
}

export function facts(values) {
  return html`<dl class="facts">
    ${Object.entries(values).map(([name, value]) => html`<div><dt>${heading(name)}</dt><dd>${shown(name, value)}</dd></div>`)}
  </dl>`;
}

// Text to take elsewhere. A page that came by plain HTTP from another machine has no clipboard; there the text gets selected.
export function Copy({ value }) {
  const [label, setLabel] = useState("Copy");
  const place = useRef();
  const select = () => {
    getSelection().selectAllChildren(place.current);
    setLabel("Selected");
  };
  const copy = () => navigator.clipboard?.writeText(value).then(() => setLabel("Copied"), select) ?? select();
  return html`<div class="copy"><pre ref=${place}>${value}</pre><button type="button" onClick=${copy}>${label}</button></div>`;
}

// A sentence of the API document, with `code` in backticks.
export function prose(sentence = "") {
  return sentence.split("`").map((part, at) => (at % 2 ? html`<code>${part}</code>` : part));
}

export function Problem({ error, retries }) {
  if (!error) return null;
  const isAway = retries && error.away;
  return html`<p role="alert" class="notice ${isAway ? "warn away" : "bad"}">
    ${isAway && html`<strong>Node ${error.away} does not answer. </strong>The console keeps trying.<br />`}
    <code>${typeof error.code === "string" ? error.code : error.name}</code> ${error.message}
    ${error.scope && html`<br />Missing scope: <code>${error.scope}</code>`}
  </p>`;
}

// An answer of an unexpected shape takes down one part of the page only.
export function Boundary({ children }) {
  const [error, reset] = useErrorBoundary();
  if (!error) return children;
  return html`<p role="alert" class="notice bad">
    This part cannot be shown; the node may be of another version (${error.message}). <button onClick=${reset}>Try again</button>
  </p>`;
}
