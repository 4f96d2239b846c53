// The caller's end of calls and of streamed results. docs/protocol.md has the three kinds of calls that make a stream.
import { IS, MAX_TIMEOUT_MS, WAIT_OPTIONS, checkName, checkOptions } from "./checks.js";
import {
  DeadlineExceeded, LimitReached, MajulaError, NoProvider, NoSuchNode, Overloaded, ProviderLost, RemoteError, throwFromHere,
} from "./errors.js";
import { CALL } from "./frames.js";
import { RAW, encodePayload } from "./payloads.js";
import { LEFT, leavable, mayBeIgnored, onAbort, pause } from "./waiting.js";

/** @import { CallOptions, StreamOptions } from "../types/index.js" */
/** @import { Provider } from "./provider.js" */
/** @import { Requests } from "./requests.js" */
/** @import { Session } from "./session.js" */

export const STREAM_HEADER = "majula-stream";

const CALL_MS = 10_000;
const OVERLOAD_PAUSE_MS = 50;
const STORE_ENVELOPE_BYTES = 4 << 10; // what the calls of a store may have beside the largest message
const RESERVED = /^@(store\.|nats(\.|$))/; // stores repeat their own calls, and the bridge keeps none for later

const CALL_OPTIONS = { provider: IS.name, node: IS.name, idempotent: IS.boolean, headers: IS.headers, ...WAIT_OPTIONS };
const STREAM_OPTIONS = { ...CALL_OPTIONS, firstTimeoutMs: IS.timeout };

/** @typedef {{ items: unknown[], more: boolean, provider?: string, node?: string }} Batch */

export class Calls {
  #session;
  #requests;
  #provider;
  #openStreams = 0;

  /**
   * @param {Session} session
   * @param {Requests} requests
   * @param {Provider} provider of the same client.
   */
  constructor(session, requests, provider) {
    this.#provider = provider;
    this.#session = session;
    this.#requests = requests;
  }

  /**
   * @param {string} name
   * @param {unknown} args
   * @param {CallOptions} [options]
   */
  call(name, args, options) {
    return this.#start(name, args, checkOptions(options, CALL_OPTIONS), false);
  }

