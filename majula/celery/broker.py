"""The connection of one process to its node, and the queues of tasks."""

from __future__ import annotations

import logging
import os
import re
import time
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from functools import lru_cache, partial
from typing import Any

from celery._state import get_current_worker_task
from kombu.exceptions import OperationalError
from kombu.utils import json

import majula
from majula import errors
from majula.celery.timeouts import ATTEMPT_S, Timeouts
from majula.celery.url import BrokerUrl
from majula.errors import ConnectionLost, InvalidRequest, NoProvider

Envelope = dict[str, Any]
"""A message as kombu has it: `body`, `headers`, `properties`, `content-type` and `content-encoding`."""

OUTAGES = (ConnectionLost, NoProvider, errors.NoSuchNode, errors.NotNow, errors.ProviderLost)
_CONNECT_S = 5.0
_PAUSE_S = 0.5  # between two attempts; nothing announces the end of an outage
_PROBE_S = 1.0
_ACK_S = 300  # a worker that is cut off for less keeps its tasks
_MAX_DELAY_S = 366 * 86_400.0  # the worker waits for the rest

_log = logging.getLogger("majula.celery")
_brokers: dict[tuple[int, BrokerUrl], Broker] = {}


@lru_cache(maxsize=256)
def warn_once(text: str, _period: float = 0) -> None:
    """Log a warning, unless the cache shows that this process has logged it in this period."""
    _log.warning("%s", text)


