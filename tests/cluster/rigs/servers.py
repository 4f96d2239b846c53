"""Machines of a mesh with further servers, each in one process."""

from __future__ import annotations

import json
import re
from contextlib import ExitStack, closing
from typing import Any

import pytest

from tests.cluster.rigs.homes import JOIN, Home, public_address
from tests.waiting import block_until

SINGLE_JOIN = f"{JOIN} --single"


class Machines:
    """Makes machines, and stops their nodes when the stack closes."""

    def __init__(self, folders: pytest.TempPathFactory, stack: ExitStack) -> None:
        self._folders = folders
        self._stack = stack

    def empty(self) -> Home:
        return self._stack.enter_context(closing(Home(self._folders.mktemp("m"))))

    def authority(self, name: str = "vps", address: str = "") -> Home:
        home = self.empty()
        home.run(f"majula up --single --port $PORT --name {name} --public '{address or public_address()}'")
        return home

    def member(self, authority: Home, name: str) -> Home:
        home = self.empty()
        home.run(SINGLE_JOIN, authority.invite(name))
        return home


def printed_command(said: str) -> str:
    """The command that a further server has printed for the authority `vps`."""
    found = re.search(r"at vps\b.*:\s+(majula .+)", said)
    assert found, said
    return found[1]


def answer(home: Home, words: str) -> Any:
    return json.loads(home.run(f"majula {words} --json"))


def servers_at(home: Home) -> dict[str, str]:
    """The addresses of the servers that this node knows and reaches."""
    return {line["node"]: line["address"] for line in answer(home, "servers")["servers"] if line["state"] == "up"}


def until_servers(home: Home, servers: dict[str, str]) -> None:
    block_until(lambda: servers_at(home) == servers, what=f"the servers {servers}")
