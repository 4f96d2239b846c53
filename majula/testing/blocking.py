"""`SyncNode`: a `Node` for tests without an event loop."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from majula.api import sync
from majula.api.sdk.address import ENVIRONMENT
from majula.api.sync.entry import redirected
from majula.api.sync.thread import LoopThread
from majula.testing.node import Node


def _set_address(address: str | None) -> None:
    if address is None:
        os.environ.pop(ENVIRONMENT, None)
    else:
        os.environ[ENVIRONMENT] = address


class SyncNode:
    """A `Node` with blocking methods: `with SyncNode() as node`. For arguments, attributes and methods see `Node`."""

    def __init__(
        self,
        folder: Path | None = None,
        *,
        gateways: int = 1,
        node_id: str = "n1",
        extra: str = "",
        entry: str = "",
        environment: Mapping[str, str] | None = None,
    ) -> None:
        self._thread = LoopThread("majula node", threads=1)
        self._clients = contextlib.ExitStack()
        try:
            self._node = self._thread.call(
                Node, folder, gateways=gateways, node_id=node_id, extra=extra, entry=entry, environment=environment
            )
        except BaseException:
            self._thread.stop()
            raise

    def __enter__(self) -> Self:
        try:
            self._thread.wait(self._node.__aenter__())
        except BaseException:
            self._thread.stop()
            raise
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        try:
            self._clients.close()
        finally:
            self._thread.wait(self._node.__aexit__(kind, error, trace))
            self._thread.stop()

    @property
    def folder(self) -> Path:
        """The folder of the node's configuration and data."""
        return self._node.folder

    @property
    def ports(self) -> list[int]:
        """The HTTP and WebSocket ports of the node's gateways."""
        return self._node.ports

    @property
    def events(self) -> list[dict[str, Any]]:
        """The node's log, each line as a map."""
        return self._node.events

    def address(self, gateway: int = 0) -> str:
        """Address of a gateway's native socket, for `majula.sync.connect`."""
        return self._node.address(gateway)

    def url(self, gateway: int = 0) -> str:
        """URL of a gateway's HTTP API."""
        return self._node.url(gateway)

    def connect(self, gateway: int = 0, **options: Any) -> sync.Client:
        """A client of a gateway, closed with the node. `options` are those of `majula.sync.connect`."""
        return self._clients.enter_context(sync.connect(self.address(gateway), **options))

    def redirect(self, client: sync.Client, gateway: int = 0, *, token: str = "") -> None:
        """Let a client of `majula.sync.connect(per_process=True)` use this node until the node ends, whatever its address is.

        It gets a new session at its next use, and is as before afterwards. MAJULA_ADDRESS names the node for that time too, so
        that child processes find it.

        Args:
            token: replaces the client's own.
        Raises:
            InvalidRequest: the client is of another kind.
        """
        self._clients.enter_context(redirected(client, self.address(gateway), token))
        self._clients.callback(_set_address, os.environ.get(ENVIRONMENT))
        _set_address(self.address(gateway))

    def status(self) -> dict[str, Any]:
        """The status, as in `majula status --json`."""
        return self._thread.wait(self._node.status())

    def pid(self, role: str) -> int:
        """The pid of a role."""
        return self._thread.wait(self._node.pid(role))

    def wait_ready(self) -> dict[str, Any]:
        """Wait until every role is ready. Returns the status."""
        return self._thread.wait(self._node.wait_ready())

    def until_said(self, event: str, role: str = "", *, after: int = 0) -> dict[str, Any]:
        """Wait for an event of this name, and role, in the log after the first `after` lines."""
        return self._thread.wait(self._node.until_said(event, role, after=after))

    def kill(self, role: str) -> None:
        """Kill the process of a role and wait until its supervisor has noticed."""
        self._thread.wait(self._node.kill(role))

    def pause(self, role: str) -> None:
        """Pause the process of a role, as `kill -STOP` does."""
        self._thread.wait(self._node.pause(role))

    def resume(self, role: str) -> None:
        """Resume a paused role."""
        self._thread.wait(self._node.resume(role))

    def log_text(self, lines: int = 40) -> str:
        """The end of the node's log, as text."""
        return self._node.log_text(lines)
