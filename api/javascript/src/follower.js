// One follower of a log: its buffer and its cursors. ../types/store.d.ts documents it.
//
//     asking -> receiving       at the REPLY; back when the connection is lost, or the store while it searches for `last`
//     either -> paused          when the buffer is full, or a gap has ended the loop
//     paused -> asking          when a loop finds the buffer empty
//
// A paused follower has no slot, and neither the gateway nor the client knows of it.
import { Compacted, ConnectionLost, Unavailable, errorOfCode } from "./errors.js";
import { Change, Wait, onAbort } from "./waiting.js";

/** @import * as api from "../types/index.js" */
/** @import { FollowKey, LogEntry, Logs } from "./logs.js" */

/**
 * @typedef {object} FollowedBatch
 * @property {LogEntry[]} messages
 * @property {string} [cursor]
 * @property {boolean} [gap]
 * @property {string} [problem]
 * @property {{ code: string, message: string, detail?: Record<string, any> }} [error]
 */

const MAX_FOLLOWED_MESSAGES = 4096;
const MAX_FOLLOWED_BYTES = 16 << 20;

export class Follower {
  /** The place after what the program has got. */
  cursor;
  problem = "";
  #logs;
  #name;
  #topic;
  #options;
  /** @type {"asking" | "receiving" | "paused" | "ended"} */
  #phase = "paused";
  /** @type {FollowKey | undefined} */
  #key;
  /** @type {AbortController | undefined} */
  #asking;
  /** The place after the buffer. */
  #receivedCursor;
  /** @type {{ entry?: LogEntry, cursor: string, bytes: number }[]} An item without an entry is a gap. */
  #buffer = [];
  #bufferedBytes = 0;
  #changed = new Change();
  /** @type {Wait<void>} */
  #started;
  #startTimeoutMs = Infinity;
  /** @type {number | undefined} Set by the first outage during the search for `last`. */
  #searchDeadline;
  /** @type {unknown} */
  #error;
  #stopListening;

  /**
   * @param {Logs} logs
   * @param {string} name
   * @param {string} topic
   * @param {api.FollowOptions} options
   * @throws the reason of a signal that has aborted already.
   */
  constructor(logs, name, topic, options) {
    const { after, signal } = options;
    this.#logs = logs;
    this.#name = name;
    this.#topic = topic;
    this.#options = options;
    this.cursor = this.#receivedCursor = after ?? "";
    this.#started = new Wait({ signal });
    this.#stopListening = signal && onAbort(signal, () => this.close());
  }

  /**
   * Resolves to the program's view of this follower, once the place of its first message is known.
   *
   * @param {number} timeoutMs
   * @returns {Promise<api.Follower>}
   */
  async start(timeoutMs) {
    this.#startTimeoutMs = timeoutMs;
    this.#ask(timeoutMs);
    await this.#started.promise;
    const follower = this;
    return {
      topic: this.#topic,
      get cursor() {
        return asPlace(follower.cursor);
      },
      get problem() {
        return follower.problem;
      },
      close: () => this.close(),
      [Symbol.asyncIterator]: () => this.iterate(),
    };
  }

  /** @returns {AsyncIterator<api.LogMessage, undefined>} */
  iterate() {
    return {
      next: () => this.#next(),
      return: async () => {
        this.close();
        return { done: true, value: undefined };
      },
    };
  }

  close() {
    this.#stopListening?.();
    this.#buffer = [];
    this.end();
  }

