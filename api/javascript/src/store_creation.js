// `client.createStore`: adds an entry to the `stores` of a node's configuration, while other programs may do the same.
import { IS, WAIT_OPTIONS, checkOptions } from "./checks.js";
import { ConfigError, Conflict, InvalidRequest, Overloaded, PermissionDenied } from "./errors.js";
import { pause } from "./waiting.js";

/** @import * as api from "../types/index.js" */
/** @import { Check } from "./checks.js" */
/** @import { Store } from "./store.js" */

/** @typedef {Record<string, any>} StoreEntry */

const CREATE_MS = 30_000;
const CONFIG_BUSY_MS = 250;

/** @type {Check} */
const ANY_NUMBER = ["a number", Number.isFinite];

/** @type {Record<string, Check>} The node checks the values. */
const CREATE_OPTIONS = {
  kind: IS.text,
  engine: IS.text,
  maxBytes: ANY_NUMBER,
  maxAgeMs: ANY_NUMBER,
  ackMs: ANY_NUMBER,
  attempts: ANY_NUMBER,
  replicas: ANY_NUMBER,
  capture: ["an array of topics or patterns", Array.isArray],
  forward: IS.text,
  local: IS.boolean,
  node: IS.name,
  ...WAIT_OPTIONS,
};

/**
 * @param {api.Client} client
 * @param {Store} store
 * @param {api.CreateStoreOptions | undefined} options
 */
export async function createStore(client, store, options) {
  const { node: named, timeoutMs = CREATE_MS, signal, ...settings } = checkOptions(options, CREATE_OPTIONS);
  const node = named || client.nodeId; // after a reconnection, the client's own node may be another
  const entry = storeEntryOf(store.name, settings);
  const { local } = await addStoreEntry(client, entry, { node, timeoutMs, signal });
  if (local && node !== client.nodeId) return; // this client cannot reach it
  try {
    await store.untilAnswering({ timeoutMs, signal });
  } catch (error) {
    // If the client may not peek, or the node is too old for that, the first request waits for the store instead.
    if (!(error instanceof PermissionDenied || error instanceof InvalidRequest)) throw error;
  }
}

/**
 * @param {string} name
 * @param {api.CreateStoreOptions} settings
 * @returns {StoreEntry}
 */
function storeEntryOf(name, { maxBytes, maxAgeMs, ackMs, ...rest }) {
  const times = { max_age_s: maxAgeMs && maxAgeMs / 1000, ack_s: ackMs && ackMs / 1000 };
  const entry = { name, ...rest, max_bytes: maxBytes, ...times };
  return Object.fromEntries(Object.entries(entry).filter(([, value]) => value !== undefined));
}

/**
 * @param {api.Client} client
 * @param {StoreEntry} entry
 * @param {api.AskOptions} options
 */
async function checkNoOtherOffer(client, { name, engine, local }, { node, timeoutMs, signal }) {
  if (local) return;
  const asking = client.ask("rpc.services", { function: `@store.${name}.append` }, { timeoutMs, signal });
  const { services } = await asking.catch((error) => {
    if (error instanceof PermissionDenied) return { services: [] };
    throw error;
  });
  const shared = services.filter((offer) => !offer.note?.endsWith(", local"));
  const other = shared.find((offer) => offer.node !== node && !(engine === "nats" && offer.note?.endsWith("nats")));
  if (!other) return;
  const step = `use \`client.store\`, or give { node: "${other.node}" }`;
  throw new Conflict(`the node ${other.node} offers the store ${name} already, and a second one would stop both: ${step}`);
}

/**
 * Begins again if another change comes between, or too many wait. Returns the entry that the node has then.
 *
 * @param {api.Client} client
 * @param {StoreEntry} entry
 * @param {api.AskOptions & { timeoutMs: number }} options
 */
async function addStoreEntry(client, entry, options) {
  const deadline = performance.now() + options.timeoutMs;
  for (;;) {
    try {
      const { document, revision } = await client.ask("config.show", {}, options);
      const entries = /** @type {StoreEntry[]} */ (document.stores ?? []);
      const present = entries.find(({ name }) => name === entry.name);
      await checkNoOtherOffer(client, present ?? entry, options);
      if (present) {
        checkSameSettings({ local: false, ...present }, entry);
        return present;
      }
      const { local, ...rest } = entry;
      const added = local ? entry : rest; // an older node does not know `local`
      // A mapping leaves the other entries as they are written. The node recognizes a new one by its `kind`.
      const stores = entries.length ? { [entry.name]: { ...added, kind: entry.kind ?? "queue" } } : [added];
      await client.ask("config.change", { change: { stores }, revision }, options);
      return entry;
    } catch (error) {
      // The node may have refused the entry for an offer that has come meanwhile.
      if (error instanceof ConfigError) await checkNoOtherOffer(client, entry, options);
      if (performance.now() >= deadline) throw error;
      if (error instanceof Overloaded) await pause(CONFIG_BUSY_MS, options.signal);
      else if (!(error instanceof Conflict && "revision" in error.detail)) throw error;
    }
  }
}

/**
 * @param {StoreEntry} present with the node's defaults.
 * @param {StoreEntry} entry
 */
function checkSameSettings(present, entry) {
  const differences = Object.entries({ kind: "queue", ...entry })
    .map(([key, value]) => ({ key, found: JSON.stringify(present[key]), wanted: JSON.stringify(value) }))
    .filter(({ found, wanted }) => found !== wanted)
    .map(({ key, found, wanted }) => `${key} is ${found}, not ${wanted}`);
  if (!differences.length) return;
  const step = "`majula config apply` changes them";
  throw new Conflict(`the store ${entry.name} exists with other settings (${differences.join("; ")}); ${step}`);
}
