// The workers of stores. Each fetches only as many messages as it can begin, runs the program's handler, and settles them.
//
// A message whose last worker fell silent is a *suspect*, and runs alone. A crash ends all workers of a program, so it has a
// *turn* in which no worker of its client fetches or begins anything. The turn is limited, because the suspect may take hours or
// wait for another job. It doubles with each attempt, until it is long enough to convict.
import { WAIT_OPTIONS, checkOptions } from "./checks.js";
import {
  CallerError, Cancelled, Conflict, ConnectionLost, DeadlineExceeded, Draining, LimitReached, NoProvider, messageOf,
} from "./errors.js";
import { Change, Wait, mayBeIgnored, onAbort, pause, within } from "./waiting.js";

/** @import * as api from "../types/index.js" */
/** @import { Session } from "./session.js" */

const FETCH_WAIT_S = 10;
const FETCH_MS = 25_000;
const FETCH_MESSAGES = 256;
const LAST_FETCH_MS = 1000; // a drain waits so long for its open fetch; the store may be away
const AFTER_EMPTY_MS = 50; // a store may answer at once with nothing
const AFTER_ERROR_MS = 1000;
const SETTLE_MS = 15_000;
const WORKER_DRAIN_MS = 30_000;
const BACKOFF_DOUBLINGS = 8;
const LONGEST_BACKOFF_S = 86_400;
const LONGEST_TURN_MS = 2 ** 31 - 1; // a longer timer fires at once
const DEAD_LETTER_CHARACTERS = 1000;

/**
 * @typedef {object} Source
 * @property {string} consumer
 * @property {string} worker a random name.
 * @property {(verb: string, request: object, options: api.WaitOptions) => Promise<any>} call
 */

/** @typedef {{ message: api.StoredMessage, receipt: string, hasFailed: boolean }} Delivery */

/** What the workers of one client share. */
export class Consumers {
  /** @type {Set<Consumer>} */
  running = new Set();
  /** @type {Set<Delivery>} In the order of their arrival, until they are settled and their handlers have returned. */
  deliveries = new Set();
  /** @type {Set<Delivery>} The suspects whose turn has not ended. */
  turns = new Set();
  changed = new Change();
  #session;
  #isDraining = false;

  /** @param {Session} session */
  constructor(session) {
    this.#session = session;
  }

