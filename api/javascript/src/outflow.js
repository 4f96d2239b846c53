// The private messages to one receiver: numbered, and repeated until a receipt covers them (docs/protocol.md, "Sender").
//
//     base ......... cursor ......... following
//       transmitted     not yet
//
// A broken path loses everything from some message on. So without a receipt the cursor goes back to `base`.
import { randomNumber } from "./calls.js";
import { Expired, NoRoute, NoSuchNode, TooLarge, errorOfCode } from "./errors.js";
import { SEND, appendMessage } from "./frames.js";
import { Writer } from "./msgpack.js";
import { Wait } from "./waiting.js";

/** @import { MessageHeaders } from "../types/index.js" */
/** @import { Header } from "./frames.js" */
/** @import { Session } from "./session.js" */

export const MAX_FLOWS = 4096; // of a client, in each direction
export const WINDOW_MESSAGES = 1024; // a receiver buffers no more
export const WINDOW_BYTES = 4 << 20;

const FIRST_BURST = 16; // messages that are repeated before a receipt comes; each receipt doubles it
const SEND_RUN_BYTES = 64 << 10;
const RECEIPT_MS = 200; // longer than the pauses of a busy receiver
const REFUSED_MS = 50; // by then all gateways know a new client
const REPEAT_LIMIT_MS = 2000;
const PROBE_MS = 250; // an absent receiver gets one message at a time, so often
const PROBE_BYTES_PER_MS = 2048; // a large probe prolongs the pause
const PROBING_MS = 60_000; // a message that has waited longer is repeated only every REPEAT_LIMIT_MS
const UNKNOWN_MS = 5000; // a receiver that has never answered is given up after so long without a route

const NO_ROUTE_CODES = ["no_route", "no_such_node"];
const ABSENT_CODES = [...NO_ROUTE_CODES, "unavailable", "draining"];
const PASSING_CODES = [...ABSENT_CODES, "overloaded"];

/**
 * A message keeps its place until those before it have their outcome.
 *
 * @typedef {object} Entry
 * @property {number} encoding
 * @property {Uint8Array} data
 * @property {MessageHeaders | undefined} headers
 * @property {number} offset bytes of all earlier messages.
 * @property {number} queuedAt
 * @property {number} deadline
 * @property {Wait<"delivered" | "written"> | undefined} wait until its outcome.
 */

export class Outflow {
  number = randomNumber() + 1;
  #session;
  #target;
  #node;
  #onSettled;
  /** The node that has sent a receipt gets the messages behind it too, so that none goes to two clients with one id. */
  #place;
  /** @type {Map<number, Entry>} By their numbers, from `base` on. */
  #entries = new Map();
  #base = 1;
  #cursor = 1;
  #transmitted = 1; // one more than the highest number that was ever transmitted
  #offset = 0;
  #burst = WINDOW_MESSAGES;
  #failures = 0;
  #probes = 0;
  #isHalted = false; // from a refusal to the next attempt
  #isKnown = false; // the receiver has acknowledged something
  #refusal = ""; // the last code, if no receipt has come since
  #awaySince = Infinity;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #timer;

  /**
   * @param {Session} session
   * @param {string} target
   * @param {string} node empty: the gateways find the receiver.
   * @param {(bytes: number) => void} onSettled is called for each message that leaves the flow.
   */
  constructor(session, target, node, onSettled) {
    this.#session = session;
    this.#target = target;
    this.#node = this.#place = node;
    this.#onSettled = onSettled;
  }

  get isIdle() {
    return !this.#entries.size;
  }

