"""The search for the rights of a name among the roles of the authority."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from majula.actors.identity.rights import NamedRights
from majula.config.operations import ConfigDocument
from majula.config.plain import with_defaults
from majula.config.schema.node import NodeConfig
from majula.errors import Unavailable
from majula.operations import Operation
from majula.proxy.operations import MappedPath, MappingsAnswer
from majula.raft.operations import GroupLine, GroupsAnswer


class Roles:
    """Answers as `NodeRequests`, except for the operation `silent`."""

    def __init__(self, silent: str = "") -> None:
        self.silent = silent
        transfers = [SimpleNamespace(peer="uploading", state="waiting"), SimpleNamespace(peer="uploaded", state="done")]
        self.answers = {
            "config.show": ConfigDocument(1, with_defaults(NodeConfig())),
            "mappings.list": MappingsAnswer((MappedPath("/a", "mapped", "http://127.0.0.1:1"),)),
            "raft.list": GroupsAnswer((GroupLine("g", "", ("voter",), ("learner",)),)),
            "transfers.list": SimpleNamespace(transfers=transfers),
        }

    async def ask(self, node: str, operation: Operation, request: object) -> Any:
        if operation.name == self.silent:
            raise Unavailable(f"{operation.role} is not available")
        return self.answers.get(operation.name, operation.idle)


async def test_mapped_paths_raft_members_and_unfinished_transfers_reserve_their_nodes() -> None:
    rights = NamedRights(Roles())
    names = ["mapped", "voter", "learner", "uploading", "uploaded"]
    assert [name for name in names if await rights.find(name, "*") is None] == ["uploaded"]


async def test_name_is_not_given_away_while_a_role_does_not_answer() -> None:
    with pytest.raises(Unavailable, match=r"proxy_manager is not available.*`majula invite nas`"):
        await NamedRights(Roles(silent="proxies.list")).find("nas", "*")
