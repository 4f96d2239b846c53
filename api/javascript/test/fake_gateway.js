// A gateway in memory, for what real nodes cannot be made to do: lose single frames, and let hours pass.
import { ERROR, HELLO, FrameReader, Outbox, PING, PONG, WELCOME } from "../src/frames.js";
import { connect } from "../src/index.js";

/** Resolves when all that needs no timer has happened. */
export const settled = () => new Promise((resolve) => setImmediate(resolve));

export class FakeGateway {
  /** All that clients have made, the newest last. */
  sockets = [];
  /** `[header, body]` of each frame other than HELLO and PING. */
  frames = [];
  states = [];
  errors = [];
  /** For WELCOME. */
  limits = {};
  isDown = false;
  /** Returns the code, message and detail with which the HELLO of this token is refused. */
  refusalOf = () => undefined;
  answersPings = true;
  onFrame = () => {};
  #timers;

  /** Replaces the clocks and `fetch` for this test. */
  constructor(test) {
    if (!FakeGateway.#prepared.has(test)) {
      FakeGateway.#prepared.add(test);
      test.mock.timers.enable({ apis: ["setTimeout", "setInterval", "Date"] });
      test.mock.method(performance, "now", () => Date.now());
      test.mock.method(globalThis, "fetch", async () => Promise.reject(new TypeError("no", { cause: { code: "ECONNREFUSED" } })));
    }
    this.#timers = test.mock.timers;
  }

  static #prepared = new WeakSet();

  get socket() {
    return this.sockets.at(-1);
  }

  connect({ address = "ws://127.0.0.1:18080", ...options } = {}) {
    const gateway = this;
    const WebSocket = class extends FakeSocket {
      constructor(url, protocols) {
        super(gateway, url, protocols);
      }
    };
    const reports = { onState: (state) => this.states.push(state), onError: (error) => this.errors.push(error) };
    return connect(address, { WebSocket, ...reports, ...options });
  }

  /** Lets time pass in steps, so that each timer's promises run before the next timer. */
  async pass(ms, stepMs = 50) {
    await settled();
    for (let passed = 0; passed < ms; passed += stepMs) {
      this.#timers.tick(stepMs);
      await settled();
    }
  }

  /** The clock moves and no timer runs, as in a frozen tab. */
  sleep(test, ms) {
    const { now } = Date;
    test.mock.method(Date, "now", () => now() + ms);
  }

  framesOf(type) {
    return this.frames.filter(([header]) => header[0] === type);
  }
}

class FakeSocket {
  OPEN = 1;
  readyState = 0;
  #gateway;
  #reader = new FrameReader();

  constructor(gateway, url, protocols) {
    this.#gateway = gateway;
    Object.assign(this, { url, protocols });
    gateway.sockets.push(this);
    queueMicrotask(() => {
      if (gateway.isDown) this.close();
      if (this.readyState) return;
      this.readyState = this.OPEN;
      this.onopen();
    });
  }

  send(bytes) {
    this.#reader.feed(bytes, (header, body) => {
      const gateway = this.#gateway;
      if (header[0] === HELLO) this.#greet(header[2] || "assigned");
      else if (header[0] !== PING) {
        gateway.frames.push([header, body]);
        gateway.onFrame(header, body, this);
      } else if (gateway.answersPings) this.deliver([PONG, header[1]]);
    });
  }

  get token() {
    return this.protocols[1]?.replace("majula.bearer.", "") ?? "";
  }

  #greet(clientId) {
    const refusal = this.#gateway.refusalOf(this.token);
    this.deliver(refusal ? [ERROR, 0, ...refusal] : [WELCOME, 1, "node", clientId, "secret", "gateway", this.#gateway.limits]);
  }

  deliver(header, body) {
    const outbox = new Outbox();
    outbox.frame(header, body);
    const data = outbox.take().bytes.slice().buffer;
    queueMicrotask(() => this.readyState === this.OPEN && this.onmessage({ data }));
  }

  close() {
    if (this.readyState === 3) return;
    this.readyState = 3;
    queueMicrotask(() => this.onclose({ code: 1006, reason: "" }));
  }
}
