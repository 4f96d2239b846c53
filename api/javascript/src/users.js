// The user of a signed token as one level of a name, as in majula/wire/users.py. ../types/index.d.ts documents the functions.
import { InvalidRequest } from "./errors.js";

/** @import * as api from "../types/index.js" */

/** @type {typeof api.encodeUser} */
export const encodeUser = (user) => {
  if (typeof user !== "string" || !user || /\p{Cs}/u.test(user)) {
    throw new InvalidRequest("a user is a UTF-8 text that is not empty; write a number as text");
  }
  const escape = (/** @type {number} */ byte) => `_${byte.toString(16).toUpperCase().padStart(2, "0")}`;
  return user.replace(/[^A-Za-z0-9-]+/g, (others) => Array.from(new TextEncoder().encode(others), escape).join(""));
};

/** @type {typeof api.decodeUser} */
export const decodeUser = (level) => {
  const user = userOfLevel(level);
  if (user === null) throw new InvalidRequest(`'${String(level).slice(0, 128)}' is not an encoded user`);
  return user;
};

/** @type {typeof api.userOf} */
export const userOf = (clientId, issuer) => {
  const levels = clientId.split(".");
  return levels.length === 3 && levels[0] === issuer ? userOfLevel(levels[1]) : null;
};

/** @param {string} level */
function userOfLevel(level) {
  try {
    const user = decodeURIComponent(level.replaceAll("_", "%"));
    return encodeUser(user) === level ? user : null;
  } catch {
    return null; // it is empty, or its bytes are not UTF-8
  }
}
