"""No command passes the escape sequences of users' text to a terminal."""

import asyncio
import json
import os
import pty
import re
import subprocess
import sys
from contextlib import suppress

import click
import pytest

from majula.api.cli.main import main
from majula.operations import all_operations
from majula.testing import Node

pytestmark = pytest.mark.compact

TEXT = "\x1b]0;title\x07\x9b2J\rover"
SHOWN = r"\x1b]0;title\x07\x9b2J\rover"

# One process for all lines, which begins as `majula` does.
COMMANDS = """
import contextlib, json, sys
from majula.api.cli.start import begin
begin()
from majula.api.cli.main import main
for words in json.loads(sys.argv[1]):
    with contextlib.suppress(SystemExit):
        main(words)
"""


def on_terminal(lines, **environment):
    screen, terminal = pty.openpty()
    command = [sys.executable, "-c", COMMANDS, json.dumps(lines)]
    shown = b""
    with subprocess.Popen(
        command, stdin=subprocess.DEVNULL, stdout=terminal, stderr=terminal, env=os.environ | environment
    ) as run:
        os.close(terminal)
        with suppress(OSError):  # EIO: the process has ended
            while chunk := os.read(screen, 1 << 16):
                shown += chunk
    os.close(screen)
    assert run.returncode == 0, shown[-2_000:]
    return shown.decode().replace("\r\n", "\n")


def every_command(group=main, words=()):
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        yield [*words, name], [one for one in command.params if isinstance(one, click.Argument)]
        if isinstance(command, click.Group):
            yield from every_command(command, (*words, name))


async def test_terminal_gets_only_the_sequences_of_the_commands_themselves(tmp_path):
    reading = {operation.cli for operation in all_operations() if operation.method == "GET" and not operation.streams}
    lines = [["raft", "get", "g", "k"], ["raft", "scan", "g"]]
    for words, arguments in every_command():
        is_bounded = all(one.nargs > 0 for one in arguments)
        lines.append([*words, *[TEXT] * 9] if is_bounded else [*words, f"--{TEXT}"])  # an error that repeats the text
        if " ".join(words) in reading:
            lines.append([*words, *(TEXT for one in arguments if one.required)])
    async with Node(extra=f"raft: [{{group: g, peers: [n1], dbpath: {tmp_path}/g}}]") as node:
        client = await node.connect()
        await client.raft("g").put("k", f"two\n\tlines{TEXT}")
        await client.register("f", lambda: None, note=TEXT)
        shown = await asyncio.to_thread(on_terminal, lines, MAJULA_ADDRESS=node.address())
    assert shown.startswith(f"two\n\tlines{SHOWN}\n")
    assert set(re.findall(r"\x1b\[\dm|[\x1b\x07\x9b\r]", shown)) == {"\x1b[1m", "\x1b[0m"}  # the bold heads of tables


def test_terminal_with_an_ascii_locale_is_protected_too():
    assert SHOWN in on_terminal([["status", TEXT]], PYTHONIOENCODING="ascii")
