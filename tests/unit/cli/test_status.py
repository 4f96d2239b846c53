"""The status, for people."""

from __future__ import annotations

import shlex
from typing import Any

import msgspec
import pytest

import majula
from majula import findings
from majula.api.cli.output import seconds, size
from majula.api.cli.status import render as render_status
from majula.api.cli.status import render_answer
from majula.api.node_status import read_status
from majula.errors import Unavailable
from majula.telemetry.operations import RoleLine, StatusAnswer


def render(values: dict[str, Any], room: int = 0) -> str:
    return render_status(read_status(values), room)


def role(**fields: Any) -> dict[str, Any]:
    plain = {
        "role": "router",
        "state": "running",
        "pid": 7,
        "restarts": 0,
        "deaths": [],
        "retry_in_s": -1.0,
        "up_s": 3.0,
        "queues": {},
        "is_fresh": True,
    }
    return plain | fields


def status(*roles: dict[str, Any]) -> dict[str, Any]:
    return {
        "node_id": "n1",
        "version": majula.__version__,
        "state": "serving",
        "pid": 1,
        "up_s": 60.0,
        "data_dir": "/d",
        "run_dir": "/r",
        "addresses": [{"name": "http-1", "role": "gateway:1", "address": "http://127.0.0.1:1/majula"}],
        "roles": list(roles),
    }


def test_role_is_shown_with_its_pid_and_state() -> None:
    assert any(line.split()[:3] == ["router", "running", "7"] for line in render(status(role())).splitlines())


def test_paths_and_addresses_can_be_pasted_into_a_shell() -> None:
    folder = "/var/lib/my node"
    address = {"name": "native-1", "role": "gateway:1", "address": f"unix:{folder}/native-1.sock"}
    text = render(status() | {"data_dir": folder, "run_dir": folder, "addresses": [address]})
    assert [shlex.split(line) for line in text.splitlines()[1:4]] == [
        ["data", folder],
        ["run", folder],
        [f"unix:{folder}/native-1.sock", "gateway:1"],
    ]


def test_restart_is_shown_with_its_reason() -> None:
    death = {"ago_s": 5.0, "reason": "killed by SIGKILL", "incarnation": 1}
    text = render(status(role(restarts=1, deaths=[death])))
    assert "5.0 s ago  router: killed by SIGKILL" in text


def test_role_that_does_not_run_shows_when_it_is_tried_again() -> None:
    text = render(status(role(state="quarantined", pid=0, up_s=-1.0, retry_in_s=42.0)))
    assert "quarantined (42 s)" in text


def test_role_whose_supervisor_does_not_answer_is_marked() -> None:
    assert "running (last known: its supervisor does not answer)" in render(status(role(is_fresh=False)))


def test_clients_that_do_not_read_are_named_with_their_gateway() -> None:
    shown = render(status(role(role="gateway:1", statistics={"slow_client_names": "ann bob"}), role()))
    assert "  gateway:1: ann bob\n" in shown + "\n" and shown.count("too slow to read") == 1


def test_links_are_shown_with_their_peers_and_how_many_nodes_can_be_reached() -> None:
    shown = render(
        status(
            role(role="router", statistics={"nodes_reached": 4, "nodes_away": 1, "nodes_absent": 1, "unreachable_names": "d e"}),
            role(role="link:in", statistics={"peer_names": "b c"}),
            role(role="link:out", statistics={}),
        )
    ).splitlines()
    assert "  mesh 4 other nodes reachable, 2 unreachable: d e (see `majula nodes` and `majula links`)" in shown
    assert "  link:in: b c" in shown and "  link:out: no peer" in shown


def test_node_without_links_says_nothing_of_a_mesh() -> None:
    assert "mesh" not in render(status(role(statistics={"nodes_reached": 0})))


def test_peers_that_do_not_read_are_named_with_their_channel() -> None:
    shown = render(status(role(role="link:in", statistics={"slow_peer_names": "b"})))
    assert "too slow to read their messages (see `majula links`):\n  link:in: b" in shown


def test_answer_of_another_node_is_shown_as_that_of_this_one() -> None:
    line = RoleLine(role="gateway:1", state="running", pid=9, restarts=0, up_s=3.0, statistics={"slow_client_names": "ann"})
    shown = render_answer(StatusAnswer("far", "1.2", "serving", 60.0, (line,), insecure=("open",)))
    assert shown.startswith("node far: serving (version 1.2, up 60 s)\n  insecure: open\n")
    assert "  gateway:1: ann" in shown.splitlines()


def test_later_version_is_shown_with_its_unknown_states_codes_and_levels() -> None:
    found = [{"code": "later", "text": "news", "level": "notice", "since_s": 1}]
    line = role(state="asleep", findings=found, statistics={"a": [1], "b": None, "c": True}, colour="red")
    shown = render(status(line) | {"state": "moving", "findings": found, "zone": {}, "configuration": {"revision": 1, "a": 2}})
    assert shown.startswith("node n1: moving (") and "  warning: news" in shown and "asleep" in shown


def test_node_between_two_trees_is_shown() -> None:
    assert render(status() | {"state": "recovering", "configuration": None}).startswith("node n1: recovering (")


def test_path_that_is_not_utf_8_is_kept() -> None:
    assert msgspec.to_builtins(read_status(status() | {"file": "/\udcff"}))["file"] == "/\udcff"


@pytest.mark.parametrize("odd", [{"roles": None}, {"roles": [1]}, {"findings": [{}]}, {"pid": "one"}])
def test_malformed_status_counts_as_no_answer(odd: dict[str, Any]) -> None:
    with pytest.raises(Unavailable, match="cannot read the status"):
        read_status(status() | odd)


