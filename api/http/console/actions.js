// What the buttons do. An action has a label and an operation, and these options; most are functions of the button's row:
//   asked, rare    the fields of its form, and those that are folded away: name -> [label, note, options]. A field with the name of
//                  a parameter has its kind and default; options: kind, required, usual (the placeholder), isMachine
//   given          parameters that are not asked for; the first names the subject;  start: what the form begins with
//   values         the parameters that are made of the fields;  check: throws if the answer does not fit them
//   when, confirm  whether the row has this action; the question before what cannot be undone;  instead: replaces the form
//   result, notices   show the answer, and what is left to do;  verify: tries what was applied, and resolves to a further notice
//   ask            replaces the one request, for an operation that takes several
import { html } from "./vendor/htm-preact.js";
import { ask, failure } from "./api.js";
import { ANY, BOOLEAN, EXACT_TEXT, HOST, LINES, LIST, MACHINE, NAME, NUMBER, PORT, SITES, TEXT, pairs, rows } from "./fields.js";
import { changedSetting } from "./settings.js";
import { Copy, facts, isEmpty, number as count, shown } from "./values.js";

const LOOPBACK = "127.0.0.1";

const action = (label, name, options) => ({ label, operation: name, ...options });
const pick = (name) => (row) => ({ [name]: row[name] });
const machine = (note, options) => ["Machine", note, { kind: MACHINE, isMachine: true, ...options }];
const port = (label, note) => [label, note, { kind: PORT, required: true }];
const host = (label, note) => [label, note, { kind: HOST, usual: LOOPBACK }];
const hostAndPort = (address) => /^(.*):(\d+)$/.exec(address)?.slice(1) ?? [address];
const SERVICE_HOST = host("Host of the service", "As that machine sees it.");

export const setLogLevel = action("Set log level", "log.level", {
  start: () => ({ role: "*" }),
  asked: { role: ["Role", "`*` is every role."], level: ["Level"] },
  rare: { for_s: ["For", "Then the former level returns.", { usual: "until changed" }] },
});

export const probes = [["Ping", "mesh.ping"], ["Trace", "mesh.trace"], ["Why", "mesh.why"]]
  .map(([label, name]) => action(label, name, { given: ({ node }) => ({ target: node }), when: (row) => !row.is_self }));

export const endLink = action("End link", "links.disconnect", {
  given: pick("peer"), when: (link) => link.isUp, confirm: ({ peer }) => `End the link to ${peer}? Calls under way over it fail.`,
});

export const disconnect = action("Disconnect", "clients.disconnect", {
  given: pick("client"), confirm: ({ client }) => `End the session of ${client}?`,
});

// --- messages and calls

export const publish = action("Publish", "topics.publish", {
  summary: "Send a message to the subscribers of a topic.",
  asked: { topic: ["Topic"], message: ["Message", "Text or a number.", { kind: ANY }] },
  rare: {
    named: ["Named values", "Instead of the message.", { kind: pairs(ANY) }],
    retain: ["Keep it as the topic's last value"],
    headers: ["Headers"],
  },
  values: ({ named, ...entered }) => {
    if (isEmpty(named)) return entered;
    if ("message" in entered) throw failure("invalid_request", "Give either a message or named values");
    return { ...entered, message: named };
  },
});

const PARAMETER_KINDS = [
  [/^(str|string)$/, EXACT_TEXT], [/^(int|integer|float|number)$/, NUMBER], [/^(bool|boolean)$/, BOOLEAN],
  [/^list\[str\]$/, LINES], [/^(list|array)\b/, LIST], [/^(dict|object)\b/, pairs(ANY)], [/^/, ANY],
];
const parameter = ({ name, type = "", note }) => [
  name, [name, note, { kind: PARAMETER_KINDS.find(([types]) => types.test(type))[1], schema: {}, required: false }],
];

export const call = action("Call", "rpc.call", {
  given: ({ name, provider, node }) => ({ function: name, provider, node }),
  asked: ({ takes, parameters }) => (takes ? Object.fromEntries(parameters.map(parameter)) : { named: ["Arguments", "", { kind: pairs(ANY) }] }),
  rare: ({ takes }) => !takes && { single: ["Single value", "Instead of named arguments.", { kind: ANY }] },
  values: (entered, { takes }) => {
    if (takes) return { arguments: entered };
    if (!isEmpty(entered.named) && "single" in entered) throw failure("invalid_request", "Give either arguments or a single value");
    return { arguments: isEmpty(entered.named) ? entered.single : entered.named };
  },
  result: ({ result }) => html`<pre class="scroll" tabindex="0">${JSON.stringify(result, null, 2)}</pre>`,
});

