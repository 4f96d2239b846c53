"""Control actors that fail when they are told to."""

from __future__ import annotations

from majula.actors.config.actor import ConfigActor
from majula.actors.election_group import ElectionGroupActor
from majula.actors.raft.actor import RaftGroupActor
from majula.actors.router import RouterActor
from majula.actors.rpc_broker import RpcBrokerActor
from majula.actors.telemetry.actor import TelemetryActor
from majula.actors.topic_manager import TopicManagerActor
from tests.actors.fragile import Fragile


class FragileRouter(Fragile, RouterActor):
    """Role `router`."""


class FragileTopicManager(Fragile, TopicManagerActor):
    """Role `topic_manager`."""


class FragileRpcBroker(Fragile, RpcBrokerActor):
    """Role `rpc_broker`."""


class FragileConfig(Fragile, ConfigActor):
    """Role `config`."""


class FragileTelemetry(Fragile, TelemetryActor):
    """Role `telemetry`."""


class FragileElectionGroup(Fragile, ElectionGroupActor):
    """Role `election_group`."""


class FragileRaftGroup(Fragile, RaftGroupActor):
    """Role `raft_group:NAME`."""
