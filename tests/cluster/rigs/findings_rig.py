"""Scenes that provoke findings, the stage on which they run, and the channels through which an operator sees findings.

A scene is a generator with two stops. Its module must be listed in `test_findings.py`.

    @scene(Expected(SHARE_GONE, "runner", "photos is gone"))
    async def share_is_unmounted(stage):
        await stage.start(stage.node(...))
        yield  # the node is healthy
        ...  # the cause
        yield  # the node has exactly the expected findings
        ...  # the next step; then the node is healthy again
"""

from __future__ import annotations

import asyncio
import json
import re
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import NamedTuple

import aiohttp
import msgspec

from majula.api.cli.status import render, render_answer
from majula.api.node_status import read_status
from majula.errors import MajulaError, Unavailable
from majula.findings import Code, Finding
from majula.telemetry.operations import EventsAnswer, StatusAnswer
from majula.testing import Node, free_ports
from tests import small_disk
from tests.cluster.rigs.node_clients import GUARD_S
from tests.cluster.rigs.terminal import run_majula
from tests.waiting import until

TRANSIENT_ERRORS = (AssertionError, MajulaError, aiohttp.ClientError)
"""What a check may raise while a change has not yet reached every role."""

SOCKET, ADDRESS, METRICS, STARTED, ENDED = "control socket", "status.show", "/metrics", "finding.started", "finding.ended"
RESTARTED = {ENDED: "a node that has restarted does not know its former findings"}

_SAMPLE = re.compile(r'^majula_finding\{role="(.*)",code="(.*)",level="(.*)"\} 1$', re.MULTILINE)


class Expected(NamedTuple):
    """One finding. words: a part of its text."""

    code: Code
    role: str
    words: str

    @property
    def labels(self) -> tuple[str, str, str]:
        return self.role, self.code.name, self.code.level

    def matches(self, found: Finding) -> bool:
        return _labels(found) == self.labels and self.words in found.text


class Scene(NamedTuple):
    """without: the channels that cannot show these findings, each with the reason."""

    play: Callable[[Stage], AsyncIterator[None]]
    expected: tuple[Expected, ...]
    without: Mapping[str, str]


def scene(*expected: Expected, without: Mapping[str, str] | None = None) -> Callable[..., Scene]:
    return lambda play: Scene(play, expected, without or {})


class Stage(AsyncExitStack):
    """Ends all that a scene has started.

    Attributes:
        nodes: all that were made. The report of a failed test has their logs, if the stage is its fixture `stage`.
        watched: the node that gets the findings; the first one that was made.
        observer: a client of another node, whose `nodes` must name all problems; None: there is none.
        headers: those of each request to the watched node, such as a token.
    """

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.folder = folder
        self.nodes: list[Node] = []
        self.watched: Node | None = None
        self.observer = None
        self.headers = {}
        self._disks: list[Path] = []

    def node(self, name="a", *, parent=None, environment=None, prefix=(), entry="", **settings) -> Node:
        """A node that is not started yet. settings: the keys of its file."""
        settings = {"processes": "compact", **settings, "mesh": {"dead_after_s": 600, **settings.get("mesh", {})}}
        extra = "\n".join(f"{key}: {json.dumps(value, default=str)}" for key, value in settings.items())
        options = {"environment": environment, "prefix": prefix, "module": "tests.cluster.rigs.findings_node"}
        node = Node((parent or self.folder) / name, node_id=name, extra=extra, entry=entry, **options)
        self.nodes.append(node)
        self.watched = self.watched or node
        return node

    async def start(self, *nodes: Node) -> Node:
        """Returns the first one."""
        async with asyncio.TaskGroup() as starting:
            for node in nodes:
                starting.create_task(self.enter_async_context(node))
        return nodes[0]

    async def pair(self, of_a=None, of_b=None) -> tuple[Node, Node]:
        """Start the linked nodes `a` and `b` with these settings."""
        address, token = f"127.0.0.1:{free_ports(1)[0]}", secrets.token_hex(32)
        a = self.node("a", token=token, channels=[{"type": "server", "listen_addr": address}], **of_a or {})
        b = self.node("b", token=token, channels=[{"type": "client", "remote_addr": address}], **of_b or {})
        await self.start(a, b)
        for node in (a, b):
            await node.until_said("node.joined")
        return a, b

    def disk(self, *, kib: int) -> Path:
        self._disks.append(self.enter_context(small_disk.mounted(self.folder / f"disk{len(self._disks)}", kib=kib)))
        return self._disks[-1]

    def keep_doing(self, action) -> asyncio.Task[None]:
        """Repeat an action until the task is cancelled or the scene ends, as a program that ignores refusals does."""

        async def repeat():
            while True:
                with suppress(MajulaError, OSError):
                    await action()
                await asyncio.sleep(0.1)

        task = asyncio.create_task(repeat())
        self.push_async_callback(cancel, task)
        return task

    def is_of_real_disk(self, found: Finding) -> bool:
        """The disk of this machine may be low, whatever a scene does."""
        return found.code == "disk_nearly_full" and not any(Path(found.subject).is_relative_to(disk) for disk in self._disks)