  /** @param {unknown} [error] a loop throws it after the buffered messages. */
  end(error) {
    if (this.#phase === "ended") return;
    this.#pause();
    this.#phase = "ended";
    this.#error = error;
    this.problem = "";
    if (!this.#buffer.length) this.#stopListening?.(); // else the signal can still cut the loop short
    this.#started.reject(error ?? new ConnectionLost("the follower or its client was closed before the store answered"));
  }

  /**
   * @param {FollowedBatch} batch
   * @param {number} batchBytes
   */
  receive({ messages, cursor = "", gap, problem = "", error }, batchBytes) {
    if (this.#phase !== "receiving") return; // the frame was meant for an earlier request with this slot
    this.problem = problem;
    if (gap) this.#buffer.push({ cursor: messages.length ? "" : cursor, bytes: 0 });
    for (const entry of messages) {
      const bytes = Math.ceil(batchBytes / messages.length); // headers count too
      this.#buffer.push({ entry, cursor: entry.cursor, bytes });
      this.#bufferedBytes += bytes;
    }
    this.#advance(cursor || messages.at(-1)?.cursor);
    this.#changed.announce();
    if (error) this.end(errorOfCode(error.code, error.message, error.detail));
    else if (problem && !this.#receivedCursor) this.#searchAgain(new Unavailable(problem));
    else if (this.#buffer.length >= MAX_FOLLOWED_MESSAGES || this.#bufferedBytes >= MAX_FOLLOWED_BYTES) this.#pause();
  }

  /** @param {Error} error */
  connectionLost(error) {
    this.problem = error.message;
    if (this.#phase !== "receiving") return; // an open request is repeated anyway
    if (this.#receivedCursor) this.#ask(Infinity);
    else this.#searchAgain(error);
  }

  /** @param {Error} error what has interrupted the search for `last`. */
  #searchAgain(error) {
    this.#searchDeadline ??= performance.now() + this.#startTimeoutMs;
    const leftMs = this.#searchDeadline - performance.now();
    if (leftMs > 0) this.#ask(leftMs);
    else this.end(error);
  }

  /** @param {number} timeoutMs */
  async #ask(timeoutMs) {
    if (this.#logs.ending) {
      this.end(this.#logs.ending.refusal);
      return;
    }
    this.#phase = "asking";
    this.#asking = new AbortController();
    const { signal } = this.#asking;
    const from = this.#receivedCursor ? { after: this.#receivedCursor } : { last: this.#options.last };
    try {
      this.#key ??= this.#logs.takeSlot(this.#name, this.#topic, this);
      await this.#logs.ask("stores.follow", { ...this.#key, ...from }, { timeoutMs, signal }, {
        onAnswer: ({ cursor }) => this.#answered(cursor),
        onFailure: (error) => (this.problem = error.message),
      });
    } catch (error) {
      if (!signal.aborted) this.end(error);
    }
  }

  /** @param {string} start */
  #answered(start) {
    this.#phase = "receiving";
    this.problem = "";
    this.#advance(this.#receivedCursor || start); // only a batch moves a cursor on, because only a batch tells of a gap
  }

  /** @param {string | undefined} cursor */
  #advance(cursor) {
    if (cursor) this.#receivedCursor = cursor;
    if (!this.#buffer.length) this.cursor = this.#receivedCursor;
    // Without a cursor, a new connection would search for `last` from a later end, and skip messages.
    if (this.#receivedCursor) this.#started.resolve();
  }

  #pause() {
    if (this.#phase === "ended") return;
    this.#phase = "paused";
    this.#asking?.abort();
    if (this.#key) this.#logs.freeSlot(this.#key);
    this.#key = undefined;
    this.#changed.announce();
  }

  /** @returns {Promise<IteratorResult<api.LogMessage, undefined>>} */
  async #next() {
    for (;;) {
      const item = this.#take();
      if (item?.entry) return { done: false, value: this.#logs.decode(item.entry) };
      if (item) await this.#tellGap();
      else if (this.#phase === "ended") break;
      else if (this.#phase === "paused") this.#ask(Infinity);
      else await this.#changed.next();
    }
    this.#stopListening?.();
    if (this.#error) throw this.#error;
    return { done: true, value: undefined };
  }

  #take() {
    const item = this.#buffer.shift();
    if (!item) return undefined;
    this.#bufferedBytes -= item.bytes;
    if (!this.#buffer.length) this.cursor = this.#receivedCursor;
    else if (item.cursor) this.cursor = item.cursor;
    return item;
  }

  async #tellGap() {
    const { onGap } = this.#options;
    try {
      if (onGap) return await onGap();
      throw new Compacted(`messages of ${this.#topic} may be missing in the log ${this.#name}; loop again, or pass onGap`);
    } catch (error) {
      this.#pause(); // a loop that fails does not call `return`, and the program may never come back
      throw error;
    }
  }
}

/**
 * The cursor of a message as the place behind it, so that a history before it includes the message. Other forms stay.
 *
 * @param {string} cursor
 */
function asPlace(cursor) {
  return cursor.replace(/^c(?=.{28}$)/, "s");
}
