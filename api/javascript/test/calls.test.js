import assert from "node:assert/strict";
import { test } from "node:test";

import { ACK, CALL, CANCEL, PONG, RECONNECT, REGISTER, RESULT, SEND, UNREGISTER } from "../src/frames.js";
import { pack } from "../src/msgpack.js";
import { FakeGateway, settled } from "./fake_gateway.js";

/** A client whose streams get a first batch, and no other answer. */
async function reader(t) {
  const gateway = new FakeGateway(t);
  gateway.onFrame = ([type, number, , , , , , , , headers]) => {
    const [verb, stream] = type === CALL ? headers["majula-stream"].split(" ") : [];
    if (verb === "open") gateway.socket.deliver([RESULT, number, 1], pack({ stream, items: ["first"], more: true }));
  };
  return { gateway, client: await gateway.connect() };
}

/** A client that offers `f`, and a function that calls it. */
async function provider(t, handler, options) {
  const gateway = new FakeGateway(t);
  gateway.onFrame = ([type, number]) => [REGISTER, UNREGISTER].includes(type) && gateway.socket.deliver([ACK, number]);
  const client = await gateway.connect(options);
  await client.register("f", handler);
  const call = (number, word, source = "ann") => {
    gateway.socket.deliver([CALL, number, "f", 0, 10_000, "", "", false, source, word && { "majula-stream": word }]);
  };
  return { gateway, client, call };
}

/** The numbers of the calls that the client has answered, each with the code of its fault. */
const answersOf = (gateway) => gateway.framesOf(RESULT).map(([[, number, , fault]]) => [number, fault?.[0]]);

function* endless() {
  for (;;) yield 1;
}

test("a stream that its signal has ended no longer counts, even if nobody reads it again", async (t) => {
  const { gateway, client } = await reader(t);
  gateway.limits = { pending_calls: 4 };
  gateway.socket.close();
  await gateway.pass(100);
  for (let count = 0; count < 3; count++) {
    const ending = new AbortController();
    assert.equal((await client.stream("f", null, { signal: ending.signal }).next()).value, "first");
    ending.abort();
  }
});

test("a drain ends when the last waiting call turns out to be unsendable", async (t) => {
  const { gateway, client } = await reader(t);
  gateway.socket.close();
  await settled();
  const refused = assert.rejects(client.call("f", null, { headers: { a: "x".repeat(70_000) } }), { code: "too_large" });
  await Promise.all([refused, client.drain({ timeoutMs: 500 }), gateway.pass(1000)]);
});

test("a drain waits until the gateway has read the results", async (t) => {
  const { gateway, client, call } = await provider(t, () => new Uint8Array(1 << 20));
  gateway.answersPings = false;
  call(1);
  await settled();
  await Promise.all([assert.rejects(client.drain({ timeoutMs: 5000 }), { code: "deadline_exceeded" }), gateway.pass(8000, 1000)]);
});

test("a handler that unregisters its function keeps it for the stream that it returns", async (t) => {
  const { gateway, client, call } = await provider(t, () => {
    client.unregister("f");
    return endless();
  });
  call(1, "open id");
  await settled();
  assert.deepEqual(gateway.framesOf(UNREGISTER), []);
});

test("a stream is pulled at a gateway that is stopping, but no later connection gets its pull", async (t) => {
  const { gateway, client } = await reader(t);
  const answer = gateway.onFrame;
  gateway.onFrame = (header) => {
    if (gateway.frames.length === 1) gateway.socket.deliver([RECONNECT]);
    answer(header);
  };
  const items = client.stream("f");
  await items.next();
  await gateway.pass(1000);
  assert.deepEqual([gateway.sockets.length, gateway.framesOf(CALL).length], [1, 3]);
  gateway.socket.close();
  await Promise.all([assert.rejects(items.next(), { code: "connection_lost" }), gateway.pass(1000)]);
  assert.deepEqual([gateway.sockets.length, gateway.framesOf(CALL).length], [2, 3]);
});

test("a provider begins no call while the gateway is behind with its results", async (t) => {
  const { gateway, call } = await provider(t, () => new Uint8Array(600), { bufferBytes: 1000 });
  gateway.answersPings = false;
  for (const number of [1, 2]) call(number);
  await settled();
  assert.equal(answersOf(gateway).length, 1);
  gateway.socket.deliver([PONG, 1000]);
  await settled();
  assert.equal(answersOf(gateway).length, 2);
});

test("a stream ends after thirty seconds unless its reader holds it", async (t) => {
  const { gateway, call } = await provider(t, endless);
  call(1, "open held");
  call(2, "open unheld");
  await gateway.pass(29_000, 1000);
  call(3, "hold held");
  await gateway.pass(2000, 1000);
  call(4, "pull held");
  call(5, "pull unheld");
  await settled();
  assert.deepEqual(answersOf(gateway).slice(2), [[4, undefined], [5, "provider_lost"]]);
});

test("only its own caller reaches a stream", async (t) => {
  const { gateway, call } = await provider(t, endless);
  call(1, "open id", "ann");
  await settled();
  call(2, "pull id", "bob");
  call(3, "pull id", "ann");
  await settled();
  assert.deepEqual(answersOf(gateway).slice(1), [[2, "provider_lost"], [3, undefined]]);
});

test("leaving a stream ends it also while it waits for an item", async (t) => {
  const { gateway, client } = await reader(t);
  const stream = client.stream("f");
  await stream.next();
  const waiting = stream.next();
  await stream.return();
  await settled();
  assert.deepEqual([await waiting, gateway.framesOf(CANCEL).length], [{ done: true, value: undefined }, 2]);
});

