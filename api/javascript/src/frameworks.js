// What the client needs to live in the state of Vue, and in the effects of React.
import { pause } from "./waiting.js";

/** @import { Session } from "./session.js" */

/** The base of each class whose objects a program gets. Their private members cannot be reached through a Proxy. */
export class Unproxied {
  /** The mark of Vue's `markRaw`, which Pinia and Alpine follow too. */
  get __v_skip() {
    return true;
  }
}

/** @typedef {{ session: Session, started: Promise<void>, isClosing: () => boolean }} IdHolder */

/** @type {Map<string, Set<IdHolder>>} The clients of this program that have named their id, until they are closed. */
const idHolders = new Map();

/**
 * Starts a session after the earlier ones with its id have connected or closed. React runs an effect, its cleanup and the effect
 * again without awaiting any, and the gateway would refuse one of the two clients.
 *
 * @param {string} key the addresses and the client id.
 * @param {Session} session
 * @param {() => boolean} isClosing
 */
export function startInTurn(key, session, isClosing) {
  const holders = idHolders.get(key) ?? new Set();
  const holder = { session, isClosing, started: session.start(Promise.all([...holders].map(untilSteady))) };
  idHolders.set(key, holders.add(holder));
  session.closed.then(() => {
    holders.delete(holder);
    if (!holders.size) idHolders.delete(key);
  });
  return holder.started;
}

/** @param {IdHolder} holder */
async function untilSteady({ session, started, isClosing }) {
  const wasWelcomed = session.nodeId !== "";
  await Promise.allSettled([started]);
  if (!wasWelcomed) await pause(0); // the cleanup closes its client when the promise of `connect` has resolved
  if (isClosing()) await session.closed;
}
