// The stores of the answering node and of other machines, and below them the messages of one. Reading them takes none.
import { html, useLayoutEffect, useRef, useState } from "./vendor/htm-preact.js";
import { deleteJob, purgeStore, retryAll, retryLetter } from "./actions.js";
import { ask, gateway, useAnswer, useMachines } from "./api.js";
import { STORES, deadLetters, hidden, useOffers, warningsOf } from "./offers.js";
import { Pages, Panel, Table } from "./table.js";
import { payloadText } from "./tail.js";
import { Problem, number, prose } from "./values.js";

const PAGE = 25;
const PAGE_MACHINES = 25; // each of them is asked for its stores
const SHOWN_CHARACTERS = 200;
const SHOW = { label: "Messages" };
const SELECTIONS = [["", "All jobs"], ["running", "Running jobs"], ["failing", "Failing jobs"]];
const COLUMNS = "sequence stored state failures due from topic id consumer attempts worker last_error payload".split(" ");
const ROW_ACTIONS = [SHOW, retryAll, purgeStore];

const time = (seconds) => (seconds ? new Date(seconds * 1000).toISOString() : "");

function rowOf(store, { sequence, stored_at, state, failures, due_at, source_node, topic, id, payload, data, headers }) {
  const letter = store.endsWith("-dead") && headers?.["Majula-Consumer"] && {
    id: headers["Majula-Id"], consumer: headers["Majula-Consumer"], attempts: headers["Majula-Attempts"],
    worker: headers["Majula-Worker"], last_error: headers["Majula-Error"],
  };
  const omitted = (payload ?? data ?? null) === null && headers?.["Majula-Omitted"];
  const text = payloadText(omitted ? `(${omitted} bytes, too large to show)` : typeof data === "string" ? { base64: data } : payload ?? null, SHOWN_CHARACTERS);
  const progress = { state: letter && state === "waiting" ? "" : state, failures, due: time(due_at) }; // a dead letter waits for no worker
  return { store, sequence, stored: time(stored_at), ...progress, from: source_node, topic, id, ownId: id, payload: text, ...letter };
}

// Large messages make a page shorter, so only another request tells whether there are more.
async function readPage(node, store, start, only) {
  const peek = async (from, limit) => (
    await ask("rpc.call", { function: `@store.${store}.fetch`, node, arguments: { peek: true, start: from, limit, ...(only && { only }) } })
  ).result.messages;
  const found = await peek(start, PAGE);
  const [following] = found.length ? await peek(found.at(-1).sequence + 1, 1) : [];
  return { rows: found.map((message) => ({ node, ...rowOf(store, message) })), following: following?.sequence };
}

// Why calls of this gateway cannot reach a store of another machine; empty: they can.
function obstacle(node, line, ownStores = []) {
  if (!node || node === gateway.name || !line) return "";
  const isHidden = ownStores.some(({ name, local }) => local && name === line.name);
  const cause = line.local ? `This store is local to ${node}` : isHidden && `${gateway.name} has a local store of the same name`;
  return cause ? `${cause}, so its messages cannot be read here. Open the console of ${node}, or run \`majula store peek ${line.name}\` there.` : "";
}

function Messages({ node, store, act }) {
  const [starts, setStarts] = useState([1]); // of this page, and of those before it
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
  const hasStates = line?.kind === "queue" && line.engine === "sqlite";
  // A job can fail, become due or begin again while all counts stay the same.
  const mayChange = hasStates && (line.consumers.some(({ unsettled }) => unsettled) || rows.some(({ state }) => state && state !== "waiting"));
  useLayoutEffect(() => {
    let isWanted = mayRead && !isDenied;
    const show = (read) => isWanted && setPage({ ...read, isRead: true });
    if (isWanted) readPage(node, store, starts.at(-1), only).then(show, (failed) => show({ error: failed }));
    return () => { isWanted = false; };
  }, [starts, mayRead, line?.messages, line?.last_sequence, line?.delayed, (error || mayChange) && answer]);
  const section = useRef();
  useLayoutEffect(() => { section.current.scrollIntoView({ block: "nearest" }); }, [isRead]); // it stands below two lists
  const columns = COLUMNS.filter((name) => rows.some((row) => row[name]));
  const rowActions = [isDead && retryLetter, line?.kind === "queue" && deleteJob].filter(Boolean);
  const select = ({ target }) => {
    setOnly(target.value);
    setStarts([1]);
  };
  const isNotAdmitted = error?.code === "no_provider" && line && !line.problem && node && node !== gateway.name;
  const warning = unreadable || (isDenied && `You may not read these messages. That needs the right \`call:@store.${store}.fetch\`.`)
    || (isNotAdmitted && `${gateway.name} does not use this store. Its \`mesh.remote_policy\` must allow ${node} \`register:@store.${store}.fetch\`.`);
  return html`<section ref=${section} aria-label="Messages" class="messages ${listed.error ? "stale" : ""}" aria-busy=${!isRead && !listed.error}>
    <header><h2 title="majula store peek">
      ${isDead ? "Dead letters in" : "Messages of"} ${store}${node && ` at ${node}`} <small>${line && number(line.messages)}</small>
    </h2>
      ${hasStates && !isDead && !unreadable && html`<select aria-label="Jobs to show" value=${only} onChange=${select}>
        ${SELECTIONS.map(([value, label]) => html`<option value=${value}>${label}</option>`)}
      </select>`}
    </header>
    ${warning && html`<p class="notice warn">${prose(warning)}</p>`}
    <${Problem} error=${listed.error ?? error} />
    <div class="content">
      ${rows.length > 0 && html`<${Table} columns=${columns} rows=${rows} rowActions=${rowActions.length ? rowActions : undefined} act=${act} />`}
      ${!rows.length && !error && !listed.error && !unreadable && html`<p class="empty">${isRead ? "None." : "Reading …"}</p>`}
    </div>
    ${(following || starts.length > 1) && html`<footer>
      <button disabled=${starts.length < 2} onClick=${() => setStarts(starts.slice(0, -1))}>Previous</button>
      <button disabled=${!following || following === starts.at(-1)} onClick=${() => setStarts([...starts, following])}>Next</button>
    </footer>`}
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