// --- tunnels

const TUNNEL = {
  node: machine("It must expose the service: `majula expose PORT`.", { required: true }),
  port: port("Port of the service"),
  listenPort: port("Port to open", "Programs connect to it."),
};
const TUNNEL_HOSTS = { host: SERVICE_HOST, listenHost: host("Address to open", "Whoever reaches it reaches the service.") };
const ends = (entered) => ({
  listen: `${entered.listenHost ?? LOOPBACK}:${entered.listenPort}`, target: `${entered.host ?? LOOPBACK}:${entered.port}`,
});

// A tunnel is a rule of the configuration, and changes with it.
async function changedRule(entered, { name }, node) {
  const { revision, document } = await ask("config.show", { node, defaults: false });
  if (!document.tunnel?.rules?.some((rule) => rule.name === name)) {
    throw failure("not_found", `the configuration has no rule named ${name}; remove the tunnel and add another`);
  }
  return { revision, change: { tunnel: { rules: { [name]: { ...ends(entered), node: entered.machine, at: entered.at } } } } };
}

// The node accepts a tunnel to any port of any machine.
async function tried(name, node) {
  const { error } = await ask("tunnels.check", { name, node });
  return error && `The tunnel does not work yet: ${error}`;
}

export const addTunnel = action("Add tunnel", "tunnels.add", {
  summary: "Let a port of this machine reach a service on another one.",
  asked: { machine: TUNNEL.node, port: TUNNEL.port, listenPort: TUNNEL.listenPort },
  rare: {
    ...TUNNEL_HOSTS,
    name: ["Name"],
    protocol: ["Protocol"],
    at: ["Open the port on another machine", "For a service on this one.", { kind: MACHINE, isMachine: true }],
    proxy_protocol: ["Tell the service each program's address", "By PROXY protocol version 2, which it must expect."],
  },
  values: (entered) => ({
    ...entered, ...ends(entered), target: [entered.machine, entered.host, entered.port].filter(Boolean).join(":"), check: false,
  }),
  verify: ({ items }, { node }) => tried(items.find((item) => item.new?.listen).new.name, node),
});

export const tunnelActions = [
  action("Check", "tunnels.check", {
    given: pick("name"), notices: ({ error }) => [error], result: ({ error }) => html`<p>${!error && "The service can be reached."}</p>`,
  }),
  action("Change", "config.change", {
    summary: "Change where the tunnel begins and ends.",
    given: pick("name"),
    asked: ({ at }) => ({
      ...(at ? { at: machine("It opens the port.", { required: true }) } : { machine: TUNNEL.node }),
      port: TUNNEL.port,
      listenPort: TUNNEL.listenPort,
    }),
    rare: TUNNEL_HOSTS,
    start: ({ node, at, listen, target }) => {
      const [[listenHost, listenPort], [serviceHost, servicePort]] = [listen, target].map(hostAndPort);
      return { machine: node, at, listenHost, listenPort, host: serviceHost, port: servicePort };
    },
    values: changedRule,
    verify: (answer, { name, node }) => tried(name, node),
  }),
  action("Remove", "tunnels.remove", { given: pick("name"), confirm: ({ name }) => `Remove the tunnel ${name}?` }),
];

// --- proxies

const PROXY_OPTIONS = {
  host: SERVICE_HOST,
  isSecure: ["The service speaks HTTPS", "", { schema: { type: "boolean", default: false } }],
  path: ["Path", "Only this path and those below it are served."],
  strip: ["Remove the path before the service gets a request"],
  user: ["User", "The name that visitors give with the password. Empty both to remove a password."],
  networks: ["Allowed networks", "Such as 10.0.0.0/8. If empty, all."],
  others: ["Further services", "They share the requests.", {
    kind: rows({ node: ["Machine", MACHINE], url: ["URL", NAME], weight: ["Weight", NUMBER] }),
  }],
  weight: ["Weight of the first service", "", { kind: NUMBER, usual: "1" }],
  strategy: ["Choice of a service", "`client` keeps each visitor at one service."],
  timeout_s: ["Cut silent requests after"],
  check: ["Path to check", "If empty, a service only has to accept connections."],
  check_interval_s: ["Check every"],
  check_timeout_s: ["A check fails after"],
  check_failures: ["Failed checks that take a service out"],
  verify: ["Verify the certificate of HTTPS services"],
  tls_name: ["Name in that certificate"],
  grpc: ["The services speak gRPC"],
  rewrite_host: ["Give the service its own address as Host", "Set a password unless it has a login of its own."],
};

