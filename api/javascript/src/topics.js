// Publish and subscribe. A gateway sends a message once, and once for each queue group; the client finds its subscriptions.
import { IS, WAIT_OPTIONS, checkName, checkOptions, checkValue } from "./checks.js";
import { ConnectionLost, InvalidRequest, messageOf } from "./errors.js";
import { PUBLISH, SLOW, SUBSCRIBE, UNSUBSCRIBE, splitRun } from "./frames.js";
import { Inbox } from "./inbox.js";
import { LastValues, digestOfValue } from "./last_values.js";
import { NO_BYTES, decodePayload, encodePayload } from "./payloads.js";
import { onAbort } from "./waiting.js";

/** @import * as api from "../types/index.js" */
/** @import { Header } from "./frames.js" */
/** @import { Requests } from "./requests.js" */
/** @import { Session } from "./session.js" */
/** @import { StandingRequest, StandingRequests } from "./standing.js" */

const RETAIN = 1;
const RETAINED = 2;
const OUTDATED = 4;

export const TOPIC_BYTES = 256;
const ACK_MS = 30_000;
const MAX_QUEUED = 65_536;
const MAX_QUEUED_RETAINED = MAX_QUEUED + 262_144; // a gateway sends all stored values at once
const MAX_QUEUED_BYTES = 64 << 20;
const MAX_ROUTES = 4096;

const PUBLISH_OPTIONS = { retain: IS.boolean, ack: IS.boolean, headers: IS.headers };
const SUBSCRIBE_OPTIONS = {
  queue: IS.name, retained: IS.boolean, sync: IS.boolean, pattern: IS.boolean, maxQueued: IS.count, ...WAIT_OPTIONS,
};

/** @type {api.MessageHeaders} */
export const NO_HEADERS = Object.freeze({});

/**
 * Whether a pattern matches a topic, both split at their dots. A wildcard does not stand for `$SYS`.
 *
 * @param {string[]} pattern
 * @param {string[]} topic
 */
export function levelsMatch(pattern, topic) {
  if (topic[0] === "$SYS" && (pattern[0] === "*" || pattern[0] === ">")) return false;
  if (pattern.at(-1) === ">" ? topic.length < pattern.length : topic.length !== pattern.length) return false;
  return pattern.every((level, index) => level === "*" || level === ">" || level === topic[index]);
}

/**
 * A subscription, as the client keeps it.
 *
 * @typedef {object} Interest
 * @property {string} topic
 * @property {string[] | undefined} levels of a pattern.
 * @property {string} queue
 * @property {LastValues | undefined} lastValues if it follows retained values.
 * @property {number} maxQueued
 * @property {number} dropped
 * @property {number} unreported
 * @property {Inbox<api.Message>} inbox
 * @property {StandingRequest} request
 * @property {boolean} mayServeHandler a function or a job may have made it.
 * @property {boolean} [isStopped] by a drain.
 * @property {(() => void) | undefined} [stopListening] to its signal.
 */

export class Topics {
  #session;
  #requests;
  #standing;
  /** @type {Map<string, Set<Interest>>} By topic or pattern. */
  #interests = new Map();
  /** @type {Set<Interest>} */
  #patterns = new Set();
  /** @type {Map<string, Interest[]>} Those that match a topic; a cache. */
  #routes = new Map();
  /** @type {Map<string, number>} Messages for each queue group so far, whose members in this client take turns. */
  #turns = new Map();
  #checkedTopic = "a";

