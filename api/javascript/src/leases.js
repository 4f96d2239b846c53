// What a worker tells the store about the messages that it holds: heartbeats, and then one verdict for each.
import { GiveUp, RetryLater } from "./attempt.js";
import { DAY_MS } from "./checks.js";
import { CallerError, Conflict, InvalidRequest, LimitReached, NoProvider, messageOf } from "./errors.js";
import { mayBeIgnored, pause } from "./waiting.js";

/** @import * as api from "../types/index.js" */
/** @import { Outcome } from "./attempt.js" */
/** @import { Delivery, Source } from "./consumer.js" */
/** @import { Session } from "./session.js" */

const SETTLE_MS = 15_000;
const SETTLE_AGAIN_MS = 250; // some errors come at once, and must not make a busy loop
const BACKOFF_DOUBLINGS = 8;
const DEAD_LETTER_CHARACTERS = 1000;
const PLACE_CHARACTERS = 200; // of a file, and of a function

/** A line of a stack: `at FUNCTION (FILE:LINE:COLUMN)` or `at FILE:LINE:COLUMN` in V8, `FUNCTION@FILE:LINE:COLUMN` elsewhere. */
const STACK_LINE = /^(?: +at (?:async )?(?:(.+?) \()?|([^@ ]*)@)(?:file:\/\/)?(.+):(\d+):\d+\)?$/;
/** The files of Node.js, and of this client: as a package, from a gateway, and in its source tree. */
const NOT_THE_PROGRAM = /^node:|\/node_modules\/majula\/|\/majula\/client\.js|\/api\/javascript\/src\//;

/** @type {Record<string, string>} By the `how` that a store may refuse. */
const IF_REFUSED = {
  postpone: "RetryLater counts as a failure, and the messages of a stopped worker wait for the end of their leases",
  give_up: "GiveUp counts as an ordinary failure",
};

/** @typedef {{ how: string, delay_s?: number, error?: string }} Verdict */

/** No method fails: the store delivers a message again if it gets no verdict. */
export class Leases {
  /** The store's `ack_s`, of the last fetch. */
  ackMs = 0;
  #session;
  #source;
  #backoffMs;
  /** @type {Set<Delivery>} */
  #renewed = new Set();
  /** @type {Map<string, { deliveries: Delivery[], sent: Promise<unknown> }>} The calls that leave next, by verdict. */
  #batches = new Map();
  /** @type {Map<string, string>} The code of the last error by `how`, so that a lasting cause is reported once. */
  #reported = new Map();
  #ending = new AbortController();

  /**
   * @param {Session} session
   * @param {Source} source
   */
  constructor(session, source, backoffMs = 1000) {
    this.#session = session;
    this.#source = source;
    this.#backoffMs = backoffMs;
  }

