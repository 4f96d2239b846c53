"""Every event of a node: its name, its log level, and the meaning of its fields.

An event has one name everywhere: the line in the log, the entry in `events.list`, the topic `$SYS.<name>`, and the counter
`majula_<thing>_<happened>_total`. docs/reference/events.md is generated from this table (`make docs`).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, Literal

from msgspec import Struct

from majula.topics.names import matches

Level = Literal["debug", "info", "warning", "error"]

TOPICS: Final = "$SYS."
"""Prefix of the topics of events."""


class EventType(Struct, frozen=True):
    """One kind of event."""

    level: Level
    """The level of the event's line in the log."""
    description: str
    """What the event means, in one sentence."""
    fields: Mapping[str, str] = {}
    """The name and meaning of each field of the event."""
    dumps: bool = False
    """The event makes the flight recorder write a file."""


_CHILD = {
    "offender": "the role",
    "supervisor": "its supervisor",
    "incarnation": "number of this start of the role",
    "reason": "the reason, as text",
    "in_s": "seconds until the restart that follows",
}
_FINDING = {
    "code": "see [findings](findings.md)",
    "level": "`problem` or `warning`",
    "offender": "the role that it concerns",
    "subject": "the proxy, tunnel, file or the like that it concerns, if any",
    "reason": "its text",
}
_TEMPORARY = {
    "rule": "its name",
    "listen": "its address",
    "node": "the node that connects to the service",
    "at": "the node that listens, if it is another one",
    "who": "the caller that has requested it there",
}
_CANDIDATE = {"group": "name of the election group", "candidate": "`NODE/NAME`, or `NODE` for the node itself"}
_TARGET = {"proxy": "the name of the proxy", "node": "the node of the service", "url": "the URL of the service"}

