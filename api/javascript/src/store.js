// `client.store(name)`: calls of a store's functions, repeated while the store is away. ../types/store.d.ts documents it.
import { randomNumber } from "./calls.js";
import { DAY_MS, IS, WAIT_OPTIONS, checkOptions, checkValue, rangeOf } from "./checks.js";
import {
  Cancelled, ConnectionLost, DeadlineExceeded, DiskFull, InvalidRequest, MajulaError, NoProvider, NotFound, NotNow,
  PermissionDenied, ProviderLost, Unavailable, throwFromHere,
} from "./errors.js";
import { Unproxied } from "./frameworks.js";
import { Packed, bytesOf, kindOf, pack } from "./msgpack.js";
import { Wait } from "./waiting.js";

/** @import * as api from "../types/index.js" */
/** @import { Calls } from "./calls.js" */
/** @import { Consumers } from "./consumer.js" */
/** @import { Logs } from "./logs.js" */
/** @import { Session } from "./session.js" */

export const STORE_TIMEOUT_MS = 15_000; // outlasts the restart of a store, and an election in JetStream
const STORE_PAUSE_FIRST_MS = 50;
const STORE_PAUSE_LIMIT_MS = 500;
export const LAST_ATTEMPT_MS = 250; // with less time, `deadline_exceeded` would hide why the earlier attempts failed
const DUPLICATES_MS = 120_000;
export const NO_STORE_HINT = "; `majula store list --node NODE` shows the stores of a node";

/** @type {import("./checks.js").Check} */
const STORE_NAME = ["1 to 64 letters, digits, _ and -", (value) => typeof value === "string" && /^[\w-]{1,64}$/.test(value)];

/** @type {import("./checks.js").Check} */
const JOB_HANDLER = [
  "a function, and no generator: nobody would run its body",
  (value) => typeof value === "function" && !kindOf(value).endsWith("GeneratorFunction"),
];

/** @type {Record<string, import("./checks.js").Check>} */
const APPEND_OPTIONS = {
  id: IS.text,
  headers: IS.headers,
  delayMs: rangeOf(0, 366 * DAY_MS),
  timeoutMs: [
    `more than 0 and at most ${DUPLICATES_MS}: a later attempt could store the message twice`,
    (value) => IS.timeout[1](value) && value <= DUPLICATES_MS,
  ],
  signal: IS.signal,
};

/** @type {Record<string, import("./checks.js").Check>} */
const CONSUME_OPTIONS = {
  concurrency: ["a whole number from 1 to 1000", (value) => IS.count[1](value) && value <= 1000],
  start: ['"first", "new" or a sequence number', (value) => value === "first" || value === "new" || IS.count[1](value)],
  type: [
    "a function that returns the checked payload, or a Standard Schema",
    (value) => typeof (value?.["~standard"]?.validate ?? value) === "function",
  ],
  backoffMs: rangeOf(0, DAY_MS),
  handlerTimeoutMs: rangeOf(1, 24 * DAY_MS), // no timer lasts 25 days
  ...WAIT_OPTIONS,
};

const DELETE_JOB_OPTIONS = { id: IS.text, node: IS.name, ...WAIT_OPTIONS };
const ERASE_MS = 70_000; // the gateway waits so long for a request that works through a whole store

/** @implements {api.Store} */
export class Store extends Unproxied {
  #session;
  #calls;
  #consumers;
  #logs;
  #client;

  /**
   * @param {string} name
   * @param {Session} session
   * @param {Calls} calls
   * @param {Consumers} consumers
   * @param {Logs} logs
   * @param {Pick<api.Client, "ask">} client
   */
  constructor(name, session, calls, consumers, logs, client) {
    super();
    checkValue(name, "the name of a store", STORE_NAME);
    this.name = name;
    this.#session = session;
    this.#calls = calls;
    this.#consumers = consumers;
    this.#logs = logs;
    this.#client = client;
  }

