// The provider's end of a streamed result: it runs the generator as far ahead as one batch, and answers the reader's calls.
import { RESULT } from "./frames.js";
import { Packed, pack } from "./msgpack.js";
import { MSGPACK, RAW, encodePayload } from "./payloads.js";
import { Change } from "./waiting.js";

/** @import { Encoded } from "./payloads.js" */
/** @import { Session } from "./session.js" */

const BATCH_BYTES = 256 << 10; // a larger item travels alone, so that it may have all of `message_bytes`
const FRAMING_BYTES = 512; // of a batch without items
const ITEM_BYTES = 5; // the header of bytes in MessagePack
const FIRST_ITEMS = 16; // a batch that fills doubles the next, so a generator runs far ahead only of a reader who has read much
const BATCH_ITEMS = 4096;
const HOLD_MS = 30_000; // a stream ends if its reader does not hold it so long after the first batch
const TURN_MS = 10; // a generator that never waits lets the client read after this time

export class Batches {
  /** The numbers of the reader's calls that wait for an answer; 0: none does. */
  pull;
  hold = 0;
  #session;
  #id;
  #onUnheld;
  #asked = new Change();
  /** @type {Packed[]} */
  #items = [];
  #bytes = 0;
  #window = FIRST_ITEMS;
  #isNew = true;
  #isComplete = false; // the generator has ended well, so the waiting items are the last batch
  #isStopped = false;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #unheld;

  /**
   * @param {Session} session
   * @param {string} id
   * @param {number} opening the call that the first batch answers.
   * @param {() => void} onUnheld
   */
  constructor(session, id, opening, onUnheld) {
    this.#session = session;
    this.#id = id;
    this.pull = opening;
    this.#onUnheld = onUnheld;
  }

  /**
   * Takes a call of the reader. False: one of this kind waits already.
   *
   * @param {"hold" | "pull"} verb
   * @param {number} number
   */
  take(verb, number) {
    if (this[verb]) return false;
    this[verb] = number;
    if (verb === "hold") clearTimeout(this.#unheld);
    else if (this.#items.length && !this.#isComplete) this.#sendBatch(true);
    this.#asked.announce();
    return true;
  }

  /** Nothing more is sent, and `run` ends as soon as the generator lets it. */
  stop() {
    this.#isStopped = true;
    this.#items = [];
    clearTimeout(this.#unheld);
    this.#asked.announce();
  }

  /**
   * Sends all items. If the generator throws, so does this, after the items before it and with a `pull` to answer.
   *
   * @param {Iterator<unknown> | AsyncIterator<unknown>} items
   */
  async run(items) {
    try {
      await this.#produce(items);
      this.#isComplete = true;
    } finally {
      await this.#until(() => this.pull !== 0);
      if (this.hold && !this.#isStopped) this.#answer("hold", { encoding: MSGPACK, data: pack(null) });
    }
    if (!this.#isStopped) this.#sendBatch(false);
  }

  /** @param {Iterator<unknown> | AsyncIterator<unknown>} items */
  async #produce(items) {
    const allowedBytes = this.#session.limits.message_bytes;
    const limitBytes = Math.min(BATCH_BYTES, allowedBytes) - FRAMING_BYTES;
    const isTaken = () => !this.#items.length;
    let turnAt = performance.now();
    while (!this.#isStopped) {
      const { done, value } = await items.next();
      if (done || this.#isStopped) return;
      const item = encodeResult(value, allowedBytes, "an item");
      if (item.data.length + ITEM_BYTES > limitBytes) {
        await this.#sendAlone(item);
        continue;
      }
      const packed = item.encoding === RAW ? pack(item.data) : item.data;
      if (this.#bytes + packed.length > limitBytes) await this.#until(isTaken);
      if (this.#isStopped) return;
      this.#items.push(new Packed(packed));
      this.#bytes += packed.length;
      if (this.pull) this.#sendBatch(true);
      else if (this.#items.length >= this.#window) {
        this.#window = Math.min(2 * this.#window, BATCH_ITEMS);
        await this.#until(isTaken);
      } else if (performance.now() - turnAt > TURN_MS) {
        const timer = setTimeout(() => this.#asked.announce()); // a hidden tab delays it, but a pull ends the wait too
        await this.#asked.next();
        clearTimeout(timer);
        turnAt = performance.now();
      }
    }
  }

  /** @param {Encoded} item */
  async #sendAlone(item) {
    if (this.#isNew) this.#sendBatch(true); // an item alone would look like the result of an ordinary function
    await this.#until(() => this.pull !== 0);
    if (!this.#isStopped) this.#answer("pull", item);
  }

  /** @param {boolean} more */
  #sendBatch(more) {
    const { clientId: provider, nodeId: node } = this.#session;
    const data = pack({ stream: this.#id, items: this.#items, more, provider, node });
    if (this.#isNew && more) this.#unheld = setTimeout(this.#onUnheld, HOLD_MS);
    this.#items = [];
    this.#bytes = 0;
    this.#isNew = false;
    this.#answer("pull", { encoding: MSGPACK, data });
  }

  /**
   * @param {"hold" | "pull"} verb
   * @param {Encoded} result
   */
  #answer(verb, { encoding, data }) {
    this.#session.write([RESULT, this[verb], encoding], data);
    this.#session.flush(); // before the generator goes on, which may compute for long
    this[verb] = 0;
  }

  /** @param {() => boolean} isSo */
  async #until(isSo) {
    while (!isSo() && !this.#isStopped) await this.#asked.next();
  }
}

/** A result or item is over the limit. Its caller gets `too_large`, unlike for a TooLarge that escapes from the handler. */
export class Oversized extends Error {}

/**
 * @param {unknown} value
 * @param {number} limitBytes
 * @param {string} what
 */
export function encodeResult(value, limitBytes, what) {
  const result = encodePayload(value, Infinity);
  if (result.data.length <= limitBytes) return result;
  throw new Oversized(`${what} has ${result.data.length} bytes, over the limit of ${limitBytes} (limits.message_bytes)`);
}
