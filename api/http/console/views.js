// The views, in the order in which an operator asks. A view is a list of components, or of panels with these options:
//   read, values   the operation and its fixed parameters;  filter: the parameter by which the node narrows the list
//   list, rows     the list in the answer (default: its first field), or a function that makes it; the rows of each entry
//   about          the role, and the subject if it has several, whose findings concern a row
//   columns        fields of a row; if the first is `number`, the newest row comes first. A row's `depth` places it in a tree
//   notices, body  warnings, and what stands above the table, from the answer; `rows` and `notices` also get the status
//   empty          the sentence for no rows, or for `not_found`;  optional: hidden while it is empty
//   actions, rowActions   buttons of the panel (their row is the answer), and of each row
import * as actions from "./actions.js";
import { ALL_MACHINES } from "./api.js";
import { Charts } from "./charts.js";
import { Drawing } from "./drawing.js";
import { concerning, condition, findingsOf, withOwnHealth } from "./findings.js";
import { Machines } from "./machines.js";
import { Invites } from "./membership.js";
import { settingsOf } from "./settings.js";
import { Stores } from "./stores.js";
import { Tail } from "./tail.js";
import { ABOVE, duration, facts } from "./values.js";

const machines = [{ component: Machines }, { component: Charts }];

const mesh = [
  { component: Drawing },
  {
    title: "Nodes", read: "nodes.list", values: ALL_MACHINES, columns: "node health clients hops rtt_ms cpu certificate_expires",
    rows: (node, status) => (
      node.is_reachable ? { health: "unknown", ...withOwnHealth(node, status) } : { ...node, health: "unreachable", clients: -1, hops: -1, cpu: -1 }
    ),
    rowActions: actions.probes,
  },
  {
    title: "Links", read: "links.list",
    columns: "peer state channel way rtt_ms loss to_peer_bytes_per_s from_peer_bytes_per_s queue_bytes reason",
    rows: (link) => ({
      ...link, state: link.is_slow && link.state === "up" ? "slow" : link.state, isUp: ["up", "stalled"].includes(link.state),
      to_peer_bytes_per_s: link.sent_bytes_per_s, from_peer_bytes_per_s: link.received_bytes_per_s,
    }),
    rowActions: [actions.endLink],
  },
  { title: "Routes", read: "routes.list", columns: "destination next_hop channel hops cost path losses" },
];

const tunnels = [{
  title: "Tunnels", read: "tunnels.list", columns: "name state listen node target connections to_target_bytes from_target_bytes error",
  rows: (tunnel) => ({
    ...tunnel, state: tunnel.error && tunnel.state !== "waiting" ? "with_error" : tunnel.state,
    to_target_bytes: tunnel.sent_bytes, from_target_bytes: tunnel.received_bytes,
  }),
  about: ({ name }) => ({ role: "tunnel", subject: name }),
  actions: [actions.addTunnel], rowActions: actions.tunnelActions,
}];

const proxies = [
  {
    title: "Proxies", read: "proxies.list", columns: "name urls requests latency_ms certificate_expires error",
    rows: (proxy) => ({ ...proxy.traffic, ...proxy }), notices: ({ problem }) => [problem],
    actions: [actions.addProxy], rowActions: actions.proxyActions,
  },
  {
    title: "Targets", read: "proxies.list", columns: "proxy state node url requests latency_ms error",
    rows: ({ name, targets }) => targets.map((target) => ({
      proxy: name, ...target.traffic, ...target, state: target.state === "up" && target.has_passed === false ? "pending" : target.state,
    })),
    about: ({ proxy }) => ({ role: "proxy_manager", subject: proxy }),
  },
  {
    title: "Certificates", read: "certificates.list", columns: "file state names expires error", notices: ({ problem }) => [problem],
    rows: (one) => ({ ...one, error: one.error || one.problem }), about: ({ file }) => ({ role: "proxy_manager", subject: file }),
  },
];

const transfers = [{
  title: "Transfers", read: "transfers.list",
  columns: "id state direction peer local_path remote_path copied_bytes total_bytes bytes_per_s left_s error",
  rows: (transfer) => ({ ...transfer, copied_bytes: transfer.bytes }), about: ({ id }) => ({ role: "transfer", subject: id }),
  actions: [actions.copyFiles], rowActions: [actions.cancelTransfer],
}];

const clients = [{
  title: "Clients", read: "clients.list", filter: "client",
  columns: "client state surface subscriptions functions from_client_per_s to_client_per_s waiting_bytes dropped_messages",
  rows: (client) => ({
    ...client, state: client.is_slow ? "slow" : "active",
    from_client_per_s: client.received_per_s, to_client_per_s: client.sent_per_s, // the API has the gateway's view
  }),
  rowActions: [actions.disconnect],
}];

const topics = [
  {
    title: "Topics", read: "topics.list", filter: "pattern", columns: "topic subscribed_at_nodes queue_groups retained_bytes",
    rows: ({ subscribers: gateways = [], nodes = [], queues, ...topic }, status) => (
      { ...topic, subscribed_at_nodes: gateways.length ? [status?.node ?? "this node", ...nodes] : nodes, queue_groups: queues }
    ),
    actions: [actions.publish],
  },
  { component: Tail },
];

