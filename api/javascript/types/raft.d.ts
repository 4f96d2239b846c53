import type { WaitOptions } from "./index.js";

/**
 * Keys and values on which several nodes agree. A key has 1 to 1,024 bytes. A value is anything that JSON can express, or bytes.
 *
 * A request is repeated while the connection is away, until its `timeoutMs`; the default is 10 s. A write is still carried out
 * once. Its error has `detail.outcome`: `not_applied` or `unknown`. After an aborted `signal`, the outcome is unknown.
 * Each method throws NotFound if there is no such group, and Unavailable if the group has no leader.
 */
export interface RaftGroup<T = any> {
  readonly name: string;

  get(key: string, options?: ReadOptions): Promise<FoundValue<T>>;

  /**
   * Sets a value. It is stored when this resolves, and survives the loss of any minority of the group's nodes.
   *
   * @throws Conflict: the key has another revision than `expected`; `detail.revision` is the present one.
   * @throws LimitReached: the group is full.
   */
  put(key: string, value: T, options?: PutOptions): Promise<Written>;

  /** Deletes a key. It does not have to exist, unless `expected` says so. Throws as `put`. */
  delete(key: string, options?: WriteOptions): Promise<Written>;

  /**
   * Yields the keys that begin with `prefix`, in their order. All are of one revision, whatever is written meanwhile. `timeoutMs`
   * is for each 1,000 keys.
   *
   * @throws Compacted: that revision is not kept any more, after a pause of a minute or a change of the leader. Begin again.
   */
  scan(prefix?: string, options?: ReadOptions): AsyncGenerator<KeyValue<T>, void, undefined>;

  /**
   * Yields the present values of the keys that begin with `prefix`, then all changes as they happen. It begins when the loop does,
   * and outlives elections and lost connections. Without `after`, some values of a key that changes often may be left out after a
   * long interruption, but never the last one. `return()` ends it at once, also while it waits.
   *
   * @throws Compacted: only with `after`: changes may be missing, because they are not kept any more or the group was founded anew.
   * @throws NotFound: there is no such group when the watch begins.
   * @throws ConnectionLost: the node has ended the session for good. After `client.close` and `client.drain`, the loop just ends.
   */
  watch(prefix?: string, options?: WatchOptions): AsyncGenerator<KeyChange<T>, void, undefined>;
}

export interface ReadOptions extends WaitOptions {
  /** Ask the nearest member, which may be behind. It is faster, and works without a majority. */
  local?: boolean | undefined;
}

export interface WriteOptions extends WaitOptions {
  /** Write only if the key has this revision. With 0, write only if the key does not exist. */
  expected?: number | undefined;
}

export interface PutOptions extends WriteOptions {
  /** Delete the key this many milliseconds after this write, 100 at least. By default, it never expires. */
  ttlMs?: number | undefined;
}

export interface WatchOptions {
  /** With false, begin with the next change. */
  present?: boolean | undefined;
  /** Begin with the first change after this revision, in place of the present values, and leave none out. */
  after?: number | undefined;
  /** Ends the watch, which then throws the signal's reason. */
  signal?: AbortSignal | undefined;
}

export interface FoundValue<T = any> {
  /** Null if the key does not exist. */
  readonly value: T | null;
  /** The revision of the write that set the value. It is 0 if the key does not exist. */
  readonly revision: number;
  /** The last write that the answering member has applied. */
  readonly at: number;
  /** With `local`: how long ago the member's copy was last current. */
  readonly ageMs: number;
  /** The TTL that the key was put with. It is null if the key does not expire. */
  readonly ttlMs: number | null;
  /** What is left of it, as the member estimates. */
  readonly leftMs: number | null;
}

export interface Written {
  readonly revision: number;
  /** How many voting members are known to have it on disk, of how many: `2/3`. */
  readonly durable: string;
}

export interface KeyValue<T = any> {
  readonly key: string;
  readonly value: T;
  /** The revision of the write that set the value. */
  readonly revision: number;
}

export type KeyChange<T = any> = (KeyValue<T> & { readonly deleted: false }) | (KeyValue<null> & { readonly deleted: true });
