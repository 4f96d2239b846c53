import assert from "node:assert/strict";
import { test } from "node:test";

import { ACK, ERROR, FOLLOWED, Outbox, REPLY, REQUEST } from "../src/frames.js";
import { pack, unpack } from "../src/msgpack.js";
import { FakeGateway, settled } from "./fake_gateway.js";

const KEY = { name: "chat", topic: "room", slot: 0 };

/** Its payload is its sequence number. */
function entry(sequence, fields) {
  return { topic: "room", sequence, cursor: `c${sequence}`, stored_at: 1.5, data: pack(sequence), encoding: 1, ...fields };
}

function batch(sequences, fields) {
  return { messages: sequences.map((sequence) => entry(sequence)), ...fields };
}

class LogGateway extends FakeGateway {
  /** For the next requests; the last one stays. An array is an error, and null is silence. */
  answers = [{ cursor: "c0" }];

  onFrame = ([type, number, operation]) => {
    if (type !== REQUEST) return;
    if (operation === "stores.unfollow") return this.socket.deliver([ACK, number]);
    const answer = this.answers.length > 1 ? this.answers.shift() : this.answers[0];
    if (Array.isArray(answer)) this.socket.deliver([ERROR, number, ...answer]);
    else if (answer) this.socket.deliver([REPLY, number], pack(answer));
  };

  async asked(verb) {
    await settled();
    return this.framesOf(REQUEST).filter(([header]) => header[2] === `stores.${verb}`).map(([, body]) => unpack(body));
  }

  async push(body, slot = 0) {
    this.socket.deliver([FOLLOWED, "chat", "room", slot], pack(body));
    await settled();
  }

  async cut() {
    this.socket.close();
    await this.pass(1000);
  }
}

async function connected(t, ...answers) {
  const gateway = new LogGateway(t);
  if (answers.length) gateway.answers = answers;
  const client = await gateway.connect();
  return { gateway, client, store: client.store("chat") };
}

async function following(t, options, ...answers) {
  const rig = await connected(t, ...answers);
  return { ...rig, follower: await rig.store.follow("room", options) };
}

/** Starts a loop. The list gets its payloads, and then "end" or the code of its error. */
function loop(messages, seen = []) {
  const run = async () => {
    for await (const { payload } of messages) seen.push(payload);
  };
  run().then(() => seen.push("end"), (error) => seen.push(error.code));
  return seen;
}

async function looped(messages) {
  const seen = loop(messages);
  await settled();
  return seen;
}

const next = async (follower) => (await follower[Symbol.asyncIterator]().next()).value;

test("frames count from the reply on, also within one read", async (t) => {
  const { gateway, store } = await connected(t, null);
  const seen = loop(store.follow("room", { last: 2 }));
  assert.deepEqual(await gateway.asked("follow"), [{ ...KEY, last: 2 }]);
  const read = new Outbox();
  read.frame([FOLLOWED, "chat", "room"], pack(batch([9])));
  read.frame([REPLY, gateway.frames.at(-1)[0][1]], pack({ cursor: "c0" }));
  read.frame([FOLLOWED, "chat", "room"], pack(batch([1, 2])));
  gateway.socket.onmessage({ data: read.take().bytes.slice().buffer });
  await settled();
  assert.deepEqual(seen, [1, 2]);
});

test("a follower takes the lowest free slot of its log and topic, and gets only its frames", async (t) => {
  const { gateway, client, store, follower } = await following(t);
  const second = loop(await store.follow("room"));
  follower.close();
  const third = loop(await store.follow("room"));
  follower.close();
  await store.follow("hall");
  await client.store("other").follow("room");
  await gateway.push(batch([1]), 1);
  await gateway.push(batch([2]), 0);
  assert.deepEqual((await gateway.asked("follow")).map(({ slot }) => slot), [0, 1, 0, 0, 0]);
  assert.deepEqual([second, third], [[1], [2]]);
});

test("the 257th follower is refused", async (t) => {
  const { store } = await connected(t);
  await Promise.all(Array.from({ length: 256 }, () => store.follow("room")));
  await assert.rejects(store.follow("room"), { code: "limit_reached" });
});

test("the cursor is never ahead of the program, and advances in a quiet room", async (t) => {
  const { gateway, follower } = await following(t);
  await gateway.push(batch([1, 2], { cursor: "c3" }));
  await gateway.push(batch([], { cursor: "c4" }));
  for (const cursor of ["c0", "c1"]) {
    assert.equal(follower.cursor, cursor);
    await next(follower);
  }
  assert.equal(follower.cursor, "c4");
  await gateway.push(batch([], { cursor: "c5" }));
  await gateway.push(batch([]));
  await gateway.push(batch([6]));
  follower.close();
  assert.deepEqual([await looped(follower), follower.cursor], [["end"], "c5"]);
});