async def cancel(task: asyncio.Task) -> None:
    task.cancel()
    with suppress(asyncio.CancelledError):
        await task


async def start_again(node: Node) -> None:
    """Start a node that has ended, on its data."""
    lines = len(node.events)
    await node.start()
    await node.until_said("node.ready", after=lines)


async def run_named_command(node: Node, code: Code) -> None:
    """Run the `majula` command that the text of a finding names."""
    (text,) = (one["text"] for one in (await node.status())["findings"] if one["code"] == code.name)
    exit_code, _, errors = await run_majula(*re.search("`majula (.*?)`", text)[1].split(), "--address", node.address())
    assert exit_code == 0, errors


async def until_passes(check, *arguments):
    """Repeat a check until it passes. Each channel learns of a change at its own time."""
    return await until(lambda: check(*arguments), lambda _: True, ignoring=TRANSIENT_ERRORS, poll_s=0.1)


class Channels:
    """Checks that the watched node shows exactly the expected findings, all in one answer."""

    def __init__(self, stage: Stage) -> None:
        self._stage, self._node = stage, stage.watched

    async def address(self, expected) -> None:
        answer = msgspec.json.decode(await self._get("/majula/v1/status"), type=StatusAnswer)
        self._check_status(answer.findings, render_answer(answer), expected)

    async def socket(self, expected) -> None:
        status = await self._node.status()
        self._check_status(msgspec.convert(status["findings"], list[Finding]), render(read_status(status)), expected)

    async def metrics(self, expected) -> None:
        """`majula_node_degraded` must agree with the first line of the status."""
        page, wanted = await self._get("/metrics"), {one.labels for one in expected}
        answer = msgspec.json.decode(await self._get("/majula/v1/status"), type=StatusAnswer)
        wanted |= {(one.role, one.code, one.level) for one in answer.findings if self._stage.is_of_real_disk(one)}
        found = {(_without_port(role), code, level) for role, code, level in _SAMPLE.findall(page)}
        assert found == wanted, f"{found} instead of {wanted}"
        is_degraded = _condition(render_answer(answer)) == "degraded"
        assert f"\nmajula_node_degraded {int(is_degraded)}\n" in page, render_answer(answer)

    async def observer(self, expected) -> None:
        (line,) = (line for line in await self._stage.observer.nodes(all=True) if line.node == self._node.node_id)
        problems = [one for one in expected if one.code.level == "problem"]
        assert line.health == ("degraded" if problems else "healthy"), line
        assert all(one.words in line.reason for one in problems), line.reason

    async def last_event(self) -> int:
        """Numbers rise also across restarts."""
        return max((line.number for line in await self._events("finding.*", 0)), default=0)

    async def reported(self, name, after) -> list[Finding]:
        """The findings in the events of this name."""
        said = [line.fields for line in await self._events(name, after)]
        return [Finding(one["code"], one["reason"], one["level"], one["offender"], one["subject"]) for one in said]

    async def events(self, name, after, expected) -> None:
        found = await self.reported(name, after)
        for one in expected:
            # An event has only the beginning of a text, and the text may have changed since.
            subjects = {other.subject for other in found if _labels(other) == one.labels}
            assert len(subjects) >= sum(other.labels == one.labels for other in expected), f"no {name} of {one}: {found}"

    def _check_status(self, found, printed, expected) -> None:
        found = [one for one in found if not self._stage.is_of_real_disk(one)]
        missing = [one for one in expected if not any(map(one.matches, found))]
        assert not missing and len(found) == len(expected), f"missing: {[one.code.name for one in missing]}; found: {found}"
        assert all(one.words in printed for one in expected), printed
        problems = {one.code.name for one in expected if one.code.level == "problem"}
        # A node that only waits for a role, or stops, keeps the word for that.
        word = "degraded" if problems - {"role_down", "node_not_serving"} else "recovering draining" if problems else "serving"
        assert _condition(printed) in word.split(), printed

    async def _events(self, name, after):
        text = await self._get(f"/majula/v1/events?name={name}&after={after}&limit=1024")
        return msgspec.json.decode(text, type=EventsAnswer).events

    async def _get(self, path: str) -> str:
        async with aiohttp.request("GET", self._node.url() + path, headers=self._stage.headers, raise_for_status=True) as answer:
            return await answer.text()


def _labels(found: Finding) -> tuple[str, str, str]:
    return _without_port(found.role), found.code, found.level


def _without_port(role: str) -> str:
    """A scene does not know the port in the role of a gateway."""
    return re.sub(r"^gateway:\d+$", "gateway", role)


def _condition(printed: str) -> str:
    return re.match(r"node \S+: (\w+) ", printed)[1]


async def problem_when(node, condition):
    """The problem in the node's status, once the condition holds for it."""
    status = await until(node.status, lambda status: condition(status["problem"]))
    return status["problem"]


async def until_reported[T](ask: Callable[[], Awaitable[T]], is_wanted: Callable[[T], bool]) -> T:
    """Ask until the answer is wanted. Roles report their figures once a second."""
    return await until(ask, is_wanted, ignoring=Unavailable, timeout_s=GUARD_S)
