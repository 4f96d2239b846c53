// The operations of /majula/openapi.json, requests to them, and the repetition of those that a view shows.
import { useLayoutEffect, useState } from "./vendor/htm-preact.js";

export const REFRESH_MS = 2000;
export const TOKEN_KEY = "majula.token"; // the documentation page reads it too
const READ_MS = 12000; // a gateway gives up on an operation after 10 s, and says why
const LATE_MS = 5000; // two refreshes were missed

// The role that answers, for the operations of views that a node without it refuses.
const OPTIONAL_ROLES = { "cluster.identity": "identity", "nats.show": "nats" };

// What is known of the gateway that served the page. `app.js` sets `name` and `onUnauthorized`.
export const gateway = { name: location.host, document: null, onUnauthorized() {} };

const operations = new Map();
const readers = new Set();
const underWay = new Map();

export function failure(code, message, more = {}) {
  return Object.assign(new Error(message), { code }, more);
}

// Keeps whole numbers beyond 2^53 exact, in browsers that can. That is slow, so the digits of a fraction must not ask for it.
export function parse(text) {
  if (!JSON.rawJSON || !/(?<![\d.])\d{16}/.test(text)) return JSON.parse(text);
  const isLarge = (value) => Number.isInteger(value) && !Number.isSafeInteger(value);
  return JSON.parse(text, (key, value, { source }) => (isLarge(value) ? JSON.rawJSON(source) : value));
}

// A schema without its reference; of alternatives the first that is not null.
export function resolve(schema = {}) {
  const { $ref, anyOf, ...rest } = schema;
  if ($ref) return { ...gateway.document.components.schemas[$ref.split("/").pop()], ...rest };
  if (anyOf && !rest.type) return { ...resolve(anyOf.find((one) => one.type !== "null")), ...rest };
  return rest;
}

function describe(path, method, declared) {
  const schemaOf = (part) => resolve(part?.content?.["application/json"]?.schema);
  const body = schemaOf(declared.requestBody);
  const inBody = Object.entries(body.properties ?? {}).map(([name, schema]) => (
    { name, schema, in: "body", required: body.required?.includes(name), description: schema.description }
  ));
  const fields = [...(declared.parameters ?? []), ...inBody];
  return {
    path,
    fields,
    method: method.toUpperCase(),
    summary: declared.summary,
    command: declared["x-command"],
    answer: schemaOf(declared.responses[200]),
    takes: (name) => fields.some((field) => field.name === name),
  };
}

export async function readDocument() {
  gateway.document = await (await send("/majula/openapi.json", { signal: AbortSignal.timeout(READ_MS) })).json();
  operations.clear();
  for (const [path, methods] of Object.entries(gateway.document.paths)) {
    for (const [method, declared] of Object.entries(methods)) operations.set(declared.operationId, describe(path, method, declared));
  }
}

export function operation(name) {
  if (!operations.has(name)) throw failure("unsupported", `this node has no operation ${name}`);
  return operations.get(name);
}

async function send(url, options, node) {
  const token = sessionStorage.getItem(TOKEN_KEY);
  const headers = { ...(token && { Authorization: `Bearer ${token}` }), ...(options.body && { "Content-Type": "application/json" }) };
  // Over plain HTTP, Referer is all that proves the site of a GET.
  const response = await fetch(url, { ...options, headers, referrerPolicy: "same-origin" }).catch(() => {
    throw failure("unavailable", "the gateway does not answer", { away: gateway.name });
  });
  if (response.ok) return response;
  const { status } = response;
  const said = await response.json().catch(() => ({})); // a proxy answers with a page of its own
  const isAway = said.code === "no_such_node" || (status > 501 && (node || !said.code));
  const away = isAway && (node || gateway.name);
  const scope = status === 403 ? said.detail?.scope : undefined; // other errors name a malformed one
  const error = failure(said.code ?? `HTTP ${status}`, said.error ?? response.statusText, { status, away, scope, detail: said.detail });
  if (status === 401 && token === sessionStorage.getItem(TOKEN_KEY)) gateway.onUnauthorized(error);
  throw error;
}

// Puts each value where the operation declares it, and leaves out the others. Returns the response.
export async function request(name, values, signal) {
  let { path, method, fields } = operation(name);
  const query = new URLSearchParams();
  let body;
  for (const field of fields) {
    const value = values[field.name];
    if (value === undefined) continue;
    if (field.in === "body") body = { ...body, [field.name]: value };
    else if (field.in === "query" && value !== "") query.set(field.name, value);
    else if (field.in === "path") {
      // A browser resolves these two, also if they are escaped, and would ask another path.
      if (value === "." || value === "..") throw failure("invalid_request", `a browser cannot name "${value}"; use the command`);
      path = path.replace(`{${field.name}}`, encodeURIComponent(value));
    }
  }
  return send(query.size ? `${path}?${query}` : path, { method, signal, body: JSON.stringify(body) }, values.node);
}

export async function ask(name, values, signal) {
  const response = await request(name, values, signal);
  return response.status === 204 ? {} : parse(await response.text());
}

// A node counts each refusal as an error, so it is not asked about a role that its status lacks.
async function askIfServed(name, values) {
  const role = OPTIONAL_ROLES[name];
  const status = role && await askShared("status.show", { node: values.node }).catch(() => null); // a token may not allow it
  if (status?.state === "serving" && status.roles?.every((one) => one.role !== role)) throw failure("not_found", `this node has no ${role}`);
  return ask(name, values, AbortSignal.timeout(READ_MS));
}

// Equal requests share one, so that they do not pile up at a slow node.
function askShared(name, values) {
  const key = JSON.stringify([name, values]);
  if (!underWay.has(key)) underWay.set(key, askIfServed(name, values).finally(() => underWay.delete(key)));
  return underWay.get(key);
}

// Calls a reader now and at each refresh, until `key` changes. `makeReader` gets a function that says whether it is still wanted.
export function useRefresh(makeReader, key) {
  useLayoutEffect(() => {
    const read = makeReader(() => readers.has(read));
    readers.add(read);
    read();
    return () => readers.delete(read);
  }, [key]);
}

// `{answer, error, isLate}` of an operation, read again at each refresh. After an error the last answer stays.
export function useAnswer(name, values) {
  const [state, setState] = useState({});
  const key = JSON.stringify([name, values]);
  useRefresh((isWanted) => {
    let heardAt = Date.now(); // this clock also runs while the computer sleeps
    const hear = (change) => {
      heardAt = Date.now();
      if (isWanted()) setState(change);
    };
    return () => {
      if (Date.now() - heardAt > LATE_MS) setState((old) => ({ ...old, isLate: true }));
      return askShared(name, values).then((answer) => hear({ answer }), (error) => hear(({ answer }) => ({ answer, error })));
    };
  }, key);
  return state;
}

export const ALL_MACHINES = { all: true, measure: true }; // as `majula nodes --all`
export const useMachines = (node) => useAnswer("nodes.list", { node, ...ALL_MACHINES });

export async function refresh() {
  if (!document.hidden) await Promise.all([...readers].map((read) => read()));
}
