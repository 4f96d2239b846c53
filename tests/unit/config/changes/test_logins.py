"""Which changes of a configuration may end a login that `home` has dialled for `vps`."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from majula.config.changes.compare import differences, with_changes
from majula.config.changes.editing import merged
from majula.config.changes.logins import Login, losses, risky_changes
from majula.config.plain import with_defaults
from majula.config.schema.node import NodeConfig
from majula.operations import ConfigItem
from majula.routing.operations import LinkLine
from majula.tunnel.operations import Origin

SSH = {"address": "127.0.0.1", "ports": ["22"], "nodes": ["vps", "laptop"]}
WEB = {"address": "127.0.0.1", "ports": ["80"]}
SPARE = {"name": "spare", "type": "server", "listen_addr": "127.0.0.1:1"}
PUBLIC = {"name": "public", "type": "client", "remote_addr": "127.0.0.1:2"}
GIVEN = {
    "channels": [SPARE, PUBLIC],
    "tunnel": {"expose": [WEB, SSH]},
    "mesh": {"auto_connect": "all", "peers": [{"id": "vps", "key": "a"}], "remote_policy": [{"allow": ["tunnel:home"]}]},
    "proxy": {"https": "[::]:443"},
}

DIRECT = LinkLine("public", "vps", "up", way="direct")
RELAYED = LinkLine("signaling", "vps", "up", way="relayed")
PUNCHED = LinkLine("signaling", "vps", "up", way="direct")
AUTOMATIC = LinkLine("auto", "vps", "up", way="direct")


def document(given: dict[str, Any]) -> dict[str, Any]:
    return with_defaults(msgspec.convert(given, NodeConfig))


def items(before: dict[str, Any], after: dict[str, Any]) -> list[ConfigItem]:
    return [ConfigItem(one.path, one.old, one.new, "applied") for one in differences(before, after)]


def lost(change: dict[str, Any], *links: LinkLine, at: str = "home", uses_https: bool = False) -> list[str]:
    before, after = (document({"node_id": at, **given}) for given in (GIVEN, merged(GIVEN, change)))
    login = Login(node="home", origin=Origin("vps", "localhost:22", "127.0.0.1"), links=links, uses_https=uses_https)
    return list(losses(login, before, risky_changes(items(before, after))))


@pytest.mark.parametrize(
    "change",
    [
        {"tunnel": {"expose": [WEB]}},
        {"tunnel": {"expose": [WEB, SSH | {"nodes": ["laptop"]}]}},
        {"tunnel": {"expose": [WEB, SSH | {"address": "0.0.0.0/0"}]}},
        {"mesh": {"remote_policy": [{"nodes": ["v*"], "deny": ["*:*"]}]}},
    ],
)
def test_login_is_lost_with_its_port_or_its_right(change: dict[str, Any]) -> None:
    assert lost(change, DIRECT) == ["vps loses access to localhost:22"]


@pytest.mark.parametrize(
    "change",
    [
        {"log": {"levels": {"link:client-127.0.0.1-2": "debug"}}},
        {"tunnel": {"expose": [SSH]}},
        {"tunnel": {"expose": [SSH | {"nodes": ["v*"], "ports": ["20-30"]}]}},
        {"mesh": {"remote_policy": [{"nodes": ["laptop"], "deny": ["*:*"]}, {"deny": ["call:*"]}]}},
        {"mesh": {"auto_connect": "none", "peers": [{"id": "laptop", "key": "b"}, {"id": "vps", "key": "a"}]}},
        {"channels": [PUBLIC | {"weight": 5, "dead_after_s": 9}]},
        {"signaling_server": {"url": "ws://127.0.0.1:3/ws"}},
        {"proxy": {"enabled": False}},
    ],
)
def test_login_outlasts_a_change_of_what_it_does_not_use(change: dict[str, Any]) -> None:
    assert lost(change, DIRECT, PUNCHED) == []


@pytest.mark.parametrize(
    ("link", "change"),
    [
        (DIRECT, {"channels": [SPARE]}),
        (DIRECT, {"channels": [PUBLIC | {"remote_addr": "127.0.0.1:3"}]}),
        (DIRECT, {"channels": [SPARE, PUBLIC | {"tcp": {"tls": "off"}}]}),
        (DIRECT, {"mesh": {"peers": []}}),
        (AUTOMATIC, {"mesh": {"auto_connect": "none"}}),
        (RELAYED, {"signaling_server": {"url": "ws://127.0.0.1:3/ws"}}),
    ],
)
def test_login_is_lost_with_its_link(link: LinkLine, change: dict[str, Any]) -> None:
    assert lost(change, link) == [f"home ends its link to vps (channel {link.channel})"]


@pytest.mark.parametrize(
    ("proxy", "is_lost"), [({"enabled": False}, True), ({"https": "[::]:8443"}, True), ({"http": "[::]:80"}, False)]
)
def test_login_that_is_relayed_by_https_needs_that_port(proxy: dict[str, Any], is_lost: bool) -> None:
    assert bool(lost({"proxy": proxy}, at="vps", uses_https=True)) == is_lost


def test_login_at_a_published_port_needs_the_right_there_but_nothing_that_is_exposed_there() -> None:
    assert lost({"mesh": {"remote_policy": []}}, at="vps") == ["home loses its ports at vps"]
    assert lost({"tunnel": {"expose": []}}, at="vps") == []


def test_change_that_waits_for_a_restart_ends_no_login() -> None:
    assert risky_changes([ConfigItem("signaling_server.enabled", True, False, "restart")]) == []


@pytest.mark.parametrize(
    "change",
    [
        {"channels": [], "tunnel": {"expose": []}},
        {"channels": [PUBLIC | {"weight": 2}], "tunnel": {"expose": [SSH]}},
        {"channels": [SPARE | {"name": "new"}, PUBLIC | {"weight": 2}, SPARE | {"name": "last"}]},
        {"public": {"address": "127.0.0.1:4"}, "tunnel": {"expose": [SSH, WEB, WEB, SSH]}},
    ],
)
def test_items_of_an_answer_give_the_changed_document(change: dict[str, Any]) -> None:
    one, other = document(GIVEN), document(merged(GIVEN, change))
    assert with_changes(one, items(one, other)) == other
    assert with_changes(other, items(other, one)) == one
