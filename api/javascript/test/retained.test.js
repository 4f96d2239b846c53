import assert from "node:assert/strict";
import { test } from "node:test";

import { ACK, PUBLISH, SUBSCRIBE } from "../src/frames.js";
import { FakeGateway, settled } from "./fake_gateway.js";

const [LIVE, STORED, OUTDATED] = [1, 2, 5];

/** What subscriptions with these options get of frames that are given as flags, version and one byte. */
async function received(t, options, frames) {
  const gateway = new FakeGateway(t);
  gateway.onFrame = ([type, number]) => type === SUBSCRIBE && gateway.socket.deliver([ACK, number]);
  const client = await gateway.connect();
  const got = options.map(() => []);
  for (const [at, one] of options.entries()) await client.subscribe("a", ({ payload }) => void got[at].push(payload[0]), one);
  for (const [flags, version, byte] of frames) {
    gateway.socket.deliver([PUBLISH, "a", 0, flags, 0, "", null, version], Uint8Array.of(1, 0, 0, 0, byte));
  }
  await settled();
  return got;
}

test("a subscription with retained takes only later values, and others take what is live", async (t) => {
  const frames = [[LIVE, "2", 2], [STORED, "1", 1], [STORED, "2", 2], [STORED, "4", 4], [OUTDATED, "3", 3], [STORED, "5", 4]];
  assert.deepEqual(await received(t, [{ retained: true }, {}, { retained: true, queue: "q" }], frames), [[2, 4, 4], [2, 3], []]);
});

test("without versions a stored value is taken if its payload is not the last one", async (t) => {
  const frames = [[STORED, "", 1], [STORED, "", 1], [LIVE, "", 2], [STORED, "", 2], [STORED, "", 1]];
  assert.deepEqual(await received(t, [{ retained: true }], frames), [[1, 2, 1]]);
});

/** `removals` and `held` of the first SUBSCRIBE, and of that after a reconnection. Frames are given as topic, flags and size. */
async function askedFor(t, frames, { isAcknowledged = true, ...options } = {}) {
  const gateway = new FakeGateway(t);
  const acknowledge = ([type, number]) => type === SUBSCRIBE && gateway.socket.deliver([ACK, number]);
  if (isAcknowledged) gateway.onFrame = acknowledge;
  const client = await gateway.connect();
  const active = client.subscribe("*", { retained: true, ...options });
  await settled();
  for (const [topic, flags, size] of frames) {
    gateway.socket.deliver([PUBLISH, topic, 0, flags, 0, "", null, "1"], Uint8Array.of(size, 0, 0, 0, ...new Uint8Array(size)));
  }
  await settled();
  gateway.onFrame = acknowledge;
  gateway.socket.close();
  await gateway.pass(1000);
  await active;
  return gateway.framesOf(SUBSCRIBE).map(([header]) => header.slice(7));
}

test("after a reconnection a subscription names its live and stored values", async (t) => {
  const frames = [["live", LIVE, 1], ["stored", STORED, 1], ["plain", 0, 1], ["removed", LIVE, 1], ["removed", LIVE, 0]];
  assert.deepEqual(await askedFor(t, frames), [[], [true, ["live", "stored"]]]);
  assert.deepEqual(await askedFor(t, []), [[], [true, []]]);
});

test("a subscription names a value whose removal it has dropped", async (t) => {
  assert.deepEqual(await askedFor(t, [["a", LIVE, 1], ["a", LIVE, 0]], { maxQueued: 1 }), [[], [true, ["a"]]]);
});

test("a subscription names the values that came before its acknowledgement", async (t) => {
  assert.deepEqual(await askedFor(t, [["a", STORED, 1]], { isAcknowledged: false, sync: true }), [[], [true, ["a"]]]);
});

test("a subscription that holds too much asks for all removals", async (t) => {
  for (const [most, prefix] of [[4096, ""], [1000, "é".repeat(29)]]) {
    const frames = Array.from({ length: most + 1 }, (_, at) => [prefix + (1000 + at), STORED, 1]);
    assert.equal((await askedFor(t, frames.slice(1)))[1][1].length, most);
    assert.deepEqual(await askedFor(t, frames), [[], [true]]);
  }
});