  /**
   * @param {Pick<Entry, "encoding" | "data" | "headers">} message
   * @param {number} ttlMs
   */
  add(message, ttlMs) {
    const queuedAt = performance.now();
    /** @type {Wait<"delivered" | "written">} */
    const wait = new Wait({ timeoutMs: ttlMs }, () => {
      const error = this.#hasNoRoute() ? this.#noRoute([]) : this.#expired(ttlMs);
      this.#giveUp([entry], () => error);
      return error;
    });
    /** @type {Entry} */
    const entry = { ...message, offset: this.#offset, queuedAt, deadline: queuedAt + ttlMs, wait };
    this.#offset += entry.data.length;
    this.#entries.set(this.#base + this.#entries.size, entry);
    return wait.promise;
  }

  /** Writes what the window and the connection allow. */
  transmit() {
    const session = this.#session;
    while (session.isOpen && session.hasRoom && !this.#isHalted) {
      const { first, run } = this.#nextRun();
      if (!run.length) return;
      const body = new Writer();
      for (const { data } of run) appendMessage(body, data);
      const ttlMs = Math.max(1, Math.floor(Math.min(...run.map(({ deadline }) => deadline)) - performance.now()));
      const { encoding, headers } = run[0];
      const place = [this.#target, this.#place, this.number, first, this.#base];
      session.write([SEND, ...place, ttlMs, encoding, session.clientId, session.nodeId, "", headers], body.take());
      this.#transmitted = Math.max(this.#transmitted, this.#cursor);
      if (this.#timer === undefined) this.#awaitReceipt();
    }
  }

  /** There is a new connection, whose gateway may have a lower limit. */
  resume() {
    const isOver = (/** @type {Entry} */ { data }) => data.length > this.#session.limits.message_bytes;
    this.#giveUp([...this.#entries.values()].filter(isOver), () => this.#tooLarge());
    this.#failures = this.#probes = 0;
    this.#awaySince = Infinity;
    this.#repeat();
  }

  /** @param {() => Error} error for each message without an outcome. */
  end(error) {
    this.#giveUp([...this.#entries.values()], error);
  }

  /** @param {Header} receipt */
  receive([, , , , upTo, , state = "delivered", code = "", source = "", sourceNode = ""]) {
    if ((source && source !== this.#target) || (this.#node && sourceNode && sourceNode !== this.#node)) return;
    if (!code) this.#acknowledged(upTo, state === "written" ? "written" : "delivered", sourceNode);
    else if (upTo >= this.#base) this.#refused(upTo, code, sourceNode.split("\n"));
  }

  /** Consecutive messages that can share a frame. */
  #nextRun() {
    const limitBytes = Math.min(SEND_RUN_BYTES, this.#session.limits.message_bytes);
    const windowEnd = (this.#entries.get(this.#base)?.offset ?? 0) + WINDOW_BYTES;
    /** @type {Entry[]} */
    const run = [];
    let bytes = 0;
    for (; this.#cursor < this.#base + this.#burst; this.#cursor++) {
      const entry = this.#entries.get(this.#cursor);
      if (!entry || (this.#cursor > this.#base && entry.offset + entry.data.length > windowEnd)) break;
      bytes += 4 + entry.data.length;
      const joins = entry.wait && bytes <= limitBytes && entry.encoding === run[0]?.encoding && !entry.headers && !run[0].headers;
      if (run.length && !joins) break;
      if (entry.wait) run.push(entry);
    }
    return { first: this.#cursor - run.length, run };
  }

  /**
   * @param {number} upTo
   * @param {"delivered" | "written"} state
   * @param {string} node
   */
  #acknowledged(upTo, state, node) {
    const wasHalted = this.#isHalted;
    const base = this.#base;
    this.#isKnown = true;
    this.#refusal = "";
    this.#awaySince = Infinity;
    this.#place = node || this.#place;
    for (let number = base; number <= upTo && number < this.#transmitted; number++) {
      const entry = /** @type {Entry} */ (this.#entries.get(number));
      entry.wait?.resolve(state);
      entry.wait = undefined;
    }
    this.#advance();
    if (this.#base > base) {
      this.#failures = this.#probes = 0;
      this.#burst = Math.min(Math.max(2 * this.#burst, FIRST_BURST), WINDOW_MESSAGES);
      if (!this.isIdle) this.#awaitReceipt();
    }
    if (wasHalted) this.#repeat(); // the receiver is back
    else this.transmit();
  }

  /**
   * @param {number} upTo
   * @param {string} code
   * @param {string[]} nodes those that have a client with this id.
   */
  #refused(upTo, code, nodes) {
    const all = [...this.#entries.values()];
    const transmitted = all.slice(0, this.#transmitted - this.#base);
    this.#refusal = code;
    if (code === TooLarge.code) {
      this.#giveUp(all.slice(upTo - this.#base, upTo - this.#base + 1), () => this.#tooLarge());
      this.#repeat();
    } else if (!PASSING_CODES.includes(code)) {
      this.#giveUp(transmitted, () => this.#denied(code));
    } else if (this.#hasNoRoute() && nodes.length > 1) this.#giveUp(transmitted, () => this.#noRoute(nodes));
    else if (!this.#isHalted) this.#halt(all);
  }

  /** @param {Entry[]} all */
  #halt(all) {
    const now = performance.now();
    const isAway = NO_ROUTE_CODES.includes(this.#refusal);
    this.#awaySince = isAway ? Math.min(this.#awaySince, now) : Infinity;
    const leftMs = this.#awaySince + UNKNOWN_MS - now;
    if (leftMs <= 0) {
      this.#place = this.#node;
      if (!this.#isKnown) this.#giveUp(all.filter(({ queuedAt }) => queuedAt + UNKNOWN_MS <= now), () => this.#noRoute([]));
    }
    if (this.isIdle) return;
    this.#isHalted = true;
    if (ABSENT_CODES.includes(this.#refusal)) this.#probeLater(now, leftMs > 0 ? leftMs : Infinity);
    else this.#repeatAfter(REFUSED_MS);
  }

  /**
   * @param {number} now
   * @param {number} limitMs
   */
  #probeLater(now, limitMs) {
    const { queuedAt, data } = /** @type {Entry} */ (this.#entries.get(this.#base));
    const probeMs = now < queuedAt + PROBING_MS ? PROBE_MS + data.length / PROBE_BYTES_PER_MS : Infinity;
    const pauseMs = Math.min(REFUSED_MS * 2 ** this.#probes, probeMs, limitMs, REPEAT_LIMIT_MS);
    const burst = this.#probes ? 1 : FIRST_BURST; // the first refusal only begins the search
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#repeat(burst), pauseMs);
    this.#probes += 1;
    this.#failures = 0; // a returning path may lose the first probe
  }

  /** The time for a receipt begins when the gateway has read the message, which takes long on a slow line. */
  #awaitReceipt() {
    clearTimeout(this.#timer);
    const timer = setTimeout(() => this.#session.ping(() => {
      if (this.#timer === timer) this.#repeatAfter(RECEIPT_MS);
    }), RECEIPT_MS);
    this.#timer = timer;
  }

  /** @param {number} firstMs doubles with each failure. */
  #repeatAfter(firstMs) {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#repeat(), Math.min(REPEAT_LIMIT_MS, firstMs * 2 ** this.#failures));
    this.#failures += 1;
  }

  #repeat(burst = FIRST_BURST) {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#isHalted = false;
    this.#cursor = this.#base;
    if (this.#transmitted > this.#base) this.#burst = burst;
    this.transmit();
  }

  /**
   * @param {Entry[]} entries
   * @param {() => Error} error
   */
  #giveUp(entries, error) {
    for (const entry of entries) {
      entry.wait?.reject(error());
      entry.wait = undefined;
    }
    this.#advance();
    if (!this.isIdle && this.#timer === undefined) this.#awaitReceipt();
  }

  /** Moves `base` to the first message without an outcome. */
  #advance() {
    for (let entry; (entry = this.#entries.get(this.#base)) && !entry.wait; ) {
      this.#entries.delete(this.#base);
      this.#base += 1;
      this.#onSettled(entry.data.length);
    }
    this.#cursor = Math.max(this.#cursor, this.#base);
    this.#transmitted = Math.max(this.#transmitted, this.#base);
    if (!this.isIdle) return;
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#place = this.#node;
    this.#failures = this.#probes = 0;
    this.#awaySince = Infinity;
    this.#isHalted = false;
  }

  #hasNoRoute() {
    return NO_ROUTE_CODES.includes(this.#refusal) && !this.#isKnown;
  }

  /** @param {string[]} nodes */
  #noRoute(nodes) {
    const client = this.#target;
    const node = this.#node;
    if (nodes.length) {
      return new NoRoute(`there is a client '${client}' at each of ${nodes.join(", ")}: name the node`, { client, nodes });
    }
    if (this.#refusal === NoSuchNode.code) return new NoSuchNode(`no node '${node}' can be reached from here`, { node });
    return new NoRoute(`there is no client '${client}'${node && ` at '${node}'`}`, { client });
  }

  /** @param {number} ttlMs */
  #expired(ttlMs) {
    return new Expired(`'${this.#target}' has not acknowledged the message in ${ttlMs} ms`, { client: this.#target });
  }

  /** @param {string} code */
  #denied(code) {
    const client = this.#target;
    const cause = code === "permission_denied" ? `the token, or the policy of the receiver's node, lacks send:${client}` : code;
    return errorOfCode(code, `the message to '${client}' was refused: ${cause}`, { client });
  }

  #tooLarge() {
    const client = this.#target;
    return new TooLarge(`the message to '${client}' is over limits.message_bytes of a gateway on its way`, { client });
  }
}