  /** @type {api.Store["append"]} */
  async append(topic, payload, options) {
    const { id, headers, delayMs, ...limits } = checkOptions(options, APPEND_OPTIONS);
    checkValue(topic, "the topic", IS.text);
    const bytes = bytesOf(payload);
    // Copies, because the program may change its values before a repetition.
    const message = {
      topic,
      ...(bytes ? { data: new Uint8Array(bytes) } : { payload: new Packed(pack(payload)) }),
      headers: headers && { ...headers },
      id: id || randomId(),
      delay_s: delayMs ? delayMs / 1000 : undefined,
    };
    try {
      return (await this.#call("append", { messages: [message] }, limits)).sequences[0];
    } catch (error) {
      if (error instanceof MajulaError && error !== limits.signal?.reason) error.detail.ids = [message.id];
      throw error;
    }
  }

  /**
   * @param {string} consumer
   * @param {api.MessageHandler} handler
   * @param {api.ConsumeOptions} [options]
   */
  async consume(consumer, handler, options) {
    checkValue(consumer, "the name of a consumer", STORE_NAME);
    checkValue(handler, "the handler", JOB_HANDLER);
    const numbering = { sent: 0, answered: 0 };
    /** @type {(verb: string, request: object, limits: api.WaitOptions) => Promise<any>} */
    const call = (verb, request, limits) => this.#call(verb, request, limits, verb === "fetch" ? numbering : undefined);
    const source = { consumer, worker: randomId(), call };
    return await this.#consumers.start(source, handler, checkOptions(options, CONSUME_OPTIONS));
  }

  /** @type {api.Store["delete"]} */
  async delete(sequence, options) {
    const { id, node = "", ...limits } = checkOptions(options, DELETE_JOB_OPTIONS);
    checkValue(sequence, "the sequence", IS.count);
    const request = { name: this.name, sequence, id };
    /** @param {string} at */
    const ask = (at) => this.#client.ask("stores.delete", request, { node: at, ...limits });
    return (await this.#askAtItsNode(ask, "delete one job", node, limits)).deleted;
  }

  /** @type {api.Store["erase"]} */
  async erase(what, options) {
    const { id, node = "", ...limits } = checkOptions(options, DELETE_JOB_OPTIONS);
    const isTopic = typeof what === "object" && what !== null;
    if (!isTopic) checkValue(what, "the sequence", IS.count);
    const chosen = isTopic ? checkOptions(what, { topic: IS.text }) : { sequence: what };
    const request = { name: this.name, ...chosen, id };
    const timeoutMs = limits.timeoutMs ?? ERASE_MS;
    /** @param {string} at */
    const ask = (at) => this.#client.ask("stores.erase", request, { ...limits, node: at, timeoutMs });
    return (await this.#askAtItsNode(ask, "erase messages", node, limits)).messages;
  }

  /**
   * Asks this node, and without one the client's own, and then the one that offers the store.
   *
   * @template T
   * @param {(node: string) => Promise<T>} ask
   * @param {string} action What an old node cannot do.
   * @param {string} node
   * @param {api.WaitOptions} limits
   * @returns {Promise<T>}
   */
  async #askAtItsNode(ask, action, node, limits) {
    try {
      return await ask(node);
    } catch (error) {
      if (!(error instanceof NotFound)) throw error;
      if ("operation" in error.detail) {
        throw new InvalidRequest(`the node ${node || "of this client"} is too old to ${action}; upgrade it`);
      }
      const provider = !node && await this.#findNode(limits);
      if (!provider) throw error;
      return await this.#askAtItsNode(ask, action, provider, limits);
    }
  }

  /**
   * A node that offers the store, unless this client may not see which.
   *
   * @param {api.WaitOptions} limits
   */
  async #findNode(limits) {
    try {
      const { services: [offer] } = await this.#client.ask("rpc.services", { function: `@store.${this.name}.append` }, limits);
      if (!offer) throw new NotFound(`no reachable node offers the store ${this.name}`);
      return offer.node;
    } catch (error) {
      if (error instanceof PermissionDenied) return undefined;
      throw error;
    }
  }

  /** @type {api.Store["follow"]} */
  follow(topic, options) {
    return this.#logs.follow(this.name, topic, options);
  }

  /** @type {api.Store["history"]} */
  history(topic, options) {
    return this.#logs.history(this.name, topic, options);
  }

  /** @param {api.WaitOptions} limits */
  async untilAnswering(limits) {
    await this.#call("fetch", { peek: true, limit: 1 }, limits);
  }

  /**
   * @param {string} verb
   * @param {object} request
   * @param {api.WaitOptions} options
   * @param {{ sent: number, answered: number }} [numbering] of a worker's fetches; the store takes back what a lost one had got.
   */
  async #call(verb, request, { timeoutMs = STORE_TIMEOUT_MS, signal }, numbering) {
    const deadline = performance.now() + timeoutMs;
    let mayHaveRun = false;
    let cause = ""; // the last attempt is cut short, so its error says little
    for (let attempt = 0; ; attempt++) {
      const wasClosed = this.#session.isClosed;
      try {
        const leftMs = Math.max(1, deadline - performance.now());
        const headers = numbering && { "majula-fetch": `${++numbering.sent} ${numbering.answered}` };
        const answer = await this.#calls.call(`@store.${this.name}.${verb}`, request, { timeoutMs: leftMs, signal, headers });
        if (numbering) numbering.answered = numbering.sent;
        return answer;
      } catch (error) {
        if (signal?.aborted || !(error instanceof MajulaError)) throw error;
        mayHaveRun ||= !wasClosed && leavesOutcomeOpen(error);
        const pauseMs = this.#session.isClosed ? Infinity : storePauseMs(attempt, error);
        if (performance.now() + pauseMs + LAST_ATTEMPT_MS >= deadline) {
          if (attempt) delete error.detail.is_sent; // it speaks of the last attempt only
          if (mayHaveRun) error.detail.outcome = "unknown";
          if (error instanceof NoProvider) error.message += NO_STORE_HINT;
          if (error instanceof DeadlineExceeded && cause) error.message += `; before that: ${cause}`;
          throwFromHere(error);
        }
        cause = error.message;
        await pauseUnlessClosed(this.#session, pauseMs, signal);
      }
    }
  }
}

/**
 * @param {Session} session
 * @param {number} ms
 * @param {AbortSignal | undefined} signal
 */
export async function pauseUnlessClosed(session, ms, signal) {
  /** @type {Wait<void>} */
  const wait = new Wait({ signal });
  const timer = setTimeout(() => wait.resolve(), ms);
  const stopListening = session.on("closed", () => wait.resolve());
  try {
    await wait.promise;
  } finally {
    clearTimeout(timer);
    stopListening();
  }
}

/** @param {MajulaError} error */
function leavesOutcomeOpen(error) {
  const kinds = [ProviderLost, ConnectionLost, DeadlineExceeded, Unavailable];
  return error.detail.is_sent !== false && kinds.some((Kind) => error instanceof Kind);
}

/**
 * Infinity: another attempt does not help.
 *
 * @param {number} attempt from 0.
 * @param {MajulaError} error
 */
function storePauseMs(attempt, error) {
  // A store that restarts has no provider for a moment. A deadline may be that of its engine, with time left here.
  const isTemporary = [NotNow, NoProvider, ProviderLost, ConnectionLost].some((Kind) => error instanceof Kind);
  if (!isTemporary || error instanceof DiskFull || error instanceof Cancelled) return Infinity;
  const pauseMs = Math.min(STORE_PAUSE_LIMIT_MS, STORE_PAUSE_FIRST_MS * 2 ** attempt) * (0.5 + Math.random() / 2);
  return Math.max(pauseMs, error instanceof NotNow ? error.retryAfterMs : 0);
}

/** Of a message, a worker or a write. */
export function randomId() {
  return `${randomNumber().toString(36)}_${randomNumber().toString(36)}`;
}
