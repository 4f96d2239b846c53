// A program's session with a node, over as many connections as it takes.
//
//     dialling -> greeting -> restoring -> open -> leaving
//         ^                                 |         |
//         +------ waiting <------ lost -----+---------+          any -> closed      any -> cached -> dialling
//
// It greets by HELLO, and is open when `restore` has brought back all subscriptions and functions. It leaves a gateway that
// stops after its open calls. Topics, calls and private messages attach by `on` and `receive`.
import { Connection, PORTION_BYTES } from "./connection.js";
import {
  CallerError, Conflict, ConnectionLost, InvalidRequest, MajulaError, Overloaded, ProtocolError, Unauthorized, errorOfCode,
  messageOf,
} from "./errors.js";
import { Failover } from "./failover.js";
import { ERROR, HELLO, Outbox, PROTOCOL_VERSION, RECONNECT, WELCOME } from "./frames.js";
import { Heartbeat } from "./heartbeat.js";
import { LossReports, reasonOf } from "./losses.js";
import { watchPage } from "./page.js";
import { TOKEN_IS_LATE, Tokens } from "./tokens.js";
import { Change, Wait, guarded, within } from "./waiting.js";

/** @import { ConnectOptions, State } from "../types/index.js" */
/** @import { Address } from "./address.js" */
/** @import { ConnectionOwner } from "./connection.js" */
/** @import { Header, Receiver } from "./frames.js" */

const AGENT = "majula-js/0.7.0";

const CONNECT_MS = 5000;
const ATTEMPT_MS = 10_000; // for the handshake and WELCOME. A healthy gateway answers in milliseconds
const RETRY_FIRST_MS = 50;
const EARLY_RETRIES = 100; // they outlast the reboot of a node, whose clients then return within a second
const EARLY_RETRY_LIMIT_MS = 1000;
const RETRY_LIMIT_MS = 5000;
const STEADY_MS = 1000; // a connection that lasted so long resets the pauses; one that is closed at once does not
const CLOSE_MS = 2000;
const REFUSAL_REPORT_MS = 1000; // refusals often come by the thousand
const RUN_BYTES = 32 << 10;
const USUAL_CALLS = 4096;

/**
 * @typedef {object} SessionEvents
 * @property {() => void} open calls and messages may be written.
 * @property {() => void} room the gateway has read more.
 * @property {(error: MajulaError) => void} lost the connection has ended, and all that was open on it.
 * @property {(error: MajulaError, isRefused: boolean) => void} closed follows `lost`, once.
 */

export class Session {
  /** @type {State} */
  state = stateOf("connecting");
  clientId;
  tokens;
  nodeId = "";
  /** Of the last WELCOME. */
  limits = { message_bytes: 1 << 20, pending_calls: USUAL_CALLS };
  /** @type {() => Promise<void>} Sends what a new connection lacks. A failure costs the connection. */
  restore = async () => {};
  /** @type {() => boolean} Whether calls are open, in either direction. */
  isBusy = () => false;
  offersFunctions = () => false;
  hasLongPoll = () => false;
  /** Whether the stopping gateway takes the calls of handlers. One of 0.3.0 would refuse them. */
  mayHandlersCall = false;
  /** @type {MajulaError | undefined} The first refusal of a retained value that `flush` has not thrown yet. */
  notRetained;
  /** The messages that were published with `retain` and without `ack`, and how many of them the gateway has settled. */
  retainedCount = 0;
  settledRetained = 0;

  /** @type {"dialling" | "greeting" | "restoring" | "open" | "leaving" | "waiting" | "cached" | "closed"} */
  #phase = "waiting";
  #addresses;
  #address; // of the present attempt
  #options;
  #bufferBytes;
  #secret = "";
  /** @type {Connection | undefined} */
  #connection;
  /** @type {Heartbeat | undefined} */
  #heartbeat;
  /** @type {Failover | undefined} */
  #failover;
  /** @type {AbortController | undefined} Aborts when the present attempt or its connection is over. */
  #attempt;
  #failures = 0;
  #wasOpen = false;
  #openedAt = Infinity;
  #stopWatchingPage = () => {};
  #reconnectAfterMs = 0;
  #stays = false; // at a stopping gateway, whose running handlers may call this client
  #refusalReportedAt = -Infinity;
  #losses = new LossReports((error) => this.report(error));
  /** @type {MajulaError | undefined} The gateway's last word before it closes. */
  #farewell;
  /** @type {MajulaError | undefined} */
  #lastFailure;
  /** @type {ReturnType<typeof setTimeout> | undefined} Ends the attempt, or the pause before the next. */
  #timer;
  /** Publications that wait for a connection: full portions, and the rest. */
  #held = { portions: /** @type {ReturnType<Outbox["take"]>[]} */ ([]), bytes: 0, rest: new Outbox() };
  #room = new Change();
  /** @type {Wait<void> | undefined} Of `start`. */
  #opened;
  /** @type {Wait<MajulaError | undefined>} */
  #closed = new Wait();
  /** @type {{ [E in keyof SessionEvents]: Set<SessionEvents[E]> }} */
  #listeners = { open: new Set(), room: new Set(), lost: new Set(), closed: new Set() };
  /** @type {Map<number, Receiver>} */
  #receivers = new Map();

