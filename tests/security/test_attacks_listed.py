"""Every attack that is due has a test by its number, somewhere below `tests`; what is not due yet stands here with its reason."""

from __future__ import annotations

from pathlib import Path

from tests.named import functions_of, missing

TESTS = Path(__file__).parents[1]

DUE = {
    1: "scan of a default install",
    2: "a listener beyond loopback without TLS and proof",
    3: "a default or weak token",
    4: "wrong tokens",
    5: "comparison of secrets",
    6: "WebSocket of another site",
    7: "foreign Host",
    8: "cross-site POST",
    9: "GET that changes something",
    10: "a token in a URL",
    11: "request smuggling, direct and through a proxy",
    12: "slow clients",
    13: "bombs",
    14: "broken WebSockets",
    15: "beyond the scopes",
    16: "one id, two clients",
    17: "a hundred thousand of everything",
    18: "control characters",
    21: "a token that is revoked",
    22: "generated requests",
    23: "TLS and proofs between nodes",
    24: "a handshake that was recorded",
    25: "KCP packets that are replayed, reordered or altered",
    26: "first KCP packets from invented addresses",
    27: "lengths and frames that are none",
    28: "bombs in what nodes send",
    29: "a node that speaks for another",
    30: "invented nodes, links that flap",
    31: "a node on the way that alters",
    32: "a handshake that is changed",
    33: "a tunnel to loopback or metadata addresses",
    34: "a name that resolves to another address when it is dialled",
    35: "a tunnel to the node's own ports",
    36: "a tunnel of a node that may not have it",
    37: "too many connections through a tunnel, and a reader that stops",
    38: "syntax of nginx in the entry of a proxy",
    39: "paths that leave their prefix, and forged forwarding headers",
    41: "a proxy with a dead target",
    43: "paths that leave a shared folder",
    44: "links and special files in a shared folder",
    45: "a target that exists or is being written, and quota",
    46: "wrong blocks, and resuming with another file",
    47: "huge sizes and numbers of files",
    48: "amplification by UDP",
    49: "an id with another key, and a single-use token used at once",
    50: "candidates that are addresses of strangers",
    51: "relaying under another name, to an unknown node, to an address",
    52: "a signaling server that swaps nodes",
    53: "idle connections and floods of registrations",
    54: "the signaling server is down",
    55: "Raft messages of a node that is no member, and a member that keeps asking for votes",
    56: "a flipped bit in the file of a Raft member",
    57: "reads at a Raft leader that was replaced",
    58: "a candidate of an election group that another node has forged",
    59: "pickles, other users",
    60: "a second runner",
    61: "what YAML guesses",
    62: "secrets in what is shown; the bundle for support comes later",
    63: "floods of the log",
    64: "fuzzing",
    65: "unsafe calls",
}

LATER = {
    "19 and 20": "there is no console yet",
}