EVENTS: Final[Mapping[str, EventType]] = {
    "auth.failed": EventType(
        "warning",
        "A client presented a token that is unknown, revoked or expired.",
        {
            "address": "the client's address",
            "gateway": "the gateway",
            "reason": "what is wrong with the token",
            "repeated": "further failures since the last report (reports come once a minute at most)",
        },
    ),
    "child.died": EventType("error", "A role has ended unexpectedly.", _CHILD, dumps=True),
    "child.drained": EventType("info", "A role has finished its work in flight.", _CHILD),
    "child.escalated": EventType("error", "A role cannot be kept running, and its supervisor gives up.", _CHILD, dumps=True),
    "child.hung": EventType("error", "A role does not respond and is being killed.", _CHILD, dumps=True),
    "child.killed": EventType("warning", "A role did not stop in time and was killed.", _CHILD),
    "child.quarantined": EventType("error", "A role died too often; the next attempt follows in a minute.", _CHILD, dumps=True),
    "child.restarting": EventType("warning", "A role is being restarted.", _CHILD),
    "child.start_failed": EventType("error", "A role could not start.", _CHILD, dumps=True),
    "child.started": EventType("info", "A role is ready.", _CHILD),
    "child.stopped": EventType("info", "A role has stopped as requested.", _CHILD),
    # debug: on some nodes thousands of clients come and go, and the log has its limits.
    "client.connected": EventType(
        "debug",
        "A client has connected.",
        {
            "client_id": "its id",
            "gateway": "the gateway",
            "surface": "native, websocket, seed or http",
            "agent": "its program, as the client says",
        },
    ),
    "client.disconnected": EventType(
        "debug",
        "A client has disconnected.",
        {
            "client_id": "its id",
            "gateway": "the gateway",
            "reason": "the reason, as text",
            "agent": "its program (empty if it left while the router was away)",
        },
    ),
    "client.shed": EventType(
        "warning",
        "The node is short of memory, and has ended the session of a stalled client. Of a crowd, the first 20 are named.",
        {"client_id": "the client", "gateway": "its gateway", "waiting_bytes": "bytes that have waited in its queue"},
    ),
    "client.slow": EventType(
        "warning",
        "A client does not read its messages fast enough; from now on some are dropped.",
        {
            "client_id": "its id",
            "gateway": "the gateway",
            "waiting_bytes": "bytes that wait for it",
            "dropped": "which messages are dropped",
        },
    ),
    "config.changed": EventType(
        "info",
        "The configuration was changed.",
        {
            "revision": "the new revision",
            "who": "who changed it",
            "keys": "the changed keys",
            "restart": "the keys that need a restart",
        },
    ),
    "config.inactive": EventType(
        "warning",
        "Parts of the configuration have no effect. Only nodes of earlier versions report it.",
        {"reason": "the parts without effect"},
    ),
    "config.refused": EventType(
        "error",
        "A changed configuration is invalid; the old one stays in use.",
        {"reason": "what is wrong", "source": "where the change came from"},
    ),
    "config.warning": EventType("warning", "A setting is probably a mistake.", {"reason": "the setting, and why it looks wrong"}),
    "election.lost": EventType(
        "info",
        "The duty of a candidate has ended.",
        {**_CANDIDATE, "token": "the fencing token of the duty", "reason": "the reason, as text"},
    ),
    "election.split": EventType(
        "warning",
        "`mesh.remote_policy` hides candidates of other nodes in a group that has candidates here, so two can be on duty.",
        {"group": "name of the group", "reason": "the nodes and the missing scope, as text"},
    ),
    "election.stalled": EventType(
        "warning",
        "The Raft group that backs an election group does not answer, so a candidate can neither get nor keep duty.",
        {**_CANDIDATE, "reason": "the reason, as text"},
    ),
    "election.won": EventType("info", "A candidate is on duty.", {**_CANDIDATE, "token": "the fencing token of the duty"}),
    "finding.ended": EventType("info", "A finding is over.", _FINDING),
    "finding.started": EventType("warning", "The node has a new finding.", _FINDING),
    "flight.dumped": EventType("info", "The flight recorder was written.", {"file": "its path", "reason": "the reason"}),
    "flight.failed": EventType("warning", "The flight recorder could not be written.", {"reason": "the reason"}),
    "gateway.overloaded": EventType(
        "warning",
        "A gateway refuses new clients and requests.",
        {
            "gateway": "the gateway",
            "reason": "loop_lag or memory",
            "lag_ms": "delay of its event loop",
            "memory_bytes": "its memory",
        },
    ),
    "gateway.relieved": EventType(
        "info",
        "A gateway accepts new clients again.",
        {"gateway": "the gateway", "lag_ms": "delay of its event loop", "memory_bytes": "its memory"},
    ),
    "gateway.slow": EventType(
        "warning",
        "A gateway does not take messages from another gateway fast enough; from now on some are dropped.",
        {
            "client_id": "the slow gateway",
            "gateway": "the gateway that reports it",
            "waiting_bytes": "bytes that wait for it",
            "dropped": "which messages are dropped",
        },
    ),
    "link.address_not_kept": EventType(
        "warning", "`server_address.CHANNEL.json` cannot be read or written.", {"reason": "the reason"}
    ),
    "link.bbr_left": EventType(
        "info",
        "TCP's BBR kept overrunning a queue on the path. The connection now uses another congestion control.",
        {"peer": "the node", "channel": "the channel", "congestion_control": "`cubic`, or `reno` if CUBIC is not permitted"},
    ),
    "link.bbr_resumed": EventType(
        "info",
        "A connection has returned to BBR after `link.bbr_left`, because a lossy line limited it.",
        {"peer": "the node", "channel": "the channel"},
    ),
    "link.certificate_refused": EventType(
        "error",
        "A changed certificate of a channel is invalid; the old one stays in use.",
        {"channel": "the channel", "reason": "what is wrong"},
    ),
    "link.certificate_taken": EventType(
        "info", "New connections of a channel use a new certificate.", {"channel": "the channel"}
    ),
    "link.congested": EventType(
        "warning",
        "A node does not read fast enough. While its queue is full, publications wait and calls are refused.",
        {"peer": "the node", "channel": "the channel", "waiting_bytes": "bytes that wait for it"},
    ),
    "link.down": EventType(
        "warning",
        "The link to a node has ended.",
        {
            "peer": "the node",
            "channel": "the channel",
            "address": "the node's address",
            "reason": "closed, reset, silent, duplicate, draining and so on",
            "silent_s": "seconds since its last byte",
        },
    ),
    "link.frames_refused": EventType(
        "error",
        "Frames that no honest node sends were dropped.",
        {
            "peer": "the node that sent them, or for broken_seal the node that they claim as origin",
            "channel": "the channel",
            "reason": "forged, malformed, unsealed or broken_seal",
            "count": "their number within one second",
        },
    ),
    "link.port_search": EventType(
        "info",
        "A search for a port through a symmetric NAT has ended.",
        {
            "peer": "the other node",
            "host": "its public IP address",
            "datagrams": "the number of datagrams that this node has sent",
            "found": "1 if the link is direct, else 0",
        },
    ),
    "link.refused": EventType(
        "warning",
        "A link was refused by one of its two nodes.",
        {
            "peer": "the id that the node claims (empty if it has not sent one)",
            "channel": "the channel",
            "address": "the node's address",
            "reason": "the code",
            "detail": "the reason, as text",
            "by": "this node's id, or `peer`",
        },
    ),
    "link.resumed": EventType(
        "info",
        "A stalled link carries data again.",
        {"peer": "the node", "channel": "the channel", "silent_s": "seconds for which nothing came"},
    ),
    "link.stalled": EventType(
        "warning",
        "Nothing arrives on a link. Traffic takes another path that answers, or waits.",
        {"peer": "the node", "channel": "the channel"},
    ),
    "link.turned_away": EventType(
        "warning",
        "A connection to a channel was refused before the handshake.",
        {
            "channel": "the channel",
            "address": "where it came from",
            "reason": "not_listed, too_often, too_many, or the TLS error",
            "repeated": "further refusals since the last report (reports come once a minute at most)",
        },
    ),
    "link.unreachable": EventType(
        "warning",
        "A channel cannot connect to its peer. This is reported once a minute.",
        {
            "peer": "the expected node",
            "channel": "the channel",
            "address": "the dialed addresses",
            "reason": "the reason, as text",
        },
    ),
    "link.up": EventType(
        "info", "A link to a node is open.", {"peer": "the node", "channel": "the channel", "address": "the node's address"}
    ),
    "link.way_changed": EventType(
        "info",
        "A link through the signaling server takes another way.",
        {"peer": "the other node", "way": "`direct` or `relayed`", "address": "the address of the other node, or of the server"},
    ),
    "log.level_changed": EventType(
        "info",
        "The log level of a role was changed.",
        {"changed_role": "the role", "level": "the new level", "who": "who changed it"},
    ),
    "memory.shed": EventType(
        "warning",
        "The node is near its mark of memory, and the role has ended stalled connections.",
        {
            "used_bytes": "the memory of the node",
            "mark_bytes": "its mark",
            "freed_bytes": "what those connections held",
            "repeated": "further occurrences since the last report (reports come once a minute at most)",
        },
    ),
    "nats.connected": EventType("info", "The bridge is connected to NATS.", {"server": "its address"}),
    "nats.disconnected": EventType(
        "warning",
        "The bridge has no connection to NATS, and goes on trying. Messages that were in flight may be lost.",
        {"reason": "the reason, as text"},
    ),
    "nats.lost": EventType(
        "warning",
        "Messages have not crossed the bridge to NATS. If their number is unknown, it may be 0.",
        {
            "subject": "the subject of one of them, if it is known",
            "reason": "`buffer`, `slow`, `gap`, `duty`, `node` or `mesh`",
            "messages": "their number, or `unknown`",
            "repeated": "further occurrences since the last report (reports come once a minute at most)",
        },
    ),
    "nats.refused": EventType(
        "warning",
        "The bridge or the NATS server has refused a message, a call or a subscription.",
        {
            "subject": "its subject",
            "code": "the code of the error",
            "reason": "the reason, as text",
            "repeated": "further occurrences since the last report (reports come once a minute at most)",
        },
    ),
    "node.announcement_refused": EventType(
        "error",
        "An announcement of another node was refused.",
        {
            "id": "the node that it claims as origin (empty if that cannot be read)",
            "peer": "the neighbour that sent it (empty for no_room, which is not its fault)",
            "reason": "the reason, as in the names of the metrics `majula_routing_refused_*`",
            "repeated": "further refusals since the last report (once a minute at most for each neighbour and reason)",
        },
    ),
    "node.certificate_ends": EventType(
        "warning",
        "The certificate of this node expires soon and was not renewed; `majula status` says why.",
        {"expires": "the time at which it expires", "days": "days until then"},
    ),
    "node.certificate_renewed": EventType(
        "info", "This node uses a new certificate.", {"expires": "the time at which it expires"}
    ),
    "node.certified": EventType(
        "info",
        "The authority has issued a certificate to a node.",
        {"node": "its id", "address": "the node's address", "key": "fingerprint of its key", "invite": "name of the invite"},
    ),
    "node.draining": EventType(
        "info", "The node accepts no new work and finishes what is in flight.", {"deadline_s": "seconds until the deadline"}
    ),
    "node.duplicate_id": EventType(
        "error",
        "Another node uses the id of this one. Stop one of them, or give it another id.",
        {
            "id": "the shared id",
            "address": "where this node accepts links",
            "other": "where the other node says that it accepts links",
            "reason": "how it was detected",
        },
    ),
    "node.joined": EventType(
        "info",
        "Another node has become reachable.",
        {"id": "its id", "over": "the neighbour that leads to it", "hops": "number of links on the path"},
    ),
    "node.key_changed": EventType(
        "error",
        "A node was refused, because its key differs from the first one that was seen for its id.",
        {
            "node": "its id",
            "address": "the node's address",
            "key": "fingerprint of the new key",
            "known_key": "fingerprint of the known key",
        },
        dumps=True,
    ),
    "node.key_forgotten": EventType(
        "warning",
        "The key of a node was forgotten; the next one that is seen for its id is kept.",
        {"node": "its id", "key": "fingerprint of the key"},
    ),
    "node.key_seen": EventType(
        "info",
        "A node has connected for the first time, and its key is kept.",
        {"node": "its id", "address": "the node's address", "key": "fingerprint of its key"},
    ),
    "node.keys_not_kept": EventType(
        "error",
        "Keys of nodes could not be written to disk; after a restart these nodes count as new.",
        {"reason": "the reason"},
    ),
    "node.killed": EventType(
        "warning", "Some processes did not stop in time and were killed.", {"reason": "the reason, as text"}
    ),
    "node.last_seen_not_kept": EventType("warning", "`last_seen.json` cannot be read or written.", {"reason": "the reason"}),
    "node.left": EventType(
        "info",
        "A node has been unreachable for so long that it is forgotten until it returns.",
        {"id": "its id", "after_s": "seconds for which it was unreachable"},
    ),
    "node.not_drained": EventType("warning", "Work was still in flight at the deadline.", {"reason": "the reason, as text"}),
    "node.ready": EventType("info", "Every role of the node is ready.", {"after_s": "seconds since its start"}),
    "node.removals_not_kept": EventType(
        "error",
        "Removed keys could not be written to disk. They are refused, but after a restart the node must learn them again.",
        {"reason": "the reason"},
    ),
    "node.removed": EventType(
        "warning",
        "The authority has removed a node; its key is refused from now on.",
        {"node": "its id", "key": "fingerprint of the key"},
    ),
    "node.renewal_failed": EventType(
        "warning",
        "This node could not renew its certificate. It keeps trying, and reports each new reason.",
        {"reason": "the cause and the next step", "expires": "the end of the present certificate"},
    ),
    "node.request_refused": EventType(
        "warning",
        "A request from another node was refused: `mesh.remote_policy` of this node does not allow it.",
        {
            "node": "the other node",
            "scope": "the missing scope",
            "repeated": "further occurrences since the last report (reports come once a minute at most)",
        },
    ),
    "node.stopped": EventType("info", "The node has stopped as requested."),
    "node.unreachable": EventType(
        "warning",
        "No path leads to a node any more.",
        {"id": "its id", "reason": "the reason, as text"},
    ),
    "proxy.certificate_expiring": EventType(
        "warning",
        "A certificate of the proxy ends within 14 days, and within a sixth of its lifetime. This is reported once a day.",
        {"file": "its file", "expires": "the time at which it expires, in RFC 3339 format"},
    ),
    "proxy.certificate_obtained": EventType("info", "The ACME authority has issued a certificate.", {"host": "its host"}),
    "proxy.certificate_refused": EventType(
        "warning",
        "The files of a certificate cannot be used. Their former content stays.",
        {"file": "its file", "reason": "the reason, as text"},
    ),
    "proxy.failed": EventType(
        "error",
        "A configuration of the proxy cannot be stored or applied. The former one stays.",
        {"reason": "the reason, as text"},
    ),
    "proxy.order_failed": EventType(
        "warning",
        "A certificate could not be obtained or renewed. A former one stays.",
        {"host": "its host", "reason": "the reason, as text", "retry": "the time of the next order, in RFC 3339 format"},
    ),
    "proxy.reloaded": EventType("info", "nginx has a new configuration.", {"revision": "a hash of it"}),
    "proxy.started": EventType(
        "info", "nginx was started, started again or updated.", {"revision": "a hash of its configuration"}
    ),
    "proxy.target_down": EventType(
        "warning",
        "A target has failed `check_failures` checks in a row, and gets no requests.",
        {**_TARGET, "reason": "the reason, as text"},
    ),
    "proxy.target_up": EventType("info", "A target gets requests again.", _TARGET),
    "raft.disk_full": EventType(
        "error",
        "A member of a Raft group has no space on its disk. Until it has, it neither votes nor acknowledges writes.",
        {"group": "name of the group", "reason": "the reason, as text"},
    ),
    "raft.leader": EventType(
        "info", "A member of a Raft group leads now.", {"group": "name of the group", "term": "number of the leadership"}
    ),
    "raft.peers_behind": EventType(
        "warning",
        "The `peers` in this node's file are not the members of the Raft group. The member goes by the group's log.",
        {"group": "name of the group", "reason": "both lists and the command, as text"},
    ),
    "raft.problem": EventType(
        "error",
        "The member of a Raft group finds no majority, or its disk has stalled.",
        {
            "group": "name of the group",
            "kind": "`no_majority`, `majority_lost` or `disk_stalled`",
            "reason": "what is wrong and what to do, as text",
        },
    ),
    "raft.recovered": EventType(
        "info", "The member of a Raft group works again, and has a leader.", {"group": "name of the group"}
    ),
    "raft.stopped": EventType(
        "error",
        "The member of a Raft group does not work. The others go on if they are a majority.",
        {"group": "name of the group", "reason": "what is wrong and what to do, as text"},
    ),
    "raft.stranger": EventType(
        "warning",
        "A node's frames for a Raft group were dropped. The node is not a member, and `mesh.remote_policy` allows it no copy.",
        {"group": "name of the group", "id": "the other node", "repeated": "further occurrences since the last report"},
    ),
    "servers.changed": EventType(
        "info",
        "This node has got another list of further servers, or one of them was removed from the mesh.",
        {"servers": "the ids of the further servers"},
    ),
    "signaling.addresses_not_kept": EventType(
        "warning", "`peer_addresses.json` cannot be read or written.", {"reason": "the reason"}
    ),
    "signaling.offline": EventType(
        "info", "A node has lost its connection to this signaling server.", {"id": "the node", "reason": "the reason, as text"}
    ),
    "signaling.online": EventType(
        "info", "A node has registered at this signaling server.", {"id": "the node", "address": "the address of its WebSocket"}
    ),
    "signaling.port_refused": EventType(
        "warning",
        "`signaling_server.local_port` cannot be used, so the node uses a free port.",
        {"port": "the configured port", "reason": "the reason, as text"},
    ),
    "signaling.refused": EventType(
        "warning",
        "This signaling server has refused a node, or ended its connection.",
        {
            "address": "the node's address",
            "reason": "the reason, as text",
            "repeated": "further occurrences since the last report",
        },
    ),
    "signaling.registered": EventType(
        "info", "This node is registered at its signaling server.", {"url": "the URL of the server"}
    ),
    "signaling.unreachable": EventType(
        "warning",
        "This node cannot use its signaling server. Direct links stay.",
        {"url": "the URL of the server", "reason": "the reason, as text"},
    ),
    "signaling.wrong_node": EventType(
        "warning",
        "The signaling server has connected another node than it named. The link was refused.",
        {"url": "the URL of the server", "reason": "the reason, as text"},
    ),
    "store.capture_gap": EventType(
        "warning",
        "The capture of a store was interrupted, so the store may lack publications.",
        {"store": "its name", "reason": "what has happened, as text"},
    ),
    "store.loss_accepted": EventType(
        "warning",
        "An operator has let a store go on without its lost messages.",
        {"store": "its name", "loss": "what was lost, as text"},
    ),
    "store.lost_unread": EventType(
        "error",
        "A store has deleted messages for size or age before they were consumed. This is reported every ten seconds at most.",
        {"store": "its name", "messages": "their number so far, as in `majula_store_unread_deleted_total`"},
    ),
    "store.problem": EventType(
        "error",
        "A store does not work as configured.",
        {"store": "its name", "reason": "what is wrong and what to do, as text"},
    ),
    "store.recovered": EventType("info", "A store works again.", {"store": "its name"}),
    "token.created": EventType("info", "A token was created.", {"token": "its id", "who": "who created it"}),
    "token.revoked": EventType("info", "A token was revoked.", {"token": "its id", "who": "who revoked it"}),
    "transfer.ended": EventType(
        "info",
        "A file transfer that this node was asked for has ended.",
        {
            "id": "the id of the transfer",
            "peer": "the other node",
            "state": "`done`, `failed` or `cancelled`",
            "bytes": "the bytes that were done",
            "reason": "the reason, if it has failed",
        },
    ),
    "transfer.not_stored": EventType(
        "warning", "The record of a file transfer cannot be written or read.", {"reason": "the reason, as text"}
    ),
    "tree.died": EventType("error", "The whole tree of roles has ended.", {"reason": "the reason"}),
    "tree.restarting": EventType(
        "warning",
        "The tree of roles is being restarted.",
        {"reason": "why it has ended", "in_s": "seconds until the restart"},
    ),
    "tunnel.closed": EventType("info", "The port of a temporary tunnel was closed.", _TEMPORARY),
    "tunnel.failed": EventType(
        "warning",
        "A connection through a tunnel was refused, or has broken. Both nodes report it.",
        {
            "rule": "name of the tunnel",
            "target": "address of the service",
            "node": "the node at the other end",
            "reason": "the reason, as text",
            "repeated": "further occurrences since the last report (reports come once a minute at most)",
        },
    ),
    "tunnel.opened": EventType("info", "The port of a temporary tunnel was opened.", _TEMPORARY),
    "tunnel.refused": EventType(
        "warning",
        "A node does not listen for a service of another one. Both report it.",
        {**_TEMPORARY, "reason": "the reason, as text"},
    ),
    "webhook.refused": EventType(
        "warning",
        "A gateway has refused a [raw request](http-details.md#raw-requests). Asking for its password is no refusal.",
        {
            "address": "the sender's address",
            "gateway": "the gateway",
            "path": "the path, without the query",
            "code": "the code of the error",
            "reason": "the reason, as text",
            "repeated": "further occurrences since the last report (reports come once a minute at most)",
        },
    ),
}
"""All kinds of events by name, in alphabetical order."""


def level_of(name: str) -> Level:
    """The log level of an event; `info` if it is not in the table."""
    found = EVENTS.get(name)
    return found.level if found is not None else "info"


def is_selected(name: str, pattern: str) -> bool:
    """Whether a request for `pattern` gets the event `name`. An empty pattern and `*` select all events."""
    return pattern in ("", "*") or matches(pattern, name)
