"""The addresses that nginx dials itself, and the end of its connections when one is withdrawn. Part of the proxy manager."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import socket
from collections.abc import Collection
from ipaddress import ip_address
from pathlib import Path

import psutil

from majula.actors.io.loopback import Endpoint
from majula.proxy.entries import Service
from majula.proxy.upstreams import PERMIT_CACHED_S, direct_address
from majula.system import linux
from majula.system.sockets import is_own_address
from majula.tunnel.settings import TunnelSettings

_MAX_GIVEN = 16_384  # further addresses are left to the tunnel actor
_LOOK_S = 0.25


class DirectDials:
    """The addresses that nginx dials itself.

    Former workers of nginx go on after a reload, so a withdrawal concerns every address that nginx was ever given.
    """

    def __init__(self, run_dir: Path, tunnel: TunnelSettings) -> None:
        self._run_dir = run_dir
        self._tunnel = tunnel
        self._given: dict[Service, Endpoint] = {}
        self._withdrawals = 0

    @property
    def permit(self) -> str:
        """The file without which a worker begins no request, see `permit_check`; empty: none is needed."""
        return f"{self._run_dir}/nginx.permit{self._withdrawals}" if self._given else ""

    def issue_permit(self) -> None:
        """Create that file. It blocks, and raises OSError."""
        if permit := self.permit:
            Path(permit).touch(0o600)

    def address_for_nginx(self, service: Service) -> Endpoint | None:
        """Where nginx may dial a service of this node from now on; None: the tunnel actor dials it."""
        if service not in self._given and len(self._given) < _MAX_GIVEN:
            found = direct_address(service, self._tunnel, is_own_address)
            if found is not None:
                self._given[service] = found
        return self._given.get(service)

    def apply(self, tunnel: TunnelSettings) -> Withdrawal | None:
        """Take new settings. Returns what must end after the next reload."""
        if tunnel == self._tunnel:
            return None
        self._tunnel = tunnel
        permit = self.permit
        lost = [service for service in self._given if direct_address(service, tunnel, is_own_address) is None]
        if not lost:
            return None
        self._withdrawals += 1
        return Withdrawal(Path(permit), {self._given.pop(service) for service in lost})


class Withdrawal:
    """Addresses that nginx may not use any more, and the permit of the workers that know them."""

    def __init__(self, permit: Path, endpoints: Collection[Endpoint]) -> None:
        self._permit = permit
        self._endpoints = {_canonical(*endpoint) for endpoint in endpoints}

    async def carry_out(self, master_pids: Collection[int]) -> None:
        """Reset the connections of nginx to these addresses. It holds also if nginx has not reloaded.

        One look is not enough: a worker repeats a GET whose connection was reset, and remembers its permit for a moment.
        """
        await asyncio.to_thread(self._permit.unlink, missing_ok=True)
        loop = asyncio.get_running_loop()
        forgotten_at = loop.time() + PERMIT_CACHED_S
        while master_pids:
            is_forgotten = loop.time() >= forgotten_at
            found = [await asyncio.to_thread(self._disconnect_workers, pid) for pid in master_pids]
            if not any(found) and is_forgotten:
                return
            await asyncio.sleep(_LOOK_S)

    def _disconnect_workers(self, master_pid: int) -> bool:
        """Disconnect the workers of a master from these addresses. Returns whether there was a connection."""
        has_found = False
        with contextlib.suppress(psutil.NoSuchProcess):
            for worker in psutil.Process(master_pid).children():
                with contextlib.suppress(psutil.NoSuchProcess, ProcessLookupError):
                    has_found |= self._disconnect(worker)
        return has_found

    def _disconnect(self, worker: psutil.Process) -> bool:
        handle = linux.ProcessHandle(worker.pid)
        found: list[int] = []
        try:
            found = [one.fd for one in worker.net_connections("tcp") if one.raddr and _canonical(*one.raddr) in self._endpoints]
            for descriptor in found:
                self._reset(handle, descriptor)
        except OSError, psutil.AccessDenied:
            # Linux before 5.6 and many containers lend no sockets. Then the worker's other connections end too.
            handle.send_signal(signal.SIGKILL)
        finally:
            handle.close()
        return bool(found)

    def _reset(self, handle: linux.ProcessHandle, descriptor: int) -> None:
        borrowed = handle.borrow(descriptor)
        if borrowed is None:
            return
        try:
            connection = socket.socket(fileno=borrowed)
        except OSError:  # the worker has closed it, and a file has its number
            os.close(borrowed)
            return
        with connection:
            try:
                is_withdrawn = (
                    connection.family != socket.AF_UNIX and _canonical(*connection.getpeername()[:2]) in self._endpoints
                )
            except OSError:  # it still connects
                is_withdrawn = not connection.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN)
            if is_withdrawn:
                linux.disconnect(borrowed)


def _canonical(host: str, port: int) -> Endpoint:
    found = ip_address(host)
    return str(getattr(found, "ipv4_mapped", None) or found), port
