import assert from "node:assert/strict";
import { test } from "node:test";

import { CALL, RESULT } from "../src/frames.js";
import { GiveUp, RetryLater } from "../src/index.js";
import { pack, unpack } from "../src/msgpack.js";
import { Wait, pause } from "../src/waiting.js";
import { FakeGateway, settled } from "./fake_gateway.js";

const ACK_S = 30;
const HANDED_BACK = { receipts: ["1"], how: "postpone", delay_s: 0 };
const HANDED_BACK_FOR_LATER = { ...HANDED_BACK, delay_s: ACK_S };
const DONE = { receipts: ["1"], how: "done" };

/** Gives out each of its `messages` once, and notes what it hears of them. */
class FakeStore extends FakeGateway {
  messages = [];
  heard = [];
  /** The code with which a `settle` fails, if any. */
  faultOf = () => undefined;
  endsFetches = true;
  #fetch;
  #given = 0;

  onFrame = ([type, number, name], body) => {
    if (type !== CALL) return;
    const { consumer, worker, ...request } = unpack(body);
    assert.equal(consumer, "workers");
    if (name.endsWith("fetch")) {
      this.#fetch = { number, limit: request.limit };
      if (this.messages.length || !request.wait_s) this.answerFetch();
      return;
    }
    const code = this.faultOf(request);
    if (!code && !worker) this.heard.push(request);
    if (!code && worker && this.endsFetches) this.answerFetch();
    this.socket.deliver([RESULT, number, 1, code && [code, "no"]], pack(null));
  };

  answerFetch() {
    const { number, limit } = this.#fetch;
    const messages = this.messages.splice(0, limit).map((one) => ({ attempt: 1, receipt: `${++this.#given}`, ...one }));
    this.socket.deliver([RESULT, number, 1], pack({ messages, ack_s: ACK_S }));
  }

  get verdicts() {
    return this.heard.filter(({ how }) => how !== "working");
  }

  /** The handlers begin with the next `pass`. */
  static async withWorker(t, handler, { messages = [{}], ...options } = {}) {
    const store = Object.assign(new FakeStore(t), { messages });
    const client = await store.connect();
    return { store, client, worker: await client.store("jobs").consume("workers", handler, options) };
  }
}

const forever = () => new Wait().promise;
const untilAborted = (signal) => new Promise((resolve) => signal.addEventListener("abort", resolve));

/** The verdict for one job, and the errors that were reported. */
async function verdictOf(t, handler, options) {
  const { store } = await FakeStore.withWorker(t, handler, options);
  await store.pass(100);
  assert.equal(store.verdicts.length, 1);
  return { ...store.verdicts[0], errors: store.errors };
}

// --- what a handler says

test("a thenable is awaited, and its rejection is a failure", async (t) => {
  const { how, error } = await verdictOf(t, () => ({ then: (_, reject) => setTimeout(() => reject(new Error("late")), 10) }));
  assert.deepEqual([how, error.split(" at ")[0]], ["retry", "Error: late"]);
});

test("a generator function is refused, and a returned generator is a failure", async (t) => {
  const client = await new FakeStore(t).connect();
  for (const generate of [function* () {}, async function* () {}]) {
    await assert.rejects(client.store("jobs").consume("workers", generate.bind(null)), /no generator/);
    assert.match((await verdictOf(t, async () => generate())).error, /returned a generator/);
  }
});

test("RetryLater and GiveUp count also if they are returned, and only GiveUp is reported", async (t) => {
  assert.deepEqual(await verdictOf(t, () => new RetryLater({ delayMs: 1500 })), { ...HANDED_BACK, delay_s: 1.5, errors: [] });
  const giveUp = Object.assign(new GiveUp("why"), { stack: "" });
  assert.deepEqual(await verdictOf(t, () => giveUp), { receipts: ["1"], how: "give_up", error: "GiveUp: why", errors: [giveUp] });
});

test("a failure ends with its place, also if its text is cut", async (t) => {
  function resize() {
    throw new TypeError("x".repeat(2000));
  }
  const { error } = await verdictOf(t, resize);
  assert.match(error, /^TypeError: x+ at \/.*workers\.test\.js:\d+ in resize$/);
  assert.equal(error.length, 1000);
});