def warn_each_minute(text: str) -> None:
    """Log a trouble that may last."""
    warn_once(text, time.monotonic() // 60)


def pack(envelope: Envelope) -> dict[str, object]:
    """The payload for a message. Headers may hold what only kombu's JSON can encode, such as a date."""
    return {"body": envelope["body"], "kombu": json.dumps({key: value for key, value in envelope.items() if key != "body"})}


def unpack(payload: Any) -> Envelope | None:
    """The message in a payload. None: another program has made it."""
    try:
        envelope: Envelope = json.loads(payload["kombu"]) | {"body": payload["body"]}
        properties = envelope["properties"]
        properties["delivery_info"]["redelivered"] = False
        properties["delivery_tag"] = properties.pop("majula_id", "")
        properties.pop("body_encoding", None)  # `celery migrate` copies it from Redis, beside a body that is plain
    except Exception:  # the decoders that programs register with kombu may raise anything
        return None
    return envelope


class Broker:
    """The client that all of kombu's connections in one process share."""

    def __init__(self, url: BrokerUrl) -> None:
        self.url = url
        self._new_client = partial(
            majula.sync.connect,
            url.address or None,
            token=url.token or None,
            trust=majula.Trust(ca_file=url.ca_file, pin=url.pin),
            agent=f"majula-celery/{majula.__version__}",
            wait=False,  # kombu or `send` tries again
        )
        # It connects at its first use, and only once if threads race. From then on it restores its connection by itself.
        self.client = self._new_client(per_process=True, timeout_s=_CONNECT_S)
        self.was_connected = False
        self.mailboxes: dict[str, Any] = {}
        self._seen: set[str] = set()  # the stores that have answered
        self._may_create = True

    @staticmethod
    def of(url: BrokerUrl) -> Broker:
        """The broker of this process."""
        key = (os.getpid(), url)
        return _brokers.get(key) or _brokers.setdefault(key, Broker(url))

    @property
    def is_closed(self) -> bool:
        """Whether the client has ended for good, as after its token was revoked."""
        return self.was_connected and self.client.state.name == "closed"

    def discard(self) -> None:
        """Close the client, and let `of` make another broker."""
        self.client.close()
        _brokers.pop((os.getpid(), self.url), None)

    def check(self, timeout_s: float) -> None:
        """Return if the node answers now. Otherwise, raise one of `OUTAGES`."""
        self._require_connection(timeout_s)
        self._ping(timeout_s)

    def wait_for_node(self, timeouts: Timeouts) -> None:
        """Return when the node answers. It raises the errors of `send`."""
        if timeouts.is_default and not self.was_connected:
            self._ping(ATTEMPT_S)  # the URL may be wrong, so only kombu's short retries apply
        else:
            self.send(self._ping, timeouts)

    def send(self, attempt: Callable[[float], object], timeouts: Timeouts) -> None:
        """Call `attempt` with its timeout until it succeeds.

        Raises:
            OperationalError: the time is over. kombu does not repeat a send after this error, so it adds no wait of its own.
        """
        left_s = timeouts.began_at + timeouts.total_s - time.monotonic()
        timeout_s = min(max(left_s, _PAUSE_S), timeouts.total_s, ATTEMPT_S)  # a late step of a send still gets one attempt
        while True:
            try:
                if timeouts.retry_s < timeouts.total_s:  # an attempt would wait for a stopped node longer than the retries may
                    self._require_connection(timeout_s)
                attempt(timeout_s)
                return
            except OUTAGES as error:
                if self.is_closed:
                    raise  # kombu's retry opens a connection, which replaces this broker
                if isinstance(error, errors.DiskFull) and not timeouts.is_endless:  # it does not pass within seconds
                    raise OperationalError(str(error)) from error
                next_s = time.monotonic() - timeouts.began_at + _PAUSE_S
                timeout_s = min(timeouts.total_s - next_s, ATTEMPT_S)
                # The error of a very short attempt would hide the cause.
                if next_s > timeouts.retry_s or timeout_s < _PAUSE_S:
                    raise OperationalError(str(error)) from error
                if timeouts.is_endless:
                    warn_each_minute(f"send.waiting task={get_current_worker_task().name}: {error}")
            time.sleep(_PAUSE_S)

    def _ping(self, timeout_s: float) -> None:
        if not self.was_connected and timeout_s < _CONNECT_S:  # the client's first connection would wait longer
            self._new_client(timeout_s=timeout_s).close()
        self.client.flush(timeout_s=timeout_s)
        self.was_connected = True

    def _require_connection(self, timeout_s: float) -> None:
        """Raise at once if the node is stopped. If it is back, give the client the time to notice that."""
        if not self.was_connected or not self._is_reconnecting():
            return
        deadline = time.monotonic() + timeout_s
        self._new_client(timeout_s=timeout_s).close()  # the client itself pauses for seconds between its attempts
        while self._is_reconnecting():
            if time.monotonic() > deadline:
                raise ConnectionLost("the node is back, but this process has not reconnected yet; try again")
            time.sleep(0.02)

    def _is_reconnecting(self) -> bool:
        return self.client.state.name in ("disconnected", "connecting")

    def store(self, queue: str) -> majula.sync.Store:
        """A new handle for the store of a queue."""
        return self.client.store(self.url.name_of(queue))

    def append(self, queue: str, envelope: Envelope, timeouts: Timeouts) -> None:
        """Return when a message is on the disk of the queue's store. It raises the errors of `send`."""
        store = self.store(queue)
        headers = envelope["headers"]
        topic = ".".join(re.findall(r"[\w-]+", str(headers.get("task", ""))[:200], re.ASCII)) or "message"
        append = partial(store.append, topic, pack(envelope), id=envelope["properties"]["majula_id"])
        delay_s = _delay_s(headers.get("eta"))

        def use(request: Callable[..., int]) -> None:
            self.send(partial(self.use, store, request), timeouts)

        try:
            use(partial(append, delay_s=delay_s))
        except InvalidRequest as error:
            if not delay_s:
                raise
            use(append)
            warn_once(f"delay.unsupported store={store.name}: delayed tasks wait in workers, and 1,000 stop the queue ({error})")

    def use[T](self, store: majula.sync.Store, request: Callable[..., T], timeout_s: float = ATTEMPT_S) -> T:
        """Make a request of a store, and create the store first if that is this node's job.

        Raises:
            NoProvider: the store does not exist, or cannot be reached. The message has the command that creates it.
        """
        home = self.url.node
        try:
            if store.name in self._seen:  # it may only be away, and a second store of its name would stop both
                return request(timeout_s=timeout_s)
            self._ping(timeout_s)  # creating a store has longer timeouts, which a frozen node would use up
            try:
                answer = request(timeout_s=min(_PROBE_S, timeout_s / 2))
            except OUTAGES:
                home = self._create_if_home(store.name)
                answer = request(timeout_s=timeout_s)
        except NoProvider as error:
            place = f"at the node {home}" if home else "at one node, or name that node in the broker URL with ?node=NODE"
            command = f"majula store create {store.name} --ack {_ACK_S}s"
            error.args = (f"no node in reach has the store {store.name}; if it does not exist yet, run `{command}` {place}",)
            raise
        self._seen.add(store.name)
        return answer

    def node_of(self, queue: str) -> str | None:
        """The node that has the store of a queue. None: no node in reach."""
        offers = self.client.services(function=f"@store.{self.url.name_of(queue)}.append")
        return offers[0].node if offers else None

    def _create_if_home(self, name: str) -> str:
        """Return the node at which stores are created; empty: unknown. Nodes that each created one could not see each other's."""
        home = self.url.node
        if self._may_create:
            try:
                home = home or self._default_home()
                if home == self.client.node_id:
                    with suppress(errors.Conflict):  # it exists with other settings, or elsewhere
                        self.client.create_store(name, ack_s=_ACK_S)
            except errors.PermissionDenied:
                self._may_create = False  # each further refusal would only fill the node's audit log
        return home

    def _default_home(self) -> str:
        try:
            identity = self.client.identity()
        except errors.NotFound:  # the node has no channels
            return self.client.node_id
        if identity.mode == "authority":
            return identity.node_id if identity.is_authority else identity.authority
        # A node whose links are all down is not alone.
        dials = any(link.state != "listening" for link in self.client.links())
        return "" if dials or identity.known or len(self.client.nodes()) > 1 else identity.node_id


def _delay_s(eta: object) -> float:
    """The seconds until the header `eta`. As for Celery's worker, a time without a zone is UTC."""
    try:
        due = datetime.fromisoformat(str(eta))
    except ValueError:  # the task has no `eta`, or a malformed one that the worker will report
        return 0.0
    return min(max(due.replace(tzinfo=due.tzinfo or UTC).timestamp() - time.time(), 0.0), _MAX_DELAY_S)
