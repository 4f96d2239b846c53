"""Which changes of `stores` are refused because another node offers the store."""

from __future__ import annotations

import pytest

from majula.config import load_node_config
from majula.config.changes.rival_stores import refused_stores
from majula.rpc.operations import Service

NATS = 'nats: {servers: ["nats://127.0.0.1:4222"], site: s}'
ON_SQLITE, ON_NATS, LOCAL = "[{name: jobs}]", "[{name: jobs, engine: nats}]", "[{name: jobs, local: true}]"


@pytest.fixture
def is_refused(tmp_path):
    def config_of(stores, more):
        path = tmp_path / "node.yaml"
        path.write_text(f"node_id: n1\n{NATS}\nstores: {stores}\n{more}\n")
        return load_node_config(path).config

    def ask(active, wanted, other_engine, allow="*:*"):
        policy = f"mesh: {{remote_policy: [{{nodes: ['*'], allow: ['{allow}']}}]}}"
        offer = Service("@store.jobs.append", "store:jobs", "n2", f"queue in {other_engine}")
        return bool(list(refused_stores(config_of(active, policy), config_of(wanted, policy), lambda _: [offer])))

    return ask


def test_conflict_can_be_ended_by_moving_one_node_after_the_other_to_jetstream(is_refused):
    assert not is_refused(ON_SQLITE, ON_NATS, "sqlite")
    assert not is_refused(ON_SQLITE, ON_NATS, "nats")


@pytest.mark.parametrize(
    ("active", "wanted", "other_engine", "refused"),
    [
        ("[]", ON_NATS, "nats", False),
        ("[]", ON_NATS, "sqlite", True),
        (LOCAL, ON_NATS, "sqlite", True),
        (ON_NATS, ON_SQLITE, "nats", True),
        (ON_SQLITE, "[{name: jobs, attempts: 1}]", "sqlite", False),
    ],
)
def test_only_a_change_that_begins_a_conflict_is_refused(is_refused, active, wanted, other_engine, refused):
    assert is_refused(active, wanted, other_engine) == refused


def test_node_that_may_not_offer_a_store_does_not_keep_its_name(is_refused):
    assert not is_refused("[]", ON_SQLITE, "sqlite", allow="call:*")
