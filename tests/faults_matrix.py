"""Which actor does what under which fault, and which test holds it: the table of docs/operations/faults.md, as data.

A cell that no test can have says why. A cell's figure is what its test has recorded in tests/results.
"""

from __future__ import annotations

from dataclasses import dataclass

from majula.roles import KINDS

COLUMNS = ("SIGKILL", "SIGSTOP", "exception", "slow consumer", "disk full", "other")


@dataclass(frozen=True)
class Cell:
    """One fault of one actor.

    words: what happens, for the reader. test: `path::name`; empty: there is none to have, and `words` say why.
    figure: role and fault of what was recorded; empty: nothing to measure.
    """

    words: str
    test: str = ""
    figure: tuple[str, str] = ("", "")


_FAULTS = "tests/cluster/faults/test_node_faults.py"
_RUNNER = "tests/cluster/faults/test_runner_faults.py"
_LIFE = "tests/cluster/node/test_node_lifecycle.py"
_CLIENTS = "tests/cluster/faults/test_clients_faults.py"
_GATEWAY = "tests/actors/gateway/test_gateway.py"
_LOST_GATEWAY = f"{_GATEWAY}::test_death_of_a_gateway_costs_its_clients_a_connection_and_the_others_a_clear_error"
_TREE = "tests/actors/supervision/test_supervisor.py"
_LOST_SUPERVISOR = f"{_TREE}::test_children_of_a_supervisor_that_dies_end_with_it_and_live_again"
_HARMED = f"{_CLIENTS}::test_it_is_replaced_with_those_below_it_and_nobody_else"
_RUNNER_KILLED = f"{_CLIENTS}::test_killed_runner_leaves_no_process_and_the_next_one_serves_its_clients"
_RAISED = (
    "tests/actors/control/test_deaths.py::test_dead_control_actors_come_back_with_what_they_knew_and_gateways_keep_it_meanwhile"
)
_FULL = f"{_RUNNER}::test_node_on_a_full_disk_serves_and_refuses_only_what_needs_disk"
_TELEMETRY = "tests/actors/control/test_telemetry.py"
_CUTS = "tests/cluster/mesh/test_mesh_cuts.py"
_MESH = "tests/cluster/mesh/test_mesh_processes.py"
_KCP = "tests/cluster/mesh/test_kcp.py"
_LOST_KCP = "tests/actors/link/test_channels.py::test_kcp_link_that_hangs_or_raises_is_gone_at_the_other_side_and_dialed_again"
_SIGNALING = "tests/cluster/signaling/test_signaling.py"
_LOST_SERVER = f"{_SIGNALING}::test_a54_direct_link_outlasts_the_server_and_nodes_register_again"
_LOST_SIGNALING_LINK = f"{_SIGNALING}::test_links_of_a_lost_link_actor_are_dialed_again"
_BRIDGE = "tests/cluster/nats/test_nats_bridge.py"
_TUNNELS = "tests/cluster/tunnel/test_tunnels.py"
_LOST_TUNNEL = f"{_TUNNELS}::test_killed_tunnel_actor_resets_its_connections_and_takes_new_ones"
_TRANSFERS = "tests/cluster/transfer/test_transfer_faults.py"
_PROXIES = "tests/cluster/proxy/test_proxies.py"
_LOST_NGINX = f"{_PROXIES}::test_nginx_is_started_anew_and_no_connection_is_refused"
_MEMBERS = "tests/cluster/raft/test_raft_members.py"
_LOST_LEADER = "tests/cluster/raft/test_raft.py::test_writes_go_on_when_the_process_of_the_leader_fails"
_STORES = "tests/cluster/store/test_store_faults.py"
_ROLES = "tests/cluster/faults/test_lost_roles.py"
_LOST_IDENTITY = f"{_ROLES}::test_identity_returns_with_the_same_key"
_LOST_CATALOG = f"{_ROLES}::test_list_of_stores_returns_with_their_messages"
_LOST_AUTO_LINK = f"{_ROLES}::test_automatic_link_is_dialed_again"
_TRANSIT = f"{_MESH}::test_traffic_through_a_node_goes_on_while_its_control_actors_are_killed"
_LOST = f"{_CUTS}::test_reliable_messages_survive_a_lost_link_of_a_triangle_once_each_and_in_order"
_SILENT = f"{_CUTS}::test_topics_and_calls_take_another_way_when_a_link_falls_silent"
_NO_CONSUMER = Cell("sends no data to clients")
_NO_DISK = Cell("writes nothing to disk")


