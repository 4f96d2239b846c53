// The JavaScript clients of a crowd, each with its own signed token: `node player.mjs ADDRESS SECRET_FILE CLIENTS`.
//
// For each line on its standard input, it prints the `Count` (counts.py) of each client. They connect after the first line.
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setImmediate } from "node:timers/promises";

import { connect } from "../../api/javascript/src/index.js";
import { sign } from "../signed_token.mjs";

// Real clients do not share an event loop. If all began in one turn of this one, they would miss the deadline of their handshake.
const JOINS_PER_TURN = 100;

const [address, secret, clients] = [process.argv[2], readFileSync(process.argv[3]), Number(process.argv[4])];
const counts = Array.from({
  length: clients }, () => ({ subscribedAt: 0, receivedAt: 0, first: null, received: 0, dropped: 0, cutOff: 0,
}));

function monotonicS() {
  const [seconds, nanoseconds] = process.hrtime();
  return seconds + nanoseconds / 1e9;
}

async function join(count, number) {
  const user = `u${number}`;
  let hasSubscribed = false;

  function onState({ name, dropped }) {
    if (name === "slow") {
      count.dropped += dropped;
    } else if (name === "connected") {
      if (hasSubscribed) count.subscribedAt = monotonicS();
    } else if (count.subscribedAt) {
      count.subscribedAt = 0;
      count.cutOff += 1;
    }
  }

  function receive({ payload }) {
    count.first ??= Number(payload.mark.slice(1)) - count.dropped;
    count.received += 1;
    count.receivedAt = monotonicS();
  }

  const client = await connect(address, { token: () => sign(user, secret), onState, timeoutMs: Infinity });
  await Promise.all([client.subscribe(`user.${user}.news`, receive), client.subscribe("prices.>", receive)]);
  hasSubscribed = true;
  count.subscribedAt = monotonicS();
}

async function joinAll() {
  for (const [number, count] of counts.entries()) {
    if (number % JOINS_PER_TURN === 0) await setImmediate();
    join(count, number).catch((error) => console.error(`u${number} stays out: ${error}`));
  }
}

const requests = createInterface({ input: process.stdin });
requests.on("line", () => console.log(JSON.stringify(counts.map(Object.values))));
requests.once("line", joinAll);
