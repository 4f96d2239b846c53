// One side of a case of javascript.py: `node javascript_player.mjs TASK`, TASK being JSON.
//
// It prints `ready` when the other side or the measurement may begin. A publisher and a caller then print what they have counted.
// Every player waits for its parent to end it; one that fails ends by the exception.
import { randomBytes } from "node:crypto";
import { openSync, readSync, writeSync } from "node:fs";
import { createRequire } from "node:module";
import { setImmediate, setTimeout } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";

import { connect } from "../api/javascript/src/index.js";

const STUCK_MS = 15_000; // a window that stays full for so long has lost something
const CALL_MS = 10_000;
const READING = { sensor: "hall-7/temperature", at: 1767225600123, value: 21.5, unit: "C", ok: true, tags: ["indoor", "north"] };

const task = JSON.parse(process.argv[2]);
const { topics, batch, window, hasObjects } = task;
const phaseMs = task.seconds * 1000; // the warm-up is as long, because V8 optimises only code that has run for a while
const payload = hasObjects ? READING : new Uint8Array(randomBytes(task.sizeBytes));

// Node.js cannot map a file, so the subscriber's count is shared through the page cache: one write for each batch.
const counterFile = openSync(task.counter, "r+");
const counter = new Float64Array(1);

async function majula() {
  const client = await connect(task.address);
  return {
    async publishBatch() {
      for (let index = 0; index < batch; index++) await client.publish(topics[index % topics.length], payload);
    },
    subscribe: (topic, receive) => client.subscribe(topic, (message) => receive(message.payload)),
    serve: () => client.register(topics[0], (args) => args),
    call: () => client.call(topics[0], payload, { timeoutMs: CALL_MS }),
    payloadOf: (result) => result,
  };
}

/** With all that its README recommends for speed: callbacks, and `noAsyncTraces`. */
async function nats() {
  const { wsconnect } = createRequire(new URL("../api/javascript/", import.meta.url))("@nats-io/nats-core");
  const client = await wsconnect({ servers: task.address, noAsyncTraces: true });
  const subscribe = (topic, handle, queue) => {
    const callback = (error, message) => {
      if (error) throw error;
      handle(message);
    };
    client.subscribe(topic, { callback, queue });
    return client.flush();
  };
  return {
    publishBatch() {
      for (let index = 0; index < batch; index++) {
        client.publish(topics[index % topics.length], hasObjects ? JSON.stringify(payload) : payload);
      }
    },
    subscribe: (topic, receive) => subscribe(topic, (message) => receive(hasObjects ? message.json() : message.data)),
    serve: () => subscribe(topics[0], (message) => message.respond(message.data), "echo"),
    call: () => client.request(topics[0], payload, { timeout: CALL_MS }),
    payloadOf: (result) => result.data,
  };
}

/** A wrong message is not counted, so the publisher finds it missing. */
async function subscribe(client) {
  let count = 0;
  const receive = (received) => {
    if (hasObjects ? received.value !== payload.value : received.length !== payload.length) return;
    counter[0] = ++count;
    if (count % batch === 0) writeSync(counterFile, counter, 0, counter.byteLength, 0);
  };
  for (const topic of topics) await client.subscribe(topic, receive);
  console.log("ready");
}

async function publish(client) {
  let sent = 0;
  const untilAtMostAhead = async (messages) => {
    const giveUpAt = performance.now() + STUCK_MS;
    for (;;) {
      readSync(counterFile, counter, 0, counter.byteLength, 0);
      if (sent - counter[0] <= messages) return;
      if (performance.now() > giveUpAt) throw new Error(`lost: the subscriber counted ${counter[0]} of ${sent}`);
      await setTimeout(1);
    }
  };
  const publishFor = async (ms) => {
    const sentBefore = sent;
    const beganAt = performance.now();
    while (performance.now() - beganAt < ms) {
      await client.publishBatch();
      sent += batch;
      await setImmediate();
      await untilAtMostAhead(window);
    }
    await untilAtMostAhead(0);
    if (counter[0] !== sent) throw new Error(`${counter[0]} deliveries of ${sent}`);
    return { count: sent - sentBefore, wall_s: (performance.now() - beganAt) / 1000 };
  };
  await publishFor(phaseMs);
  console.log("ready");
  console.log(JSON.stringify(await publishFor(phaseMs)));
}

async function serve(client) {
  await client.serve();
  console.log("ready");
}

async function call(client) {
  const callFor = async (ms, inFlight) => {
    const times = [];
    const beganAt = performance.now();
    const caller = async () => {
      for (let at = performance.now(); at - beganAt < ms; ) {
        const result = await client.call();
        if (client.payloadOf(result).length !== payload.length) throw new Error("the echo has a wrong size");
        const now = performance.now();
        times.push(now - at);
        at = now;
      }
    };
    await Promise.all(Array.from({ length: inFlight }, caller));
    const wall_s = (performance.now() - beganAt) / 1000;
    const ordered = Float64Array.from(times).sort();
    const quantileUs = (share) => 1000 * ordered[Math.floor(ordered.length * share)];
    return { count: times.length, wall_s, p50_us: quantileUs(0.5), p99_us: quantileUs(0.99) };
  };
  if (!isDeepStrictEqual(client.payloadOf(await client.call()), payload)) throw new Error("the echo differs from what was sent");
  await callFor(phaseMs, task.inFlight);
  await callFor(phaseMs / 4, 1);
  console.log("ready");
  console.log(JSON.stringify(await callFor(phaseMs, task.inFlight)));
  console.log(JSON.stringify(await callFor(phaseMs, 1)));
}

// Node.js writes the file of `--cpu-prof` only at an orderly exit.
process.on("SIGTERM", () => process.exit());
process.on("uncaughtException", (error) => {
  console.error(String(error)); // the parent shows the last line, which would be the version of Node.js
  process.exit(1);
});
await { subscribe, publish, serve, call }[task.role](await { majula, nats }[task.system]());
