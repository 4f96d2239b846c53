// The public interface of the package. The modules in ../src are checked against it.
/// <reference lib="es2022" />
/// <reference lib="esnext.disposable" />
import type { MajulaError } from "./errors.js";
import type { Answer, OperationName, Request } from "./operations.js";
import type { RaftGroup } from "./raft.js";
import type { CreateStoreOptions, FailedJob, Store } from "./store.js";

export * from "./errors.js";
export type * from "./operations.js";
export type * from "./raft.js";
export * from "./store.js";

/**
 * Connects to a gateway. From then on the client reconnects by itself until it is closed.
 *
 * @param address `ws://HOST:PORT` or `wss://…`; `http:` and `https:` mean the same. The addresses of a list are tried in turn.
 * @throws Unauthorized, PermissionDenied, WrongHost, Conflict, LimitReached: the gateway refuses this client.
 * @throws ConnectionLost: no gateway answered within `timeoutMs`, or the browser hides why it refused.
 * @throws what the function for tokens throws at its first call.
 */
export function connect(address: string | URL | readonly (string | URL)[], options?: ConnectOptions): Promise<Client>;

/**
 * The level that `{sub}` stands for in the scopes of a signed token: `ann_40example_2Eorg` for `ann@example.org`.
 *
 * @throws InvalidRequest: the user is empty, or is not UTF-8 text.
 */
export function encodeUser(user: string): string;

/**
 * The user that `encodeUser` has turned into this level.
 *
 * @throws InvalidRequest: `encodeUser` gives this level for no user.
 */
export function decodeUser(level: string): string;

/** The user in a client id of the form `ISSUER.USER.*`, such as a `source`. It is null if the id is not of this issuer's users. */
export function userOf(clientId: string, issuer: string): string | null;

export interface ConnectOptions {
  /**
   * A stored or signed token, or a function that returns one. The function is asked before each attempt to connect, and before the
   * token of the open connection expires. If it fails after the first connection, the client goes on with its last token.
   * It throws `Unauthorized` to say that the user is logged out. A client with a signed token then closes with that error, and
   * with `PermissionDenied` if the function names another user.
   */
  token?: string | (() => string | PromiseLike<string>) | undefined;
  /** The name of this client at its node. Default: the gateway assigns one that the token allows. It stays through reconnections. */
  clientId?: string | undefined;
  /**
   * Called at each change of the connection, and when messages were dropped. Without it, `onError` gets the drops, and a lost
   * connection of a client with subscriptions.
   */
  onState?: ((state: State) => unknown) | undefined;
  /** Called with each error that no promise can report, such as that of a callback. Default: `console.error`. */
  onError?: ((error: any, job?: FailedJob) => unknown) | undefined;
  /** Limit for the first connection. Default: 5,000. `Infinity` waits until a gateway answers. */
  timeoutMs?: number | undefined;
  /** Ends the wait for the first connection. */
  signal?: AbortSignal | undefined;
  /** A gateway that is silent for so long gets a ping, and as long again to answer. Default: 15,000. */
  pingMs?: number | undefined;
  /** Limit for what this client has sent and the gateway has not read yet. Default: 8 MiB. */
  bufferBytes?: number | undefined;
  /** Limit for the calls and streams that this client answers at one time. Default: 1,024. */
  concurrency?: number | undefined;
  /** Allows a token to go to another machine without TLS. */
  plaintext?: boolean | undefined;
  /** Another class than the global one, such as `import WebSocket from "ws"`. */
  WebSocket?: (new (address: string, protocols: string[]) => object) | undefined;
}

