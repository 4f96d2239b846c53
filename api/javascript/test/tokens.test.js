import assert from "node:assert/strict";
import { test } from "node:test";

import { ERROR, PUBLISH, REPLY, REQUEST } from "../src/frames.js";
import { Unauthorized } from "../src/index.js";
import { pack, unpack } from "../src/msgpack.js";
import { FakeGateway, settled } from "./fake_gateway.js";

const JWT = "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhbm4ifQ.c2VjcmV0";
const REFUSAL = ["unauthorized", "the token is not valid"];
const OUTAGES = {
  "throws": () => { throw new TypeError("Failed to fetch"); },
  "hangs": () => new Promise(() => {}),
  "returns a page": () => "<h1>Internal Server Error</h1>",
  "returns a word": () => "Unauthorized",
  "returns a host name": () => "login.example.org",
  "returns an empty text": () => "",
  "returns an object": () => ({ detail: "away" }),
};

/** A client whose function calls `service.answer`, at a gateway where each token lasts `lifeS`. */
async function connected(t, lifeS, first) {
  const gateway = new FakeGateway(t);
  const service = { askedAt: [], answer: () => first ?? `mjl_${service.askedAt.length}` };
  const renewals = [];
  let renewedAt = Date.now();
  gateway.onFrame = ([type, number], body) => {
    if (type !== REQUEST) return;
    const { token } = unpack(body);
    const refusal = token && gateway.refusalOf(token);
    if (refusal) return gateway.socket.deliver([ERROR, number, ...refusal]);
    if (token) {
      renewals.push(token);
      renewedAt = Date.now();
    }
    const leftS = lifeS && Math.max(0, lifeS - (Date.now() - renewedAt) / 1000);
    gateway.socket.deliver([REPLY, number], pack({ expires_in_s: leftS }));
  };
  const token = () => {
    service.askedAt.push(Date.now());
    return service.answer();
  };
  const client = await gateway.connect({ token });
  await settled();
  return { gateway, service, renewals, client };
}

const gapsOf = (times) => times.slice(1).map((at, index) => at - times[index]);

test("a JWT is a token, but no part of an address, and no error shows it", async (t) => {
  const gateway = new FakeGateway(t);
  await gateway.connect({ token: `${JWT}\n` });
  assert.equal(gateway.socket.token, JWT);
  for (const options of [{ address: `ws://127.0.0.1/${JWT}` }, { token: `"${JWT}"` }, { token: JWT.padEnd(4097, "a") }]) {
    await assert.rejects(gateway.connect(options), ({ code, message }) => Boolean(code) && !message.includes("eyJ"));
  }
});

test("each token is renewed at a random point from half to two thirds of its life", async (t) => {
  const { gateway, service, renewals } = await connected(t, 120);
  await gateway.pass(1_600_000, 1000);
  const gaps = gapsOf(service.askedAt);
  assert.ok(renewals.length >= 20 && new Set(gaps).size > 3 && gaps.every((ms) => ms >= 60_000 && ms <= 80_000), `${gaps}`);
  assert.deepEqual([gateway.sockets.length, gateway.errors], [1, []]);
});

for (const [lifeS, count] of [[null, 0], [365 * 86_400, 0], [0.001, 10]]) {
  test(`a life of ${lifeS} s causes ${count} renewals in ten seconds`, async (t) => {
    const { gateway, renewals } = await connected(t, lifeS);
    await gateway.pass(10_000);
    assert.equal(renewals.length, count);
  });
}

test("the time of a sleep counts", async (t) => {
  const { gateway, renewals } = await connected(t, 3600);
  gateway.sleep(t, 3_000_000);
  await gateway.pass(5000);
  assert.deepEqual(renewals, ["mjl_2"]);
});