def _first_row(role: str) -> dict[str, Cell]:
    """The row of an actor that has none of its own yet. It demands the test that CONTRIBUTING.md shows."""
    replaced = Cell("it is replaced, and answers again", f"tests/cluster/faults/test_{role}.py::test_{role}_answers_again")
    return dict.fromkeys(COLUMNS, Cell("not tested")) | {"SIGKILL": replaced, "SIGSTOP": replaced}


def _control(role: str, slow: Cell, other: Cell) -> dict[str, Cell]:
    """The actors of the control plane: traffic goes on by the last table."""
    return {
        "SIGKILL": Cell("traffic continues by the latest tables; replaced within 1 s", _HARMED, (role, "SIGKILL under load")),
        "SIGSTOP": Cell("detected in 3 s, replaced in 4 s", _HARMED, (role, "SIGSTOP under load")),
        "exception": Cell("as SIGKILL", _RAISED, (role, "exception in handler")),
        "slow consumer": slow,
        "disk full": _NO_DISK,
        "other": other,
    }


MATRIX: dict[str, dict[str, Cell]] = {
    "runner": {
        "SIGKILL": Cell(
            "no process is left after 1 s",
            _RUNNER_KILLED,
            ("runner", "SIGKILL"),
        ),
        "SIGSTOP": Cell(
            "killed while it hangs: no process is left",
            _RUNNER_KILLED,
            ("runner", "SIGSTOP"),
        ),
        "exception": Cell(
            "the node ends with exit code 70 and the reason",
            f"{_RUNNER}::test_exception_in_the_runner_ends_the_node_with_70_and_its_reason",
            ("runner", "exception"),
        ),
        "slow consumer": Cell(
            "if nobody reads its log, lines are lost and nothing waits",
            "tests/security/test_logs.py::test_a63_standard_error_that_nobody_reads_stops_no_process",
        ),
        "disk full": Cell("continues", _FULL, ("runner", "disk full")),
        "other": Cell(
            "a second start is refused and names the running process",
            f"{_LIFE}::test_second_start_on_the_same_data_directory_is_refused_naming_the_pid",
        ),
    },
    "root supervisor": {
        "SIGKILL": Cell("the runner restarts the tree within 2 s", _HARMED, ("supervisor:root", "SIGKILL under load")),
        "SIGSTOP": Cell("detected in 3 s, replaced in 5 s", _HARMED, ("supervisor:root", "SIGSTOP under load")),
        "exception": Cell(
            "as SIGKILL",
            f"{_TREE}::test_nothing_is_left_below_a_root_supervisor_that_dies",
            ("supervisor:root", "exception in handler"),
        ),
        "slow consumer": _NO_CONSUMER,
        "disk full": Cell("continues", _FULL),
        "other": Cell(
            "repeated deaths: the node ends with exit code 70",
            f"{_FAULTS}::test_tree_that_dies_again_and_again_ends_the_node_with_its_reason",
        ),
    },
    "Thespian's admin": {
        "SIGKILL": Cell("the runner restarts the tree within 2 s", _HARMED, ("admin", "SIGKILL under load")),
        "SIGSTOP": Cell("the same, detected in 3 s", _HARMED, ("admin", "SIGSTOP under load")),
        "exception": Cell("not tested, because it is Thespian's code; as SIGKILL"),
        "slow consumer": _NO_CONSUMER,
        "disk full": _NO_DISK,
        "other": Cell("`status` answers while processes hang", f"{_CLIENTS}::test_status_answers_while_a_supervisor_is_stopped"),
    },
    "supervisor": {
        "SIGKILL": Cell(
            "its children end with it and are restarted within 2 s",
            _LOST_SUPERVISOR,
            ("supervisor", "SIGKILL"),
        ),
        "SIGSTOP": Cell(
            "detected in 3 s, replaced in 5 s",
            _LOST_SUPERVISOR,
            ("supervisor", "SIGSTOP"),
        ),
        "exception": Cell(
            "as SIGKILL",
            _LOST_SUPERVISOR,
            ("supervisor", "exception in handler"),
        ),
        "slow consumer": _NO_CONSUMER,
        "disk full": _NO_DISK,
        "other": Cell("a failed start is repeated", f"{_TREE}::test_start_that_fails_for_want_of_processes_is_tried_again"),
    },
    "router": _control(
        "router",
        Cell(
            "its messages overtake queued data",
            "tests/unit/actorsystem/test_outbox.py::test_control_is_written_before_data_that_was_queued_earlier",
        ),
        Cell(
            "the newer process is known by its incarnation, not by the clock",
            _HARMED,
        ),
    ),
    "router, of a mesh": {
        "SIGKILL": Cell(
            "on a node on the way: traffic between others continues, nothing is lost", _TRANSIT, ("transit router", "SIGKILL")
        ),
        "SIGSTOP": Cell("as on a single node: traffic continues by the latest tables", _HARMED),
        "exception": Cell(
            "no announcement of another node causes one",
            "tests/unit/routing/test_hostile_neighbours.py::test_no_number_that_a_node_announces_ends_the_router",
        ),
        "slow consumer": Cell(
            "requests of a neighbour are stored up to a bound",
            "tests/unit/routing/test_hostile_neighbours.py::test_what_a_neighbour_wants_is_noted_up_to_a_bound",
        ),
        "disk full": _NO_DISK,
        "other": Cell(
            "after a partition, all nodes reach each other again",
            f"{_CUTS}::test_nodes_that_lost_each_other_find_each_other_again",
            ("router", "merge"),
        ),
    },
    "link": {
        "SIGKILL": Cell(
            "on a node on the way: topics and calls resume within 1 s, open calls end at once, no private message is lost",
            f"{_MESH}::test_traffic_through_a_node_goes_on_after_its_link_is_killed",
            ("link", "SIGKILL in transit"),
        ),
        "SIGSTOP": Cell(
            "its peers detect it in 1 s; it is replaced in 4 s",
            "tests/actors/link/test_channels.py::test_a_peer_that_the_router_names_is_dialed_found_by_its_silence_and_left",
        ),
        "exception": Cell(
            "as SIGKILL",
            "tests/actors/link/test_link.py::test_a_link_that_dies_is_gone_at_the_other_side_and_dialed_again",
            ("link", "exception in handler"),
        ),
        "slow consumer": Cell(
            "a node that reads nothing: bounded and reported; the others lose nothing",
            "tests/cluster/mesh/test_mesh_floods.py::test_a_peer_that_stops_reading_is_bounded_and_named_and_others_are_served",
        ),
        "disk full": _NO_DISK,
        "other": Cell("cut: another path at once", _LOST, ("link", "cut default")),
    },
    "link, more": {
        "SIGKILL": Cell(
            "at any moment of a handshake: the nodes link again",
            f"{_MESH}::test_killing_an_actor_at_any_moment_of_a_handshake_leaves_a_mesh_that_links",
        ),
        "SIGSTOP": Cell("silent but not closed: another path in 1 s", _SILENT, ("link", "silent default")),
        "exception": Cell(
            "an unusable certificate file: the old certificate stays",
            "tests/actors/link/test_channels.py::test_certificate_is_replaced_while_it_runs_and_a_bad_one_is_not_taken",
        ),
        "slow consumer": Cell(
            "gateways are told and stop sending",
            "tests/actors/link/test_channels.py::test_peer_that_does_not_read_is_named_and_gateways_are_told_to_stop",
        ),
        "disk full": _NO_DISK,
        "other": Cell("half-open: detected in 1 s", _LOST, ("link", "half-open default")),
    },
    "link by KCP": {
        "SIGKILL": Cell(
            "at either end: linked again within 2 s, no private message is lost",
            f"{_KCP}::test_killed_link_is_linked_again_and_loses_no_private_message",
            ("kcp client", "SIGKILL"),
        ),
        "SIGSTOP": Cell("its peers detect it in 1 s", _LOST_KCP),
        "exception": Cell("as SIGKILL", _LOST_KCP, ("kcp client", "exception in handler")),
        "slow consumer": Cell(
            "gateways are told and stop sending",
            "tests/actors/link/test_channels.py::test_peer_that_does_not_read_is_named_and_gateways_are_told_to_stop",
        ),
        "disk full": _NO_DISK,
        "other": Cell(
            "the address of the peer changes: dialed again",
            f"{_KCP}::test_node_whose_address_changes_dials_again",
            ("kcp client", "new address"),
        ),
    },
    "proxy_manager": {
        "SIGKILL": Cell(
            "nginx ends with it; both are back within 2 s, and no connection is refused",
            _LOST_NGINX,
            ("proxy_manager", "SIGKILL"),
        ),
        "SIGSTOP": Cell("detected in 3 s; then as SIGKILL", _LOST_NGINX, ("proxy_manager", "SIGSTOP")),
        "exception": Cell(
            "a change that `nginx -t` refuses causes none; the configuration stays",
            f"{_PROXIES}::test_refused_changes_and_dry_runs_change_nothing",
        ),
        "slow consumer": Cell("nginx buffers no bodies", f"{_PROXIES}::test_event_streams_and_large_bodies_pass_unbuffered"),
        "disk full": Cell(
            "a change is refused and reported; the configuration stays",
            f"{_PROXIES}::test_change_on_a_full_disk_is_refused_and_reported",
        ),
        "other": Cell("nginx is killed: back within 2 s, and no old worker is left", _LOST_NGINX, ("nginx", "SIGKILL")),
    },
    "tunnel": {
        "SIGKILL": Cell(
            "connections through it are reset; new ones wait for the next process",
            _LOST_TUNNEL,
            ("tunnel", "SIGKILL"),
        ),
        "SIGSTOP": Cell(
            "detected in 3 s; then as SIGKILL",
            _LOST_TUNNEL,
            ("tunnel", "SIGSTOP"),
        ),
        "exception": Cell(
            "no frame of another node causes one",
            "tests/unit/stream/test_streams.py::test_wrong_frame_ends_its_stream_alone",
        ),
        "slow consumer": Cell(
            "its service waits; other connections do not",
            f"{_TUNNELS}::test_client_that_reads_nothing_stops_its_service_and_no_other",
        ),
        "disk full": _NO_DISK,
        "other": Cell(
            "the link is cut: connections go on when there is a path again",
            f"{_TUNNELS}::test_download_is_whole_although_its_link_is_cut",
        ),
    },
    "tunnel, more": {
        "SIGKILL": Cell("at the node that connects to the service: the same", _LOST_TUNNEL, ("tunnel at the service", "SIGKILL")),
        "SIGSTOP": Cell("likewise", _LOST_TUNNEL, ("tunnel at the service", "SIGSTOP")),
        "exception": Cell(
            "a malformed request ends its own connection",
            "tests/unit/tunnel/test_request.py::test_malformed_request_is_a_protocol_error",
        ),
        "slow consumer": Cell(
            "connections beyond the limit are reset; the others go on",
            f"{_TUNNELS}::test_connections_beyond_the_limit_are_reset_and_the_others_go_on",
        ),
        "disk full": _NO_DISK,
        "other": Cell(
            "50 SSH sessions whose link is cut for 5 s lose no output",
            "tests/conformance/clients/test_tunnels.py::test_ssh_sessions_lose_no_output_while_a_link_is_cut",
        ),
    },
    "transfer": {
        "SIGKILL": Cell(
            "the copy goes on from its last verified block",
            f"{_TRANSFERS}::test_copy_goes_on_from_its_last_block_when_an_actor_fails",
            ("transfer", "SIGKILL"),
        ),
        "SIGSTOP": Cell(
            "detected in 3 s; then as SIGKILL",
            f"{_TRANSFERS}::test_copy_goes_on_from_its_last_block_when_an_actor_fails",
            ("transfer", "SIGSTOP"),
        ),
        "exception": Cell(
            "that transfer fails with its reason",
            f"{_TRANSFERS}::test_exception_fails_that_transfer_only",
            ("transfer", "exception"),
        ),
        "slow consumer": Cell(
            "a disk that hangs stops only its own transfer",
            f"{_TRANSFERS}::test_disk_that_hangs_holds_up_no_other_transfer_and_memory_is_bounded",
        ),
        "disk full": Cell(
            "507, nothing under the final name; goes on when there is room",
            f"{_TRANSFERS}::test_full_disk_leaves_no_final_name_and_the_copy_goes_on_when_there_is_room",
            ("transfer", "disk full"),
        ),
        "other": Cell(
            "a wrong digest: the block is sent again three times, then the transfer fails",
            f"{_TRANSFERS}::test_block_with_a_wrong_digest_is_sent_again_three_times",
            ("transfer", "wrong digest"),
        ),
    },
    "transfer, more": {
        "SIGKILL": Cell(
            "at the sender: the same",
            f"{_TRANSFERS}::test_copy_goes_on_from_its_last_block_when_an_actor_fails",
            ("transfer at the sender", "SIGKILL"),
        ),
        "SIGSTOP": Cell(
            "likewise",
            f"{_TRANSFERS}::test_copy_goes_on_from_its_last_block_when_an_actor_fails",
            ("transfer at the sender", "SIGSTOP"),
        ),
        "exception": Cell(
            "a malformed message ends its own transfer",
            "tests/unit/transfer/test_refusals.py::test_a46_truncated_or_malformed_stream_leaves_no_file",
        ),
        "slow consumer": Cell(
            "without progress it is given up after a day",
            f"{_TRANSFERS}::test_transfer_without_progress_is_given_up_and_its_partial_files_are_removed",
        ),
        "disk full": Cell(
            "a new transfer gets 507 before its first byte",
            f"{_TRANSFERS}::test_full_disk_leaves_no_final_name_and_the_copy_goes_on_when_there_is_room",
        ),
        "other": Cell(
            "the other node restarts: 20 GB go on at 90 %",
            f"{_TRANSFERS}::test_copy_of_20_gb_goes_on_at_90_percent_when_the_other_node_returns",
            ("transfer", "node restart"),
        ),
    },
    "nats": {
        "SIGKILL": Cell("it is restarted, and topics flow again", f"{_BRIDGE}::test_killed_bridge_is_replaced"),
        "SIGSTOP": Cell("detected in 3 s; nothing comes twice", f"{_BRIDGE}::test_topics_flow_again_in_order_after_each_fault"),
        "exception": Cell("bad input is refused and counted", f"{_BRIDGE}::test_bad_input_is_refused_and_the_connection_stays"),
        "slow consumer": Cell(
            "a frozen server is given up",
            "tests/cluster/nats/test_nats_connection.py::test_frozen_server_is_given_up_although_messages_wait_for_it",
        ),
        "disk full": _NO_DISK,
        "other": Cell(
            "no server: calls get `unavailable`, 2 MiB of topics wait",
            f"{_BRIDGE}::test_without_servers_calls_fail_at_once_and_topics_wait_within_their_bound",
        ),
    },
    "raft_group": {
        "SIGKILL": Cell("at the leader: writes go on, no acknowledged one is lost", _LOST_LEADER, ("raft_group", "SIGKILL")),
        "SIGSTOP": Cell("as SIGKILL, after the election timeout", _LOST_LEADER, ("raft_group", "SIGSTOP")),
        "exception": Cell(
            "that group alone restarts", "tests/actors/control/test_raft_group.py::test_exception_restarts_that_group_only"
        ),
        "slow consumer": Cell(
            "a member that is too far behind gets a copy",
            f"{_MEMBERS}::test_node_joins_as_a_learner_gets_a_copy_of_what_the_log_has_no_more_and_leaves",
        ),
        "disk full": Cell(
            "writes get `disk_full` while a majority is full",
            "tests/cluster/raft/test_raft_faults.py::test_group_whose_disks_are_full_says_so_and_goes_on_when_there_is_room",
        ),
        "other": Cell(
            "a damaged file: that member stops, and gets a copy once the file is moved away",
            f"{_MEMBERS}::test_member_with_a_damaged_file_names_it_and_returns_once_it_is_moved_away",
        ),
    },
    "store": {
        "SIGKILL": Cell(
            "all stores of the node restart; no confirmed append is lost or doubled",
            f"{_STORES}::test_no_confirmed_append_is_lost_or_doubled_when_store_gateway_or_node_is_killed",
        ),
        "SIGSTOP": Cell("as SIGKILL, once it is detected", f"{_STORES}::test_store_that_hangs_is_replaced"),
        "exception": Cell("not tested apart: it ends the process of the stores, as SIGKILL does"),
        "slow consumer": Cell(
            "messages wait on disk; a full queue refuses appends",
            "tests/cluster/store/test_store_contract.py::test_full_queue_refuses_until_messages_are_done",
        ),
        "disk full": Cell(
            "appends get `disk_full`; consumers go on",
            "tests/unit/store/test_database.py::test_full_disk_refuses_appends_lets_consumers_go_on_and_loses_nothing",
        ),
        "other": Cell(
            "a damaged file: that store refuses all requests, and names the command that saves the rest",
            f"{_STORES}::test_damaged_file_is_named_in_status_and_errors_and_other_stores_go_on",
        ),
    },
    "stores": {
        "SIGKILL": Cell("the stores restart with it, and are listed again", _LOST_CATALOG),
        "SIGSTOP": Cell("as SIGKILL, once it is detected", _LOST_CATALOG),
        "exception": Cell("not tested apart"),
        "slow consumer": _NO_CONSUMER,
        "disk full": _NO_DISK,
        "other": Cell("nothing but `majula store list` depends on it"),
    },
    "gateway": {
        "SIGKILL": Cell(
            "clients reconnect within 2 s; their subscriptions, functions and private messages continue",
            "tests/cluster/clients/test_messages_sdk.py::test_nothing_is_lost_doubled_or_overtaken_while_two_gateways_are_killed_in_turn",
            ("near gateway", "SIGKILL under load"),
        ),
        "SIGSTOP": Cell("detected in 3 s, replaced in 4 s", _HARMED, ("near gateway", "SIGSTOP under load")),
        "exception": Cell(
            "as SIGKILL",
            _LOST_GATEWAY,
            ("gateway:2", "exception in handler"),
        ),
        "slow consumer": Cell(
            "bounded, told and reported; the others lose nothing",
            "tests/cluster/clients/test_clients_beside_bad_peers.py::test_a_subscriber_that_reads_nothing_is_bounded_named_and_told_and_the_others_get_all",
        ),
        "disk full": Cell("507 for requests that need the disk; all others work", _FULL),
        "other": Cell(
            "in one request: 500 with a trace id; the connection stays open",
            "tests/unit/http/test_transport.py::test_a_fault_of_ours_is_told_by_its_trace_id_alone",
        ),
    },
    "gateway, more": {
        "SIGKILL": Cell(
            "every call ends in its result or one clear error",
            f"{_CLIENTS}::test_every_call_ended_in_its_answer_or_one_clear_error",
        ),
        "SIGSTOP": Cell(
            "the other gateway loses nothing",
            f"{_GATEWAY}::test_a_gateway_that_is_stopped_costs_the_other_bounded_memory_and_no_message",
        ),
        "exception": Cell(
            "in one connection: only that connection ends",
            "tests/unit/http/test_transport.py::test_a_fault_in_a_connection_ends_that_connection_alone",
        ),
        "slow consumer": Cell(
            "a client that reads nothing for 60 s is disconnected",
            "tests/unit/native/test_native.py::test_a_client_that_takes_no_byte_for_too_long_is_cut_off",
        ),
        "disk full": Cell(
            "a crash recording is shown, but not written",
            f"{_TELEMETRY}::test_recording_that_cannot_be_written_is_said_so_and_harms_nothing",
        ),
        "other": Cell(
            "a silent client is pinged twice, 20 s apart, then disconnected",
            "tests/unit/native/test_native.py::test_a_silent_client_is_pinged_twice_and_then_given_up",
        ),
    },
    "topic_manager": _control(
        "topic_manager",
        Cell(
            "a gateway that hangs delays no other",
            "tests/actors/control/test_topic_manager.py::test_gateway_that_is_stopped_for_a_moment_holds_up_nobody_else",
        ),
        Cell(
            "retained values are collected again",
            "tests/actors/control/test_topic_manager.py::test_retained_values_survive_a_sigkill_of_the_topic_manager",
            ("topic_manager", "SIGKILL with 64 MiB retained"),
        ),
    ),
    "rpc_broker": _control(
        "rpc_broker",
        Cell(
            "calls to a provider with a full queue end in `overloaded`",
            "tests/unit/gateway/rpc/test_calls.py::test_a_provider_with_too_much_to_answer_is_overloaded",
        ),
        Cell(
            "calls of a lost gateway end in one clear error",
            _LOST_GATEWAY,
        ),
    ),
    "election_group": {
        "SIGKILL": Cell(
            "the gateways return its rows; nobody loses duty",
            "tests/cluster/election/test_elections.py::test_nobody_loses_duty_when_the_actor_is_killed",
            ("election_group", "SIGKILL"),
        ),
        "SIGSTOP": Cell(
            "a holder loses duty by its own clock",
            "tests/cluster/election/test_elections.py::test_holder_loses_duty_by_its_own_clock_while_the_actor_is_paused",
        ),
        "exception": Cell(
            "as SIGKILL",
            "tests/actors/control/test_election_group.py::test_duty_outlasts_an_exception_in_the_actor",
            ("election_group", "exception in handler"),
        ),
        "slow consumer": _NO_CONSUMER,
        "disk full": _NO_DISK,
        "other": Cell(
            "partition: two holders without `backed_by`; their tokens differ",
            "tests/netns/test_elections.py::test_partition_puts_two_on_duty_and_the_higher_token_stays",
        ),
    },
    "signaling": {
        "SIGKILL": Cell("direct links do not notice; nodes register again", _LOST_SERVER, ("signaling", "SIGKILL")),
        "SIGSTOP": Cell("detected in 3 s, then as SIGKILL", _LOST_SERVER, ("signaling", "SIGSTOP")),
        "exception": Cell("ends that connection only", f"{_SIGNALING}::test_invalid_message_ends_only_its_connection"),
        "slow consumer": Cell(
            "its packets are dropped; KCP sends them again",
            "tests/unit/signaling/test_registry.py::test_full_queue_drops_and_counts_for_that_receiver_only",
        ),
        "disk full": _NO_DISK,
        "other": Cell(
            "connections without a proof end after 15 s",
            f"{_SIGNALING}::test_a53_connections_without_a_proof_are_limited_and_closed",
        ),
    },
    "link:signaling": {
        "SIGKILL": Cell("its links are dialed again", _LOST_SIGNALING_LINK, ("link:signaling", "SIGKILL")),
        "SIGSTOP": Cell("detected in 3 s, then as SIGKILL", _LOST_SIGNALING_LINK, ("link:signaling", "SIGSTOP")),
        "exception": Cell("as a link by KCP"),
        "slow consumer": Cell("as a link by KCP"),
        "disk full": _NO_DISK,
        "other": Cell("the server is gone: direct links stay", _LOST_SERVER),
    },
    "link:auto": {
        "SIGKILL": Cell("its links are dialed again", _LOST_AUTO_LINK),
        "SIGSTOP": Cell("as SIGKILL, once it is detected", _LOST_AUTO_LINK),
        "exception": Cell("as a link"),
        "slow consumer": Cell("as a link"),
        "disk full": _NO_DISK,
        "other": Cell(
            "a peer falls silent: it is dialed again",
            "tests/actors/link/test_channels.py::test_a_peer_that_the_router_names_is_dialed_found_by_its_silence_and_left",
        ),
    },
    "identity": {
        "SIGKILL": Cell("it returns with the same key", _LOST_IDENTITY),
        "SIGSTOP": Cell("as SIGKILL, once it is detected", _LOST_IDENTITY),
        "exception": Cell("not tested apart: it ends its process, as SIGKILL does"),
        "slow consumer": _NO_CONSUMER,
        "disk full": Cell(
            "a removal that cannot be stored is an error, and shows in the node's health",
            "tests/cluster/identity/test_removal.py::test_removal_that_cannot_be_stored_shows_in_the_health_and_voids_invites_all_the_same",
        ),
        "other": Cell(
            "a forged removal is not kept",
            "tests/unit/identity/test_removals.py::test_forged_removal_is_not_kept_and_does_not_silence_the_true_one",
        ),
    },
    "config": {
        "SIGKILL": Cell("no effect on traffic and sessions", _HARMED, ("config", "SIGKILL under load")),
        "SIGSTOP": Cell(
            "detected in 3 s; clients connect and disconnect as before",
            "tests/cluster/access/test_tokens_node.py::test_clients_with_tokens_come_and_go_while_the_owner_of_the_tokens_hangs",
            ("config", "SIGSTOP"),
        ),
        "exception": Cell(
            "as SIGKILL",
            _RAISED,
            ("config", "exception in handler"),
        ),
        "slow consumer": Cell("gateways keep their copy", _RAISED),
        "disk full": Cell(
            "changes are refused with 507 until there is space",
            "tests/actors/control/test_config.py::test_full_disk_refuses_changes_with_507_and_reads_go_on_and_it_clears_by_itself",
            ("config", "disk full"),
        ),
        "other": Cell(
            "an invalid or damaged file: the old configuration stays",
            "tests/cluster/config/test_config_reload.py::test_wrong_file_at_sighup_leaves_the_old_one_and_status_shows_why",
        ),
    },
    "telemetry": {
        "SIGKILL": Cell(
            "clients notice nothing",
            "tests/cluster/telemetry/test_insight.py::test_death_of_telemetry_costs_clients_nothing_and_it_comes_back",
            ("telemetry", "SIGKILL"),
        ),
        "SIGSTOP": Cell(
            "detected in 3 s",
            "tests/cluster/telemetry/test_insight.py::test_death_of_telemetry_costs_clients_nothing_and_it_comes_back",
            ("telemetry", "SIGSTOP"),
        ),
        "exception": Cell(
            "as SIGKILL",
            _RAISED,
            ("telemetry", "exception in handler"),
        ),
        "slow consumer": Cell(
            "drops events, never blocks",
            f"{_TELEMETRY}::test_flood_of_events_is_kept_within_bounds_and_published_in_order",
        ),
        "disk full": Cell(
            "no recording; an event says so",
            f"{_TELEMETRY}::test_recording_that_cannot_be_written_is_said_so_and_harms_nothing",
        ),
        "other": Cell(
            "`/metrics` answers 503 or 504",
            "tests/cluster/telemetry/test_insight.py::test_death_of_telemetry_costs_clients_nothing_and_it_comes_back",
        ),
    },
}
MATRIX |= {role: _first_row(role) for name in KINDS if (role := name.removesuffix(":")) not in MATRIX}


