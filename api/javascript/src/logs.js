// `follow` and `history` of a log: their requests, and the slots by which frames find their follower.
import { IS, WAIT_OPTIONS, checkName, checkOptions } from "./checks.js";
import {
  DeadlineExceeded, InvalidRequest, LimitReached, MajulaError, NoProvider, NotFound, PermissionDenied, messageOf,
  throwFromHere,
} from "./errors.js";
import { Follower } from "./follower.js";
import { FOLLOWED } from "./frames.js";
import { pack, unpack } from "./msgpack.js";
import { RAW, decodePayload } from "./payloads.js";
import { operationWriter } from "./requests.js";
import { LAST_ATTEMPT_MS, NO_STORE_HINT, STORE_TIMEOUT_MS, pauseUnlessClosed } from "./store.js";
import { NO_HEADERS, TOPIC_BYTES } from "./topics.js";
import { mayBeIgnored } from "./waiting.js";

/** @import * as api from "../types/index.js" */
/** @import { Requests } from "./requests.js" */
/** @import { Session } from "./session.js" */

/** @typedef {{ name: string, topic: string, slot: number }} FollowKey */
/** @typedef {api.Answer<"stores.history">["messages"][number]} LogEntry */

const MAX_FOLLOWS = 256; // of a session, and so the number of slots
const MAX_HISTORY_PAGE = 256;
const MAX_LOG_ATTEMPT_MS = 60_000; // a gateway gives one read 30 s, and it may wait for its turn before that
const LOG_PAUSE_FIRST_MS = 50;
const LOG_PAUSE_LIMIT_MS = 2000; // thousands of pages may wait for one store

/** @type {Record<string, import("./checks.js").Check>} */
const FOLLOW_OPTIONS = {
  last: ["a whole number from 0", (value) => value === 0 || IS.count[1](value)],
  after: ["a cursor or null", (value) => value === null || IS.text[1](value)], // as `sessionStorage.getItem` returns it
  onGap: IS.function,
  ...WAIT_OPTIONS,
  timeoutMs: [`${WAIT_OPTIONS.timeoutMs[0]}, or Infinity`, (value) => value === Infinity || WAIT_OPTIONS.timeoutMs[1](value)],
};
const HISTORY_OPTIONS = { before: FOLLOW_OPTIONS.after, limit: IS.count, ...WAIT_OPTIONS };

export class Logs {
  /** @type {{ refusal: MajulaError | undefined } | undefined} Once the client has drained or closed. */
  ending;
  #session;
  #requests;
  /** @type {Map<string, Follower>} Those that have a slot. */
  #followers = new Map();

  /**
   * @param {Session} session
   * @param {Requests} requests
   */
  constructor(session, requests) {
    this.#session = session;
    this.#requests = requests;
    session.receive(FOLLOWED, ([, name, topic, slot = 0], body) => {
      this.#followers.get(textOfKey({ name, topic, slot }))?.receive(unpack(body), body.length);
    });
    session.on("lost", (error) => {
      if (!session.isClosed) this.#followers.forEach((follower) => follower.connectionLost(error));
    });
    session.on("closed", (error, isRefused) => this.end(isRefused ? error : undefined));
  }

  /**
   * @param {string} name
   * @param {string} topic
   * @param {api.FollowOptions | undefined} options
   * @returns {ReturnType<api.Store["follow"]>}
   */
  follow(name, topic, options) {
    /** @type {Follower | undefined} */
    let follower;
    const start = async () => {
      const { timeoutMs = STORE_TIMEOUT_MS, ...checked } = checkOptions(options, FOLLOW_OPTIONS);
      checkName(topic, "a topic", TOPIC_BYTES);
      this.#session.checkNotClosed();
      follower = new Follower(this, name, topic, checked);
      return await follower.start(timeoutMs);
    };
    /** @type {Promise<api.Follower>} */
    const started = start().catch((error) => {
      if (this.ending || options?.signal?.aborted) mayBeIgnored(started); // the program has ended it
      return throwFromHere(error);
    });
    const iterate = () => {
      mayBeIgnored(started); // the loop throws its error
      return follower?.iterate() ?? { next: () => /** @type {Promise<never>} */ (started) };
    };
    return Object.assign(started, { [Symbol.asyncIterator]: iterate });
  }

  /**
   * @param {string} name
   * @param {string} topic
   * @param {api.HistoryOptions | undefined} options
   * @returns {Promise<api.LogHistory>}
   */
  async history(name, topic, options) {
    const { before, limit = 50, timeoutMs = STORE_TIMEOUT_MS, signal } = checkOptions(options, HISTORY_OPTIONS);
    checkName(topic, "a topic", TOPIC_BYTES);
    const found = { messages: /** @type {api.LogMessage[]} */ ([]), cursor: before ?? "", hasMore: true, gap: false };
    // Beyond a gap, the messages may be those of another log.
    while (found.hasMore && !found.gap && found.messages.length < limit) {
      const request = { name, topic, before: found.cursor, limit: Math.min(limit - found.messages.length, MAX_HISTORY_PAGE) };
      /** @type {api.Answer<"stores.history">} */
      const page = await this.ask("stores.history", request, { timeoutMs, signal });
      found.messages.unshift(...page.messages.map((entry) => this.decode(entry)));
      found.cursor = page.cursor;
      found.hasMore = page.has_more;
      found.gap = page.gap;
    }
    return found;
  }