  startHeartbeats() {
    mayBeIgnored(this.#keepRenewing());
  }

  /** Sends nothing more, and gives up the pending verdicts. */
  end() {
    this.#ending.abort();
  }

  /** @param {Delivery} delivery */
  add(delivery) {
    this.#renewed.add(delivery);
  }

  /**
   * Tells the store whether a suspect runs alone.
   *
   * @param {Delivery} suspect
   * @param {"alone" | "beside"} how
   */
  async mark(suspect, how) {
    if (this.#renewed.has(suspect)) await this.#send([suspect], { how });
  }

  /**
   * Resolves when the store has the verdict, however long it is away.
   *
   * @param {Delivery} delivery
   * @param {Outcome} outcome
   */
  async settle(delivery, outcome) {
    const [verdict, fallback] = this.#verdictsOf(delivery.message, outcome);
    if (verdict.how !== "done") this.#renewed.delete(delivery); // at an older node, a heartbeat replaces the delay by `ack_s`
    const refusal = await this.#sendInBatch(delivery, verdict);
    if (fallback && refusal instanceof InvalidRequest) await this.#sendInBatch(delivery, fallback);
    this.#renewed.delete(delivery);
  }

  /**
   * @param {api.StoredMessage} message
   * @param {Outcome} outcome
   * @returns {[verdict: Verdict, fallback?: Verdict]} an older node refuses `postpone` and `give_up`.
   */
  #verdictsOf({ failures, alone }, { kind, error }) {
    if (kind === "returned") return [{ how: "done" }];
    if (kind !== "threw") {
      const handBack = { how: "postpone", delay_s: kind === "running" ? this.ackMs / 1000 : 0 };
      return alone ? [handBack, { how: "beside" }] : [handBack]; // the silence that follows is not the suspect's fault
    }
    const fullText = error instanceof Error ? `${error.name}: ${messageOf(error)}` : messageOf(error);
    const place = error instanceof Error ? placeOf(error) : "";
    const text = fullText.slice(0, DEAD_LETTER_CHARACTERS - place.length) + place;
    if (error instanceof RetryLater) {
      const delayS = error.delayMs / 1000;
      return [{ how: "postpone", delay_s: delayS }, { how: "retry", delay_s: delayS, error: text }];
    }
    // A quarter more at random, so that messages that failed together do not return together.
    const backoffMs = this.#backoffMs * 2 ** Math.min(failures, BACKOFF_DOUBLINGS) * (1 + Math.random() / 4);
    const retry = { how: "retry", delay_s: Math.min(backoffMs, DAY_MS) / 1000, error: text };
    return error instanceof GiveUp ? [{ how: "give_up", error: text }, retry] : [retry];
  }

  async #keepRenewing() {
    let hasFailed = false;
    for (;;) {
      const periodMs = this.ackMs / 3;
      await pause(hasFailed ? Math.min(periodMs, SETTLE_AGAIN_MS) : periodMs, this.#ending.signal);
      const working = [...this.#renewed];
      const error = working.length ? await this.#send(working, { how: "working" }, Math.min(periodMs, SETTLE_MS)) : undefined;
      hasFailed = error !== undefined && !isFinalRefusal(error);
    }
  }

  /**
   * One call for all handlers that end together and alike. Resolves to the final error, if there is one.
   *
   * @param {Delivery} delivery
   * @param {Verdict} verdict
   */
  #sendInBatch(delivery, verdict) {
    const key = `${verdict.how} ${verdict.delay_s} ${verdict.error}`;
    let batch = this.#batches.get(key);
    if (!batch) {
      /** @type {Delivery[]} */
      const deliveries = [];
      const sent = Promise.resolve().then(() => {
        this.#batches.delete(key);
        return this.#sendUntilAnswered(deliveries, verdict);
      });
      batch = { deliveries, sent };
      this.#batches.set(key, batch);
    }
    batch.deliveries.push(delivery);
    return batch.sent;
  }

  /**
   * @param {Delivery[]} deliveries
   * @param {Verdict} verdict
   */
  async #sendUntilAnswered(deliveries, verdict) {
    const { signal } = this.#ending;
    for (;;) {
      const error = await this.#send(deliveries, verdict);
      if (!error || isFinalRefusal(error) || signal.aborted) return error;
      await pause(SETTLE_AGAIN_MS, signal).catch(() => {}); // the next round sees the signal
    }
  }

  /**
   * @param {Delivery[]} deliveries
   * @param {Verdict} verdict
   * @returns {Promise<unknown>} the error, if there is one.
   */
  async #send(deliveries, verdict, timeoutMs = SETTLE_MS) {
    const { consumer, call } = this.#source;
    const { signal } = this.#ending;
    try {
      await call("settle", { consumer, receipts: deliveries.map(({ receipt }) => receipt), ...verdict }, { timeoutMs, signal });
      this.#reported.delete(verdict.how);
      return undefined;
    } catch (/** @type {any} */ error) {
      if (!signal.aborted && this.#session.isOpen) this.#report(verdict.how, error); // otherwise `onState` has told the cause
      return error;
    }
  }

  /**
   * @param {string} how
   * @param {api.MajulaError} error
   */
  #report(how, error) {
    if (this.#reported.get(how) === error.code) return;
    this.#reported.set(how, error.code);
    if (error instanceof InvalidRequest && how in IF_REFUSED) {
      this.#session.report(new InvalidRequest(`the store refuses \`${how}\`, so ${IF_REFUSED[how]}: ${error.message}`));
    } else this.#session.report(error);
  }
}

/**
 * The innermost line of the program's own code, else of a library: ` at FILE:LINE in FUNCTION`. Empty if the stack has none.
 *
 * @param {Error} error
 */
function placeOf(error) {
  const stack = typeof error.stack === "string" ? error.stack : "";
  // V8 begins with the message, which may quote another stack.
  const lines = stack.replace(`: ${messageOf(error)}\n`, "\n").split("\n");
  const frames = lines.map((line) => STACK_LINE.exec(line) ?? []).filter(([, , , file]) => file && !NOT_THE_PROGRAM.test(file));
  const [, inV8, elsewhere, file, line] = frames.find(([text]) => !text?.includes("/node_modules/")) ?? frames[0] ?? [];
  const name = inV8 || elsewhere || "<anonymous>";
  return file ? ` at ${file.slice(-PLACE_CHARACTERS)}:${line} in ${name.slice(-PLACE_CHARACTERS)}` : "";
}

/**
 * Whether a repetition cannot help. An operator resolves a missing store, a limit or a conflict at the store, and should not
 * have to restart every worker then.
 *
 * @param {unknown} error
 */
export function isFinalRefusal(error) {
  return error instanceof CallerError && ![NoProvider, LimitReached, Conflict].some((Kind) => error instanceof Kind);
}
