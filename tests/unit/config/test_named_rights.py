"""Which names a configuration reserves."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from majula.config.named_rights import configured_rights, reserving_right
from majula.config.plain import with_defaults
from majula.config.schema.node import NodeConfig

OTHERS = {"nodes": ["*"]}
RULE = {"name": "a", "listen": "127.0.0.1:1", "target": "127.0.0.1:2"}


def reserved(given: dict[str, Any], name: str, choice: str = "*") -> str:
    """The name or pattern that reserves `name`; empty: it is free."""
    document = with_defaults(msgspec.convert(given, NodeConfig))
    right = reserving_right(configured_rights(document, name, choice), name, choice)
    return right.names if right else ""


def policy(*rules: dict[str, Any]) -> dict[str, Any]:
    return {"mesh": {"remote_policy": rules}}


@pytest.mark.parametrize(
    "given",
    [
        policy({"nodes": ["nas", "home"], "allow": ["admin:config"]}, OTHERS),
        {"tunnel": {"expose": [{"address": "127.0.0.1", "ports": ["22"], "nodes": ["home"]}]}},
        {"tunnel": {"rules": [RULE | {"node": "home"}]}},
        {"tunnel": {"rules": [RULE | {"node": "vps", "at": "home"}]}},
        {"files": [{"path": "/a"}, {"path": "/b", "nodes": ["home"]}]},
        {"raft": [{"group": "g", "peers": ["vps", "home"]}]},
        {"channels": [{"type": "client", "peer_id": "home"}]},
        {"mesh": {"peers": [{"id": "home"}]}},
        {"signaling_server": {"peer_id": "home"}},
    ],
)
def test_entry_reserves_its_name_in_any_letter_case_and_no_other(given: dict[str, Any]) -> None:
    assert [reserved(given, name) for name in ("home", "HOME", "home2")] == ["home", "home", ""]


def test_what_all_nodes_have_reserves_nothing() -> None:
    assert not reserved({"files": [{"path": "/a", "nodes": ["home", "*"]}]} | policy({"allow": ["*:*"]}), "home")


@pytest.mark.parametrize(
    ("own", "others", "is_right"),
    [
        ({"allow": ["publish:sensors.>"]}, {}, False),
        ({"deny": ["call:*"]}, {}, False),
        ({"allow": ["*:*"], "deny": ["*:*"]}, {}, False),
        ({"allow": ["admin:config"], "deny": ["admin:*"]}, {}, False),
        ({"allow": ["publish:sensors.>"]}, {"deny": ["publish:secret.>"]}, False),
        ({"allow": ["serve:a.example"]}, {}, True),
        ({"allow": ["publish:*"]}, {"allow": ["publish:sensors.>"]}, True),
        ({}, {"deny": ["publish:secret.>"]}, True),
        ({"allow": []}, {"deny": ["register:*"]}, True),
        ({"allow": []}, {"deny": ["*:*"]}, True),
        ({"allow": ["publish:sensors.>"]}, {"nodes": ["nas"]}, True),
    ],
)
def test_rule_is_a_right_only_if_other_names_get_less(own: dict[str, Any], others: dict[str, Any], is_right: bool) -> None:
    assert bool(reserved(policy(own | {"nodes": ["sensor-*"]}, others), "sensor-1")) == is_right


def test_rule_that_an_earlier_one_hides_reserves_nothing() -> None:
    assert not reserved(policy(OTHERS, {"nodes": ["home"], "allow": ["*:*"]}), "home")


def test_pattern_of_an_invite_gives_the_rights_of_all_its_names_and_no_more() -> None:
    given = policy({"nodes": ["garage-boss"], "allow": ["*:*"]}, {"nodes": ["garage-*"], "allow": ["tunnel:*"]}, OTHERS)
    given["files"] = [{"path": "/a", "nodes": ["gar*"]}, {"path": "/b", "nodes": ["*-db"]}]
    assert reserved(given, "garage-1") == reserved(given, "garage-1", "g*") == "garage-*"
    names = ("garage-1", "garage-boss", "garage-db")
    assert [reserved(given, name, "garage-*") for name in names] == ["", "garage-boss", "*-db"]