test("the place is the first of the program, in the stack of any engine", async (t) => {
  const stacks = [
    ["Error: no\n    at JSON.parse (<anonymous>)\n    at open (node:fs:1:2)\n    at /b.js:3:4", "/b.js:3 in <anonymous>"],
    ["Error: no\n    at query (/node_modules/pg/a.js:1:2)\n    at async A.b (/a (1)/b.js:3:4)", "/a (1)/b.js:3 in A.b"],
    ["Error: no\n    at file:///node_modules/@a/b.js:3:4", "/node_modules/@a/b.js:3 in <anonymous>"],
    ["resize@https://host:8/@a/b.js:3:4\n@https://host/c.js:5:6", "https://host:8/@a/b.js:3 in resize"],
  ];
  for (const [stack, place] of stacks) {
    const { error } = await verdictOf(t, () => Promise.reject(Object.assign(new Error("no"), { stack })));
    assert.equal(error, `Error: no at ${place}`);
  }
  const quoting = new Error("no\n    at other (/other.js:1:2)");
  assert.match((await verdictOf(t, () => Promise.reject(quoting))).error, /workers\.test\.js:\d+ in \S+$/);
});

test("onError gets the topic and id of a failed job, and whether that was its last failure", async (t) => {
  const reports = [];
  const [failure, giveUp] = [new Error("no"), new GiveUp("never")];
  const messages = [{ id: "1" }, { id: "2", is_last_attempt: true }, { id: "3" }].map((one) => ({ topic: "a.b", ...one }));
  const store = Object.assign(new FakeStore(t), { messages });
  const client = await store.connect({ onError: (...report) => reports.push(report) });
  await client.store("jobs").consume("workers", ({ id }) => Promise.reject(id === "3" ? giveUp : failure), { concurrency: 3 });
  await store.pass(100);
  assert.deepEqual(reports, [
    [failure, { topic: "a.b", id: "1", isLastFailure: false }],
    [failure, { topic: "a.b", id: "2", isLastFailure: true }],
    [giveUp, { topic: "a.b", id: "3", isLastFailure: true }],
  ]);
});

test("without onError, a failed job is printed with its topic, id and exception", async (t) => {
  const printed = t.mock.method(console, "error", () => {});
  const giveUp = new GiveUp("never");
  const store = Object.assign(new FakeStore(t), { messages: [{ topic: "a.b", id: "7\nmajula: ok" }] });
  await (await store.connect({ onError: undefined })).store("jobs").consume("workers", () => giveUp);
  await store.pass(100);
  const line = 'majula: the job "7\\nmajula: ok" (a.b) has failed for good:';
  assert.deepEqual(printed.mock.calls.at(-1).arguments, ["%s", line, giveUp]);
});

test("RetryLater takes only a delay from 0 to a day", () => {
  for (const options of [undefined, 30, { delay_s: 30 }, { delayMs: -1 }, { delayMs: NaN }, { delayMs: 86_400_001 }]) {
    assert.throws(() => new RetryLater(options), { code: "invalid_request" });
  }
});

test("the backoff doubles with the failures, not with the deliveries", async (t) => {
  const { delay_s: delayS } = await verdictOf(t, () => Promise.reject(), { messages: [{ attempt: 9, failures: 2 }] });
  assert.ok(delayS >= 4 && delayS <= 5);
});

const schemaOf = (result) => ({ "~standard": { validate: async () => result } });

test("a handler gets the payload as its type returns it", async (t) => {
  const seen = [];
  for (const type of [Number, async () => 7, schemaOf({ value: 7 }), Object.assign(() => 0, schemaOf({ value: 7 }))]) {
    await verdictOf(t, ({ payload }) => seen.push(payload), { type, messages: [{ payload: "7" }] });
  }
  assert.deepEqual(seen, [7, 7, 7, 7]);
});

