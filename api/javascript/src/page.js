// What happens to the page around a client. Node.js has none of these events, and a worker has only `online`.

/**
 * @typedef {object} PageListener
 * @property {() => void} online the network has returned.
 * @property {() => void} cached the page enters the back/forward cache, where none of its code runs.
 * @property {() => void} shown the page has returned from that cache.
 */

/**
 * Returns the function that removes the listener.
 *
 * @param {PageListener} listener
 */
export function watchPage({ online, cached, shown }) {
  const { document } = globalThis;
  /** @param {PageTransitionEvent} event */
  const hide = ({ persisted }) => {
    if (!persisted) return;
    // Chromium's `freeze` follows the program's own listeners of `pagehide` and `visibilitychange`, which may still publish.
    if (document && "onfreeze" in document) document.addEventListener("freeze", cached);
    else cached();
  };
  const show = () => {
    document?.removeEventListener("freeze", cached);
    shown();
  };
  /** @type {[string, (event: any) => void][]} */
  const listeners = [["online", online], ["pagehide", hide], ["pageshow", show]];
  for (const [event, listener] of listeners) globalThis.addEventListener?.(event, listener);
  return () => {
    for (const [event, listener] of listeners) globalThis.removeEventListener?.(event, listener);
    document?.removeEventListener?.("freeze", cached);
  };
}