  /**
   * @param {Source} source
   * @param {api.MessageHandler} handler
   * @param {api.ConsumeOptions} options
   * @returns {Promise<api.Consumer>}
   */
  async start(source, handler, options) {
    this.#session.checkNotClosed();
    if (options.signal?.aborted) throw options.signal.reason;
    if (this.#isDraining) throw new Draining("the client is draining, and starts no worker");
    const consumer = new Consumer(this.#session, this, source, handler, options);
    await consumer.begun;
    return { wait: () => consumer.wait(), drain: (limits) => consumer.drain(limits), stop: () => consumer.stop() };
  }

  async drain() {
    this.#isDraining = true;
    await Promise.all([...this.running].map((consumer) => consumer.finish()));
  }

  /** @param {() => boolean} isTrue becomes so before `changed` is announced. */
  async until(isTrue) {
    while (!isTrue()) await this.changed.next();
  }

  /** @param {Delivery} suspect */
  endTurn(suspect) {
    if (this.turns.delete(suspect)) this.changed.announce();
  }
}

class Consumer {
  #session;
  #all;
  #source;
  #handler;
  #options;
  #ackMs = 0;
  /** @type {Set<Delivery>} From the fetch until the store has the verdict. */
  #held = new Set();
  /** A handler that runs past its timeout is not held any more, but keeps its slot. */
  #freeSlots;
  /** @type {{ deliveries: Delivery[], settled: Promise<void> } | undefined} For the next call that settles with `done`. */
  #done;
  #isFetchOpen = false;
  #isDraining = false;
  #fetching = new AbortController();
  #stopping = new AbortController();
  /** @type {unknown} Why it has ended by itself. */
  #failure;
  /** @type {Wait<void>} */
  #begun = new Wait();
  #ended;

  /**
   * @param {Session} session
   * @param {Consumers} all
   * @param {Source} source
   * @param {api.MessageHandler} handler
   * @param {api.ConsumeOptions} options
   */
  constructor(session, all, source, handler, options) {
    this.#session = session;
    this.#all = all;
    this.#source = source;
    this.#handler = handler;
    this.#options = options;
    this.#freeSlots = options.concurrency ?? 1;
    this.#ended = this.#live();
  }

  /** Settles with the first fetch. */
  get begun() {
    return this.#begun.promise;
  }

  async wait() {
    await this.#ended;
    if (this.#failure) throw this.#failure;
  }

  /** @param {api.WaitOptions} [options] */
  async drain(options) {
    const { timeoutMs = WORKER_DRAIN_MS, signal } = checkOptions(options, WAIT_OPTIONS);
    await within(this.finish(), { timeoutMs, signal }, `handlers of ${this.#source.consumer} still run after ${timeoutMs} ms`);
  }

  /** Drains without a limit. */
  finish() {
    if (!this.#isFetchOpen) this.#endFetching();
    else if (!this.#isDraining) {
      // The store answers the open fetch now. To cancel it would strand the messages that are on their way.
      const { consumer, worker, call } = this.#source;
      const { signal } = this.#fetching;
      mayBeIgnored(call("settle", { consumer, receipts: [], worker }, { signal })); // if it fails, the fetch is cancelled
      mayBeIgnored(pause(LAST_FETCH_MS, signal).then(() => this.#endFetching()));
    }
    this.#isDraining = true;
    return this.#ended;
  }

  /** @param {unknown} [reason] for the signals of the handlers. */
  stop(reason = new Cancelled("the worker was stopped")) {
    this.#stopping.abort(reason);
    this.#endFetching(reason);
    return this.#ended;
  }

  async #live() {
    const { signal, timeoutMs } = this.#options;
    const renewing = new AbortController();
    const stopWatchingSignal = signal && onAbort(signal, () => this.stop(signal.reason));
    const stopWatchingSession = this.#session.on("closed", (error, isRefused) => {
      if (isRefused) this.#failure ??= new ConnectionLost(error.message, { cause: error.code });
      this.stop(error);
    });
    this.#all.running.add(this);
    try {
      const first = await this.#fetch(0, timeoutMs);
      this.#begun.resolve();
      this.#take(first, mayBeIgnored(pause(0, this.#stopping.signal))); // a handler may use what `consume` resolves to
      mayBeIgnored(this.#renewLeases(renewing.signal));
      await this.#keepFetching();
    } catch (error) {
      this.#begun.reject(error);
    }
    this.#endFetching();
    await this.#all.until(() => !this.#held.size);
    renewing.abort();
    stopWatchingSignal?.();
    stopWatchingSession();
    this.#all.running.delete(this);
  }

  // --- fetching

  async #keepFetching() {
    const { signal } = this.#fetching;
    const isOver = () => this.#isDraining || signal.aborted;
    let reportedCode = "";
    for (;;) {
      await this.#all.until(() => isOver() || (this.#freeSlots > 0 && !this.#all.turns.size));
      if (isOver()) return;
      let pauseMs;
      try {
        const fetched = await this.#fetch(FETCH_WAIT_S, FETCH_MS);
        this.#take(fetched);
        reportedCode = "";
        pauseMs = fetched.length ? 0 : AFTER_EMPTY_MS;
      } catch (/** @type {any} */ error) {
        if (isOver()) return;
        if (isFinalRefusal(error)) {
          this.#failure = error;
          this.#session.report(error);
          return;
        }
        if (error.code !== reportedCode) this.#reportIfConnected(error);
        reportedCode = error.code;
        pauseMs = AFTER_ERROR_MS;
      }
      if (pauseMs && !isOver()) await pause(pauseMs, signal).catch(() => {}); // the next round sees the signal
    }
  }

  /**
   * @param {number} waitS
   * @param {number | undefined} timeoutMs
   * @returns {Promise<Delivery[]>}
   */
  async #fetch(waitS, timeoutMs) {
    const { consumer, worker, call } = this.#source;
    const limit = Math.min(this.#freeSlots, FETCH_MESSAGES);
    const request = { consumer, worker, limit, wait_s: waitS, start: this.#options.start };
    this.#isFetchOpen = true;
    try {
      const answer = await call("fetch", request, { timeoutMs, signal: this.#fetching.signal });
      this.#ackMs = answer.ack_s * 1000;
      return answer.messages.map(deliveryOf);
    } finally {
      this.#isFetchOpen = false;
    }
  }

  /** @param {unknown} [reason] */
  #endFetching(reason = new Cancelled("the worker fetches no more")) {
    this.#fetching.abort(reason);
    this.#all.changed.announce();
  }

  // --- handling

  /**
   * @param {Delivery[]} fetched
   * @param {Promise<void>} [mayBegin]
   */
  #take(fetched, mayBegin) {
    for (const delivery of fetched) {
      const earlierTurns = [...this.#all.turns];
      this.#freeSlots -= 1;
      this.#held.add(delivery);
      this.#all.deliveries.add(delivery);
      if (delivery.message.alone) this.#all.turns.add(delivery);
      void this.#handle(delivery, earlierTurns, mayBegin);
    }
  }

  /**
   * @param {Delivery} delivery
   * @param {Delivery[]} earlierTurns
   * @param {Promise<void> | undefined} mayBegin
   */
  async #handle(delivery, earlierTurns, mayBegin) {
    const all = this.#all;
    const { signal } = this.#stopping;
    const { handlerTimeoutMs: timeoutMs } = this.#options;
    const attempt = new AbortController();
    let turnTimer;
    let running;
    try {
      await mayBegin;
      if (earlierTurns.length) await all.until(() => signal.aborted || !earlierTurns.some((one) => all.turns.has(one)));
      if (delivery.message.alone) turnTimer = await this.#isolate(delivery);
      if (signal.aborted) throw signal.reason;
      /** @type {Wait<unknown>} */
      const wait = new Wait({ timeoutMs, signal }, () => {
        const overdue = new DeadlineExceeded(`the handler has not returned within its handlerTimeoutMs of ${timeoutMs}`);
        attempt.abort(signal.aborted ? signal.reason : overdue);
        return overdue;
      });
      const run = async () => this.#handler(delivery.message, { signal: attempt.signal });
      running = run().then((result) => wait.resolve(result), (error) => wait.reject(error));
      await wait.promise;
      await this.#settleDone(delivery);
    } catch (error) {
      if (!signal.aborted) await this.#retry(delivery, error);
      else if (turnTimer) await this.#settle([delivery], { how: "beside" }, LAST_FETCH_MS); // this silence is not its fault
    }
    clearTimeout(turnTimer);
    this.#held.delete(delivery);
    all.turns.delete(delivery);
    all.changed.announce();
    if (attempt.signal.aborted) await running;
    all.deliveries.delete(delivery);
    this.#freeSlots += 1;
    all.changed.announce();
  }

  /**
   * Waits for the earlier handlers. If they end in time, it tells the store that a crash from now on is this message's own, and
   * returns the timer that ends the turn.
   *
   * @param {Delivery} suspect
   */
  async #isolate(suspect) {
    const all = this.#all;
    const { signal } = this.#stopping;
    const isFirst = () => all.deliveries.values().next().value === suspect;
    const patience = setTimeout(() => all.endTurn(suspect), this.#ackMs);
    await all.until(() => signal.aborted || isFirst() || !all.turns.has(suspect));
    clearTimeout(patience);
    if (signal.aborted || !all.turns.has(suspect)) return undefined;
    await this.#settle([suspect], { how: "alone" });
    return setTimeout(async () => {
      await this.#settle([suspect], { how: "beside" });
      all.endTurn(suspect);
    }, Math.min(this.#ackMs * 2 ** suspect.message.attempt, LONGEST_TURN_MS));
  }

  // --- settling

  /** @param {AbortSignal} signal ends it, with its reason. */
  async #renewLeases(signal) {
    for (;;) {
      await pause(this.#ackMs / 3, signal);
      const working = [...this.#held].filter((delivery) => !delivery.hasFailed);
      if (working.length) await this.#settle(working, { how: "working" }, Math.min(this.#ackMs / 3, SETTLE_MS), signal);
    }
  }

  /**
   * One call for all handlers that return together.
   *
   * @param {Delivery} delivery
   */
  #settleDone(delivery) {
    if (!this.#done) {
      /** @type {Delivery[]} */
      const deliveries = [];
      const settled = Promise.resolve().then(() => {
        this.#done = undefined;
        return this.#settle(deliveries, { how: "done" });
      });
      this.#done = { deliveries, settled };
    }
    this.#done.deliveries.push(delivery);
    return this.#done.settled;
  }

  /**
   * @param {Delivery} delivery
   * @param {unknown} error
   */
  async #retry(delivery, error) {
    const { backoffMs = 1000 } = this.#options;
    const text = error instanceof Error ? `${error.name}: ${messageOf(error)}` : messageOf(error);
    // A quarter more at random, so that messages that failed together do not return together.
    const delayMs = backoffMs * 2 ** Math.min(delivery.message.attempt - 1, BACKOFF_DOUBLINGS) * (1 + Math.random() / 4);
    delivery.hasFailed = true; // a later `working` would replace the delay by `ack_s`
    this.#session.report(error);
    const delayS = Math.min(delayMs / 1000, LONGEST_BACKOFF_S);
    await this.#settle([delivery], { how: "retry", delay_s: delayS, error: text.slice(0, DEAD_LETTER_CHARACTERS) });
  }

  /**
   * It does not fail: without a verdict, the store delivers the messages again.
   *
   * @param {Delivery[]} deliveries
   * @param {{ how: string, delay_s?: number, error?: string }} verdict
   * @param {AbortSignal} [signal]
   */
  async #settle(deliveries, verdict, timeoutMs = SETTLE_MS, signal = undefined) {
    const { consumer, call } = this.#source;
    try {
      await call("settle", { consumer, receipts: deliveries.map(({ receipt }) => receipt), ...verdict }, { timeoutMs, signal });
    } catch (error) {
      if (!signal?.aborted) this.#reportIfConnected(error);
    }
  }

  /** @param {unknown} error */
  #reportIfConnected(error) {
    if (this.#session.isOpen) this.#session.report(error); // otherwise `onState` has told the cause
  }
}

/**
 * An operator resolves the three others at the store, and should not have to restart every worker then.
 *
 * @param {unknown} error
 */
function isFinalRefusal(error) {
  return error instanceof CallerError && ![NoProvider, LimitReached, Conflict].some((Kind) => error instanceof Kind);
}

/**
 * @param {Record<string, any>} fetched
 * @returns {Delivery}
 */
function deliveryOf({ topic, payload, data, headers, id, sequence, attempt, receipt, stored_at: storedAtS, alone }) {
  const storedAt = new Date(storedAtS * 1000);
  const message = { topic, payload: data ?? payload, headers: headers ?? {}, id, sequence, attempt, storedAt, alone };
  return { message, receipt, hasFailed: false };
}
