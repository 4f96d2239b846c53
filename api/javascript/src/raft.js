// `client.raft(group)`: the keys of one Raft group. ../types/raft.d.ts documents it.
import { IS, WAIT_OPTIONS, checkName, checkOptions, checkValue, rangeOf } from "./checks.js";
import {
  Compacted, Conflict, ConnectionLost, LimitReached, MajulaError, NotFound, NotNow, errorOfCode, throwFromHere,
} from "./errors.js";
import { Unproxied } from "./frameworks.js";
import { encodePayload } from "./payloads.js";
import { operationWriter } from "./requests.js";
import { randomId } from "./store.js";
import { leavable, onAbort, pause } from "./waiting.js";

/** @import * as api from "../types/index.js" */
/** @import { Requests } from "./requests.js" */
/** @import { Session } from "./session.js" */

const GROUP_MS = 10_000;
// How long one request waits for changes: at first, and at most. The time doubles while none come. A request that is lost
// unnoticed delays the watch by its wait, and each answer moves the watch on to the group's present revision.
const WATCH_FIRST_WAIT_S = 1;
const MAX_WATCH_WAIT_S = 10;
const WATCH_PAUSE_FIRST_MS = 50;
const WATCH_PAUSE_LIMIT_MS = 2000;

const OUTCOME_ENDINGS = {
  not_applied: "; the write was not applied",
  unknown: "; the outcome is unknown: the write may have been applied, or may still be",
};

/** @type {import("./checks.js").Check} */
const REVISION = ["a revision, or 0", (value) => Number.isSafeInteger(value) && value >= 0];
const READ_OPTIONS = { local: IS.boolean, ...WAIT_OPTIONS };
const DELETE_OPTIONS = { expected: REVISION, ...WAIT_OPTIONS };
const PUT_OPTIONS = { ttlMs: rangeOf(100, 1e12), ...DELETE_OPTIONS };
const WATCH_OPTIONS = { present: IS.boolean, after: REVISION, signal: IS.signal };

/** @typedef {{ changes: api.KeyChange[], at: number, origin: string }} Changes */

/** @implements {api.RaftGroup} */
export class RaftGroup extends Unproxied {
  #session;
  #requests;
  #watchesEnd;

  /**
   * @param {string} name
   * @param {Session} session
   * @param {Requests} requests
   * @param {AbortSignal} watchesEnd aborts when the client ends: with a ConnectionLost, unless the program has ended it.
   */
  constructor(name, session, requests, watchesEnd) {
    super();
    checkName(name, "the name of a group");
    this.name = name;
    this.#session = session;
    this.#requests = requests;
    this.#watchesEnd = watchesEnd;
  }

  /** @type {api.RaftGroup["get"]} */
  async get(key, options) {
    const { local, ...limits } = checkOptions(options, READ_OPTIONS);
    checkValue(key, "the key", IS.text);
    const found = await this.#ask("raft.get", { key, local }, limits);
    const { value, revision, at } = found;
    return { value, revision, at, ageMs: found.age_s * 1000, ttlMs: msOrNull(found.ttl_s), leftMs: msOrNull(found.left_s) };
  }

  /** @type {api.RaftGroup["put"]} */
  put(key, value, options) {
    return this.#write({ key, value }, options, PUT_OPTIONS);
  }

  /** @type {api.RaftGroup["delete"]} */
  delete(key, options) {
    return this.#write({ key, delete: true }, options, DELETE_OPTIONS);
  }

  /** @type {api.RaftGroup["scan"]} */
  async *scan(prefix = "", options = undefined) {
    const { local, ...limits } = checkOptions(options, READ_OPTIONS);
    checkValue(prefix, "the prefix", IS.text);
    for await (const page of this.#pages({ prefix, local }, true, limits)) {
      for (const line of page.keys) {
        if (limits.signal?.aborted) throw limits.signal.reason;
        yield line;
      }
    }
  }

