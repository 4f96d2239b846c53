import type { MessageHeaders, WaitOptions } from "./index.js";

/**
 * A job queue or log on the disk of any node of the mesh. A request is repeated while the store or the connection is away, until
 * its `timeoutMs`; the default is 15 s. Then it fails with the last error: NoProvider if no node offers the store.
 * `client.call("@store.NAME.VERB", …)` reaches the functions that have no method here.
 */
export interface Store<T = any> {
  readonly name: string;

  /**
   * Stores a message, and resolves to its sequence number once the store has confirmed it. Subscribers do not get it.
   *
   * @throws LimitReached: the queue is full.
   * @throws DiskFull, TooLarge, InvalidRequest, PermissionDenied: the message was refused.
   * @throws NoProvider, Unavailable, DeadlineExceeded, ConnectionLost: no confirmation in time. If `detail.outcome` is `unknown`,
   *   the message may be stored; `detail.ids` has the id with which to repeat it.
   */
  append(topic: string, payload: T, options?: AppendOptions): Promise<number>;

  /** With the option `type`, the handler gets the payload as that returns it. The other form of `consume` explains the rest. */
  consume<P>(consumer: string, handler: MessageHandler<P>, options: ConsumeOptions & { type: PayloadType<P> }): Promise<Consumer>;

  /**
   * Begins to hand the messages to `handler`, and resolves when the store has answered. It goes on across restarts of the store
   * and lost connections. Workers with the same `consumer` name share the messages.
   *
   * A message is done when the handler has returned, and the promise or thenable that it returns has resolved. If it throws, the
   * error goes to `onError`, and the message comes again, up to the store's `attempts`; then it moves to the store `NAME-dead`.
   * See also `RetryLater` and `GiveUp`. A handler may get a message twice. One that returns a generator has failed.
   *
   * @throws InvalidRequest: the handler is a generator function.
   * @throws Conflict: the store is a queue, and has a consumer of another name.
   * @throws NoProvider, InvalidRequest, PermissionDenied: the first fetch has failed.
   */
  consume(consumer: string, handler: MessageHandler<T>, options?: ConsumeOptions<T>): Promise<Consumer>;

  /**
   * Deletes one job of a queue, and resolves to whether it was there. It needs the scope `admin:stores`. A handler that has begun
   * the job goes on, but the job is not retried. A dead letter is a job of the queue `NAME-dead`.
   *
   * This request is not repeated for you. If you repeat it after an error, false may mean that the first one has succeeded.
   *
   * @throws InvalidRequest: the store is a log, or a node is too old.
   * @throws NotFound: the queue does not exist, or is at another node that this client cannot see.
   * @throws PermissionDenied: the token lacks the scope, or the queue's node does not allow it to this client's node.
   */
  delete(sequence: number, options?: DeleteJobOptions): Promise<boolean>;

  /**
   * Erases the message of a log that has this sequence, or all of a topic, and resolves to their number. The topic may be a
   * pattern that does not begin with a wildcard. It needs the scope `admin:stores`. Followers get no gap.
   *
   * It resolves when the messages have left the log's file, so it waits for a running backup. After an error that is not listed
   * here, the erasure may be unfinished: repeat it.
   *
   * @throws InvalidRequest: the store is not a log on SQLite, the arguments do not say what to erase, or a node is too old.
   * @throws NotFound: the log does not exist, or is at another node that this client cannot see.
   * @throws PermissionDenied: the token lacks the scope, or the log's node does not allow it to this client's node.
   */
  erase(what: number | { topic: string }, options?: EraseOptions): Promise<number>;

  /**
   * The stored messages of a topic or pattern in a log, and then the new ones, each once and in order. Loop over the result, or
   * await it: it resolves when the store has found the beginning. From then on, the follower outlasts any outage.
   *
   * @throws PermissionDenied: it needs `call:@store.NAME.follow`, and `subscribe` for the whole pattern.
   * @throws InvalidRequest: the store is not a log on SQLite, its node is too old, or the topic or cursor is malformed.
   * @throws NotFound: this client's node is too old.
   * @throws LimitReached: the client has 256 followers.
   */
  follow(topic: string, options?: FollowOptions): Promise<Follower<T>> & AsyncIterable<LogMessage<T>>;

  /** Earlier messages of a topic or pattern in a log, for scrolling back. It needs the rights of `follow`, and throws as that. */
  history(topic: string, options?: HistoryOptions): Promise<LogHistory<T>>;
}

/** Without `last` and `after`, only new messages come. */
export interface FollowOptions extends WaitOptions {
  /** Begin with so many stored messages. */
  last?: number | undefined;
  /** Begin after this cursor of a message or follower, and ignore `last`. Null and "" mean no cursor. */
  after?: string | null | undefined;
  /** The loop calls and awaits it where messages may be missing, and throws what it throws. Default: it throws `Compacted`. */
  onGap?: (() => unknown) | undefined;
  /** Limit for the first answer of the store. Its search for `last` may take longer. */
  timeoutMs?: number | undefined;
  /** Closes the follower, at any time. */
  signal?: AbortSignal | undefined;
}

