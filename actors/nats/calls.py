"""Carry calls of `@nats.SUBJECT` to NATS, and requests to `call.SITE.FUNCTION` into the mesh. No call is repeated."""

from __future__ import annotations

import asyncio
from functools import partial
from itertools import count
from typing import TYPE_CHECKING

from majula.actors.io.nats import NatsConnection, check_size
from majula.actors.io.waiting import until_first
from majula.actors.nats.counts import Counts
from majula.actorsystem.actor import MajulaActor
from majula.api.sdk.calls import SETTLING_S, SWEEP_S
from majula.api.sdk.client import Client
from majula.api.sdk.incoming import current_call
from majula.api.sdk.provider import Refusal
from majula.errors import (
    CallerError,
    ConnectionLost,
    DeadlineExceeded,
    MajulaError,
    NoProvider,
    Overloaded,
    PermissionDenied,
    ProviderLost,
    TooLarge,
)
from majula.nats import envelopes, subjects
from majula.nats.settings import BridgeSettings
from majula.system.memory import budget
from majula.topics.names import matches
from majula.wire.headers import check_name
from majula.wire.values import Encoded

if TYPE_CHECKING:
    from nats.aio.client import Client as NatsClient
    from nats.aio.msg import Msg
    from nats.aio.subscription import Subscription

    from majula.actors.io.nats_client import SingleUseClient

OPEN_CALLS = 4_096
"""The most open calls in each direction. Further ones get `overloaded`."""

_OPEN_BYTES = budget(64 << 20)  # of the requests that are being served


class OutgoingCalls:
    """Carries calls from the mesh to NATS. It keeps nothing of a site that it has called.

    It has its own inbox instead of nats-py's `request`, which waits for its timeout after a refusal or a lost connection.
    """

    def __init__(self, settings: BridgeSettings, client: Client, connection: NatsConnection, counts: Counts) -> None:
        self._settings = settings
        self._client = client
        self._connection = connection
        self._counts = counts
        self._own_prefix = subjects.calls_prefix(settings.connection.site)
        self._inbox = ""
        self._numbers = count()
        self._open: dict[str, tuple[str, asyncio.Future[Msg]]] = {}  # by the subject of the reply

    async def subscribe(self, nats: NatsClient) -> None:
        """Subscribe to the replies.

        All connections have the same inbox, so a reply still arrives after a move to another server.
        """
        self._inbox = self._inbox or nats.new_inbox()
        await nats.subscribe(f"{self._inbox}.*", cb=self._take_reply)

    async def call(self, arguments: Encoded) -> Encoded:
        """Send a request to the NATS subject that follows `@nats.` in the name of the function."""
        call = current_call()
        try:
            try:
                subject = subjects.requested_subject(call.function)
                data, headers = envelopes.pack(arguments.encoding, arguments.data, call.headers)
                headers[envelopes.SITE] = self._settings.connection.site
                if not (remaining_s := call.remaining_s):
                    raise DeadlineExceeded("the deadline has passed at the bridge; nothing was sent")
                headers[envelopes.TIMEOUT] = envelopes.timeout_header(remaining_s)
                function = self._own_function(subject)
                if not function:
                    check_size(self._connection.client(), data, headers)
            except CallerError as error:
                self._counts.refuse(call.function, error)
                raise
            if function:
                return await _call(self._client, function, *_arguments(function, data, headers), headers)
            reply = await self._request(subject, data, headers)
            return envelopes.unpack_reply(subject, reply.data, envelopes.spelled(reply.headers))
        except MajulaError as error:
            raise Refusal(error) from None

    def connection_ended(self) -> None:
        for subject, reply in self._open.values():
            if not reply.done():
                reply.set_exception(ProviderLost(f"the connection to NATS has ended; whether {subject} ran is unknown"))

    def refused(self, subject: str) -> bool:
        """The server forbids a subject, which nats-py reports in lower case. Returns whether a call was waiting for it."""
        found = [(given, reply) for given, reply in self._open.values() if given.lower() == subject and not reply.done()]
        if found and len({given for given, _ in found}) == 1:  # each request gets a refusal of its own
            found[0][1].set_exception(PermissionDenied(f"the NATS server does not let this site publish to {found[0][0]}"))
        return bool(found)

    def _own_function(self, subject: str) -> str:
        """The function, if this bridge serves the subject itself: NATS returns nothing to its sender."""
        function = subject.removeprefix(self._own_prefix)
        is_own = function != subject and any(matches(pattern, function) for pattern in self._settings.functions)
        return function if is_own else ""

    async def _request(self, subject: str, data: bytes, headers: dict[str, str]) -> Msg:
        """Send a request, and wait for its reply. At the deadline, the gateway cancels the handler that waits here."""
        nats = self._connection.client()
        inbox = f"{self._inbox}.{next(self._numbers)}"
        reply: asyncio.Future[Msg] = asyncio.get_running_loop().create_future()
        self._open[inbox] = (subject, reply)
        self._counts.calls_sent += 1
        try:
            await nats.publish(subject, data, inbox, headers)
            return await reply
        finally:
            del self._open[inbox]

    async def _take_reply(self, message: Msg) -> None:
        found = self._open.get(message.subject)
        if found is not None and not found[1].done():
            found[1].set_result(message)


