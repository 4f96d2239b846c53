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

  /**
   * Begins to hand the messages to `handler`, and resolves when the store has answered. It goes on across restarts of the store
   * and lost connections. Workers with the same `consumer` name share the messages.
   *
   * A message is done when the handler returns, however long that takes. If it throws, the error goes to `onError`, and the
   * message comes again, up to the store's `attempts`; then it moves to the store `NAME-dead`. A handler may get a message twice.
   *
   * @throws Conflict: the store is a queue, and has a consumer of another name.
   * @throws NoProvider, InvalidRequest, PermissionDenied: the first fetch has failed.
   */
  consume(consumer: string, handler: MessageHandler<T>, options?: ConsumeOptions): Promise<Consumer>;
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

export interface ConsumeOptions extends WaitOptions {
  /** Most messages that this worker handles at one time, up to 1,000. It fetches no more than that. Default: 1. */
  concurrency?: number | undefined;
  /** Where a new consumer of a log begins: at the `first` message that is kept (default), at `new` ones, or at a sequence. */
  start?: "first" | "new" | number | undefined;
  /** The pause after the first failure of a message. It doubles with each attempt, up to 256 times as long. Default: 1,000. */
  backoffMs?: number | undefined;
  /**
   * After this time the attempt has failed, and the handler's signal aborts. A handler that goes on counts against `concurrency`
   * until it returns. Default: no limit.
   */
  handlerTimeoutMs?: number | undefined;
  /** Limit for the first answer of the store. */
  timeoutMs?: number | undefined;
  /** Stops the worker, at any time. */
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
  /** 1 at its first delivery to this consumer. */
  readonly attempt: number;
  /** When it was appended. */
  readonly storedAt: Date;
  /** Its last worker fell silent, so it may have killed that one. The client runs no other message beside it. */
  readonly alone: boolean;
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
   * Fetches no more, and aborts the signals of the running handlers, without waiting for them. Their results are ignored, and
   * their messages are delivered again after the store's `ack_s`.
   */
  stop(): Promise<void>;
}
