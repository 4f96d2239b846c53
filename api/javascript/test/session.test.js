import assert from "node:assert/strict";
import { test } from "node:test";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

import { ACK, CALL, ERROR, PUBLISH, RECONNECT, RESULT, SUBSCRIBE, splitRun } from "../src/frames.js";
import { FakeGateway, settled } from "./fake_gateway.js";

const namesOf = (gateway) => gateway.states.map(({ name }) => name);

function answerHttp(status, body) {
  fetch.mock.mockImplementation(async () => new Response(JSON.stringify(body), { status }));
}

test("the pauses between attempts grow to one second, after 100 attempts to five, and the client never gives up", async (t) => {
  const gateway = new FakeGateway(t);
  const client = await gateway.connect();
  gateway.isDown = true;
  gateway.socket.close();
  await gateway.pass(3_600_000, 5000);
  const pauses = gateway.states.filter(({ name }) => name === "disconnected").map(({ retryInMs }) => retryInMs);
  assert.ok(pauses[0] <= 50 && pauses.slice(5, 100).every((ms) => ms >= 500 && ms <= 1000));
  assert.ok(pauses.slice(100).every((ms) => ms >= 2500 && ms <= 5000));
  assert.ok(new Set(pauses.slice(100)).size > 100);
  gateway.isDown = false;
  await gateway.pass(5000);
  assert.equal(client.state.name, "connected");
});

test("failed attempts of a long outage are not kept in memory", async (t) => {
  const gateway = new FakeGateway(t);
  const client = await gateway.connect();
  gateway.isDown = true;
  gateway.socket.close();
  await gateway.pass(500_000, 5000);
  const earlier = gateway.sockets.splice(0).slice(1, -1).map((socket) => new WeakRef(socket));
  for (const recorder of [fetch, performance.now]) recorder.mock.resetCalls(); // they keep the stack of each call
  await settled();
  setFlagsFromString("--expose-gc");
  runInNewContext("gc")();
  assert.ok(earlier.length > 90);
  assert.ok(earlier.filter((one) => one.deref()).length < 3);
  await client.close();
});

test("a silent gateway gets a ping, and loses the connection only without an answer", async (t) => {
  const gateway = new FakeGateway(t);
  await gateway.connect();
  await gateway.pass(300_000, 1000);
  gateway.answersPings = false;
  await gateway.pass(15_000, 1000);
  assert.deepEqual(namesOf(gateway), ["connecting", "connected"]);
  await gateway.pass(18_000, 1000);
  assert.match(gateway.states[2].reason, /does not answer pings/);
});

test("after a sleep a dead connection ends within seconds, even if old frames still come", async (t) => {
  const gateway = new FakeGateway(t);
  await gateway.connect();
  gateway.answersPings = false;
  gateway.sleep(t, 3_600_000);
  await gateway.pass(1000, 1000);
  gateway.socket.deliver([PUBLISH, "old"]);
  await gateway.pass(7000, 1000);
  assert.equal(gateway.states[2].name, "disconnected");
});

test("a sleep does not cost a living connection", async (t) => {
  const gateway = new FakeGateway(t);
  await gateway.connect();
  gateway.sleep(t, 3_600_000);
  await gateway.pass(60_000, 1000);
  assert.deepEqual(namesOf(gateway), ["connecting", "connected"]);
});

test("a lost connection reports the publications that the gateway has not confirmed", async (t) => {
  const gateway = new FakeGateway(t);
  const client = await gateway.connect();
  await client.publish("a", 1);
  await gateway.pass(1000);
  gateway.answersPings = false;
  await Promise.all([client.publish("a", 2), client.publish("a", 3)]);
  await gateway.pass(1000);
  gateway.socket.close();
  await settled();
  assert.equal(client.state.dropped, 2);
});

test("without onState, such publications are reported as an error", async (t) => {
  const gateway = new FakeGateway(t);
  const client = await gateway.connect({ onState: undefined });
  await client.publish("a", 1);
  gateway.socket.close();
  await settled();
  assert.deepEqual(gateway.errors.map(({ detail }) => detail), [{ dropped: 1 }]);
});

test("a loop that awaits its publications shares frames, and waits for a gateway that does not read", async (t) => {
  const gateway = new FakeGateway(t);
  const client = await gateway.connect({ bufferBytes: 100_000 });
  gateway.answersPings = false;
  let count = 0;
  (async () => {
    for (; count < 10_000; count++) await client.publish("a", new Uint8Array(96));
  })();
  await settled();
  const frames = gateway.framesOf(PUBLISH);
  assert.ok(count >= 490 && count <= 500 && frames.length < 5, `${count} messages in ${frames.length} frames`);
  assert.equal(frames.flatMap(([, body]) => splitRun(body)).length, count + 1);
});

