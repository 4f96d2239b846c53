// Promises that end by a deadline or a signal, and leave no timer or listener behind.
import { DeadlineExceeded } from "./errors.js";

/** @import { WaitOptions } from "../types/index.js" */

/** The reason with which `leavable` aborts. */
export const LEFT = Symbol("the program has left the loop");

/** @type {WeakMap<AbortSignal, Set<() => void>>} */
const abortListeners = new WeakMap();

/**
 * Calls `listener` when the signal aborts, and returns the function that undoes this. All share one listener of the signal:
 * Node.js warns of more than ten, and searches them at each change.
 *
 * @param {AbortSignal} signal
 * @param {() => void} listener
 * @returns {() => void}
 */
export function onAbort(signal, listener) {
  const listeners = abortListeners.get(signal) ?? new Set();
  if (!abortListeners.has(signal)) {
    abortListeners.set(signal, listeners);
    signal.addEventListener("abort", () => listeners.forEach((one) => one()), { once: true });
  }
  listeners.add(listener);
  return () => listeners.delete(listener);
}

/**
 * A promise with its two ends.
 *
 * @template T
 */
export class Wait {
  /** @type {(value: T) => void} */
  #resolve = () => {};
  /** @type {(error: unknown) => void} */
  #reject = () => {};
  #timer;
  #stopListening;

  /**
   * @param {WaitOptions} [options] without them it has no limit.
   * @param {() => Error} [giveUp] is called when the limit or the signal ends it, and returns the error for the limit.
   * @throws the reason of a signal that has aborted already.
   */
  constructor({ timeoutMs = Infinity, signal } = {}, giveUp = () => new DeadlineExceeded("the time is over")) {
    if (signal?.aborted) throw signal.reason;
    /** @type {Promise<T>} */
    this.promise = new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
    });
    if (timeoutMs !== Infinity) this.#timer = setTimeout(() => this.reject(giveUp()), timeoutMs);
    this.#stopListening = signal && onAbort(signal, () => {
      giveUp();
      this.reject(signal.reason);
    });
  }

  /** @param {T} value */
  resolve(value) {
    this.#release();
    this.#resolve(value);
  }

  /** @param {unknown} error */
  reject(error) {
    this.#release();
    this.#reject(error);
  }

  #release() {
    clearTimeout(this.#timer);
    this.#stopListening?.();
  }
}

/**
 * Waits for a promise, but not beyond the limit or the signal.
 *
 * @template T
 * @param {Promise<T>} promise
 * @param {WaitOptions} options
 * @param {string} late the message for the limit.
 */
export async function within(promise, options, late) {
  /** @type {Wait<T>} */
  const wait = new Wait(options, () => new DeadlineExceeded(late));
  promise.then((value) => wait.resolve(value), (error) => wait.reject(error));
  return wait.promise;
}

/**
 * @param {number} ms
 * @param {AbortSignal} [signal] makes it fail with its reason.
 */
export async function pause(ms, signal) {
  /** @type {Wait<void>} */
  const wait = new Wait({ signal });
  const timer = setTimeout(() => wait.resolve(), ms);
  return wait.promise.finally(() => clearTimeout(timer));
}

/** Wakes all who wait for a state that may have changed. */
export class Change {
  /** @type {Wait<void> | undefined} */
  #wait;

  next() {
    return (this.#wait ??= new Wait()).promise;
  }

  announce() {
    this.#wait?.resolve();
    this.#wait = undefined;
  }
}

/**
 * Marks a promise whose failure needs no handler, so that it does not end Node.js. Who awaits it still gets the error.
 *
 * @template T
 * @param {Promise<T>} promise
 */
export function mayBeIgnored(promise) {
  promise.catch(() => {});
  return promise;
}

/**
 * @param {any} value
 * @returns {value is PromiseLike<unknown>}
 */
export function isThenable(value) {
  return typeof value?.then === "function";
}

/**
 * A generator whose `return` aborts its controller. Otherwise one that waits would leave only after its next item.
 *
 * @template T
 * @param {(ending: AbortController) => AsyncGenerator<T, void, undefined>} generate
 */
export function leavable(generate) {
  const ending = new AbortController();
  const items = generate(ending);
  const leave = items.return.bind(items);
  items.return = (value) => {
    ending.abort(LEFT);
    return leave(value);
  };
  return items;
}

/**
 * Calls a function of the program, whose failure must not stop the client.
 *
 * @param {() => unknown} action
 * @param {(error: unknown) => void} failed
 */
export function guarded(action, failed) {
  try {
    const result = action();
    if (isThenable(result)) result.then(undefined, failed);
  } catch (error) {
    failed(error);
  }
}
