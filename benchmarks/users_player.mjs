// The users of users.py: `node users_player.mjs ADDRESS SECRET_FILE COUNT`. Each is a client with its own signed token and topic.
//
// It prints a line whenever all are connected and subscribed, and whenever each has received one more message.
import { readFileSync } from "node:fs";

import { connect } from "../api/javascript/src/index.js";
import { sign } from "./signed_token.mjs";

const [address, secret, count] = [process.argv[2], readFileSync(process.argv[3]), Number(process.argv[4])];
const connected = new Set();
let hasBegun = false;
let received = 0;

async function join(user) {
  function onState({ name }) {
    if (name === "connected") connected.add(user);
    else connected.delete(user);
    if (hasBegun && connected.size === count) console.log("back");
  }
  const client = await connect(address, { token: () => sign(user, secret), onState, timeoutMs: 120_000 });
  await client.subscribe(`user.${user}.>`, ({ payload }) => {
    if (payload === user && ++received % count === 0) console.log("received");
  });
}

await Promise.all(Array.from({ length: count }, (_, number) => join(`u${number}`)));
hasBegun = true;
console.log("subscribed");