const functions = [{
  title: "Functions", read: "rpc.services", filter: "function", columns: "name provider node held_back takes note",
  rows: (service) => ({ ...service, takes: service.parameters?.map(({ name, type }) => (type ? `${name}: ${type}` : name)).join(", ") }),
  rowActions: [actions.call],
}];

const stores = [
  {
    component: Stores, title: "Stores", read: "stores.list", columns: "name state kind engine local messages delayed bytes max_bytes oldest_s problem",
    rows: (store) => ({ ...store, state: store.problem ? "degraded" : "running" }), about: ({ name }) => ({ role: `store:${name}` }),
    empty: "This node offers no store. The section `stores` of its configuration adds one.",
  },
  {
    title: "Consumers", read: "stores.list", columns: "store consumer backlog unsettled oldest_s", optional: true,
    rows: ({ name, consumers }) => consumers.map((consumer) => ({ ...consumer, store: name, consumer: consumer.name })),
  },
];

const byReason = (what, counts) => Object.entries(counts).map(([reason, count]) => ({ what, reason, count }));
const bridge = [
  {
    title: "Bridge to NATS", read: "nats.show", notices: ({ problem }) => [problem],
    body: ({ site, server, on_duty, problem, exported, imported, waiting_bytes, calls_sent, calls_served }) => [
      facts({ state: problem ? "degraded" : on_duty ? "on_duty" : "standby", site, server }),
      facts({ exported, imported, waiting_bytes, calls_sent, calls_served }),
    ],
    empty: "This node has no bridge. The section `nats` of its configuration adds one.",
  },
  {
    title: "Refused and lost", read: "nats.show", columns: "what reason count", optional: true,
    list: ({ refused, lost }) => [...byReason("refused", refused), ...byReason("lost", lost)],
  },
];

const raft = [{ title: "Raft groups", read: "raft.list", columns: "group leader members learners missing", rowActions: [actions.raftStatus] }];

const elections = [{
  title: "Candidates", read: "elections.list", filter: "group",
  columns: "group state node candidate token base_overtime_ms backed_by", rowActions: [actions.giveUp],
}];

// Each role after its supervisor. Only the root's supervisor is not listed, unless a report is still missing.
function asTree({ roles: all = [] }) {
  const place = (siblings, rest, depth) => siblings.flatMap((one) => {
    const isChild = ({ supervisor }) => supervisor === one.role;
    return [{ ...one, depth }, ...place(rest.filter(isChild), rest.filter((other) => !isChild(other)), depth + 1)];
  });
  const names = new Set(all.map(({ role }) => role));
  return place(all.filter(({ supervisor }) => !names.has(supervisor)), all, 0);
}

// The restarts after a fault. Older nodes do not count the planned ones, but list the deaths of each role below the root.
function faultsOf({ restarts = 0, planned_restarts = 0, deaths = [], supervisor }) {
  return deaths.length || supervisor === "runner" ? restarts - planned_restarts : 0;
}

const roles = [
  {
    title: "Node", read: "status.show",
    body: ({ uptime_s, version, roles: all = [], peers = [], ...status }) => facts({
      state: condition(status),
      uptime_s, version, peers: peers.length, faults: all.reduce((sum, role) => sum + faultsOf(role), 0),
    }),
  },
  {
    title: "Roles", read: "status.show", list: asTree, columns: "role state pid up_s restarts faults findings reasons",
    rows: ({ state, is_fresh, ...role }, status) => ({
      ...role, state: is_fresh === false ? "unknown" : state, faults: faultsOf(role),
      findings: [...new Set(concerning(status, role).map(({ code }) => code ?? ABOVE))],
      reasons: [...role.deaths ?? [], ...role.planned_stops ?? []].sort((a, b) => a.ago_s - b.ago_s)
        .map(({ ago_s, reason }) => `${duration(ago_s)} ago: ${reason}`),
    }),
    about: ({ role }) => ({ role }),
    actions: [actions.setLogLevel],
  },
];

const events = [{ title: "Newest events", read: "events.list", values: { limit: 100 }, columns: "number at name role fields" }];

const access = [
  {
    title: "Tokens", read: "tokens.list", columns: "id state note scopes expires last_used",
    actions: [actions.createToken], rowActions: [actions.revokeToken],
  },
  { component: Invites },
  { title: "Audit", read: "audit.list", columns: "number at who what detail" },
];

const configuration = [
  {
    title: "Settings", read: "config.show", values: { defaults: false }, list: ({ document }) => settingsOf(document), columns: "setting value",
    notices: ({ warnings = [], restart = [] }, status) => (
      findingsOf(status).some(({ code }) => code === "restart_needed") ? warnings
        : [...warnings, ...restart.map((key) => `${key} needs a restart of the node.`)]
    ),
    actions: [actions.addSetting, actions.reload], rowActions: [actions.changeSetting],
  },
  { title: "Channels", read: "channels.list", columns: "name type protocol address peer_id tls weight heartbeat_s" },
  {
    title: "Revisions", read: "config.revisions", columns: "number at who source",
    rows: (one) => ({ ...one, number: one.revision }), rowActions: [actions.rollBack],
  },
];

export const GROUPS = {
  Network: { machines, mesh, tunnels, proxies, transfers },
  Programs: { clients, topics, functions, stores, bridge, raft, elections },
  Node: { roles, events, access, configuration },
};

export const VIEWS = new Map(Object.values(GROUPS).flatMap(Object.entries));
