// Replaces the token of the open connection before it expires and at `renew`, if the program has a function for tokens.
//
// The gateway tells how long the token lasts, so the client parses no token, and its clock may be wrong. Each connection has one
// loop, which ends with it. That loop makes all renewals, so an older token never overtakes a newer one.
import { DeadlineExceeded, InvalidRequest, NotFound, Overloaded, PermissionDenied, errorOfCode } from "./errors.js";
import { REQUEST } from "./frames.js";
import { pack } from "./msgpack.js";
import { MSGPACK } from "./payloads.js";
import { Wait, pause } from "./waiting.js";

/** @import { WaitOptions } from "../types/index.js" */
/** @import { MajulaError } from "./errors.js" */
/** @import { Provider } from "./provider.js" */
/** @import { Requests } from "./requests.js" */
/** @import { Session } from "./session.js" */
/** @import { Topics } from "./topics.js" */

const RENEWAL_LEAST_PAUSE_MS = 1000;
const RENEWAL_RETRY_LIMIT_MS = 30_000;
const UNKNOWN_LIFE_MS = 30_000; // half of the time for which a gateway tolerates an expired token
const CLOCK_CHECK_MS = 5000;

export class Renewal {
  #session;
  #requests;
  #topics;
  #provider;
  /** @type {AbortController | undefined} */
  #running;
  /** @type {Set<Wait<void>>} The calls of `renew`. They outlast a connection, and the next one serves them. */
  #waiters = new Set();
  /** @type {Wait<void> | undefined} The present step of the loop's pause. */
  #pauseStep;

