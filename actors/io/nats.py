"""Keep a connection to NATS. This module can be imported without the extra `nats`.

Each connection has a new client of nats-py. Its own reconnection would send what it had buffered, so a call could run long
after its caller had given up.

A server in lame duck mode accepts nobody, and closes its connections some time later. Such a connection serves until another one
is ready. Then it is retired: it stays open for the answers under way, until the server closes it.
"""

from __future__ import annotations

import asyncio
import random
import re
import ssl
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack, suppress
from importlib import metadata
from importlib.util import find_spec
from itertools import cycle, pairwise
from pathlib import Path
from typing import TYPE_CHECKING, Any

from majula.api.tls import verifying_context
from majula.errors import TooLarge, Unavailable
from majula.nats.settings import NatsSettings
from majula.system.extras import advice_to_install
from majula.wire.saved_text import decode_saved

if TYPE_CHECKING:
    from nats.aio.client import Client

    from majula.actors.io.nats_client import SingleUseClient

NATS_PY = "2.17"
"""The minor version whose private methods `nats_client` overrides. With another one, messages could be lost without a word."""

VIOLATION = re.compile(r'permissions violation for (publish|subscription)\b.*?"(.*?)"')
REFUSAL_SHOWN_S = 60.0
"""A forbidden publication is a problem for so long: a server does not say when it would allow one again."""

_CONNECT_S = 2  # for each step of the handshake
_SETUP_S = 10.0
_FIRST_PAUSE_S = 0.05
_MAX_PAUSE_S = 2.0
_STABLE_S = 5.0  # a connection that lasts so long resets the pause


async def _nothing(_: Client) -> None:
    pass


class NatsConnection:
    """Connects to one of the servers, and again whenever the connection ends. The owner spawns `run`.

    Args:
        name: the client's name, for the servers' monitoring.
        on_connect: awaited with the client of each new connection, before `client` returns it. Subscriptions end with their
            connection, so they are made here. Those that bring new work should end when their client is `retired`.
        on_change: called when a connection is ready or has ended, and when `problem` changes.
        on_error: called with what nats-py reports of a connection that stays: a server's refusal, a slow consumer.
    Attributes:
        domain: the JetStream domain, as configured.
        server: the address of the connection; empty: there is none.
        problem: why there is no connection, for people; empty: there is one.
    """

    def __init__(
        self,
        settings: NatsSettings,
        *,
        name: str,
        on_connect: Callable[[SingleUseClient], Awaitable[None]] = _nothing,
        on_change: Callable[[], None] = lambda: None,
        on_error: Callable[[Exception], None] = lambda _: None,
    ) -> None:
        self.domain = settings.domain
        self.server = ""
        self.problem = "not connected to NATS yet"
        self._settings = settings
        self._name = name
        self._on_connect = on_connect
        self._on_change = on_change
        self._on_error = on_error
        self._client: SingleUseClient | None = None
        self._pause_s = _FIRST_PAUSE_S
        self._is_ready = asyncio.Event()
        self._refusal = ("", 0.0)

    @property
    def refusal(self) -> str:
        """What the server has lately forbidden on this connection, for people; empty: nothing."""
        text, until = self._refusal
        return text if time.monotonic() < until else ""

    @property
    def is_connected(self) -> bool:
        return self._client is not None and not self._client.ended.is_set()

    def client(self) -> SingleUseClient:
        """The client of the present connection. Do not keep it.

        Raises:
            Unavailable: there is no connection; the message says why.
        """
        if self._client is None or self._client.ended.is_set():
            raise Unavailable(self.problem or "the connection to NATS has ended", retry_after_s=1.0)
        return self._client

    async def connected(self) -> SingleUseClient:
        """Wait for a connection, and return its client."""
        while not self.is_connected:
            self._is_ready.clear()
            await self._is_ready.wait()
        return self.client()

    async def run(self) -> None:
        """Keep the connection until cancelled. Without the extra's packages it returns, and `problem` says so."""
        if problem := await asyncio.to_thread(_problem_of_packages, self._settings):
            self._report(problem)
            return
        servers = random.sample(self._settings.servers, len(self._settings.servers))
        async with asyncio.TaskGroup() as connections:
            for server in cycle(servers):
                if client := await self._connect(server):
                    connections.create_task(self._use(client, server))
                    await self._until(client.is_ending)
                # Jitter, because all sites lose a server at the same moment.
                await asyncio.sleep(self._pause_s * random.uniform(0.5, 1) / len(servers))  # noqa: S311
                self._pause_s = min(self._pause_s * 1.5, _MAX_PAUSE_S)

    async def _until(self, end: asyncio.Event) -> None:
        """Wait for the end of a new connection, or for its announcement. A stable connection resets the pause."""
        began_at = time.monotonic()
        await end.wait()
        if time.monotonic() - began_at > _STABLE_S:
            self._pause_s = _FIRST_PAUSE_S

    async def _use(self, client: SingleUseClient, server: str) -> None:
        """Make this the present connection, and return when it has ended."""
        if self._client is not None:
            self._client.retired.set()
        self._client = client
        self.server = server
        self.problem = ""
        self._is_ready.set()
        try:
            self._on_change()
            await self._until(client.ended)
        finally:
            if self._client is client:
                self._client = None
                self.server = ""
            await _close(client)
        if self._client is None and not self.problem:
            self._report(f"the connection to NATS at {server} has ended: {_reason(client.last_error)}")

    async def _connect(self, server: str) -> SingleUseClient | None:
        """A new connection that is ready; None: the attempt has failed."""
        from nats.errors import Error, NoServersError  # noqa: PLC0415 - an extra

        from majula.actors.io.nats_client import SingleUseClient  # noqa: PLC0415

        client = SingleUseClient()
        failure: Exception | None = None

        async def note(error: Exception) -> None:
            nonlocal failure
            failure = error
            if violation := VIOLATION.search(str(error)):
                self._refusal = (refusal_text(*violation.groups()), time.monotonic() + REFUSAL_SHOWN_S)
            if client.is_connected and not isinstance(error, OSError):
                self._on_error(error)

        async with AsyncExitStack() as unless_ready:
            unless_ready.push_async_callback(_close, client)
            try:
                async with asyncio.timeout(_SETUP_S):
                    await client.connect(server, error_cb=note, **await asyncio.to_thread(self._options, server))
                    self._refusal = ("", 0.0)
                    await self._on_connect(client)
                    if not await client.is_confirmed():
                        raise client.last_error or ConnectionResetError()
            except (Error, OSError, ValueError) as error:
                cause = failure if isinstance(error, NoServersError) and failure else error
                if self._client is None:
                    self._report(f"cannot connect to NATS at {server}: {_reason(cause)}")
                return None
            unless_ready.pop_all()
        return client

    def _options(self, server: str) -> dict[str, Any]:
        """The options for nats-py. It reads the files, so that each connection has their present contents."""
        given = self._settings
        options: dict[str, Any] = {
            "name": self._name,
            "inbox_prefix": f"_INBOX.{given.site}",
            "no_echo": True,
            "allow_reconnect": False,
            "max_reconnect_attempts": 1,  # 0 would mean no end
            "reconnect_time_wait": 0,
            "connect_timeout": _CONNECT_S,
            "flush_timeout": 5,
            "ping_interval": 1,
            "max_outstanding_pings": 2,
            "user": given.user or None,
            "password": given.password or None,
        }
        if given.credentials_file:
            options["user_credentials"] = _credentials(given.credentials_file)
        if server.startswith("tls:"):
            options["tls"] = _tls_context(given)
        return options

    def _report(self, problem: str) -> None:
        if problem != self.problem:
            self.problem = problem
            self._on_change()


