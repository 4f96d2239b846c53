// Standing requests: the subscriptions and functions that a program wants. They end with a connection, and are sent on each.
import { ConnectionLost, DeadlineExceeded, LimitReached, MajulaError, NotFound, NotNow } from "./errors.js";
import { Wait, mayBeIgnored } from "./waiting.js";

/** @import { WaitOptions } from "../types/index.js" */
/** @import { Header } from "./frames.js" */
/** @import { Requests } from "./requests.js" */
/** @import { Session } from "./session.js" */

const MAX_STANDING = 11_000; // a gateway allows 10,000 subscriptions and 1,000 functions

/**
 * @typedef {object} StandingRequest
 * @property {(number: number, isAwaited: boolean) => Header} header
 * @property {(error: MajulaError) => void} withdrawn it was active, and a new connection or token refuses it.
 */

export class StandingRequests {
  #session;
  #requests;
  /** @type {Map<StandingRequest, Wait<void> | undefined>} With the program's wait, until it is active for the first time. */
  #entries = new Map();

  /**
   * @param {Session} session
   * @param {Requests} requests
   */
  constructor(session, requests) {
    this.#session = session;
    this.#requests = requests;
    session.restore = async () => {
      await Promise.all([...this.#entries.keys()].map((request) => this.#send(request)));
    };
    session.on("closed", (error) => {
      for (const wait of this.#entries.values()) wait?.reject(error);
      this.#entries.clear();
    });
  }

  /**
   * Resolves when the request is active, on this connection or a later one. After a failure the caller removes it.
   *
   * @param {StandingRequest} request
   * @param {WaitOptions} options
   */
  add(request, options) {
    this.#session.checkNotClosed();
    if (this.#entries.size >= MAX_STANDING) {
      throw new LimitReached(`a client has at most ${MAX_STANDING} subscriptions and functions`, { limit: "subscriptions" });
    }
    /** @type {Wait<void>} */
    const wait = new Wait(options, () => new DeadlineExceeded("the gateway did not confirm it in time, so it is withdrawn"));
    this.#entries.set(request, wait);
    if (this.#session.isWelcomed) mayBeIgnored(this.#send(request));
    return wait.promise;
  }

  /**
   * No later connection gets the request. A program that still waits for it goes on, as if it had been active for a moment.
   *
   * @param {StandingRequest} request
   */
  remove(request) {
    this.#entries.get(request)?.resolve();
    this.#entries.delete(request);
  }

  /**
   * Ends a request that the gateway has refused or ended.
   *
   * @param {StandingRequest} request
   * @param {MajulaError} error
   */
  forbid(request, error) {
    const wait = this.#entries.get(request);
    if (wait) wait.reject(error);
    else if (this.#entries.delete(request)) request.withdrawn(error);
  }

  /**
   * Sends UNSUBSCRIBE or UNREGISTER. Resolves when nothing more comes for it, which is also so without a connection, and
   * if the gateway has refused the request.
   *
   * @param {(number: number) => Header} header
   */
  async withdraw(header) {
    try {
      await this.#request(header);
    } catch (error) {
      if (!(error instanceof ConnectionLost || error instanceof NotFound)) this.#session.report(error);
    }
  }

  /**
   * @param {StandingRequest} request
   * @throws what makes this connection useless.
   */
  async #send(request) {
    const wait = this.#entries.get(request);
    try {
      await this.#request((number) => request.header(number, wait !== undefined));
      if (this.#entries.has(request)) this.#entries.set(request, undefined);
      wait?.resolve();
    } catch (error) {
      if (!(error instanceof MajulaError) || error instanceof ConnectionLost || (!wait && error instanceof NotNow)) throw error;
      this.forbid(request, error);
    }
  }

  /** @param {(number: number) => Header} header */
  #request(header) {
    return this.#requests.sendNow({ write: (number) => this.#session.write(header(number)) }, {});
  }
}
