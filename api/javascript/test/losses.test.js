import assert from "node:assert/strict";
import { test } from "node:test";
import { ACK, ERROR, SLOW, SUBSCRIBE } from "../src/frames.js";
import { LossReports } from "../src/losses.js";
import { FakeGateway, settled } from "./fake_gateway.js";

const NOTICES = [[SLOW, 7, 700], [SLOW, 3, 0, true, false], [SLOW, 1, 0, true, true]];

const factsOf = ({ dropped, betweenNodes, countUnknown }) => [dropped, betweenNodes, countUnknown];

async function deliver(gateway, headers) {
  for (const header of headers) gateway.socket.deliver(header);
  await settled();
}

test("the state slow says where messages were lost, and whether their number is known", async (t) => {
  const gateway = new FakeGateway(t);
  await gateway.connect();
  await deliver(gateway, NOTICES);
  const losses = gateway.states.filter(({ name }) => name === "slow");
  assert.deepEqual(losses.map(factsOf), [[7, false, false], [3, true, false], [1, true, true]]);
  assert.deepEqual(losses.map(({ reason }) => reason.split(",")[0]), [
    "7 messages were dropped",
    "3 messages were lost between nodes",
    "an unknown number of messages may have been lost between nodes",
  ]);
  assert.deepEqual(gateway.errors, []);
});

for (const moment of ["after a second", "at the close"]) {
  test(`without onState, the first loss is reported at once, and the sum of each kind ${moment}`, async (t) => {
    const gateway = new FakeGateway(t);
    const client = await gateway.connect({ onState: undefined });
    await deliver(gateway, [...NOTICES, ...NOTICES, ...NOTICES]);
    assert.equal(gateway.errors.length, 1);
    if (moment === "at the close") client.close();
    await gateway.pass(moment === "at the close" ? 0 : 1000);
    const reported = gateway.errors.map(({ detail }) => factsOf(detail));
    assert.deepEqual(reported, [[7, false, false], [9, true, false], [3, true, true], [14, false, false]]);
  });
}

test("a refusal does not hide the loss that follows it", async (t) => {
  const gateway = new FakeGateway(t);
  await gateway.connect({ onState: undefined });
  await deliver(gateway, [[ERROR, 0, "permission_denied", "no", {}, "PUBLISH"], NOTICES[0]]);
  assert.deepEqual(gateway.errors.map(({ code }) => code), ["permission_denied", "overloaded"]);
});

test("a sum over several subscriptions names none, and nothing waits after the close", () => {
  const topics = [];
  const reports = new LossReports(({ detail }) => topics.push(detail.topic));
  for (const topic of "aab") reports.add({ topic, dropped: 1 });
  reports.close();
  reports.add({ topic: "c", dropped: 1 });
  assert.deepEqual(topics, ["a", "", "c"]);
});

async function subscriber(t, options) {
  const gateway = new FakeGateway(t);
  gateway.onFrame = ([type, number]) => type === SUBSCRIBE && gateway.socket.deliver([ACK, number]);
  const client = await gateway.connect(options);
  await client.subscribe("t", () => {});
  return { gateway, client };
}

test("without onState, a subscriber hears once that it was cut off and why, however many attempts fail", async (t) => {
  const { gateway, client } = await subscriber(t, { onState: undefined });
  let attempts = 0;
  gateway.onFrame = ([type]) => {
    if (type !== SUBSCRIBE) return;
    attempts += 1;
    gateway.socket.close();
  };
  gateway.socket.deliver([ERROR, 0, "overloaded", "no memory", {}, "CLOSE"]);
  await settled();
  gateway.socket.close();
  await gateway.pass(10_000);
  assert.ok(attempts > 2);
  client.close();
  await settled();
  assert.deepEqual(gateway.errors.map(({ code }) => code), ["connection_lost"]);
  assert.match(gateway.errors[0].message, /^messages may have been missed, because .*no memory/);
});

test("a lost connection is no error for a subscriber with onState", async (t) => {
  const { gateway } = await subscriber(t, {});
  gateway.socket.close();
  await gateway.pass(2000);
  assert.deepEqual(gateway.errors, []);
});

test("a lost connection is no error for a client without subscriptions", async (t) => {
  const gateway = new FakeGateway(t);
  await gateway.connect({ onState: undefined });
  gateway.socket.close();
  await gateway.pass(2000);
  assert.deepEqual(gateway.errors, []);
});

test("a subscriber that closes its client has missed nothing", async (t) => {
  const { gateway, client } = await subscriber(t, { onState: undefined });
  client.close();
  await gateway.pass(2000);
  assert.deepEqual(gateway.errors, []);
});
