"""`python -m benchmarks.routine.programs KIND ARGUMENT...`: a program of one machine, which prints the long run's records.

Each program reports `Idle` once it is ready. No program repeats what has failed.
"""

from __future__ import annotations

import asyncio
import itertools
import sys
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import ExitStack
from subprocess import PIPE

import msgspec
import nats
from nats.aio.msg import Msg

import majula
from benchmarks.routine.features import (
    BY_NATS,
    FEATURES,
    HELD_BACK,
    MACHINES,
    ON_LOOPBACK,
    OTHER_COPY,
    PACE_S,
    VISITS,
    WITH_A_COPY,
)
from benchmarks.routine.journal import Told
from benchmarks.routine.routes import report_route_changes
from majula.findings import PROVIDER_HELD_BACK
from tests.netns.long_run.features import GROUP, SITE, STORE, Failed, Features, expect, offer_functions, receive_messages
from tests.netns.long_run.records import Attempt, Broken, Confirmed, Duty, Found, Idle, report
from tests.netns.long_run.services import SOCKET_PATH, echo_and_web

_JOB_S = 0.1
_LOCK_S = 0.1
_WHERE_S = 0.05  # so that a cancel can arrive while the handler runs
# A stall of a few seconds fails several calls. At most five are open, and so load never sends one to the other copy.
_COPY_TIMEOUT_S = 1.0
_SLOTS = 32  # so that the backlog after a pause does not count as a longer pause
_HANGS_S = 65.0  # beyond every default timeout

_Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Load(Features):
    """The uses that the long run lacks."""

    attempt_s = 30.0  # of plain calls, streams and visitors
    timeout: dict[str, float]
    """Arguments of retried calls, appends and keys; empty: they have their default timeouts."""

    def __init__(
        self, client: majula.Client | None, machine: str, tunnel_port: str, proxy_port: str, login: Sequence[str]
    ) -> None:
        """client: None for a visitor. login: a command that logs in at home and echoes."""
        super().__init__(client, machine, on_progress=None)
        self.tunnel_port = int(tunnel_port)
        self.proxy_port = int(proxy_port)
        self._login = login
        self._lasting: dict[str, _Connection] = {}

    async def retried(self, number: int) -> None:
        result = await self._client.call("double", {"number": number}, idempotent=True, retry=majula.Retry(), **self.timeout)
        expect("retried", result, 2 * number)

    async def copies(self, number: int) -> None:
        """A near provider that keeps up gets all calls. So the other copy answers only if the near one is away or held back."""
        answered_at = await self._client.call("where", timeout_s=_COPY_TIMEOUT_S)
        if self._machine in WITH_A_COPY and answered_at != self._machine:
            raise Failed(f"{OTHER_COPY}: the copy at {answered_at} has answered")

    async def status(self, number: int) -> None:
        status = await self._client.status()
        services = await self._client.services()
        reports = [finding.text for finding in status.findings if finding.code == PROVIDER_HELD_BACK.name]
        reports += [f"the list has the copy at {service.node}: {service.held_back}" for service in services if service.held_back]
        if reports:
            raise Failed(f"{HELD_BACK}: {'; '.join(reports)}")

    async def jobs(self, number: int) -> None:
        item = f"{self._machine}/{number}"
        await self._client.store(STORE).append("job", item, **self.timeout)
        report(Confirmed("jobs", item))

    async def publications(self, number: int) -> None:
        item = f"{self._machine}/{number}"
        await self._client.publish("news", item)
        report(Confirmed("publications", item))

    async def retain(self, number: int, name: str = "counter") -> None:
        topic = f"state.{self._machine}.{name}"
        await self._client.publish(topic, number, retain=True, ack=True)
        report(Confirmed("display", f"{topic}/{number}"))

    async def keys(self, number: int) -> None:
        group = self._client.raft(GROUP)
        key = f"writes/{self._machine}/{number}"
        await group.put(key, number, expected=0, **self.timeout)  # a write that is applied twice gets `conflict`
        report(Confirmed("watches", key))
        expect("keys", (await group.get(key, **self.timeout)).value, number)

    async def lock(self, number: int) -> None:
        async with self._client.raft(GROUP).lock("stock") as lock:
            began_at = time.monotonic()
            await asyncio.sleep(_LOCK_S)
            report(Duty(lock.token, began_at, min(time.monotonic(), lock.valid_until)))
            if not lock.is_valid:
                raise Failed("lock_lost")

    async def post(self, number: int) -> None:
        expect("post", await self._visit("POST", number), f"/{number}")
        report(Confirmed("post", f"/{number}"))

    async def tcp(self, number: int) -> None:
        """A use that is given up ends its connection. Otherwise the next use would read its echo."""
        try:
            await super().tcp(number)
        except asyncio.CancelledError:
            if self._connection is not None:
                self._connection[1].close()
                self._connection = None
            raise

    async def websocket(self, number: int) -> None:
        await self._echo("websocket", self._upgrade, number)

    async def login(self, number: int) -> None:
        await self._echo("login", self._log_in, number)

    async def _echo(self, feature: str, connect: Callable[[], Awaitable[_Connection]], number: int) -> None:
        """One connection serves all uses of the feature, until one of them fails."""
        reader, writer = self._lasting.pop(feature, None) or await connect()
        line = b"%d\n" % number
        with ExitStack() as on_failure:
            on_failure.callback(writer.close)
            if not writer.is_closing():
                writer.write(line)
            if not (answer := await reader.readline()):
                raise Failed("closed")
            on_failure.pop_all()
        expect(feature, answer, line)
        self._lasting[feature] = reader, writer

    async def _upgrade(self) -> _Connection:
        reader, writer = await asyncio.open_connection("127.0.0.1", self.proxy_port)
        writer.write(f"GET {SOCKET_PATH} HTTP/1.1\r\nHost: {SITE}\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n".encode())
        status = (await reader.readline()).decode().strip()
        if not status.startswith("HTTP/1.1 101"):
            writer.close()
            raise Failed(status)
        await reader.readuntil(b"\r\n\r\n")
        return reader, writer

    async def _log_in(self) -> _Connection:
        process = await asyncio.create_subprocess_exec(*self._login, stdin=PIPE, stdout=PIPE)
        assert process.stdout is not None
        assert process.stdin is not None
        return process.stdout, process.stdin


