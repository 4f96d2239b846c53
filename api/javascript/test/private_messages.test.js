import assert from "node:assert/strict";
import { test } from "node:test";

import { RECEIPT, SEND } from "../src/frames.js";
import { FakeGateway, settled } from "./fake_gateway.js";

/** Ann and Bob, between whom frames pass unless `isLost` says so. */
async function pair(t, isLost) {
  const gateways = [new FakeGateway(t), new FakeGateway(t)];
  const [ann, bob] = await Promise.all(["ann", "bob"].map((clientId, at) => gateways[at].connect({ clientId })));
  gateways.forEach((gateway, at) => {
    gateway.onFrame = (header, body) => isLost(header) || gateways[1 - at].socket.deliver(header, body);
  });
  return { ann, bob, gateways, pass: (ms) => gateways[0].pass(ms, 100) };
}

/** The same numbers from 0 to 1 for the same seed. */
function randomOf(seed) {
  let state = seed;
  return () => (state = (state * 48_271) % 0x7fffffff) / 0x7fffffff;
}

const outcome = (sending) => sending.catch(({ code }) => code);

for (const seed of [11, 222, 3333, 44_444]) {
  test(`under loss, reconnections and expiry, what is delivered has come once and in order (seed ${seed})`, async (t) => {
    const random = randomOf(seed);
    const { ann, bob, gateways, pass } = await pair(t, () => random() < 0.2);
    const received = [];
    const sent = [];
    bob.onMessage(({ payload }) => received.push(payload));
    for (let number = 0; number < 400; number++) {
      const options = { ttlMs: number % 7 ? 600_000 : 100, headers: number % 5 ? undefined : { a: "b" } };
      sent.push(outcome(ann.send("bob", number, options)));
      if (random() < 0.2) await pass(100);
      if (random() < 0.02) gateways[number % 2].socket.close();
    }
    await pass(120_000);
    const outcomes = await Promise.all(sent);
    assert.deepEqual(received, [...new Set(received)].sort((a, b) => a - b));
    outcomes.forEach((state, number) => {
      if (state === "delivered") assert.ok(received.includes(number));
      else assert.deepEqual([state, number % 7], ["expired", 0]);
    });
    assert.ok(outcomes.includes("expired"));
  });
}

test("a full inbox leaves messages with their sender until the program reads", async (t) => {
  const { ann, bob, pass } = await pair(t, () => false);
  let delivered = 0;
  for (let number = 0; number < 7000; number++) ann.send("bob", number).then(() => delivered++);
  await pass(1000);
  assert.ok(delivered >= 4096 && delivered <= 4096 + 1024, `${delivered}`);
  const received = [];
  bob.onMessage(({ payload }) => received.push(payload));
  await pass(0);
  assert.deepEqual([delivered, received], [7000, [...Array(7000).keys()]]);
});

test("messages that overtake an earlier one wait for it, and need no repetition", async (t) => {
  const gateway = new FakeGateway(t);
  const bob = await gateway.connect();
  const received = [];
  bob.onMessage(({ payload }) => received.push(payload));
  const arrive = (number, oldest = 1) => {
    gateway.socket.deliver([SEND, "bob", "node", 7, number, oldest, 1000, 1, "ann", "node"], Uint8Array.of(1, 0, 0, 0, number));
  };
  [3, 2, 3, 1, 2, 5, 7].forEach((number) => arrive(number));
  arrive(6, 6); // the sender has given up 4 and 5
  await gateway.pass(0);
  assert.deepEqual(received, [1, 2, 3, 6, 7]);
  assert.deepEqual(gateway.framesOf(RECEIPT).map(([header]) => header[4]), [0, 0, 0, 3, 3, 3, 3, 7]);
});

test("at most 4 MiB go to a receiver without a receipt, and nothing is repeated before the gateway has read it", async (t) => {
  const gateway = new FakeGateway(t);
  const ann = await gateway.connect({ bufferBytes: 64 << 20 });
  gateway.answersPings = false;
  for (let number = 0; number < 8; number++) outcome(ann.send("bob", new Uint8Array(1 << 20)));
  await gateway.pass(10_000);
  assert.equal(gateway.framesOf(SEND).length, 4);
});

