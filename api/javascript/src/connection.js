// One WebSocket: frames in both directions, and how much of what was sent the gateway has not read yet.
//
// A WebSocket takes any amount, and has no event for a buffer that has emptied. So a PING follows each portion, and its PONG
// confirms it. This needs no timer, which a hidden tab would delay.
import { ConnectionLost, ProtocolError, messageOf } from "./errors.js";
import { BYE, FrameReader, Outbox, PING, PONG } from "./frames.js";
import { Wait } from "./waiting.js";

/** @import { Header, Receiver } from "./frames.js" */
/** @import { MajulaError } from "./errors.js" */

/** Of a WebSocket message, and between two PINGs. A gateway with the lowest `message_bytes` takes twice as much. */
export const PORTION_BYTES = 128 << 10;

const QUIET_MICROTASKS = 3; // as many as pass between two turns of a loop that awaits an async function

/**
 * @typedef {object} ConnectionOwner
 * @property {() => void} opened
 * @property {Receiver} received
 * @property {() => void} [heard] a message has come.
 * @property {() => void} [confirmed] the gateway has read more.
 * @property {(error: MajulaError) => void} lost
 */

export class Connection {
  wasOpen = false;
  /** Publications that were written, and that no PONG has confirmed. */
  #unconfirmedMessages = 0;
  #unconfirmedBytes = 0;
  /** The part of both that no PING follows yet. */
  #unmarked = { bytes: 0, messages: 0 };
  /** @type {Map<number, { bytes: number, messages: number, answered?: () => void }>} */
  #pings = new Map();
  #lastPing = 0;
  #outbox = new Outbox();
  #reader = new FrameReader();
  #isFlushing = false;
  #isHeard = false;
  #socket;
  #markBytes;
  /** @type {ConnectionOwner | undefined} */
  #owner;
  /** @type {Wait<void>} */
  #ended = new Wait();

  /**
   * @param {WebSocket & { terminate?: () => void }} socket
   * @param {number} bufferBytes
   * @param {ConnectionOwner} owner
   */
  constructor(socket, bufferBytes, owner) {
    this.#socket = socket;
    this.#markBytes = Math.min(PORTION_BYTES, bufferBytes / 4); // so a PING is under way before anything waits for room
    this.#owner = owner;
    socket.binaryType = "arraybuffer";
    socket.onopen = () => {
      this.wasOpen = true;
      this.#owner?.opened();
    };
    socket.onmessage = ({ data }) => this.#read(data);
    socket.onerror = () => this.#end(new ConnectionLost("the WebSocket failed"));
    socket.onclose = ({ code, reason }) => this.#end(new ConnectionLost(reason || `the WebSocket closed with code ${code}`));
  }

  /** What the gateway may not have read yet. */
  get backlogBytes() {
    return this.#unconfirmedBytes + this.#outbox.length;
  }

  get backlogMessages() {
    return this.#unconfirmedMessages + this.#outbox.messages;
  }

  /** @param {ConnectionOwner} owner takes over this open connection. */
  handOver(owner) {
    this.#owner = owner;
    owner.opened();
  }

  /** Whether anything has come since the last question. */
  takeHeard() {
    const wasHeard = this.#isHeard;
    this.#isHeard = false;
    return wasHeard;
  }

  /**
   * @param {Header} header
   * @param {Uint8Array} [body]
   */
  write(header, body) {
    this.#outbox.frame(header, body);
    this.#added();
  }

  /** @type {Outbox["publication"]} */
  publication(header, data, runBytes) {
    this.#outbox.publication(header, data, runBytes);
    this.#added();
  }

