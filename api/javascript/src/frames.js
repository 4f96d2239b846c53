// The frames of docs/protocol.md. A header is an array: the type, then the fields in the order of that page's table.
import { ProtocolError, TooLarge } from "./errors.js";
import { Writer, unpack } from "./msgpack.js";
import { NO_BYTES } from "./payloads.js";

export const PROTOCOL_VERSION = 1;

export const HELLO = 1;
export const WELCOME = 2;
export const PUBLISH = 3;
export const SUBSCRIBE = 4;
export const UNSUBSCRIBE = 5;
export const REGISTER = 6;
export const UNREGISTER = 7;
export const CALL = 8;
export const RESULT = 9;
export const CANCEL = 10;
export const REQUEST = 11;
export const REPLY = 12;
export const ACK = 13;
export const ERROR = 14;
export const PING = 15;
export const PONG = 16;
export const SLOW = 17;
export const RECONNECT = 18;
export const BYE = 19;
export const SEND = 20;
export const RECEIPT = 21;
export const FOLLOWED = 23;

/** @typedef {any[]} Header */
/** @typedef {(header: Header, body: Uint8Array) => void} Receiver */

const PREFIX_BYTES = 6; // the lengths of the frame and of its header
const MAX_HEADER_BYTES = 0xffff;

/** Frames that wait to be written. Consecutive publications to one topic share a frame, a run. */
export class Outbox {
  /** Number of publications in it. */
  messages = 0;
  #writer = new Writer();
  /** @type {{ topic: string, encoding: number, start: number } | undefined} The last frame, if messages may join it. */
  #run;

  get length() {
    return this.#writer.length;
  }

  /**
   * @param {Header} header
   * @param {Uint8Array} body
   * @throws TooLarge: the header is; nothing was added.
   */
  frame(header, body = NO_BYTES) {
    const start = this.#begin(header);
    this.#writer.append(body);
    this.#end(start);
  }

  /**
   * @param {Header} header of a PUBLISH. Only one with nothing but topic and encoding can join a run.
   * @param {Uint8Array} data
   * @param {number} runBytes limit for a run.
   */
  publication(header, data, runBytes) {
    const [, topic, encoding] = header;
    const isPlain = header.length === 3;
    const run = this.#run;
    const joins = run && isPlain && run.topic === topic && run.encoding === encoding;
    let start;
    if (joins && this.length - run.start + data.length <= runBytes) start = run.start;
    else {
      start = this.#begin(header);
      if (isPlain) this.#run = { topic, encoding, start };
    }
    appendMessage(this.#writer, data);
    this.#end(start);
    this.messages += 1;
  }

  take() {
    const { messages } = this;
    this.messages = 0;
    this.#run = undefined;
    return { bytes: this.#writer.take(), messages };
  }

  /** @param {Header} header */
  #begin(header) {
    const writer = this.#writer;
    const start = writer.skip(PREFIX_BYTES);
    writer.value(header);
    const size = writer.length - start - PREFIX_BYTES;
    if (size > MAX_HEADER_BYTES) {
      writer.truncate(start);
      throw new TooLarge(`the headers are over the limit of ${MAX_HEADER_BYTES} bytes`, { limit_bytes: MAX_HEADER_BYTES });
    }
    writer.setLength(start + 4, 2, size);
    this.#run = undefined;
    return start;
  }

  /** @param {number} start */
  #end(start) {
    this.#writer.setLength(start, 4, this.length - start - 4);
  }
}

/**
 * Adds a message to a run.
 *
 * @param {Writer} writer
 * @param {Uint8Array} data
 */
export function appendMessage(writer, data) {
  writer.setLength(writer.skip(4), 4, data.length);
  writer.append(data);
}

/**
 * @param {Uint8Array} bytes
 * @param {number} at
 */
function lengthAt(bytes, at) {
  return (bytes[at] | (bytes[at + 1] << 8) | (bytes[at + 2] << 16) | (bytes[at + 3] << 24)) >>> 0;
}

/**
 * The messages in the body of PUBLISH or SEND, as views of it.
 *
 * @param {Uint8Array} body
 */
export function splitRun(body) {
  const messages = [];
  for (let at = 0; at < body.length; ) {
    const end = at + 4 + lengthAt(body, at);
    if (end > body.length) throw new ProtocolError("the lengths of a run do not add up");
    messages.push(body.subarray(at + 4, end));
    at = end;
  }
  return messages;
}

/** Cuts a stream of bytes into frames. */
export class FrameReader {
  #rest = new Writer(); // the beginning of a frame
  #neededBytes = 0;

  /**
   * @param {Uint8Array} received
   * @param {Receiver} receive
   * @throws ProtocolError, InvalidRequest: a frame is malformed.
   */
  feed(received, receive) {
    let bytes = received;
    if (this.#rest.length) {
      this.#rest.append(received);
      if (this.#rest.length < this.#neededBytes) return;
      bytes = this.#rest.take();
    }
    for (let at = 0; at < bytes.length; ) {
      const size = at + 4 <= bytes.length ? 4 + lengthAt(bytes, at) : 4;
      if (at + size > bytes.length) {
        this.#neededBytes = size;
        this.#rest.append(bytes.subarray(at));
        return;
      }
      const body = at + PREFIX_BYTES + (bytes[at + 4] | (bytes[at + 5] << 8));
      if (body > at + size) throw new ProtocolError("a header is longer than its frame");
      const header = unpack(bytes.subarray(at + PREFIX_BYTES, body));
      if (!Array.isArray(header)) throw new ProtocolError("a header is no array");
      at += size;
      receive(header, body === at ? NO_BYTES : bytes.subarray(body, at));
    }
  }
}