test("a call that waits for a connection is sent with the rest of its time, and with its bytes as they were", async (t) => {
  const gateway = new FakeGateway(t);
  const client = await gateway.connect();
  gateway.isDown = true;
  gateway.socket.close();
  await settled();
  const bytes = Uint8Array.of(1);
  const late = assert.rejects(client.call("late", null, { timeoutMs: 100 }), { detail: { is_sent: false } });
  const kept = assert.rejects(client.call("kept", bytes), { code: "deadline_exceeded", detail: {} });
  bytes[0] = 2;
  await gateway.pass(1000);
  gateway.isDown = false;
  await gateway.pass(10_000);
  const [[header, body], ...others] = gateway.framesOf(CALL);
  assert.deepEqual([header[2], header[4] <= 9000, [...body], others], ["kept", true, [1], []]);
  await Promise.all([late, kept]);
});

test("the client is connected only when its subscriptions are back, and drops one that is refused for good", async (t) => {
  const gateway = new FakeGateway(t);
  const client = await gateway.connect();
  const answerWith = (answer) => {
    gateway.onFrame = ([type, number]) => type === SUBSCRIBE && gateway.socket.deliver(answer(number));
  };
  answerWith((number) => [ACK, number]);
  const subscription = await client.subscribe("a");
  answerWith((number) => [ERROR, number, "unavailable", "not yet"]);
  gateway.socket.close();
  await gateway.pass(1000);
  assert.ok(!namesOf(gateway).slice(2).includes("connected"));
  answerWith((number) => [ERROR, number, "permission_denied", "no more"]);
  await gateway.pass(5000);
  await assert.rejects(subscription.receive(), { code: "permission_denied" });
  assert.deepEqual([client.state.name, gateway.errors.map(({ code }) => code)], ["connected", ["permission_denied"]]);
});

test("a token function has ten seconds to replace a refused token, a text has none", async (t) => {
  for (const [token, isPatient] of [[() => "mjl_a", true], ["mjl_a", false]]) {
    const gateway = new FakeGateway(t);
    const client = await gateway.connect({ token });
    answerHttp(401, { code: "unauthorized", error: "the token is not valid" });
    gateway.isDown = true;
    gateway.socket.close();
    await gateway.pass(9000);
    assert.equal(client.state.name !== "closed", isPatient);
    await gateway.pass(7000);
    assert.deepEqual([(await client.closed).code, gateway.errors.length], ["unauthorized", 1]);
  }
});

test("a token function that hangs at first is named", async (t) => {
  const gateway = new FakeGateway(t);
  const hanging = gateway.connect({ token: () => new Promise(() => {}) });
  await Promise.all([assert.rejects(hanging, /function for tokens did not return/), gateway.pass(5000)]);
});

test("a failure of Node.js' TLS names the next step", async (t) => {
  const gateway = new FakeGateway(t);
  gateway.isDown = true;
  for (const [code, step] of [["ERR_SSL_WRONG_VERSION_NUMBER", /use ws:/], ["SELF_SIGNED_CERT_IN_CHAIN", /EXTRA_CA/]]) {
    fetch.mock.mockImplementation(() => Promise.reject(new TypeError("no", { cause: { code } })));
    await Promise.all([assert.rejects(gateway.connect({ timeoutMs: 100 }), step), gateway.pass(200)]);
  }
});

test("an unknown field of a request is refused at any depth, but not within the program's own values", async (t) => {
  const gateway = new FakeGateway(t);
  gateway.onFrame = ([, number]) => gateway.socket.deliver([ACK, number]);
  const client = await gateway.connect();
  await assert.rejects(client.ask("stores.purge", { name: "jobs", dryRun: true }), /no field dryRun; it has name, dry_run/);
  await assert.rejects(client.ask("raft.write", { changes: [{ key: "a", ttl: 1 }] }), /no field changes.ttl/);
  await assert.rejects(client.ask("stores.list", { node: "far" }), /node is an option/);
  assert.deepEqual(gateway.frames, []);
  await client.ask("raft.write", { changes: [{ key: "a", value: { anyName: 1 } }] });
  await client.ask("of.a.newer.node", { anyName: 1 });
});