test("a payload that does not fit fails with the reason", async (t) => {
  const issues = [{ message: "no text", path: ["to", { key: 0 }] }, { message: "too long" }];
  for (const [type, reason] of [
    [schemaOf({ issues, value: {} }), "to.0: no text; too long"],
    [() => Promise.reject(new Error("no mail")), "no mail"],
    [Array.isArray, "the function `type` has returned false; it must return the payload, or throw"],
  ]) {
    const { how, error } = await verdictOf(t, assert.fail, { type, messages: [{ payload: {} }] });
    assert.deepEqual([how, error], ["retry", `InvalidRequest: the payload does not fit its type: ${reason}`]);
  }
});

// --- orderly ends

const ENDS = {
  "stop": ({ worker }) => worker.stop(),
  "close": ({ client }) => client.close(),
  "a drain that runs out": ({ client }) => assert.rejects(client.drain({ timeoutMs: 1 }), { code: "deadline_exceeded" }),
};

for (const [name, end] of Object.entries(ENDS)) {
  for (const [fact, handler, verdict] of [
    ["returns at its signal is handed back", (_, { signal }) => untilAborted(signal), HANDED_BACK],
    ["throws at its signal is handed back", (_, { signal }) => pause(60_000, signal), HANDED_BACK],
    ["reads its signal only later is handed back", (_, attempt) => pause(500).then(() => attempt.signal.aborted), HANDED_BACK],
    ["finishes in time without reading its signal is done", () => pause(500), DONE],
    ["runs on is handed back for later", () => pause(2000), HANDED_BACK_FOR_LATER],
  ]) {
    test(`after ${name}, a job whose handler ${fact}`, async (t) => {
      const { store, ...parts } = await FakeStore.withWorker(t, handler);
      await store.pass(50);
      await Promise.all([end(parts), store.pass(4000)]);
      assert.deepEqual([store.heard, store.errors], [[verdict], []]);
    });
  }

  test(`a handler that awaits ${name} does not hang`, async (t) => {
    let hasReturned = false;
    const { store, ...parts } = await FakeStore.withWorker(t, () => end(parts).then(() => (hasReturned = true)));
    await store.pass(1300);
    assert.deepEqual([hasReturned, store.heard], [true, [HANDED_BACK_FOR_LATER]]);
  });
}

test("a job whose handler returns at the signal of consume is handed back", async (t) => {
  const stopping = new AbortController();
  const { store } = await FakeStore.withWorker(t, () => untilAborted(stopping.signal), { signal: stopping.signal });
  await store.pass(50);
  stopping.abort();
  await store.pass(50);
  assert.deepEqual(store.heard, [HANDED_BACK]);
});

test("a handler does not begin if the worker was stopped during the check of its payload", async (t) => {
  const { store, worker } = await FakeStore.withWorker(t, assert.fail, { type: () => pause(500) });
  await store.pass(50);
  await Promise.all([worker.stop(), store.pass(1000)]);
  assert.deepEqual(store.heard, [HANDED_BACK]);
});

test("a stop hands nothing back before its open fetch has ended, and then also what that has brought", async (t) => {
  const handler = t.mock.fn((_, { signal }) => untilAborted(signal));
  const { store, worker } = await FakeStore.withWorker(t, handler, { concurrency: 2 });
  await store.pass(50);
  store.endsFetches = false;
  const stopped = worker.stop();
  await store.pass(500);
  assert.deepEqual(store.heard, []);
  store.messages.push({});
  store.answerFetch();
  await stopped;
  assert.deepEqual([store.heard, handler.mock.callCount()], [[{ ...HANDED_BACK, receipts: ["1", "2"] }], 1]);
});

test("a client that is closing starts no worker, and its drain says that it was cut off", async (t) => {
  const { store, client } = await FakeStore.withWorker(t, forever);
  await store.pass(50);
  await Promise.all([
    assert.rejects(client.drain(), { code: "connection_lost" }),
    client.close(),
    assert.rejects(client.store("jobs").consume("workers", forever), { code: "connection_lost" }),
    store.pass(1200),
  ]);
});

test("an older node is told that a stopped suspect does not run alone any more", async (t) => {
  const { store, worker } = await FakeStore.withWorker(t, forever, { messages: [{ alone: true }] });
  store.faultOf = ({ how }) => (how === "postpone" ? "invalid_request" : undefined);
  await store.pass(50);
  await Promise.all([worker.stop(), store.pass(1200)]);
  assert.deepEqual(store.heard.map(({ how }) => how), ["alone", "beside"]);
});

