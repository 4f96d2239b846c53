// Leaves a silent gateway, but only for a connection on which a gateway has answered.
//
// A silence begins when a request has expired, and ends with the next message of the gateway. Until then the client repeats a
// round: it pings, waits, and probes its addresses. api/sdk/silence.py has the same rules, and the reasons for the times.
import { REPLY, REQUEST } from "./frames.js";
import { pack } from "./msgpack.js";
import { MSGPACK, decodePayload } from "./payloads.js";

/** @import { Address } from "./address.js" */
/** @import { Connection, ConnectionOwner } from "./connection.js" */

const LONG_POLL_MS = 3000; // while a watch waits, so much time without a message counts as an expired request
const PONG_MS = 1000;
const FIRST_ANSWER_MS = 3000;
const GRACE_MS = 1000; // after the first answer, for the client's own gateway
const FIRST_ROUND_PAUSE_MS = 500;
const MAX_ROUND_PAUSE_MS = 8000;
const MAX_ADDRESSES = 4; // of one round

/**
 * @typedef {object} FailoverOwner
 * @property {Address} address of the present connection.
 * @property {Address[]} addresses
 * @property {{ client_id: string, secret: string }} probe
 * @property {() => boolean} hasLongPoll
 * @property {(address: Address, owner: ConnectionOwner) => Connection | undefined} connect
 * @property {(address: Address, spare: Connection) => void} leave
 */

/** It lives as long as one open connection. */
export class Failover {
  #owner;
  #connection;
  #heardAt = performance.now();
  /** @type {{ pauseMs: number, recoveredAt: number } | undefined} */
  #silence;
  /** @type {Map<Connection, { address: Address, status?: string }>} The connections of this round, with their answers. */
  #probes = new Map();
  /** @type {ReturnType<typeof setTimeout> | undefined} For the next step of the round. */
  #timer;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #longPollTimer;

  /**
   * @param {Connection} connection
   * @param {FailoverOwner} owner
   */
  constructor(connection, owner) {
    this.#connection = connection;
    this.#owner = owner;
    this.#checkLongPolls();
  }

  heard() {
    this.#heardAt = performance.now();
    if (!this.#silence) return;
    this.#silence = undefined;
    this.#closeProbes();
  }

  /** A request has expired without an answer. */
  suspect() {
    if (this.#silence) return;
    this.#silence = { pauseMs: FIRST_ROUND_PAUSE_MS, recoveredAt: Infinity };
    this.#ping();
  }

  stop() {
    clearTimeout(this.#longPollTimer);
    this.#closeProbes();
  }

  #checkLongPolls() {
    const leftMs = this.#heardAt + LONG_POLL_MS - performance.now();
    if (leftMs <= 0 && this.#owner.hasLongPoll()) this.suspect();
    this.#longPollTimer = setTimeout(() => this.#checkLongPolls(), leftMs > 0 ? leftMs : LONG_POLL_MS);
  }

  #ping() {
    this.#after(PONG_MS * (1 + Math.random() / 2), () => this.#probeAll());
    this.#connection.ping();
  }

  #probeAll() {
    const { address: present, addresses } = this.#owner;
    const others = addresses.filter((address) => address !== present);
    this.#after(FIRST_ANSWER_MS, () => this.#endRound());
    this.#probe(present);
    for (let count = 1; count < MAX_ADDRESSES && others.length; count++) {
      const [drawn] = others.splice(Math.floor(Math.random() * others.length), 1);
      this.#probe(drawn);
    }
  }

  /** @param {Address} address */
  #probe(address) {
    /** @type {{ address: Address, status?: string }} */
    const probe = { address };
    const connection = this.#owner.connect(address, {
      opened: () => {
        connection?.write([REQUEST, 0, "sessions.probe", MSGPACK, ""], pack(this.#owner.probe));
      },
      received: ([type], body) => {
        if (type !== REPLY) return; // a refusal, after which the gateway closes the connection
        if (!this.#answered().length) this.#after(GRACE_MS, () => this.#endRound());
        probe.status = /** @type {{ session: string }} */ (decodePayload(MSGPACK, body)).session;
      },
      lost: () => {
        if (connection) this.#probes.delete(connection);
      },
    });
    if (connection) this.#probes.set(connection, probe);
  }

  #answered() {
    return [...this.#probes].filter(([, { status }]) => status);
  }

  #endRound() {
    const silence = this.#silence;
    if (!silence) return;
    const now = performance.now();
    const answered = this.#answered();
    const statuses = answered.map(([, { status }]) => status);
    if (silence.recoveredAt === Infinity && statuses.some((status) => status !== "absent")) {
      // After an outage a new connection works at once. TCP doubles its pauses, so the old one may need as long again.
      silence.recoveredAt = now + (now - this.#heardAt);
    }
    const mayRecover = silence.recoveredAt !== Infinity && now < silence.recoveredAt;
    if (answered.length && !statuses.includes("active") && !mayRecover) {
      const [[spare, { address }]] = answered;
      this.#probes.delete(spare);
      this.#owner.leave(address, spare);
      return;
    }
    this.#closeProbes();
    this.#after(silence.pauseMs * (0.5 + Math.random() / 2), () => this.#ping());
    silence.pauseMs = Math.min(2 * silence.pauseMs, MAX_ROUND_PAUSE_MS);
  }

  #closeProbes() {
    clearTimeout(this.#timer);
    for (const connection of this.#probes.keys()) connection.abort();
    this.#probes.clear();
  }

  /**
   * @param {number} delayMs
   * @param {() => void} step
   */
  #after(delayMs, step) {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(step, delayMs);
  }
}
