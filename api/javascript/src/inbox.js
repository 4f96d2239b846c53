// Received messages on their way to the program: to its callback, or to its loop.
import { DeadlineExceeded, InvalidRequest } from "./errors.js";
import { Change, Wait, isThenable } from "./waiting.js";

/** @import { Callback, WaitOptions } from "../types/index.js" */

/**
 * @template M
 * @typedef {{ message: M, size: number, next?: Queued<M> }} Queued
 */

/**
 * A plain callback gets each message at once. Messages wait for an async one, and for a loop; the owner bounds them.
 *
 * @template M
 */
export class Inbox {
  /** Of the waiting messages. */
  count = 0;
  bytes = 0;
  /** Is called when a waiting message has left. */
  onRoom = () => {};
  /** @type {Queued<M> | undefined} */
  #first;
  /** @type {Queued<M> | undefined} */
  #last;
  /** @type {Callback<M> | undefined} */
  #callback;
  #isCalling = false;
  /** @type {Set<Wait<IteratorResult<M, undefined>>>} */
  #readers = new Set();
  #idle = new Change();
  #hasEnded = false;
  /** @type {Error | undefined} */
  #error;
  #report;

  /** @param {(error: unknown) => void} report gets the errors of the callback. */
  constructor(report) {
    this.#report = report;
  }

  get isCalling() {
    return this.#isCalling;
  }

  /** @param {Callback<M> | undefined} callback gets the waiting messages first. */
  setCallback(callback) {
    this.#callback = callback;
    this.#callWaiting();
  }

  /**
   * @param {M} message
   * @param {number} size
   */
  put(message, size) {
    if (this.#hasEnded) return;
    if (this.#callback && !this.#isCalling && !this.#first) {
      this.#call(this.#callback, message);
      this.#callWaiting();
      return;
    }
    for (const reader of this.#callback ? [] : this.#readers) {
      this.#readers.delete(reader);
      reader.resolve({ done: false, value: message });
      return;
    }
    const queued = { message, size, next: undefined };
    if (this.#last) this.#last.next = queued;
    else this.#first = queued;
    this.#last = queued;
    this.count += 1;
    this.bytes += size;
  }

  /**
   * @param {WaitOptions} [options]
   * @returns {Promise<IteratorResult<M, undefined>>}
   */
  async next(options) {
    if (this.#callback) throw new InvalidRequest("these messages go to a callback, so they cannot be read as well");
    if (this.#first) return { done: false, value: this.#take(this.#first) };
    if (this.#error) throw this.#error;
    if (this.#hasEnded) return { done: true, value: undefined };
    /** @type {Wait<IteratorResult<M, undefined>>} */
    const reader = new Wait(options, () => {
      this.#readers.delete(reader);
      return new DeadlineExceeded("no message came in time");
    });
    this.#readers.add(reader);
    return reader.promise;
  }

  /**
   * No further message comes, and the callback is not called again. A loop gets the waiting messages, and then the error.
   *
   * @param {Error} [error]
   */
  end(error) {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    this.#error = error;
    if (this.#callback) this.clear();
    for (const reader of this.#readers) {
      if (error) reader.reject(error);
      else reader.resolve({ done: true, value: undefined });
    }
    this.#readers.clear();
  }

  clear() {
    this.#first = this.#last = undefined;
    this.count = this.bytes = 0;
  }

  /** Resolves when the callback has handled all messages. */
  async untilHandled() {
    while (this.#isCalling) await this.#idle.next();
  }

  /** @param {Queued<M>} first */
  #take(first) {
    this.#first = first.next;
    if (!first.next) this.#last = undefined;
    this.count -= 1;
    this.bytes -= first.size;
    this.onRoom();
    return first.message;
  }

  #callWaiting() {
    while (this.#first && this.#callback && !this.#isCalling) this.#call(this.#callback, this.#take(this.#first));
    if (!this.#isCalling) this.#idle.announce();
  }

  /**
   * @param {Callback<M>} callback
   * @param {M} message
   */
  #call(callback, message) {
    this.#isCalling = true; // already now, because the callback may begin a drain or set another callback
    try {
      const result = callback(message);
      if (isThenable(result)) {
        this.#awaitCallback(result);
        return;
      }
    } catch (error) {
      this.#report(error);
    }
    this.#isCalling = false;
  }

  /** @param {PromiseLike<unknown>} result */
  async #awaitCallback(result) {
    try {
      await result;
    } catch (error) {
      this.#report(error);
    }
    this.#isCalling = false;
    this.#callWaiting();
  }
}