test("a new connection asks for `last` until there is a cursor, and then for what follows the buffer", async (t) => {
  const { gateway, store } = await connected(t, { cursor: "" });
  let follower;
  store.follow("room", { last: 5, after: null, timeoutMs: 3000 }).then((started) => (follower = started));
  await gateway.pass(4000);
  await gateway.cut();
  assert.equal(follower, undefined);
  await gateway.push(batch([], { cursor: "c0" }));
  assert.equal(follower.cursor, "c0");
  await gateway.push(batch([1, 2]));
  await gateway.cut();
  await gateway.push(batch([3]));
  assert.deepEqual(await gateway.asked("follow"), [{ ...KEY, last: 5 }, { ...KEY, last: 5 }, { ...KEY, after: "c2" }]);
  assert.deepEqual(await looped(follower), [1, 2, 3]);
});

for (const lost of ["store", "connection"]) {
  test(`the loss of the ${lost} during the search for the last messages is limited by the timeout`, async (t) => {
    const { gateway, store } = await connected(t, { cursor: "" }, ["no_provider", "no store"]);
    const refused = assert.rejects(store.follow("room", { last: 5, timeoutMs: 5000 }), { code: "no_provider" });
    await settled();
    await (lost === "store" ? gateway.push(batch([], { problem: "away" })) : gateway.cut());
    await Promise.all([refused, gateway.pass(5000)]);
  });
}

test("a store that fails in each search for the last messages does not extend the timeout", async (t) => {
  const { gateway, store } = await connected(t, { cursor: "" });
  const seen = await looped(store.follow("room", { last: 5, timeoutMs: 3000 }));
  for (const expected of [[], [], ["unavailable"]]) {
    await gateway.push(batch([], { problem: "away" }));
    await gateway.pass(2000);
    assert.deepEqual(seen, expected);
  }
});

test("a reply does not move a cursor past a gap that was not told yet", async (t) => {
  const { gateway } = await following(t, { after: "old", last: 5 });
  await gateway.cut();
  assert.deepEqual(await gateway.asked("follow"), Array(2).fill({ ...KEY, after: "old" }));
});

test("a connection that breaks before the reply causes one repetition", async (t) => {
  const { gateway, store } = await connected(t, null, { cursor: "c0" });
  const started = store.follow("room");
  await settled();
  await gateway.cut();
  await started;
  assert.deepEqual(await gateway.asked("follow"), [KEY, KEY]);
});

test("onGap is awaited at the gap's place, also if no message follows", async (t) => {
  const seen = [];
  const onGap = () => settled().then(() => seen.push(`gap at ${follower.cursor}`));
  const { gateway, follower } = await following(t, { onGap });
  await gateway.push(batch([1]));
  await gateway.push(batch([5], { gap: true, cursor: "c5" }));
  await gateway.push(batch([], { gap: true, cursor: "c8" }));
  await gateway.push(batch([], { gap: true, cursor: "c9" }));
  loop(follower, seen);
  await gateway.pass(500);
  assert.deepEqual(seen, [1, "gap at c1", 5, "gap at c8", "gap at c9"]);
});

for (const [code, onGap] of [["compacted", undefined], ["own", () => Promise.reject({ code: "own" })]]) {
  test(`a gap that ends the loop with the error ${code} frees the slot, and a new loop goes on`, async (t) => {
    const { gateway, follower } = await following(t, { onGap });
    await gateway.push(batch([1]));
    await gateway.push(batch([5], { gap: true }));
    assert.deepEqual(await looped(follower), [1, code]);
    assert.deepEqual(await gateway.asked("unfollow"), [KEY]);
    const seen = await looped(follower);
    await gateway.push(batch([6]));
    assert.deepEqual([seen, await gateway.asked("follow")], [[5, 6], [KEY, { ...KEY, after: "c5" }]]);
  });
}

