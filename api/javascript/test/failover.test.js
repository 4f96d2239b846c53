import assert from "node:assert/strict";
import { test } from "node:test";

import { ERROR, PONG, REPLY, REQUEST } from "../src/frames.js";
import { pack } from "../src/msgpack.js";
import { FakeGateway } from "./fake_gateway.js";

/** A client whose first connection is silent. `statusOf(url)` answers its probes. */
async function silenced(t, statusOf, options) {
  const gateway = new FakeGateway(t);
  const client = await gateway.connect(options);
  gateway.answersPings = false;
  gateway.onFrame = (header, _body, socket) => {
    const status = header[2] === "sessions.probe" && statusOf(socket.url);
    if (status === "refused") socket.deliver([ERROR, 0, "protocol_error", "the first frame is HELLO"]);
    else if (status) socket.deliver([REPLY, 0, 1], pack({ session: status }));
  };
  const expire = () => assert.rejects(client.flush({ timeoutMs: 1000 }), { code: "deadline_exceeded" });
  const hasLeft = () => gateway.states.some(({ name }) => name === "disconnected");
  return { gateway, client, expire, hasLeft };
}

const openSockets = (gateway) => gateway.sockets.filter(({ readyState }) => readyState === 1);
const TWO = { address: ["ws://127.0.0.1:1", "ws://127.0.0.1:2"] };

test("after an expired request and a silent ping, the client greets on the connection that has answered", async (t) => {
  const token = t.mock.fn(() => "mjl_one");
  const { gateway, expire } = await silenced(t, (url) => url.includes(":2") && "absent", { ...TWO, token });
  await Promise.all([expire(), gateway.pass(4000)]);
  assert.deepEqual(gateway.states.slice(2).map(({ name }) => name), ["disconnected", "connecting", "connected"]);
  assert.deepEqual(openSockets(gateway), [gateway.sockets[2]]);
  assert.deepEqual([gateway.socket.token, token.mock.callCount()], ["mjl_one", 1]);
});

for (const [cause, statusOf] of Object.entries({
  "no gateway answers": () => undefined,
  "the gateways refuse the probe": () => "refused",
  "its own gateway still serves it": (url) => (url.includes(":1/") ? "active" : "absent"),
})) {
  test(`the client stays, and probes rarely, if ${cause}`, async (t) => {
    const { gateway, expire, hasLeft } = await silenced(t, statusOf, TWO);
    await Promise.all([expire(), gateway.pass(28_000)]);
    assert.equal(hasLeft(), false);
    assert.ok(gateway.sockets.length > 5 && gateway.sockets.length <= 17);
  });
}

test("a connection to a living gateway gets as long again to recover", async (t) => {
  const { gateway, expire, hasLeft } = await silenced(t, () => "idle");
  await Promise.all([expire(), gateway.pass(5500)]);
  assert.equal(hasLeft(), false);
  await gateway.pass(6000);
  assert.equal(hasLeft(), true);
});

test("a gateway that speaks during the probes keeps its client", async (t) => {
  const { gateway, expire, hasLeft } = await silenced(t, () => {
    setTimeout(() => gateway.sockets[0].deliver([PONG, 0]), 500);
    return "absent";
  });
  await Promise.all([expire(), gateway.pass(10_000)]);
  assert.deepEqual([hasLeft(), gateway.sockets.length, openSockets(gateway).length], [false, 2, 1]);
});

test("a request that is open or cancelled causes no probe", async (t) => {
  const { gateway, client } = await silenced(t, () => "absent");
  const cancelling = new AbortController();
  const flushing = assert.rejects(client.flush({ signal: cancelling.signal }));
  await gateway.pass(7000);
  cancelling.abort();
  await Promise.all([flushing, gateway.pass(5000)]);
  assert.equal(gateway.sockets.length, 1);
});

test("a watch asks another gateway within six seconds", async (t) => {
  const { gateway, client } = await silenced(t, () => "absent");
  client.raft("main").watch("", { after: 1 }).next();
  await gateway.pass(6000);
  assert.deepEqual(gateway.framesOf(REQUEST).map(([header]) => header[2]), ["raft.changes", "sessions.probe", "raft.changes"]);
});

test("a client that closes during the probes leaves no connection", async (t) => {
  const { gateway, client, expire } = await silenced(t, () => undefined);
  await Promise.all([expire(), gateway.pass(3000)]);
  assert.equal(openSockets(gateway).length, 2);
  await Promise.all([client.close(), gateway.pass(20_000)]);
  assert.deepEqual([gateway.sockets.length, openSockets(gateway).length], [2, 0]);
});