for (const [fault, answer] of Object.entries({ ...OUTAGES, "returns a wrong token": () => "mjl_wrong" })) {
  test(`while the function ${fault}, the renewal is repeated beyond the expiry, with one report for each outage`, async (t) => {
    const { gateway, service, renewals } = await connected(t, 60);
    gateway.refusalOf = (token) => token === "mjl_wrong" && REFUSAL;
    for (const token of [JWT, "mjl_next"]) {
      service.answer = answer;
      await gateway.pass(90_000, 500);
      service.answer = () => token;
      await gateway.pass(15_000, 500);
    }
    assert.deepEqual([renewals, gateway.errors.length, gateway.sockets.length], [[JWT, "mjl_next"], 2, 1]);
    assert.ok(gapsOf(service.askedAt).every((ms) => ms >= 1000));
  });
}

test("the same token is neither sent nor reported, and the function is asked again", async (t) => {
  const { gateway, service, renewals } = await connected(t, 60);
  service.answer = () => "mjl_1";
  await gateway.pass(60_000, 500);
  assert.deepEqual([renewals, gateway.errors, service.askedAt.length > 3], [[], [], true]);
});

test("a token that comes after its connection is not used, and a closed client asks for none", async (t) => {
  const { gateway, service, renewals, client } = await connected(t, 12);
  const late = Promise.withResolvers();
  service.answer = () => late.promise;
  await gateway.pass(8000);
  service.answer = () => "mjl_next";
  gateway.socket.close();
  await gateway.pass(100);
  late.resolve("mjl_late");
  await settled();
  await client.close();
  await gateway.pass(60_000, 500);
  assert.deepEqual([renewals, gateway.errors, service.askedAt.length], [[], [], 3]);
});

test("a gateway that cannot renew is asked once, and gets the next token with the next connection", async (t) => {
  const gateway = new FakeGateway(t);
  gateway.onFrame = ([, number]) => gateway.socket.deliver([ERROR, number, "not_found", "there is no such operation"]);
  const tokens = ["mjl_1", "mjl_2"];
  const client = await gateway.connect({ token: () => tokens.shift() });
  await gateway.pass(100_000, 1000);
  assert.equal(gateway.frames.length, 1);
  gateway.socket.close();
  await gateway.pass(100);
  assert.deepEqual([client.state.name, gateway.socket.token, gateway.errors], ["connected", "mjl_2", []]);
});

for (const [fault, answer] of Object.entries(OUTAGES)) {
  test(`while the function ${fault}, the client reconnects with its last token, and outlives that token`, async (t) => {
    const { gateway, service, client } = await connected(t, 60);
    await gateway.pass(40_000, 1000);
    service.answer = answer;
    gateway.socket.close();
    await gateway.pass(11_000, 500);
    assert.deepEqual([client.state.name, gateway.socket.token], ["connected", "mjl_2"]);
    gateway.refusalOf = (token) => token !== JWT && REFUSAL;
    gateway.socket.close();
    await gateway.pass(600_000, 5000);
    assert.equal(gateway.sockets.length, 3);
    service.answer = () => JWT;
    await gateway.pass(20_000, 1000);
    assert.equal(client.state.name, "connected");
  });
}

test("an outage between two refused tokens does not count as a time of refusals", async (t) => {
  const { gateway, service, client } = await connected(t, null);
  gateway.refusalOf = () => REFUSAL;
  gateway.socket.close();
  for (const answer of [() => JWT, OUTAGES.throws, () => JWT]) {
    service.answer = answer;
    await gateway.pass(8000);
  }
  assert.notEqual(client.state.name, "closed");
});

test("a function that throws Unauthorized closes the client, which does not use its last token", async (t) => {
  const { gateway, service, client } = await connected(t, null);
  service.answer = () => Promise.reject(new Unauthorized("logged out"));
  gateway.socket.close();
  await gateway.pass(12_000);
  assert.deepEqual([client.state.name, client.state.reason, gateway.sockets.length], ["closed", "logged out", 1]);
});

test("a gateway that asks for no token takes any word of the function, also again", async (t) => {
  for (const word of ["", "none"]) {
    const gateway = new FakeGateway(t);
    const client = await gateway.connect({ token: () => word });
    gateway.socket.close();
    await gateway.pass(100);
    assert.deepEqual([client.state.name, gateway.sockets.length, gateway.errors], ["connected", 2, []]);
  }
});

