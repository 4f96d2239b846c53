"""Temporary tunnels: who holds them open, where, and until when."""

from __future__ import annotations

from math import inf
from random import Random

import pytest
from msgspec.structs import replace

from majula.config.changes.temporary import MAX_TUNNELS, TemporaryTunnels
from majula.config.schema.tunnel import Tunnel, TunnelListen, TunnelRule
from majula.errors import Conflict, InvalidRequest, LimitReached, NotFound
from majula.messages.operations import Caller
from majula.tunnel.operations import TunnelOpenRequest, TunnelStartRequest

NONE = TemporaryTunnels()
DB = TunnelOpenRequest("b", "5432", "15432", for_s=30)
USUAL = Tunnel()


def opened(
    tunnels: TemporaryTunnels,
    request: TunnelOpenRequest = DB,
    *,
    client: str = "me",
    who: str = "token",
    now: float = 0.0,
    section: Tunnel = USUAL,
) -> TemporaryTunnels:
    listen = tunnels.addresses(request, section, Random(1).sample)[0]
    return tunnels.changed(request, listen, section, caller=Caller(who, client), now=now)


def test_tunnel_is_a_rule_between_two_loopback_addresses() -> None:
    (rule,) = opened(NONE).rules
    assert (rule.name, rule.listen, rule.node, rule.target) == ("temporary-15432", "127.0.0.1:15432", "b", "127.0.0.1:5432")


def test_tcp_and_udp_have_a_tunnel_each_at_one_port() -> None:
    rules = opened(opened(NONE), replace(DB, target="5432/udp")).rules
    assert [(rule.name, rule.target, rule.protocol) for rule in rules] == [
        ("temporary-15432", "127.0.0.1:5432", "tcp"),
        ("temporary-15432-udp", "127.0.0.1:5432", "udp"),
    ]


def test_tunnel_ends_with_its_time_unless_its_client_repeats_the_request() -> None:
    once, twice = opened(NONE), opened(opened(NONE), now=20.0)
    assert (NONE.next_end(), once.next_end(), twice.next_end()) == (inf, 30.0, 50.0)
    assert (len(once.at(30.0).rules), len(twice.at(30.0).rules)) == (0, 1)


def test_restarted_actor_has_the_same_tunnels_for_another_30_seconds() -> None:
    found = TemporaryTunnels.restored(opened(NONE).stored(), 100.0)
    assert (found.rules, found.next_end()) == (opened(NONE).rules, 130.0)
    assert opened(found, now=110.0).next_end() == 140.0


@pytest.mark.parametrize("data", [b"", b"\xff", b"\x81"])
def test_without_a_usable_file_there_are_none(data: bytes) -> None:
    assert TemporaryTunnels.restored(data, 100.0) == NONE


def test_tunnel_is_closed_by_its_own_client_only() -> None:
    closing = TunnelOpenRequest("b", "5432", "15432", for_s=0)
    assert opened(opened(NONE), closing).rules == ()
    with pytest.raises(Conflict, match="another client"):
        opened(opened(NONE), closing, client="another")


def test_program_that_has_restarted_gets_its_tunnel_again() -> None:
    assert opened(opened(NONE), client="another", now=1.0).next_end() == 31.0
    with pytest.raises(Conflict, match="another client"):
        opened(opened(NONE), replace(DB, target="5433"), client="another")
    with pytest.raises(Conflict, match="another client"):
        opened(opened(NONE), who="another token")


def test_tunnel_that_lasts_is_closed_by_any_client_with_the_same_token() -> None:
    request = replace(DB, for_s=None, name="db")
    lasting = opened(NONE, request)
    assert (lasting.next_end(), TemporaryTunnels.restored(lasting.stored(), 100.0)) == (inf, lasting)
    with pytest.raises(Conflict, match="another client"):
        opened(lasting, replace(request, for_s=0), who="another token")
    assert opened(lasting, replace(request, for_s=0), client="another") == NONE


def test_two_tunnels_share_neither_name_nor_address() -> None:
    named = opened(NONE, replace(DB, name="db"))
    assert [rule.name for rule in named.rules] == ["db"]
    with pytest.raises(Conflict, match=r"another tunnel listens at 127\.0\.0\.1:15432"):
        opened(named, replace(DB, name="other"))
    with pytest.raises(Conflict, match=r"another tunnel listens at 127\.0\.0\.1:15432"):
        opened(opened(NONE), replace(DB, target="5433"))
    assert [rule.listen for rule in opened(named, replace(DB, name="db", listen="15433")).rules] == ["127.0.0.1:15433"]