STRANGERS = "cluster/mesh/test_mesh_strangers.py"
AUTHORITY = "cluster/identity/test_mesh_authority.py"
FLOODS = "cluster/mesh/test_mesh_floods.py"
FORWARDING = "unit/link/test_forwarding.py"
EXPOSE = "unit/tunnel/test_expose.py"
MEMBERS = "cluster/raft/test_raft_members.py"
HISTORY = "cluster/raft/test_raft_faults.py::test_history_is_linearizable_when_the_leader_fails"
ELSEWHERE = {
    23: (
        f"{AUTHORITY}::test_a_node_of_another_authority_is_refused_and_both_sides_say_so",
        f"{AUTHORITY}::test_a_certificate_that_is_not_good_enough_is_refused",
        f"{AUTHORITY}::test_a_token_proves_nothing_to_a_node_with_an_authority",
        "unit/identity/test_trust.py::test_node_with_another_key_than_the_pin_is_refused",
        f"{STRANGERS}::test_a_node_that_takes_the_id_of_another_one_with_another_key_is_refused",
        f"{STRANGERS}::test_a_handshake_through_somebody_who_ends_tls_is_refused",
        f"{STRANGERS}::test_tls_before_1_3_is_refused",
        "unit/link/test_handshake.py::test_a_proof_that_is_bound_to_another_certificate_is_refused",
        "unit/link/test_admission.py::test_who_is_turned_away_is_told_once_a_minute_with_how_often",
    ),
    24: (
        f"{STRANGERS}::test_a_recorded_handshake_proves_nothing_later",
        "unit/link/test_handshake.py::test_a_recording_of_a_handshake_opens_nothing",
    ),
    25: (
        "cluster/mesh/test_kcp.py::test_repeated_reordered_and_replayed_packets_change_nothing",
        "cluster/mesh/test_kcp.py::test_altered_packet_ends_the_connection_and_nothing_altered_arrives",
    ),
    26: ("netns/test_first_packets.py::test_first_packets_of_invented_addresses_leave_no_state_and_a_node_links_meanwhile",),
    27: (
        f"{STRANGERS}::test_garbage_before_the_handshake_closes_that_connection_alone",
        f"{STRANGERS}::test_garbage_of_a_linked_node_closes_its_connection_alone",
        "unit/link/test_protocol.py::test_a_frame_over_the_limit_is_refused_by_its_length_alone",
    ),
    28: (
        f"{STRANGERS}::test_garbage_before_the_handshake_closes_that_connection_alone",
        f"{STRANGERS}::test_garbage_of_a_linked_node_closes_its_connection_alone",
    ),
    29: (
        f"{STRANGERS}::test_a_linked_node_that_speaks_in_the_name_of_another_one_is_counted_and_named",
        f"{FORWARDING}::test_unicast_in_the_open_counts_from_its_origin_itself_only",
        f"{FORWARDING}::test_nobody_outside_speaks_for_this_node",
        f"{FORWARDING}::test_a_loop_between_the_links_of_a_node_ends_here",
        f"{FORWARDING}::test_no_header_that_a_peer_can_write_raises",
    ),
    30: (
        f"{FLOODS}::test_nodes_that_a_neighbour_invents_fill_the_table_up_to_its_bound_and_disturb_nobody",
        f"{FLOODS}::test_a_node_whose_links_flap_is_heard_of_now_and_then_only",
    ),
    31: (
        f"{STRANGERS}::test_a_node_on_the_way_that_alters_a_sealed_body_is_found_out_and_nothing_wrong_arrives",
        f"{FORWARDING}::test_a_sealed_frame_that_was_changed_on_the_way_is_found_out",
    ),
    32: (
        "unit/link/test_handshake.py::test_a_version_below_the_lowest_is_refused",
        "unit/link/test_handshake.py::test_a_hello_that_was_changed_on_the_way_breaks_the_proof",
    ),
    33: (f"{EXPOSE}::test_loopback_link_local_and_metadata_addresses_need_an_entry_of_their_own",),
    34: (f"{EXPOSE}::test_name_is_dialled_at_those_of_its_addresses_that_are_exposed",),
    35: (
        f"{EXPOSE}::test_ports_of_the_node_itself_are_never_reached",
        "unit/config/schema/test_tunnel.py::test_every_port_of_the_node_is_known_as_its_own",
    ),
    36: (
        f"{EXPOSE}::test_entry_counts_for_its_ports_and_nodes",
        "cluster/tunnel/test_tunnels.py::test_service_that_is_not_exposed_is_refused_by_its_node",
        "cluster/tunnel/test_udp_tunnels.py::test_service_that_is_not_exposed_is_refused_by_its_node",
    ),
    37: (
        "cluster/tunnel/test_tunnels.py::test_connections_beyond_the_limit_are_reset_and_the_others_go_on",
        "cluster/tunnel/test_tunnels.py::test_client_that_reads_nothing_stops_its_service_and_no_other",
    ),
    55: (
        f"{MEMBERS}::test_frames_of_a_node_that_is_no_member_are_dropped_and_reported",
        "unit/raft/test_elections.py::test_member_that_was_cut_off_does_not_disturb_the_leader_when_it_returns",
    ),
    56: (
        "unit/raft/test_store.py::test_a_flipped_bit_is_found_and_the_file_named_or_it_changes_nothing",
        "unit/raft/test_members.py::test_newcomer_does_not_count_before_the_others_have_readmitted_it",
        f"{MEMBERS}::test_member_with_a_damaged_file_names_it_and_returns_once_it_is_moved_away",
        HISTORY,
    ),
    57: ("unit/raft/test_reads.py::test_leader_that_was_replaced_answers_no_read", HISTORY),
    58: (
        "unit/election/test_input.py::test_a58_node_cannot_announce_the_candidate_or_the_token_of_another",
        "unit/election/test_input.py::test_a58_node_without_the_scope_neither_takes_duty_nor_moves_the_counter",
        "unit/election/test_input.py::test_a58_malformed_row_is_refused_and_counted",
        "netns/test_elections.py::test_partition_puts_two_on_duty_and_the_higher_token_stays",
    ),
}
"""Attacks between nodes are tried where nodes are linked, under names that say what happens."""

TRANSFER = set(range(43, 48))  # in unit/transfer
SIGNALING = set(range(48, 55))
"""These have their numbers, and stand beside the other tests of signaling."""
PROXIES = {38, 39, 41}
"""These have their numbers, and stand beside the other tests of proxies."""


def by_number() -> dict[int, list[str]]:
    found: dict[int, list[str]] = {}
    for path in sorted(TESTS.rglob("test_*.py")):
        for name in functions_of(path):
            if name.startswith("test_a"):
                for word in name.split("_")[1:4]:
                    if word[:1] == "a" and word[1:].isdigit():
                        found.setdefault(int(word[1:]), []).append(f"{path.relative_to(TESTS)}::{name}")
    return found


def test_every_attack_that_is_due_has_a_test() -> None:
    assert set(DUE) - set(by_number()) - set(ELSEWHERE) == set()


def test_the_tests_of_attacks_between_nodes_are_there() -> None:
    assert missing(f"tests/{test}" for tests in ELSEWHERE.values() for test in tests) == []


def test_attacks_on_the_gateway_and_the_host_are_tried_in_this_folder() -> None:
    here = {number for number, names in by_number().items() if any(name.startswith(("security/", "fuzz/")) for name in names)}
    assert set(DUE) - set(ELSEWHERE) - SIGNALING - TRANSFER - PROXIES - here == set()
