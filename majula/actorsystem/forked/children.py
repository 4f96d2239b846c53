"""The children of one actor: processes, and actors in host processes."""

from __future__ import annotations

import os
import signal
import time
from functools import partial
from typing import TYPE_CHECKING, Final

from majula.actorsystem.activity import activity_of
from majula.actorsystem.address import NameSource
from majula.actorsystem.forked.connection import listen
from majula.actorsystem.forked.endpoint import Endpoint
from majula.actorsystem.forked.forking import ChildProcess, fork_child
from majula.actorsystem.reference import Requirements
from majula.actorsystem.rundir import remove_sockets_of, socket_path
from majula.hangs import HangTimeout
from majula.messages.base import Address
from majula.messages.supervision import EndHosted, HostActor, HostedEnded, Start, Started

if TYPE_CHECKING:
    from majula.actorsystem.actor import MajulaActor
    from majula.actorsystem.mailbox import ActorMailbox

_HOST_ANSWERS_S: Final = 1.0
"""A host that has not ended an actor within this time hangs, and is killed, unless `majula.hangs` excuses it."""
_HOST_CHECK_S: Final = 0.25
_KILLED_S: Final = 1.0
"""A killed process that is not gone after this time waits for a stalled disk."""


class ForkedChildren:
    """A `mailbox.Children` that forks. It reports their ends to the actor."""

    def __init__(self, mailbox: ActorMailbox) -> None:
        assert isinstance(mailbox.endpoint, Endpoint)
        self._actor = mailbox.actor
        self._mailbox = mailbox
        self._endpoint: Endpoint = mailbox.endpoint
        self._names = NameSource(self._endpoint.name if not mailbox.local_id else f"{self._endpoint.name}.h{mailbox.local_id}")
        self._processes: dict[Address, ChildProcess] = {}
        self._hosts: dict[str, Address] = {}  # name in `host:NAME` -> host
        self._hosted: dict[Address, Address] = {}  # hosted child -> host
        self._culprits: dict[Address, tuple[Address, str]] = {}  # ending host -> the child that ends it, and its reason
        self._hosted_count = 0
        mailbox.immediate[Started] = self._started
        mailbox.immediate[HostedEnded] = self._hosted_ended

    def create(self, cls: type[MajulaActor], requirements: Requirements) -> Address:
        kind, _, host_name = requirements.isolation.partition(":")
        if kind == "process" and not host_name:
            return self._fork(cls)
        if kind == "host" and host_name:
            return self._create_hosted(cls, host_name)
        raise ValueError(f"isolation {requirements.isolation!r} is neither `process` nor `host:NAME`")

    def _fork(self, cls: type[MajulaActor]) -> Address:
        from majula.actorsystem.forked.actorprocess import run_actor  # noqa: PLC0415 - it imports this module

        name = self._names.next()
        listener = listen(self._endpoint.run_dir, name)
        try:
            child = fork_child(partial(run_actor, cls, self._endpoint.run_dir, name, listener), keep=(listener.fileno(),))
        except OSError:
            os.unlink(socket_path(self._endpoint.run_dir, name))
            raise
        finally:
            listener.close()
        self._processes[name] = child
        self._endpoint.loop.add_reader(child.fileno(), self._process_ended, name)
        return name

    def _create_hosted(self, cls: type[MajulaActor], host_name: str) -> Address:
        from majula.actorsystem.forked.host import Host  # noqa: PLC0415 - it imports this module

        host = self._hosts.get(host_name)
        if host is None:
            role = f"host:{host_name}"
            host = self._actor.createActor(Host, {"role": role, "isolation": "process"}).actorAddressString
            self._hosts[host_name] = host
            self._actor.send(host, Start(role, self._actor.node_id, incarnation=1, config=b"\x80"))
        self._hosted_count += 1
        address = f"{host}#{self._hosted_count}"
        self._hosted[address] = host
        self._actor.send(host, HostActor(local_id=self._hosted_count, actor=f"{cls.__module__}.{cls.__qualname__}"))
        return address

    def _started(self, started: Started, sender: Address) -> None:
        if sender in self._hosts.values():
            return  # The actor knows a host only by its name.
        self._mailbox.deliver(started, sender)

    def _hosted_ended(self, ended: HostedEnded, sender: Address) -> None:
        address = f"{sender}#{ended.local_id}"
        if ended.ends_host:
            # Reported with the end of the process: until then the actor holds its sockets and files.
            self._culprits.setdefault(sender, (address, ended.reason))
        elif self._hosted.pop(address, None) is not None:
            self._mailbox.child_ended(address, ended.reason)

    def _process_ended(self, address: Address) -> None:
        child = self._processes[address]
        self._endpoint.loop.remove_reader(child.fileno())
        self._endpoint.drain_incoming(address)
        reason = child.reap()
        del self._processes[address]
        remove_sockets_of(self._endpoint.run_dir, address)
        host_name = next((name for name, host in self._hosts.items() if host == address), None)
        if host_name is None:
            self._mailbox.child_ended(address, reason)
        else:
            self._host_ended(host_name, reason)

    def _host_ended(self, host_name: str, reason: str) -> None:
        """Report the end of each child in this host."""
        address = self._hosts.pop(host_name)
        orphans = [hosted for hosted, host in self._hosted.items() if host == address]
        for hosted in orphans:
            del self._hosted[hosted]
        culprit, own_reason = self._culprits.pop(address, ("", ""))
        for hosted in orphans:
            if hosted == culprit:
                self._mailbox.child_ended(hosted, own_reason)
            else:
                self._mailbox.child_ended(hosted, f"its host {host_name} ended: {reason}", is_bystander=bool(culprit))

    def kill(self, address: Address, number: int) -> None:
        child = self._processes.get(address)
        if child is not None:
            child.send_signal(number)
            return
        host = self._hosted.get(address)
        if host is not None:
            local_id = int(address.partition("#")[2])
            self._actor.send(host, EndHosted(local_id=local_id))
            hang_timeout = HangTimeout(_HOST_ANSWERS_S, _HOST_CHECK_S)
            self._endpoint.loop.call_later(_HOST_CHECK_S, self._kill_silent_host, address, number, hang_timeout)

    def _kill_silent_host(self, address: Address, number: int, hang_timeout: HangTimeout) -> None:
        if address not in self._hosted:
            return  # The host has ended the actor, or has ended itself.
        host = self._processes[self._hosted[address]]
        hang_timeout.miss(activity_of(host.pid))
        if hang_timeout.is_spent:
            host.send_signal(number)
        else:
            self._endpoint.loop.call_later(_HOST_CHECK_S, self._kill_silent_host, address, number, hang_timeout)

    def abandon(self, reason: str) -> None:
        """Kill all children, after the end of a hosted actor. If a process ends, the kernel does this."""
        for child in self._processes.values():
            self._endpoint.loop.remove_reader(child.fileno())
            child.send_signal(signal.SIGKILL)
        until = time.monotonic() + _KILLED_S
        for address, child in self._processes.items():
            child.join(max(0.0, until - time.monotonic()))
            if child.is_alive():
                self._endpoint.loop.add_reader(child.fileno(), self._reap_abandoned, child)
            else:
                child.reap()
            remove_sockets_of(self._endpoint.run_dir, address)
        self._processes.clear()
        self._hosts.clear()
        self._hosted.clear()
        self._culprits.clear()

    def _reap_abandoned(self, child: ChildProcess) -> None:
        self._endpoint.loop.remove_reader(child.fileno())
        child.reap()

    def pid(self, address: Address) -> int:
        child = self._processes.get(self._hosted.get(address, address))
        return child.pid if child is not None else 0