  /** @param {MajulaError} [refusal] with which the node has ended the session. */
  end(refusal) {
    this.ending ??= { refusal };
    for (const follower of this.#followers.values()) follower.end(refusal);
  }

  // --- for followers

  /**
   * Takes the lowest free slot, because sessions with the same one share their frames at the gateway.
   *
   * @param {string} name
   * @param {string} topic
   * @param {Follower} follower
   */
  takeSlot(name, topic, follower) {
    if (this.#followers.size >= MAX_FOLLOWS) {
      throw new LimitReached(`a client has at most ${MAX_FOLLOWS} followers; close some, or use a pattern`, { limit: "follows" });
    }
    const key = { name, topic, slot: 0 };
    while (this.#followers.has(textOfKey(key))) key.slot += 1;
    this.#followers.set(textOfKey(key), follower);
    return key;
  }

  /**
   * Tells the gateway at once, so before the slot's next follower asks.
   *
   * @param {FollowKey} key
   */
  freeSlot(key) {
    this.#followers.delete(textOfKey(key));
    if (!this.#session.isWelcomed) return;
    const write = operationWriter(this.#session, "stores.unfollow", {});
    // It fails only if the follow is gone anyway: the connection is ending, or the node is too old.
    mayBeIgnored(this.#requests.sendNow({ write, body: pack(key) }, {}));
  }

  /**
   * Asks the gateway, and again while the store or the connection is away.
   *
   * @param {string} operation
   * @param {object} request
   * @param {api.WaitOptions & { timeoutMs: number }} limits
   * @param {{ onAnswer?: (answer: any) => void, onFailure?: (error: MajulaError) => void }} [listeners]
   */
  async ask(operation, request, { timeoutMs, signal }, { onAnswer, onFailure } = {}) {
    const session = this.#session;
    const deadline = performance.now() + timeoutMs;
    const outgoing = { write: operationWriter(session, operation, request), body: pack(request), onAnswer };
    let cause = ""; // the last attempt is cut short, so its error says little
    for (let attempt = 0; ; attempt++) {
      try {
        const attemptMs = Math.min(deadline - performance.now(), MAX_LOG_ATTEMPT_MS);
        return await this.#requests.send(outgoing, { timeoutMs: Math.max(1, attemptMs), signal });
      } catch (error) {
        if (signal?.aborted || !(error instanceof MajulaError)) throw error;
        if (error instanceof NotFound && error.detail.operation) {
          throw new NotFound(`the node ${session.nodeId} is too old for follow and history; upgrade it`, error.detail);
        }
        if (session.isClosed || isRefusalOfLog(error)) throwFromHere(error);
        const pauseMs = logPauseMs(attempt, error);
        if (performance.now() + pauseMs + LAST_ATTEMPT_MS >= deadline) {
          if (error instanceof NoProvider) error.message += NO_STORE_HINT;
          if (error instanceof DeadlineExceeded && cause) error.message += `; before that: ${cause}`;
          throwFromHere(error);
        }
        cause = error.message;
        onFailure?.(error);
        await pauseUnlessClosed(session, pauseMs, signal);
      }
    }
  }

  /**
   * A payload that cannot be decoded stays bytes, so that it neither hides its message nor blocks the later ones.
   *
   * @param {LogEntry} entry
   * @returns {api.LogMessage}
   */
  decode({ topic, data, encoding = RAW, headers, id = "", sequence, stored_at: storedAtS, cursor }) {
    let payload = data ?? null;
    try {
      if (data) payload = decodePayload(encoding, data);
    } catch (error) {
      const message = `the payload of message ${sequence} on ${topic} is passed on as bytes: ${messageOf(error)}`;
      this.#session.report(new InvalidRequest(message, { topic, sequence }));
    }
    return { topic, payload, headers: headers ?? NO_HEADERS, id, sequence, storedAt: new Date(storedAtS * 1000), cursor };
  }
}

/** @param {FollowKey} key */
function textOfKey({ name, topic, slot }) {
  return `${name} ${slot} ${topic}`;
}

/** @param {MajulaError} error */
function isRefusalOfLog(error) {
  if (error.detail.is_sent === false) return false; // this client's own queue of requests is full, and will drain
  if (error.detail.retry_after_s) return false; // the limit of a rate
  return [InvalidRequest, PermissionDenied, LimitReached].some((Kind) => error instanceof Kind);
}

/**
 * @param {number} attempt from 0.
 * @param {MajulaError} error
 */
function logPauseMs(attempt, error) {
  const pauseMs = Math.min(LOG_PAUSE_LIMIT_MS, LOG_PAUSE_FIRST_MS * 2 ** attempt) * (0.5 + Math.random() / 2);
  return Math.max(pauseMs, (error.detail.retry_after_s ?? 0) * 1000);
}