test("a drain answers the calls that wait for their turn", async (t) => {
  const { gateway, client, call } = await provider(t, settled, { concurrency: 1 });
  [1, 2].forEach((number) => call(number));
  await undefined;
  await client.drain();
  assert.deepEqual(answersOf(gateway), [[1, undefined], [2, undefined]]);
});

test("a drain that `close` cuts short fails", async (t) => {
  const { gateway, client } = await reader(t);
  gateway.socket.deliver([SEND, "me", "node", 7, 1, 1, 1000, 1, "ann", "node"], Uint8Array.of(1, 0, 0, 0, 1));
  client.onMessage(() => settled().then(() => void client.close()));
  await undefined;
  await assert.rejects(client.drain(), { code: "connection_lost" });
});

test("a call without arguments leaves the handler its default", async (t) => {
  const { gateway } = await provider(t, ({ count = 7 } = {}) => count);
  gateway.socket.deliver([CALL, 1, "f", 1], pack(null));
  await settled();
  assert.deepEqual(gateway.framesOf(RESULT)[0][1], pack(7));
});

for (const expired of ["hold", "pull"]) {
  test(`a stream whose ${expired} expires first ends by its deadline, although its other call is cancelled`, async (t) => {
    const { gateway, client } = await reader(t);
    const stream = client.stream("f");
    await stream.next();
    await settled();
    const [hold, pull] = gateway.framesOf(CALL).slice(1).map(([[, number]]) => number);
    const [first, second] = expired === "hold" ? [hold, pull] : [pull, hold];
    gateway.socket.deliver([RESULT, first, 0, ["deadline_exceeded", "late"]]);
    gateway.socket.deliver([RESULT, second, 0, ["cancelled", "the stream was closed"]]);
    await settled();
    await assert.rejects(stream.next(), { code: "deadline_exceeded" });
  });
}

test("for some seconds after a reconnection, a call that has not run waits for its provider", async (t) => {
  const gateway = new FakeGateway(t);
  let fault = ["no_provider"];
  gateway.onFrame = ([type, number], body) => type === CALL && gateway.socket.deliver([RESULT, number, 0, fault], body);
  const client = await gateway.connect();
  await assert.rejects(client.call("f"), { code: "no_provider" });
  gateway.socket.close();
  await gateway.pass(500);
  await assert.rejects(client.call("@nats.door"), { code: "no_provider" });
  const bytes = new Uint8Array([1]);
  const call = client.call("f", bytes);
  bytes[0] = 2;
  await Promise.all([assert.rejects(client.call("f", null, { timeoutMs: 2000 }), { code: "no_provider" }), gateway.pass(2000)]);
  fault = null;
  await gateway.pass(500);
  assert.deepEqual([...await call], [1]);
  for (fault of [["unavailable"], ["provider_lost"], ["remote_error", "", "away"]]) {
    await assert.rejects(client.call("f"), { code: fault[0] });
  }
  fault = ["no_provider"];
  const controller = new AbortController();
  const aborted = assert.rejects(client.call("g", null, { signal: controller.signal }));
  await gateway.pass(100);
  controller.abort();
  await Promise.all([aborted, gateway.pass(4000)]);
  assert.equal(gateway.framesOf(CALL).filter(([header]) => header[2] === "g").length, 1);
  await assert.rejects(client.call("f"), { code: "no_provider" });
  await client.close();
});

test("a provider stays at a stopping gateway that asks for it, and only running handlers call there", async (t) => {
  const { gateway, client, call } = await provider(t, async () => {
    await settled();
    return await client.call("g");
  });
  gateway.socket.deliver([RECONNECT, 0, "", true]);
  await gateway.pass(500);
  const other = assert.rejects(client.call("other"), { code: "connection_lost" });
  call(1);
  await gateway.pass(100);
  assert.deepEqual([gateway.sockets.length, gateway.framesOf(CALL).map(([header]) => header[2])], [1, ["g"]]);
  await Promise.all([client.close(), other]);
});

test("a provider makes no call at a stopping gateway that would refuse it", async (t) => {
  const { gateway, client, call } = await provider(t, () => new Promise(() => {}));
  call(1);
  gateway.socket.deliver([RECONNECT, 0, ""]);
  await gateway.pass(100);
  const other = assert.rejects(client.call("other"), { code: "connection_lost" });
  await gateway.pass(100);
  assert.deepEqual(gateway.framesOf(CALL), []);
  await Promise.all([client.close(), other]);
});

test("a user with a lower limit may start as many calls as usual, and a stream passes them", async (t) => {
  const gateway = new FakeGateway(t);
  gateway.limits = { pending_calls: 256 };
  const client = await gateway.connect({ token: "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhbm4ifQ.c2VjcmV0" });
  const wordsOf = ([header]) => header[9]?.["majula-stream"].split(" ") ?? [];
  const first = client.stream("f").next();
  await settled();
  const codes = [];
  for (let count = 0; count < 5 * 4096; count++) client.call("f").catch(({ code }) => codes.push(code));
  await settled();
  assert.deepEqual([gateway.frames.length, codes], [256, ["limit_reached"]]);
  gateway.socket.deliver([RESULT, 1, 1], pack({ stream: wordsOf(gateway.frames[0])[1], items: [1], more: true }));
  await first;
  await settled();
  assert.deepEqual(gateway.frames.slice(-2).map((frame) => wordsOf(frame)[0]), ["hold", "pull"]);
});