def test_queues_are_summed_up() -> None:
    assert "3 KiB" in render(status(role(queues={"a1": 1_024, "a2": 2_048})))


@pytest.mark.parametrize(
    ("value", "shown"), [(0.41, "0.4 s"), (12.0, "12 s"), (180.0, "3 min"), (18_000.0, "5 h"), (200_000.0, "2 d")]
)
def test_duration_reads_as_people_say_it(value: float, shown: str) -> None:
    assert seconds(value) == shown


@pytest.mark.parametrize(("value", "shown"), [(5, "5 B"), (5_000, "5 KiB"), (5_000_000, "4.8 MiB")])
def test_size_reads_as_people_say_it(value: int, shown: str) -> None:
    assert size(value) == shown


def test_reason_that_quotes_a_stranger_cannot_reach_the_terminal_raw() -> None:
    death = {"ago_s": 1.0, "reason": "ValueError: \x1b[2Jgone\nrouter: fine", "incarnation": 1}
    shown = render(status(role(deaths=[death])))
    assert "\x1b" not in shown
    assert "\\x1b[2Jgone\\nrouter: fine" in shown


def test_both_answers_name_the_same_findings() -> None:
    found = (
        findings.DISK_FULL("the disk of /d is full", role="runner"),
        findings.PROXY_DOWN("shop is down", role="proxy_manager"),
        findings.RESTART_NEEDED("waits for a restart: data_dir", role="config"),
    )
    answer = StatusAnswer("n1", "1.2", "serving", 60.0, (), findings=found)
    for text in (render(status() | {"findings": msgspec.to_builtins(found)}), render_answer(answer)):
        assert text.startswith("node n1: degraded (")
        assert text.splitlines()[1] == "  problem: the disk of /d is full; proxy_manager: shop is down"
        assert "  warning: config: waits for a restart: data_dir" in text.splitlines()


def test_node_that_is_too_old_to_notice_an_upgrade_is_named_by_the_command() -> None:
    assert f"runs version 0.2.0, but {majula.__version__} is installed" in render(status() | {"version": "0.2.0"})
    assert "installed" not in render(status() | {"version": majula.__version__})


def test_listener_without_protection_is_shown() -> None:
    text = render(status() | {"insecure": ["the gateway on 0.0.0.0:1 is served without TLS"]})
    assert "  insecure: the gateway on 0.0.0.0:1 is served without TLS" in text.splitlines()


def test_damaged_file_of_an_earlier_version_is_shown_with_the_way_back() -> None:
    text = render({**status(), "damaged": ["/data/boot_epoch is damaged (it is empty): restore it"]})
    assert "  problem: /data/boot_epoch is damaged (it is empty): restore it" in text.splitlines()


def test_node_with_a_problem_is_not_shown_as_serving() -> None:
    problem = "identity: its certificate has expired"
    answer = StatusAnswer("n1", "1.2", "serving", 60.0, (), problem=problem)
    for text in (render(status(role()) | {"problem": problem}), render_answer(answer)):
        assert text.startswith("node n1: degraded (")
        assert text.splitlines()[1] == f"  problem: {problem}"


def test_terminal_begins_with_each_finding_and_one_next_step_for_a_code() -> None:
    found = (
        findings.PROXY_DOWN("shop is down", role="proxy_manager"),
        findings.Finding("later", "a \x1b[2J\nb", "problem", "runner"),
        findings.PROXY_DOWN("blog is down", role="proxy_manager"),
        findings.RESTART_NEEDED("waits for a restart: data_dir", role="config"),
    )
    answer = StatusAnswer("n1", "1.2", "serving", 60.0, (), findings=found)
    for text in (render(status() | {"findings": msgspec.to_builtins(found)}, 80), render_answer(answer, 80)):
        assert text.startswith("node n1: degraded (")
        assert text.splitlines()[1:8] == [
            "  problem: proxy_manager: shop is down [proxy_down]",
            "  problem: proxy_manager: blog is down [proxy_down]",
            f"     next: {findings.PROXY_DOWN.next_step}",
            "  problem: a \\x1b[2J\\nb [later]",
            "  warning: config: waits for a restart: data_dir [restart_needed]",
            f"     next: {findings.RESTART_NEEDED.next_step}",
            "",
        ]
        assert text.count("waits for a restart") == 1


def test_narrow_terminal_keeps_paths_and_commands_of_a_finding_whole() -> None:
    path = f"/{'a' * 50}"
    shown = render(status() | {"problem": f"others can read the key {path}: run `chmod 600 '/a  b'` now"}, 30)
    assert [line.strip() for line in shown.splitlines()[1:7]] == [
        *("problem: others can read the", "key", f"{path}:", "run", "`chmod 600 '/a  b'`", "now")
    ]


def test_healthy_node_is_the_same_on_a_terminal_and_in_a_pipe() -> None:
    assert render(status(role()), 80) == render(status(role()))


@pytest.mark.parametrize("room", [0, 200])
def test_control_socket_of_an_earlier_version_is_shown_with_what_its_details_say(room: int) -> None:
    old = status(
        role(role="identity", statistics={"warning": "b does not renew"}),
        role(role="raft_group:g", statistics={"missing_names": "b c"}),
    )
    shown = render(old | {"configuration": {"revision": 3, "restart": ["a", "b"], "refused": ["line 2"]}}, room)
    assert [line for line in shown.splitlines() if line.startswith(("  problem", "  warning"))] == [
        "  problem: configuration refused, revision 3 stays: line 2",
        "  warning: waits for a restart: a, b",
        "  warning: identity: b does not renew",
        "  warning: raft_group:g cannot reach b c",
    ]
