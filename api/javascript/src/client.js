// `connect`, and the client that it returns. ../types/index.d.ts documents both.
import { Address } from "./address.js";
import { Calls } from "./calls.js";
import { IS, MAX_TIMEOUT_MS, WAIT_OPTIONS, checkFields, checkName, checkOptions } from "./checks.js";
import { Consumers } from "./consumer.js";
import { ConnectionLost, InvalidRequest, throwFromHere } from "./errors.js";
import { Unproxied, startInTurn } from "./frameworks.js";
import { Logs } from "./logs.js";
import { kindOf } from "./msgpack.js";
import { encodePayload } from "./payloads.js";
import { PrivateMessages } from "./private_messages.js";
import { Provider } from "./provider.js";
import { RaftGroup } from "./raft.js";
import { Renewal } from "./renewal.js";
import { Requests, operationWriter } from "./requests.js";
import { Session } from "./session.js";
import { StandingRequests } from "./standing.js";
import { Store } from "./store.js";
import { createStore } from "./store_creation.js";
import { Topics } from "./topics.js";
import { Change, mayBeIgnored, within } from "./waiting.js";

/** @import * as api from "../types/index.js" */

const ASK_MS = 10_000; // a gateway gives up after this time too
const DRAIN_MS = 30_000;
const RENEW_MS = 30_000; // `renew` may have to wait for two calls of the function for tokens, of 10 s each
const DONE = Promise.resolve();
/** @type {typeof Symbol.asyncDispose} Where it is missing, compilers of `await using` take this one. */
const ASYNC_DISPOSE = Symbol.asyncDispose ?? Symbol.for("Symbol.asyncDispose");

/** @type {Record<string, import("./checks.js").Check>} */
const CONNECT_OPTIONS = {
  token: ["a text, or a function that returns one", (value) => typeof value === "string" || typeof value === "function"],
  clientId: IS.name,
  onState: IS.function,
  onError: IS.function,
  timeoutMs: [`${IS.timeout[0]}, or Infinity`, (value) => value === Infinity || IS.timeout[1](value)],
  signal: IS.signal,
  pingMs: IS.timeout,
  bufferBytes: IS.count,
  concurrency: IS.count,
  plaintext: IS.boolean,
  WebSocket: IS.function,
};
const ASK_OPTIONS = { node: IS.name, ...WAIT_OPTIONS };

/** @type {typeof api.connect} */
export const connect = async (address, options) => {
  const { WebSocket = globalThis.WebSocket, ...checked } = checkOptions(options, CONNECT_OPTIONS);
  if (!WebSocket) {
    throw new InvalidRequest('this Node.js has no WebSocket: `npm install ws`, and pass the option WebSocket from "ws"');
  }
  const addresses = [address].flat().map((one) => new Address(one));
  if (!addresses.length) throw new InvalidRequest("the list of addresses is empty");
  const session = new Session(addresses, { ...checked, WebSocket });
  const consumers = new Consumers(session);
  const client = new Client(session, consumers, checked.concurrency ?? 1024);
  if (checked.signal?.aborted) throw checked.signal.reason;
  if (checked.clientId) await startInTurn(`${addresses} ${checked.clientId}`, session, () => isClosing(session, consumers));
  else await session.start();
  return client;
};

/**
 * @param {Session} session
 * @param {Consumers} consumers end before the session does.
 */
function isClosing(session, consumers) {
  return session.isClosed || consumers.isClosed;
}

/** @implements {api.Client} */
class Client extends Unproxied {
  #session;
  #requests;
  #topics;
  #calls;
  #provider;
  #messages;
  #consumers;
  #logs;
  #renewal;
  #watchesEnd = new AbortController();
  #callEnded = new Change();