  /**
   * @param {Address[]} addresses
   * @param {ConnectOptions & { WebSocket: any }} options
   */
  constructor(addresses, options) {
    this.#addresses = addresses;
    this.#address = addresses[0];
    this.#options = options;
    this.#bufferBytes = options.bufferBytes ?? 8 << 20;
    this.clientId = options.clientId ?? "";
    this.tokens = new Tokens(options.token);
  }

  get isOpen() {
    return this.#phase === "open";
  }

  /** Whether `write` reaches a gateway. */
  get isWelcomed() {
    return this.#phase === "open" || this.#phase === "restoring" || this.#phase === "leaving";
  }

  /** The gateway is stopping, and takes only the calls that running work needs. */
  get isLeaving() {
    return this.#phase === "leaving";
  }

  get isClosed() {
    return this.#phase === "closed";
  }

  /** What the queues of calls are measured by. A user may have fewer calls open, but start as many as usual. */
  get callCapacity() {
    return this.tokens.hasUser ? Math.max(this.limits.pending_calls, USUAL_CALLS) : this.limits.pending_calls;
  }

  get closed() {
    return this.#closed.promise;
  }

  /** Whether the gateway may lack publications, or more of other frames than `close` can write on a slow line. */
  get hasUnconfirmed() {
    const { backlogMessages = 0, backlogBytes = 0 } = this.#connection ?? {};
    return this.#isHolding || backlogMessages > 0 || backlogBytes > PORTION_BYTES;
  }

  /** Whether there is a connection, and no publication waits for the next. */
  get hasWrittenAll() {
    return this.isWelcomed && !this.#isHolding;
  }

