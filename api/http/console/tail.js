// The live messages of a topic or pattern. The stream is read with `fetch`, because an EventSource cannot send a token.
import { html, useLayoutEffect, useState } from "./vendor/htm-preact.js";
import { REFRESH_MS, failure, parse, request } from "./api.js";
import { payloadText } from "./payloads.js";
import { Table } from "./table.js";
import { Problem, number } from "./values.js";

const KEPT = 200;
const DRAW_MS = 100; // however many messages come

async function readEvents(response, take) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const lines = chunk.value.split("\n");
    lines[0] = rest + lines[0];
    rest = lines.pop();
    for (const line of lines) if (line.startsWith("data: ")) take(parse(line.slice("data: ".length)));
  }
}

// Reports the state of the tail to `draw` until `signal` ends it. A stream that breaks is opened again.
async function follow(topic, signal, draw) {
  const tail = { rows: [], count: 0, breaks: 0 };
  let timer;
  const change = (changes) => {
    Object.assign(tail, changes);
    timer ??= setTimeout(() => {
      timer = undefined;
      if (!signal.aborted) draw({ ...tail, rows: tail.rows.toReversed() });
    }, DRAW_MS);
  };
  const take = (event) => {
    // A loss between nodes may concern other topics, so it is not counted.
    if (event.method === "SLOW" && event.between_nodes) change({ hasGap: true });
    else if (event.method === "SLOW") change({ count: tail.count + event.dropped_messages });
    if (event.method === "ERROR") change({ error: failure(event.code, event.error) });
    if (event.method !== "PUBLISH") return;
    change({ count: tail.count + 1 });
    const at = event.retained ? "retained" : new Date().toISOString();
    if (tail.rows.push({ number: tail.count, at, topic: event.topic, payload: payloadText(event.args) }) > KEPT) tail.rows.shift();
  };
  const pattern = topic.split(".").some((level) => level === "*" || level === ">");
  while (!signal.aborted) {
    try {
      const response = await request("topics.subscribe", { topic, pattern, retained: true }, signal);
      change({ error: null, isLive: true });
      await readEvents(response, take);
    } catch (error) {
      change({ error });
      if (error.status < 500 && error.status !== 429) return;
    }
    change({ isLive: false, breaks: tail.breaks + (tail.isLive ? 1 : 0) });
    await new Promise((resume) => setTimeout(resume, REFRESH_MS));
  }
}

export function Tail() {
  const [topic, setTopic] = useState("");
  const [{ rows = [], count = 0, breaks, hasGap, isLive, error }, setTail] = useState({});
  useLayoutEffect(() => {
    if (!topic) return undefined;
    const ending = new AbortController();
    setTail({});
    follow(topic, ending.signal, setTail);
    return () => ending.abort();
  }, [topic]);
  const toggle = (event) => {
    event.preventDefault();
    setTopic(topic ? "" : event.target.elements.topic.value.trim());
  };
  return html`<section aria-label="Tail">
    <header>
      <h2>Tail ${topic && isLive && html`<span class="state good">live</span>`}</h2>
      <form class="actions" onSubmit=${toggle}>
        <input name="topic" aria-label="Topic or pattern" placeholder="Topic or pattern"
          required readonly=${Boolean(topic)} autocapitalize="off" />
        <button>${topic ? "Stop" : "Follow"}</button>
      </form>
    </header>
    <${Problem} error=${topic && error} retries />
    ${breaks > 0 && html`<p class="notice warn">The stream was interrupted. Messages of that time are neither shown nor counted.</p>`}
    ${hasGap && html`<p class="notice warn">Messages may have been lost between nodes. They are neither shown nor counted.</p>`}
    ${rows.length > 0 && html`<${Table} columns=${["number", "at", "topic", "payload"]} rows=${rows} />`}
    <footer><code>majula sub</code><span>${rows.length} shown, ${number(count - rows.length)} left out</span></footer>
  </section>`;
}
