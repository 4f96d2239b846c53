// The panel of the stores, and below it the messages of one. Reading them takes none.
import { html, useLayoutEffect, useState } from "./vendor/htm-preact.js";
import { purgeStore, retryAll, retryLetter } from "./actions.js";
import { ask, useAnswer } from "./api.js";
import { Panel, Table } from "./table.js";
import { payloadText } from "./tail.js";
import { Problem, number } from "./values.js";

const PAGE = 25;
const SHOWN_CHARACTERS = 200;
const SHOW = { label: "Messages" };

const time = (seconds) => (seconds ? new Date(seconds * 1000).toISOString() : "");

function rowOf(store, { sequence, stored_at, due_at, source_node, topic, id, payload, data, headers }) {
  const letter = store.endsWith("-dead") && headers?.["Majula-Consumer"] && {
    id: headers["Majula-Id"], consumer: headers["Majula-Consumer"], attempts: headers["Majula-Attempts"], last_error: headers["Majula-Error"],
  };
  const omitted = (payload ?? data ?? null) === null && headers?.["Majula-Omitted"];
  const text = payloadText(omitted ? `(${omitted} bytes, too large to show)` : typeof data === "string" ? { base64: data } : payload ?? null, SHOWN_CHARACTERS);
  return { store, sequence, stored: time(stored_at), due: time(due_at), from: source_node, topic, id, payload: text, ...letter };
}

// Large messages make a page shorter, so only another request tells whether there are more.
async function readPage(node, store, start) {
  const peek = async (from, limit) => (
    await ask("rpc.call", { function: `@store.${store}.fetch`, node, arguments: { peek: true, start: from, limit } })
  ).result.messages;
  const found = await peek(start, PAGE);
  const [following] = found.length ? await peek(found.at(-1).sequence + 1, 1) : [];
  return { rows: found.map((message) => rowOf(store, message)), following: following?.sequence };
}

function Messages({ node, store, act }) {
  const [starts, setStarts] = useState([1]); // of this page, and of those before it
  const [{ rows = [], following, error, isRead }, setPage] = useState({});
  const { answer } = useAnswer("stores.list", { node });
  const line = answer?.stores.find(({ name }) => name === store);
  const isDenied = error?.status === 403;
  useLayoutEffect(() => {
    let isWanted = Boolean(answer) && !isDenied;
    const show = (page) => isWanted && setPage({ ...page, isRead: true });
    if (isWanted) readPage(node, store, starts.at(-1)).then(show, (failed) => show({ error: failed }));
    return () => { isWanted = false; };
  }, [starts, line?.messages, line?.last_sequence, line?.delayed, error && answer]);
  const columns = "sequence stored due from topic id consumer attempts last_error payload".split(" ").filter((name) => rows.some((row) => row[name]));
  const isDead = store.endsWith("-dead");
  return html`<section aria-label="Messages" class="messages" aria-busy=${!isRead}>
    <header><h2 title="majula store peek">${isDead ? "Dead letters in" : "Messages of"} ${store} <small>${line && number(line.messages)}</small></h2></header>
    ${isDenied && html`<p class="notice warn">You may not read these messages. That needs the right to fetch them.</p>`}
    <${Problem} error=${error} />
    <div class="content">
      ${rows.length > 0 && html`<${Table} columns=${columns} rows=${rows} rowActions=${isDead ? [retryLetter] : undefined} act=${act} />`}
      ${!rows.length && !error && html`<p class="empty">${isRead ? "None." : "Reading …"}</p>`}
    </div>
    ${(following || starts.length > 1) && html`<footer>
      <button disabled=${starts.length < 2} onClick=${() => setStarts(starts.slice(0, -1))}>Previous</button>
      <button disabled=${!following || following === starts.at(-1)} onClick=${() => setStarts([...starts, following])}>Next</button>
    </footer>`}
  </section>`;
}

export function Stores({ node, act, ...panel }) {
  const [store, choose] = useState("");
  return html`
    <${Panel} ...${panel} node=${node} rowActions=${[SHOW, retryAll, purgeStore]} act=${(one) => (one.action === SHOW ? choose(one.row.name) : act(one))} />
    ${store && html`<${Messages} key=${store} node=${node} store=${store} act=${act} />`}`;
}
