// One run of a worker's handler, and how it has ended. ../types/store.d.ts documents `RetryLater` and `GiveUp`.
import { DAY_MS, checkValue, rangeOf } from "./checks.js";
import { DeadlineExceeded, InvalidRequest, messageOf } from "./errors.js";
import { kindOf } from "./msgpack.js";
import { Wait } from "./waiting.js";

/** @import * as api from "../types/index.js" */

/**
 * `cancelled`: the handler has never begun, or may have ended because its worker stops. `running`: the worker waits no longer.
 *
 * @typedef {{ kind: "returned" | "threw" | "cancelled" | "running", error?: unknown }} Outcome
 */

export class RetryLater extends Error {
  name = "RetryLater";

  /** @param {{ delayMs: number }} options */
  constructor(options) {
    checkValue(options?.delayMs, "the delay in `new RetryLater({ delayMs })`", rangeOf(0, DAY_MS));
    super(`the handler has postponed the message by ${options.delayMs} ms`);
    this.delayMs = options.delayMs;
  }
}

export class GiveUp extends Error {
  name = "GiveUp";
}

export class Attempt {
  /** @type {Wait<Outcome>} The first one stands. */
  #outcome = new Wait();
  #aborting = new AbortController();
  #hasReadSignal = false;
  #options;
  #timer;

  /**
   * @param {api.StoredMessage} message
   * @param {api.MessageHandler} handler
   * @param {api.ConsumeOptions} options
   */
  constructor(message, handler, options) {
    this.#options = options;
    if (options.handlerTimeoutMs) this.#timer = setTimeout(() => this.#timeOut(), options.handlerTimeoutMs);
    /** Resolves when the handler has ended, which may be long after the outcome. */
    this.ended = this.#run(message, handler).then(
      (kind) => this.#end({ kind }),
      (error) => this.#end({ kind: "threw", error }),
    );
  }

  get outcome() {
    return this.#outcome.promise;
  }

  /** @param {unknown} reason for the handler's signal. */
  cancel(reason) {
    clearTimeout(this.#timer);
    this.#aborting.abort(reason);
  }

  /** Ignores how the handler will end. */
  abandon() {
    this.#outcome.resolve({ kind: "running" });
  }

  /**
   * @param {api.StoredMessage} message
   * @param {api.MessageHandler} handler
   * @returns {Promise<Outcome["kind"]>}
   */
  async #run(message, handler) {
    const { type } = this.#options;
    const checked = type ? { ...message, payload: await payloadOfType(message.payload, type) } : message;
    if (this.#aborting.signal.aborted) return "cancelled";
    const attempt = this;
    const result = await handler(checked, {
      get signal() {
        attempt.#hasReadSignal = true;
        return attempt.#aborting.signal;
      },
    });
    if (result instanceof RetryLater || result instanceof GiveUp) throw result; // `return` in place of `throw` must lose no job
    if (kindOf(result).endsWith("Generator")) throw new InvalidRequest("the handler has returned a generator, which nobody runs");
    return "returned";
  }

  /** @param {Outcome} outcome */
  #end(outcome) {
    clearTimeout(this.#timer);
    // Only a handler that knows of the stop can have cut its work short. The signal of `consume` may be in its scope too.
    const mayKnowOfStop = (this.#hasReadSignal && this.#aborting.signal.aborted) || this.#options.signal?.aborted;
    this.#outcome.resolve(mayKnowOfStop ? { kind: "cancelled" } : outcome);
  }

  #timeOut() {
    const { handlerTimeoutMs } = this.#options;
    const error = new DeadlineExceeded(`the handler has not returned within its handlerTimeoutMs of ${handlerTimeoutMs}`);
    this.#outcome.resolve({ kind: "threw", error });
    this.cancel(error);
  }
}

/**
 * @param {unknown} payload
 * @param {api.PayloadType} type
 * @throws InvalidRequest
 */
async function payloadOfType(payload, type) {
  try {
    // A schema may be a function too.
    return await ("~standard" in type ? checkBySchema(payload, type) : checkByFunction(payload, type));
  } catch (cause) {
    throw Object.assign(new InvalidRequest(`the payload does not fit its type: ${messageOf(cause)}`), { cause });
  }
}

/**
 * @param {unknown} payload
 * @param {api.StandardSchema} schema
 */
async function checkBySchema(payload, schema) {
  const result = await schema["~standard"].validate(payload);
  if (!result.issues) return result.value;
  const reasons = result.issues.map(({ message, path = [] }) => {
    const keys = path.map((step) => String(typeof step === "object" ? step.key : step));
    return keys.length ? `${keys.join(".")}: ${message}` : message;
  });
  throw new TypeError(reasons.join("; "));
}

/**
 * @param {unknown} payload
 * @param {(payload: any) => unknown} check
 */
async function checkByFunction(payload, check) {
  const result = await check(payload);
  // The answer of a predicate or an assertion would take the place of the job.
  if (result !== payload && (result === undefined || typeof result === "boolean")) {
    throw new TypeError(`the function \`type\` has returned ${result}; it must return the payload, or throw`);
  }
  return result;
}
