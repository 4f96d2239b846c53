"""Operations on tunnels: each is one change of the configuration's text."""

from __future__ import annotations

from typing import Any

import pytest

from majula.config.changes.editing import edited
from majula.config.changes.tunnels import TunnelChange, tunnel_change
from majula.config.plain import given_values
from majula.errors import Conflict, InvalidRequest, NotFound
from majula.tunnel.operations import ExposeRequest, TunnelAddRequest, TunnelRemoveRequest

NONE = b"node_id: a\n"
TEXT = b"""\
node_id: a
tunnel:
  rules:
    # for the accountants
    - {name: db, listen: "127.0.0.1:5432", node: b, target: "127.0.0.1:5432"}
  expose:
    - {address: 127.0.0.1, ports: [8080]}  # the web server
    - {address: 10.0.0.0/8, ports: [80, 443], nodes: [b]}
"""


def after(request: TunnelChange, text: bytes = TEXT) -> dict[str, Any]:
    change = tunnel_change(request, text).change
    assert change is not None
    found: dict[str, Any] = given_values(edited(text, change))["tunnel"]
    return found


@pytest.mark.parametrize(
    ("request_", "expected"),
    [
        (TunnelAddRequest("15432", "b:5433"), ("b-5433", "127.0.0.1:15432", "b", "127.0.0.1:5433")),
        (TunnelAddRequest("0.0.0.0:80", "b:10.0.0.7:80"), ("b-10.0.0.7-80", "0.0.0.0:80", "b", "10.0.0.7:80")),
        (TunnelAddRequest("[::1]:80", "b:[fd00::1]:80", "web"), ("web", "[::1]:80", "b", "[fd00::1]:80")),
    ],
)
@pytest.mark.parametrize("text", [NONE, TEXT])
def test_added_tunnel_is_the_last_one(request_: TunnelAddRequest, expected: tuple[str, ...], text: bytes) -> None:
    assert tuple(after(request_, text)["rules"][-1].values()) == expected


def test_proxy_protocol_is_a_key_of_its_tunnel_only() -> None:
    assert [rule.get("proxy_protocol") for rule in after(TunnelAddRequest("1", "b:1", proxy_protocol=True))["rules"]] == [
        None,
        True,
    ]


def test_node_that_listens_is_a_key_of_its_tunnel() -> None:
    assert after(TunnelAddRequest("8080", "a:80", at="house"))["rules"][-1]["at"] == "house"


@pytest.mark.parametrize("request_", [TunnelAddRequest("53", "b:53/UDP"), TunnelAddRequest("53", "b:53", protocol="udp")])
def test_protocol_is_given_as_such_or_behind_the_port(request_: TunnelAddRequest) -> None:
    rule = after(request_)["rules"][-1]
    assert (rule["name"], rule["target"], rule["protocol"]) == ("b-53-udp", "127.0.0.1:53", "udp")


@pytest.mark.parametrize(
    ("listen", "address"),
    [
        (" 8080 ", "127.0.0.1:8080"),
        ("LocalHost:8080", "127.0.0.1:8080"),
        (":8080", "0.0.0.0:8080"),
        ("*:8080", "0.0.0.0:8080"),
        ("[::1]:8080", "[::1]:8080"),
    ],
)
def test_port_of_a_tunnel_may_be_written_as_in_other_programs(listen: str, address: str) -> None:
    assert after(TunnelAddRequest(listen, " b: 53 "))["rules"][-1] == {
        "name": "b-53",
        "listen": address,
        "node": "b",
        "target": "127.0.0.1:53",
    }


def test_comments_stay_when_a_tunnel_is_added() -> None:
    change = tunnel_change(TunnelAddRequest("1", "b:1"), TEXT).change
    assert change is not None
    text = edited(TEXT, change)
    assert b"# for the accountants" in text and b"# the web server" in text


def test_tunnel_is_removed_by_its_name() -> None:
    assert after(TunnelRemoveRequest("db"))["rules"] == []


