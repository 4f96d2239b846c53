// The stores of the answering node and of other machines, and below them the messages of one. Reading them takes none.
import { html, useLayoutEffect, useRef, useState } from "./vendor/htm-preact.js";
import { deleteJob, purgeStore, retryAll, retryLetter } from "./actions.js";
import { ask, gateway, useAnswer, useMachines } from "./api.js";
import { STORES, deadLetters, hidden, useOffers, warningsOf } from "./offers.js";
import { payloadText, wholePayload } from "./payloads.js";
import { Pages, Panel, Table } from "./table.js";
import { Copy, Problem, facts, number, prose } from "./values.js";

const PAGE = 25;
const PAGE_MACHINES = 25; // each of them is asked for its stores
const SHOWN_CHARACTERS = 200;
const SHOW = { label: "Messages" };
const OPEN = { label: "Open" };
const ORDERS = [["newest", "Newest first"], ["oldest", "Oldest first"]];
const SELECTIONS = [["", "All jobs"], ["running", "Running jobs"], ["failing", "Failing jobs"]];
const FACTS = "stored state failures due from topic id consumer attempts worker".split(" ");
const COLUMNS = ["sequence", ...FACTS, "last_error", "payload"];
// The headers of a dead letter that have their own columns.
const LETTER = {
  "Majula-Id": "id", "Majula-Consumer": "consumer", "Majula-Attempts": "attempts", "Majula-Worker": "worker", "Majula-Error": "last_error",
};
const ROW_ACTIONS = [SHOW, retryAll, purgeStore];

const time = (seconds) => (seconds ? new Date(seconds * 1000).toISOString() : "");

function rowOf(store, { sequence, stored_at, state, failures, due_at, source_node, topic, id, payload, data, headers }) {
  const isLetter = store.endsWith("-dead") && Boolean(headers?.["Majula-Consumer"]);
  const letter = isLetter && Object.fromEntries(Object.entries(LETTER).map(([header, column]) => [column, headers[header]]));
  const otherHeaders = Object.entries(headers ?? {}).filter(([name]) => !(isLetter && Object.hasOwn(LETTER, name)));
  const omitted = (payload ?? data ?? null) === null && headers?.["Majula-Omitted"];
  const body = omitted ? `(${omitted} bytes, too large to show)` : typeof data === "string" ? { base64: data } : payload ?? null;
  const content = { payload: payloadText(body, SHOWN_CHARACTERS), body, headers: otherHeaders };
  const progress = { state: letter && state === "waiting" ? "" : state, failures, due: time(due_at) }; // a dead letter waits for no worker
  return { store, sequence, stored: time(stored_at), ...progress, from: source_node, topic, id, ownId: id, ...content, ...letter };
}

// Large messages make a page shorter, so only another request tells whether there are more.
async function readForward(peek, start) {
  const found = await peek(start, PAGE);
  const [following] = found.length ? await peek(found.at(-1).sequence + 1, 1) : [];
  return { found, following: following?.sequence };
}

// The highest sequence up to `end` that has a message, or 0. A peek only reads forward, so this bisects the hole of erased messages.
async function lastUpTo(peek, end) {
  let low = 0;
  let high = end;
  for (let probe = end; low < high; probe = Math.ceil((low + high) / 2)) {
    const [next] = await peek(probe, 1);
    if (next?.sequence <= high) low = next.sequence;
    else high = probe - 1;
  }
  return low;
}

// The page that ends at `end`, the newest message first.
async function readBackward(peek, end) {
  const [[first], last] = await Promise.all([peek(1, 1), lastUpTo(peek, end)]);
  let found = [];
  // Large messages cut an answer short before it has `last`. The next try then asks for as many as have fitted.
  for (let count = Math.min(PAGE, last); count > 0; count = Math.min(count - 1, found.length)) {
    found = await peek(last - count + 1, count);
    if (found.at(-1)?.sequence >= last) break;
  }
  found = found.filter(({ sequence }) => sequence <= last);
  const hasOlder = found[0]?.sequence > first?.sequence;
  return { found: found.toReversed(), following: hasOlder ? found[0].sequence - 1 : undefined };
}

async function readPage(node, store, read, place, only) {
  const peek = async (start, limit) => (
    await ask("rpc.call", { function: `@store.${store}.fetch`, node, arguments: { peek: true, start, limit, ...(only && { only }) } })
  ).result.messages;
  const { found, following } = await read(peek, place);
  return { rows: found.map((message) => ({ node, ...rowOf(store, message) })), following };
}

