/** Decide by the class or by `code`. The text of an error may change. */
export class MajulaError extends Error {
  constructor(message: string, detail?: Record<string, any>);
  /** The same in every transport and client. */
  readonly code: string;
  /** Fields for programs, as the node sends them. */
  readonly detail: Record<string, any>;
}

/** The request is wrong; sending it again does not help. */
export class CallerError extends MajulaError {}
/** The request is malformed, or a value in it is out of range. */
export class InvalidRequest extends CallerError {
  /** What the function has attached by `CallRefused`, or the errors of Pydantic's validation. */
  readonly data: any;
}
/** The token is missing, invalid, expired or revoked; connect with a valid one. */
export class Unauthorized extends CallerError {}
/** The token does not allow this; `scope` in the detail names the scope that is missing or denies it. */
export class PermissionDenied extends CallerError {}
/** The request comes from a page of another web site; to allow that site, add its origin to the configuration. */
export class CrossSite extends CallerError {}
/** The name or id in the request does not exist. */
export class NotFound extends CallerError {}
/** No connected client provides this function; `majula services` lists those that are provided. */
export class NoProvider extends NotFound {}
/** The node is unknown or unreachable; `majula nodes` lists the reachable ones. */
export class NoSuchNode extends NotFound {}
/** No client with this id is connected; `majula clients` lists the connected ones. */
export class NoRoute extends NotFound {}
/** This HTTP path does not support the method; the header `Allow` lists those that it does. */
export class MethodNotAllowed extends CallerError {}
/** The name is in use, or another change came first; read the current state and try again. */
export class Conflict extends CallerError {}
/** What came after this revision or cursor is no longer kept. Read the keys again, or loop over the follower again. */
export class Compacted extends CallerError {}
/** The message is too large; `limit_bytes` in the detail is the limit. */
export class TooLarge extends CallerError {}
/** The content type of the body is not supported; send `application/json`. */
export class UnsupportedMedia extends CallerError {}
/** The Host header names a host that this gateway does not serve; add it to `majula_servers[].hosts`. */
export class WrongHost extends CallerError {}
/** A transfer has left something out, and copied the rest; `omissions` in the detail has each path with its reason. */
export class Incomplete extends CallerError {}
/** The client has reached a limit; `limit` in the detail names it. */
export class LimitReached extends CallerError {}
/** The configuration is invalid; `problems` in the detail has one line for each error, which begins with its place. */
export class ConfigError extends CallerError {}
/** The provider, the peer or the connection to it failed. */
export class PeerError extends MajulaError {}
/** The handler of the called function raised an exception; `type` and `message` are those of the exception. */
export class RemoteError extends PeerError {
  /** The class of the handler's error. */
  readonly type: string;
}
/** The provider disconnected before it answered; it may have executed the call. */
export class ProviderLost extends PeerError {}
/** The peer violated the protocol; the connection is closed. */
export class ProtocolError extends PeerError {}
/** The connection to the node was lost before the answer arrived; the request may have been executed. */
export class ConnectionLost extends PeerError {}
/** The node itself failed. */
export class OwnError extends MajulaError {}
/** The node failed to handle the request; its log has the cause under the trace id in the detail. */
export class InternalError extends OwnError {}
/** This version of Majula does not implement the operation. */
export class NotBuilt extends OwnError {}
/** The same request may succeed later. */
export class NotNow extends MajulaError {
  /** The time after which another attempt may succeed. It is 0 if that is unknown. */
  readonly retryAfterMs: number;
}
/** A queue on the path of the request is full; send it again later. */
export class Overloaded extends NotNow {}
/** The node is shutting down and accepts no new work; connect again. */
export class Draining extends NotNow {}
/** The node cannot serve this request now, for example because one of its processes restarts; send it again later. */
export class Unavailable extends NotNow {}
/** The disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`. */
export class DiskFull extends NotNow {}
/** The call was cancelled before it was answered. */
export class Cancelled extends NotNow {}
/** The message was not acknowledged within `ttlMs`; it may have been received. */
export class Expired extends NotNow {}
/** The deadline passed before the answer arrived; the request may have been executed. */
export class DeadlineExceeded extends NotNow {}

/** Thrown by a handler to refuse its call. The caller gets `InvalidRequest` with this message and data, of at most 64 KiB. */
export class CallRefused extends Error {
  constructor(message: string, data?: unknown);
  readonly data: unknown;
}
