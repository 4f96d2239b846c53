"""The configuration becomes a tree whose every child has its settings."""

from __future__ import annotations

import subprocess
import sys

import msgspec
import pytest

from majula import roles
from majula.config import Gateway, Limits, NativePort, NodeConfig, SlowConsumer
from majula.config.actor import ConfigActorSettings
from majula.config.derive import settings_of
from majula.config.role_settings import listening_of
from majula.config.schema.node import Channel, MeshOptions, RaftGroup
from majula.gateway.settings import GatewaySettings
from majula.messages.config import Settings
from majula.messages.supervision import ChildSpec
from majula.runner.plan import Plan, make_plan
from majula.supervision import SupervisorSettings, validate
from majula.topics.retained import RetainedSettings


def config(*gateways: Gateway) -> NodeConfig:
    return NodeConfig(node_id="n1", majula_servers=gateways)


@pytest.fixture(autouse=True)
def only_gateways_always_carry_data(monkeypatch: pytest.MonkeyPatch) -> None:
    """So a new row needs no change of these tests."""
    always = {name for name, kind in roles.KINDS.items() if kind.supervisor == roles.DATA_SUPERVISOR and not kind.is_optional}
    kinds = {name: kind for name, kind in roles.KINDS.items() if name == roles.GATEWAYS or name not in always}
    monkeypatch.setattr(roles, "KINDS", kinds)


def below(plan: Plan, role: str) -> tuple[ChildSpec, ...]:
    (spec,) = [child for child in plan.root.children if child.role == role]
    return msgspec.msgpack.decode(spec.config, type=SupervisorSettings).children


def gateway(**fields: object) -> Gateway:
    native = NativePort(unix="/run/n.sock")
    return Gateway(**({"port": 18080, "native": native} | fields))  # type: ignore[arg-type] # fields by name


def test_every_supervisor_of_the_tree_is_valid() -> None:
    plan = make_plan(config(gateway(), gateway(port=18081)))
    validate(plan.root)
    for child in plan.root.children:
        if child.role.startswith("supervisor:"):
            validate(msgspec.msgpack.decode(child.config, type=SupervisorSettings))


def test_both_supervisors_are_vital() -> None:
    vital = {child.role for child in make_plan(config(gateway())).root.children if child.vital}
    assert vital >= {"supervisor:control", "supervisor:data"}


def test_owner_of_tokens_and_configuration_is_vital_and_starts_first() -> None:
    first = make_plan(NodeConfig(node_id="n1", data_dir="/data", majula_servers=(gateway(),))).root.children[0]
    assert (first.role, first.vital) == ("config", True)
    assert msgspec.msgpack.decode(first.config, type=ConfigActorSettings).data_dir == "/data"


def test_node_serves_without_telemetry() -> None:
    (telemetry,) = [child for child in make_plan(config(gateway())).root.children if child.role == "telemetry"]
    assert not telemetry.vital


def test_control_supervisor_starts_before_the_data_supervisor() -> None:
    started = [child.role for child in make_plan(config(gateway())).root.children]
    assert started[-3:] == ["telemetry", "supervisor:control", "supervisor:data"]


def test_gateways_are_vital_together() -> None:
    plan = make_plan(config(gateway(), gateway(port=18081)))
    assert {child.vital_group for child in below(plan, "supervisor:data")} == {"gateways"}


def test_control_actors_are_not_vital() -> None:
    assert not any(child.vital for child in below(make_plan(config(gateway())), "supervisor:control"))


def test_gateway_gets_its_limits_from_the_configuration() -> None:
    limits = Limits(message_bytes=4_096, slow_consumer=SlowConsumer(policy="disconnect", limit_messages=7))
    (child,) = below(make_plan(config(gateway(limits=limits))), "supervisor:data")
    found = msgspec.msgpack.decode(child.config, type=GatewaySettings).limits
    assert (found.message_bytes, found.slow_policy, found.queue_messages) == (4_096, "disconnect", 7)


def test_topic_manager_gets_the_limit_of_retained_values_from_the_configuration() -> None:
    plan = make_plan(NodeConfig(node_id="n1", majula_servers=(gateway(),), limits=Limits(retained_bytes=4_096)))
    (child,) = [child for child in below(plan, "supervisor:control") if child.role == "topic_manager"]
    assert msgspec.msgpack.decode(child.config, type=RetainedSettings).limit_bytes == 4_096


def test_gateway_asks_for_exactly_the_sockets_that_the_runner_binds() -> None:
    plan = make_plan(config(gateway(native=NativePort(unix="/run/n.sock", tcp="127.0.0.1:9000"))))
    (child,) = below(plan, "supervisor:data")
    assert child.sockets == ("http-18080", "native-unix-18080", "native-tcp-18080")
    assert tuple(listener.name for listener in plan.listeners) == child.sockets