function proxyOf({ machine: node, host: service = LOOPBACK, port: number, isSecure, weight, others = [], ...entered }) {
  return { ...entered, targets: [{ node, url: `${isSecure ? "https" : "http"}://${service}:${number}`, weight }, ...others] };
}

const proxyForm = {
  summary: "Publish a web service of any machine under a host name.",
  asked: {
    hosts: ["Host", "The name that visitors type, such as photos.example.org.", { kind: SITES }],
    machine: machine("It must expose the service: `majula expose PORT`.", { usual: "this one" }),
    port: port("Port", "Of the service on that machine."),
    password: ["Password", "Visitors must give it. If empty, the site is public or keeps the password that it has."],
  },
  check: ({ entry }, { password, rewrite_host }) => {
    if (password && !entry.user) throw failure("unsupported", "that node knows no passwords, and would serve everybody; upgrade it");
    if (rewrite_host && !entry.rewrite_host) throw failure("unsupported", "that node cannot rewrite the host; upgrade it");
  },
  result: ({ urls, targets, entry }) => facts({
    urls, services: targets.map(({ node, url }) => `${url} at ${node || "this machine"}`), visitors: entry.user ? `${entry.user}, with the password` : "no password",
  }),
};

export const addProxy = action("Add proxy", "proxies.set", {
  ...proxyForm,
  rare: { name: ["Name", "", { required: false, usual: "the first host" }], ...PROXY_OPTIONS },
  values: async (entered, row, node) => {
    const name = entered.name ?? entered.hosts[0].replace("*", "any").replace(/^[^a-z\d]|[^\w.-]/g, "x").slice(0, 64);
    const { proxies } = await ask("proxies.list", { node });
    if (proxies.some((one) => one.name === name)) {
      throw failure("conflict", `there is a proxy ${name} already: change that one, or give this one another name`, { isRare: true });
    }
    return { ...proxyOf(entered), name };
  },
});

export const proxyActions = [
  action("Change", "proxies.set", {
    ...proxyForm,
    given: pick("name"),
    rare: PROXY_OPTIONS,
    start: ({ entry: { targets: [{ node, url, weight }, ...others], ...entry } }) => {
      const { protocol, hostname, port: number } = new URL(url);
      const isSecure = protocol === "https:";
      return { ...entry, machine: node, host: hostname, port: number || (isSecure ? 443 : 80), isSecure, weight, others };
    },
    values: proxyOf,
  }),
  action("Remove", "proxies.remove", { given: pick("name"), confirm: ({ name }) => `Remove the proxy ${name}?` }),
];

// --- stores

async function retryInSteps(name, values) {
  const total = { moved: 0, refused: [], missing: [] };
  try {
    for (let step = { start: 1 }; step.start;) {
      step = await ask(name, { ...values, start: step.start, last: step.last });
      total.moved += step.moved;
      total.refused.push(...step.refused);
      total.missing.push(...step.missing);
    }
  } catch (error) {
    const moved = total.moved + (error.detail?.moved ?? 0);
    if (moved) error.message += `. Moved back before that: ${count(moved)}.`;
    throw error;
  }
  return total;
}

// A row of another machine names it. Otherwise the answering node has the store.
const storeOf = (name, node) => ({ name, ...(node && { node }) });

const retrying = {
  ask: retryInSteps,
  notices: ({ refused, missing }) => [
    ...refused.slice(0, 5).map(({ sequence, reason }) => `${sequence} stays: ${reason}`),
    refused.length > 5 && `${count(refused.length - 5)} more stay.`,
    missing.length && "The dead letter is not there any more.",
  ],
  result: ({ moved }) => html`<p>Moved back: ${count(moved)}</p>`,
};

export const retryAll = action("Retry all", "stores.retry", {
  ...retrying, given: ({ name, node }) => storeOf(name, node), when: ({ name, messages }) => name.endsWith("-dead") && messages > 0,
});

export const retryLetter = action("Retry", "stores.retry", {
  ...retrying, summary: "Move this dead letter back to its store.",
  given: ({ store, node, sequence }) => ({ ...storeOf(store, node), sequences: [sequence] }),
});