async def _close(client: SingleUseClient) -> None:
    from nats.errors import Error  # noqa: PLC0415 - an extra

    if client.options and not client.ended.is_set():
        with suppress(Error, OSError):  # it is broken already
            await client.close()


def refusal_text(action: str, subject: str) -> str:
    """The sentence about a forbidden subject, from the groups of `VIOLATION`."""
    return f"the NATS server forbids the {action} of {subject}: check the permissions of this site's user"


def check_size(client: Client, data: bytes, headers: Mapping[str, str] | None) -> None:
    """Check a message before it is sent. nats-py does not count headers, but the server does, and closes the connection.

    Raises:
        TooLarge: payload and headers exceed the server's `max_payload`.
    """
    size = len(data)
    if headers is not None:
        size += len("NATS/1.0\r\n\r\n") + len("".join((*headers, *headers.values())).encode()) + len(": \r\n") * len(headers)
    if size > client.max_payload:
        raise TooLarge(
            f"the message has {size} bytes with its headers, and the NATS server's max_payload is {client.max_payload}",
            limit_bytes=client.max_payload,
        )


def _problem_of_packages(given: NatsSettings) -> str:
    missing = _missing_package(given)
    return f"NATS needs {missing}: {advice_to_install('nats')}, and restart the node" if missing else ""


def _missing_package(given: NatsSettings) -> str:
    if find_spec("nats") is None or (given.credentials_file and find_spec("nkeys") is None):
        return "the extra `nats`"
    try:
        version = metadata.version("nats-py")
    except metadata.PackageNotFoundError:  # other distributions have a package `nats` too
        return "the extra `nats`"
    return "" if version.startswith(f"{NATS_PY}.") else f"nats-py {NATS_PY}, not {version}"


def _credentials(path: str) -> Any:
    """Read and check a credentials file.

    nats-py reads a file without a JWT for ever, and takes a carriage return for a part of the seed.
    """
    from nats.aio.client import RawCredentials  # noqa: PLC0415 - an extra

    lines = [line.strip() for line in decode_saved(Path(path).read_bytes(), "replace").splitlines()]
    for mark, form in (("BEGIN NATS USER JWT", r"[\w.-]+"), ("BEGIN USER NKEY SEED", r"SU[A-Z2-7]{56}")):
        if not any(mark in line and re.fullmatch(form, following) for line, following in pairwise(lines)):
            raise ValueError(f"{path} is no credentials file: it has no valid section {mark}")
    return RawCredentials("\n".join(lines) + "\n")


def _tls_context(given: NatsSettings) -> ssl.SSLContext:
    try:
        context = verifying_context(given.ca_file)
    except OSError as error:
        raise ValueError(f"nats.ca_file {given.ca_file} cannot be used: {error.strerror}") from None
    if given.cert_file:
        try:
            context.load_cert_chain(given.cert_file, given.key_file, password="")
        except OSError as error:
            raise ValueError(f"nats.cert_file {given.cert_file} or its key cannot be used: {error.strerror}") from None
    return context


def _reason(error: Exception | None) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate is not trusted ({error.verify_message}): check nats.ca_file and the server's name"
    if type(error).__name__ == "SecureConnWantedError":
        return "it offers no TLS: give it a certificate, or use nats:// with nats.tls: off"
    text = str(error or "").removeprefix("nats: ").strip("'")
    if "authorization" in text.lower():
        return "it refuses the credentials (authorization violation): check nats.user and nats.password, or credentials_file"
    return text or ("no answer in time" if isinstance(error, TimeoutError) else "the server has closed it")