  /**
   * @param {Session} session
   * @param {Consumers} consumers
   * @param {number} concurrency
   */
  constructor(session, consumers, concurrency) {
    super();
    const onEnd = () => {
      session.callEnded();
      this.#callEnded.announce();
    };
    this.#session = session;
    this.#requests = new Requests(session, onEnd);
    const standing = new StandingRequests(session, this.#requests);
    this.#topics = new Topics(session, this.#requests, standing);
    this.#provider = new Provider(session, standing, concurrency, onEnd);
    this.#calls = new Calls(session, this.#requests, this.#provider);
    this.#messages = new PrivateMessages(session);
    this.#consumers = consumers;
    this.#logs = new Logs(session, this.#requests);
    this.#renewal = new Renewal(session, this.#requests, this.#topics, this.#provider);
    session.on("closed", (error, isRefused) => {
      this.#watchesEnd.abort(isRefused ? new ConnectionLost(error.message, { cause: error.code }) : undefined);
    });
    session.isBusy = () => this.#requests.openCount + this.#provider.openCount > 0;
    session.offersFunctions = () => this.#provider.offersFunctions;
  }

  get state() {
    return this.#session.state;
  }

  get clientId() {
    return this.#session.clientId;
  }

  get nodeId() {
    return this.#session.nodeId;
  }

  get closed() {
    return this.#session.closed;
  }

  get #isClosing() {
    return isClosing(this.#session, this.#consumers);
  }

  /** @type {api.Client["publish"]} */
  publish(topic, payload, options) {
    // Not async: a new promise would cost as much as the rest.
    try {
      return this.#topics.publish(topic, payload, options) ?? DONE;
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /**
   * @param {string} topic
   * @param {api.Callback<api.Message> | api.SubscribeOptions} [second]
   * @param {api.SubscribeOptions} [third]
   */
  subscribe(topic, second, third) {
    const [callback, options] = typeof second === "object" && !third ? [undefined, second] : [/** @type {any} */ (second), third];
    const mayServeHandler = this.#provider.isAnswering || this.#consumers.running.size > 0;
    return this.#quietIfEnded(this.#topics.subscribe(topic, callback, options, mayServeHandler), options?.signal);
  }

  /** @type {api.Client["presence"]} */
  presence(callback, options) {
    return this.subscribe("$SYS.client.*", callback, options);
  }

  /** @type {api.Client["clients"]} */
  clients(client = "", options = undefined) {
    return this.ask("clients.list", { client }, options);
  }

  /** @type {api.Client["call"]} */
  async call(name, args, options) {
    try {
      return await this.#calls.call(name, args, options);
    } catch (error) {
      return throwFromHere(error);
    }
  }

  /** @type {api.Client["stream"]} */
  stream(name, args, options) {
    return this.#calls.stream(name, args, options);
  }

  /** @type {api.Client["register"]} */
  register(name, handler, options) {
    return this.#quietIfEnded(this.#provider.register(name, handler, options), options?.signal);
  }

  /** @type {api.Client["unregister"]} */
  unregister(name) {
    return this.#provider.unregister(name);
  }

  /** @type {api.Client["send"]} */
  async send(client, payload, options) {
    return await this.#messages.send(client, payload, options).catch(throwFromHere);
  }

  /** @type {api.Client["onMessage"]} */
  onMessage(callback) {
    this.#messages.setCallback(callback);
  }

  /** @type {api.Client["messages"]} */
  messages() {
    return this.#messages.iterate();
  }

  /** @param {string} name */
  store(name) {
    return new Store(name, this.#session, this.#calls, this.#consumers, this.#logs, this);
  }

  /** @type {api.Client["createStore"]} */
  async createStore(name, options) {
    const store = this.store(name);
    await createStore(this, store, options);
    return store;
  }

  /** @type {api.Client["raft"]} */
  raft(group) {
    return new RaftGroup(group, this.#session, this.#requests, this.#watchesEnd.signal);
  }

  /**
   * @param {string} operation
   * @param {object} [request]
   * @param {api.AskOptions} [options]
   * @returns {Promise<any>}
   */
  async ask(operation, request = {}, options = undefined) {
    const session = this.#session;
    const { node = "", timeoutMs = ASK_MS, signal } = checkOptions(options, ASK_OPTIONS);
    checkName(operation, "the name of an operation");
    if (kindOf(request) !== "Object") throw new InvalidRequest(`the request of ${operation} must be an object`);
    checkFields(operation, request);
    const { data } = encodePayload(request, session.limits.message_bytes, "the request");
    const write = operationWriter(session, operation, request, node);
    return await this.#requests.send({ write, body: data }, { timeoutMs, signal }).catch(throwFromHere);
  }

  /** @type {api.Client["flush"]} */
  async flush(options) {
    const { timeoutMs = ASK_MS, signal } = checkOptions(options, WAIT_OPTIONS);
    await this.#ping(timeoutMs, signal);
    this.#throwNotRetained();
  }

  /**
   * @param {number} timeoutMs
   * @param {AbortSignal} [signal]
   */
  async #ping(timeoutMs, signal) {
    const { retainedCount } = this.#session;
    /** @param {number} number */
    const write = (number) => this.#session.ping(() => this.#requests.answer(number, () => undefined));
    // A later connection cannot confirm what was written to this one.
    if (this.#session.hasWrittenAll) await this.#requests.sendNow({ write }, { timeoutMs, signal });
    else await this.#requests.send({ write }, { timeoutMs, signal });
    this.#session.settledRetained = Math.max(this.#session.settledRetained, retainedCount);
  }

  #throwNotRetained() {
    const error = this.#session.notRetained;
    this.#session.notRetained = undefined;
    if (error) throw error;
  }

  /** @type {api.Client["renew"]} */
  async renew(options) {
    const { timeoutMs = RENEW_MS, signal } = checkOptions(options, WAIT_OPTIONS);
    await this.#renewal.renew({ timeoutMs, signal });
  }

  /** @type {api.Client["drain"]} */
  async drain(options) {
    const { timeoutMs = DRAIN_MS, signal } = checkOptions(options, WAIT_OPTIONS);
    if (this.#isClosing) return this.close();
    try {
      await within(mayBeIgnored(this.#finishWork()), { timeoutMs, signal }, "work was cut off, as it did not end in time");
    } finally {
      await this.close();
    }
  }

  async close() {
    const session = this.#session;
    // They need the connection to hand their messages back. This also marks the client as closing while it waits.
    if (this.#consumers.running.size || session.hasUnsettledRetained) await this.#consumers.close();
    try {
      if (session.isOpen && session.hasUnsettledRetained) await this.#ping(ASK_MS);
    } catch (error) {
      if (!(error instanceof ConnectionLost)) throw error; // the session has noted whether values may be lost with it
    } finally {
      await session.close();
    }
    this.#throwNotRetained();
  }

  [ASYNC_DISPOSE]() {
    return this.close();
  }

  async #finishWork() {
    const session = this.#session;
    const cutOffBefore = this.#provider.cutOff;
    await Promise.all([
      this.#provider.retireAll(), this.#topics.stopWork(), this.#messages.stopReceiving(), this.#consumers.drain(),
    ]);
    while (this.#provider.worksForOthers) await this.#callEnded.next();
    await this.#topics.drain(); // handlers may have read them
    this.#provider.forgetRetired();
    while (this.#provider.openCount) await this.#callEnded.next();
    this.#watchesEnd.abort(); // handlers may have relied on them, and their requests would never end
    this.#logs.end();
    while (session.isBusy() || this.#requests.waitingCount) await this.#callEnded.next();
    await this.#messages.untilSettled();
    if (this.#isClosing) throw new ConnectionLost("the client was closed before its work was finished");
    if (this.#provider.cutOff > cutOffBefore) throw new ConnectionLost("the connection broke, and running calls were cut off");
    if (session.hasUnconfirmed) await this.flush({ timeoutMs: MAX_TIMEOUT_MS });
  }

  /**
   * Programs often do not await a subscription. One that they end themselves before it is active must not end Node.js.
   *
   * @template T
   * @param {Promise<T>} active
   * @param {AbortSignal | undefined} signal
   */
  #quietIfEnded(active, signal) {
    /** @type {Promise<T>} */
    const result = active.catch((error) => {
      if (this.#session.isClosed || signal?.aborted) mayBeIgnored(result);
      return throwFromHere(error);
    });
    return result;
  }
}
