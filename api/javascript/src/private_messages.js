// Messages from one client to another, once and in order. Both ends number and acknowledge them; gateways keep nothing.
import { IS, checkName, checkOptions, checkValue } from "./checks.js";
import { ConnectionLost, Overloaded, TooLarge } from "./errors.js";
import { RECEIPT } from "./frames.js";
import { Inflows } from "./inflows.js";
import { MAX_FLOWS, Outflow } from "./outflow.js";
import { NO_BYTES, RAW, encodePayload } from "./payloads.js";
import { Change, LEFT } from "./waiting.js";

/** @import * as api from "../types/index.js" */
/** @import { Session } from "./session.js" */

const TTL_MS = 60_000;
const MAX_UNSETTLED = 65_536;
const MAX_UNSETTLED_BYTES = 64 << 20;
const HEADERS_CHARACTERS = 8192;

const SEND_OPTIONS = { node: IS.name, ttlMs: IS.timeout, headers: IS.headers };

export class PrivateMessages {
  #session;
  /** @type {Map<string, Outflow>} By node and receiver. */
  #outflows = new Map();
  /** @type {Map<number, Outflow>} Those with unsettled messages, by their numbers. */
  #active = new Map();
  /** @type {Set<Outflow>} Those with new messages, which leave together. */
  #due = new Set();
  #unsettled = 0;
  #unsettledBytes = 0;
  #settled = new Change();
  #inflows;

  /** @param {Session} session */
  constructor(session) {
    this.#session = session;
    this.#inflows = new Inflows(session);
    session.receive(RECEIPT, (header) => this.#active.get(header[3])?.receive(header));
    session.on("room", () => this.#active.forEach((flow) => flow.transmit()));
    session.on("open", () => this.#active.forEach((flow) => flow.resume()));
    session.on("closed", () => {
      const unknown = () => new ConnectionLost("the client was closed before the message was acknowledged");
      for (const flow of this.#active.values()) flow.end(unknown);
    });
  }

  /**
   * @param {string} client
   * @param {unknown} [payload]
   * @param {api.SendOptions} [options]
   */
  send(client, payload = NO_BYTES, options = undefined) {
    const { node = "", ttlMs = TTL_MS, headers } = checkOptions(options, SEND_OPTIONS);
    checkName(client, "the id of a client");
    this.#session.checkNotClosed();
    if (headers && Object.entries(headers).flat().join("").length > HEADERS_CHARACTERS) {
      throw new TooLarge("the headers of this message are too large", { limit_bytes: HEADERS_CHARACTERS });
    }
    const { encoding, data } = encodePayload(payload, this.#session.limits.message_bytes);
    if (this.#unsettled >= MAX_UNSETTLED || this.#unsettledBytes >= MAX_UNSETTLED_BYTES) {
      throw new Overloaded(`${this.#unsettled} private messages are not acknowledged yet; this one was not sent`);
    }
    const flow = this.#outflow(client, node);
    this.#active.set(flow.number, flow);
    this.#unsettled += 1;
    this.#unsettledBytes += data.length;
    if (!this.#due.size) queueMicrotask(() => this.#transmitDue());
    this.#due.add(flow);
    const kept = encoding === RAW ? new Uint8Array(data) : data;
    return flow.add({ encoding, data: kept, headers: headers && { ...headers } }, ttlMs);
  }

  /** @param {api.Callback<api.PrivateMessage> | null} callback */
  setCallback(callback) {
    if (callback !== null) checkValue(callback, "the callback", IS.function);
    this.#inflows.inbox.setCallback(callback ?? undefined);
  }

  /** @returns {AsyncIterableIterator<api.PrivateMessage>} */
  iterate() {
    const end = /** @type {const} */ ({ done: true, value: undefined });
    let loop = new AbortController();
    const iterator = {
      next: async () => {
        const { signal } = loop;
        if (signal.aborted) return end;
        return this.#inflows.inbox.next({ signal }).catch((error) => (error === LEFT ? end : Promise.reject(error)));
      },
      async return() {
        loop.abort(LEFT); // a loop that still waited would take a message from its successor
        return end;
      },
      [Symbol.asyncIterator]() {
        if (loop.signal.aborted) loop = new AbortController(); // a further loop goes on where the last one has left
        return iterator;
      },
    };
    return iterator;
  }

  stopReceiving() {
    return this.#inflows.stop();
  }

  /** Resolves when every sent message has its outcome. */
  async untilSettled() {
    while (this.#unsettled) await this.#settled.next();
  }

  #transmitDue() {
    for (const flow of this.#due) flow.transmit();
    this.#due.clear();
  }

  /**
   * @param {string} client
   * @param {string} node
   */
  #outflow(client, node) {
    const key = `${node}\n${client}`;
    const known = this.#outflows.get(key);
    if (known) return known;
    if (this.#outflows.size >= MAX_FLOWS) this.#forgetIdleOutflow();
    const flow = new Outflow(this.#session, client, node, (bytes) => {
      this.#unsettled -= 1;
      this.#unsettledBytes -= bytes;
      if (flow.isIdle) this.#active.delete(flow.number);
      if (!this.#unsettled) this.#settled.announce();
    });
    this.#outflows.set(key, flow);
    return flow;
  }

  #forgetIdleOutflow() {
    for (const [key, flow] of this.#outflows) {
      if (!flow.isIdle) continue;
      this.#outflows.delete(key);
      return;
    }
    throw new Overloaded(`messages to ${MAX_FLOWS} clients are not acknowledged yet; this one was not sent`);
  }
}