export interface State {
  /**
   * - `connecting`: an attempt begins.
   * - `connected`: every subscription and function is active again, except those that `onError` has got as refused.
   * - `disconnected`: the client tries again by itself.
   * - `slow`: messages were lost, because the program was too slow or on their way to it; the connection goes on.
   * - `closed`: final.
   */
  readonly name: "connecting" | "connected" | "disconnected" | "slow" | "closed";
  /** One sentence; empty for `connecting` and `connected`. */
  readonly reason: string;
  /** The code of the error, for `disconnected` and `closed`. */
  readonly code: string;
  /** Time until the next attempt, for `disconnected`. */
  readonly retryInMs: number;
  /** For `slow`: dropped messages. For `disconnected` and `closed`: own publications that the gateway may not have read. */
  readonly dropped: number;
  /** For `slow`: the subscription whose queue was full. It is empty if the gateway dropped the messages. */
  readonly topic: string;
  /**
   * For `slow`: the messages were lost on the way from another node, and this program was not too slow. Their topics are not
   * known, so it may have missed none.
   */
  readonly betweenNodes: boolean;
  /** For `slow`: any number of messages may be lost, also none. `dropped` is at least 1, but is not their number. */
  readonly countUnknown: boolean;
}

export type MessageHeaders = Readonly<Record<string, string>>;

export interface WaitOptions {
  /** At most 3,600,000. It includes the wait for a connection. */
  timeoutMs?: number | undefined;
  /** Cancels the operation, which then fails with the signal's reason. */
  signal?: AbortSignal | undefined;
}

/** `await using` closes it. */
export interface Client extends AsyncDisposable {
  /** The last state other than `slow`. */
  readonly state: State;
  readonly clientId: string;
  readonly nodeId: string;
  /** Resolves when the client is closed: to the error that has closed it, or to undefined after `close` and `drain`. */
  readonly closed: Promise<MajulaError | undefined>;

  /**
   * Publishes a message to all subscribers of a topic, at most once each, in order. Without a connection it is buffered.
   * The promise waits under backpressure, so a loop that awaits it goes at the speed of the gateway.
   * Without `ack`, a refusal by the gateway, such as a missing scope, goes to `onError`: one a second at most.
   *
   * @throws Overloaded: `bufferBytes` are used; the message was not sent.
   * @throws TooLarge: the payload is over the gateway's `message_bytes`.
   */
  publish(topic: string, payload?: unknown, options?: PublishOptions): Promise<void>;

  /**
   * Receives the messages of a topic or pattern. Resolves when the subscription is active at the gateway.
   * An async callback is awaited for one message after the other. Without a callback, iterate over the subscription.
   */
  subscribe<T = any>(topic: string, callback?: Callback<Message<T>>, options?: SubscribeOptions): Promise<Subscription<T>>;
  subscribe<T = any>(topic: string, options: SubscribeOptions): Promise<Subscription<T>>;

  /** Subscribes to `$SYS.client.connected` and `$SYS.client.disconnected`. `clients` lists those that are connected now. */
  presence(callback?: Callback<Message<PresenceEvent>>, options?: SubscribeOptions): Promise<Subscription<PresenceEvent>>;

  /** Lists the clients of the node: all, or the one with this id. */
  clients(client?: string, options?: AskOptions): Promise<Answer<"clients.list">>;

  /**
   * Calls a function. The deadline travels with the call; the default is 10 s. `signal` cancels the handler too.
   *
   * @throws NoProvider: no client offers the function.
   * @throws RemoteError: the handler has thrown; `type` and `message` describe its error.
   * @throws InvalidRequest: the provider has refused the arguments; see `data`.
   * @throws DeadlineExceeded, ProviderLost, ConnectionLost: whether the handler ran is unknown.
   */
  call<T = any>(name: string, args?: unknown, options?: CallOptions): Promise<T>;

  /**
   * Calls a generator function, and yields its items. Leaving the loop closes the generator. Nothing is checked or sent before the
   * loop begins, and it ends without an error only if the generator has ended.
   * `timeoutMs` is for the whole stream; the default is one hour.
   */
  stream<T = any>(name: string, args?: unknown, options?: StreamOptions): AsyncGenerator<T, void, undefined>;

  /** Offers a function, in place of an earlier one with this name. Resolves when it can be called at the gateway. */
  register<A = any>(name: string, handler: Handler<A>, options?: RegisterOptions): Promise<void>;

  /** Stops offering a function. Running calls and streams go on. */
  unregister(name: string): Promise<void>;