test("a receiver that was never there is given up after five seconds, one that has answered is not", async (t) => {
  let isThere = false;
  const { ann, gateways, pass } = await pair(t, ([type, target, , flow, sequence]) => {
    if (type === SEND && !isThere) gateways[0].socket.deliver([RECEIPT, "ann", "", flow, sequence, [], "", "no_route", target]);
    return !isThere;
  });
  const outcomes = [];
  const send = () => outcome(ann.send("bob", 1)).then((state) => outcomes.push(state));
  send();
  await pass(4900);
  assert.deepEqual(outcomes, []);
  await pass(300);
  isThere = true;
  await send();
  isThere = false;
  send();
  await pass(30_000);
  isThere = true;
  await pass(2100);
  assert.deepEqual(outcomes, ["no_route", "delivered", "delivered"]);
});

for (const [code, isProbed] of [["no_such_node", true], ["unavailable", true], ["overloaded", false]]) {
  test(`after ${code}, a flow ${isProbed ? "probes often with one message, for a minute" : "repeats seldom"}`, async (t) => {
    let isThere = true;
    const refused = [];
    const { ann, gateways, pass } = await pair(t, ([type, target, , flow, sequence]) => {
      if (type !== SEND || isThere) return false;
      refused.push(sequence);
      queueMicrotask(() => gateways[0].socket.deliver([RECEIPT, "ann", "", flow, sequence, [], "", code, target]));
      return true;
    });
    const refusedIn = async (ms) => {
      refused.length = 0;
      await pass(ms);
      return refused.filter((sequence) => sequence === 2).length;
    };
    await ann.send("bob", 1);
    isThere = false;
    const sent = [2, 3].map((number) => ann.send("bob", number, { ttlMs: 600_000, headers: { own: "frame" } }));
    await pass(10_000);
    const early = await refusedIn(10_000);
    assert.ok(isProbed ? early >= 30 && early <= 40 && !refused.includes(3) : early <= 5, `${refused}`);
    await pass(45_000);
    assert.ok((await refusedIn(10_000)) <= 5);
    isThere = true;
    await pass(2100);
    assert.deepEqual(await Promise.all(sent), ["delivered", "delivered"]);
  });
}

test("a message that is too large on its way fails alone", async (t) => {
  const { ann, bob, gateways, pass } = await pair(t, ([type, target, , flow, sequence, , , encoding]) => {
    const isLarge = type === SEND && encoding === 0;
    if (isLarge) gateways[0].socket.deliver([RECEIPT, "ann", "", flow, sequence, [], "", "too_large", target]);
    return isLarge;
  });
  const received = [];
  bob.onMessage(({ payload }) => received.push(payload));
  const outcomes = Promise.all([1, new Uint8Array(9), 3].map((payload) => outcome(ann.send("bob", payload))));
  await pass(3000);
  assert.deepEqual([await outcomes, received], [["delivered", "too_large", "delivered"], [1, 3]]);
});

test("a drain that a callback begins waits for that callback, and for the messages behind it", async (t) => {
  const { ann, bob, pass } = await pair(t, () => false);
  const handled = [];
  let drained;
  bob.onMessage(async ({ payload }) => {
    drained ??= bob.drain();
    await new Promise((resolve) => setTimeout(resolve, 100));
    handled.push(payload);
  });
  const outcomes = Promise.all([1, 2, 3].map((number) => ann.send("bob", number)));
  await pass(1000);
  await drained;
  assert.deepEqual([await outcomes, handled], [["delivered", "delivered", "delivered"], [1, 2, 3]]);
});

test("a callback that sets the next one ends before that one begins", async (t) => {
  const { ann, bob } = await pair(t, () => false);
  await Promise.all([1, 2, 3].map((number) => ann.send("bob", number)));
  const handled = [];
  bob.onMessage(function handle({ payload }) {
    bob.onMessage(handle);
    handled.push(payload);
  });
  assert.deepEqual(handled, [1, 2, 3]);
});

test("only a receipt of the receiver, at the named node, delivers a message", async (t) => {
  const gateway = new FakeGateway(t);
  const ann = await gateway.connect();
  const outcomes = [];
  ann.send("bob", 1, { node: "far" }).then((state) => outcomes.push(state));
  await settled();
  const [[[, , , flow]]] = gateway.framesOf(SEND);
  for (const [source, node, expected] of [["cid", "far", []], ["bob", "near", []], ["bob", "far", ["delivered"]]]) {
    gateway.socket.deliver([RECEIPT, "ann", "node", flow, 1, [], "delivered", "", source, node]);
    await settled();
    assert.deepEqual(outcomes, expected);
  }
});