test("the limit of a user's connections fails a first connect, and only delays a later one", async (t) => {
  const { gateway, client } = await connected(t, null);
  gateway.refusalOf = () => ["limit_reached", "too many", { limit: "user_connections" }];
  await assert.rejects(gateway.connect(), { code: "limit_reached" });
  gateway.socket.close();
  await gateway.pass(60_000, 1000);
  gateway.refusalOf = () => undefined;
  await gateway.pass(1000);
  assert.equal(client.state.name, "connected");
});

test("an outage after a logout does not bring the last token back", async (t) => {
  const { gateway, service } = await connected(t, 60);
  service.answer = () => Promise.reject(new Unauthorized("logged out"));
  await gateway.pass(41_000, 1000);
  service.answer = OUTAGES.throws;
  gateway.socket.close();
  await gateway.pass(2000);
  assert.equal(gateway.sockets.length, 1);
});

test("a connection that began without a token asks for no renewal", async (t) => {
  const gateway = new FakeGateway(t);
  await gateway.connect({ token: () => "" });
  await gateway.pass(1000);
  assert.deepEqual(gateway.frames, []);
});

test("the refusal of the last token does not begin the time of refusals", async (t) => {
  const { gateway, service, client } = await connected(t, null);
  const answers = [OUTAGES.throws, () => new Promise((resolve) => setTimeout(resolve, 8000, JWT))];
  service.answer = () => answers.shift()?.() ?? JWT;
  gateway.refusalOf = () => REFUSAL;
  gateway.socket.close();
  await gateway.pass(15_000);
  assert.notEqual(client.state.name, "closed");
});

test("a declared secret in base64 is sent as a valid subprotocol, also that of a function", async (t) => {
  const secret = "Zt7LmPw2Rb8/YcNf4kV3xq5Jd0Ga+Hq3Vd8Kx5Tn2Wm=";
  const gateway = new FakeGateway(t);
  const client = await gateway.connect({ token: () => `${secret}\n` });
  assert.deepEqual([client.state.name, gateway.socket.token], ["connected", encodeURIComponent(secret)]);
});

test("a signed client outlasts outages and refused tokens, and closes at the renewal after a logout", async (t) => {
  const { gateway, service, client } = await connected(t, 60, JWT);
  gateway.refusalOf = () => REFUSAL;
  for (const answer of [...Object.values(OUTAGES), () => `${JWT}x`]) {
    service.answer = answer;
    await gateway.pass(41_000, 1000);
  }
  assert.equal(client.state.name, "connected");
  const failed = assert.rejects(client.call("f"), { code: "connection_lost", detail: { cause: "unauthorized" } });
  const logout = new Unauthorized("logged out");
  service.answer = () => Promise.reject(logout);
  await gateway.pass(5000);
  assert.deepEqual([client.state.name, client.state.code, gateway.sockets.length], ["closed", "unauthorized", 1]);
  assert.equal(await client.closed, logout);
  await failed;
});

test("a signed client that learns of a logout at a reconnection asks no more, and sends nothing", async (t) => {
  const { gateway, service, client } = await connected(t, 60, JWT);
  const answers = [() => Promise.reject(new Unauthorized("logged out"))];
  service.answer = () => answers.shift()?.() ?? JWT;
  gateway.socket.close();
  await settled();
  await client.publish("queued", 1);
  await gateway.pass(1000);
  assert.deepEqual([client.state.code, client.state.dropped, gateway.framesOf(PUBLISH)], ["unauthorized", 1, []]);
});

test("a signed client takes the code of an error for an outage, not for a declared secret", async (t) => {
  const { gateway, service, client } = await connected(t, 60, JWT);
  service.answer = () => "service_temporarily_unavailable";
  gateway.socket.close();
  await gateway.pass(1000);
  assert.deepEqual([client.state.name, gateway.sockets.length, gateway.socket.token], ["connected", 2, JWT]);
});

for (const lifeS of [3600, null]) {
  test(`renew replaces a token with a life of ${lifeS} s at once, and calls that wait together share one token`, async (t) => {
    const { renewals, client } = await connected(t, lifeS);
    await Promise.all([client.renew(), client.renew()]);
    await client.renew();
    assert.deepEqual(renewals, ["mjl_2", "mjl_3"]);
  });
}

