import assert from "node:assert/strict";
import { test } from "node:test";

import { BYE, PUBLISH } from "../src/frames.js";
import { FakeGateway } from "./fake_gateway.js";

const page = new EventTarget();
globalThis.addEventListener = page.addEventListener.bind(page);
globalThis.removeEventListener = page.removeEventListener.bind(page);

const fire = (type) => page.dispatchEvent(Object.assign(new Event(type), { persisted: true }));

test("a browser without the event freeze leaves at pagehide, and only an open client returns at pageshow", async (t) => {
  const gateway = new FakeGateway(t);
  const client = await gateway.connect();
  client.publish("a", 1);
  fire("pagehide");
  assert.deepEqual(gateway.frames.map(([[type]]) => type), [PUBLISH, BYE]);
  fire("online");
  await gateway.pass(60_000, 1000);
  assert.deepEqual([client.state.name, gateway.sockets.length], ["disconnected", 1]);
  fire("pageshow");
  await gateway.pass(0);
  assert.equal(client.state.name, "connected");
  await client.close();
  fire("pagehide");
  fire("pageshow");
  await gateway.pass(1000);
  assert.deepEqual([gateway.sockets.length, gateway.errors], [2, []]);
});