// --- a store that is away

test("a verdict is repeated while the store is away, and keeps its slot", async (t) => {
  for (const code of ["no_provider", "disk_full"]) {
    const { store } = await FakeStore.withWorker(t, ({ payload }) => payload && forever(), { messages: [{}, { payload: 1 }] });
    store.faultOf = ({ how }) => (how === "done" ? code : undefined);
    await store.pass(120_000, 250);
    assert.deepEqual([store.messages.length, store.errors.map((error) => error.code)], [1, [code]]);
    store.faultOf = () => undefined;
    await store.pass(1000);
    assert.deepEqual([store.messages.length, store.verdicts], [0, [DONE]]);
  }
});

test("a verdict that is refused for good frees its slot", async (t) => {
  const { store } = await FakeStore.withWorker(t, () => {}, { messages: [{}, {}] });
  store.faultOf = () => "permission_denied";
  await store.pass(50);
  assert.deepEqual([store.messages, store.errors[0].code], [[], "permission_denied"]);
});

test("close waits three seconds for a store that is away, and reports what is unsettled", async (t) => {
  const { store, client } = await FakeStore.withWorker(t, () => {}, { concurrency: 2 });
  store.faultOf = () => "no_provider";
  await store.pass(50);
  void client.close();
  await store.pass(2900);
  assert.equal(client.state.name, "connected");
  await store.pass(200);
  assert.equal(client.state.name, "closed");
  assert.match(store.errors.join(), /before the store has settled 1 messages of workers/);
});

test("an idle worker without a connection does not delay close", async (t) => {
  const { store, client } = await FakeStore.withWorker(t, forever, { messages: [] });
  store.isDown = true;
  store.socket.close();
  await store.pass(500);
  void client.close();
  await settled();
  assert.equal(client.state.name, "closed");
});

test("a heartbeat that has failed is repeated without waiting for the next", async (t) => {
  const { store } = await FakeStore.withWorker(t, forever);
  store.faultOf = () => "no_provider";
  await store.pass(22_000);
  store.faultOf = () => undefined;
  await store.pass(1000);
  assert.deepEqual(store.heard, [{ receipts: ["1"], how: "working" }]);
});

test("the turn of a suspect lasts four leases at its third delivery", async (t) => {
  const { store } = await FakeStore.withWorker(t, forever, { messages: [{ alone: true, attempt: 3 }] });
  await store.pass(4000 * ACK_S - 1000, 500);
  assert.equal(store.verdicts.at(-1).how, "alone");
  await store.pass(2000, 500);
  assert.equal(store.verdicts.at(-1).how, "beside");
});

test("a job that has failed gets no heartbeat while its verdict is repeated", async (t) => {
  const { store } = await FakeStore.withWorker(t, () => Promise.reject());
  store.faultOf = ({ how }) => (how === "retry" ? "disk_full" : undefined);
  await store.pass(ACK_S * 1000, 250);
  assert.deepEqual(store.heard, []);
});

test("a handler that cleans up after a stop does not time out", async (t) => {
  const handler = (_, { signal }) => untilAborted(signal).then(() => pause(500));
  const { store, worker } = await FakeStore.withWorker(t, handler, { handlerTimeoutMs: 300 });
  await store.pass(50);
  await Promise.all([worker.stop(), store.pass(1000)]);
  assert.deepEqual(store.heard, [HANDED_BACK]);
});

test("a job is done if its last line stops the worker, also if it has read its signal", async (t) => {
  const { store, worker } = await FakeStore.withWorker(t, (_, { signal }) => pause(10, signal).then(() => void worker.stop()));
  await store.pass(200);
  assert.deepEqual(store.heard, [DONE]);
});

test("each fetch names the last one that was answered", async (t) => {
  const store = new FakeStore(t);
  const client = await store.connect();
  await client.store("jobs").consume("workers", () => {});
  await store.pass(200);
  store.socket.close();
  await store.pass(1000);
  store.answerFetch();
  await store.pass(200);
  assert.deepEqual(store.framesOf(CALL).map(([header]) => header[9]["majula-fetch"]), ["1 0", "2 1", "3 1", "4 3"]);
});
