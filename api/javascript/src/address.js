// The address of a gateway, and the cause of a refused handshake.
import { ConnectionLost, CrossSite, InvalidRequest, Unauthorized, errorOfCode, messageOf } from "./errors.js";
import { containsToken } from "./tokens.js";

const PROBE_PATH = "/majula/v1/info";
const UNKNOWN_AUTHORITY = /^(UNABLE_TO_(VERIFY|GET_ISSUER)|SELF_SIGNED|DEPTH_ZERO_SELF_SIGNED)/;
const LOOPBACK = /^(127\.\d+\.\d+\.\d+|\[::1\]|(.+\.)?localhost\.?)$/;

/** Further refusals that a handshake and a plain request have in common. */
const HANDSHAKE_CODES = ["wrong_host", "overloaded", "unavailable", "draining"];

export class Address {
  #url;
  #base;

  /** @param {string | URL} given */
  constructor(given) {
    if (typeof given !== "string" && !(given instanceof URL)) {
      throw new InvalidRequest('the first argument is the address, as in connect("ws://127.0.0.1:18080", { token })');
    }
    const text = String(given).trim().replace(/^http/i, "ws");
    if (!/^wss?:\/\//i.test(text)) throw new InvalidRequest("an address begins with ws:// or wss://, as ws://127.0.0.1:18080");
    try {
      this.#url = new URL(text);
    } catch {
      throw new InvalidRequest("the address is malformed; it looks like ws://127.0.0.1:18080");
    }
    const { protocol, host, pathname, username, password, search, hash } = this.#url;
    if (username || password || search || hash || /\/majula\/ws\/./.test(pathname) || containsToken(text)) {
      throw new InvalidRequest("an address has no user, query or client id; use the options token and clientId");
    }
    // A path remains if a proxy serves the gateway below it.
    this.#base = `${protocol}//${host}${pathname.replace(/(\/majula(\/ws|\/console|\/client\.js)?)?\/*$/, "")}`;
  }

  toString() {
    return this.#base;
  }

  get webSocketUrl() {
    return `${this.#base}/majula/ws`;
  }

  /** Whether a token would travel to another machine without TLS. */
  get isExposed() {
    return this.#url.protocol === "ws:" && !LOOPBACK.test(this.#url.hostname);
  }

  /**
   * Asks by HTTP why the handshake has failed, because a WebSocket does not tell. The request is a POST, with which a browser
   * always sends the page's origin. The path takes none, so a gateway that has no other objection answers `method_not_allowed`.
   *
   * @param {string} token
   * @param {AbortSignal} signal
   */
  async refusal(token, signal) {
    let response;
    try {
      const headers = token ? { Authorization: `Bearer ${token}` } : undefined;
      const url = this.#base.replace("ws", "http") + PROBE_PATH;
      response = await fetch(url, { method: "POST", headers, signal, redirect: "manual" });
    } catch (error) {
      return new ConnectionLost(this.#unreachable(/** @type {any} */ (error)));
    }
    const said = await response.json().catch(() => undefined); // a proxy answers with a page of its own
    // After some invalid tokens from one address the gateway says so instead. This question has just added another.
    if (said?.code === Unauthorized.code || said?.detail?.limit === "wrong_tokens") {
      const hidden = token.includes(".") ? "the node's event auth.failed has the cause" : "it is wrong, expired or revoked";
      const fault = said.detail?.reason === "invalid_claims" ? said.error : hidden;
      const cause = token ? `refuses the token: ${fault}` : "needs a token; pass the option token";
      return new Unauthorized(`${this} ${cause}`, said.detail);
    }
    if (said?.code === CrossSite.code) {
      const proxy = "or let the proxy before it pass on Host with the port, and send X-Forwarded-Proto";
      return new CrossSite(`${this} refuses this page: add ${globalThis.location?.origin} to its \`origins\`, ${proxy}`);
    }
    if (HANDSHAKE_CODES.includes(said?.code) || said?.detail?.limit === "user_connections") {
      return errorOfCode(said.code, `${this}: ${said.error}`, said.detail);
    }
    if (said?.code === "method_not_allowed") {
      return new ConnectionLost(`${this} answers by HTTP, but opened no WebSocket; a proxy before it must pass WebSockets`);
    }
    return new ConnectionLost(`${this} is no gateway, or a proxy does not pass ${PROBE_PATH} on: HTTP status ${response.status}`);
  }

  /** @param {{ cause?: { message?: string, code?: string } }} error of `fetch`. Node.js gives it a cause, browsers do not. */
  #unreachable(error) {
    const origin = globalThis.location?.origin;
    const { message, code } = error.cause ?? {};
    if (code === "ERR_SSL_WRONG_VERSION_NUMBER") return `${this} does not speak TLS; use ws://`;
    const trust = UNKNOWN_AUTHORITY.test(code ?? "") ? "; name the file of its authority in NODE_EXTRA_CA_CERTS" : "";
    if (error.cause || !origin) return `${this} cannot be reached: ${message || code || messageOf(error)}${trust}`;
    const hidden = `${this} cannot be reached, or refuses this page; the browser hides the cause`;
    if (!origin.startsWith("http")) return `${hidden}. Serve the page by HTTP, and name its origin in the gateway's \`origins\``;
    const more = this.#url.protocol === "wss:" ? ", that the browser trusts its certificate" : "";
    const settings = `that its \`origins\` has ${origin}, and its \`hosts\` the name in the address`;
    return `${hidden}. Check that a gateway listens there${more}, ${settings}`;
  }
}