  get #isHolding() {
    return this.#held.bytes + this.#held.rest.length > 0;
  }

  /** False while the gateway is behind: what can wait then waits for `room`. The other half of the buffer is for what cannot. */
  get hasRoom() {
    return (this.#connection?.backlogBytes ?? 0) < this.#bufferBytes / 2;
  }

  /**
   * Returns the function that removes the listener.
   *
   * @template {keyof SessionEvents} E
   * @param {E} event
   * @param {SessionEvents[E]} listener
   */
  on(event, listener) {
    this.#listeners[event].add(listener);
    return () => this.#listeners[event].delete(listener);
  }

  /**
   * @param {number} type of a frame.
   * @param {Receiver} receiver
   */
  receive(type, receiver) {
    this.#receivers.set(type, receiver);
  }

  /**
   * @param {Promise<unknown>} [turn] the first attempt waits for it, for half of the time at most.
   * @throws the gateway's refusal, the token function's error, the signal's reason, or ConnectionLost after `timeoutMs`.
   */
  async start(turn) {
    const { timeoutMs = CONNECT_MS, signal } = this.#options;
    this.#opened = new Wait({ timeoutMs, signal }, () => {
      const cause = this.#lastFailure?.message ?? this.#silence(this.#addresses[0]);
      return new ConnectionLost(`no connection within ${timeoutMs} ms: ${cause}`);
    });
    this.#stopWatchingPage = watchPage({
      online: () => (this.#phase === "waiting" ? this.#dial() : this.#heartbeat?.doubt()),
      cached: () => this.#suspend(),
      shown: () => this.#phase === "cached" && this.#dial(),
    });
    this.#dial(turn && Promise.allSettled([within(turn, { timeoutMs: Math.min(timeoutMs / 2, ATTEMPT_MS), signal }, "")]));
    try {
      await this.#opened.promise;
    } catch (error) {
      await this.close();
      throw error;
    }
  }

  checkNotClosed() {
    if (this.isClosed) throw this.#closedError();
  }

  get hasUnsettledRetained() {
    return this.retainedCount !== this.settledRetained;
  }

  #noteUnsettledRetained() {
    if (!this.hasUnsettledRetained) return;
    const text = "the connection has ended before the last messages with `retain` were confirmed, so they may not be retained";
    this.notRetained ??= new ConnectionLost(text);
  }

  async close() {
    if (!this.isClosed && this.#isHolding) this.#noteUnsettledRetained();
    if (!this.isClosed) this.#end(undefined);
    await this.closed;
  }

  /**
   * Says whether the login has ended, and closes the client then.
   *
   * @param {unknown} error of a renewal, or of an attempt to connect.
   */
  closeIfLoginEnded(error) {
    const ending = this.tokens.endOfLogin(error);
    if (ending && !this.isClosed) this.#end(ending);
    return ending !== undefined;
  }

  // --- writing

  /**
   * Writes a frame that belongs to the present connection; without one it is dropped.
   *
   * @param {Header} header
   * @param {Uint8Array} [body]
   */
  write(header, body) {
    if (this.isWelcomed) this.#connection?.write(header, body);
  }

  /** Writes at once what would leave at the end of this turn of the event loop. */
  flush() {
    this.#connection?.flush();
  }

  /**
   * Writes a publication, or keeps it for the next connection.
   *
   * @param {Header} header
   * @param {Uint8Array} data
   * @throws Overloaded, ConnectionLost
   */
  publication(header, data) {
    const runBytes = Math.min(RUN_BYTES, this.limits.message_bytes);
    const connection = this.isOpen ? this.#connection : undefined;
    const held = this.#held;
    this.checkNotClosed();
    if ((connection?.backlogBytes ?? held.bytes + held.rest.length) >= this.#bufferBytes) {
      const cause = connection ? "await each publication" : "there is no connection to the node";
      throw new Overloaded(`the buffer of this client is full, and the message was not sent: ${cause}`);
    }
    (connection ?? held.rest).publication(header, data, runBytes);
    if (held.rest.length >= PORTION_BYTES) {
      held.bytes += held.rest.length;
      held.portions.push(held.rest.take());
    }
  }

  /** Resolves when there is room, or no connection. */
  async untilRoom() {
    while (!this.hasRoom) await this.#room.next();
  }

  /** A call has ended. After the last one, the session leaves a gateway that is stopping. */
  callEnded() {
    if (this.#phase !== "leaving" || this.#stays || this.isBusy()) return;
    const connection = this.#connection;
    connection?.ping(() => {
      if (connection === this.#connection && !this.isBusy()) this.#lose(new ConnectionLost("the gateway is stopping"));
    });
  }

  /** @param {() => void} answered is called when the gateway has read all that was written, unless the connection is lost. */
  ping(answered) {
    this.#connection?.ping(answered);
  }

  /** A request or call has had no answer in time, so the gateway may be silent. */
  requestExpired() {
    this.#failover?.suspect();
  }

  // --- reports to the program

  /**
   * @param {unknown} error that no promise can report.
   * @param {import("../types/index.js").FailedJob} [job] whose handler has thrown it.
   */
  report(error, job) {
    const id = JSON.stringify(job?.id); // any text of the job's sender
    const about = job ? ` the job ${id} (${job.topic}) has failed${job.isLastFailure ? " for good" : ""}:` : "";
    const { onError = () => console.error("%s", `majula:${about}`, error) } = this.#options;
    guarded(() => (job ? onError(error, job) : onError(error)), (failure) => console.error("majula: onError failed:", failure));
  }

  /**
   * @param {string} topic of the subscription; empty: the gateway has dropped the messages.
   * @param {number} dropped
   */
  reportSlow(topic, dropped, { betweenNodes = false, countUnknown = false } = {}) {
    const loss = { topic, dropped, betweenNodes, countUnknown };
    if (this.#options.onState) this.#announce(stateOf("slow", { reason: reasonOf(loss), ...loss }));
    else this.#losses.add(loss);
  }

  /**
   * The connection of a client with subscriptions has ended. `onState` gets `disconnected` instead.
   *
   * @param {MajulaError} error
   */
  reportInterruption(error) {
    // A client that cannot replace its refused token closes next, and reports that.
    if (this.#lastFailure instanceof Unauthorized && typeof this.#options.token !== "function") return;
    if (!this.#options.onState) this.#losses.addInterruption(error);
  }

  /**
   * The gateway has refused a frame for which nobody waits.
   *
   * @param {MajulaError} error
   * @param {string} method
   */
  refused(error, method) {
    if ("not_retained" in error.detail) this.notRetained ??= error;
    if (method === "CLOSE") this.#farewell = error;
    // A denied SEND gets a receipt too. A new gateway denies repeated receipts where this client may not send: that is harmless.
    else if (error.code !== "permission_denied" || (method !== "SEND" && method !== "RECEIPT")) this.#reportRarely(error);
  }

  /** @param {MajulaError} error */
  #reportRarely(error) {
    if (performance.now() - this.#refusalReportedAt < REFUSAL_REPORT_MS) return;
    this.#refusalReportedAt = performance.now();
    this.report(error);
  }

  /**
   * Always the last step, because the callback may close the client.
   *
   * @param {State} state
   */
  #announce(state) {
    if (this.isClosed && state.name !== "closed") return; // by a function of the program, just now
    if (state.name !== "slow") this.state = state;
    guarded(() => this.#options.onState?.(state), (error) => this.report(error));
  }

  // --- connecting

  /** @param {Promise<unknown>} [turn] */
  #dial(turn) {
    const address = this.#addresses[this.#failures % this.#addresses.length];
    const { signal } = (this.#attempt = new AbortController());
    this.#phase = "dialling";
    clearTimeout(this.#timer);
    this.#open(address, signal, turn).catch((error) => {
      if (signal.aborted) return;
      if (!this.#wasOpen && !(error instanceof MajulaError)) this.#opened?.reject(error);
      // A token service that is away for a while must not close the client.
      const isRefusal = error instanceof Unauthorized || (error instanceof MajulaError && !this.#wasOpen);
      this.#lose(isRefusal ? error : new ConnectionLost(`no token: ${messageOf(error)}`));
    });
    this.#announce(stateOf("connecting"));
  }

  /** @param {Address} address of the present attempt. */
  #silence(address) {
    return this.#connection ? `${address} did not answer` : TOKEN_IS_LATE;
  }

  /** Several addresses share the time for the first connection, so that a silent one does not use it up. */
  #attemptMs() {
    const { length } = this.#addresses;
    return this.#wasOpen || length === 1 ? ATTEMPT_MS : Math.min(ATTEMPT_MS, (this.#options.timeoutMs ?? CONNECT_MS) / length);
  }

  /**
   * @param {Address} address
   * @param {AbortSignal} signal
   * @param {Promise<unknown>} [turn]
   */
  async #open(address, signal, turn) {
    const [token] = await Promise.all([this.tokens.offer(this.#wasOpen, signal), turn]);
    if (signal.aborted) return;
    this.#connection = this.#connect(address, token, this.#beginAttempt(address, token, signal));
  }

  /**
   * @param {Address} address
   * @param {string} token
   * @param {ConnectionOwner} owner
   * @throws InvalidRequest
   */
  #connect(address, token, owner) {
    const { plaintext, WebSocket } = this.#options;
    if (token && address.isExposed && !plaintext) {
      throw new InvalidRequest(`the token would travel to ${address} without TLS; use wss://, or the option plaintext`);
    }
    let socket;
    try {
      // A browser cannot set headers, so the token is a subprotocol.
      const bearer = token ? [`majula.bearer.${encodeURIComponent(token)}`] : [];
      socket = new WebSocket(address.webSocketUrl, ["majula.v1.msgpack", ...bearer]);
    } catch (error) {
      throw new InvalidRequest(`no WebSocket to ${address} is allowed here: ${messageOf(error)}`);
    }
    return new Connection(socket, this.#bufferBytes, owner);
  }

  /**
   * Starts the time for the greeting, and returns the owner for the attempt's connection.
   *
   * @param {Address} address
   * @param {string} token
   * @param {AbortSignal} signal
   * @returns {ConnectionOwner}
   */
  #beginAttempt(address, token, signal) {
    this.#address = address;
    this.#timer = setTimeout(() => this.#lose(new ConnectionLost(this.#silence(address))), this.#attemptMs());
    return {
      opened: () => {
        this.#phase = "greeting";
        this.#connection?.write([HELLO, PROTOCOL_VERSION, this.clientId, this.#secret, "", AGENT]);
      },
      received: (header, body) => this.#received(header, body),
      heard: () => this.#failover?.heard(),
      confirmed: () => {
        if (!this.#isHolding && !this.#connection?.backlogMessages) this.settledRetained = this.retainedCount;
        this.#roomChanged();
      },
      lost: async (error) => {
        const cause = this.#connection?.wasOpen ? (this.#farewell ?? error) : await address.refusal(token, signal);
        if (!signal.aborted) this.#lose(cause);
      },
    };
  }

  /** @type {Receiver} */
  #received(header, body) {
    const [type] = header;
    if (this.#phase === "greeting") {
      if (type === WELCOME) this.#welcomed(header);
      else if (type === ERROR) this.#lose(errorOfCode(header[2], header[3], header[4]));
      else throw new ProtocolError("the first frame is not WELCOME");
    } else if (type === RECONNECT) {
      this.#reconnectAfterMs = Math.min(header[1] ?? 0, 60_000);
      this.mayHandlersCall = header[3] === true;
      this.#stays = this.mayHandlersCall && this.#addresses.length === 1 && this.offersFunctions();
      this.#phase = "leaving";
      this.callEnded();
    } else this.#receivers.get(type)?.(header, body);
  }

  /** @param {Header} header */
  #welcomed([, version, nodeId, clientId, secret, , limits]) {
    if (version !== PROTOCOL_VERSION) {
      this.#lose(new ProtocolError(`the gateway speaks protocol version ${version}, this client ${PROTOCOL_VERSION}`));
      return;
    }
    const connection = /** @type {Connection} */ (this.#connection);
    clearTimeout(this.#timer);
    this.#phase = "restoring";
    this.nodeId = nodeId;
    this.clientId = clientId;
    this.#secret = secret;
    this.limits = { ...this.limits, ...limits };
    this.tokens.welcomed();
    const dead = () => this.#lose(new ConnectionLost("the gateway does not answer pings"));
    this.#heartbeat = new Heartbeat(connection, this.#options.pingMs ?? 15_000, dead);
    this.restore().then(
      () => connection === this.#connection && this.#phase === "restoring" && this.#restored(connection),
      (error) => connection === this.#connection && this.#lose(error),
    );
  }

  /** @param {Connection} connection */
  #restored(connection) {
    this.#phase = "open";
    this.#wasOpen = true;
    this.#openedAt = performance.now();
    this.#failover = new Failover(connection, {
      address: this.#address,
      addresses: this.#addresses,
      probe: { client_id: this.clientId, secret: this.#secret },
      hasLongPoll: () => this.hasLongPoll(),
      connect: (address, owner) => this.#connectSpare(address, owner),
      leave: (address, spare) => this.#failOver(address, spare),
    });
    for (const portion of this.#takeHeld()) connection.writePortion(portion);
    for (const listener of this.#listeners.open) listener();
    this.#opened?.resolve();
    this.#announce(stateOf("connected"));
  }

  #takeHeld() {
    const portions = [...this.#held.portions.splice(0), this.#held.rest.take()];
    this.#held.bytes = 0;
    return portions;
  }

  #roomChanged() {
    this.#room.announce();
    for (const listener of this.#listeners.room) listener();
  }

  // --- losing the connection

  /**
   * It uses the accepted token, so that a stall does not send all clients to the service that makes their tokens.
   *
   * @param {Address} address
   * @param {ConnectionOwner} owner
   */
  #connectSpare(address, owner) {
    try {
      return this.#connect(address, this.tokens.accepted ?? "", owner);
    } catch (error) {
      if (error instanceof InvalidRequest) return undefined; // this address is not allowed, but others may be
      throw error;
    }
  }

  /**
   * Leaves a silent gateway, and greets on a connection that has answered a probe.
   *
   * @param {Address} address
   * @param {Connection} spare
   */
  #failOver(address, spare) {
    this.#lose(new ConnectionLost("the gateway is silent, and a new connection answers"));
    if (this.isClosed) { // by a callback of the program
      spare.abort();
      return;
    }
    clearTimeout(this.#timer);
    this.#attempt = new AbortController();
    this.#connection = spare;
    spare.handOver(this.#beginAttempt(address, this.tokens.offerAccepted(), this.#attempt.signal));
    this.#announce(stateOf("connecting"));
  }

  /** The browser would answer the gateway's pings for a cached page, which would so keep its id and its functions. */
  #suspend() {
    const error = new ConnectionLost("the page is in the back/forward cache");
    const { isWelcomed } = this;
    const connection = this.#detach("cached", error);
    if (isWelcomed) connection?.leave();
    else connection?.abort();
    this.#failures = 0;
    this.#announce(stateOf("disconnected", { reason: error.message, code: error.code }));
  }

  /** @param {MajulaError} error */
  #lose(error) {
    if (this.closeIfLoginEnded(error)) return;
    if (this.#isFinal(error)) {
      this.#end(error);
      return;
    }
    if (performance.now() - this.#openedAt >= STEADY_MS) this.#failures = 0;
    const limitMs = this.#failures < EARLY_RETRIES ? EARLY_RETRY_LIMIT_MS : RETRY_LIMIT_MS;
    const pauseMs = Math.min(limitMs, RETRY_FIRST_MS * 2 ** this.#failures);
    // Half of each pause is random, so that the clients of one gateway do not return together.
    const retryInMs = Math.round(pauseMs * (0.5 + Math.random() / 2) + this.#reconnectAfterMs * (1 + Math.random() / 2));
    this.#failures += 1;
    this.#reconnectAfterMs = 0;
    this.#lastFailure = error;
    // A gateway that has asked its clients to leave settles their values before it stops.
    if (this.isOpen && this.#connection?.backlogMessages) this.#noteUnsettledRetained();
    const connection = this.#detach("waiting", new ConnectionLost(`the connection to the node broke: ${error.message}`));
    connection?.abort();
    if (this.isClosed) return; // by a handler whose signal has aborted
    this.#timer = setTimeout(() => this.#dial(), retryInMs);
    const dropped = connection?.backlogMessages ?? 0;
    if (dropped && !this.#options.onState) {
      this.report(new ConnectionLost(`the connection broke, and the gateway may lack ${dropped} publications`, { dropped }));
    }
    this.#announce(stateOf("disconnected", { reason: error.message, code: error.code, retryInMs, dropped }));
  }

  /**
   * Whether the gateway has refused this client, and would refuse it again.
   *
   * @param {MajulaError} error
   */
  #isFinal(error) {
    if (this.isWelcomed || !(error instanceof CallerError || error instanceof ProtocolError)) return false;
    if (!this.#wasOpen) return true;
    if (error instanceof Conflict || error instanceof ProtocolError) return false; // its own last connection may hold the id
    if (error.detail.limit === "user_connections") return false; // it may count that connection too
    return !(error instanceof Unauthorized) || this.tokens.refused();
  }

  /**
   * Ends all that belongs to the present attempt, and returns its connection.
   *
   * @param {"waiting" | "cached" | "closed"} phase
   * @param {MajulaError} error for what was open.
   */
  #detach(phase, error) {
    const connection = this.#connection;
    clearTimeout(this.#timer);
    this.#heartbeat?.stop();
    this.#failover?.stop();
    this.#attempt?.abort();
    this.#connection = this.#heartbeat = this.#failover = this.#farewell = undefined;
    this.#openedAt = Infinity;
    this.#phase = phase;
    this.#room.announce();
    for (const listener of this.#listeners.lost) listener(error);
    return connection;
  }

  /** @param {MajulaError | undefined} refusal */
  async #end(refusal) {
    const { isWelcomed } = this;
    this.#stopWatchingPage();
    this.#lastFailure = refusal;
    const error = this.#closedError();
    const connection = this.#detach("closed", error);
    this.#opened?.reject(refusal ?? error);
    for (const listener of this.#listeners.closed) listener(refusal ?? error, refusal !== undefined);
    this.#losses.close();
    if (isWelcomed) await connection?.finish(CLOSE_MS);
    else connection?.abort();
    const dropped = this.#takeHeld().reduce((sum, { messages }) => sum + messages, connection?.backlogMessages ?? 0);
    if (refusal && this.#wasOpen) this.report(refusal);
    if (dropped) this.report(new ConnectionLost(`the client is closed, and the gateway may lack ${dropped} of its publications`));
    this.#closed.resolve(refusal);
    this.#announce(stateOf("closed", { reason: (refusal ?? error).message, code: (refusal ?? error).code, dropped }));
  }

  #closedError() {
    const refusal = this.#lastFailure;
    if (!refusal) return new ConnectionLost("the client is closed");
    return new ConnectionLost(`the client is closed: ${refusal.message}`, { cause: refusal.code });
  }
}

/**
 * @param {State["name"]} name
 * @param {Partial<State>} [fields]
 * @returns {State}
 */
function stateOf(name, fields) {
  return { name, reason: "", code: "", retryInMs: 0, dropped: 0, topic: "", betweenNodes: false, countUnknown: false, ...fields };
}