class IncomingCalls:
    """Carries calls from NATS to the mesh. All bridges of a site share them.

    Args:
        is_ending: once it is set, no further request is taken.
    """

    def __init__(
        self,
        actor: MajulaActor,
        settings: BridgeSettings,
        client: Client,
        connection: NatsConnection,
        counts: Counts,
        *,
        is_ending: asyncio.Event,
    ) -> None:
        self._actor = actor
        self._settings = settings
        self._client = client
        self._counts = counts
        self._connection = connection
        self._is_ending = is_ending
        self._prefix = subjects.calls_prefix(settings.connection.site)
        self._listening: set[asyncio.Task[None]] = set()  # one for each connection
        self._running: set[asyncio.Task[None]] = set()
        self._running_bytes = 0
        self._settled_at = actor.loop.time() + SETTLING_S

    async def subscribe(self, nats: SingleUseClient) -> None:
        if self._is_ending.is_set():
            return
        queue = subjects.queue_group(self._settings.connection.site)
        take = partial(self._take, nats)
        subscriptions = [await nats.subscribe(self._prefix + one, queue, take) for one in self._settings.functions]
        task = self._actor.spawn(self._listen(nats, subscriptions), name="calls from NATS")
        self._listening.add(task)
        task.add_done_callback(self._listening.discard)

    async def until_answered(self) -> None:
        """Wait for `is_ending`, and for the replies to all requests that have come."""
        while tasks := self._listening | self._running:
            await asyncio.wait(tasks)

    async def _listen(self, nats: SingleUseClient, subscriptions: list[Subscription]) -> None:
        await until_first(nats.retired.wait(), self._is_ending.wait())
        await nats.finish(subscriptions)

    async def _take(self, nats: NatsClient, request: Msg) -> None:
        try:
            subjects.check_reply(request.reply)
        except CallerError as error:
            self._counts.refuse(request.subject, error)
            return
        if len(self._running) >= OPEN_CALLS or self._running_bytes > _OPEN_BYTES:
            busy = Overloaded(f"the bridge of {self._settings.connection.site} serves too many calls", retry_after_s=0.1)
            self._counts.refuse(request.subject, busy)
            await self._reply(nats, request, *envelopes.pack_error(busy))
            return
        self._running_bytes += _size(request)
        task = self._actor.spawn(self._serve(nats, request), name="call from NATS")
        self._running.add(task)
        task.add_done_callback(self._running.discard)

    async def _serve(self, nats: NatsClient, request: Msg) -> None:
        self._counts.calls_served += 1
        try:
            data, headers = await self._result_of(nats, request)
        except MajulaError as error:
            data, headers = envelopes.pack_error(error)
        finally:
            self._running_bytes -= _size(request)
        await self._reply(nats, request, data, headers)

    async def _result_of(self, nats: NatsClient, request: Msg) -> tuple[bytes, dict[str, str]]:
        """Payload and headers of the reply. What cannot cross is counted; an error of the function is not."""
        headers = envelopes.spelled(request.headers)
        try:
            function = subjects.check_subject(request.subject).removeprefix(self._prefix)
            arguments, timeout_s = _arguments(function, request.data, headers)
        except CallerError as error:
            self._counts.refuse(request.subject, error)
            raise
        try:
            result = await self._call_when_offered(function, arguments, timeout_s, headers)
            data, headers = envelopes.pack(result.encoding, result.data, None)
            check_size(self._replying(nats), data, headers)
        except TooLarge as error:
            self._counts.refuse(request.subject, error)
            raise
        return data, headers

    async def _call_when_offered(self, function: str, arguments: Encoded, timeout_s: float, headers: dict[str, str]) -> Encoded:
        """Call a function of the mesh.

        A bridge starts before its node's links and workers are back, so its first calls wait for them.
        """
        time = self._actor.loop.time
        deadline = time() + timeout_s
        while True:
            try:
                return await _call(self._client, function, arguments, timeout_s, headers)
            except NoProvider:
                if time() + 2 * SWEEP_S >= min(deadline, self._settled_at):
                    raise
            await asyncio.sleep(SWEEP_S)
            timeout_s = max(deadline - time(), 1e-3)

    def _replying(self, nats: NatsClient) -> NatsClient:
        """The connection of the request while it lasts, because a server's `allow_responses` holds only there."""
        return self._connection.client() if self._connection.is_connected and not nats.is_connected else nats

    async def _reply(self, nats: NatsClient, request: Msg, data: bytes, headers: dict[str, str]) -> None:
        nats = self._replying(nats)
        if len(data) + 200 > nats.max_payload and envelopes.ERROR in headers:
            data = b"{}"  # the code alone fits
        if nats.is_connected:
            await nats.publish(request.reply, data, headers=headers)


def _size(request: Msg) -> int:
    return len(request.data) + sum(len(name) + len(value) for name, value in (request.headers or {}).items())


def _arguments(function: str, data: bytes, headers: dict[str, str]) -> tuple[Encoded, float]:
    """Check a request for a function of this mesh; see `unpack_request`."""
    if check_name(function).startswith("@"):  # so that calls neither circle nor reach stores
        raise NoProvider("functions whose name begins with @ are not served to NATS")
    return envelopes.unpack_request(data, headers)


async def _call(client: Client, function: str, arguments: Encoded, timeout_s: float, headers: dict[str, str]) -> Encoded:
    """Call a function of this mesh for a request of NATS."""
    try:
        result: Encoded = await client.call(function, arguments, timeout_s=timeout_s, headers=headers or None, type=Encoded)
    except ConnectionLost:
        raise ProviderLost(f"the bridge has lost its node; whether {function} ran is unknown") from None
    return result
