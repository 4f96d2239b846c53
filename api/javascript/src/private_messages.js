// Messages from one client to another, once and in order. Both ends number and acknowledge them; gateways keep nothing.
import { IS, checkName, checkOptions, checkValue } from "./checks.js";
import { ConnectionLost, InvalidRequest, Overloaded, TooLarge, messageOf } from "./errors.js";
import { RECEIPT, SEND, splitRun } from "./frames.js";
import { Inbox } from "./inbox.js";
import { Outflow } from "./outflow.js";
import { NO_BYTES, RAW, decodePayload, encodePayload } from "./payloads.js";
import { NO_HEADERS } from "./topics.js";
import { Change } from "./waiting.js";

/** @import * as api from "../types/index.js" */
/** @import { Header } from "./frames.js" */
/** @import { Session } from "./session.js" */

const TTL_MS = 60_000;
const MAX_FLOWS = 4096; // in each direction
const MAX_UNSETTLED = 65_536;
const MAX_UNSETTLED_BYTES = 64 << 20;
const HEADERS_CHARACTERS = 8192;
const INBOX_MESSAGES = 4096;
const INBOX_BYTES = 16 << 20;

const SEND_OPTIONS = { node: IS.name, ttlMs: IS.timeout, headers: IS.headers };

/** @typedef {{ source: string, sourceNode: string, via: string, flow: number, expected: number }} Inflow */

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
  /** @type {Map<string, Inflow>} In the order of their last frames. */
  #inflows = new Map();
  /** @type {Inbox<api.PrivateMessage>} */
  #inbox;
  #takesMessages = true;

  /** @param {Session} session */
  constructor(session) {
    this.#session = session;
    this.#inbox = new Inbox((error) => session.report(error));
    session.receive(SEND, (header, body) => this.#arrived(header, body));
    session.receive(RECEIPT, (header) => this.#active.get(header[3])?.receive(header));
    session.on("room", () => this.#active.forEach((flow) => flow.transmit()));
    session.on("open", () => {
      for (const flow of this.#active.values()) flow.resume();
      for (const inflow of this.#inflows.values()) this.#acknowledge(inflow); // a sender that got `no_route` goes on at once
    });
    session.on("closed", (error, isRefused) => {
      const unknown = () => new ConnectionLost("the client was closed before the message was acknowledged");
      for (const flow of this.#active.values()) flow.end(unknown);
      this.#inbox.end(isRefused ? error : undefined);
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
    this.#inbox.setCallback(callback ?? undefined);
  }

  /** @returns {AsyncIterableIterator<api.PrivateMessage>} */
  iterate() {
    const iterator = { next: () => this.#inbox.next(), [Symbol.asyncIterator]: () => iterator };
    return iterator;
  }

  /** Takes no further messages: they stay with their senders. Resolves when the callback has handled those that came. */
  async stopReceiving() {
    this.#takesMessages = false;
    await this.#inbox.untilHandled();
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

  /**
   * Messages beyond a gap, and those that find the inbox full, are left to their sender, which repeats them.
   *
   * @param {Header} header
   * @param {Uint8Array} body
   */
  #arrived([, , , flow, sequence, oldest, , encoding = RAW, source = "", sourceNode = "", via = "", given], body) {
    const inflow = this.#inflow({ source, sourceNode, via, flow, expected: oldest });
    const first = Math.max(inflow.expected, oldest); // the sender has given up those below `oldest`
    const hasRoom = this.#takesMessages && this.#inbox.count < INBOX_MESSAGES && this.#inbox.bytes < INBOX_BYTES;
    const fresh = hasRoom && sequence <= first ? splitRun(body).slice(first - sequence) : [];
    const headers = given ? Object.freeze(given) : NO_HEADERS;
    inflow.expected = first + fresh.length;
    this.#acknowledge(inflow); // first, because the callback may close the client
    fresh.forEach((data, index) => {
      const messageId = `${flow.toString(16)}-${first + index}`;
      try {
        this.#inbox.put({ source, sourceNode, payload: decodePayload(encoding, data), headers, messageId }, data.length);
      } catch (error) {
        this.#session.report(new InvalidRequest(`a message from '${source}' was dropped: ${messageOf(error)}`, { source }));
      }
    });
  }

  /** @param {Inflow} fresh the flow, if it is unknown. */
  #inflow(fresh) {
    const key = [fresh.sourceNode, fresh.source, fresh.via, fresh.flow].join("\n");
    const inflow = this.#inflows.get(key) ?? fresh;
    this.#inflows.delete(key);
    this.#inflows.set(key, inflow);
    const [longestSilent] = this.#inflows.size > MAX_FLOWS ? this.#inflows.keys() : [];
    if (longestSilent !== undefined) this.#inflows.delete(longestSilent);
    return inflow;
  }

  /** @param {Inflow} inflow */
  #acknowledge({ source, sourceNode, via, flow, expected }) {
    const { clientId, nodeId } = this.#session;
    this.#session.write([RECEIPT, source, sourceNode, flow, expected - 1, [], "delivered", "", clientId, nodeId, via]);
  }
}
