import assert from "node:assert/strict";
import { test } from "node:test";

import { REPLY, REQUEST } from "../src/frames.js";
import { pack } from "../src/msgpack.js";
import { FakeGateway } from "./fake_gateway.js";

const CASES = [
  ["a short write", (client) => client.raft("g").put("k", 1, { timeoutMs: 2000 }), [2000]],
  ["a write with the default", (client) => client.raft("g").put("k", 1), []],
  ["a short request to another node", (client) => client.ask("config.reload", {}, { node: "b", timeoutMs: 2000 }), [2000]],
  ["a short request to this node", (client) => client.ask("config.reload", {}, { timeoutMs: 2000 }), []],
  ["a request that asks for a longer wait", (client) => client.ask("messages.send", { wait_s: 30 }, { node: "b" }), [10_000]],
];

for (const [name, send, expected] of CASES) {
  test(`${name} ${expected.length ? "carries its" : "has no"} timeout`, async (t) => {
    const gateway = new FakeGateway(t);
    let lastFields;
    gateway.onFrame = (header) => {
      if (header[0] !== REQUEST) return;
      lastFields = header.slice(5);
      gateway.socket.deliver([REPLY, header[1], 1], pack({}));
    };
    await send(await gateway.connect());
    assert.deepEqual(lastFields, expected);
  });
}
