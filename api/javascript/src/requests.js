// Frames that get an answer: calls, operations and acknowledged publications. Each ends once, with its answer or one error.
import { ConnectionLost, DeadlineExceeded, LimitReached, RemoteError, errorOfCode } from "./errors.js";
import { ACK, CANCEL, ERROR, REPLY, REQUEST, RESULT } from "./frames.js";
import { MSGPACK, NO_BYTES, decodePayload } from "./payloads.js";
import { Wait } from "./waiting.js";

/** @import { WaitOptions } from "../types/index.js" */
/** @import { MajulaError } from "./errors.js" */
/** @import { Header } from "./frames.js" */
/** @import { Session } from "./session.js" */

const BACKSTOP_MS = 500; // the gateway reports the deadline of a call; the client's own timer is for one that does not answer
const GATEWAY_MS = 9900; // a gateway gives up an operation after 10 s; a timeout that is hardly shorter is not worth sending
const WAITING_FACTOR = 4; // so many times the limit of open calls may wait
const WAITING_BYTES = 256 << 20;
const SETTLING_MS = 6000; // for so long after a reconnection, a call waits for a missing provider or node
const PAUSE_MS = 250;
const KEPT_BYTES = 64 << 10; // larger arguments are kept for another try only around a reconnection

/**
 * @typedef {object} Outgoing
 * @property {(number: number, leftMs: number, body: Uint8Array) => void} write
 * @property {Uint8Array} [body]
 * @property {boolean} [isBorrowed] the body is the program's own bytes, which it may use again.
 * @property {boolean} [isCall]
 * @property {boolean} [isLongPoll] it waits at the node for news, and its caller repeats it on a new connection.
 * @property {boolean} [isBound] it belongs to the present connection, and does not wait for the next.
 * @property {boolean} [isNeeded] by running work, so a gateway that is stopping still gets it.
 * @property {boolean} [waitsForProvider] around a reconnection.
 * @property {(answer: any) => void} [onAnswer] is called before the next frame is read, which the promise is too late for.
 */

/**
 * @typedef {object} Exchange
 * @property {Outgoing} outgoing
 * @property {Uint8Array} body
 * @property {boolean} [isKept] the body is still there, for another try.
 * @property {number} number
 * @property {number} deadline
 * @property {Wait<any>} wait
 */

export class Requests {
  #session;
  /** @type {Map<number, Exchange>} */
  #open = new Map();
  /** @type {Set<Exchange>} Those that wait for a connection, for room, or for the end of an open one. */
  #waiting = new Set();
  #waitingBytes = 0;
  /** @type {Map<Exchange, ReturnType<typeof setTimeout>>} Calls that have found no provider, until their next try. */
  #paused = new Map();
  /** @type {number | undefined} Undefined before the first connection. */
  #settledAt;
  #lastNumber = 0;
  /** @type {() => void} */
  #onEnd;

