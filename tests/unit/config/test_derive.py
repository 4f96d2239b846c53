"""Which actors and sockets follow from channels, and what a change of them starts anew."""

from __future__ import annotations

import msgspec
import pytest
from msgspec.structs import replace

from majula.config import Limits
from majula.config.derive import VARYING, child_changes, settings_of
from majula.config.role_settings import listening_of
from majula.config.schema.node import (
    Channel,
    Gateway,
    MeshOptions,
    MeshPeer,
    NodeConfig,
    RaftGroup,
    RemoteRule,
    SlowConsumer,
    TcpOptions,
)
from majula.config.schema.signaling import SignalingClient
from majula.config.schema.stores import Store
from majula.gateway.settings import GatewaySettings
from majula.identity.settings import NODE_CERTIFICATE
from majula.link.settings import LinkSettings
from majula.messages.supervision import SHUTDOWN_S, ChildSpec
from majula.routing.settings import RouterSettings

EAST = Channel(type="server", name="east", listen_addr="127.0.0.1:9", heartbeat_s=0.33, dead_after_s=1.0)
WEST = Channel(type="client", name="west", remote_addr="peer.example:9", heartbeat_s=0.33, dead_after_s=1.0)
ALONE = NodeConfig(node_id="n", data_dir="/d", run_dir="/r", token="t" * 32, majula_servers=(Gateway(port=1),))
LINKED = replace(ALONE, channels=(EAST, WEST))


def settings(config: NodeConfig) -> dict[str, msgspec.Struct]:
    return settings_of(config, version="1", boot_epoch=7)


def children(config: NodeConfig) -> dict[str, ChildSpec]:
    return {spec.role: spec for supervisor in VARYING for spec in settings(config)[supervisor].children}


def moved(before: NodeConfig, after: NodeConfig) -> dict[str, str]:
    encoded = [{role: msgspec.msgpack.encode(found) for role, found in settings(config).items()} for config in (before, after)]
    found: dict[str, str] = {}
    for supervisor in ("supervisor:control", "supervisor:data"):
        found |= child_changes(encoded[0][supervisor], encoded[1][supervisor])
    return found


def with_east(**fields: object) -> NodeConfig:
    return replace(LINKED, channels=(replace(EAST, **fields), WEST))


def test_node_without_channels_has_neither_links_nor_identity() -> None:
    assert children(ALONE) == {}
    router = settings(ALONE)["router"]
    assert isinstance(router, RouterSettings) and router.identity is None


def test_gateway_knows_whether_to_wait_for_an_identity(tmp_path) -> None:
    (tmp_path / NODE_CERTIFICATE).parent.mkdir()
    (tmp_path / NODE_CERTIFICATE).touch()
    uncertified = replace(ALONE, mesh=MeshOptions(auth="authority"))
    configs = (ALONE, LINKED, uncertified, replace(uncertified, data_dir=str(tmp_path)))
    assert ["identity" in settings(config)["gateway:1"].unused_roles for config in configs] == [True, False, True, False]


def test_every_channel_has_a_link_and_the_node_an_identity() -> None:
    assert children(LINKED).keys() == {"identity", "tunnel", "proxy_manager", "transfer", "link:east", "link:west"}


def test_channel_over_udp_has_a_link_and_a_socket_of_its_own() -> None:
    config = replace(ALONE, channels=(replace(EAST, protocol="kcp"),))
    assert [listening.protocol for listening in listening_of(config)] == ["udp"]
    assert children(config)["link:east"].sockets != children(LINKED)["link:east"].sockets


def test_nodes_that_are_learned_are_dialed_by_a_link_of_its_own() -> None:
    config = replace(LINKED, mesh=MeshOptions(auto_connect="all"))
    auto = settings(config)["link:auto"]
    assert isinstance(auto, LinkSettings) and (auto.type, auto.tls) == ("auto", "on")


def test_server_channel_has_a_socket_that_the_main_process_holds() -> None:
    (held,) = listening_of(LINKED)
    assert (held.role, held.host, held.port, held.has_tls) == ("link:east", "127.0.0.1", 9, True)
    assert children(LINKED)["link:east"].sockets == (held.name,)


def test_link_is_told_who_the_node_is_and_which_start_of_it_this_is() -> None:
    link = settings(LINKED)["link:west"]
    assert isinstance(link, LinkSettings)
    assert (link.node_id, link.boot_epoch, link.identity.token, link.address) == ("n", 7, "t" * 32, "peer.example:9")


def test_keys_of_peers_are_pinned() -> None:
    config = replace(LINKED, mesh=MeshOptions(peers=(MeshPeer(id="a", key="ab" * 32), MeshPeer(id="b"))))
    router = settings(config)["router"]
    assert isinstance(router, RouterSettings) and router.identity is not None
    assert router.identity.pins == {"a": b"\xab" * 32}


def test_gateway_is_told_what_clients_of_other_nodes_may_do() -> None:
    rule = RemoteRule(nodes=("garage-*",), allow=("call:*",), deny=("call:secret",))
    gateway = settings(replace(LINKED, mesh=MeshOptions(remote_policy=(rule,))))["gateway:1"]
    assert isinstance(gateway, GatewaySettings)
    (found,) = gateway.remote_policy
    assert (gateway.boot_epoch, found.nodes, found.allow, found.deny) == (7, ("garage-*",), ("call:*",), ("call:secret",))