for (const [count, bytes] of [[4096, 1], [16, 1 << 20]]) {
  test(`a follower pauses at ${count} messages of ${bytes} bytes, and goes on when they are read`, async (t) => {
    const { gateway, follower } = await following(t);
    const messages = Array.from({ length: count }, (_, at) => entry(at + 1, { data: new Uint8Array(bytes), encoding: 0 }));
    await gateway.push({ messages: messages.slice(0, -1) });
    assert.deepEqual(await gateway.asked("unfollow"), []);
    await gateway.push({ messages: messages.slice(-1) });
    await gateway.push(batch([count + 1]));
    await gateway.cut();
    assert.deepEqual(await gateway.asked("follow"), [KEY]);
    const seen = await looped(follower);
    await gateway.push(batch([count + 1]));
    assert.deepEqual(await gateway.asked("follow"), [KEY, { ...KEY, after: `c${count}` }]);
    assert.deepEqual([seen.slice(count), await gateway.asked("unfollow")], [[count + 1], [KEY]]);
  });
}

test("a payload that cannot be decoded is reported, and comes as bytes", async (t) => {
  const { gateway, follower } = await following(t);
  await gateway.push({ messages: [entry(1, { data: Uint8Array.of(0xc1) }), entry(2, { data: Uint8Array.of(55), encoding: 2 })] });
  assert.deepEqual(await looped(follower), [Uint8Array.of(0xc1), 7]);
  assert.deepEqual(gateway.errors.map(({ detail }) => detail), [{ topic: "room", sequence: 1 }]);
});

test("a follower names its problem, and outlasts a long outage", async (t) => {
  const { gateway, follower } = await following(t, {}, { cursor: "c0" }, null, ["no_provider", "no store"]);
  await gateway.push(batch([], { problem: "away" }));
  assert.equal(follower.problem, "away");
  await gateway.push(batch([]));
  assert.equal(follower.problem, "");
  await gateway.cut();
  await gateway.pass(30_000); // a slow read is not begun anew
  assert.match(follower.problem, /connection/);
  await gateway.pass(100_000);
  assert.equal(follower.problem, "no store");
  assert.ok((await gateway.asked("follow")).length < 100);
  gateway.answers = [{ cursor: "c0" }];
  await gateway.pass(2000);
  assert.equal(follower.problem, "");
  await gateway.push(batch([1]));
  assert.deepEqual(await looped(follower), [1]);
});

test("a full queue of the client's own requests does not end a follower", async (t) => {
  const gateway = new LogGateway(t);
  gateway.limits = { pending_calls: 1 };
  const client = await gateway.connect();
  const calls = Promise.allSettled(Array.from({ length: 6 }, () => client.call("silent", {}, { timeoutMs: 500 })));
  const started = client.store("chat").follow("room");
  await gateway.pass(5000);
  assert.deepEqual([(await calls).at(-1).reason.code, (await started).cursor], ["limit_reached", "c0"]);
});