  /**
   * Writes frames that have waited for a connection.
   *
   * @param {ReturnType<Outbox["take"]>} portion
   */
  writePortion(portion) {
    this.flush();
    this.#send(portion);
    if (this.#unmarked.bytes >= this.#markBytes) this.ping();
  }

  flush() {
    if (!this.#outbox.length) return;
    if (this.#unmarked.bytes + this.#outbox.length >= this.#markBytes) this.ping(); // in one message with what waits
    else this.#send(this.#outbox.take());
  }

  /** @param {() => void} [answered] is called when the gateway has read everything before. */
  ping(answered) {
    const number = ++this.#lastPing;
    this.#outbox.frame([PING, number]);
    this.#send(this.#outbox.take());
    this.#pings.set(number, { ...this.#unmarked, answered });
    this.#unmarked = { bytes: 0, messages: 0 };
  }

  /** Asks for the confirmation of what has none, unless a PING is under way. */
  confirm() {
    if (this.#unmarked.messages && !this.#pings.size) this.ping();
  }

  /**
   * Closes the connection in order: the gateway reads everything, and ends the session. The owner hears nothing more.
   *
   * @param {number} timeoutMs
   */
  async finish(timeoutMs) {
    this.#owner = undefined;
    const timer = setTimeout(() => this.abort(), timeoutMs);
    this.ping(() => this.leave());
    await this.#ended.promise;
    clearTimeout(timer);
  }

  /** Ends the session behind all that was written, and waits for no confirmation. The owner hears nothing more. */
  leave() {
    this.#owner = undefined;
    this.write([BYE]);
    this.flush();
    this.#socket.close(1000);
  }

  /** The owner hears nothing more. */
  abort() {
    this.#owner = undefined;
    this.#ended.resolve();
    if (this.#socket.terminate) this.#socket.terminate(); // only the package `ws` has it
    else this.#socket.close();
  }

  #added() {
    if (this.#outbox.length >= PORTION_BYTES / 2) this.flush(); // the next large frame would move these bytes again
    else if (!this.#isFlushing) this.#flushWhenQuiet();
  }

  /** Frames of one turn of the event loop leave together, also those of a loop that awaits each publication. */
  async #flushWhenQuiet() {
    this.#isFlushing = true;
    for (let quiet = 0, length = this.#outbox.length; quiet < QUIET_MICROTASKS; length = this.#outbox.length) {
      await undefined;
      quiet = length === this.#outbox.length ? quiet + 1 : 0;
    }
    this.#isFlushing = false;
    this.flush();
  }

  /** @param {ReturnType<Outbox["take"]>} portion */
  #send({ bytes, messages }) {
    // A browser logs an error for each message to a socket that is closing.
    for (let at = 0; at < bytes.length && this.#socket.readyState === this.#socket.OPEN; at += PORTION_BYTES) {
      this.#socket.send(bytes.subarray(at, at + PORTION_BYTES));
    }
    this.#unconfirmedBytes += bytes.length;
    this.#unconfirmedMessages += messages;
    this.#unmarked.bytes += bytes.length;
    this.#unmarked.messages += messages;
  }

  /** @param {ArrayBuffer | string} data */
  #read(data) {
    this.#isHeard = true;
    this.#owner?.heard?.();
    try {
      if (typeof data === "string") throw new ProtocolError("frames are binary messages");
      this.#reader.feed(new Uint8Array(data), (header, body) => {
        if (header[0] === PONG) this.#answered(header[1] ?? 0);
        else if (header[0] === PING) this.write([PONG, header[1] ?? 0]);
        else this.#owner?.received(header, body);
      });
    } catch (error) {
      this.#end(new ProtocolError(`the gateway sent an invalid frame: ${messageOf(error)}`));
    }
  }

  /** @param {number} answered the number of a PING; it confirms the earlier ones too. */
  #answered(answered) {
    for (const [number, ping] of this.#pings) {
      if (number > answered) break;
      this.#pings.delete(number);
      this.#unconfirmedBytes -= ping.bytes;
      this.#unconfirmedMessages -= ping.messages;
      ping.answered?.();
    }
    this.#owner?.confirmed?.();
  }

  /** @param {MajulaError} error */
  #end(error) {
    const owner = this.#owner;
    this.#socket.onerror = () => {}; // closing a socket that has failed reports the failure again
    this.abort();
    owner?.lost(error);
  }
}
