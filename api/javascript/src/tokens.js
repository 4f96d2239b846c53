// The token for each attempt to connect. An outage of the service behind the program's function must not close the client.
import { ConnectionLost, PermissionDenied, Unauthorized, Unavailable, messageOf } from "./errors.js";
import { Wait } from "./waiting.js";

/** @import { ConnectOptions } from "../types/index.js" */

export const TOKEN_IS_LATE = "the function for tokens did not return";

const TOKEN_FUNCTION_MS = 10_000;
const REFUSALS_MS = 10_000; // a function whose tokens are refused has so long to bring a valid one
const TOKEN_CHARACTERS = 4096;
// The header of a JWT is a JSON object with `alg`, in base64url. So a host name or a version does not match.
const TOKEN_SHAPE = /^(mjl_[\w-]+|e[wy][\w-]{14,}\.[\w-]+\.[\w-]*)$/;
const DECLARED_SHAPE = /^[\w+/=-]{22,}$/;

export class Tokens {
  /** @type {string | undefined} The last token that a gateway has accepted, until it is refused. */
  accepted;
  /** Whether that token was a signed one. This outlasts its refusal. */
  hasUser = false;
  /** @type {Unauthorized | undefined} By which the function has said that this user is logged out. */
  #logout;
  #given;
  /** The token of the present attempt. */
  #offered = "";
  #isFallback = false;
  #refusedAt = Infinity;

  /** @param {ConnectOptions["token"]} given */
  constructor(given = "") {
    this.#given = given;
  }

  get hasFunction() {
    return typeof this.#given === "function";
  }

  /**
   * The token for an attempt. A client that has been connected takes the accepted one if its function gives none.
   *
   * @param {boolean} wasConnected
   * @param {AbortSignal} signal of the attempt.
   */
  async offer(wasConnected, signal) {
    this.#isFallback = false;
    try {
      this.#offered = wasConnected && this.hasFunction ? await this.fresh(signal) : cleanToken(await this.#ask(signal));
    } catch (error) {
      if (!wasConnected || signal.aborted || error instanceof Unauthorized) throw error;
      this.#refusedAt = Infinity;
      if (this.accepted === undefined) throw error;
      this.#isFallback = true;
      this.#offered = this.accepted;
    }
    return this.#offered;
  }

  /** The token of an attempt whose connection was opened with the accepted one. */
  offerAccepted() {
    this.#isFallback = this.hasFunction;
    this.#offered = this.accepted ?? "";
    return this.#offered;
  }

  /**
   * Asks the function for a token.
   *
   * @param {AbortSignal} signal
   * @throws Unauthorized: the function has thrown it, as the user is logged out. Unavailable: it has failed in another way.
   */
  async fresh(signal) {
    const answer = await this.#ask(signal).catch((cause) => {
      if (!(cause instanceof Unauthorized)) throw Object.assign(new Unavailable(messageOf(cause)), { cause });
      this.accepted = undefined;
      if (this.hasUser) this.#logout = cause;
      throw cause;
    });
    const text = typeof answer === "string" ? answer.trim() : "";
    // The code of an error can look like a declared secret, which no user's login gives.
    if (TOKEN_SHAPE.test(text) || (!this.hasUser && DECLARED_SHAPE.test(text))) return cleanToken(text);
    throw new Unavailable("the function for tokens has returned neither mjl_…, a declared secret nor a JWT");
  }

  /** A gateway has accepted the token of the present attempt. */
  welcomed() {
    this.noteAccepted(this.#offered);
    this.#refusedAt = Infinity;
  }

  /** @param {string} token */
  noteAccepted(token) {
    this.accepted = token;
    this.hasUser = token.split(".").length === 3;
  }

  /**
   * The error with which the client closes, if this failure shows that its user is no longer logged in.
   *
   * @param {unknown} error
   */
  endOfLogin(error) {
    // A client keeps its id, which names the user. So a gateway refuses the token of any other user for that id.
    if (this.hasUser && this.hasFunction && error instanceof PermissionDenied && "client_id" in error.detail) {
      return new PermissionDenied("the function for tokens now names another user; connect again", error.detail);
    }
    return this.#logout;
  }

  /** Notes that an attempt to reconnect has ended with Unauthorized, and says whether the client gives up. */
  refused() {
    if (this.#offered === this.accepted) this.accepted = undefined;
    if (this.#isFallback) return false;
    this.#refusedAt = Math.min(this.#refusedAt, performance.now());
    return !this.hasFunction || performance.now() - this.#refusedAt >= REFUSALS_MS;
  }

  /**
   * @param {AbortSignal} signal
   * @returns {Promise<unknown>}
   */
  async #ask(signal) {
    const given = this.#given;
    if (typeof given !== "function") return given;
    const wait = new Wait({ timeoutMs: TOKEN_FUNCTION_MS, signal }, () => new ConnectionLost(TOKEN_IS_LATE));
    new Promise((resolve) => resolve(given())).then((answer) => wait.resolve(answer), (error) => wait.reject(error));
    return wait.promise;
  }
}

/** @param {string} text */
export function containsToken(text) {
  return /mjl_|eyJ[\w-]{8,}\.eyJ/.test(text);
}

/**
 * The token without the white space of a file. The browser's own complaint about other characters would show it.
 *
 * @param {unknown} given
 */
function cleanToken(given) {
  if (typeof given !== "string") throw new Unauthorized("the function for tokens has returned no text");
  const token = given.trim();
  if (token.startsWith("tok-")) throw new Unauthorized("this is the id of a token; pass its secret, which begins with mjl_");
  if (!/^[\w.+/=-]*$/.test(token)) {
    throw new Unauthorized("the token is malformed: pass it alone, without quotes, JSON or the word Bearer");
  }
  if (token.length > TOKEN_CHARACTERS) {
    throw new Unauthorized(`the token has more than ${TOKEN_CHARACTERS} characters; sign fewer claims`);
  }
  return token;
}