for (const verb of ["follow", "history"]) {
  test(`${verb} is repeated after passing errors, but not before the gateway wants it`, async (t) => {
    const codes = ["no_provider", "provider_lost", "conflict", "unavailable", "overloaded", "draining", "deadline_exceeded"];
    const failures = [["limit_reached", "", { retry_after_s: 3 }], ...codes.map((code) => [code, ""])];
    const { gateway, store } = await connected(t, ...failures, batch([], { cursor: "c0" }));
    const result = store[verb]("room");
    await gateway.pass(2900);
    assert.equal((await gateway.asked(verb)).length, 1);
    await gateway.pass(10_000);
    assert.equal((await result).cursor, "c0");
  });

  test(`${verb} names the cause when its time is over`, async (t) => {
    for (const [later, message] of [[[], /no store; `majula store list/], [[null], /in time.*before that: no store/]]) {
      const { gateway, store } = await connected(t, ["no_provider", "no store"], ...later);
      await Promise.all([assert.rejects(store[verb]("room", { timeoutMs: 1000 }), { message }), gateway.pass(1000)]);
      assert.deepEqual(await gateway.asked("unfollow"), verb === "follow" ? [KEY] : []);
    }
  });

  test(`${verb} fails at once if it is refused, or the node is too old`, async (t) => {
    const { gateway, store } = await connected(t, ["not_found", "", { operation: `stores.${verb}` }]);
    await assert.rejects(store[verb]("room"), { code: "not_found", message: /too old for follow/ });
    for (const code of ["invalid_request", "permission_denied", "limit_reached"]) {
      gateway.answers = [[code, ""]];
      await assert.rejects(store[verb]("room"), { code });
    }
  });

  test(`${verb} ends with its signal or its client, in a request, in a pause and beforehand`, async (t) => {
    for (const answer of [null, ["no_provider", ""]]) {
      const { client, store } = await connected(t, answer);
      const effect = new AbortController();
      const aborted = () => assert.rejects(store[verb]("room", { signal: effect.signal }), { name: "AbortError" });
      const closed = () => assert.rejects(store[verb]("room"), { code: "connection_lost" });
      await Promise.all([aborted(), settled().then(() => effect.abort()).then(aborted)]);
      await Promise.all([closed(), settled().then(() => client.close()).then(closed)]);
    }
  });
}

test("invalid arguments are refused before anything is sent", async (t) => {
  const { gateway, store } = await connected(t);
  for (const given of [[""], [7], ...[{ last: -1 }, { last: 0.5 }, { after: 7 }, { onGap: 1 }].map((one) => ["room", one])]) {
    assert.deepEqual(await looped(store.follow(...given)), ["invalid_request"]);
  }
  for (const given of [[""], ["room", { limit: 0 }], ["room", { before: 7 }], ["room", { last: 1 }]]) {
    await assert.rejects(store.history(...given), { code: "invalid_request" });
  }
  assert.deepEqual(gateway.frames, []);
});

test("a refusal ends the loop for good, after the buffered messages", async (t) => {
  const code = "permission_denied";
  for (const withdrawal of [{}, { error: { code, message: "" } }]) {
    const { gateway, store, follower } = await following(t, { last: 0 }, { cursor: "c0" }, [code, ""]);
    await gateway.push(batch([1], { gap: true }));
    await gateway.push(batch([], withdrawal));
    await gateway.cut();
    assert.deepEqual([await looped(follower), await looped(follower)], [["compacted"], [1, code]]);
    assert.equal((await gateway.asked("follow")).length, withdrawal.error ? 1 : 2);
    assert.deepEqual(await looped(store.follow("room")), [code]);
  }
});

test("leaving the loop, close and the signal each end the follow at the gateway", async (t) => {
  const ways = [(follower) => follower[Symbol.asyncIterator]().return(), (follower) => follower.close(), (_, one) => one.abort()];
  for (const end of ways) {
    const effect = new AbortController();
    const { gateway, follower } = await following(t, { signal: effect.signal });
    const seen = await looped(follower);
    end(follower, effect);
    assert.deepEqual(await gateway.asked("unfollow"), [KEY]);
    await gateway.cut();
    assert.deepEqual([seen, await gateway.asked("follow")], [["end"], [KEY]]);
  }
});

test("a follow that nobody awaits may be ended before the reply, and does not hold up a drain", async (t) => {
  const { gateway, client, store } = await connected(t, null);
  const effect = new AbortController();
  store.follow("room", { signal: effect.signal });
  store.follow("room");
  effect.abort();
  assert.deepEqual(await gateway.asked("unfollow"), [KEY]);
  await client.drain();
});

test("running and paused followers end with their client, and throw the node's refusal", async (t) => {
  for (const ending of ["end", "permission_denied"]) {
    const { gateway, client, store, follower } = await following(t);
    const paused = await store.follow("room");
    await gateway.push(batch([1]));
    await gateway.push(batch([1], { gap: true }), 1);
    await looped(paused);
    gateway.refusalOf = () => [ending, ""];
    await (ending === "end" ? client.close() : gateway.cut());
    assert.deepEqual([await looped(follower), await looped(paused)], [[1, ending], [1, ending]]);
  }
});

test("history asks until it has its limit, a gap, or the beginning of the log", async (t) => {
  const page = (sequences, cursor, fields) => batch(sequences, { cursor, has_more: true, gap: false, ...fields });
  const pages = [page([7, 8], "c7"), page([], "c5"), page([3], "c3"), page([2], "c2", { gap: true })];
  const { gateway, store } = await connected(t, ...pages, page([1], "c1", { has_more: false }));
  const summary = ({ messages, cursor, hasMore, gap }) => [messages.map(({ payload }) => payload), cursor, hasMore, gap];
  assert.deepEqual(summary(await store.history("room", { limit: 3 })), [[3, 7, 8], "c3", true, false]);
  assert.deepEqual(summary(await store.history("room", { before: "c3" })), [[2], "c2", true, true]);
  assert.deepEqual(summary(await store.history("room", { before: "c2", limit: 1000 })), [[1], "c1", false, false]);
  const asked = (await gateway.asked("history")).map(({ before, limit }) => [before, limit]);
  assert.deepEqual(asked, [["", 3], ["c7", 1], ["c5", 1], ["c3", 50], ["c2", 256]]);
});
