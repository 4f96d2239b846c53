// The address of `majula console`: its fragment has a single-use token, by which the page creates the token of this tab.
import { ask, failure } from "./api.js";

const FRAGMENT = "#sign-in=";
const OWN_KEY = "majula.own-token"; // the id of the token that this tab has created
const TAB_TOKEN = { scopes: ["*:*"], note: "console", expires_in_s: 12 * 3600 };
const TIMEOUT_MS = 30000;
const SPENT = "this address was used already, has expired, or is for another node";
const AGAIN = "run `majula console` again";

export const hasSignIn = () => location.hash.startsWith(FRAGMENT);

// Cleans the address bar at once, and resolves to the new token.
export async function signIn() {
  const once = location.hash.slice(FRAGMENT.length);
  history.replaceState(null, "", location.pathname);
  if (!/^[\w-]+$/.test(once)) throw failure("unauthorized", "this address is damaged; copy it again");
  const { token, secret } = await createTabToken(once).catch((error) => {
    throw failure(error.code ?? "unavailable", `${error.code === "unauthorized" ? SPENT : error.message}; ${AGAIN}`);
  });
  sessionStorage.setItem(OWN_KEY, token.id);
  return secret;
}

// Only a session can spend a single-use token; a plain request cannot.
async function createTabToken(once) {
  const { connect } = await import("/majula/client.js");
  // The user waits, so the first failure is shown at once.
  const attempt = new AbortController();
  const onState = ({ name, code, reason }) => name === "disconnected" && attempt.abort(failure(code, reason));
  const options = { token: once, plaintext: true, timeoutMs: TIMEOUT_MS, signal: attempt.signal, onState };
  const client = await connect(location.origin, options);
  try {
    return await client.ask("tokens.create", TAB_TOKEN, { timeoutMs: TIMEOUT_MS });
  } finally {
    await client.close();
  }
}

export const forgetOwnToken = () => sessionStorage.removeItem(OWN_KEY);

// Revokes the token of `signIn`, but no typed one. Resolves to the error if it may still be valid.
export async function revokeOwnToken() {
  const id = sessionStorage.getItem(OWN_KEY);
  try {
    if (id) await ask("tokens.revoke", { token: id }, AbortSignal.timeout(TIMEOUT_MS));
  } catch (error) {
    if (error.status !== 401) return failure(error.code, `the tab's token may still be valid: run \`majula token revoke ${id}\``);
  }
}
