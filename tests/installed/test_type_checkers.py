"""A program that passes `type=` gets that type from mypy, with both clients."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.named import REPOSITORY

PROGRAM = """
from typing import Any, assert_type

import majula
import majula.sync


class Price: ...


async def with_loop(client: majula.Client, message: majula.PrivateMessage, stored: majula.StoredMessage) -> None:
    assert_type(await client.call("quote", type=Price), Price)
    assert_type(await client.call("quote", 1, timeout_s=1, type=list[Price]), list[Price])
    assert_type(await client.call("quote"), Any)
    await client.call("quote", type=Price | None)
    assert_type(message.payload_as(Price), Price)
    assert_type(stored.payload_as(Price), Price)
    assert_type((await client.raft("g").get("k", type=Price)).value, Price | None)
    async for line in client.raft("g").scan(type=Price):
        assert_type(line.value, Price)


def without_loop(client: majula.sync.Client, message: majula.Message) -> None:
    assert_type(client.call("quote", type=Price), Price)
    assert_type(client.call("quote"), Any)
    assert_type(message.payload_as(Price), Price)
    assert_type(client.raft("g").get("k", type=Price).value, Price | None)
    for change in client.raft("g").watch(type=Price):
        assert_type(change.value, Price | None)
"""


def test_mypy_sees_the_type_of_a_result(tmp_path: Path) -> None:
    pytest.importorskip("mypy", reason="mypy belongs to the extra `dev`")
    options = ["--strict", "--config-file=", "--follow-imports=silent", "--no-site-packages", f"--cache-dir={tmp_path}"]
    done = subprocess.run([sys.executable, "-m", "mypy", *options, "-c", PROGRAM], cwd=REPOSITORY, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
