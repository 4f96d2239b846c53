// The functions that this client offers, and the calls that it answers.
import { Batches, Oversized, encodeResult } from "./batches.js";
import { STREAM_HEADER } from "./calls.js";
import { IS, WAIT_OPTIONS, checkName, checkOptions, checkValue } from "./checks.js";
import { CallRefused, Cancelled, messageOf } from "./errors.js";
import { CALL, CANCEL, REGISTER, RESULT, UNREGISTER } from "./frames.js";
import { Unproxied } from "./frameworks.js";
import { NO_BYTES, RAW, decodePayload, encodePayload } from "./payloads.js";
import { NO_HEADERS } from "./topics.js";
import { guarded, isThenable } from "./waiting.js";

/** @import * as api from "../types/index.js" */
/** @import { Header } from "./frames.js" */
/** @import { Session } from "./session.js" */
/** @import { StandingRequest, StandingRequests } from "./standing.js" */

const NOT_BEGUN = "not_begun"; // the type of a refusal after which the caller's gateway tries the other providers
const RETRY_AFTER_S = 0.1;
const MAX_WAITING_BYTES = 64 << 20;
const REFUSAL_DATA_BYTES = 65_536;
const FAULT_CHARACTERS = 8192;

const REGISTER_OPTIONS = { note: IS.text, idempotent: IS.boolean, sync: IS.boolean, ...WAIT_OPTIONS };

/** One call, and the stream that it may open. */
class Job {
  /** @type {Batches | undefined} */
  batches;
  /** @type {Iterator<unknown> | AsyncIterator<unknown> | undefined} */
  items;
  /** @type {api.Handler | undefined} Of its arrival: a call that waits for room runs also if the function is withdrawn. */
  handler;
  /** A draining client has made it itself, so the drain waits for its caller instead. */
  isOwn = false;
  isOver = false;
  /** @type {AbortController | undefined} Made when the handler asks for it, because it costs more than a call. */
  #controller;
  /** @type {Error | undefined} */
  #reason;

  /**
   * @param {Header} header
   * @param {Uint8Array} body
   * @param {string} ownNode
   */
  constructor([, number, name, encoding = RAW, timeoutMs = 10_000, , , , source = "", headers, sourceNode], body, ownNode) {
    /** @type {number} */
    this.number = number;
    /** @type {string} */
    this.name = name;
    this.encoding = encoding;
    this.body = body;
    this.source = source;
    this.sourceNode = sourceNode || ownNode;
    this.headers = headers ?? NO_HEADERS;
    const [verb, id = "", streamMs] = this.headers[STREAM_HEADER]?.split(" ") ?? [];
    /** @type {string | undefined} Of a call that belongs to a stream. */
    this.verb = verb;
    this.streamId = id;
    this.deadline = performance.now() + (verb === "open" && /^\d{1,7}$/.test(streamMs) ? Number(streamMs) : timeoutMs);
  }

  get opensStream() {
    return this.verb === "open" && /^[!-~]{1,64}$/.test(this.streamId);
  }

  /** Only calls of the same caller and function reach a stream. */
  get streamKey() {
    return [this.source, this.sourceNode, this.name, this.streamId].join("\n");
  }

  get signal() {
    this.#controller ??= new AbortController();
    if (this.#reason) this.#controller.abort(this.#reason);
    return this.#controller.signal;
  }

  /** @param {Error} reason */
  abort(reason) {
    this.#reason = reason;
    this.#controller?.abort(reason);
  }
}

/** @implements {api.IncomingCall} */
class IncomingCall extends Unproxied {
  #job;

  /** @param {Job} job */
  constructor(job) {
    super();
    this.#job = job;
    this.source = job.source;
    this.sourceNode = job.sourceNode;
    this.headers = job.headers;
    if (job.verb !== undefined) { // a handler that passes its headers on must not pass this one
      this.headers = Object.fromEntries(Object.entries(job.headers).filter(([name]) => name !== STREAM_HEADER));
    }
  }