  /** @type {api.RaftGroup["watch"]} */
  watch(prefix = "", options = undefined) {
    return leavable((ending) => this.#watch(prefix, options, ending));
  }

  /**
   * @param {string} prefix
   * @param {api.WatchOptions | undefined} options
   * @param {AbortController} ending
   */
  async *#watch(prefix, options, ending) {
    const { present = true, after, signal } = checkOptions(options, WATCH_OPTIONS);
    checkValue(prefix, "the prefix", IS.text);
    if (signal?.aborted) throw signal.reason;
    this.#session.checkNotClosed();
    if (this.#watchesEnd.aborted) return;
    const listeners = [signal, this.#watchesEnd].map((one) => one && onAbort(one, () => ending.abort(one.reason)));
    try {
      for await (const change of this.#follow(prefix, present, after, ending.signal)) {
        if (ending.signal.aborted) throw ending.signal.reason;
        yield change;
      }
    } catch (error) {
      if (signal?.aborted) throw signal.reason;
      if (!ending.signal.aborted) throw error;
      if (ending.signal.reason instanceof ConnectionLost) throw ending.signal.reason;
    } finally {
      for (const stopListening of listeners) stopListening?.();
    }
  }

  /**
   * @param {string} prefix
   * @param {boolean} present
   * @param {number | undefined} after
   * @param {AbortSignal} signal
   * @returns {AsyncGenerator<api.KeyChange, void, undefined>}
   */
  async *#follow(prefix, present, after, signal) {
    /** @type {Map<string, number>} The revisions of the keys that the program knows of. */
    const known = new Map();
    let at = after;
    let origin = "";
    let hasBegun = false;
    let failures = 0;
    let waitS = 0;
    for (;;) {
      /** @type {Changes} */
      let found;
      try {
        const request = { prefix, after: at, wait_s: waitS, origin };
        if (at === undefined) found = await this.#compare(prefix, known, origin, signal);
        else found = await this.#ask("raft.changes", request, { timeoutMs: waitS * 1000 + GROUP_MS, signal });
      } catch (error) {
        const isAway = error instanceof NotNow || error instanceof ConnectionLost || (hasBegun && error instanceof NotFound);
        if (signal.aborted) throw error;
        if (error instanceof Compacted && after === undefined) at = undefined;
        else if (isAway) await pause(watchPauseMs(failures++, error), signal);
        else throw error;
        continue;
      }
      const isShown = hasBegun || present || after !== undefined;
      at = found.at;
      origin = found.origin || origin;
      hasBegun = true;
      failures = 0;
      waitS = found.changes.length ? WATCH_FIRST_WAIT_S : Math.min(2 * waitS || WATCH_FIRST_WAIT_S, MAX_WATCH_WAIT_S);
      for (const change of found.changes) {
        if ((after !== undefined || noteChange(change, known)) && isShown) yield change;
      }
    }
  }

  /**
   * All present keys as changes, after the deletes of the known ones that are gone.
   *
   * @param {string} prefix
   * @param {Map<string, number>} known
   * @param {string} knownOrigin
   * @param {AbortSignal} signal
   * @returns {Promise<Changes>}
   */
  async #compare(prefix, known, knownOrigin, signal) {
    /** @type {Map<string, api.KeyChange>} */
    const lines = new Map();
    let first;
    for await (const page of this.#pages({ prefix }, false, { signal })) {
      first ??= page; // later changes may have missed it
      for (const line of page.keys) lines.set(line.key, { ...line, deleted: false });
    }
    const { at, origin } = first;
    /** @type {api.KeyChange[]} */
    const deletes = [];
    for (const [key, revision] of known) {
      const line = lines.get(key);
      if (!line) deletes.push({ key, value: null, revision: at, deleted: true });
      // A group that was founded anew gives the same revisions to other values. One that was restored has older values again.
      else if ((knownOrigin && origin !== knownOrigin) || line.revision < revision) known.set(key, 0);
    }
    return { changes: [...deletes, ...lines.values()], at, origin };
  }