  /**
   * @param {Session} session
   * @param {() => void} onEnd is called when one has ended.
   */
  constructor(session, onEnd) {
    this.#session = session;
    this.#onEnd = onEnd;
    session.hasLongPoll = () => [...this.#open.values()].some(({ outgoing }) => outgoing.isLongPoll);
    session.receive(ACK, ([, number]) => this.answer(number, () => undefined));
    session.receive(REPLY, ([, number, encoding = 1], body) => this.answer(number, () => decodePayload(encoding, body)));
    session.receive(RESULT, ([, number, encoding = 0, fault], body) => {
      if (fault && this.#pause(number, fault)) return;
      this.answer(number, () => {
        if (fault) throw errorOfFault(fault, encoding, body);
        return decodePayload(encoding, body);
      });
    });
    session.receive(ERROR, ([, number, code, message, detail, method]) => {
      const error = errorOfCode(code, message, detail);
      if (number) this.#fail(this.#open.get(number), error);
      else session.refused(error, method);
    });
    session.on("open", () => {
      this.#settledAt = this.#settledAt === undefined ? 0 : performance.now() + SETTLING_MS;
      this.#sendWaiting();
    });
    session.on("room", () => this.#sendWaiting());
    session.on("lost", (error) => {
      const bound = [...this.#waiting].filter(({ outgoing }) => outgoing.isBound);
      for (const exchange of [...this.#open.values(), ...bound]) this.#fail(exchange, copyOfLoss(error));
    });
    session.on("closed", (error) => {
      const unsent = [...this.#waiting, ...this.#paused.keys()];
      for (const exchange of unsent) this.#fail(exchange, notSent(new ConnectionLost(error.message)));
    });
  }

  get openCount() {
    return this.#open.size;
  }

  get waitingCount() {
    return this.#waiting.size + this.#paused.size;
  }

  get #isSettling() {
    return this.#session.isLeaving || performance.now() < (this.#settledAt ?? 0);
  }

  /**
   * Sends a frame as soon as there is a connection and room, and resolves to the decoded answer. The error of one that was never
   * sent has `detail.is_sent` false.
   *
   * @param {Outgoing} outgoing
   * @param {WaitOptions & { timeoutMs: number }} options
   * @returns {Promise<any>}
   */
  send(outgoing, options) {
    const session = this.#session;
    if (session.isOpen && !this.#waiting.size && this.#maySend()) return this.sendNow(outgoing, options);
    if (session.isLeaving && outgoing.isNeeded) return this.sendNow(outgoing, options);
    session.checkNotClosed();
    if (outgoing.isBound && !session.isOpen) throw notSent(new ConnectionLost("the connection to the node has ended"));
    // A provider closes a stream that is held late, so the calls of a user's open streams wait only at the gateway.
    const hasLowerLimit = session.callCapacity > session.limits.pending_calls;
    if (hasLowerLimit && outgoing.isCall && outgoing.isBound) return this.sendNow(outgoing, options);
    const mostWaiting = (1 + WAITING_FACTOR) * session.callCapacity - session.limits.pending_calls;
    if (this.#waiting.size >= mostWaiting || this.#waitingBytes >= WAITING_BYTES) {
      throw notSent(new LimitReached(`${this.#waiting.size} calls of this client wait to be sent`, { limit: "pending_calls" }));
    }
    const exchange = this.#exchange(outgoing, options, 0);
    exchange.body = new Uint8Array(exchange.body); // the program may use its bytes again
    this.#startWaiting(exchange);
    return exchange.wait.promise;
  }

  /**
   * Sends a frame behind those that were written before, whatever waits.
   *
   * @param {Outgoing} outgoing
   * @param {WaitOptions} options
   * @returns {Promise<any>}
   */
  sendNow(outgoing, options) {
    this.#session.checkNotClosed();
    if (!this.#session.isWelcomed) throw notSent(new ConnectionLost("there is no connection to the node"));
    const exchange = this.#exchange(outgoing, options, outgoing.isCall ? BACKSTOP_MS : 0);
    this.#write(exchange, options.timeoutMs ?? Infinity);
    return exchange.wait.promise;
  }

  /**
   * Ends an open one. An answer that comes after its deadline or cancellation is ignored.
   *
   * @param {number} number
   * @param {() => unknown} read returns the result, or throws.
   */
  answer(number, read) {
    const exchange = this.#open.get(number);
    if (!exchange) return;
    try {
      const answer = read();
      exchange.outgoing.onAnswer?.(answer);
      exchange.wait.resolve(answer);
    } catch (error) {
      exchange.wait.reject(error);
    }
    this.#remove(exchange);
  }

  /**
   * @param {Outgoing} outgoing
   * @param {WaitOptions} options
   * @param {number} graceMs
   */
  #exchange(outgoing, { timeoutMs = Infinity, signal }, graceMs) {
    /** @type {Exchange} */
    const exchange = {
      outgoing,
      body: outgoing.body ?? NO_BYTES,
      number: 0,
      deadline: performance.now() + timeoutMs,
      wait: new Wait({ timeoutMs: timeoutMs + graceMs, signal }, () => {
        if (!signal?.aborted) this.#session.requestExpired();
        return this.#giveUp(exchange);
      }),
    };
    return exchange;
  }

  /** @param {Exchange} exchange */
  #giveUp(exchange) {
    if (exchange.number && exchange.outgoing.isCall) this.#session.write([CANCEL, exchange.number]);
    this.#remove(exchange);
    if (exchange.number) return new DeadlineExceeded("the gateway did not answer in time; the request may have been executed");
    const missing = this.#session.isOpen ? "room for it" : "connection to the node";
    return notSent(new DeadlineExceeded(`the request was not sent: there was no ${missing} in time`));
  }

  /**
   * Keeps a call that has not run because of this client's reconnection, if it has the time for another try.
   *
   * @param {number} number
   * @param {Header} fault
   */
  #pause(number, [code, , type]) {
    const exchange = this.#open.get(number);
    const isMissing = (type === "away" && code !== "remote_error") || code === "no_provider" || code === "no_such_node";
    if (!exchange?.isKept || !isMissing || !this.#isSettling) return false;
    if (performance.now() + 2 * PAUSE_MS > exchange.deadline) return false;
    if (this.#paused.size >= this.#session.callCapacity) return false;
    this.#paused.set(exchange, setTimeout(() => {
      this.#paused.delete(exchange);
      this.#startWaiting(exchange);
      this.#sendWaiting();
    }, PAUSE_MS));
    this.#open.delete(number);
    exchange.number = 0;
    this.#onEnd();
    return true;
  }

  #maySend() {
    return this.#open.size < this.#session.limits.pending_calls && this.#session.hasRoom;
  }

  #sendWaiting() {
    for (const exchange of this.#waiting) {
      if (!this.#session.isOpen || !this.#maySend()) return;
      this.#stopWaiting(exchange);
      this.#write(exchange, exchange.deadline - performance.now());
    }
  }

  /**
   * @param {Exchange} exchange
   * @param {number} leftMs
   */
  #write(exchange, leftMs) {
    exchange.number = this.#lastNumber = (this.#lastNumber % 0xffffffff) + 1;
    try {
      exchange.outgoing.write(exchange.number, Math.max(1, Math.round(leftMs)), exchange.body);
      this.#open.set(exchange.number, exchange);
    } catch (error) {
      exchange.wait.reject(error);
      this.#onEnd();
    }
    exchange.isKept = exchange.outgoing.waitsForProvider === true && (exchange.body.length <= KEPT_BYTES || this.#isSettling);
    if (!exchange.isKept) exchange.body = NO_BYTES;
    else if (exchange.outgoing.isBorrowed) exchange.body = new Uint8Array(exchange.body);
  }

  /**
   * @param {Exchange | undefined} exchange
   * @param {MajulaError} error
   */
  #fail(exchange, error) {
    if (!exchange) return;
    exchange.wait.reject(error);
    this.#remove(exchange);
  }

  /** @param {Exchange} exchange */
  #startWaiting(exchange) {
    this.#waiting.add(exchange);
    this.#waitingBytes += exchange.body.length;
  }

  /** @param {Exchange} exchange */
  #stopWaiting(exchange) {
    if (this.#waiting.delete(exchange)) this.#waitingBytes -= exchange.body.length;
  }

  /** @param {Exchange} exchange */
  #remove(exchange) {
    this.#stopWaiting(exchange);
    clearTimeout(this.#paused.get(exchange));
    this.#paused.delete(exchange);
    this.#open.delete(exchange.number);
    if (this.#waiting.size) this.#sendWaiting();
    this.#onEnd();
  }
}

/**
 * Returns the `write` of an operation. One that may go to another node carries its time left if the gateway would wait longer,
 * so that it does not begin there long after its error.
 *
 * @param {Session} session
 * @param {string} operation
 * @param {{ wait_s?: unknown, for_s?: unknown }} request
 * @param {string} node
 * @returns {Outgoing["write"]}
 */
export function operationWriter(session, operation, request, node = "") {
  const mayTravel = node !== "" || operation.startsWith("raft.");
  const waitS = request.wait_s ?? request.for_s;
  const limitMs = GATEWAY_MS + (typeof waitS === "number" ? waitS * 1000 : 0);
  return (number, leftMs, body) => {
    const header = [REQUEST, number, operation, MSGPACK, node];
    if (mayTravel && leftMs < limitMs) header.push(leftMs);
    session.write(header, body);
  };
}

/** @param {MajulaError} error */
function notSent(error) {
  error.detail.is_sent = false;
  return error;
}

/** @param {MajulaError} error */
function copyOfLoss(error) {
  return new ConnectionLost(error.message, { ...error.detail });
}

/**
 * @param {Header} fault
 * @param {number} encoding
 * @param {Uint8Array} body the data of a refusal.
 */
function errorOfFault([code, message = "", type = "", retryAfterS = 0], encoding, body) {
  if (code === RemoteError.code) return new RemoteError(message || type, { type: type || "Exception" });
  return errorOfCode(code, message, {
    ...(retryAfterS && { retry_after_s: retryAfterS }),
    ...((type === "unknown" || type === "not_applied") && { outcome: type }),
    ...(type === "away" && { is_away: true }),
    ...(code === "invalid_request" && body.length && { data: decodePayload(encoding, body) }),
  });
}