export const deleteJob = action("Delete job", "stores.delete", {
  // With the id, a page from before a restore deletes no other job.
  given: ({ store, node, sequence, ownId }) => ({ ...storeOf(store, node), sequence, ...(ownId && { id: ownId }) }),
  confirm: ({ store, sequence }) => `Delete job ${sequence} of ${store} for good?`,
  notices: ({ deleted, was_running }) => [
    !deleted && "The job was not there any more, so nothing was deleted.",
    was_running && "A worker has it, and goes on.",
  ],
  result: ({ deleted }) => html`<p>Deleted: ${count(Number(deleted))}</p>`,
});

export const purgeStore = action("Purge", "stores.purge", {
  given: ({ name, node }) => storeOf(name, node), when: ({ messages }) => messages > 0,
  confirm: ({ name, node }) => `Delete all messages of ${name}${node ? ` at ${node}` : ""} for good?`,
});

// --- groups and files

export const raftStatus = action("Status", "raft.status", { given: pick("group") });

// The candidate's node answers. It gets no token, which would say that the holder's work has stopped.
export const giveUp = action("Give up", "elections.giveup", {
  given: ({ group, candidate, node }) => ({ group, candidate, node }),
  when: ({ state }) => state === "on_duty",
  confirm: ({ group, candidate, node }) => `End the duty of ${candidate || node} in ${group}? The next candidate takes over.`,
});

export const copyFiles = action("Copy files", "transfers.start", {
  summary: "Copy a file or folder to or from another machine.",
  skipsPreview: true, // its dry run is a transfer of its own
  asked: {
    direction: ["Direction", "`upload` copies to the other machine."],
    peer: machine(),
    local_path: ["Path here", "In a shared folder."],
    remote_path: ["Path there", "In a shared folder. A target that ends with `/` is the folder to copy into."],
  },
  rare: {
    overwrite: ["Replace files that exist"],
    exclude: ["Leave out", "Patterns such as `*.log` or `/build/`."],
    perms: ["Copy permissions exactly"],
    outward_links: ["Download links that point out of the copy"],
    wait_s: ["Wait for a refusal"],
  },
  result: ({ id, state, error }) => html`<p>The transfer ${id} is ${shown("state", state)} ${error}</p>`,
});

export const cancelTransfer = action("Cancel transfer", "transfers.cancel", {
  given: ({ id, peer }) => ({ id, peer }),
  when: ({ state }) => ["queued", "running", "waiting"].includes(state),
  confirm: ({ local_path }) => `Cancel the transfer of ${local_path}?`,
});

// --- access and configuration

export const createToken = action("Create token", "tokens.create", {
  asked: {
    note: ["Purpose", "", { kind: TEXT }],
    scopes: ["Rights", "Such as `observe:*` or `publish:sensors.>`. `*:*` allows everything; a leading `-` denies."],
    expires_in_s: ["Valid for", "", { usual: "no limit" }],
  },
  rare: {
    clients: ["Client names", "Patterns of the names that its programs may use.", { usual: "*" }],
    single_use: ["Valid for one session only"],
    messages_per_s: ["Most messages a second", "", { usual: "no limit" }],
    bytes_per_s: ["Most bytes a second", "", { usual: "no limit" }],
  },
  result: ({ token, secret }) => html`<p>Copy the secret of token ${token.id} now. It is not shown again.</p><${Copy} value=${secret} />`,
});

export const revokeToken = action("Revoke", "tokens.revoke", {
  given: ({ id }) => ({ token: id }),
  when: ({ id, state }) => (state === "active" || state === "used") && !id.startsWith("declared:"),
  confirm: ({ id, note }) => `Revoke the token ${id}${note ? ` (${note})` : ""}? Its sessions end at once.`,
});

const VALUE = ["Value", "A list has one entry per line. Empty returns to the default.", { kind: { ...TEXT, isTall: true } }];
const settingForm = { summary: "Change one setting of the node, and its file.", command: "majula config apply --set", values: changedSetting };

export const addSetting = action("Change a setting", "config.change", {
  ...settingForm, asked: { setting: ["Setting", "Such as `log.level` or `limits.messages_per_s`.", { required: true }], value: VALUE },
});

export const changeSetting = action("Change", "config.change", {
  ...settingForm, given: pick("setting"), start: pick("value"), asked: { value: VALUE }, when: ({ value }) => !value.includes("***"),
});

export const reload = action("Reload", "config.reload");
export const rollBack = action("Roll back", "config.rollback", { given: pick("revision") });
