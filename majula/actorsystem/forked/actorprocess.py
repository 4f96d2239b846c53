"""The process of one `MajulaActor`: its loop, its endpoint, and the few messages of Thespian that it answers.

If the parent is Thespian's (the admin, for the root supervisor), the process reports its start to it. Every parent watches the
process, and reads the reason when it ends.
"""

from __future__ import annotations

import asyncio
import logging
import signal
import socket
from collections.abc import Callable
from typing import Any, Final

from thespian.actors import ActorExitRequest
from thespian.system.messages.multiproc import EndpointConnected
from thespian.system.messages.status import Thespian_ActorStatus, Thespian_StatusReq

from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.forked.children import ForkedChildren
from majula.actorsystem.forked.endpoint import Endpoint
from majula.actorsystem.forked.forking import watch_main
from majula.actorsystem.forked.host import Host
from majula.actorsystem.frames import PLAIN
from majula.actorsystem.mailbox import ActorMailbox
from majula.actorsystem.process import error_of_callback, set_title
from majula.actorsystem.thespian import pickling
from majula.messages.base import Address
from majula.messages.supervision import Stop
from majula.system.process import new_loop, untouched_memory

_log = logging.getLogger(__name__)

_FLUSH_S: Final = 0.5
"""Time limit for an ending process to write queued messages: a peer may not read."""

_RESERVE_BYTES: Final = 1 << 20
"""Memory that is freed when the actor ends. If it ends by a MemoryError, the process needs some to stop its loop and to report
that reason. Nothing is written to it, so it takes address space only."""


class ActorProcess:
    """Runs one actor until it ends.

    Args:
        cls: the actor's class.
        run_dir, name, listener: its socket.
        thespian_parent: if the parent is Thespian's, its address and the number that it gave to this actor.
    """

    def __init__(
        self,
        cls: type[MajulaActor],
        run_dir: str,
        name: str,
        listener: socket.socket,
        thespian_parent: tuple[Address, int] | None = None,
    ) -> None:
        self._loop = new_loop()
        asyncio.set_event_loop(self._loop)
        self._loop.set_exception_handler(self._unhandled)
        watch_main(self._loop)
        self._endpoint = Endpoint(self._loop, run_dir, name, listener)
        self._endpoint.on_plain = self._plain
        self._error: BaseException | None = None
        self._reserve = untouched_memory(_RESERVE_BYTES)
        actor = cls()
        self._mailbox = ActorMailbox(actor, self._endpoint, 0, self)
        if isinstance(actor, Host):
            actor.attach(self._mailbox)
        self._endpoint.mailboxes[0] = self._mailbox
        if thespian_parent is not None:
            parent, instance = thespian_parent
            self._send_plain(parent, EndpointConnected(instance), lambda sent: None if sent else self._mailbox.stop())

    def run(self) -> None:
        """Run until the actor ends.

        Raises:
            BaseException: the exception that ended the actor.
        """
        self._loop.add_signal_handler(signal.SIGTERM, self._mailbox.stop)
        try:
            self._loop.run_forever()
            self._loop.run_until_complete(self._endpoint.flushed(_FLUSH_S))
        finally:
            self._endpoint.close()
        if self._error is not None:
            raise self._error

    def children_of(self, mailbox: ActorMailbox) -> ForkedChildren:
        return ForkedChildren(mailbox)

    def ended(self, mailbox: ActorMailbox, error: BaseException | None) -> None:
        """Stop the loop after this turn; then `run` raises the exception."""
        self._reserve.close()
        self._error = error
        self._endpoint.stopped = True
        self._loop.stop()

    def _unhandled(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        if (error := error_of_callback(context)) is not None:
            self._mailbox.crash(error)
        else:
            _log.error("%s: %s", self._endpoint.name, context.get("message"), exc_info=context.get("exception"))

    def _plain(self, payload: memoryview, local_id: int, sender: Address) -> None:
        mailbox = self._endpoint.mailboxes.get(local_id)
        if not isinstance(mailbox, ActorMailbox):
            return  # The hosted actor has ended.
        try:
            message = pickling.loads(payload, plain_messages=False)
        except Exception as error:
            _log.warning("%s: message of %s dropped: %s", self._endpoint.name, sender, error)
            return
        if isinstance(message, ActorExitRequest):
            mailbox.receive(Stop(awaits_start=True), sender)
        elif isinstance(message, Thespian_StatusReq):
            status = Thespian_ActorStatus(mailbox.actor.myAddress, type(mailbox.actor), None)
            self._send_plain(sender, status, lambda sent: None)
        # Other messages (new capabilities, log levels of Thespian's log) do not concern a typed actor.

    def _send_plain(self, target: Address, message: object, settle: Callable[[bool], None]) -> None:
        self._endpoint.send_tracked(target, PLAIN, pickling.dumps(message, plain_messages=False), settle)


def run_actor(
    cls: type[MajulaActor],
    run_dir: str,
    name: str,
    listener: socket.socket,
    thespian_parent: tuple[Address, int] | None = None,
) -> None:
    """The main function of the process of an actor."""
    set_title(f"majula {cls.__name__} {name}")
    ActorProcess(cls, run_dir, name, listener, thespian_parent).run()