// All of one message. It keeps the row that was opened, so the page behind it may move on.
function WholeMessage({ row, onClose }) {
  const dialog = useRef();
  useLayoutEffect(() => dialog.current.showModal(), []);
  const { form, text } = wholePayload(row.body);
  return html`<dialog ref=${dialog} class="message" onClose=${onClose} aria-labelledby="message">
    <h2 id="message" tabindex="-1" autofocus>Message ${row.sequence} of ${row.store}</h2>
    ${facts(Object.fromEntries(FACTS.filter((name) => row[name]).map((name) => [name, row[name]])))}
    ${row.last_error && html`<h3>Last error</h3><pre class="bad">${row.last_error}</pre>`}
    ${row.failures > 0 && !row.last_error && html`<p class="faint">
      Its errors are in the log of its worker. The store keeps only the one that makes it a dead letter.
    </p>`}
    ${row.headers.length > 0 && html`<h3>Headers</h3><dl class="headers">
      ${row.headers.map(([name, value]) => html`<dt>${name}</dt><dd>${value}</dd>`)}
    </dl>`}
    <h3>Payload <small>${form}</small></h3>
    <${Copy} value=${text} />
    <footer><span /><button onClick=${() => dialog.current.close()}>Close</button></footer>
  </dialog>`;
}

// Why calls of this gateway cannot reach a store of another machine; empty: they can.
function obstacle(node, line, ownStores = []) {
  if (!node || node === gateway.name || !line) return "";
  const isHidden = ownStores.some(({ name, local }) => local && name === line.name);
  const cause = line.local ? `This store is local to ${node}` : isHidden && `${gateway.name} has a local store of the same name`;
  return cause ? `${cause}, so its messages cannot be read here. Open the console of ${node}, or run \`majula store peek ${line.name}\` there.` : "";
}

function Messages({ node, store, act }) {
  const [starts, setStarts] = useState([0]); // of this page, and of those before it; 0 is the oldest or the newest message
  const [order, setOrder] = useState("newest");
  const [opened, open] = useState(null);
  const [only, setOnly] = useState("");
  const [page, setPage] = useState({});
  const listed = useAnswer("stores.list", { node });
  const own = useAnswer("stores.list", { node: "" });
  const { answer } = listed;
  const line = answer?.stores.find(({ name }) => name === store);
  const unreadable = obstacle(node, line, own.answer?.stores);
  const { rows = [], following, error, isRead } = unreadable ? { isRead: true } : page;
  const isDenied = error?.status === 403;
  const mayRead = Boolean(answer && (own.answer || own.error)) && !unreadable;
  const isDead = store.endsWith("-dead");
  const isLog = line?.kind === "log";
  const isBackward = isLog && order === "newest";
  const hasStates = line?.kind === "queue" && line.engine === "sqlite";
  // A job can fail, become due or begin again while all counts stay the same.
  const mayChange = hasStates && (line.consumers.some(({ unsettled }) => unsettled) || rows.some(({ state }) => state && state !== "waiting"));
  useLayoutEffect(() => {
    let isWanted = mayRead && !isDenied;
    const show = (read) => isWanted && setPage({ ...read, isRead: true });
    const place = starts.at(-1) || (isBackward ? line.last_sequence : 1);
    if (isWanted) readPage(node, store, isBackward ? readBackward : readForward, place, only).then(show, (failed) => show({ error: failed }));
    return () => { isWanted = false; };
  }, [starts, mayRead, line?.messages, line?.last_sequence, line?.delayed, (error || mayChange) && answer]);
  const section = useRef();
  useLayoutEffect(() => { section.current.scrollIntoView({ block: "nearest" }); }, [isRead]); // it stands below two lists
  const columns = COLUMNS.filter((name) => rows.some((row) => row[name]));
  const rowActions = [OPEN, isDead && retryLetter, line?.kind === "queue" && deleteJob].filter(Boolean);
  const press = ({ action, row }) => (action === OPEN ? open(row) : act({ action, row }));
  const select = (label, options, value, set) => {
    const change = ({ target }) => {
      set(target.value);
      setStarts([0]);
      setPage({}); // until the new page has come, Next must not go on from the old one
    };
    return html`<select aria-label=${label} value=${value} onChange=${change}>
      ${options.map(([key, words]) => html`<option value=${key}>${words}</option>`)}
    </select>`;
  };
  const isNotAdmitted = error?.code === "no_provider" && line && !line.problem && node && node !== gateway.name;
  const warning = unreadable || (isDenied && `You may not read these messages. That needs the right \`call:@store.${store}.fetch\`.`)
    || (isNotAdmitted && `${gateway.name} does not use this store. Its \`mesh.remote_policy\` must allow ${node} \`register:@store.${store}.fetch\`.`);
  return html`<section ref=${section} aria-label="Messages" class="messages ${listed.error ? "stale" : ""}" aria-busy=${!isRead && !listed.error}>
    <header><h2 title="majula store peek">
      ${isDead ? "Dead letters in" : "Messages of"} ${store}${node && ` at ${node}`} <small>${line && number(line.messages)}</small>
    </h2>
      ${hasStates && !isDead && !unreadable && select("Jobs to show", SELECTIONS, only, setOnly)}
      ${isLog && !unreadable && select("Order", ORDERS, order, setOrder)}
    </header>
    ${warning && html`<p class="notice warn">${prose(warning)}</p>`}
    <${Problem} error=${listed.error ?? error} />
    <div class="content">
      ${rows.length > 0 && html`<${Table} columns=${columns} rows=${rows} rowActions=${rowActions} act=${press} />`}
      ${!rows.length && !error && !listed.error && !unreadable && html`<p class="empty">${isRead ? "None." : "Reading …"}</p>`}
    </div>
    ${(following || starts.length > 1) && html`<footer>
      <button disabled=${starts.length < 2} onClick=${() => setStarts(starts.slice(0, -1))}>Previous</button>
      <button disabled=${!following || following === starts.at(-1)} onClick=${() => setStarts([...starts, following])}>Next</button>
    </footer>`}
    ${opened && html`<${WholeMessage} row=${opened} onClose=${() => open(null)} />`}
  </section>`;
}