  get remainingMs() {
    return Math.max(1, this.#job.deadline - performance.now());
  }

  get signal() {
    return this.#job.signal;
  }
}

export class Provider {
  /** Number of calls and streams that have ended with their connection. */
  cutOff = 0;
  #session;
  #standing;
  #concurrency;
  #onEnd;
  /** @type {Map<string, { handler: api.Handler, request: StandingRequest }>} */
  #functions = new Map();
  /** @type {Set<string>} Withdrawn, but still registered for their streams, whose readers go on calling them. */
  #leaving = new Set();
  /** @type {Map<string, { handler: api.Handler, request: StandingRequest }>} In a drain: they take only this client's calls. */
  #retired = new Map();
  /** @type {Map<number, Job>} Calls that have not begun, because there is no room for their results. */
  #waiting = new Map();
  #waitingBytes = 0;
  /** @type {Map<number, Job>} Async handlers and streams, by the number of their first call. */
  #running = new Map();
  #isBeginning = false; // a handler runs up to its first `await`, and is not in `#running` yet
  /** @type {Map<string, Job>} */
  #streams = new Map();
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #refusing;

  /**
   * @param {Session} session
   * @param {StandingRequests} standing
   * @param {number} concurrency
   * @param {() => void} onEnd is called when a call or stream has ended.
   */
  constructor(session, standing, concurrency, onEnd) {
    this.#session = session;
    this.#standing = standing;
    this.#concurrency = concurrency;
    this.#onEnd = onEnd;
    session.receive(CALL, (header, body) => this.#receive(new Job(header, body, session.nodeId)));
    session.receive(CANCEL, ([, number]) => this.#cancelled(number));
    session.on("room", () => this.#beginWaiting());
    session.on("lost", (error) => {
      clearTimeout(this.#refusing);
      this.#refusing = undefined;
      this.#leaving.clear();
      this.cutOff += this.openCount;
      for (const job of this.#waiting.values()) this.#stopWaiting(job);
      for (const job of this.#running.values()) this.#cancel(job, error);
      onEnd();
    });
  }

  /** Number of calls without a result yet, and of streams. */
  get openCount() {
    return this.#waiting.size + this.#running.size;
  }

  get offersFunctions() {
    return this.#functions.size > 0;
  }

  get isAnswering() {
    return this.#isBeginning || this.#running.size > 0;
  }

  get worksForOthers() {
    for (const jobs of [this.#running, this.#waiting]) {
      for (const job of jobs.values()) if (!job.isOwn) return true;
    }
    return false;
  }

  /**
   * @param {string} name
   * @param {api.Handler} handler
   * @param {api.RegisterOptions} [options]
   */
  async register(name, handler, options) {
    const { note = "", idempotent = false, sync = false, ...limits } = checkOptions(options, REGISTER_OPTIONS);
    checkName(name, "the name of a function");
    checkValue(handler, "the handler", IS.function);
    /** @type {StandingRequest} */
    const request = {
      header: (number, isAwaited) => [REGISTER, number, name, [], [], note, idempotent, sync && isAwaited],
      withdrawn: (error) => {
        this.#functions.delete(name);
        this.#session.report(error);
      },
    };
    const active = this.#standing.add(request, limits);
    const earlier = this.#functions.get(name);
    if (earlier) this.#standing.remove(earlier.request);
    this.#functions.set(name, { handler, request });
    this.#leaving.delete(name);
    try {
      await active;
    } catch (error) {
      if (this.#functions.get(name)?.request === request) this.unregister(name);
      throw error;
    }
  }

  /** @param {string} name */
  async unregister(name) {
    const offered = this.#functions.get(name);
    if (!offered) return;
    this.#functions.delete(name);
    this.#standing.remove(offered.request);
    this.#leaving.add(name);
    await undefined; // a handler that has called this is among the running ones only when it has returned
    if (this.#leaving.has(name)) await this.#withdrawUnlessNeeded(name);
  }

  /**
   * @param {string} name of a function that the gateway has ended.
   * @param {api.MajulaError} error
   */
  forbid(name, error) {
    const offered = this.#functions.get(name);
    if (offered) this.#standing.forbid(offered.request, error);
  }

  /** Withdraws all functions. Until `forgetRetired`, this client can still call them. */
  async retireAll() {
    this.#retired = new Map([...this.#retired, ...this.#functions]);
    await Promise.all([...this.#functions.keys()].map((name) => this.unregister(name)));
  }

  forgetRetired() {
    this.#retired.clear();
  }

  /** @param {string} name is registered again in front of a call, if it is retired. */
  offerToItself(name) {
    const retired = this.#retired.get(name);
    if (retired) this.#session.write(retired.request.header(0, false));
  }

  /** @param {string} name */
  async #withdrawUnlessNeeded(name) {
    for (const job of this.#running.values()) {
      if (job.name === name && job.opensStream) return;
    }
    this.#leaving.delete(name);
    await this.#standing.withdraw((number) => [UNREGISTER, number, name]);
  }

  // --- calls that come

  /** @param {Job} job */
  #receive(job) {
    job.isOwn = this.#retired.has(job.name) && job.source === this.#session.clientId && job.sourceNode === this.#session.nodeId;
    job.handler = (job.isOwn ? this.#retired : this.#functions).get(job.name)?.handler;
    if (job.verb !== undefined && !job.opensStream) this.#follow(job);
    else if (!job.handler || (!this.#waiting.size && this.#mayBegin())) this.#begin(job);
    else if (this.#waitingBytes >= MAX_WAITING_BYTES) this.#refuse(job, "too many calls wait at the provider");
    else {
      job.body = new Uint8Array(job.body); // it would keep all that came with it
      this.#waiting.set(job.number, job);
      this.#waitingBytes += job.body.length;
      this.#refuseLater();
    }
  }

  #mayBegin() {
    return this.#running.size < this.#concurrency && this.#session.hasRoom;
  }

  #beginWaiting() {
    for (const job of this.#waiting.values()) {
      if (!this.#mayBegin()) {
        this.#refuseLater();
        return;
      }
      this.#stopWaiting(job);
      this.#begin(job);
      this.#onEnd();
    }
  }

  /** Calls that come together may be more than `concurrency`. They are refused only if the handlers do not end at once. */
  #refuseLater() {
    if (this.#running.size < this.#concurrency) return;
    this.#refusing ??= setTimeout(() => {
      this.#refusing = undefined;
      if (this.#running.size < this.#concurrency) return;
      for (const job of this.#waiting.values()) {
        this.#stopWaiting(job);
        this.#refuse(job, `the provider is running ${this.#concurrency} calls already`);
      }
    });
  }

  /** @param {Job} job */
  #stopWaiting(job) {
    this.#waiting.delete(job.number);
    this.#waitingBytes -= job.body.length;
  }

  /** @param {Job} job */
  #begin(job) {
    const { handler } = job;
    if (!handler || (job.opensStream && !job.isOwn && !this.#functions.has(job.name))) { // no pull could reach that stream
      this.#sendFault(job.number, ["no_provider", `this client does not offer ${job.name}`, NOT_BEGUN]);
      return;
    }
    let args;
    try {
      args = decodePayload(job.encoding, job.body) ?? undefined; // no arguments: a default of the handler applies
    } catch (error) {
      this.#sendFault(job.number, ["invalid_request", messageOf(error)]);
      return;
    }
    job.body = NO_BYTES;
    this.#isBeginning = true;
    try {
      const value = handler(args, new IncomingCall(job));
      if (isThenable(value) || isStream(value)) this.#finish(job, value);
      else this.#sendResult(job.number, value);
    } catch (error) {
      this.#failed(job.number, error);
    }
    this.#isBeginning = false;
  }

  /**
   * @param {Job} job
   * @param {any} returned by the handler.
   */
  async #finish(job, returned) {
    this.#running.set(job.number, job);
    try {
      const value = await returned;
      if (isStream(value)) await this.#stream(job, value[Symbol.asyncIterator]?.() ?? value);
      else if (!job.isOver) this.#sendResult(job.number, value);
    } catch (error) {
      // A handler that was cancelled usually ends by throwing.
      if (!job.isOver) this.#failed(job.batches?.pull ?? job.number, error);
    }
    this.#end(job);
  }

  /**
   * @param {Job} job
   * @param {Iterator<unknown> | AsyncIterator<unknown>} items
   */
  async #stream(job, items) {
    job.items = items;
    if (job.isOver) return;
    if (!job.opensStream) {
      throw new CallRefused(`${job.name} streams its result: use client.stream(), by HTTP \`Accept: text/event-stream\``);
    }
    if (this.#streams.has(job.streamKey)) throw new CallRefused("a stream with this id is open already");
    const unheld = () => this.#cancel(job, new Cancelled("the caller does not hold the stream"));
    job.batches = new Batches(this.#session, job.streamId, job.number, unheld);
    this.#streams.set(job.streamKey, job);
    await job.batches.run(items);
  }

  /** @param {Job} call a `hold` or `pull`. */
  #follow({ number, name, verb, streamKey }) {
    const batches = this.#streams.get(streamKey)?.batches;
    if (verb !== "hold" && verb !== "pull") {
      this.#sendFault(number, ["invalid_request", `the header ${STREAM_HEADER} is \`open ID\`, \`hold ID\` or \`pull ID\``]);
    } else if (!batches) {
      this.#sendFault(number, ["provider_lost", `this caller has no such stream of ${name}: it was closed or is lost`]);
    } else if (!batches.take(verb, number)) {
      this.#sendFault(number, ["invalid_request", `another \`${verb}\` of this stream has no answer yet`]);
    }
  }

  // --- their ends

  /** @param {number} number of a call for whose result nobody waits any more. */
  #cancelled(number) {
    const waiting = this.#waiting.get(number);
    if (waiting) {
      this.#stopWaiting(waiting);
      this.#onEnd();
      return;
    }
    const isOfStream = (/** @type {Job} */ { batches }) => batches?.pull === number || batches?.hold === number;
    const job = this.#running.get(number) ?? [...this.#streams.values()].find(isOfStream);
    if (job) this.#cancel(job, new Cancelled("the caller has cancelled the call or left, or its deadline has passed"));
  }

  /**
   * A handler cannot be stopped. It gets the signal, and no longer counts.
   *
   * @param {Job} job
   * @param {Error} reason
   */
  #cancel(job, reason) {
    for (const number of [job.batches?.pull, job.batches?.hold]) {
      if (number) this.#sendFault(number, ["cancelled", "the stream was closed"]);
    }
    job.isOver = true;
    job.abort(reason);
    this.#end(job);
  }

  /** @param {Job} job */
  #end(job) {
    const { items } = job;
    job.isOver = true;
    job.items = undefined;
    if (items) guarded(() => items.return?.(), (error) => this.#session.report(error));
    if (this.#running.get(job.number) !== job) return;
    this.#running.delete(job.number);
    if (job.batches) this.#streams.delete(job.streamKey);
    job.batches?.stop();
    if (this.#leaving.has(job.name)) this.#withdrawUnlessNeeded(job.name);
    if (this.#waiting.size) this.#beginWaiting();
    this.#onEnd();
  }

  /**
   * @param {number} number
   * @param {unknown} value
   */
  #sendResult(number, value) {
    const { encoding, data } = encodeResult(value, this.#session.limits.message_bytes, "the result");
    this.#session.write([RESULT, number, encoding], data);
  }

  /**
   * @param {number} number
   * @param {any} error
   */
  #failed(number, error) {
    const message = messageOf(error);
    if (error instanceof CallRefused) {
      this.#sendFault(number, ["invalid_request", message], this.#refusalData(error.data));
      return;
    }
    if (error instanceof Oversized) this.#sendFault(number, ["too_large", message, "TooLarge"]);
    else this.#sendFault(number, ["remote_error", message, typeOfError(error)]);
    this.#session.report(error);
  }

  /** @param {unknown} data */
  #refusalData(data) {
    if (data === undefined || data === null) return undefined;
    try {
      return encodePayload(data, Math.min(REFUSAL_DATA_BYTES, this.#session.limits.message_bytes), "the data of a refusal");
    } catch (error) {
      this.#session.report(error);
      return undefined;
    }
  }

  /**
   * @param {Job} job
   * @param {string} message
   */
  #refuse(job, message) {
    this.#sendFault(job.number, ["overloaded", message, NOT_BEGUN, RETRY_AFTER_S]);
  }

  /**
   * @param {number} number
   * @param {[code: string, message: string, type?: string, retryAfterS?: number]} fault
   * @param {import("./payloads.js").Encoded} [body]
   */
  #sendFault(number, [code, message, ...rest], { encoding, data } = { encoding: RAW, data: NO_BYTES }) {
    this.#session.write([RESULT, number, encoding, [code, message.slice(0, FAULT_CHARACTERS), ...rest]], data);
  }
}

/**
 * Whether a handler has returned items instead of a result. Arrays, sets and texts are results.
 *
 * @param {any} value
 */
function isStream(value) {
  if (typeof value !== "object" || value === null) return false;
  return Symbol.asyncIterator in value || (Symbol.iterator in value && typeof value.next === "function");
}

/**
 * A subclass of Error that sets no name has only that of its class.
 *
 * @param {any} error
 */
function typeOfError(error) {
  const name = error?.name === "Error" ? error.constructor?.name : error?.name;
  return typeof name === "string" && name ? name.slice(0, 256) : "Error";
}
