// The workers of stores. Each fetches only as many messages as it can begin. `attempt` runs them, and `leases` settles them.
//
// A message whose workers fell silent twice is a *suspect*, and runs alone. A crash ends all workers of a program, so it has a
// *turn* in which no worker of its client fetches or begins anything. The turn is limited, because the suspect may take hours or
// wait for another job. It doubles with each attempt, until it is long enough to convict.
import { Attempt, GiveUp, RetryLater } from "./attempt.js";
import { WAIT_OPTIONS, checkOptions } from "./checks.js";
import { Cancelled, ConnectionLost, DeadlineExceeded, Draining } from "./errors.js";
import { Leases, isFinalRefusal } from "./leases.js";
import { Change, Wait, mayBeIgnored, onAbort, pause, within } from "./waiting.js";

/** @import * as api from "../types/index.js" */
/** @import { Outcome } from "./attempt.js" */
/** @import { Session } from "./session.js" */

const FETCH_WAIT_S = 10;
const FETCH_MS = 25_000;
const FETCH_MESSAGES = 256;
const LAST_FETCH_MS = 1000; // a drain or stop waits so long for its open fetch; the store may be away
const AFTER_EMPTY_MS = 50; // a store may answer at once with nothing
const AFTER_ERROR_MS = 1000;
const HANDLER_GRACE_MS = 1000; // a stop waits so long for the handlers whose signals it has aborted
const LAST_VERDICTS_MS = 2000; // and then so long for the store
const WORKER_DRAIN_MS = 30_000;
const TURN_DOUBLINGS = 7; // `attempt` also counts postponements
const MAX_TURN_MS = 2 ** 31 - 1; // a longer timer fires at once

/**
 * @typedef {object} Source
 * @property {string} consumer
 * @property {string} worker a random name.
 * @property {(verb: string, request: object, options: api.WaitOptions) => Promise<any>} call
 */

/** @typedef {{ message: api.StoredMessage, receipt: string }} Delivery */

/** What the workers of one client share. */
export class Consumers {
  /** @type {Set<Consumer>} */
  running = new Set();
  /** @type {Set<Delivery>} In the order of their arrival, until they are settled and their handlers have returned. */
  deliveries = new Set();
  /** @type {Set<Delivery>} The suspects whose turn has not ended. */
  turns = new Set();
  changed = new Change();
  isClosed = false;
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
    if (this.isClosed) throw new ConnectionLost("the client is closed");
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

