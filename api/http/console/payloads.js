// The payload of a message as text: its beginning for a table, and all of it for a dialog.
import { bytes, number } from "./values.js";

const SHOWN_CHARACTERS = 500;
const LINE_BYTES = 16;
const CONTROL = /[\0-\x08\x0b\x0c\x0e-\x1f\x7f]/; // a page would hide these; tabs and line breaks are text

// The API sends bytes as `{base64}`. Returns null for any other value.
function bytesOf(payload) {
  const encoded = payload?.base64;
  if (typeof encoded !== "string" || Object.keys(payload).length > 1) return null;
  if (encoded.length % 4 || !/^[A-Za-z0-9+/]*={0,2}$/.test(encoded)) return null;
  const raw = atob(encoded);
  const data = new Uint8Array(raw.length);
  for (let at = 0; at < raw.length; at++) data[at] = raw.charCodeAt(at); // `from` takes too long for a tail
  return data;
}

// Returns null if the bytes are no text in UTF-8. The decoder drops a byte order mark.
function textOf(data) {
  try {
    const text = new TextDecoder("utf-8", { fatal: true }).decode(data);
    return CONTROL.test(text) ? null : text;
  } catch {
    return null;
  }
}

const hex = (data) => Array.from(data, (byte) => byte.toString(16).padStart(2, "0")).join(" ");

export function payloadText(payload, limit = SHOWN_CHARACTERS) {
  const data = bytesOf(payload);
  const value = data ? textOf(data) : payload;
  if (data && !value) return `${bytes(data.length)}: ${hex(data.subarray(0, LINE_BYTES))}${data.length > LINE_BYTES ? " …" : ""}`;
  const whole = typeof value === "string" ? value : JSON.stringify(value);
  if (whole.length <= limit) return whole;
  // Joined anew, because a slice would keep the whole text in memory.
  return `${[...whole.slice(0, limit)].join("")} … (${number(whole.length)} characters)`;
}

// Returns all of a payload as `text`, and in `form` how it is shown.
export function wholePayload(payload) {
  const data = bytesOf(payload);
  if (!data) return { form: "a value", text: typeof payload === "string" ? payload : JSON.stringify(payload, null, 2) };
  const text = textOf(data);
  if (text !== null) return { form: `${bytes(data.length)} of text`, text };
  const lines = [];
  for (let at = 0; at < data.length; at += LINE_BYTES) lines.push(hex(data.subarray(at, at + LINE_BYTES)));
  return { form: `${bytes(data.length)} of binary data, in hexadecimal`, text: lines.join("\n") };
}