function otherRow(node, store) {
  const notes = deadLetters(store) ? ["dead letters"] : warningsOf(store).map(({ text }) => text);
  return { ...store, node, machine: node, problem: [store.problem, ...notes].filter(Boolean).join("; ") };
}

function OtherStores({ node, act }) {
  const [turnedTo, turn] = useState(0);
  const others = (useMachines(node).answer?.nodes ?? []).filter((one) => one.is_reachable && !one.is_self);
  const offset = turnedTo < others.length ? turnedTo : 0;
  const names = (machines) => [...new Set(machines.map((one) => one.node))];
  const asked = others.slice(offset, offset + PAGE_MACHINES);
  const found = [...useOffers(names(asked), false, names(asked.filter((one) => one.is_metered)), STORES)];
  const rows = found.flatMap(([name, { stores }]) => (stores.stores ?? []).map((store) => otherRow(name, store)));
  const failed = found.filter(([, { stores }]) => stores.error);
  if (!rows.length && !failed.length && others.length <= PAGE_MACHINES) return null;
  return html`<section aria-label="Stores of other machines">
    <header><h2 title="majula store list --node NODE">Stores of other machines <small>${number(rows.length)}</small></h2></header>
    <div class="content">
      ${rows.length > 0 && html`<${Table} columns=${"name machine local messages oldest_s problem".split(" ")}
        rows=${rows.toSorted((a, b) => Boolean(b.problem) - Boolean(a.problem))} rowActions=${ROW_ACTIONS} act=${act} />`}
      ${failed.map(([name, { stores }]) => html`<div class="empty">${hidden(`The stores of ${name}`, stores.error)}</div>`)}
    </div>
    <${Pages} offset=${offset} total=${others.length} size=${PAGE_MACHINES} onTurn=${turn} />
  </section>`;
}

export function Stores({ node, act, ...panel }) {
  const [chosen, choose] = useState(null);
  const press = ({ action, row }) => (action === SHOW ? choose({ node: row.node ?? node, store: row.name }) : act({ action, row }));
  return html`
    <${Panel} ...${panel} node=${node} rowActions=${ROW_ACTIONS} act=${press} />
    <${OtherStores} node=${node} act=${press} />
    ${chosen && html`<${Messages} key=${JSON.stringify(chosen)} ...${chosen} act=${act} />`}`;
}