test("the stack of an error has the function that awaits it, and `await using` closes", async (t) => {
  const gateway = new FakeGateway(t);
  gateway.onFrame = ([, number]) => number && gateway.socket.deliver([ERROR, number, "permission_denied", "no"]);
  const client = await gateway.connect();
  const requests = [
    () => client.call("f"), () => client.ask("stores.list"), () => client.subscribe("a"), () => client.raft("g").get("k"),
  ];
  for (const request of requests) {
    await assert.rejects(async function ofTheProgram() {
      await request();
    }, { name: "PermissionDenied", stack: /ofTheProgram/ });
  }
  await client[Symbol.asyncDispose]();
  assert.equal(client.state.name, "closed");
});

test("a wrong token is unauthorized also when the gateway has counted too many", async (t) => {
  const gateway = new FakeGateway(t);
  gateway.isDown = true;
  answerHttp(429, { code: "limit_reached", error: "too many invalid tokens", detail: { limit: "wrong_tokens" } });
  await assert.rejects(gateway.connect({ token: "mjl_a" }), { code: "unauthorized" });
});

test("a proxy that passes HTTP but no WebSocket is named", async (t) => {
  const gateway = new FakeGateway(t);
  gateway.isDown = true;
  answerHttp(405, { code: "method_not_allowed" });
  await Promise.all([assert.rejects(gateway.connect(), /proxy before it must pass WebSockets/), gateway.pass(5000)]);
});

test("an address may be spelt in many ways", async (t) => {
  const gateway = new FakeGateway(t);
  const texts = ["http://localhost:1", " WS://LocalHost:1/\n", "ws://localhost:1/majula/ws"];
  for (const address of [...texts, new URL("http://localhost:1/majula/")]) await gateway.connect({ address });
  assert.deepEqual(new Set(gateway.sockets.map(({ url }) => url)), new Set(["ws://localhost:1/majula/ws"]));
  await gateway.connect({ address: "https://localhost/behind/" });
  assert.equal(gateway.socket.url, "wss://localhost/behind/majula/ws");
});

test("a token goes to another machine only with TLS, and no error shows it", async (t) => {
  const gateway = new FakeGateway(t);
  const refused = [
    { address: "ws://192.0.2.1", token: "mjl_secret" }, { address: "ws://127.0.0.1/?token=mjl_secret" },
    { token: "Bearer mjl_secret" }, { address: "localhost:18080" }, { token: ["mjl_secret"] }, { timeout: 5 }, { timeoutMs: "5" },
  ];
  const isDiscreet = ({ code, message }) => code !== undefined && !message.includes("secret");
  for (const options of refused) await assert.rejects(gateway.connect(options), isDiscreet);
  assert.deepEqual(gateway.sockets, []);
  await gateway.connect({ address: "ws://192.0.2.1", token: "mjl_secret", plaintext: true });
  await gateway.connect({ address: "wss://192.0.2.1", token: "mjl_secret" });
});

test("a flush that waits for room fails with the connection that has lost its publications", async (t) => {
  const gateway = new FakeGateway(t);
  const client = await gateway.connect({ bufferBytes: 1000 });
  gateway.answersPings = false;
  client.publish("a", new Uint8Array(600));
  const flushed = assert.rejects(client.flush(), { code: "connection_lost" });
  await settled();
  gateway.answersPings = true;
  gateway.socket.close();
  await Promise.all([flushed, gateway.pass(100)]);
});

test("a flush needs no further connection if a gateway that stops has all publications", async (t) => {
  const gateway = new FakeGateway(t);
  const client = await gateway.connect();
  client.call("unanswered");
  client.publish("a", 1);
  gateway.socket.deliver([RECONNECT]);
  await settled();
  await Promise.all([client.flush({ timeoutMs: 500 }), gateway.pass(1000)]);
});

test("a gateway that stops while subscriptions are restored gets no calls, and the client leaves it", async (t) => {
  const gateway = new FakeGateway(t);
  const client = await gateway.connect();
  gateway.onFrame = ([type, number]) => {
    if (gateway.sockets.length === 2) gateway.socket.deliver([RECONNECT]);
    gateway.socket.deliver(type === CALL ? [RESULT, number, 1] : [ACK, number], Uint8Array.of(gateway.sockets.length));
  };
  await client.subscribe("a");
  gateway.socket.close();
  await settled();
  const answeringSocket = client.call("f");
  await gateway.pass(1000);
  assert.deepEqual([await answeringSocket, namesOf(gateway).filter((name) => name === "connected").length], [3, 2]);
});