  async close() {
    this.isClosed = true;
    await Promise.all([...this.running].map((consumer) => consumer.stop(new ConnectionLost("the client is closed"))));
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
  #leases;
  /** @type {Set<Delivery>} From the fetch until the store has the verdict. */
  #held = new Set();
  /** A handler that runs past its timeout is not held any more, but keeps its slot. */
  #freeSlots;
  /** @type {Set<Attempt>} Those without an outcome. */
  #attempts = new Set();
  #isFetchOpen = false;
  #isDraining = false;
  #isStopping = false;
  #fetching = new AbortController();
  #living = new AbortController();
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
    this.#leases = new Leases(session, source, options.backoffMs);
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
    if (!this.#isFetchOpen || !this.#session.isWelcomed) this.#endFetching();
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
    if (!this.#isStopping) mayBeIgnored(this.#stopInSteps(reason));
    return this.#ended;
  }

  /**
   * The worker ends as soon as it holds no message, which aborts the remaining steps.
   *
   * @param {unknown} reason
   */
  async #stopInSteps(reason) {
    const { signal } = this.#living;
    this.#isStopping = true;
    this.#begun.reject(reason);
    this.#all.changed.announce();
    void this.finish();
    await pause(0, signal); // the last line of a handler may have caused this stop, and its promise has yet to resolve
    for (const attempt of this.#attempts) attempt.cancel(reason);
    await pause(HANDLER_GRACE_MS, signal);
    for (const attempt of this.#attempts) attempt.abandon();
    await pause(LAST_VERDICTS_MS, signal);
    this.#leases.end();
    const unsettled = `${this.#held.size} messages of ${this.#source.consumer}`;
    this.#session.report(new DeadlineExceeded(`the worker stops before the store has settled ${unsettled}; they may come again`));
  }

  /**
   * Stops at once, because nothing reaches the store any more.
   *
   * @param {unknown} reason
   */
  #cutOff(reason) {
    void this.stop(reason);
    this.#endFetching();
    this.#leases.end();
    for (const attempt of this.#attempts) {
      attempt.cancel(reason);
      attempt.abandon();
    }
  }

  async #live() {
    const { signal, timeoutMs } = this.#options;
    const stopWatchingSignal = signal && onAbort(signal, () => this.stop(signal.reason));
    const stopWatchingSession = this.#session.on("closed", (error, isRefused) => {
      if (isRefused) this.#failure ??= new ConnectionLost(error.message, { cause: error.code });
      this.#cutOff(error);
    });
    this.#all.running.add(this);
    try {
      const first = await this.#fetch(0, timeoutMs);
      this.#begun.resolve();
      this.#take(first, mayBeIgnored(pause(0, this.#living.signal))); // a handler may use what `consume` resolves to
      this.#leases.startHeartbeats();
      await this.#keepFetching();
    } catch (error) {
      this.#begun.reject(error);
    }
    this.#endFetching();
    await this.#all.until(() => !this.#held.size);
    this.#living.abort();
    this.#leases.end();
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
        if (error.code !== reportedCode && this.#session.isOpen) this.#session.report(error); // else `onState` has told it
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
      this.#leases.ackMs = answer.ack_s * 1000;
      return answer.messages.map(deliveryOf);
    } finally {
      this.#isFetchOpen = false;
    }
  }

  #endFetching() {
    this.#fetching.abort(new Cancelled("the worker fetches no more"));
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
      this.#leases.add(delivery);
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
    await mayBegin;
    if (earlierTurns.length) await all.until(() => this.#isStopping || !earlierTurns.some((one) => all.turns.has(one)));
    const turnTimer = delivery.message.alone ? await this.#isolate(delivery) : undefined;
    const attempt = this.#isStopping ? undefined : new Attempt(delivery.message, this.#handler, this.#options);
    /** @type {Outcome} */
    const outcome = attempt ? await this.#outcomeOf(attempt, delivery.message) : { kind: "cancelled" };
    // A message that is handed back would go to this worker's own open fetch.
    if (this.#isStopping && outcome.kind !== "returned") await all.until(() => this.#fetching.signal.aborted);
    await this.#leases.settle(delivery, outcome);
    clearTimeout(turnTimer);
    this.#held.delete(delivery);
    all.turns.delete(delivery);
    all.changed.announce();
    if (outcome.kind !== "returned") await attempt?.ended;
    all.deliveries.delete(delivery);
    this.#freeSlots += 1;
    all.changed.announce();
  }

  /**
   * @param {Attempt} attempt
   * @param {api.StoredMessage} message
   */
  async #outcomeOf(attempt, { topic, id, isLastAttempt }) {
    this.#attempts.add(attempt);
    const outcome = await attempt.outcome;
    this.#attempts.delete(attempt);
    if (outcome.kind === "threw" && !(outcome.error instanceof RetryLater)) {
      this.#session.report(outcome.error, { topic, id, isLastFailure: isLastAttempt || outcome.error instanceof GiveUp });
    }
    return outcome;
  }

  /**
   * Waits for the earlier handlers. If they end in time, it tells the store that a crash from now on is this message's own, and
   * returns the timer that ends the turn.
   *
   * @param {Delivery} suspect
   */
  async #isolate(suspect) {
    const all = this.#all;
    const { ackMs } = this.#leases;
    const isFirst = () => all.deliveries.values().next().value === suspect;
    const timer = setTimeout(() => all.endTurn(suspect), ackMs);
    await all.until(() => this.#isStopping || isFirst() || !all.turns.has(suspect));
    clearTimeout(timer);
    if (this.#isStopping || !all.turns.has(suspect)) return undefined;
    await this.#leases.mark(suspect, "alone");
    return setTimeout(async () => {
      await this.#leases.mark(suspect, "beside");
      all.endTurn(suspect);
    }, Math.min(ackMs * 2 ** Math.min(suspect.message.attempt - 1, TURN_DOUBLINGS), MAX_TURN_MS));
  }
}

/**
 * @param {Record<string, any>} fetched
 * @returns {Delivery}
 */
function deliveryOf(fetched) {
  const { topic, id, sequence, attempt, alone, receipt } = fetched;
  const message = {
    topic,
    payload: fetched.data ?? fetched.payload,
    headers: fetched.headers ?? {},
    id,
    sequence,
    attempt,
    failures: fetched.failures ?? attempt - 1, // an older node sends neither this nor the next
    isLastAttempt: fetched.is_last_attempt ?? false,
    storedAt: new Date(fetched.stored_at * 1000),
    sourceNode: fetched.source_node ?? "",
    sourceStoredAt: fetched.source_stored_at ? new Date(fetched.source_stored_at * 1000) : null,
    alone,
  };
  return { message, receipt };
}