class NatsLoad:
    """The same publications by a plain client of NATS."""

    def __init__(self, client: nats.NATS, machine: str) -> None:
        self._client = client
        self._machine = machine

    async def subscribe(self) -> None:
        """Return when this machine's server knows the subscribers of all machines. Subscriptions travel in order."""
        await self._client.subscribe("news", cb=self._receive)
        await self._client.subscribe(f"ready.{self._machine}", cb=self._confirm)
        for machine in MACHINES:
            while not await self._has_subscribed(machine):
                await asyncio.sleep(PACE_S)

    async def publications(self, number: int) -> None:
        item = f"{self._machine}/{number}"
        await self._client.publish("news", item.encode())
        report(Confirmed("publications", item))

    async def _has_subscribed(self, machine: str) -> bool:
        try:
            await self._client.request(f"ready.{machine}", timeout=_HANGS_S)
        except nats.errors.NoRespondersError:
            return False
        return True

    async def _confirm(self, request: Msg) -> None:
        await request.respond(b"")

    async def _receive(self, message: Msg) -> None:
        report(Found("publications", message.data.decode()))


class Receiver:
    """Reports what the other machines send."""

    def __init__(self, client: majula.Client, machine: str) -> None:
        self._client = client
        self._machine = machine
        self._shown: dict[str, int] = defaultdict(int)

    async def subscribe(self) -> None:
        receive_messages(self._client)
        await self._client.subscribe("news", lambda message: report(Found("publications", message.payload)), sync=True)
        await self._client.subscribe("state.>", self._show, retained=True, sync=True)

    def _show(self, message: majula.Message) -> None:
        """A display may skip values, so a value stands for all before it."""
        shown = self._shown[message.topic]
        if message.payload < shown:
            report(Broken(f"display: {message.topic} went back from {shown} to {message.payload}"))
        for number in range(shown + 1, message.payload + 1):
            report(Found("display", f"{message.topic}/{number}"))
        self._shown[message.topic] = max(shown, message.payload)

    async def watch(self) -> None:
        try:
            async for change in self._client.raft(GROUP).watch("writes/"):
                report(Found("watches", change.key))
        except majula.MajulaError as error:
            report(Attempt(self._machine, "watches", time.monotonic(), _described(error)))