@dataclass(frozen=True)
class Everywhere:
    """A fault that every actor answers in the same way."""

    fault: str
    cells: tuple[Cell, ...]


_JUMP = "tests/cluster/faults/test_wall_clock.py"
EVERY_ACTOR = (
    Everywhere(
        "the wall clock jumps by an hour, forward and backward",
        (
            Cell(
                "no process, session or call ends",
                f"{_JUMP}::test_jump_of_the_clock_by_an_hour_ends_no_process_no_session_and_no_call",
                ("every actor", "clock forward"),
            ),
            Cell(
                "tokens expire by it, with a minute of tolerance",
                f"{_JUMP}::test_token_expires_by_the_wall_clock_and_not_before_its_leeway",
            ),
        ),
    ),
    Everywhere(
        "out of memory (RLIMIT_AS)",
        (
            Cell("control actors: as an exception", _RAISED, ("router", "out of memory")),
            Cell("gateway", _LOST_GATEWAY, ("gateway:2", "out of memory")),
            Cell(
                "supervisors",
                _LOST_SUPERVISOR,
                ("supervisor", "out of memory"),
            ),
            Cell(
                "a gateway and the topic manager, starved under load",
                "tests/cluster/faults/test_out_of_memory.py::test_role_without_memory_ends_and_is_started_again",
                ("gateway", "out of memory"),
            ),
        ),
    ),
    Everywhere(
        "invalid data from a peer",
        (
            Cell(
                "an invalid frame closes its connection",
                "tests/actors/actorsystem/test_traffic.py::test_garbage_closes_its_connection_and_leaves_the_actor_alone",
            ),
            Cell(
                "so does an undecodable message",
                "tests/actors/actorsystem/test_traffic.py::test_message_that_does_not_decode_closes_its_connection_and_leaves_the_actor_alone",
            ),
            Cell(
                "at a gateway, no other client is affected",
                f"{_GATEWAY}::test_garbage_from_clients_and_from_an_actor_harms_nobody",
            ),
            Cell(
                "a pickle sent to any socket of a node is not executed",
                "tests/security/test_host.py::test_a59_pickle_to_any_socket_of_a_node_runs_nothing_and_ends_nobody",
            ),
        ),
    ),
)


ALONE = {
    role: f"tests/actors/control/test_alone.py::test_{role}_answers_alone_and_its_parent_sees_its_death"
    for role in ("router", "topic_manager", "rpc_broker", "election_group")
}
"""The tests that kill an actor alone in an `ActorSystem`."""


def named_tests() -> list[str]:
    """Every test that this module names, each once."""
    rows = [cell for row in MATRIX.values() for cell in row.values()]
    rows += [cell for every in EVERY_ACTOR for cell in every.cells]
    return sorted({cell.test for cell in rows if cell.test} | set(ALONE.values()))