  /**
   * @param {{ prefix: string, local?: boolean | undefined }} request
   * @param {boolean} isOneRevision
   * @param {api.WaitOptions} limits
   */
  async *#pages(request, isOneRevision, limits) {
    let at = 0;
    let after = "";
    for (;;) {
      const page = await this.#ask("raft.scan", { ...request, after, at }, limits);
      if (at && page.at !== at) throw new Compacted(`a member of an older version cannot go on with revision ${at}: scan again`);
      if (isOneRevision) at = page.at;
      if (page.more) after = page.keys.at(-1).key;
      yield page;
      if (!page.more) return;
    }
  }

  /**
   * @param {{ key: string, value?: unknown, delete?: boolean }} change
   * @param {api.PutOptions | undefined} options
   * @param {Record<string, import("./checks.js").Check>} known
   * @returns {Promise<api.Written>}
   */
  async #write(change, options, known) {
    const attempts = { sent: 0, lost: 0 };
    try {
      const { expected, ttlMs, ...limits } = checkOptions(options, known);
      checkValue(change.key, "the key", IS.text);
      const changes = [{ ...change, expected, ttl_s: ttlMs && ttlMs / 1000 }];
      return await this.#ask("raft.write", { changes, id: randomId() }, limits, attempts);
    } catch (error) {
      if (!(error instanceof MajulaError) || error === options?.signal?.reason) throw error;
      // A refusal by the group's log holds for all attempts, as they have one id. Any other speaks only of the last.
      const isConflict = error instanceof Conflict && "revision" in error.detail;
      const isFull = error instanceof LimitReached && error.detail.limit === "limit_bytes";
      const isRefused = error.detail.outcome === "not_applied" && !attempts.lost;
      throw withOutcome(error, !attempts.sent || isConflict || isFull || isRefused ? "not_applied" : "unknown");
    }
  }

  /**
   * Asks the group, and again if the connection breaks.
   *
   * @param {string} operation
   * @param {object} request
   * @param {api.WaitOptions} limits
   * @param {{ sent: number, lost: number }} attempts is counted up.
   */
  async #ask(operation, request, { timeoutMs = GROUP_MS, signal }, attempts = { sent: 0, lost: 0 }) {
    const session = this.#session;
    const deadline = performance.now() + timeoutMs;
    const { data } = encodePayload({ group: this.name, ...request }, session.limits.message_bytes, "the request");
    const writeFrame = operationWriter(session, operation, request);
    /** @type {import("./requests.js").Outgoing["write"]} */
    const write = (number, leftMs, body) => {
      attempts.sent += 1;
      writeFrame(number, leftMs, body);
    };
    const outgoing = { write, body: data, isLongPoll: operation === "raft.changes" };
    let loss;
    for (;;) {
      try {
        return await this.#requests.send(outgoing, { timeoutMs: deadline - performance.now(), signal });
      } catch (error) {
        if (signal?.aborted) throw error;
        if (attempts.sent === attempts.lost) throwFromHere(loss ?? error); // this attempt was not sent
        if (!(error instanceof ConnectionLost) || session.isClosed || performance.now() >= deadline) throwFromHere(error);
        attempts.lost += 1;
        loss = error;
      }
    }
  }
}

/** @param {number | null} seconds */
function msOrNull(seconds) {
  return typeof seconds === "number" ? Math.round(seconds * 1000) : null;
}

/**
 * @param {MajulaError} error
 * @param {keyof typeof OUTCOME_ENDINGS} outcome
 */
function withOutcome({ code, message, detail }, outcome) {
  const cause = Object.values(OUTCOME_ENDINGS).reduce((text, ending) => text.replace(ending, ""), message).replace(/\.$/, "");
  return errorOfCode(code, cause + OUTCOME_ENDINGS[outcome], { ...detail, outcome });
}

/**
 * @param {number} failures before this one.
 * @param {unknown} error
 */
function watchPauseMs(failures, error) {
  const pauseMs = Math.min(WATCH_PAUSE_LIMIT_MS, WATCH_PAUSE_FIRST_MS * 2 ** failures) * (0.5 + Math.random() / 2);
  return Math.max(pauseMs, error instanceof NotNow ? error.retryAfterMs : 0);
}

/**
 * Enters a change in the known revisions, and says whether it is news.
 *
 * @param {api.KeyChange} change
 * @param {Map<string, number>} known
 */
function noteChange({ key, revision, deleted }, known) {
  if (deleted) return known.delete(key);
  if (revision <= (known.get(key) ?? 0)) return false;
  known.set(key, revision);
  return true;
}
