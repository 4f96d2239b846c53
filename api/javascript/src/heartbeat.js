// Notices a dead connection, and a program that has slept.
//
// It counts ticks, not time. A frozen tab or a suspended laptop misses its ticks, so it does not take its own sleep for the
// gateway's silence.

const TICK_MS = 1000;
const SLEEP_MS = 3000; // a tick that is later than this follows a sleep
const WAKE_TICKS = 5; // for an answer after a sleep: a gateway elsewhere has probably given the connection up

/** @import { Connection } from "./connection.js" */

export class Heartbeat {
  #connection;
  #onDead;
  #tickMs;
  #pingTicks;
  #timer;
  #tickedAt = Date.now(); // unlike `performance.now`, it runs during a sleep on every system
  #silentTicks = 0;
  #timeoutTicks = Infinity; // while a PING has no answer

  /**
   * @param {Connection} connection
   * @param {number} pingMs
   * @param {() => void} onDead
   */
  constructor(connection, pingMs, onDead) {
    this.#connection = connection;
    this.#onDead = onDead;
    this.#tickMs = Math.min(TICK_MS, pingMs / 4);
    this.#pingTicks = Math.ceil(pingMs / this.#tickMs);
    this.#timer = setInterval(() => this.#tick(), this.#tickMs);
  }

  /** The connection may have died unnoticed: ask now. */
  doubt() {
    this.#ask(Math.min(WAKE_TICKS, this.#pingTicks));
  }

  stop() {
    clearInterval(this.#timer);
  }

  #tick() {
    const now = Date.now();
    const hasSlept = Math.abs(now - this.#tickedAt) > SLEEP_MS;
    this.#tickedAt = now;
    this.#silentTicks = this.#connection.takeHeard() ? 0 : this.#silentTicks + 1;
    if (hasSlept && this.#timeoutTicks > WAKE_TICKS) this.doubt();
    else if (this.#silentTicks > this.#timeoutTicks) this.#onDead();
    else if (this.#silentTicks >= this.#pingTicks) this.#ask(this.#pingTicks);
    else this.#connection.confirm();
  }

  /**
   * Only the answer ends the doubt. Other frames prolong the wait: they may have come before a sleep.
   *
   * @param {number} timeoutTicks
   */
  #ask(timeoutTicks) {
    if (timeoutTicks >= this.#timeoutTicks) return;
    this.#timeoutTicks = timeoutTicks;
    this.#silentTicks = 0;
    this.#connection.ping(() => {
      this.#timeoutTicks = Infinity;
    });
  }
}
