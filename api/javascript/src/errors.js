// The errors of the Python client, with the same names, codes and base classes.

export class MajulaError extends Error {
  static code = "error";

  /**
   * @param {string} message
   * @param {Record<string, any>} [detail]
   */
  constructor(message, detail = {}) {
    super(message);
    this.code = new.target.code;
    this.detail = detail;
  }
}

export class CallerError extends MajulaError { static code = "caller_error"; }
export class InvalidRequest extends CallerError {
  static code = "invalid_request";

  get data() {
    return this.detail.data;
  }
}
export class Unauthorized extends CallerError { static code = "unauthorized"; }
export class PermissionDenied extends CallerError { static code = "permission_denied"; }
export class CrossSite extends CallerError { static code = "cross_site"; }
export class NotFound extends CallerError { static code = "not_found"; }
export class NoProvider extends NotFound { static code = "no_provider"; }
export class NoSuchNode extends NotFound { static code = "no_such_node"; }
export class NoRoute extends NotFound { static code = "no_route"; }
export class MethodNotAllowed extends CallerError { static code = "method_not_allowed"; }
export class Conflict extends CallerError { static code = "conflict"; }
export class Compacted extends CallerError { static code = "compacted"; }
export class TooLarge extends CallerError { static code = "too_large"; }
export class UnsupportedMedia extends CallerError { static code = "unsupported_media"; }
export class WrongHost extends CallerError { static code = "wrong_host"; }
export class Incomplete extends CallerError { static code = "incomplete"; }
export class LimitReached extends CallerError { static code = "limit_reached"; }
export class ConfigError extends CallerError { static code = "config_invalid"; }
export class PeerError extends MajulaError { static code = "peer_error"; }
export class RemoteError extends PeerError {
  static code = "remote_error";

  get type() {
    return String(this.detail.type ?? "Exception");
  }
}
export class ProviderLost extends PeerError { static code = "provider_lost"; }
export class ProtocolError extends PeerError { static code = "protocol_error"; }
export class ConnectionLost extends PeerError { static code = "connection_lost"; }
export class OwnError extends MajulaError { static code = "own_error"; }
export class InternalError extends OwnError { static code = "internal"; }
export class NotBuilt extends OwnError { static code = "not_built"; }
export class NotNow extends MajulaError {
  static code = "not_now";

  get retryAfterMs() {
    return Number(this.detail.retry_after_s ?? 0) * 1000;
  }
}
export class Overloaded extends NotNow { static code = "overloaded"; }
export class Draining extends NotNow { static code = "draining"; }
export class Unavailable extends NotNow { static code = "unavailable"; }
export class DiskFull extends NotNow { static code = "disk_full"; }
export class Cancelled extends NotNow { static code = "cancelled"; }
export class Expired extends NotNow { static code = "expired"; }
export class DeadlineExceeded extends NotNow { static code = "deadline_exceeded"; }

export class CallRefused extends Error {
  name = "CallRefused";

  /**
   * @param {string} message
   * @param {unknown} [data]
   */
  constructor(message, data) {
    super(message);
    this.data = data;
  }
}

const ERROR_CLASSES = {
  MajulaError, CallerError, InvalidRequest, Unauthorized, PermissionDenied, CrossSite, NotFound, NoProvider, NoSuchNode,
  NoRoute, MethodNotAllowed, Conflict, Compacted, TooLarge, UnsupportedMedia, WrongHost, Incomplete, LimitReached, ConfigError,
  PeerError, RemoteError, ProviderLost, ProtocolError, ConnectionLost, OwnError, InternalError, NotBuilt, NotNow, Overloaded,
  Draining, Unavailable, DiskFull, Cancelled, Expired, DeadlineExceeded,
};
// A minifier renames classes, but no keys.
for (const [name, Kind] of Object.entries(ERROR_CLASSES)) Kind.prototype.name = name;

/**
 * The error that a gateway has sent. An unknown code, from a newer node, becomes a MajulaError with this code.
 *
 * @param {string} code
 * @param {string} message
 * @param {Record<string, any>} [detail]
 */
export function errorOfCode(code, message, detail) {
  const Kind = Object.values(ERROR_CLASSES).find((one) => one.code === code) ?? MajulaError;
  return Object.assign(new Kind(message, detail), { code });
}

/**
 * The message of anything that a program throws.
 *
 * @param {any} thrown
 * @returns {string}
 */
export function messageOf(thrown) {
  try {
    return String(thrown?.message ?? (thrown?.constructor === Object ? JSON.stringify(thrown) : thrown));
  } catch {
    return "a value that has no text";
  }
}

/**
 * Throws an error again, with the stack of the functions that await it. It was made where a frame was read or a timer fired.
 *
 * @param {unknown} error
 * @returns {never}
 */
export function throwFromHere(error) {
  if (error instanceof MajulaError) /** @type {any} */ (Error).captureStackTrace?.(error, throwFromHere);
  throw error;
}
