// The private messages that come to this client: in order, each once, and acknowledged (docs/protocol.md, "Receiver").
import { InvalidRequest, messageOf } from "./errors.js";
import { RECEIPT, SEND, splitRun } from "./frames.js";
import { Inbox } from "./inbox.js";
import { MAX_FLOWS, WINDOW_BYTES, WINDOW_MESSAGES } from "./outflow.js";
import { RAW, decodePayload } from "./payloads.js";
import { NO_HEADERS } from "./topics.js";

/** @import { MessageHeaders, PrivateMessage } from "../types/index.js" */
/** @import { Header } from "./frames.js" */
/** @import { Session } from "./session.js" */

const INBOX_MESSAGES = 4096;
const INBOX_BYTES = 16 << 20;
const EARLY_BYTES = 64 << 20; // of all flows
const EARLY_ENTRY_BYTES = 256; // what a message takes beside its data
const MAX_TOLD = 64; // early messages that a receipt names; the others may be repeated needlessly

/** @typedef {{ encoding: number, data: Uint8Array, headers: MessageHeaders, deadline: number }} Arrival */

/**
 * @typedef {object} Inflow
 * @property {string} source
 * @property {string} sourceNode
 * @property {string} via
 * @property {number} flow
 * @property {number} expected
 * @property {Map<number, Arrival>} early those that wait for earlier ones, as small messages overtake large ones, or for room.
 * @property {number} earlyBytes
 */

export class Inflows {
  /** @type {Inbox<PrivateMessage>} */
  inbox;
  #session;
  /** @type {Map<string, Inflow>} In the order of their last frames. */
  #flows = new Map();
  /** @type {Set<Inflow>} Those whose next message has found the inbox full. */
  #stalled = new Set();
  #earlyBytes = 0;
  #isStopped = false;

  /** @param {Session} session */
  constructor(session) {
    this.#session = session;
    this.inbox = new Inbox((error) => session.report(error));
    this.inbox.onRoom = () => {
      if (!this.#stalled.size || !this.#hasRoom()) return;
      const stalled = [...this.#stalled];
      this.#stalled.clear();
      queueMicrotask(() => stalled.forEach((inflow) => this.#release(inflow, [])));
    };
    session.receive(SEND, (header, body) => this.#arrived(header, body));
    // A sender that got `no_route` meanwhile goes on at once.
    session.on("open", () => this.#flows.forEach((inflow) => this.#acknowledge(inflow)));
    session.on("closed", (error, isRefused) => {
      this.#isStopped = true;
      this.inbox.end(isRefused ? error : undefined);
    });
  }

  /** Takes no further messages: they stay with their senders. Resolves when the callback has handled those that came. */
  async stop() {
    this.#isStopped = true;
    await this.inbox.untilHandled();
  }

  #hasRoom() {
    return !this.#isStopped && this.inbox.count < INBOX_MESSAGES && this.inbox.bytes < INBOX_BYTES;
  }

  /**
   * @param {Header} header
   * @param {Uint8Array} body
   */
  #arrived([, , , flow, first, oldest, ttlMs, encoding = RAW, source = "", sourceNode = "", via = "", given], body) {
    const inflow = this.#inflow({ source, sourceNode, via, flow, expected: oldest, early: new Map(), earlyBytes: 0 });
    if (oldest > inflow.expected) { // the sender has given up the earlier ones
      inflow.expected = oldest;
      this.#dropEarly(inflow, (number) => number < oldest);
    }
    const headers = given ? Object.freeze(given) : NO_HEADERS;
    const deadline = performance.now() + ttlMs;
    const hasRoom = this.#hasRoom();
    /** @type {Arrival[]} */
    const next = [];
    splitRun(body).forEach((data, index) => {
      const number = first + index;
      const arrival = { encoding, data, headers, deadline };
      if (hasRoom && number === inflow.expected + next.length) next.push(arrival);
      else if (number >= inflow.expected) this.#keepEarly(inflow, number, arrival);
    });
    this.#release(inflow, next);
  }

  /**
   * Delivers the next messages, and the early ones that follow them.
   *
   * @param {Inflow} inflow
   * @param {Arrival[]} next
   */
  #release(inflow, next) {
    const { source, sourceNode, flow, expected, early } = inflow;
    const now = performance.now();
    if (this.#hasRoom()) {
      for (let arrival; (arrival = early.get(expected + next.length)) && arrival.deadline > now; ) next.push(arrival);
    } else if (early.has(expected + next.length)) this.#stalled.add(inflow);
    inflow.expected += next.length;
    if (next.length) this.#dropEarly(inflow, (number) => number < inflow.expected);
    this.#acknowledge(inflow); // first, because the callback may close the client
    next.forEach(({ encoding, data, headers }, index) => {
      const messageId = `${flow.toString(16)}-${expected + index}`;
      try {
        this.inbox.put({ source, sourceNode, payload: decodePayload(encoding, data), headers, messageId }, data.length);
      } catch (error) {
        this.#session.report(new InvalidRequest(`a message from '${source}' was dropped: ${messageOf(error)}`, { source }));
      }
    });
  }

  /**
   * One that finds no room is left to its sender, which repeats it.
   *
   * @param {Inflow} inflow
   * @param {number} number
   * @param {Arrival} arrival
   */
  #keepEarly(inflow, number, arrival) {
    const isFull = inflow.earlyBytes >= WINDOW_BYTES || this.#earlyBytes >= EARLY_BYTES;
    if (isFull || number >= inflow.expected + WINDOW_MESSAGES || inflow.early.has(number)) return;
    inflow.early.set(number, { ...arrival, data: new Uint8Array(arrival.data) }); // a view would keep its whole frame
    inflow.earlyBytes += arrival.data.length + EARLY_ENTRY_BYTES;
    this.#earlyBytes += arrival.data.length + EARLY_ENTRY_BYTES;
    if (this.#earlyBytes < EARLY_BYTES) return;
    const now = performance.now();
    for (const other of this.#flows.values()) this.#dropEarly(other, (_, { deadline }) => deadline <= now);
  }

  /**
   * @param {Inflow} inflow
   * @param {(number: number, arrival: Arrival) => boolean} isOver
   */
  #dropEarly(inflow, isOver) {
    for (const [number, arrival] of inflow.early) {
      if (!isOver(number, arrival)) continue;
      inflow.early.delete(number);
      inflow.earlyBytes -= arrival.data.length + EARLY_ENTRY_BYTES;
      this.#earlyBytes -= arrival.data.length + EARLY_ENTRY_BYTES;
    }
  }

  /** @param {Inflow} fresh the flow, if it is unknown. */
  #inflow(fresh) {
    const key = [fresh.sourceNode, fresh.source, fresh.via, fresh.flow].join("\n");
    const inflow = this.#flows.get(key) ?? fresh;
    this.#flows.delete(key);
    this.#flows.set(key, inflow);
    if (this.#flows.size > MAX_FLOWS) {
      const [[silentKey, longestSilent]] = this.#flows;
      this.#flows.delete(silentKey);
      this.#stalled.delete(longestSilent);
      this.#dropEarly(longestSilent, () => true);
    }
    return inflow;
  }

  /** @param {Inflow} inflow */
  #acknowledge({ source, sourceNode, via, flow, expected, early }) {
    const { clientId, nodeId } = this.#session;
    const received = [...early.keys()].slice(0, MAX_TOLD);
    this.#session.write([RECEIPT, source, sourceNode, flow, expected - 1, received, "delivered", "", clientId, nodeId, via]);
  }
}