  /**
   * @param {Session} session
   * @param {Requests} requests
   * @param {Topics} topics
   * @param {Provider} provider
   */
  constructor(session, requests, topics, provider) {
    this.#session = session;
    this.#requests = requests;
    this.#topics = topics;
    this.#provider = provider;
    session.on("open", () => this.#start());
    session.on("lost", () => this.#running?.abort());
    session.on("closed", (error) => this.#settle(this.#waiters, error));
  }

  /**
   * Resolves after a renewal that begins after this call.
   *
   * @param {WaitOptions} options
   */
  renew(options) {
    this.#session.checkNotClosed();
    if (!this.#isRenewable) throw fixedTokenError();
    /** @type {Wait<void>} */
    const waiter = new Wait(options, () => {
      this.#waiters.delete(waiter);
      return new DeadlineExceeded(`no gateway has confirmed a new token within ${options.timeoutMs} ms`);
    });
    this.#waiters.add(waiter);
    this.#pauseStep?.resolve();
    return waiter.promise;
  }

  get #isRenewable() {
    const { tokens } = this.#session;
    return tokens.hasFunction && tokens.accepted !== ""; // a connection without a token may lack TLS
  }

  #start() {
    if (!this.#isRenewable) {
      this.#settle(this.#waiters, fixedTokenError());
      return;
    }
    this.#running = new AbortController();
    this.#run(this.#running.signal);
  }

  /** @param {AbortSignal} signal */
  async #run(signal) {
    let isRetry = false;
    let hasReported = false;
    while (!signal.aborted) {
      const lifeMs = await this.#lifeMs();
      /** @type {Wait<void>[]} */
      let waiters = [];
      try {
        await this.#pause(isRetry ? renewalRetryMs(lifeMs) : renewalPauseMs(lifeMs), signal);
        waiters = [...this.#waiters]; // later ones need a later token
        if (!waiters.length) isRetry = true; // `renew` must not start the retries long before the expiry
        const token = await this.#session.tokens.fresh(signal);
        if (token !== this.#session.tokens.accepted) {
          await this.#replace(token, signal);
          isRetry = hasReported = false;
        }
        this.#settle(waiters);
      } catch (cause) {
        if (this.#session.closeIfLoginEnded(cause) || signal.aborted) return;
        this.#settle(waiters, cause);
        if (waiters.length || hasReported || this.#session.isLeaving) continue;
        hasReported = true;
        const { code, message, detail } = /** @type {MajulaError} */ (cause);
        const error = errorOfCode(code, `the token was not renewed, and the client keeps trying: ${message}`, detail);
        this.#session.report(Object.assign(error, { cause }));
      }
    }
  }

  /**
   * Ends early when a call of `renew` waits. One timer would stand still while a laptop sleeps, and overflow beyond 24.8 days.
   * The wall clock alone may be set back.
   *
   * @param {number} ms
   * @param {AbortSignal} signal
   */
  async #pause(ms, signal) {
    for (let leftMs = ms; leftMs > 0 && !this.#waiters.size; ) {
      const stepMs = Math.min(leftMs, CLOCK_CHECK_MS);
      const before = Date.now();
      /** @type {Wait<void>} */
      const step = new Wait({ signal });
      const timer = ms === Infinity ? undefined : setTimeout(() => step.resolve(), stepMs);
      this.#pauseStep = step;
      await step.promise.finally(() => clearTimeout(timer));
      leftMs -= Math.max(stepMs, Date.now() - before);
    }
  }

  /**
   * @param {Iterable<Wait<void>>} waiters
   * @param {unknown} [error]
   */
  #settle(waiters, error) {
    for (const waiter of waiters) {
      this.#waiters.delete(waiter);
      if (error) waiter.reject(error);
      else waiter.resolve();
    }
  }

  /** The remaining life of the token. Infinity: it does not expire, or the gateway is too old to renew it. */
  async #lifeMs() {
    try {
      return ((await this.#request("")).expires_in_s ?? Infinity) * 1000;
    } catch (error) {
      return error instanceof NotFound ? Infinity : UNKNOWN_LIFE_MS;
    }
  }

  /**
   * @param {string} token
   * @param {AbortSignal} signal
   */
  async #replace(token, signal) {
    const answer = await this.#present(token, signal);
    this.#session.tokens.noteAccepted(token);
    for (const { topic, pattern, queue, scope } of answer.ended_subscriptions ?? []) {
      const error = new PermissionDenied(`the new token does not allow the subscription of ${topic}`, { scope });
      this.#topics.forbid(topic, pattern, queue, error);
    }
    for (const { function: name, scope } of answer.ended_functions ?? []) {
      this.#provider.forbid(name, new PermissionDenied(`the new token does not allow the function ${name}`, { scope }));
    }
  }

  /**
   * Resolves to the answer of a gateway that has accepted the token.
   *
   * @param {string} token
   * @param {AbortSignal} signal
   */
  async #present(token, signal) {
    for (;;) {
      try {
        return await this.#request(token);
      } catch (error) {
        if (error instanceof NotFound) {
          throw new NotFound("this gateway is too old to renew a token: update its node, or connect again");
        }
        if (!(error instanceof Overloaded)) throw error;
      }
      await pause(RENEWAL_LEAST_PAUSE_MS, signal); // a gateway limits the rate of renewals, and has room again by then
    }
  }

  /**
   * The request has no deadline, because a late answer still says what has ended. The heartbeat notices a silent gateway.
   *
   * @param {string} token
   */
  #request(token) {
    /** @param {number} number */
    const write = (number) => this.#session.write([REQUEST, number, "sessions.renew", MSGPACK, ""], pack({ token }));
    return this.#requests.sendNow({ write }, {});
  }
}

/**
 * From half to two thirds of the life, so that clients that have come together do not renew together.
 *
 * @param {number} lifeMs
 */
function renewalPauseMs(lifeMs) {
  return Math.max(RENEWAL_LEAST_PAUSE_MS, lifeMs * (1 / 2 + Math.random() / 6));
}

/** @param {number} lifeMs */
function renewalRetryMs(lifeMs) {
  const maxPauseMs = Math.min(RENEWAL_RETRY_LIMIT_MS, Math.max(2 * RENEWAL_LEAST_PAUSE_MS, lifeMs / 4));
  return maxPauseMs * (0.5 + Math.random() / 2);
}

function fixedTokenError() {
  return new InvalidRequest("the token of this client cannot change: give `connect` a function that returns one");
}