@pytest.mark.parametrize(
    ("request_", "error", "text"),
    [
        (TunnelAddRequest("1", "b:1", "db"), Conflict, "there is already a tunnel db, at 127.0.0.1:5432: choose another name"),
        (TunnelAddRequest("1", "5432"), InvalidRequest, "expected garage:5432, garage:10.0.0.7:5432 or"),
        (TunnelAddRequest("1", "5432:b"), InvalidRequest, "'5432:b' names no service behind a node"),
        (TunnelAddRequest("1", "http://b:80"), InvalidRequest, "'http://b:80' names no service behind a node"),
        (TunnelAddRequest("1", "b:::1:80"), InvalidRequest, r"or garage:\[::1\]:5432"),
        (TunnelAddRequest("1", "b:1/tcp", protocol="udp"), InvalidRequest, "leave out /tcp"),
        (TunnelAddRequest("1", "b:1/sctp"), InvalidRequest, "leave out /sctp"),
        (ExposeRequest("53/udp"), InvalidRequest, "by TCP and by UDP: leave out /udp"),
        (TunnelRemoveRequest("bd"), NotFound, "there is no tunnel 'bd'; there are db"),
        (ExposeRequest("localhost"), InvalidRequest, "'localhost' has no port"),
        (ExposeRequest("8080", ("b",), remove=True), NotFound, r"from b alone: it is exposed to \*"),
        (ExposeRequest("10.0.0.0/8:80,443", ("c",), remove=True), NotFound, "from c alone: it is exposed to b"),
        (ExposeRequest("80", remove=True), NotFound, "tunnel.expose has no entry for exactly 80"),
    ],
)
def test_change_that_cannot_be_made_is_refused(request_: TunnelChange, error: type[Exception], text: str) -> None:
    with pytest.raises(error, match=text):
        tunnel_change(request_, TEXT)


@pytest.mark.parametrize(
    ("request_", "entry"),
    [
        (ExposeRequest("5432"), {"address": "127.0.0.1", "ports": ["5432"]}),
        (ExposeRequest("80, 443", ("b,c",)), {"address": "127.0.0.1", "ports": ["80", "443"], "nodes": ["b", "c"]}),
        (ExposeRequest("Localhost:5432"), {"address": "127.0.0.1", "ports": ["5432"]}),
        (ExposeRequest("10.0.0.7:5432", ("b", "c-*")), {"address": "10.0.0.7", "ports": ["5432"], "nodes": ["b", "c-*"]}),
        (ExposeRequest("[fd00::/8]:80-90"), {"address": "fd00::/8", "ports": ["80-90"]}),
    ],
)
@pytest.mark.parametrize("text", [NONE, TEXT])
def test_exposed_service_is_a_further_entry(request_: ExposeRequest, entry: dict[str, Any], text: bytes) -> None:
    before = given_values(text).get("tunnel", {}).get("expose", [])
    assert after(request_, text)["expose"] == [*before, entry]


def test_service_that_is_exposed_again_has_one_entry_at_its_place() -> None:
    first, second = after(ExposeRequest("8080", ("c",)))["expose"]
    assert (first, second["address"]) == ({"address": "127.0.0.1", "ports": ["8080"], "nodes": ["c"]}, "10.0.0.0/8")


def test_exposed_service_is_withdrawn() -> None:
    assert [entry["address"] for entry in after(ExposeRequest("8080", remove=True))["expose"]] == ["10.0.0.0/8"]


@pytest.mark.parametrize(("to", "remaining"), [(("b",), [["c"]]), (("b", "c"), []), (("*",), [])])
def test_service_is_withdrawn_only_from_the_named_nodes(to, remaining) -> None:
    entries = after(ExposeRequest("10.0.0.0/8:80,443", to, remove=True), TEXT.replace(b"[b]", b"[b, c]"))["expose"]
    assert [entry["nodes"] for entry in entries[1:]] == remaining