@pytest.mark.parametrize(
    "fields",
    [
        {"weight": 2.0},
        {"connections": 3},
        {"heartbeat_s": 0.1, "dead_after_s": 0.5},
        {"tcp": TcpOptions(send_queue_size=5, max_connections_per_sec=9, ip_whitelist=("10.0.0.0/8",))},
    ],
    ids=lambda fields: next(iter(fields)),
)
def test_link_goes_on_with_what_it_can_take_over(fields: dict[str, object]) -> None:
    assert moved(LINKED, with_east(**fields)) == {}
    assert settings(with_east(**fields))["link:east"] != settings(LINKED)["link:east"]


@pytest.mark.parametrize(
    "fields", [{"listen_addr": "127.0.0.1:8"}, {"tcp": TcpOptions(tls="off")}], ids=lambda fields: next(iter(fields))
)
def test_link_with_another_socket_is_another_one(fields: dict[str, object]) -> None:
    assert moved(LINKED, with_east(**fields)) == {"link:east": "restarted"}


def test_channel_that_is_new_comes_and_one_that_is_gone_goes() -> None:
    assert moved(LINKED, replace(LINKED, channels=(WEST, replace(EAST, name="north", listen_addr="127.0.0.1:8")))) == {
        "link:east": "stopped",
        "link:north": "started",
    }


def test_groups_start_and_stop_with_their_entries_and_share_a_process() -> None:
    orders, users = (RaftGroup(group=name, peers=("n",), dbpath=f"/{name}") for name in ("orders", "users"))
    before, after = replace(ALONE, raft=(orders,)), replace(ALONE, raft=(replace(orders, heartbeat_s=0.1), users))
    assert {spec.role: spec.isolation for spec in children(after).values()} == {
        "raft_group:orders": "host:groups",
        "raft_group:users": "host:groups",
    }
    assert moved(before, after) == {"raft_group:orders": "restarted", "raft_group:users": "started"}
    assert moved(after, replace(after, raft=(after.raft[0], replace(users, limit_bytes=1 << 20)))) == {}
    assert moved(after, ALONE) == {"raft_group:orders": "stopped", "raft_group:users": "stopped"}


def test_first_channel_brings_identity_and_the_router_begins_anew() -> None:
    assert moved(ALONE, replace(ALONE, channels=(EAST,))) == {
        "identity": "started",
        "tunnel": "started",
        "proxy_manager": "started",
        "transfer": "started",
        "router": "restarted",
        "link:east": "started",
    }


def test_all_that_trust_begin_anew_where_a_key_is_pinned() -> None:
    pinned = replace(LINKED, mesh=MeshOptions(peers=(MeshPeer(id="a", key="ab" * 32),)))
    assert moved(LINKED, pinned) == dict.fromkeys(("identity", "router", "link:east", "link:west"), "restarted")


def test_versions_show_no_secret() -> None:
    assert all("t" * 8 not in spec.version for spec in children(LINKED).values())


def test_node_without_channels_dials_nobody_by_itself() -> None:
    assert children(replace(ALONE, mesh=MeshOptions(auto_connect="all"))) == {}


def test_store_and_identity_have_more_time_to_stop_than_a_link() -> None:
    specs = children(replace(LINKED, stores=(Store(name="jobs"),)))
    assert specs["store:jobs"].shutdown_s == specs["identity"].shutdown_s == SHUTDOWN_S > specs["link:east"].shutdown_s


@pytest.mark.parametrize(
    ("processes", "links_in", "dead_after_s"),
    [("separate", "tunnel", 2.0), ("separate", "gateway", 5.0), ("compact", "tunnel", 5.0), ("single", "tunnel", 5.0)],
)
def test_large_messages_allow_a_longer_silence_to_a_link_beside_a_gateway(processes, links_in, dead_after_s) -> None:
    gateway = Gateway(port=1, limits=Limits(message_bytes=33 << 20))
    config = replace(LINKED, majula_servers=(gateway,), processes=processes, mesh=MeshOptions(links_in=links_in))
    assert settings(config)["link:east"].dead_after_s == dead_after_s


@pytest.mark.parametrize("is_metered", [True, False])
def test_router_gateway_and_every_link_know_that_the_node_is_metered(is_metered: bool) -> None:
    server = SignalingClient(enabled=True, url="ws://127.0.0.1:9/ws")
    config = replace(LINKED, mesh=MeshOptions(metered=is_metered, auto_connect="all"), signaling_server=server)
    found = settings(config)
    told = {role: one for role, one in found.items() if isinstance(one, LinkSettings | RouterSettings | GatewaySettings)}
    assert told.keys() >= {"router", "gateway:1", "link:east", "link:west", "link:auto", "link:signaling"}
    assert {one.is_metered for one in (*told.values(), told["link:signaling"].signaling)} == {is_metered}


@pytest.mark.parametrize(("is_on", "is_metered", "searches"), [(True, False, True), (False, False, False), (True, True, False)])
def test_node_searches_ports_unless_that_is_off_or_it_is_metered(is_on, is_metered, searches):
    server = SignalingClient(enabled=True, url="ws://127.0.0.1:9/ws", port_search=is_on)
    found = settings(replace(LINKED, mesh=MeshOptions(metered=is_metered), signaling_server=server))
    assert found["link:signaling"].allows_port_search == found["link:east"].reports_traffic == searches


def test_gateway_knows_the_queues_of_the_other_gateways() -> None:
    small = Gateway(port=2, limits=Limits(slow_consumer=SlowConsumer(limit_bytes=65_536, limit_messages=100)))
    ingress = settings(replace(ALONE, majula_servers=(Gateway(port=1), small)))["gateway:1"]
    assert isinstance(ingress, GatewaySettings)
    assert (ingress.other_queue_bytes, ingress.other_queue_messages) == ((65_536,), (100,))