  /**
   * @param {Session} session
   * @param {Requests} requests
   * @param {StandingRequests} standing
   */
  constructor(session, requests, standing) {
    this.#session = session;
    this.#requests = requests;
    this.#standing = standing;
    session.receive(PUBLISH, (header, body) => this.#deliver(header, body));
    session.receive(SLOW, ([, dropped, , betweenNodes, countUnknown]) => {
      session.reportSlow("", dropped, { betweenNodes, countUnknown });
    });
    session.on("lost", (error) => {
      // A failed attempt to reconnect ends no subscription, and after the close no message is expected.
      const isInterrupted = session.state.name === "connected" && !session.isClosed;
      if (isInterrupted && this.#interests.size) session.reportInterruption(error);
    });
    session.on("closed", (error, isRefused) => {
      for (const interest of this.#all()) this.#end(interest, isRefused ? error : undefined);
    });
  }

  /**
   * @param {string} topic
   * @param {unknown} [payload]
   * @param {api.PublishOptions} [options]
   * @returns {Promise<void> | undefined} what the publisher waits for, if anything.
   */
  publish(topic, payload = NO_BYTES, options = undefined) {
    const session = this.#session;
    const { retain, ack, headers } = checkOptions(options, PUBLISH_OPTIONS);
    if (topic !== this.#checkedTopic) checkName(topic, "a topic", TOPIC_BYTES);
    this.#checkedTopic = topic;
    const { encoding, data } = encodePayload(payload, session.limits.message_bytes);
    const flags = retain ? RETAIN : 0;
    if (ack) {
      session.checkNotClosed();
      if (!session.isOpen) throw new ConnectionLost("there is no connection to the node; the message was not sent");
      /** @param {number} number */
      const write = (number) => session.publication([PUBLISH, topic, encoding, flags, number, "", headers], data);
      return this.#requests.sendNow({ write }, { timeoutMs: ACK_MS });
    }
    const isPlain = !retain && !headers;
    session.publication(isPlain ? [PUBLISH, topic, encoding] : [PUBLISH, topic, encoding, flags, 0, "", headers], data);
    if (retain) session.retainedCount += 1;
    return session.hasRoom ? undefined : session.untilRoom();
  }

  /**
   * @param {string} topic
   * @param {api.Callback<api.Message> | undefined} callback
   * @param {api.SubscribeOptions | undefined} options
   * @param {boolean} mayServeHandler
   * @returns {Promise<api.Subscription>}
   */
  async subscribe(topic, callback, options, mayServeHandler) {
    const { queue = "", retained = false, sync = false, pattern, timeoutMs, signal } = checkOptions(options, SUBSCRIBE_OPTIONS);
    const maxQueued = options?.maxQueued ?? (retained ? MAX_QUEUED_RETAINED : MAX_QUEUED);
    checkName(topic, "a topic", TOPIC_BYTES);
    if (callback !== undefined) checkValue(callback, "the callback", IS.function);
    // A misplaced wildcard counts too, so that the gateway refuses it. As a literal topic it would wait for ever.
    const isPattern = pattern !== false && /[*>]/.test(topic);
    /** @type {Interest} */
    const interest = {
      topic, queue, maxQueued, mayServeHandler,
      levels: isPattern ? topic.split(".") : undefined,
      lastValues: retained ? new LastValues() : undefined,
      dropped: 0,
      unreported: 0,
      inbox: new Inbox((error) => this.#session.report(error)),
      request: {
        header: (number, isAwaited) => {
          const header = [SUBSCRIBE, number, topic, isPattern, queue, retained, sync && isAwaited];
          if (!interest.lastValues) return header;
          // After a reconnection it needs the removals too. With `sync` it may hold values while it is still awaited.
          const held = interest.lastValues.heldTopics();
          if (!held) return [...header, true];
          return isAwaited && !held.length ? header : [...header, true, held];
        },
        withdrawn: (error) => {
          this.#end(interest, error);
          this.#session.report(error);
        },
      },
    };
    interest.inbox.setCallback(callback);
    const active = this.#standing.add(interest.request, { timeoutMs, signal });
    this.#add(interest);
    const unsubscribe = () => {
      interest.inbox.clear();
      return this.#end(interest) ? this.#withdraw(interest) : Promise.resolve();
    };
    interest.stopListening = signal && onAbort(signal, unsubscribe);
    try {
      await active;
    } catch (error) {
      unsubscribe();
      throw error;
    }
    return subscriptionOf(interest, unsubscribe);
  }

  /**
   * Ends the subscriptions that are one to the gateway, which has ended that one.
   *
   * @param {string} topic
   * @param {boolean} isPattern
   * @param {string} queue
   * @param {api.MajulaError} error
   */
  forbid(topic, isPattern, queue, error) {
    for (const interest of [...(this.#interests.get(topic) ?? [])]) {
      if (interest.queue === queue && Boolean(interest.levels) === isPattern) this.#standing.forbid(interest.request, error);
    }
  }

  /** Drains the subscriptions that bring work: those of queue groups, and those whose callback is running for no handler. */
  stopWork() {
    return this.#stop(this.#all().filter(({ queue, inbox, mayServeHandler }) => queue || (inbox.isCalling && !mayServeHandler)));
  }

  /** Stops all subscriptions, and resolves when their callbacks have handled what was under way. */
  drain() {
    return this.#stop(this.#all());
  }

  /** @param {Interest[]} wanted */
  async #stop(wanted) {
    const interests = wanted.filter(({ isStopped }) => !isStopped);
    for (const interest of interests) interest.isStopped = true;
    for (const interest of interests) this.#standing.remove(interest.request);
    await Promise.all(interests.map((interest) => this.#standing.withdraw((number) => unsubscribeHeader(number, interest))));
    await Promise.all(wanted.map((interest) => interest.inbox.untilHandled()));
  }

  #all() {
    return [...this.#interests.values()].flatMap((same) => [...same]);
  }

  /** @param {Interest} interest */
  #add(interest) {
    this.#interests.set(interest.topic, (this.#interests.get(interest.topic) ?? new Set()).add(interest));
    if (interest.levels) this.#patterns.add(interest);
    this.#routes.clear();
  }

  /**
   * Ends a subscription in this client. False: it had ended before.
   *
   * @param {Interest} interest
   * @param {Error} [error]
   */
  #end(interest, error) {
    const same = this.#interests.get(interest.topic);
    if (!same?.delete(interest)) return false;
    if (!same.size) this.#interests.delete(interest.topic);
    this.#patterns.delete(interest);
    this.#routes.clear();
    this.#turns.delete(interest.queue);
    if (!this.#session.isClosed) this.#standing.remove(interest.request);
    interest.stopListening?.();
    interest.inbox.end(error);
    return true;
  }

  /**
   * Tells the gateway, unless another subscription is the same to it.
   *
   * @param {Interest} interest
   */
  async #withdraw(interest) {
    for (const { queue, levels } of this.#interests.get(interest.topic) ?? []) {
      if (queue === interest.queue && !levels === !interest.levels) return;
    }
    await this.#standing.withdraw((number) => unsubscribeHeader(number, interest));
  }

  /** @param {string} topic */
  #matching(topic) {
    let found = this.#routes.get(topic);
    if (found) return found;
    const topicLevels = topic.split(".");
    found = [...(this.#interests.get(topic) ?? [])].filter(({ levels }) => !levels);
    for (const interest of this.#patterns) {
      if (interest.levels && levelsMatch(interest.levels, topicLevels)) found.push(interest);
    }
    if (this.#routes.size >= MAX_ROUTES) this.#routes.clear();
    this.#routes.set(topic, found);
    return found;
  }

  /**
   * @param {Header} header
   * @param {Uint8Array} body
   */
  #deliver([, topic, encoding = 0, flags = 0, , queue = "", given, version = ""], body) {
    const retained = (flags & RETAINED) !== 0;
    const headers = given ? Object.freeze(given) : NO_HEADERS;
    const matching = this.#matching(topic).filter((one) => {
      if (retained) return one.lastValues && (one.queue === queue || !version); // a gateway without versions names no group
      return one.queue === queue && !(flags & OUTDATED && one.lastValues);
    });
    if (!matching.length) return;
    const isFollowed = (flags & (RETAIN | RETAINED)) !== 0 && matching.some((one) => one.lastValues);
    for (const data of splitRun(body)) {
      const digest = isFollowed ? digestOfValue(data, encoding, given) : 0;
      for (const interest of queue && !retained ? [this.#nextMember(queue, matching)] : matching) {
        if (isFollowed && interest.lastValues?.admit(topic, version, digest, retained) === false) continue;
        if (interest.inbox.count >= interest.maxQueued || interest.inbox.bytes >= MAX_QUEUED_BYTES) {
          if (isFollowed) interest.lastValues?.lost(topic);
          this.#drop(interest);
          continue;
        }
        let payload;
        try {
          payload = decodePayload(encoding, data); // for each anew, as a callback may change it
        } catch (error) {
          this.#session.report(new InvalidRequest(`a message on ${topic} was dropped: ${messageOf(error)}`, { topic }));
          break;
        }
        interest.inbox.put({ topic, payload, headers, retained }, data.length);
      }
    }
  }

  /**
   * @param {string} queue
   * @param {Interest[]} members
   */
  #nextMember(queue, members) {
    const turn = this.#turns.get(queue) ?? 0;
    this.#turns.set(queue, turn + 1);
    return members[turn % members.length];
  }

  /**
   * Messages that are dropped in one turn of the event loop are reported together.
   *
   * @param {Interest} interest
   */
  #drop(interest) {
    interest.dropped += 1;
    interest.unreported += 1;
    if (interest.unreported > 1) return;
    queueMicrotask(() => {
      const dropped = interest.unreported;
      interest.unreported = 0;
      this.#session.reportSlow(interest.topic, dropped);
    });
  }
}

/**
 * @param {number} number
 * @param {Interest} interest
 */
function unsubscribeHeader(number, { topic, levels, queue }) {
  return [UNSUBSCRIBE, number, topic, levels !== undefined, queue];
}

/**
 * @param {Interest} interest
 * @param {() => Promise<void>} unsubscribe
 * @returns {api.Subscription}
 */
function subscriptionOf(interest, unsubscribe) {
  const { topic, queue, inbox } = interest;
  return {
    topic,
    queue,
    unsubscribe,
    get dropped() {
      return interest.dropped;
    },
    async receive(options) {
      const { done, value } = await inbox.next(checkOptions(options, WAIT_OPTIONS));
      if (done) throw new ConnectionLost(`the subscription of ${topic} has ended`);
      return value;
    },
    [Symbol.asyncIterator]: () => ({
      next: () => inbox.next(),
      async return() {
        unsubscribe();
        return { done: true, value: undefined };
      },
    }),
  };
}
