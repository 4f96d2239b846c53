// Checked by `npm run types`, and never run. The compiler fails if it accepts a line below `@ts-expect-error`.
import * as declared from "majula";
import * as implemented from "../src/index.js";

implemented satisfies typeof declared;
declared satisfies Record<keyof typeof implemented, unknown>;

const client = await declared.connect(["ws://127.0.0.1:18080", new URL("ws://127.0.0.1:18081")], { token: async () => "" });

(await client.ask("nodes.list")).nodes[0].hops satisfies number;
(await client.ask("nodes.list", {}, { node: "far" })) satisfies declared.Answer<"nodes.list">;
(await client.ask("tokens.create", { scopes: ["*:*"] as const })).secret satisfies string;
(await client.ask("raft.backup", { group: "settings" })).part satisfies Uint8Array;
(await client.ask("clients.disconnect", { client: "lamp" })) satisfies undefined;

// @ts-expect-error: there is no such operation
client.ask("nodes.lists");
// @ts-expect-error: it does not travel as a request
client.ask("sessions.open", {});
// @ts-expect-error: the request is missing
client.ask("tokens.create");
// @ts-expect-error: `scopes` is missing
client.ask("tokens.create", { note: "lamp" });
// @ts-expect-error: `expires_in_s` is a number
client.ask("tokens.create", { scopes: [], expires_in_s: "1h" });
// @ts-expect-error: `node` is an option
client.ask("nodes.list", { node: "far" });
// @ts-expect-error: it has no parameters
client.ask("node.info", { all: true });
// @ts-expect-error: the answer has no such field
(await client.ask("nodes.list")).machines;
// @ts-expect-error: this answer omits its defaults
(await client.ask("raft.delete", { group: "settings", key: "a" })).more satisfies boolean | null;

(await client.renew({ timeoutMs: 1_000 })) satisfies void;

// @ts-expect-error: the option is `timeoutMs`
client.call("quote", {}, { timeout: 1_000 });
// @ts-expect-error: headers are texts
client.publish("a", 1, { headers: { attempt: 1 } });
// @ts-expect-error: a token is a text
declared.connect("ws://127.0.0.1:18080", { token: () => 1 });
// @ts-expect-error: the result has the named type
(await client.call<{ cents: number }>("quote")).euros;

declare const Mail: declared.StandardSchema<{ address: string }>;
const mail = await client.createStore("mail", { ackMs: 10_000 });
mail.consume("workers", ({ payload }) => payload.address satisfies string, { type: Mail });
// @ts-expect-error: the payload has the type of the schema
mail.consume("workers", ({ payload }) => payload.subject, { type: Mail });
// @ts-expect-error: the payload has the type that the function returns
mail.consume("workers", ({ payload }) => payload.length, { type: async (payload: unknown) => Number(payload) });
// @ts-expect-error: the delay has a name, which says its unit
new declared.RetryLater(30);

const chat = client.store<{ text: string }>("chat");
for await (const { payload } of chat.follow("room.7", { last: 50, after: null })) payload.text satisfies string;
(await chat.follow("room.7")).cursor satisfies string;
// @ts-expect-error: the payload has the type of the store
(await chat.history("room.7")).messages[0].payload.subject;
// @ts-expect-error: a cursor is no sequence number
chat.follow("room.7", { after: 7 });