  /**
   * Sends a private message, and waits until it is delivered. Messages to one client arrive once and in order while both clients
   * live, even if gateways die.
   *
   * @returns `delivered`: the receiver's library has it. `written`: it was written to a receiver that does not acknowledge.
   * @throws NoRoute: no client had this id for 5 s.
   * @throws Expired: it was not acknowledged within `ttlMs`; whether it was received is unknown.
   * @throws Overloaded: too many messages wait for their receipts; it was not sent.
   */
  send(client: string, payload?: unknown, options?: SendOptions): Promise<"delivered" | "written">;

  /** Sets the callback for private messages, which gets the waiting ones first. Null removes it. */
  onMessage<T = any>(callback: Callback<PrivateMessage<T>> | null): void;

  /** Iterates over private messages, the waiting ones first, until the client is closed or `return()` ends the loop. */
  messages<T = any>(): AsyncIterableIterator<PrivateMessage<T>>;

  /** A job queue or log on a node's disk. */
  store<T = any>(name: string): Store<T>;

  /**
   * Adds a store to the configuration of a node, and resolves to it once it answers. It needs the scope `admin:config`. If the node
   * has the store, nothing changes, so every worker may call this at its start. Only `kind` and the given settings must be equal.
   *
   * @throws Conflict: the store exists with other settings, or at another node.
   * @throws InvalidRequest, ConfigError: a setting is invalid; nothing was changed.
   * @throws NoProvider, Unavailable: the store does not answer in time, as while NATS is away. It stays in the configuration.
   */
  createStore<T = any>(name: string, options?: CreateStoreOptions): Promise<Store<T>>;

  /** The keys of a Raft group. */
  raft<T = any>(group: string): RaftGroup<T>;

  /**
   * Performs any operation of the REST API, by its `operationId`. The default limit is 10 s.
   * Fields keep their names, such as `dry_run`; an unknown one is refused.
   */
  ask<N extends OperationName>(
    operation: N,
    ...rest: {} extends Request<N> ? [request?: Request<N>, options?: AskOptions] : [request: Request<N>, options?: AskOptions]
  ): Promise<Answer<N>>;

  /**
   * Resolves when the gateway has read all that was written to this connection, or that waits for the next, and the retained values
   * among that are stored.
   *
   * @throws LimitReached, TooLarge, Overloaded, Unavailable, PermissionDenied: a message with `retain` since the last flush
   *   is not retained.
   * @throws ConnectionLost: the connection broke; or an earlier one broke with retained values under way.
   */
  flush(options?: WaitOptions): Promise<void>;

  /**
   * Calls the function for tokens now, and resolves when the rights of its token apply, as after the user has joined or left a
   * room. What the new token forbids ends with `PermissionDenied`. Without a connection, it waits for the next one.
   *
   * @throws InvalidRequest: `token` is not a function, or has given an empty text for this connection.
   * @throws Unavailable: the function has failed. The session keeps its token.
   * @throws Unauthorized, PermissionDenied: the gateway refuses the new token, and the session keeps its own. But a client with a
   *   signed token closes if the function names another user, or throws `Unauthorized`.
   * @throws DeadlineExceeded: no gateway has confirmed the token in `timeoutMs`; the default is 30 s. It may still take effect.
   */
  renew(options?: WaitOptions): Promise<void>;

  /**
   * Takes no new work, lets callbacks and handlers finish what has come, and closes the client. One of them must not await it.
   * A `for await` loop gets its remaining messages, but is not waited for.
   *
   * @throws DeadlineExceeded: something was cut off after `timeoutMs`; the default is 30 s.
   * @throws ConnectionLost: a broken connection or `close` has cut something off.
   */
  drain(options?: WaitOptions): Promise<void>;

  /**
   * Ends the client. First its workers end as by `Consumer.stop`, while the rest of the client goes on. Then it writes what was
   * published, for 2 s at most. Open calls fail with ConnectionLost; handlers are cancelled.
   *
   * @throws MajulaError: a retained value is not stored, or not confirmed; see `flush`. The client is closed all the same.
   */
  close(): Promise<void>;
}

export type Callback<M> = (message: M) => unknown;

export interface PublishOptions {
  /** Keep the message as the topic's last value. A message without a payload removes that value. */
  retain?: boolean | undefined;
  /** Resolve only when the gateway has accepted the message. Without a connection it fails at once with ConnectionLost. */
  ack?: boolean | undefined;
  headers?: MessageHeaders | undefined;
}