/**
 * Leaving its loop closes it, and the loop ends with the client. After the error of a gap, a new loop goes on behind that gap.
 * Any other error is final, such as PermissionDenied for a withdrawn right.
 */
export interface Follower<T = any> extends AsyncIterable<LogMessage<T>> {
  readonly topic: string;
  /**
   * The place after the last message that the loop has got, for `after`. It also advances while only other topics get messages.
   * As `before` of `history`, it gives all messages up to here.
   */
  readonly cursor: string;
  /** Why it cannot read the log now, or empty. It keeps trying. */
  readonly problem: string;
  /** Ends the loop, and drops the messages that wait. `cursor` stays before them. */
  close(): void;
}

export interface LogMessage<T = any> {
  readonly topic: string;
  /** One that cannot be decoded comes as a Uint8Array, and `onError` is told. */
  readonly payload: T;
  readonly headers: MessageHeaders;
  readonly id: string;
  /** Its number in the log, among the messages of all topics. */
  readonly sequence: number;
  readonly storedAt: Date;
  /** Its place, for `after` and `before`. It is opaque, and grants nothing. */
  readonly cursor: string;
}

export interface HistoryOptions extends WaitOptions {
  /** The cursor of a message, or of an earlier result. Default: the end of the log. */
  before?: string | null | undefined;
  /** The most messages. Default: 50. */
  limit?: number | undefined;
  /** Limit for each page that it asks for. */
  timeoutMs?: number | undefined;
}

export interface LogHistory<T = any> {
  /** The oldest first. They are fewer than `limit` only if `hasMore` is false, or at a `gap`. */
  readonly messages: LogMessage<T>[];
  /** `before` for the messages before these. */
  readonly cursor: string;
  /** The log may have earlier messages of the topic. */
  readonly hasMore: boolean;
  /** The log no longer has the place of `before`, or has been replaced, so messages may be missing. */
  readonly gap: boolean;
}

/**
 * A worker's handler throws it to get the message again later. That is no failure, and does not go to `onError`. An older node
 * counts it as a failure.
 */
export class RetryLater extends Error {
  /** @throws InvalidRequest: `delayMs` is not from 0 to a day. */
  constructor(options: { delayMs: number });
  readonly delayMs: number;
}

/**
 * A worker's handler throws it to make the message a dead letter at once, with the error `GiveUp: reason at …`. It goes to
 * `onError` too. It is an ordinary failure at an older node, and in a store without dead letters.
 */
export class GiveUp extends Error {
  constructor(reason: string, options?: ErrorOptions);
}

/** A schema, or a function that returns the payload and throws if it does not fit. The function may be async; it is no predicate. */
export type PayloadType<T = any> = StandardSchema<T> | ((payload: any) => T | PromiseLike<T>);

/** The part of Standard Schema that the client uses. The schemas of Zod and Valibot have it. */
export interface StandardSchema<T = any> {
  readonly "~standard": {
    readonly validate: (value: unknown) => SchemaResult<T> | Promise<SchemaResult<T>>;
  };
}

export type SchemaResult<T> = { readonly value: T; readonly issues?: undefined } | { readonly issues: readonly SchemaIssue[] };

export interface SchemaIssue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

/** A setting that is left out means its default, also in the comparison with a store that exists. */
export interface CreateStoreOptions extends WaitOptions {
  /** A `queue` (default) deletes what is done; a `log` keeps it. */
  kind?: "queue" | "log" | undefined;
  /** `sqlite` (default), or `nats` for JetStream. */
  engine?: "sqlite" | "nats" | undefined;
  /** Beyond this size, a queue refuses messages, and a log drops its oldest. Default: 1 GiB. */
  maxBytes?: number | undefined;
  /** Older messages are deleted. Default: 0, never. */
  maxAgeMs?: number | undefined;
  /** A message is delivered again if its worker is silent for so long. Default: 30,000. */
  ackMs?: number | undefined;
  /** The number of failures that make a message a dead letter. With 0, there is no limit. Default: 5. */
  attempts?: number | undefined;
  /** Copies in JetStream. Default: 3. */
  replicas?: number | undefined;
  /** Topics and patterns whose publications are stored too. */
  capture?: readonly string[] | undefined;
  /** The store to which the messages move on: of the mesh, or of JetStream if the node has the section `nats`. */
  forward?: string | undefined;
  /** Only the programs of its node reach it, so every node may have one of this name. */
  local?: boolean | undefined;
  /** The node that offers the store. Default: this client's. Workers at several nodes give the same, unless the engine is `nats`. */
  node?: string | undefined;
  /** Limit for each of its steps. Default: 30,000. */
  timeoutMs?: number | undefined;
}

