// Runs the scripts of the tests, in a page or in Node.js. `runtimes.py` is the other end.

const AsyncFunction = (async () => {}).constructor;

/** Collects what a callback gets: pass `box.put`, and await `box.next()`. */
class Mailbox {
  items = [];
  #taken = 0;
  #arrival = gate();

  put = (item) => {
    this.items.push(item);
    this.#arrival.open();
  };

  /** The next item that is wanted. Those before it are skipped. */
  async next(isWanted = () => true) {
    for (;;) {
      while (this.#taken < this.items.length) {
        const item = this.items[this.#taken++];
        if (isWanted(item)) return item;
      }
      this.#arrival = gate();
      await this.#arrival;
    }
  }

  async take(count) {
    const found = [];
    while (found.length < count) found.push(await this.next());
    return found;
  }
}

/** A promise that `open(value)` resolves. */
function gate() {
  let open;
  const promise = new Promise((resolve) => (open = resolve));
  return Object.assign(promise, { open });
}

/** The items of an async iterable: all, or the first `count`, after which the loop is left. */
async function collect(iterable, count = Infinity) {
  const items = [];
  for await (const item of iterable) if (items.push(item) >= count) break;
  return items;
}

/** The error of a promise or function, as a plain object. Fails if there is none. */
async function failure(work) {
  let result;
  try {
    result = await (typeof work === "function" ? work() : work);
  } catch (error) {
    const { name, code, message, detail, type, data } = error;
    return { name, code, message, detail, type, data };
  }
  throw new Error(`expected an error, got ${String(result)}`);
}

/** Resolves after all promise reactions, and after the runtime has reported the rejections that nobody handles. */
const nextTask = () => new Promise((resolve) => setTimeout(resolve));

export class Driver {
  #names;
  #kept = {};
  #clients = [];
  #problems = [];

  /** `defaults` are options of every `connect`. */
  constructor(majula, defaults = {}) {
    const connect = async (address, options) => {
      const client = await majula.connect(address, { ...defaults, onError: this.reporter("onError"), ...options });
      this.#clients.push(client);
      return client;
    };
    const keep = (values) => void Object.assign(this.#kept, values);
    this.#names = { ...majula, majula, connect, keep, Mailbox, gate, collect, failure, nextTask };
  }

  /** A callback whose argument fails the running test. */
  reporter(source) {
    return (error) => void this.#problems.push(`${source}: ${error?.stack ?? error}`);
  }

  /** Performs a request of `runtimes.py`. It and the answer are JSON, so that all runtimes convert alike. */
  async answer(request) {
    const { id, body, values } = JSON.parse(request);
    try {
      return JSON.stringify({ id, result: await (body === null ? this.#finish() : this.#run(body, values)) });
    } catch (error) {
      return JSON.stringify({ id, error: String(error?.stack ?? error), code: error?.code });
    }
  }

  #run(body, values) {
    const names = { ...this.#names, ...this.#kept, ...values };
    // In a block, the script may declare a name that is a parameter too.
    return new AsyncFunction(...Object.keys(names), `"use strict"; {${body}\n}`)(...Object.values(names));
  }

  async #finish() {
    this.#kept = {};
    await Promise.all(this.#clients.splice(0).map((client) => client.close()));
    await nextTask();
    await nextTask(); // a browser reports a rejection in a task of its own
    return this.#problems.splice(0);
  }
}
