// Replaces the token of the open connection before it expires, if the program has a function for tokens.
//
// The gateway tells how long the token lasts, so the client parses no token, and its clock may be wrong. Each connection has one
// loop, which ends with it.
import { NotFound, PermissionDenied, errorOfCode } from "./errors.js";
import { REQUEST } from "./frames.js";
import { pack } from "./msgpack.js";
import { MSGPACK } from "./payloads.js";
import { pause } from "./waiting.js";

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
  }

  start() {
    const { tokens } = this.#session;
    if (!tokens.hasFunction || !tokens.accepted) return; // a connection without a token may lack TLS
    this.#running = new AbortController();
    this.#run(this.#running.signal);
  }

  stop() {
    this.#running?.abort();
  }

  /** @param {AbortSignal} signal */
  async #run(signal) {
    let isRetry = false;
    let hasReported = false;
    while (!signal.aborted) {
      const lifeMs = await this.#lifeMs();
      if (lifeMs === Infinity) return;
      try {
        await pauseThroughSleep(isRetry ? renewalRetryMs(lifeMs) : renewalPauseMs(lifeMs), signal);
        isRetry = true;
        const token = await this.#session.tokens.fresh(signal);
        if (token === this.#session.tokens.accepted) continue;
        await this.#replace(token);
        isRetry = hasReported = false;
      } catch (cause) {
        if (this.#session.closeIfLoginEnded(cause)) return;
        if (signal.aborted || hasReported || this.#session.isLeaving) continue;
        hasReported = true;
        const { code, message, detail } = /** @type {MajulaError} */ (cause);
        const error = errorOfCode(code, `the token was not renewed, and the client keeps trying: ${message}`, detail);
        this.#session.report(Object.assign(error, { cause }));
      }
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

  /** @param {string} token */
  async #replace(token) {
    const answer = await this.#request(token);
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
  const longestMs = Math.min(RENEWAL_RETRY_LIMIT_MS, Math.max(2 * RENEWAL_LEAST_PAUSE_MS, lifeMs / 4));
  return longestMs * (0.5 + Math.random() / 2);
}

/**
 * One timer would stand still while a laptop sleeps, and overflow beyond 24.8 days. The wall clock alone may be set back.
 *
 * @param {number} ms
 * @param {AbortSignal} signal
 */
async function pauseThroughSleep(ms, signal) {
  for (let leftMs = ms; leftMs > 0; ) {
    const stepMs = Math.min(leftMs, CLOCK_CHECK_MS);
    const before = Date.now();
    await pause(stepMs, signal);
    leftMs -= Math.max(stepMs, Date.now() - before);
  }
}
