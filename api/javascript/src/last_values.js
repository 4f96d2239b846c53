// What a subscription with `retained` has got of each topic. A gateway sends the stored values for each SUBSCRIBE, so also for
// another subscription of the client, and after a reconnection. Each subscription takes only those that are news to it.

const UNKNOWN_VERSION = "0";
const MAX_LAST_VALUES = 1 << 18; // a node has at most so many by default; the value of a forgotten topic may come twice
const MAX_LAST_REMOVALS = 1024; // remembered only to refuse an earlier value of a node that is behind
const MAX_HELD_TOPICS = 4096;
const MAX_HELD_BYTES = 65_000; // they are part of a frame's header
const HELD_PREFIX_BYTES = 3; // the most that MessagePack puts before a topic

/**
 * @typedef {object} LastValue
 * @property {string} version
 * @property {boolean} isExact false: the value came without a version, and `version` is that of an earlier one.
 * @property {number | undefined} digest undefined: it is not known what the subscription has.
 */

/** @type {LastValue} */
const NO_LAST_VALUE = { version: "", isExact: false, digest: 0 };

/**
 * A hash of 52 bits; 0 for a removal.
 *
 * @param {Uint8Array} data
 * @param {number} encoding
 * @param {object | null | undefined} headers
 */
export function digestOfValue(data, encoding, headers) {
  if (!data.length) return 0;
  let low = 0x811c9dc5 ^ (encoding << 8);
  let high = data.length;
  for (const bytes of headers ? [data, new TextEncoder().encode(JSON.stringify(headers))] : [data]) {
    for (let at = 0; at < bytes.length; at += 1) {
      low = Math.imul(low ^ bytes[at], 0x01000193);
      high = Math.imul(high ^ (high >>> 15) ^ bytes[at], 0x5bd1e995);
    }
  }
  return (high >>> 12) * 2 ** 32 + (low >>> 0) + 1;
}

export class LastValues {
  /** @type {Map<string, LastValue>} */
  #values = new Map();
  /** @type {Map<string, LastValue>} */
  #removals = new Map();

  /**
   * Notes a live or stored value. False: the subscription has this value, or a later one.
   * A live value always passes. The gateway has checked it, and versions may begin lower after all nodes have restarted.
   *
   * @param {string} topic
   * @param {string} version
   * @param {number} digest
   * @param {boolean} isStored
   */
  admit(topic, version, digest, isStored) {
    const last = this.#find(topic) ?? NO_LAST_VALUE;
    const isExact = version > UNKNOWN_VERSION;
    if (isStored && isExact && version < last.version) return false;
    const [table, other] = digest ? [this.#values, this.#removals] : [this.#removals, this.#values];
    other.delete(topic);
    table.set(topic, { version: isExact ? version : last.version, isExact, digest });
    if (table.size > (digest ? MAX_LAST_VALUES : MAX_LAST_REMOVALS)) {
      // Many at once, because a Map finds its first key slowly after deletions.
      for (const oldest of [...table.keys()].slice(0, table.size >> 3)) table.delete(oldest);
    }
    if (!isStored || digest !== last.digest) return true;
    return digest !== 0 && last.isExact && version !== last.version; // the same payload is news if it was published again
  }

  /**
   * The subscription may not have the topic's last value, so it takes that value again.
   *
   * @param {string} topic
   */
  lost(topic) {
    const last = this.#find(topic);
    if (last) last.digest = undefined;
  }

  /**
   * The topics whose removal would be news: those with a value, and those whose removal the subscription has lost.
   * Undefined: they are beyond the bounds of a SUBSCRIBE.
   */
  heldTopics() {
    const topics = [...this.#values.keys()];
    for (const [topic, { digest }] of this.#removals) {
      if (digest === undefined) topics.push(topic);
    }
    if (topics.length > MAX_HELD_TOPICS) return undefined;
    const size = new TextEncoder().encode(topics.join("")).length + HELD_PREFIX_BYTES * topics.length;
    return size <= MAX_HELD_BYTES ? topics : undefined;
  }

  /** @param {string} topic */
  #find(topic) {
    return this.#values.get(topic) ?? this.#removals.get(topic);
  }
}
