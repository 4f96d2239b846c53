// Payloads of programs: bytes travel as they are, all else in MessagePack. JSON comes from clients that speak nothing else.
import { TooLarge } from "./errors.js";
import { bytesOf, malformed, pack, textOf, unpack } from "./msgpack.js";

export const RAW = 0;
export const MSGPACK = 1;

export const NO_BYTES = new Uint8Array(0);

/** Finds each whole number of JSON from 9e15 on, and little else: a reviver makes the parser seven times slower. */
const UNSAFE_INTEGER = /(?:^|[\s:,[])-?(?:9|\d\d)\d{15}/;

/** @typedef {{ encoding: number, data: Uint8Array }} Encoded */

/**
 * Bytes of the program are not copied, so whoever keeps `data` beyond the program's call copies it.
 *
 * @param {unknown} value
 * @param {number} limitBytes
 * @param {string} [what] names the value in the error.
 * @returns {Encoded}
 * @throws InvalidRequest, TooLarge
 */
export function encodePayload(value, limitBytes, what = "the message") {
  const bytes = bytesOf(value);
  const data = bytes ?? pack(value);
  if (data.length > limitBytes) {
    const message = `${what} has ${data.length} bytes, over the limit of ${limitBytes} (limits.message_bytes)`;
    throw new TooLarge(message, { limit_bytes: limitBytes });
  }
  return { encoding: bytes ? RAW : MSGPACK, data };
}

/**
 * The value shares no memory with `data`, so a small message does not keep a large buffer alive.
 *
 * @param {number} encoding
 * @param {Uint8Array} data
 * @returns {any}
 * @throws InvalidRequest: the data does not have this encoding.
 */
export function decodePayload(encoding, data) {
  if (encoding === RAW || !data.length) return new Uint8Array(data);
  return encoding === MSGPACK ? unpack(data) : unwrapBytes(parseJson(textOf(data)));
}

/**
 * JSON carries bytes as `{"base64": "..."}`.
 *
 * @param {any} value
 */
function unwrapBytes(value) {
  const base64 = value?.base64;
  if (typeof base64 !== "string" || Object.keys(value).length !== 1) return value;
  const isValid = base64.length % 4 === 0 && /^[A-Za-z0-9+/]*={0,2}$/.test(base64);
  if (!isValid) return value;
  const binary = atob(base64);
  const bytes = new Uint8Array(binary.length);
  for (let index = 0; index < bytes.length; index++) bytes[index] = binary.charCodeAt(index); // `from` is many times slower
  return bytes;
}

/** @param {string} text */
function parseJson(text) {
  try {
    return JSON.parse(text, UNSAFE_INTEGER.test(text) ? exactInteger : undefined);
  } catch {
    throw malformed("it is not JSON");
  }
}

/**
 * An old browser does not pass the source, and rounds the number.
 *
 * @param {string} _key
 * @param {unknown} value
 * @param {{ source?: string }} [context]
 */
function exactInteger(_key, value, { source = "" } = {}) {
  return !Number.isSafeInteger(value) && /^-?\d+$/.test(source) ? BigInt(source) : value;
}