  /**
   * @param {string} name
   * @param {unknown} args
   * @param {StreamOptions} [options]
   */
  stream(name, args, options) {
    return leavable((ending) => this.#read(name, args, options, ending));
  }

  /**
   * @param {string} name
   * @param {unknown} args
   * @param {StreamOptions | undefined} options
   * @param {AbortController} ending cancels the calls of the stream.
   * @returns {AsyncGenerator<any, void, undefined>}
   */
  async *#read(name, args, options, ending) {
    const { timeoutMs = MAX_TIMEOUT_MS, firstTimeoutMs = timeoutMs, signal, headers, ...choice } =
      checkOptions(options, STREAM_OPTIONS);
    if (signal?.aborted) throw signal.reason;
    if (ending.signal.aborted) return;
    if (2 * this.#openStreams >= this.#session.limits.pending_calls) { // each has two calls open
      throw new LimitReached(`${this.#openStreams} streams of this client are open`, { limit: "pending_calls" });
    }
    const id = streamId();
    const deadline = performance.now() + timeoutMs;
    const stopListening = signal && onAbort(signal, () => ending.abort(signal.reason));
    this.#openStreams += 1;
    onAbort(ending.signal, () => { // not in `finally`, which a generator reaches only if it is read again
      this.#openStreams -= 1;
      stopListening?.();
    });
    try {
      const opening = { ...headers, [STREAM_HEADER]: `open ${id} ${Math.ceil(timeoutMs)}` };
      const limits = { timeoutMs: Math.min(firstTimeoutMs, timeoutMs), signal: ending.signal };
      let result = await this.#start(name, args, { ...choice, ...limits, headers: opening }, false);
      /** @type {Batch} */
      let batch = batchOf(result, id) ?? { items: [result], more: false }; // of an ordinary function
      const target = { provider: batch.provider, node: batch.node, signal: ending.signal };
      // The held call sees why a stream breaks. A later pull only finds it gone.
      if (batch.more) this.#follow(name, `hold ${id}`, target, deadline).catch((error) => ending.abort(error));
      const throwCause = (/** @type {unknown} */ error) => { throw ending.signal.reason ?? error; };
      for (;;) {
        const next = batch.more ? mayBeIgnored(this.#follow(name, `pull ${id}`, target, deadline).catch(throwCause)) : undefined;
        if (next) this.#session.flush(); // the reader may now compute for long
        for (const item of batch.items) {
          if (signal?.aborted) throw signal.reason;
          yield item;
        }
        if (!next) return;
        result = await next;
        batch = batchOf(result, id) ?? { items: [result], more: true }; // a large item travels alone
      }
    } catch (error) {
      if (error !== LEFT) throwFromHere(error);
    } finally {
      ending.abort();
    }
  }

  /**
   * @param {string} name
   * @param {string} word `hold ID` or `pull ID`.
   * @param {CallOptions & { signal: AbortSignal }} target
   * @param {number} deadline
   */
  async #follow(name, word, target, deadline) {
    for (;;) {
      const timeoutMs = deadline - performance.now();
      if (target.signal.aborted) throw target.signal.reason;
      if (timeoutMs <= 0) throw new DeadlineExceeded(`the stream of ${name} has not ended in time`);
      try {
        return await this.#start(name, null, { ...target, timeoutMs, headers: { [STREAM_HEADER]: word } }, true);
      } catch (error) {
        // These two would say that the function has not run.
        if (error instanceof NoProvider || error instanceof NoSuchNode) {
          throw new ProviderLost(`the provider of the stream is gone: ${error.message}`);
        }
        if (error instanceof MajulaError) delete error.detail.is_away; // likewise
        if (!(error instanceof Overloaded)) throw error;
        await pause(error.retryAfterMs || OVERLOAD_PAUSE_MS, target.signal); // the provider has not seen the call
      }
    }
  }

  /**
   * @param {string} name
   * @param {unknown} args
   * @param {CallOptions} options
   * @param {boolean} isBound to the present connection.
   */
  #start(name, args, { timeoutMs = CALL_MS, signal, provider = "", node = "", idempotent = false, headers }, isBound) {
    const session = this.#session;
    checkName(name, "the name of a function");
    const limitBytes = session.limits.message_bytes + (name.startsWith("@store.") ? STORE_ENVELOPE_BYTES : 0);
    const { encoding, data } = encodePayload(args, limitBytes, "the value of the arguments");
    const kept = headers && { ...headers }; // the call may be written later
    /** @type {import("./requests.js").Outgoing["write"]} */
    const write = (number, leftMs, body) => {
      this.#provider.offerToItself(name);
      session.write([CALL, number, name, encoding, leftMs, provider, node, idempotent, "", kept], body);
    };
    const isNeeded = isBound || (session.mayHandlersCall && this.#provider.isAnswering);
    const waitsForProvider = !isBound && !RESERVED.test(name);
    const outgoing = { write, body: data, isBorrowed: encoding === RAW, isCall: true, isBound, isNeeded, waitsForProvider };
    return this.#requests.send(outgoing, { timeoutMs, signal });
  }
}

/**
 * @param {any} result
 * @param {string} id
 * @returns {Batch | undefined}
 */
function batchOf(result, id) {
  if (result?.stream !== id) return undefined;
  if (Array.isArray(result.items) && typeof result.more === "boolean") return result;
  throw new RemoteError("a batch of the stream is malformed", { type: "ValidationError" });
}

/** A random number below 2^52. */
export function randomNumber() {
  const [high, low] = crypto.getRandomValues(new Uint32Array(2));
  return (high >>> 12) * 2 ** 32 + low;
}

function streamId() {
  return `${randomNumber().toString(36)}-${randomNumber().toString(36)}`;
}
