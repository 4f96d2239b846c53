"""The connection of one process to its node, and the queues of tasks."""

from __future__ import annotations

import logging
import os
import re
import time
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from functools import lru_cache, partial
from typing import Any, TypeVar

from celery import current_task
from kombu.utils import json

import majula
from majula.celery.url import BrokerUrl
from majula.errors import Conflict, ConnectionLost, DeadlineExceeded, InvalidRequest, NoProvider, NotFound, PermissionDenied

T = TypeVar("T")
Envelope = dict[str, Any]
"""A message as kombu has it: `body`, `headers`, `properties`, `content-type` and `content-encoding`."""

PATIENCE_S = 15.0
_TASK_PATIENCE_S = 110.0  # a task that sends its successor or its retry outlasts a cut; the store knows a repetition for 120 s
_PROBE_S = 1.0
_ACK_S = 300  # a worker that is cut off for less keeps its tasks
_LONGEST_DELAY_S = 366 * 86_400.0  # the worker waits for the rest

_log = logging.getLogger("majula.celery")
_brokers: dict[tuple[int, BrokerUrl], Broker] = {}


@lru_cache(maxsize=256)
def warn_once(text: str, _period: float = 0) -> None:
    """Log a warning, unless this process has logged it already."""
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
        envelope["properties"]["delivery_info"].setdefault("redelivered", False)
    except (TypeError, LookupError, ValueError, AttributeError):
        return None
    return envelope


class Broker:
    """The client that all of kombu's connections in one process share."""

    def __init__(self, url: BrokerUrl) -> None:
        self.url = url
        self.client = majula.sync.connect(
            url.address or None,
            token=url.token or None,
            trust=majula.Trust(ca_file=url.ca_file, pin=url.pin),
            agent=f"majula-celery/{majula.__version__}",
            per_process=True,  # it connects at its first use, and only once if threads race
        )
        self.mailboxes: dict[str, Any] = {}
        self._seen: set[str] = set()  # the stores that have answered
        self._may_create = True

    @staticmethod
    def of(url: BrokerUrl) -> Broker:
        """The broker of this process."""
        key = (os.getpid(), url)
        return _brokers.get(key) or _brokers.setdefault(key, Broker(url))

    def connect(self) -> None:
        """Return once the client has had a connection; it restores that by itself. One that has ended for good is replaced."""
        deadline = time.monotonic() + (_TASK_PATIENCE_S if current_task else 0.0)
        while True:
            try:
                state = self.client.state
                break
            except (NotFound, ConnectionLost):
                if time.monotonic() >= deadline:
                    raise
            time.sleep(0.5)  # nothing announces the start of a node
        if state.name == "closed":
            self.client.close()
            _brokers.pop((os.getpid(), self.url), None)
            Broker.of(self.url).connect()

    def store(self, queue: str) -> majula.sync.Store:
        """A new handle for the store of a queue."""
        return self.client.store(self.url.name_of(queue))

    def append(self, queue: str, envelope: Envelope) -> None:
        """Return when a message is on the disk of the queue's store."""
        store, headers = self.store(queue), envelope["headers"]
        topic = ".".join(re.findall(r"[\w-]+", str(headers.get("task", ""))[:200], re.ASCII)) or "message"
        append = partial(store.append, topic, pack(envelope), id=envelope["properties"]["delivery_tag"])
        patience_s = _TASK_PATIENCE_S if current_task else PATIENCE_S
        delay_s = _delay_s(headers.get("eta"))
        try:
            self.use(store, partial(append, delay_s=delay_s), patience_s)
        except InvalidRequest as error:
            if not delay_s:
                raise
            self.use(store, append, patience_s)
            warn_once(f"delay.unsupported store={store.name}: delayed tasks wait in the memory of workers ({error})")

    def use(self, store: majula.sync.Store, request: Callable[..., T], timeout_s: float = PATIENCE_S) -> T:
        """Make a request of a store, and create the store first if that is this node's job.

        Raises:
            NoProvider: the store does not exist, or cannot be reached. The message has the command that creates it.
        """
        if store.name in self._seen:  # it is only away, and a second store of its name would stop both
            return request(timeout_s=timeout_s)
        home = ""
        try:
            try:
                answer = request(timeout_s=_PROBE_S)
            except (NoProvider, DeadlineExceeded, ConnectionLost):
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
                    with suppress(Conflict):  # it exists with other settings, or elsewhere
                        self.client.create_store(name, ack_s=_ACK_S)
            except PermissionDenied:
                self._may_create = False  # each further refusal would only fill the node's audit log
        return home

    def _default_home(self) -> str:
        try:
            identity = self.client.identity()
        except NotFound:  # the node has no channels
            return self.client.node_id
        if identity.mode == "authority":
            return identity.node_id if identity.is_authority else identity.authority
        # A node whose links are all down is not alone.
        dials = any(link.state != "listening" for link in self.client.links())
        return "" if dials or identity.known or len(self.client.nodes()) > 1 else identity.node_id


def _delay_s(eta: object) -> float:
    """The seconds until the header `eta`. 0 where only the worker can tell, as without a time zone."""
    try:
        due = datetime.fromisoformat(str(eta)) if eta else None
    except ValueError:
        return 0.0
    if due is None or due.tzinfo is None:
        return 0.0
    return min(max(due.timestamp() - time.time(), 0.0), _LONGEST_DELAY_S)
