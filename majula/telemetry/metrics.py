"""The meaning of each metric, by the names that actors use in `statistics()`. `/metrics` and docs/reference/metrics.md are made
from this table.

A metric is a counter if its name ends in `_total` or if it is declared as one here; else it is a gauge. Undeclared metrics are
exported too, without a description; a test finds them.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, Literal

from msgspec import Struct

from majula import roles

Kind = Literal["counter", "gauge"]

GROUPS: Final[Mapping[str, str]] = {
    roles.kind_of(roles.SUPERVISORS): "supervision",
    **{roles.kind_of(name): kind.metrics or roles.kind_of(name) for name, kind in roles.KINDS.items()},
}
"""Kind of role -> the group in the names of its metrics."""


class Metric(Struct, frozen=True):
    """What a metric counts or measures."""

    description: str
    kind: Kind = "gauge"
    labels: tuple[str, ...] = ()
    """Its labels beside `role`. In `statistics()` their values follow the name, each after `|`. The bare name may hold their
    sum, which is not exported."""


def _count(description: str, *labels: str) -> Metric:
    return Metric(description, "counter", labels)


_TARGET: Final = ("proxy", "node", "url")

ACTOR: Final[Mapping[str, Metric]] = {
    "messages_received": _count("Messages received from other roles."),
    "messages_undelivered": _count("Messages that were returned: their target had ended or its queue was full."),
    "messages_held": Metric("Messages that arrived before the role was ready, and wait."),
    "batches_lost": _count("Batches of frames that were lost between this process and others."),
    "tasks": Metric("Tasks of the role."),
}
"""The metrics of every actor: `majula_actor_<name>`."""

TABLE: Final[Mapping[str, Metric]] = {
    "entries": Metric("Entries of the table."),
    "bytes": Metric("Bytes of the table's entries, at the role that publishes it."),
    "version": Metric("Version of the table, which grows with each change."),
    "holders": Metric("Roles that hold a copy, at the role that publishes it."),
    "behind": Metric("Holders that have not acknowledged the newest version."),
    "tokens": Metric("Requests that wait until all holders have acknowledged a change."),
}
"""The metrics of every table that an actor publishes or holds: `majula_table_<name>`, with the label `table`."""

_STREAMS: Final[Mapping[str, Metric]] = {
    "streams": Metric("Open byte streams with other nodes."),
    "unacknowledged_bytes": Metric("Bytes that are kept until the other node acknowledges them."),
    "unread_bytes": Metric("Received bytes that wait for their reader."),
    "malformed_frames_total": _count("Malformed frames of streams."),
    "bad_batches_total": _count("Malformed batches of other roles."),
    "foreign_frames_total": _count("Frames that were returned by a link, or did not come from this role of another node."),
    "refused_batches_total": _count("Batches that could not be passed to a link."),
}

_SHEDDING: Final[Mapping[str, Metric]] = {
    "node_memory_bytes": Metric("Memory of all processes of the node, with shared pages once and without the page cache."),
    "memory_mark_bytes": Metric("The limit for the memory of the node, near which it sheds; 0 without a limit."),
    "held_bytes": Metric("Bytes that the role could free by ending connections; 0 below half of the mark."),
    "shed_connections_total": _count("Connections that were ended for lack of memory."),
}

METRICS: Final[Mapping[str, Mapping[str, Metric]]] = {
    "routing": {
        "clients": Metric("Clients of the node whose id is claimed."),
        "neighbours": Metric("Nodes with a link to this one."),
        "nodes": Metric("Known nodes, this one included."),
        "nodes_reached": Metric("Other nodes that are reachable."),
        "channels_alone": Metric("Client channels whose name of replicas has no address but that of this node."),
        "nodes_away": Metric("Nodes that were reachable lately and are not now, or only over a stalled link."),
        "nodes_absent": Metric("Nodes that were reachable earlier than that, and were neither removed nor forgotten."),
        "state_bytes": Metric("Bytes of the announcements of all nodes."),
        "state_entries": Metric("Entries that this node announces."),
        "state_parts": Metric("Announcements into which these entries are divided."),
        "state_too_large": _count("Entries of this node that were too large to announce."),
        "sessions": Metric("Neighbours with which announcements are exchanged."),
        "routing_sent": Metric("Messages sent to neighbours in the open sessions."),
        "routing_received": Metric("Messages received from neighbours in the open sessions."),
        "routing_resent": Metric("Messages sent to neighbours again in the open sessions."),
        "routing_unreadable": _count("Malformed messages of neighbours."),
        "wanted": Metric("Announcements that were requested and have not arrived."),
        "frames_refused": _count("Refused frames of other nodes' routers."),
        "has_backlog": Metric("1 while messages of the links wait in the router."),
        "stray_frames": _count("Frames of a role that is unknown or has ended."),
        "refused_malformed": _count("Malformed announcements."),
        "refused_unsound": _count("Announcements with contradictory content."),
        "refused_wrong_signature": _count("Announcements that their origin has not signed."),
        "refused_key_forgotten": _count("Announcements with a key that an operator has just forgotten."),
        "refused_key_removed": _count("Announcements of a node that the authority has removed."),
        "refused_other_key": _count("Announcements of a node whose key differs from the known one."),
        "refused_other_node": _count("Announcements in the name of another node."),
        "refused_too_much": _count("Announcements of a node beyond the limit for one node."),
        "refused_no_room": _count("Announcements beyond the limit for all nodes together."),
        "refused_too_many_nodes": _count("Announcements of nodes beyond `mesh.max_nodes`."),
    },
    "topics": {
        "retained_bytes": Metric("Bytes of all retained values."),
        "retained_refused": _count("Retained values that were refused because the limit was reached."),
        "retained_removals": Metric("Removals of retained values that are remembered."),
        "retained_removals_forgotten": _count("Removals of retained values that were forgotten early for lack of space."),
        "retained_kept": Metric("Retained values and removals that this node stores for all nodes."),
        "retained_without_room": Metric("Retained values of other nodes that exceed the limit of this one."),
        "retained_sealed": Metric("Retained values that other nodes announce sealed, as their policy limits the readers."),
        "retained_unreadable": _count("Malformed retained values of other nodes."),
        "retained_nodes": Metric("Other nodes whose topic manager is reachable."),
        "interest_unreadable": _count("Malformed subscriptions of gateways and other nodes."),
    },
    "election": {
        "groups": Metric("Election groups in which this node has candidates."),
        "candidates": Metric("Candidates of this node."),
        "rows_refused_total": _count("Candidates of other nodes that were malformed, or that `mesh.remote_policy` refused."),
    },
    "nats": {
        "is_connected": Metric("1 while the bridge has a connection to NATS."),
        "on_duty": Metric("1 while this bridge moves the topics of its site."),
        "exported": _count("Messages of topics that were sent to NATS."),
        "imported": _count("Messages of NATS that were published in the mesh."),
        "waiting_bytes": Metric("Bytes of messages that wait to be exported."),
        "calls_sent": _count("Requests that were sent to NATS."),
        "calls_served": _count("Requests of NATS for functions of this site."),
        "refused_messages": _count("Messages and calls that could not cross the bridge.", "reason"),
        "lost_messages": _count("Messages that the bridge knows to be lost.", "reason"),
    },
    "signaling": {
        "online": Metric("Nodes that are connected to this signaling server."),
        "offline": Metric("Nodes that were connected lately."),
        "relayed_bytes_total": _count("Bytes of relayed packets."),
        "dropped_total": _count("Messages that were dropped because the queue of their receiver was full."),
        "no_receiver_total": _count("Messages for a node that is not connected."),
        "refused_total": _count("Nodes that were refused, or sent something invalid."),
        "turned_away_total": _count("Connections that were closed at once, as there were too many handshakes."),
        "over_budget_total": _count("Connections that were closed for too much input before their proof."),
    },
    "proxy": {
        "proxies": Metric("Proxies of the node."),
        "mapped_paths": Metric("Mapped paths of the Go API."),
        "nginx_runs": Metric("1 if nginx serves."),
        "targets_down": Metric("Targets that get no requests."),
        "certificate_expiry_seconds": Metric("End of a certificate, in seconds since 1970.", labels=("file",)),
        "requests_total": _count("Requests, by the class of their status, such as 2xx.", "proxy", "status"),
        "request_seconds_total": _count("Duration of the requests, without WebSockets.", "proxy"),
        "target_healthy": Metric("1 if the target gets requests.", labels=_TARGET),
        "target_requests_total": _count("Requests that were tried at the target.", *_TARGET, "status"),
        "target_request_seconds_total": _count("Duration of the requests at the target, without WebSockets.", *_TARGET),
        "series_left_out": Metric("Series beyond the first 2,000. `proxies.list` has their values."),
    },
    "raft": {
        "keys": Metric("Keys of the group."),
        "bytes": Metric("Bytes of the group's keys and values."),
        "revision": Metric("The last write that this member has applied."),
        "term": Metric("Number of the latest leadership that this member knows."),
        "is_leader": Metric("1 if this member leads."),
        "has_leader": Metric("1 if this member knows a leader, else 0."),
        "is_caught_up": Metric("1 if this member works, and has what a leader has committed within the last `election_s`."),
        "members": Metric("Nodes that vote."),
        "members_missing": Metric("Nodes that vote, and that are unreachable or belong to another group of this name."),
        "sync_seconds": Metric("The longest of the last three writes to disk and the one in progress."),
        "file_bytes": Metric("Size of the group's files at this node."),
        "is_working": Metric("0 if this member has a problem, which `raft.status` names."),
        "writes_waiting": Metric("Writes that wait for the disks of a majority."),
        "watching": Metric("Requests that wait for changes."),
        "messages_ignored_total": _count("Messages that no member of the group sends."),
        "messages_malformed_total": _count("Malformed messages."),
    },
    "store": {
        "messages": Metric("Messages that the store keeps."),
        "bytes": Metric("Bytes of the messages that the store keeps."),
        "max_bytes": Metric("Limit for the bytes that the store keeps."),
        "delayed": Metric("Messages with a delay that were not delivered yet."),
        "backlog": Metric("Messages that are not done: all of a queue, or those of a log's slowest consumer."),
        "oldest_seconds": Metric("Age of the oldest message that is not done."),
        "consumer_backlog": Metric("Messages that are not done, for the 20 consumers with the most.", labels=("consumer",)),
        "consumer_oldest_seconds": Metric("Age of the consumer's oldest message that is not done.", labels=("consumer",)),
        "appended_total": _count("Messages whose append was confirmed, repeated ids included."),
        "delivered_total": _count("Messages that consumers have fetched."),
        "redelivered_total": _count("Fetched messages that had been fetched before."),
        "dead_letters_total": _count("Messages that have become dead letters."),
        "workers_held_back": Metric("Workers that are held back, because they keep failing on different jobs."),
        "captured_total": _count("Publications that were stored."),
        "capture_lost_total": _count("Publications that matched `capture` and could not be stored."),
        "capture_gaps_total": _count("Notices of a loss between nodes, which may have included captured topics."),
        "unread_deleted_total": _count("Messages that were deleted for size or age before they were consumed."),
        "is_working": Metric("0 if the store has a problem, which `stores.list` names."),
    },
    "rpc": {
        "groups_unreadable": _count("Malformed rows about members of Raft groups."),
        "services_unreadable": _count("Malformed functions of gateways and other nodes."),
    },
    "supervision": {},
    "gateway": {
        "clients": Metric("Sessions of clients, those of single HTTP requests included."),
        "peers": Metric("Other gateways of the node that run."),
        "received_frames_total": _count("Frames received from clients."),
        "received_messages_total": _count("Messages that clients have published here."),
        "dropped_messages_total": _count("Messages that were dropped because a subscriber did not read."),
        "refused_frames_total": _count("Frames of clients that were answered with an error."),
        "slow_clients": Metric("Clients that do not read fast enough at the moment."),
        "subscriptions": Metric("Subscriptions of clients."),
        "subjects": Metric("Topics and patterns with subscribers at this gateway."),
        "remote_subjects": Metric("Topics and patterns with subscribers at other gateways."),
        "routes": Metric("Topics whose route is cached."),
        "headers": Metric("Headers of publications whose route is cached."),
        "header_misses_total": _count("Publications whose route was not cached."),
        "calls": Metric("Calls that wait for their response."),
        "calls_total": _count("Calls of this gateway's clients, refused ones included."),
        "calls_failed_total": _count(
            "Calls that ended without a result, by the code of the caller's error. A provider's own code counts as `other`.",
            "code",
        ),
        "provider_failures_total": _count(
            "Calls that a provider of this gateway has failed or not answered, for the 20 connected providers with the most.",
            "provider",
        ),
        "providers_held_back": Metric("Providers of this gateway whose calls go to others, because they fail or are silent."),
        "calls_repeated_total": _count("Calls that were repeated at another provider."),
        "overflow_bytes": Metric("Bytes of results and large calls that wait beside the queues of clients and gateways."),
        "dropped_results_total": _count("Results that were dropped because too many waited; their callers got `provider_lost`."),
        "stray_results_total": _count("Responses to calls that had ended already."),
        "functions": Metric("Functions that clients have registered."),
        "retained": Metric("Retained values that are known."),
        "retaining": Metric("Retained values on their way to the topic manager."),
        "log_readers": Metric("Follows of logs, and open requests for their history."),
        "unreachable_logs": Metric("Followed logs that cannot be read at the moment."),
        "confirmations": Metric("Requests that wait until their change is acknowledged everywhere."),
        "private_messages_total": _count("Private messages that were routed."),
        "private_unrouted_total": _count("Private messages to clients that were not connected."),
        "private_refused_total": _count("Private messages that were refused."),
        "private_lost_receipts_total": _count("Delivery acknowledgements that could not be returned to the sender."),
        "native_connections": Metric("Connections at the native port."),
        "native_accepted_total": _count("Connections accepted at the native port."),
        "native_refused_total": _count("Connections refused at the native port."),
        "native_received_bytes_total": _count("Bytes received at the native port."),
        "native_handshakes": Metric("TLS handshakes in progress."),
        "native_handshakes_failed_total": _count("TLS handshakes that failed or took too long."),
        "native_turned_away_total": _count("Connections that were closed before anything was read from them."),
        "native_over_budget_total": _count("TCP connections that were closed for too much input before their token."),
        "http_connections": Metric("HTTP and WebSocket connections."),
        "http_connections_opened": _count("HTTP and WebSocket connections that were opened."),
        "http_requests": _count("HTTP requests."),
        "http_refused": _count("HTTP requests and connections that were refused."),
        "http_late": _count("HTTP connections that were closed because a request did not arrive in time."),
        "http_failed": _count("HTTP requests that failed because of an internal error."),
        "http_in_flight": Metric("HTTP requests in progress."),
        "websockets": Metric("WebSocket connections."),
        "websockets_opened": _count("WebSocket connections that were opened."),
        "websocket_received_bytes": _count("Bytes received by WebSocket."),
        "websocket_sent_bytes": _count("Bytes sent by WebSocket."),
        "websocket_violations": _count("WebSocket connections that were closed because the client violated the protocol."),
        "websocket_failed": _count("WebSocket connections that ended because of an internal error."),
        "serving": Metric("1 if the gateway accepts clients."),
        "broadcasts": Metric("Broadcasts whose responses are being collected."),
        "http_calls_begun": Metric("Calls over HTTP whose results wait to be fetched."),
        "http_handshakes": Metric("TLS handshakes in progress."),
        "http_handshakes_failed_total": _count("TLS handshakes that failed or took too long."),
        "http_sessions": Metric("Clients that use HTTP only."),
        "http_turned_away_total": _count("Connections that were closed before anything was read from them."),
        "http_over_budget_total": _count("Connections that were closed for too much input before their token."),
        "inboxes": Metric("Clients for which this gateway keeps the order of private messages."),
        "loop_lag_ms": Metric("Delay of the gateway's event loop at the last measurement, in milliseconds."),
        "memory_bytes": Metric("Resident memory of the gateway, measured by itself."),
        **_SHEDDING,
        "shed_sessions_total": _count("Sessions that were ended for lack of memory. Most count with their connection too."),
        "shed_requests_total": _count("Requests with a large body that were refused or ended for lack of memory."),
        "private_expired_total": _count("Private messages that were not delivered in time."),
        "private_flows": Metric("Flows of private messages from clients of this gateway."),
        "private_given_total": _count("Private messages that were delivered to clients of this gateway."),
        "private_receipts_owed": Metric(
            "Delivery acknowledgements that wait until their messages are written to the clients' sockets."
        ),
        "private_waiting_bytes": Metric("Bytes of private messages that wait for a delivery acknowledgement."),
        "private_waiting_messages": Metric("Private messages that wait for a delivery acknowledgement."),
        "private_wait_timers": Metric(
            "Timers of requests that wait for the result of a private message, some expired ones included."
        ),
        "private_waits": Metric("Requests that wait for the result of a private message."),
        "rate_buckets": Metric("Tokens and addresses whose rate is limited."),
        "refused_by_load_total": _count("Connections and requests that were refused because the node was overloaded."),
        "tokens": Metric("Known tokens."),
        "wrong_token_addresses": Metric("Addresses that have presented an invalid token lately."),
        "wrong_tokens_total": _count("Tokens that were unknown, revoked or expired."),
        "bad_batches_total": _count("Malformed batches of other gateways."),
        "stray_batches_total": _count("Batches of a gateway or link that is unknown or has ended."),
        "reachable_nodes": Metric("Other nodes that are reachable."),
        "group_requests": Metric("Pending requests to Raft groups."),
        "group_requests_waiting": Metric("Requests to Raft groups that wait for a leader."),
        "group_requests_total": _count("Requests to Raft groups."),
        "group_requests_repeated_total": _count("Requests to Raft groups that were sent again."),
        "far_gateways": Metric("Reachable gateways of other nodes."),
        "mesh_ways": Metric("Sets of destination nodes of publications."),
        "mesh_waiting_bytes": Metric("Bytes of publications that wait for links."),
        "mesh_forwards_total": _count("Frames that were passed to links."),
        "mesh_dropped_messages_total": _count(
            "Messages to other nodes that were dropped for lack of a path, or at a congested link."
        ),
        "mesh_kept_bytes": Metric("Bytes of recent frames to other nodes, kept in case their path moves or breaks."),
        "mesh_resent_total": _count("Frames that were sent again because their path had moved."),
        "mesh_congested_peers": Metric("Neighbours whose link is congested."),
        "mesh_unreadable_rows_total": _count("Malformed rows of the forwarding table."),
        "mesh_received_total": _count("Frames received from other nodes."),
        "mesh_wrong_total": _count("Frames of other nodes that no gateway would send."),
        "mesh_late_total": _count("Frames of publications that were overtaken on their way and dropped."),
        "mesh_replayed_total": _count("Frames of other nodes that had arrived before."),
        "mesh_former_lives_total": _count("Frames of other nodes from before their gateway's last restart, or this one's."),
        "mesh_denied_total": _count("Calls and publications of other nodes' clients that the policy denies."),
        "mesh_missing_messages_total": _count("Messages of other nodes that were lost on their way and reported by SLOW."),
        "mesh_expired_calls_total": _count("Calls and requests of other nodes that were dropped, as their caller had given up."),
        "mesh_stray_total": _count("Frames of unknown gateways of other nodes."),
        "mesh_senders": Metric("Gateways of other nodes that send to this one."),
        "mesh_held_call_bytes": Metric("Bytes of other nodes' calls that wait until their age is known."),
        "mesh_early": Metric("Frames that wait until their gateway is known."),
        "visitors": Metric("Requests of other nodes' clients that wait for their response."),
        "visitors_total": _count("Requests of other nodes' clients."),
    },
    "link": {
        "peers": Metric("Nodes with a link over this channel."),
        "connections": Metric("Connections, those in the handshake included."),
        "opened_total": _count("Links that were opened."),
        "refused_total": _count("Connections whose handshake failed."),
        "forwarded_total": _count("Frames forwarded to other nodes."),
        "delivered_total": _count("Frames delivered to this node."),
        "queue_bytes": Metric("Bytes that wait for peers."),
        "queue_frames": Metric("Frames that wait for peers."),
        "internal_errors_total": _count("Connections that ended because of an internal error."),
        "bad_batches_total": _count("Malformed batches of other roles."),
        "stray_batches_total": _count("Batches of a role that is unknown or has ended."),
        "cookies_total": _count("First datagrams of unknown senders, which a KCP channel has answered with a cookie."),
        "datagrams_invalid_total": _count("Datagrams that a KCP channel has dropped as malformed or outside the window."),
        "relayed_peers": Metric("Peers whose link passes the signaling server."),
        "router_busy_total": _count(
            "Messages of peers' routers that were dropped because this node's router was busy; they are repeated."
        ),
        "dropped_full_total": _count("Frames dropped because the queue of the peer was full."),
        "dropped_role_full_total": _count("Frames dropped because the queue of the role that they were for was full."),
        "dropped_not_returned_total": _count("Frames dropped for lack of space that could not be returned to their origin."),
        "dropped_hops_total": _count("Frames dropped after 16 links."),
        "dropped_no_way_total": _count("Frames dropped because their destination was unreachable."),
        "dropped_removed_total": _count("Publications dropped because their origin was removed from the mesh."),
        "dropped_split_total": _count("Frames dropped because they would have returned to this node."),
        "dropped_no_role_total": _count("Frames dropped because their role does not run here or accepts none from other nodes."),
        "dropped_no_key_total": _count("Frames dropped because the key to encrypt or decrypt them was unknown."),
        "dropped_malformed_total": _count("Malformed frames."),
        "dropped_forged_total": _count("Frames whose claimed origin cannot have sent them."),
        "dropped_unsealed_total": _count("Frames that were not encrypted although they came over other nodes."),
        "dropped_broken_seal_total": _count("Frames that were altered on their way, or encrypted with another key."),
        "turned_away_not_listed_total": _count("Connections from addresses that are not in `ip_whitelist`."),
        "turned_away_too_often_total": _count(
            "Connections beyond `max_connections_per_sec`, or beyond the share of their address."
        ),
        "turned_away_too_many_total": _count("Connections refused because too many handshakes were in progress."),
    },
    "tunnel": {
        "listening": Metric("Tunnels of this node."),
        "connections": Metric("TCP connections of programs and to services."),
        "waiting_visitors": Metric("Requests of proxies and mapped paths that wait for the node of their service."),
        "udp_clients": Metric("Programs that use a UDP tunnel of this node."),
        "udp_services": Metric("Sockets to UDP services, for clients at other nodes."),
        "datagrams_lost_total": _count("Datagrams that this node has dropped."),
        "malformed_datagrams_total": _count("Malformed frames of UDP tunnels."),
        **_SHEDDING,
        **_STREAMS,
    },
    "transfer": {
        "unfinished": Metric("File transfers that this node was asked for and that have not ended."),
        "served": Metric("File transfers of other nodes that read or write here."),
        **_STREAMS,
    },
    "identity": {
        "certificate_expiry_seconds": Metric("End of this node's certificate, in seconds since 1970."),
        "renewal_failing": Metric("1 if this node's certificate has expired, or its renewal fails."),
    },
    "config": {
        "audit_lost": Metric("Audit entries that could not be written. The audit records the gap once it can be written again."),
        "changes_refused": _count("Changes of tokens that were refused because they could not be stored."),
        "changes_waiting": Metric("Changes of tokens that wait for the disk."),
        "config_refused": Metric("Errors in the present configuration file, because of which it is not used."),
        "config_revision": Metric("Revision of the configuration in use."),
        "tokens": Metric("Valid tokens."),
    },
    "telemetry": {
        "events_total": _count("Events received."),
        "events_refused_total": _count("Events that were not kept because there were too many names."),
        "events_unpublished_total": _count(
            "Events that were not published on $SYS: a queue was full, or their gateway ended before it confirmed them."
        ),
        "clients": Metric("Clients with known statistics."),
        "links_refused_total": _count("Measurements of links that were not kept because there were too many links."),
        "flights_total": _count("Files that the flight recorder has written."),
        "flights_failed_total": _count("Files that the flight recorder could not write."),
        "questions": Metric("Requests to other roles that wait for their response."),
    },
}
"""The metrics of the roles, by group and name. Each is exported as `majula_<group>_<name>`."""

PEER: Final[Mapping[str, Metric]] = {
    "rtt_seconds": Metric("Round trip of heartbeats, smoothed."),
    "loss_ratio": Metric("Share of lost heartbeats, 0 to 1."),
    "queue_bytes": Metric("Bytes that wait for the peer."),
    "queue_frames": Metric("Frames that wait for the peer."),
    "slow": Metric("1 if the peer does not read fast enough."),
    "sent_bytes_total": _count("Bytes sent to the peer since the link has opened."),
    "received_bytes_total": _count("Bytes received from the peer since the link has opened."),
    "sent_frames_total": _count("Frames sent to the peer since the link has opened."),
    "received_frames_total": _count("Frames received from the peer since the link has opened."),
    "dropped_frames_total": _count("Frames to the peer that were dropped because it did not read."),
}
"""The metrics of every link: `majula_peer_<name>`, with the labels `channel` and `peer`."""

ROLE: Final[Mapping[str, Metric]] = {
    "running": Metric("1 if the role runs."),
    "restarts_total": _count("Restarts of the role after a fault."),
    "planned_restarts_total": _count("Restarts of the role for a changed setting."),
    "up_seconds": Metric("Seconds since the role became ready."),
    "queue_bytes": Metric("Bytes that wait in the role for other roles."),
    "memory_bytes": Metric("Resident memory of the role's process."),
    "cpu_seconds_total": _count("Processor time of the role's process."),
}
"""The metrics of every role, from its supervisor and the kernel: `majula_role_<name>`."""

NODE: Final[Mapping[str, Metric]] = {
    "up_seconds": Metric("Seconds since the node was started."),
    "degraded": Metric("1 while `majula status` says `degraded`: the node has a finding that is a problem."),
    "insecure_listeners": Metric("Listeners without the protection that they could have."),
    "trees_total": _count("Starts of the whole tree of roles."),
}
"""The metrics of the node: `majula_node_<name>`, without labels."""

FINDING_NAME: Final = "majula_finding"
FINDING: Final = Metric("1 for each code that a role has among its findings; absent otherwise.", labels=("role", "code", "level"))


def metric(group: str, name: str) -> Metric:
    """The declaration of a metric. An undeclared one has no description."""
    declared = METRICS.get(group, {}).get(name) or ACTOR.get(name)
    if declared is not None:
        return declared
    return Metric("", "counter" if name.endswith("_total") else "gauge")


def metric_name(group: str, name: str, kind: Kind) -> str:
    """The exported name, `majula_<group>_<name>`; a counter ends in `_total`."""
    clean = "".join(char if char.isascii() and (char.isalnum() or char == "_") else "_" for char in name)
    if kind == "counter" and not clean.endswith("_total"):
        clean += "_total"
    return f"majula_{group}_{clean}"
