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
