"""The section `tunnel` of a node's file, and what the node makes of it."""

from __future__ import annotations

import msgspec
import pytest

from majula.config import NodeConfig
from majula.config.changes.compare import active_config
from majula.config.checks.reach import reachable
from majula.config.derive import child_changes, settings_of
from majula.config.role_settings import listening_of
from majula.errors import ConfigError
from majula.tunnel.settings import Exposed, OwnPort, TunnelSettings
from tests.unit.config.files import Files

NODE = """\
node_id: a
majula_servers:
  - port: 18080
    native: {tcp: "127.0.0.1:18081"}
channels:
  - {type: server, listen_addr: "127.0.0.1:29090"}
"""
TUNNEL = """\
tunnel:
  rules:
    - {name: db, listen: "127.0.0.1:15432", node: b, target: "db.internal:5432"}
  expose:
    - {address: 127.0.0.1, ports: [8080, 9000-9009], nodes: [b]}
"""


def tunnel_settings(config: NodeConfig) -> TunnelSettings:
    found = settings_of(config)["tunnel"]
    assert isinstance(found, TunnelSettings)
    return found


def test_rule_listens_by_a_socket_that_the_main_process_holds(files: Files) -> None:
    config = files.load(NODE + TUNNEL).config
    (rule,) = tunnel_settings(config).rules
    (held,) = (found for found in listening_of(config) if found.role == "tunnel")
    (child,) = (one for one in settings_of(config)["supervisor:data"].children if one.role == "tunnel")
    assert (held.name, held.host, held.port) == (rule.socket, "127.0.0.1", 15432)
    assert child.sockets == (rule.socket,)


def test_tcp_and_udp_use_the_same_port_by_two_sockets(files: Files) -> None:
    udp = '    - {name: db-udp, listen: "127.0.0.1:15432", node: b, target: "db.internal:5432", protocol: udp}\n'
    config = files.load(NODE + TUNNEL.replace("  expose:", udp + "  expose:")).config
    held = [found for found in listening_of(config) if found.role == "tunnel"]
    assert [(found.port, found.protocol) for found in held] == [(15432, "tcp"), (15432, "udp")]
    assert len({found.name for found in held}) == 2


def test_node_without_channels_rules_and_exposed_services_has_no_tunnel_actor(files: Files) -> None:
    assert "tunnel" not in settings_of(files.load(NODE.partition("channels:")[0]).config)


def test_exposed_ports_are_numbers_and_ranges(files: Files) -> None:
    expose = tunnel_settings(files.load(NODE + TUNNEL).config).expose
    assert expose == (Exposed(address="127.0.0.1", ports=((8080, 8080), (9000, 9009)), nodes=("b",)),)


def test_every_port_of_the_node_is_known_as_its_own(files: Files) -> None:
    own_ports = tunnel_settings(files.load(NODE + TUNNEL).config).own_ports
    assert set(own_ports) == {OwnPort("tcp", "127.0.0.1", port) for port in (15432, 18080, 18081, 29090)}


def test_changed_rule_reaches_the_running_actor(files: Files) -> None:
    started = files.load(NODE + TUNNEL).config
    newest = active_config(started, files.load(NODE + TUNNEL.replace("15432", "15433")).config)
    before, after = (msgspec.msgpack.encode(settings_of(config)["supervisor:data"]) for config in (started, newest))
    assert tunnel_settings(newest).rules[0].listen == "127.0.0.1:15433"
    assert child_changes(before, after) == {}


def test_rule_of_another_nodes_port_opens_none_here(files: Files) -> None:
    loaded = files.load(NODE + TUNNEL.replace("15432", "18080").replace("node: b", "node: a, at: c"))
    (rule,) = tunnel_settings(loaded.config).rules
    children = settings_of(loaded.config)["supervisor:data"].children
    (child,) = (found for found in children if found.role == "tunnel")
    assert (rule.at, child.sockets, [found.role for found in listening_of(loaded.config)]) == ("c", (), ["link:server-29090"])
    assert "tunnel db: node c listens on 127.0.0.1:18080 and reaches db.internal:5432 here" in reachable(loaded.config)


def test_rule_at_its_own_node_is_like_one_without_a_node(files: Files) -> None:
    config = files.load(NODE + TUNNEL.replace("node: b", "node: b, at: a", 1)).config
    assert tunnel_settings(config) == tunnel_settings(files.load(NODE + TUNNEL).config)


def test_two_tunnels_cannot_have_the_same_port_of_another_node(files: Files) -> None:
    rule = '{{name: {}, listen: "127.0.0.1:1", node: a, target: "127.0.0.1:2", at: {}}}'
    rules = [rule.format(*names) for names in ("xc", "yd", "zc")]
    with pytest.raises(ConfigError) as refused:
        files.load(f"{NODE}tunnel: {{rules: [{', '.join(rules)}]}}")
    (problem,) = refused.value.problems
    assert problem.endswith("the tunnel 'x' listens there too")


def test_check_says_who_reaches_what(files: Files) -> None:
    lines = reachable(files.load(NODE + TUNNEL.replace("127.0.0.1:15432", "0.0.0.0:15432")).config)
    assert lines[-2:] == (
        "tunnel db 0.0.0.0:15432: every machine that reaches this one, to db.internal:5432 behind node b",
        "127.0.0.1, ports 8080, 9000-9009: tunnels of nodes b",
    )


def test_check_says_where_else_than_on_loopback_clients_may_open_ports(files: Files) -> None:
    section = "tunnel: {listen: [{address: 10.0.0.7, ports: [80, 8000-8099]}, {address: 127.0.0.1}]}\n"
    assert reachable(files.load(NODE + section).config)[-1] == "10.0.0.7, ports 80, 8000-8099: temporary tunnels may listen there"


@pytest.mark.parametrize(
    ("old", "new", "problem"),
    [
        ("15432", "29090", "the channel 'server-29090' listens on 127.0.0.1:29090 too"),
        ("node: b", "at: c, node: b", "the node 'c' listens for services of this node only: expected 'a', got 'b'"),
        ("node: b", "protocol: udp, proxy_protocol: true, node: b", "'proxy_protocol' needs protocol: tcp"),
        ("node: b", "protocol: sctp, node: b", "got 'sctp'"),
        (
            "  expose:",
            "".join(
                f'    - {{name: dns{number}, listen: "127.0.0.1:53", node: b, target: "c:53", protocol: udp}}\n'
                for number in "12"
            )
            + "  expose:",
            "the tunnel 'dns1' listens on 127.0.0.1:53 too",
        ),
        ("node: b", "nod: b", "unknown key 'nod' (did you mean 'node'?)"),
        ("9000-9009", "9009-9000", "expected a port such as 5432 or a range such as 8000-8100, got '9009-9000'"),
        ("8080", "65536", "expected a port such as 5432 or a range such as 8000-8100, got '65536'"),
        ("db.internal", "①②⑦.0.0.1", "expected an address such as 127.0.0.1:29090, got '①②⑦.0.0.1:5432'"),
        (
            "  expose:",
            '    - {name: db, listen: "127.0.0.1:1", node: b, target: "c:1"}\n  expose:',
            "tunnel.rules[0] is named 'db' too",
        ),
    ],
)
def test_invalid_tunnel_is_refused(files: Files, old: str, new: str, problem: str) -> None:
    with pytest.raises(ConfigError) as refused:
        files.load(NODE + TUNNEL.replace(old, new))
    assert problem in " ".join(refused.value.problems)