test("renew waits for a renewal of the timer, and then fetches its own token", async (t) => {
  const { gateway, service, renewals, client } = await connected(t, 12);
  const stale = Promise.withResolvers();
  service.answer = () => stale.promise;
  await gateway.pass(8000);
  service.answer = () => "mjl_new";
  const renewed = client.renew().then(() => [...renewals]);
  await settled();
  stale.resolve("mjl_stale");
  assert.deepEqual(await renewed, ["mjl_stale", "mjl_new"]);
});

test("the timer follows the shorter token of renew", async (t) => {
  const { gateway, service, client } = await connected(t, null);
  gateway.onFrame = ([, number]) => gateway.socket.deliver([REPLY, number], pack({ expires_in_s: 12 }));
  await client.renew();
  await gateway.pass(8000);
  assert.equal(service.askedAt.length, 3);
});

test("renew outlasts its connection, and takes a later token than the reconnection", async (t) => {
  const { gateway, service, renewals, client } = await connected(t, 3600);
  service.answer = OUTAGES.hangs;
  const renewed = client.renew();
  await settled();
  service.answer = () => `mjl_${service.askedAt.length}`;
  gateway.socket.close();
  await gateway.pass(100);
  await renewed;
  assert.deepEqual([gateway.socket.token, renewals, gateway.errors], ["mjl_3", ["mjl_4"], []]);
});

test("without a connection, renew ends by its timeout, its signal or the next connection", async (t) => {
  const { gateway, renewals, client } = await connected(t, 3600);
  gateway.isDown = true;
  gateway.socket.close();
  await settled();
  const late = assert.rejects(client.renew(), { code: "deadline_exceeded" });
  const ending = new AbortController();
  const aborted = assert.rejects(client.renew({ signal: ending.signal }), { name: "AbortError" });
  ending.abort();
  await gateway.pass(30_000, 500);
  await Promise.all([late, aborted]);
  gateway.isDown = false;
  await gateway.pass(2000);
  assert.deepEqual([client.state.name, renewals], ["connected", []]);
  gateway.socket.close();
  await settled();
  await Promise.all([client.renew(), gateway.pass(2000)]);
  assert.equal(renewals.length, 1);
});

test("a failure of renew goes to its caller, and starts no retries", async (t) => {
  const { gateway, service, renewals, client } = await connected(t, 3600);
  gateway.refusalOf = () => REFUSAL;
  await assert.rejects(client.renew(), { code: "unauthorized" });
  service.answer = OUTAGES.throws;
  await assert.rejects(client.renew(), { code: "unavailable", message: /Failed to fetch/ });
  service.answer = () => "mjl_1";
  await client.renew();
  await gateway.pass(600_000, 5000);
  assert.deepEqual([renewals, gateway.errors, service.askedAt.length, client.state.name], [[], [], 4, "connected"]);
});

test("renew repeats its token while the gateway limits renewals, and names a gateway that cannot renew", async (t) => {
  const { gateway, renewals, client } = await connected(t, 3600);
  const refusals = [["overloaded", "too often"]];
  gateway.refusalOf = () => refusals.pop();
  await Promise.all([client.renew(), gateway.pass(1000)]);
  assert.deepEqual(renewals, ["mjl_2"]);
  refusals.push(["not_found", "there is no such operation"]);
  await assert.rejects(client.renew(), { code: "not_found", message: /too old/ });
});

test("renew rejects with the logout that closes the client, and afterwards with ConnectionLost", async (t) => {
  const { service, client } = await connected(t, 3600, JWT);
  const logout = new Unauthorized("logged out");
  service.answer = () => Promise.reject(logout);
  await assert.rejects(client.renew(), logout);
  await assert.rejects(client.renew(), { code: "connection_lost" });
});

test("renew sends no token on a connection that has none, or a fixed one", async (t) => {
  const gateway = new FakeGateway(t);
  const answers = ["", "mjl_later"];
  for (const token of [undefined, "mjl_fixed", () => answers.shift()]) {
    const client = await gateway.connect({ token });
    await assert.rejects(client.renew(), { code: "invalid_request" });
  }
  assert.deepEqual(gateway.frames, []);
});