class User:
    """Repeats those of the features that its machine uses."""

    def __init__(self, machine: str, load: Load | NatsLoad, features: Sequence[str]) -> None:
        self._machine = machine
        self._load = load
        self._features = [name for name in features if machine in FEATURES[name].users]
        self._numbers: dict[str, Iterator[int]] = defaultdict(lambda: itertools.count(1))
        self._is_working = False
        self._is_typing = True

    async def follow_orders(self) -> None:
        """Each line of the standard input is an order.

        `start` begins the work, and `stop` lets it finish. `switch` changes a retained value that nothing else changes.
        The login is idle from `leave` until `return`.
        """
        orders = asyncio.StreamReader()
        await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(orders), sys.stdin)
        async with asyncio.TaskGroup() as tasks:
            report(Idle(self._machine))
            async for order in orders:
                match order.strip():
                    case b"start":
                        self._is_working = True
                        tasks.create_task(self._work())
                    case b"stop":
                        self._is_working = False
                    case b"switch":
                        await self._use("retain", "switch")
                    case b"leave":
                        self._is_typing = False
                    case b"return":
                        self._is_typing = True

    async def _work(self) -> None:
        await asyncio.gather(*map(self._repeat, self._features))
        report(Idle(self._machine))

    async def _repeat(self, feature: str) -> None:
        async with asyncio.TaskGroup() as uses:
            while self._is_working:
                if self._is_typing or feature != "login":
                    use = uses.create_task(self._use(feature))
                    if FEATURES[feature].is_serial:
                        await use
                await asyncio.sleep(FEATURES[feature].pace_s)

    async def _use(self, feature: str, *arguments: str) -> None:
        began_at = time.monotonic()
        try:
            async with asyncio.timeout(_HANGS_S):
                await getattr(self._load, feature)(next(self._numbers[feature]), *arguments)
        except (majula.MajulaError, OSError, Failed) as error:
            report(Attempt(self._machine, feature, began_at, _described(error)))
        else:
            report(Attempt(self._machine, feature, began_at))


def _described(error: Exception) -> str:
    """`CODE: TEXT`."""
    if isinstance(error, Failed):
        return str(error).removeprefix("HTTP/1.1 ") or "no_answer"
    return f"{error.code if isinstance(error, majula.MajulaError) else type(error).__name__}: {error}"


def _report_loss(state: majula.State) -> None:
    if state.name == "slow":
        print(msgspec.json.encode(Told(state.dropped)).decode(), flush=True)


async def _user(machine: str, tunnel_port: str, proxy_port: str, timeout_s: str, *login: str) -> None:
    async with majula.connect(client_id=machine, on_state=_report_loss) as client, asyncio.TaskGroup() as tasks:
        load = Load(client, machine, tunnel_port, proxy_port, login)
        load.timeout = {"timeout_s": int(timeout_s)} if int(timeout_s) else {}
        receiver = Receiver(client, machine)
        await receiver.subscribe()
        watches = [tasks.create_task(receiver.watch())]
        has_line = bool(login)
        if has_line:
            watches.append(tasks.create_task(report_route_changes(client, machine)))
        await User(machine, load, tuple(FEATURES) if has_line else ON_LOOPBACK).follow_orders()
        for watch in watches:
            watch.cancel()


async def _nats_user(machine: str, url: str) -> None:
    async with await nats.connect(url) as client:
        load = NatsLoad(client, machine)
        await load.subscribe()
        await User(machine, load, BY_NATS).follow_orders()


async def _visitor(machine: str, tunnel_port: str, proxy_port: str, *login: str) -> None:
    await User(machine, Load(None, machine, tunnel_port, proxy_port, login), VISITS).follow_orders()


async def _provider(machine: str) -> None:
    async with majula.connect() as client:
        await offer_functions(client, sync=True)  # it is ready when every node knows it
        report(Idle(machine))
        await client.run_until_stopped()


async def _copy(machine: str) -> None:
    async def where() -> str:
        await asyncio.sleep(_WHERE_S)
        return machine

    async with majula.connect() as client:
        await client.register("where", where, sync=True)
        report(Idle(machine))
        await client.run_until_stopped()


async def _consumer(machine: str) -> None:
    async def work(message: majula.StoredMessage) -> None:
        await asyncio.sleep(_JOB_S)
        report(Found("jobs", message.payload))

    async with majula.connect() as client:
        await client.store(STORE).consume("workers", work, concurrency=_SLOTS)
        report(Idle(machine))
        await client.run_until_stopped()


async def _services(machine: str, echo_port: str, web_port: str) -> None:
    async with echo_and_web(int(echo_port), int(web_port), lambda path: report(Found("post", path))):
        report(Idle(machine))
        await asyncio.Event().wait()


if __name__ == "__main__":
    programs = {
        "user": _user,
        "nats-user": _nats_user,
        "visitor": _visitor,
        "provider": _provider,
        "copy": _copy,
        "consumer": _consumer,
        "services": _services,
    }
    majula.run(programs[sys.argv[1]](*sys.argv[2:]))