@pytest.mark.parametrize(
    ("listen", "target"),
    [
        ("0.0.0.0:15432", "1"),
        ("192.0.2.7:15432", "1"),
        ("example.org:15432", "1"),
        (":15432", "1"),
        ("5432x", "1"),
        ("80", "1"),
        ("15432", "b"),
    ],
)
def test_client_without_admin_rights_listens_on_loopback_only(listen: str, target: str) -> None:
    with pytest.raises(InvalidRequest):
        opened(NONE, TunnelOpenRequest("b", target, listen))


def test_file_says_where_clients_may_listen() -> None:
    section = Tunnel(listen=(TunnelListen(address="10.0.0.0/8", ports=("80", "8000-8001")),))
    (rule,) = opened(NONE, replace(DB, listen="10.0.0.7:080"), section=section).rules
    assert (rule.name, rule.listen) == ("temporary-10.0.0.7:80", "10.0.0.7:80")
    refusal = r"may not listen at 127\.0\.0\.1:15432: `tunnel\.listen` of this node allows 10\.0\.0\.0/8 \(ports 80, 8000-8001\);"
    with pytest.raises(InvalidRequest, match=refusal):
        opened(NONE, section=section)
    with pytest.raises(InvalidRequest, match="allows nothing"):
        opened(NONE, section=Tunnel(listen=()))


@pytest.mark.parametrize("listen", ["127.0.0.1:15432", "localhost:15432", "LOCALHOST:15432", " 15432 "])
def test_address_may_be_written_in_several_ways(listen: str) -> None:
    assert opened(NONE, replace(DB, listen=listen, target=":5432")).rules == opened(NONE).rules


def test_registered_tunnel_is_a_rule_once_it_is_started() -> None:
    request = replace(DB, name="db", starts=False, for_s=None)
    registered = opened(NONE, request)
    assert registered.rules == ()
    for start in (TunnelStartRequest("db"), TunnelStartRequest("localhost:15432")):
        rule, started = registered.started(start, Caller("token", "me"))
        assert started.rules == (rule,)
        assert opened(started, request).rules == (rule,)
        assert opened(started, replace(request, target="1")).rules == ()
    with pytest.raises(NotFound):
        registered.started(TunnelStartRequest("other"), Caller("token", "me"))


def test_port_0_takes_one_that_is_allowed_and_that_no_other_tunnel_has() -> None:
    section = Tunnel(listen=(TunnelListen(address="127.0.0.1", ports=("8000-8002",)),))
    tunnels = opened(NONE, replace(DB, listen="8001"), section=section)
    free = tunnels.addresses(replace(DB, listen="127.0.0.1:0"), section, Random(1).sample)
    assert sorted(free) == ["127.0.0.1:8000", "127.0.0.1:8002"]
    for _ in free:
        tunnels = opened(tunnels, replace(DB, listen=""), section=section)
    with pytest.raises(Conflict, match="every port that"):
        opened(tunnels, replace(DB, listen=""), section=section)
    usual = {int(listen.rpartition(":")[2]) for listen in NONE.addresses(replace(DB, listen=""), USUAL, Random(1).sample)}
    assert len(usual) > 1
    assert min(usual) >= 32_768


def test_repeated_request_without_a_port_keeps_it() -> None:
    request = replace(DB, listen="", name="db")
    once = opened(NONE, request)
    assert opened(once, request, now=5.0).rules == once.rules


def test_file_goes_before_temporary_tunnels() -> None:
    tunnels = opened(opened(NONE), replace(DB, listen="15433", name="db"))
    rule = TunnelRule(name="db", listen="127.0.0.1:1", node="b", target="127.0.0.1:1")
    assert [left.name for left in tunnels.beside(Tunnel(rules=(rule,))).rules] == ["temporary-15432"]
    assert tunnels.beside(Tunnel(listen=())) == NONE
    with pytest.raises(Conflict, match="the file of this node has a tunnel db"):
        opened(NONE, replace(DB, name="db"), section=Tunnel(rules=(rule,)))


def test_port_of_a_tunnel_of_the_file_is_in_use() -> None:
    rule = TunnelRule(name="db", listen="127.0.0.1:15432", node="b", target="127.0.0.1:1")
    section = Tunnel(rules=(rule,), listen=(TunnelListen(address="127.0.0.1", ports=("15432-15433",)),))
    with pytest.raises(Conflict, match=r"another tunnel listens at 127\.0\.0\.1:15432"):
        opened(NONE, section=section)
    assert NONE.addresses(replace(DB, listen=""), section, Random(1).sample) == ("127.0.0.1:15433",)
    assert opened(NONE, section=replace(section, rules=(replace(rule, at="b"),))).rules


def test_number_of_tunnels_is_limited() -> None:
    tunnels = NONE
    for port in range(2_000, 2_000 + MAX_TUNNELS):
        tunnels = opened(tunnels, TunnelOpenRequest("b", "1", str(port)))
    opened(tunnels, TunnelOpenRequest("b", "1", "2000"))
    with pytest.raises(LimitReached):
        opened(tunnels)
