// How a program hears that messages for its subscriptions were lost.
import { ConnectionLost, Overloaded } from "./errors.js";

/** @typedef {Pick<import("../types/index.js").State, "topic" | "dropped" | "betweenNodes" | "countUnknown">} Loss */

const REPORT_MS = 1000;

/** @param {Loss} loss */
export function reasonOf({ topic, dropped, betweenNodes, countUnknown }) {
  let messages = dropped === 1 ? "1 message was" : `${dropped} messages were`;
  if (countUnknown) messages = "an unknown number of messages may have been";
  if (betweenNodes) return `${messages} lost between nodes, on the subscribed topics or on others`;
  if (topic) return `${messages} dropped, because this program reads ${topic} too slowly`;
  // A gateway up to 0.4.0 does not say that a loss happened between nodes.
  return `${messages} dropped, because this program or the path to it is too slow, or because a node or a link failed`;
}

/** Reports the losses of a client without `onState`. The first is reported at once; further ones add up for a second. */
export class LossReports {
  #report;
  /** @type {Map<string, Loss>} The sum of each kind of loss. */
  #unreported = new Map();
  /** @type {ConnectionLost | undefined} The last end of a connection that is not reported yet. */
  #interruption;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #timer;
  #isClosed = false;

  /** @param {(error: Overloaded | ConnectionLost) => void} report */
  constructor(report) {
    this.#report = report;
  }

  /** @param {Loss} loss */
  add(loss) {
    const kind = `${loss.betweenNodes} ${loss.countUnknown}`;
    const earlier = this.#unreported.get(kind) ?? { ...loss, dropped: 0 };
    const topic = loss.topic === earlier.topic ? loss.topic : "";
    this.#unreported.set(kind, { ...loss, topic, dropped: earlier.dropped + loss.dropped });
    if (this.#timer === undefined) this.#flush();
  }

  /** @param {Error} error why a connection with subscriptions has ended. */
  addInterruption(error) {
    this.#interruption = new ConnectionLost(`messages may have been missed, because ${error.message}`);
    if (this.#timer === undefined) this.#flush();
  }

  /** Reports what is left. No timer runs afterwards, because it would keep Node.js from ending. */
  close() {
    this.#isClosed = true;
    this.#flush();
  }

  #flush() {
    /** @type {(Overloaded | ConnectionLost)[]} */
    const errors = [...this.#unreported.values()].map((loss) => new Overloaded(reasonOf(loss), loss));
    if (this.#interruption) errors.push(this.#interruption);
    this.#unreported.clear();
    this.#interruption = undefined;
    clearTimeout(this.#timer);
    this.#timer = undefined;
    if (errors.length && !this.#isClosed) this.#timer = setTimeout(() => this.#flush(), REPORT_MS);
    // This comes last, because `onError` may close the client.
    for (const error of errors) this.#report(error);
  }
}