export interface AppendOptions extends WaitOptions {
  /** A message with the same id is not stored again within two minutes. Default: a random one. */
  id?: string | undefined;
  headers?: MessageHeaders | undefined;
  /** No worker gets the message before this time has passed, at most 366 days. Only for a queue on SQLite. */
  delayMs?: number | undefined;
  /** At most 120,000, because a later attempt could store the message twice. */
  timeoutMs?: number | undefined;
}

export interface DeleteJobOptions extends WaitOptions {
  /** Delete the job only if it has this id. After a restore, another job may have its sequence. */
  id?: string | undefined;
  /** The node that has the queue. Default: this client's, or else the one that `services` shows. */
  node?: string | undefined;
  /** Limit for each answer. Default: 10,000. */
  timeoutMs?: number | undefined;
}

export interface EraseOptions extends WaitOptions {
  /** Erase the message of the sequence only if it has this id. After a restore, another message may have its sequence. */
  id?: string | undefined;
  /** The node that has the log. Default: this client's, or else the one that `services` shows. */
  node?: string | undefined;
  /** Limit for each answer. Default: 70,000. */
  timeoutMs?: number | undefined;
}

export interface ConsumeOptions<T = any> extends WaitOptions {
  /** Checks each payload before the handler gets it. One that does not fit is a failure with that reason. */
  type?: PayloadType<T> | undefined;
  /** Most messages that this worker handles at one time, up to 1,000. It fetches no more than that. Default: 1. */
  concurrency?: number | undefined;
  /** Where a new consumer of a log begins: at the `first` message that is kept (default), at `new` ones, or at a sequence. */
  start?: "first" | "new" | number | undefined;
  /** The pause after the first failure of a message. It doubles with each failure, up to 256 times as long. Default: 1,000. */
  backoffMs?: number | undefined;
  /**
   * After this time the attempt has failed, and the handler's signal aborts. A handler that goes on counts against `concurrency`
   * until it returns. Default: no limit.
   */
  handlerTimeoutMs?: number | undefined;
  /** Limit for the first answer of the store. */
  timeoutMs?: number | undefined;
  /** Stops the worker, at any time. A handler may watch this signal too, so none that ends after it counts as done. */
  signal?: AbortSignal | undefined;
}

/** `signal` aborts when the worker is stopped, the client is closed, or `handlerTimeoutMs` is over. */
export type MessageHandler<T = any> = (message: StoredMessage<T>, attempt: { readonly signal: AbortSignal }) => unknown;

export interface StoredMessage<T = any> {
  readonly topic: string;
  readonly payload: T;
  readonly headers: MessageHeaders;
  readonly id: string;
  /** Its number in the store, from 1. */
  readonly sequence: number;
  /** 1 at its first delivery to this consumer. It counts every delivery, also those after `RetryLater` or a stop. */
  readonly attempt: number;
  /** Its earlier failures, which count against the store's `attempts`. At an older node: all earlier deliveries. */
  readonly failures: number;
  /** A failure now makes it a dead letter, unless the store holds the worker back by then. Always false at an older node. */
  readonly isLastAttempt: boolean;
  /** When it was appended. */
  readonly storedAt: Date;
  /** The node whose program or `forward` has appended it. The mesh proves it, and no sender can set it. Empty if it is unknown. */
  readonly sourceNode: string;
  /** When the store that has forwarded it got it, by the clock of that node. Null if it was not forwarded. */
  readonly sourceStoredAt: Date | null;
  /** Its workers fell silent twice, so it may have killed them. The client runs no other message beside it. */
  readonly alone: boolean;
}

/** The second argument of `onError`, if the error is the failure of a worker's handler. */
export interface FailedJob {
  readonly topic: string;
  readonly id: string;
  /** It was the last attempt, or the handler has thrown `GiveUp`. */
  readonly isLastFailure: boolean;
}

/** A running worker of a store. It ends with `drain`, `stop`, or its client. */
export interface Consumer {
  /**
   * Resolves when the worker has ended.
   *
   * @throws PermissionDenied, InvalidRequest: the store has begun to refuse its fetches. `onError` gets this error too.
   * @throws ConnectionLost: the node has ended the client's session for good.
   */
  wait(): Promise<void>;

  /**
   * Fetches no more, and resolves when the messages at hand, and those on their way, are handled and settled. A handler that
   * awaits it waits for itself.
   *
   * @throws DeadlineExceeded: some are still being handled after `timeoutMs`, and go on. The default is 30 s.
   */
  drain(options?: WaitOptions): Promise<void>;

  /**
   * Fetches no more, aborts the signals of the running handlers, and hands their messages back, which counts as no failure. It
   * waits at most 1 s for the handlers, and 2 s more for the store.
   *
   * Other workers get a message at once if its handler has ended, and after the store's `ack_s` if it still runs, as one does
   * that awaits this. A message is done if its handler had finished, or finishes in time without ever having read its `signal`.
   */
  stop(): Promise<void>;
}