def test_native_port_that_is_off_is_neither_bound_nor_asked_for() -> None:
    plan = make_plan(config(gateway(native=NativePort(unix="off"))))
    (child,) = below(plan, "supervisor:data")
    settings = msgspec.msgpack.decode(child.config, type=GatewaySettings)
    assert (settings.native_socket, child.sockets) == ("", ("http-18080",))


def test_node_is_ready_when_supervisors_control_actors_and_gateways_run() -> None:
    assert set(make_plan(config(gateway())).roles) >= {
        "supervisor:root",
        "config",
        "telemetry",
        "supervisor:control",
        "supervisor:data",
        "router",
        "topic_manager",
        "rpc_broker",
        "election_group",
        "gateway:18080",
    }


def linked() -> NodeConfig:
    channels = (
        Channel(type="server", name="east", listen_addr="127.0.0.1:9"),
        Channel(type="client", name="west", remote_addr="127.0.0.1:8"),
    )
    return NodeConfig(node_id="n1", majula_servers=(gateway(),), channels=channels)


def test_a_node_with_a_high_limit_for_messages_gives_its_roles_and_links_time_for_them() -> None:
    def timeouts(message_bytes: int) -> tuple[int, float]:
        servers = (gateway(limits=Limits(message_bytes=message_bytes)),)
        plan = make_plan(msgspec.structs.replace(linked(), majula_servers=servers))
        return plan.root.pings.misses, msgspec.msgpack.decode(below(plan, "supervisor:data")[-1].config)["dead_after_s"]

    (misses, dead_after_s), usual = timeouts(64 << 20), timeouts(1 << 20)
    assert timeouts(4_096) == usual
    assert misses > usual[0] + 10
    assert dead_after_s > usual[1] + 1


def test_links_start_after_the_gateways_and_stop_before_them() -> None:
    found = below(make_plan(linked()), "supervisor:data")
    assert [child.role for child in found] == ["gateway:18080", "tunnel", "proxy_manager", "transfer", "link:east", "link:west"]


def test_node_is_ready_when_its_links_and_its_identity_run() -> None:
    assert {"identity", "link:east", "link:west"} <= set(make_plan(linked()).roles)


def test_node_without_channels_loads_nothing_of_links() -> None:
    assert not any("link" in module or "identity" in module for module in make_plan(config(gateway())).modules)


def test_tree_that_is_started_anew_has_the_channels_of_now() -> None:
    later = make_plan(linked())
    plan = make_plan(config(gateway()))
    for role, found in settings_of(linked()).items():
        plan = plan.changed(Settings(role, msgspec.msgpack.encode(found), 2))
    assert plan.roles == later.roles
    assert plan.listening(listening_of(linked())).listeners == later.listeners


def test_compact_node_has_the_same_roles_in_one_host_for_each_supervisor() -> None:
    usual = msgspec.structs.replace(
        config(gateway(), gateway(port=18081)),
        channels=(Channel(name="in", type="server", listen_addr="127.0.0.1:1"),),
        raft=(RaftGroup(group="g", peers=("n1",)),),
    )
    plan = make_plan(msgspec.structs.replace(usual, processes="compact"))
    assert plan.roles == make_plan(usual).roles
    assert [child.isolation for child in plan.root.children] == ["host:root"] * 2 + ["host:supervisors"] * 2
    for name in ("control", "data"):
        assert {child.isolation for child in below(plan, f"supervisor:{name}")} == {f"host:{name}"}


@pytest.mark.slow
def test_proxy_manager_loads_crossplane_only_for_a_configuration() -> None:
    program = "import sys, majula.actors.proxy.actor; sys.exit('crossplane' in sys.modules)"
    subprocess.run([sys.executable, "-c", program], check=True)


@pytest.mark.slow
def test_node_without_channels_loads_no_code_of_the_mesh() -> None:
    program = f"""
import importlib, sys
import majula.runner.__main__, majula.runner.forked_node
for module in {make_plan(config(gateway())).modules}:
    importlib.import_module(module)
print(*sys.modules)
"""
    loaded = set(subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout.split())
    assert "majula.actors.gateway.actor" in loaded
    assert not loaded & {"cryptography", "psutil", "crossplane", "click", "majula.raft.core", "majula.kcp.sender"}


def test_links_start_after_the_gateways_wherever_their_row_stands(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(roles, "KINDS", dict(reversed(roles.KINDS.items())))
    channel = Channel(type="client", name="west", remote_addr="127.0.0.1:9")
    plan = make_plan(msgspec.structs.replace(config(gateway()), channels=(channel,)))
    started = [child.role for child in below(plan, "supervisor:data")]
    assert started.index("gateway:18080") < started.index("link:west")


def test_only_the_first_gateway_shares_the_process_of_the_links() -> None:
    two = config(gateway(), gateway(port=18081))
    plan = make_plan(msgspec.structs.replace(two, processes="separate", mesh=MeshOptions(links_in="gateway")))
    assert [child.isolation for child in below(plan, "supervisor:data")] == ["host:data", "process"]