export interface SubscribeOptions extends WaitOptions {
  /** The name of a queue group: each message goes to one of its members. */
  queue?: string | undefined;
  /** Receive the matching retained values first, and later the changes that did not come live. */
  retained?: boolean | undefined;
  /** Resolve only when the subscription is active at every reachable node. */
  sync?: boolean | undefined;
  /** Whether `*` and `>` are wildcards. Default: they are. */
  pattern?: boolean | undefined;
  /** Limit for the messages that wait for a loop or an async callback. Default: 65,536, and 262,144 more with `retained`. */
  maxQueued?: number | undefined;
  /** Ends the subscription, at any time. */
  signal?: AbortSignal | undefined;
}

export interface Message<T = any> {
  /** The topic of the message, also if the subscription has a pattern. */
  readonly topic: string;
  readonly payload: T;
  readonly headers: MessageHeaders;
  /** This is the topic's retained value, and no new publication. */
  readonly retained: boolean;
}

/** Leaving a `for await` loop over it unsubscribes. The loop throws if the gateway withdraws the subscription. */
export interface Subscription<T = any> extends AsyncIterable<Message<T>> {
  readonly topic: string;
  readonly queue: string;
  /** Number of messages that were dropped because the queue was full. */
  readonly dropped: number;
  /** The next message, without a loop. There is no default limit. */
  receive(options?: WaitOptions): Promise<Message<T>>;
  /** Ends the subscription, and drops the messages that wait. */
  unsubscribe(): Promise<void>;
}

export interface PresenceEvent {
  readonly name: "client.connected" | "client.disconnected";
  /** ISO 8601. */
  readonly at: string;
  readonly fields: {
    readonly client_id: string;
    readonly gateway: string;
    readonly agent: string;
    /** How it is connected, for `client.connected`. */
    readonly surface?: string;
    /** For `client.disconnected`. */
    readonly reason?: string;
  };
}

export interface CallOptions extends WaitOptions {
  /** The client id of the provider; `init` is the node itself. Default: the gateway chooses. */
  provider?: string | undefined;
  node?: string | undefined;
  /** Running the function twice does no harm, so another provider is tried when one is lost. */
  idempotent?: boolean | undefined;
  headers?: MessageHeaders | undefined;
}

export interface StreamOptions extends CallOptions {
  /** Limit for the first item. Default: `timeoutMs`. */
  firstTimeoutMs?: number | undefined;
}

/**
 * Returns the result or a promise of it. A generator or another async iterable streams its items.
 * `args` is undefined if the caller has passed nothing or null.
 */
export type Handler<A = any> = (args: A, call: IncomingCall) => unknown;

export interface IncomingCall {
  /** The client id of the caller, as its gateway confirms it. */
  readonly source: string;
  readonly sourceNode: string;
  readonly headers: MessageHeaders;
  /** Time until the deadline; pass it on to further calls. */
  readonly remainingMs: number;
  /** Aborts when nobody waits for the result any more. */
  readonly signal: AbortSignal;
}

export interface RegisterOptions extends WaitOptions {
  /** A description for people, which `majula services` shows. */
  note?: string | undefined;
  /** Running it twice does no harm. */
  idempotent?: boolean | undefined;
  /** Resolve only when it can be called at every reachable node. */
  sync?: boolean | undefined;
}

export interface SendOptions {
  /** The receiver's node. Default: this client's if the receiver is there, otherwise the one that has it. */
  node?: string | undefined;
  /** Time in which the message may be delivered. Default: 60,000. */
  ttlMs?: number | undefined;
  headers?: MessageHeaders | undefined;
}

export interface PrivateMessage<T = any> {
  /** The client id of the sender, as its gateway confirms it. */
  readonly source: string;
  readonly sourceNode: string;
  readonly payload: T;
  readonly headers: MessageHeaders;
  /** The flow of the sender, and the number of the message in it. */
  readonly messageId: string;
}

export interface AskOptions extends WaitOptions {
  /** The node of the mesh that answers. Default: this client's. */
  node?: string | undefined;
}
