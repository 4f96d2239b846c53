"""`Store`: append messages to a store, and consume or follow them.

`follow`, `history`, `delete` and `erase` are operations. Each other method calls one of the store's four functions.
"""

from __future__ import annotations

import asyncio
import re
import secrets
import time
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from functools import partial
from math import inf
from typing import Any, Protocol

import msgspec

from majula.api.sdk.calls import check_timeout
from majula.api.sdk.consumer import Consumer
from majula.api.sdk.feeds import Feeds, final_error, repetition_pause_s
from majula.api.sdk.follower import EntryReader, Follower, GapCallback, History, LogMessage, UnfitCallback
from majula.api.sdk.interests import warn_subscriber
from majula.api.sdk.job_deletion import delete_job, erase_messages
from majula.api.sdk.jobs import Fetched, Initializer, StoredMessage, check_handler, is_number, to_completion
from majula.api.sdk.middleware import Chain, Passed, Step
from majula.api.sdk.payloads import PayloadType
from majula.api.sdk.requests import ASK_S
from majula.api.sdk.retries import Retry
from majula.api.sdk.verdicts import Owner
from majula.errors import (
    ConnectionLost,
    DeadlineExceeded,
    DiskFull,
    InvalidRequest,
    MajulaError,
    NoProvider,
    NotNow,
    ProviderLost,
    RemoteError,
    Unavailable,
)
from majula.operations import Operation
from majula.store import operations as declared
from majula.store.log_pages import HistoryAnswer
from majula.store.operations import How, NewMessage, Selection, Start
from majula.wire.outcomes import UNKNOWN
from majula.wire.values import Encoded

STORE_TIMEOUT_S = 15.0
"""How long a request is repeated. It outlasts the restart of a store, and an election in JetStream."""

_PAUSES = Retry(attempts=1 << 30, limit_s=0.5)
_LAST_ATTEMPT_S = 0.25  # with less time, `deadline_exceeded` would hide why the earlier attempts failed
_YEAR_S = 366 * 86_400
_OLD_S = 10.0  # for so long a store that has refused a hint gets none; its node may be upgraded at any time
_HINTS = ("worker", "error")  # fields without which a request still works
_NAME = re.compile(declared.NAME)
# A store of 0.2.0 or 0.3.0 names what it does not know only in msgspec's text.
_UNKNOWN_FIELD = re.compile(r"unknown field `(\w+)`|Invalid enum value '(alone|postpone|give_up)'")
_NO_DELAY = NewMessage("").delay_s  # msgspec omits only this very object, and an old store refuses the field
_FETCH_ANSWER = PayloadType(declared.FetchAnswer)
_NO_MIDDLEWARE = Chain()
_random = secrets.SystemRandom()  # differs between forked workers


def _checked(request: msgspec.Struct) -> None:
    """Raise InvalidRequest for what the store would refuse, so that the error does not wait for an absent store."""
    fields = msgspec.structs.asdict(request)
    if fields.get("peek"):
        del fields["consumer"]
    try:
        msgspec.convert(fields, type(request))
    except msgspec.ValidationError as error:
        raise InvalidRequest(str(error)) from None


def _check_reading(request: declared.FollowRequest | declared.HistoryRequest) -> None:
    _checked(request)
    try:
        msgspec.msgpack.encode(request)
    except (TypeError, UnicodeEncodeError) as error:
        raise InvalidRequest(f"the topic or cursor cannot be sent: {error}") from None
    warn_subscriber(request.topic)


def check_store_name(name: str, *, what: str = "store") -> None:
    """Check the name of a store or consumer.

    Raises:
        InvalidRequest: no store or consumer can have this name.
    """
    if not (isinstance(name, str) and _NAME.match(name)):
        raise InvalidRequest(f"the name of a {what} has 1 to 64 letters, digits, _ and -, unlike {name!r:.80}")


def _without_hints(request: msgspec.Struct) -> msgspec.Struct:
    return msgspec.structs.replace(request, **{name: "" for name in _HINTS if hasattr(request, name)})


def _without_json_text(request: msgspec.Struct) -> msgspec.Struct:
    if isinstance(request, declared.AppendRequest):
        return declared.AppendRequest([message.without_json_text() for message in request.messages])
    return msgspec.structs.replace(request, json_text=False)


def _unknown_field(error: MajulaError) -> str:
    """What a store of an earlier version has not understood; empty: the error has another cause."""
    found = _UNKNOWN_FIELD.search(error.message) if isinstance(error, InvalidRequest) else None
    return found[1] or found[2] if found else ""


def _prepared(message: NewMessage) -> NewMessage:
    """The message with an id, and with bytes in the field that keeps them bytes in JSON.

    Raises:
        InvalidRequest: its delay is invalid.
    """
    if (delay_s := message.delay_s) is not _NO_DELAY:
        if not (is_number(delay_s) and 0 <= delay_s <= declared.MAX_DELAY_S):
            raise InvalidRequest(f"delay_s is a number of seconds from 0 to {declared.MAX_DELAY_S:.0f}, not {delay_s!r:.80}")
        message = msgspec.structs.replace(message, delay_s=float(delay_s) or _NO_DELAY)
    if isinstance(message.payload, bytes | bytearray | memoryview) and message.data is None:
        message = msgspec.structs.replace(message, payload=None, data=bytes(message.payload))
    return message if message.id else msgspec.structs.replace(message, id=_new_id())


def _new_id() -> str:
    """72 random bits after the clock's milliseconds. So the ids of one commit share a page of the store's index."""
    return f"{time.time_ns() >> 20 & 0xFFFF:04x}{secrets.token_urlsafe(9)}"


class _Numbering(msgspec.Struct):
    """The last fetch that a worker has sent, and the last that was answered. The store takes back what those between had got."""

    sent: int = 0
    answered: int = 0


class _Client(Owner, Protocol):
    """The part of `Client` that a store uses."""

    _feeds: Feeds

    def _check_not_closed(self) -> None: ...

    async def ask(self, operation: Operation, request: msgspec.Struct, *, node: str = "", timeout_s: float) -> Any: ...


class Store:
    """A queue or log of messages on disk, at any node of the mesh. It is made by `client.store(name)`.

    A request is repeated until its `timeout_s` while the store is away or busy. After that it raises the last error: `NoProvider`
    if no node offers the store. Promises: docs/guides/stores.md.
    """

    def __init__(
        self,
        name: str,
        client: _Client,
        consumers: set[Consumer],
        middleware: Chain = _NO_MIDDLEWARE,
        on_broken_worker: Callable[[MajulaError], None] | None = None,
    ) -> None:
        check_store_name(name)
        self._name = str.__str__(name)  # a subclass may format itself as another text
        self._client = client
        self._consumers = consumers
        self._middleware = middleware
        self._on_broken_worker = on_broken_worker
        self._is_old_until = -inf
        self._wants_json_text = False  # for the command line: a payload such as `3.10` comes as `Encoded`
        self._numberings: dict[str, _Numbering] = {}  # by the name of each worker that numbers its fetches

    @property
    def name(self) -> str:
        """The name of the store."""
        return self._name

    async def append(
        self,
        topic: str,
        payload: object,
        *,
        id: str = "",
        headers: dict[str, str] | None = None,
        delay_s: float = 0.0,
        timeout_s: float = STORE_TIMEOUT_S,
    ) -> int:
        """Store a message, and return its sequence number once the store has confirmed it.

        Args:
            topic: The topic of the message, without blanks, wildcards or empty levels. Subscribers do not get the message.
            payload: Bytes, or any value that msgpack can encode.
            id: The id of the message. Within two minutes, a message with the same id is not stored again. By default, a random
                id.
            headers: Strings for the application.
            delay_s: The seconds that must pass before a worker gets the message, at most 366 days. Only a queue on SQLite
                supports a delay.
            timeout_s: The seconds to keep trying, at most 120.
        Raises:
            LimitReached: the queue is full.
            DiskFull, TooLarge, InvalidRequest, PermissionDenied: the message was refused.
            NoProvider, Unavailable, DeadlineExceeded: no confirmation came in time. If `outcome` in the detail is `unknown`, the
                message may be stored; `ids` there has the id with which to repeat it.
        """
        (sequence,) = await self.append_many([NewMessage(topic, payload, None, headers, id, delay_s)], timeout_s=timeout_s)
        return sequence

    async def append_many(self, messages: Iterable[NewMessage], *, timeout_s: float = STORE_TIMEOUT_S) -> list[int]:
        """Store up to 256 messages in order, with one call, and return their sequence numbers. It raises the errors of `append`.

        Args:
            messages: The messages. Each is a `majula.NewMessage(topic, payload)`, with `id`, `headers` and `delay_s` as for
                `append`. Together they may have at most `message_bytes`. After an error, some may be stored.
            timeout_s: The seconds to keep trying, at most 120.
        """
        if timeout_s > declared.DUPLICATES_S:
            raise InvalidRequest(f"timeout_s is at most {declared.DUPLICATES_S:g}: a later attempt could store a message twice")
        prepared = [_prepared(message) for message in messages]
        if not prepared:
            return []
        if not self._middleware:
            return await self._append(prepared, timeout_s)
        with ExitStack() as steps:
            for at, message in enumerate(prepared):
                passed = steps.enter_context(self._middleware.begin("append", message.topic, message.headers, store=self._name))
                prepared[at] = msgspec.structs.replace(message, headers=dict(passed) or None)
            return await self._append(prepared, timeout_s)

    async def consume(
        self,
        consumer: str,
        handler: Callable[[StoredMessage], Any],
        *,
        type: Any = None,
        concurrency: int = 1,
        start: Start = "first",
        backoff_s: float = 1.0,
        handler_timeout_s: float | None = None,
        processes: bool = False,
        initializer: Initializer | None = None,
        jobs_per_child: int | None = None,
        timeout_s: float = STORE_TIMEOUT_S,
    ) -> Consumer:
        """Begin to hand the messages to `handler`, and return. It goes on across restarts of the store and lost connections.

        A message is done when the handler returns; if it returns an awaitable or a future, when that has succeeded. If it raises,
        the message comes again, up to the store's `attempts`; see also `RetryLater` and `GiveUp`. A handler may take longer than
        `ack_s`. It may get a message twice. Each runs in a fresh copy of the present `contextvars` context.

        A message that has lost two workers runs alone: the client's other handlers of stores finish first, for `ack_s` at most.

        Args:
            consumer: The name under which the store keeps the progress. Workers with the same name share the messages.
            handler: A plain function, which must not block the loop, or an async one.
            type: The type to which payloads are checked and converted. One that does not fit is a failure, and the handler is not
                called.
            concurrency: The maximum number of messages that this worker handles at one time, 1 to 1,000.
                It fetches no more than that.
            start: The place at which a new consumer of a log begins. It is `first`, `new`, or a sequence number.
            backoff_s: The pause after the first failure of a message. It doubles with each attempt, up to 256 times as long.
            handler_timeout_s: The seconds after which the attempt fails, and an async handler is cancelled. One that goes on, as
                a thread does, counts against `concurrency` until it returns. Its result is ignored.
                By default, an attempt has no time limit.
            processes: Run the handler in `concurrency` spawned child processes. One that dies fails only its own job. At
                `handler_timeout_s`, the handler gets `SystemExit` and 5 s to clean up, and its child is then killed; on Windows,
                at once. The handler is a plain function at the top level of a module, and the program starts below
                `if __name__ == "__main__":`. Context variables do not reach a child. While jobs are short, up to 64 more are
                fetched; those that cannot begin within a second are handed back.
            initializer: With `processes`, a function that each child calls before it imports the handler, as `django.setup`.
            jobs_per_child: With `processes`, a child exits after this many jobs, and a new one replaces it. By default, there is
                no limit.
            timeout_s: The seconds to wait for the store at the beginning.
        Raises:
            Conflict: the store is a queue, and has a consumer of another name.
            NoProvider, InvalidRequest, PermissionDenied: the first fetch has failed.
            InvalidRequest: a child process cannot be started, or cannot get the handler.
        """
        check_handler(handler)
        check_store_name(consumer, what="consumer")
        if not 1 <= concurrency <= declared.MAX_UNSETTLED:
            raise InvalidRequest(f"concurrency is 1 to {declared.MAX_UNSETTLED}, not {concurrency}")
        if not 0 <= backoff_s <= 86_400:
            raise InvalidRequest(f"backoff_s is 0 to 86400, not {backoff_s}")
        if handler_timeout_s is not None and not (is_number(handler_timeout_s) and 0 < handler_timeout_s <= _YEAR_S):
            raise InvalidRequest(f"handler_timeout_s is None, or seconds above 0 and up to a year, not {handler_timeout_s!r:.80}")
        if processes not in (False, True):
            raise InvalidRequest(f"processes is True or False, not {processes!r:.80}; `concurrency` is the number of children")
        if initializer is not None and not processes:
            raise InvalidRequest("an initializer runs in child processes: add `processes=True`")
        if jobs_per_child is not None:
            if not (is_number(jobs_per_child) and isinstance(jobs_per_child, int) and jobs_per_child >= 1):
                raise InvalidRequest(f"jobs_per_child is None, or a whole number from 1, not {jobs_per_child!r:.80}")
            if not processes:
                raise InvalidRequest("jobs_per_child replaces child processes: add `processes=True`")
        threads = getattr(handler, "majula_threads", None)  # of the synchronous client
        concurrency = min(concurrency, threads or concurrency)
        children = None
        if processes:
            from majula.api.sdk.children import Children  # noqa: PLC0415 - most programs need no multiprocessing

            children = Children(
                handler, initializer, type, count=concurrency, timeout_s=handler_timeout_s, jobs_per_child=jobs_per_child
            )
            handler = children.run
            handler_timeout_s = None
        handler = to_completion(handler, type)
        worker = secrets.token_urlsafe(12)
        limit = min(concurrency, declared.MAX_MESSAGES)
        with ExitStack() as on_failure:
            if children is not None:
                on_failure.callback(children.kill)
                await children.start()
            first = await self.fetch(consumer, limit=limit, start=start, worker=worker, timeout_s=timeout_s)
            on_failure.pop_all()
        handler = self._middleware.around_callback(handler, partial(self._consuming, consumer))
        made = Consumer(
            self,
            consumer,
            handler,
            self._client,
            concurrency=concurrency,
            start=start,
            backoff_s=backoff_s,
            handler_timeout_s=handler_timeout_s,
            worker=worker,
            neighbours=self._consumers,
            has_threads=threads is not None,
            children=children,
            on_broken=self._on_broken_worker,
        )
        self._consumers.add(made)
        self._numberings[worker] = _Numbering()
        made.begin(first, on_end=partial(self._forget_worker, worker))
        return made

    def _forget_worker(self, worker: str, ended: Consumer) -> None:
        self._consumers.discard(ended)
        del self._numberings[worker]

    async def fetch(
        self,
        consumer: str,
        *,
        limit: int = 1,
        wait_s: float = 0.0,
        start: Start = "first",
        worker: str = "",
        numbered: bool = False,
        timeout_s: float = STORE_TIMEOUT_S,
    ) -> Fetched:
        """Take messages, for a program that settles them itself. The list may be empty although messages wait.

        Args:
            consumer, start: The consumer's name, and where a new one begins, as for `consume`.
            limit: The maximum number of messages, 1 to 256.
            wait_s: The seconds to wait for the first one, at most 60.
            worker: A random name. With it, the program promises to settle a message that has `alone` as `alone` before it runs
                it. Without it, the store assumes that such a message runs alone at once.
            numbered: If the answer is lost, its messages come again with the worker's next fetch, and not after `ack_s`. The
                worker must make all its fetches through this `Store` object, one after another.
            timeout_s: Further seconds to keep trying.
        Returns:
            A list of `StoredMessage`. Its attribute `ack_s` has the seconds in which to settle them.
        """
        check_store_name(consumer, what="consumer")
        request = declared.FetchRequest(consumer, limit, wait_s, start, worker)
        _checked(request)
        if numbered:
            if not worker:
                raise InvalidRequest("the store tells numbered fetches apart by their worker: add `worker`, a random name")
            self._numberings.setdefault(worker, _Numbering())
        return await self._fetch(request, wait_s + check_timeout(timeout_s))

    async def peek(
        self, start: int = 1, *, limit: int = 100, only: Selection | None = None, timeout_s: float = STORE_TIMEOUT_S
    ) -> list[StoredMessage]:
        """Show the messages that the store keeps, in order, and take none. It needs the right to fetch.

        The list may be shorter than `limit` although more follow: go on after its last `sequence`, until it is empty.
        In a queue on SQLite, each job has its `state` and its `failures`.

        Args:
            start: The lowest sequence number.
            limit: The maximum number of messages, 1 to 256.
            only: Show only the jobs that are `running`, or those that are `failing`. A failing job has failed at least once. By
                default, all are shown.
            timeout_s: The seconds to keep trying.
        Raises:
            InvalidRequest: the store's node is too old, or `only` is given and the store is not a queue on SQLite.
        """
        request = declared.FetchRequest(limit=limit, start=start, peek=True, only=only)
        _checked(request)
        return list(await self._fetch(request, timeout_s))

    async def delete(self, sequence: int, *, id: str | None = None, node: str = "", timeout_s: float = ASK_S) -> bool:
        """Delete one job of a queue, and return whether it was there. It needs the scope `admin:stores`.

        A handler that has begun the job goes on, but the job is not retried. A dead letter is a job of the queue `NAME-dead`.
        This request is not repeated for you. If you repeat it after an error, False may mean that the first one has succeeded.

        Args:
            sequence: The job's number, from `append` or `peek`.
            id: Delete the job only if it has this id. After a restore, another job may have its number. By default, the id is not
                checked.
            node: The node that has the queue. By default, this client's node, or else the one that `services` shows.
            timeout_s: The seconds to wait for each answer.
        Raises:
            InvalidRequest: the store is a log, or a node is too old.
            NotFound: the queue does not exist, or is at another node that this client cannot see.
            PermissionDenied: the token lacks the scope, or the queue's node does not allow it to this client's node.
            Unavailable, DeadlineExceeded, ConnectionLost: the job may be deleted.
        """
        request = declared.DeleteRequest(self._name, sequence, id)
        _checked(request)
        return (await delete_job(self._client.ask, request, node=node, timeout_s=timeout_s)).deleted

    async def erase(
        self,
        sequence: int | None = None,
        *,
        topic: str | None = None,
        id: str | None = None,
        node: str = "",
        timeout_s: float = ASK_S + declared.WHOLE_STORE_S,
    ) -> int:
        """Erase one message of a log, or all of a topic, and return their number. It needs the scope `admin:stores`.

        It returns when they have left the log's file, so it waits for a running backup. Followers get no gap.
        docs/reference/follow.md says where copies remain.

        Args:
            sequence: The number of one message.
            topic: Instead of `sequence`, a topic, or a pattern that does not begin with a wildcard.
            id: Erase the message of `sequence` only if it has this id. After a restore, another message may have its number.
            node: The node that has the log. By default, this client's node, or else the one that `services` shows.
            timeout_s: The seconds to wait for each answer.
        Raises:
            InvalidRequest: the store is not a log on SQLite, the arguments do not say what to erase, or a node is too old.
            NotFound: the log does not exist, or is at another node that this client cannot see.
            PermissionDenied: the token lacks the scope, or the log's node does not allow it to this client's node.
            Unavailable, DiskFull, DeadlineExceeded, ConnectionLost: the erasure may be unfinished. Repeat it until it returns.
        """
        request = declared.EraseRequest(self._name, sequence, topic, id)
        _checked(request)
        return (await erase_messages(self._client.ask, request, node=node, timeout_s=timeout_s)).messages

    def follow(
        self,
        topic: str,
        *,
        last: int = 0,
        after: str | None = None,
        on_gap: GapCallback | None = None,
        type: Any = None,
        on_error: UnfitCallback | None = None,
        timeout_s: float = STORE_TIMEOUT_S,
    ) -> Follower:
        """Iterate over the stored messages of a topic in a log, and then over its new ones, each once and in order.

        Without `last` and `after`, only new messages come. Once it has begun, it outlasts lost connections and restarts of the
        store. Guide: docs/guides/follow.md.

        Await the result to know that the follow is in place. The node's errors come then, or from the iteration.

        Args:
            topic: A topic, or a pattern with `*` and `>`.
            last: The number of stored messages to begin with.
            after: Begin after this cursor of a message or follower, and ignore `last`.
            on_gap: A function that the iteration calls without arguments where messages may be missing, as after retention or a
                purge. Without it, the iteration raises `Compacted` there, and the same follower can be iterated on. It may be
                async.
            type: The type to which payloads are checked and converted. A message that does not fit is logged and left out.
            on_error: A plain function that the iteration calls with such a message and its error, instead of logging it.
            timeout_s: The seconds to wait for the store at the beginning. Its search for `last` may take longer.
        Raises:
            InvalidRequest: the store is not a log on SQLite, the topic or cursor is malformed, or a node is too old.
            PermissionDenied: the token lacks `call:@store.NAME.follow` or `subscribe:` for the topic, or has lost it.
            LimitReached: the client has too many followers.
            NoProvider, Unavailable, DeadlineExceeded, ConnectionLost: the follow has not begun in `timeout_s`.
        """
        request = declared.FollowRequest(self._name, topic, last, "" if after is None else after)
        _check_reading(request)
        if on_gap is not None and not callable(on_gap):
            raise InvalidRequest("on_gap is not callable")
        reader = EntryReader(type, on_error)
        self._client._check_not_closed()
        return Follower(self._client._feeds.open(request, check_timeout(timeout_s)), reader, on_gap)

    async def history(
        self, topic: str, *, before: str | None = None, limit: int = 50, type: Any = None, timeout_s: float = STORE_TIMEOUT_S
    ) -> History:
        """Read earlier messages of a topic in a log, as for scrolling back. Rights and errors are those of `follow`.

        Args:
            topic: A topic, or a pattern with `*` and `>`.
            before: The cursor of a message or of an earlier result. By default, the last messages of the log are read.
            limit: The number of messages. Fewer come only at the log's beginning, or at a gap.
            type: The type to which payloads are checked and converted. A message that does not fit is logged and left out.
            timeout_s: The seconds to keep trying, for each of its requests.
        Returns:
            A list of `LogMessage`, the oldest first, with the attributes `cursor`, `has_more` and `gap`.
        """
        if not isinstance(limit, int) or limit < 1:
            raise InvalidRequest(f"limit is a whole number from 1, not {limit!r:.80}")
        cursor = "" if before is None else before
        _check_reading(declared.HistoryRequest(self._name, topic, cursor))
        reader = EntryReader(type, None)
        messages: list[LogMessage] = []
        while True:
            wanted = min(limit - len(messages), declared.MAX_MESSAGES)
            page = await self._read_page(declared.HistoryRequest(self._name, topic, cursor, wanted), timeout_s)
            messages += [message for entry in reversed(page.messages) if (message := reader.read(entry))]
            cursor = page.cursor
            # Beyond a gap, the messages may be those of another log.
            if len(messages) >= limit or not page.has_more or page.gap:
                return History(reversed(messages), cursor=cursor, has_more=page.has_more, gap=page.gap)

    async def settle(
        self,
        consumer: str,
        messages: Iterable[StoredMessage],
        how: How = "done",
        *,
        delay_s: float = 0.0,
        error: str = "",
        worker: str = "",
        timeout_s: float = STORE_TIMEOUT_S,
    ) -> None:
        """Tell the store what became of fetched messages. The first verdict on a delivery stands, also within `consume`.

        Args:
            consumer: The consumer that fetched them.
            messages: The messages to settle, at most 1,000.
            how: A verdict, or a sign of life. `done` ends the messages. `retry` counts a failure, and they are delivered again
                after `delay_s`. `postpone` does the same without a failure. `give_up` makes them dead letters. `working`, `alone`
                and `beside` restart their `ack_s`. `alone` also says that the program now runs this message and no other, and
                `beside` takes that back.
            delay_s: The delay for `retry` and `postpone`, at most a day.
            error: The reason why they failed, for `retry` and `give_up`. A dead letter keeps the first 1,000 characters.
            worker: The name of a worker. If a fetch with this name waits, it returns now. `messages` may be empty then.
            timeout_s: The seconds to keep trying.
        Raises:
            InvalidRequest: a message is from `peek`, or the node is too old for `postpone` or `give_up`.
        """
        request = declared.SettleRequest(consumer, [message.receipt for message in messages], how, delay_s, error, worker)
        _checked(request)
        if not all(request.receipts):
            raise InvalidRequest("a message from `peek` cannot be settled, because it has no receipt; take it with `fetch`")
        if how not in ("working", "alone", "beside"):
            for running in self._consumers:
                running._note_verdict(request.receipts, how)
        if request.receipts or worker:
            error = error[: declared.ERROR_CHARACTERS].encode("utf-8", "replace").decode()
            await self._call("settle", msgspec.structs.replace(request, error=error), timeout_s)

    async def forget(self, consumer: str, *, timeout_s: float = STORE_TIMEOUT_S) -> None:
        """Delete the progress of a consumer, but no message. Stop its workers first: their next fetch creates it anew."""
        check_store_name(consumer, what="consumer")
        await self._call("forget", declared.ForgetRequest(consumer), timeout_s)

    async def _append(self, messages: list[NewMessage], timeout_s: float) -> list[int]:
        try:
            answer = await self._call("append", declared.AppendRequest(messages), timeout_s)
        except MajulaError as error:
            error.detail["ids"] = [message.id for message in messages]
            raise
        return list(answer["sequences"])

    async def _fetch(self, request: declared.FetchRequest, timeout_s: float) -> Fetched:
        if self._wants_json_text:
            request = msgspec.structs.replace(request, json_text=True)
        # A call with the answer's type would first make a dict of each message.
        answer = await self._call("fetch", request, timeout_s, type=Encoded)
        try:
            return Fetched(_FETCH_ANSWER.read(answer.encoding, answer.data))
        except InvalidRequest as error:
            raise RemoteError(f"{declared.function_of(self._name, 'fetch')}: {error}", type="ValidationError") from None

    async def _read_page(self, request: declared.HistoryRequest, timeout_s: float) -> HistoryAnswer:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + check_timeout(timeout_s)
        attempt = 0
        while True:
            attempt += 1
            try:
                left_s = max(deadline - loop.time(), 1e-3)
                page: HistoryAnswer = await self._client.ask(declared.HISTORY, request, timeout_s=left_s)
                return page
            except MajulaError as error:
                if final := final_error(error):
                    raise final from None
                self._client._check_not_closed()
                pause_s = repetition_pause_s(attempt, error, _random)
                if loop.time() + pause_s + _LAST_ATTEMPT_S >= deadline:
                    raise
            await asyncio.sleep(pause_s)

    def _consuming(self, consumer: str, message: StoredMessage) -> Step:
        return Step("consume", message.topic, message.headers, store=self._name, group=consumer)

    async def _call(self, verb: declared.Verb, request: msgspec.Struct, timeout_s: float, *, type: Any = None) -> Any:
        function = declared.function_of(self._name, verb)
        loop = asyncio.get_running_loop()
        deadline = loop.time() + check_timeout(timeout_s)
        may_have_run = False
        attempt = 0
        cause = ""  # the last attempt is cut short, so its error says little
        while True:
            attempt += 1
            try:
                return await self._call_any_version(function, request, deadline, type)
            except MajulaError as error:
                may_have_run |= isinstance(error, ProviderLost | ConnectionLost | DeadlineExceeded | Unavailable)
                pause_s = self._pause_s(attempt, error)
                if pause_s is None or loop.time() + pause_s + _LAST_ATTEMPT_S >= deadline:
                    if may_have_run:
                        error.detail["outcome"] = UNKNOWN
                    if isinstance(error, NoProvider):
                        error.args = (f"{error.message}; `majula store list --node NODE` shows the stores of a node",)
                    elif isinstance(error, DeadlineExceeded) and cause:
                        error.args = (f"{error.message}; before that: {cause}",)
                    raise
                cause = error.message
            await asyncio.sleep(pause_s)

    async def _call_any_version(self, function: str, request: msgspec.Struct, deadline: float, type: Any) -> Any:
        """Make one attempt at a call, whatever the store's version.

        A store of version 0.2 refuses a request with a field that it does not know, and does nothing.
        """
        loop = asyncio.get_running_loop()
        is_old = loop.time() < self._is_old_until
        while True:
            sent = _without_hints(request) if is_old else request
            try:
                left_s = max(deadline - loop.time(), 1e-3)
                return await self._call_once(function, sent, left_s, type)
            except MajulaError as error:
                if isinstance(error, ProviderLost | ConnectionLost | NoProvider):
                    self._is_old_until = -inf  # another version may come back
                field = _unknown_field(error)
                if not field:
                    raise
                if field == "json_text" and (plain := _without_json_text(request)) != request:
                    request = plain  # the value is the same, and only its spelling is lost
                    continue
                if is_old or field not in _HINTS:
                    raise InvalidRequest(f"the node of the store {self._name} is too old for `{field}`; upgrade it") from None
            is_old = True
            self._is_old_until = loop.time() + _OLD_S

    async def _call_once(self, function: str, request: msgspec.Struct, timeout_s: float, type: Any) -> Any:
        numbering = self._numberings.get(request.worker) if isinstance(request, declared.FetchRequest) else None
        headers = Passed()
        if numbering is not None:
            numbering.sent += 1
            headers[declared.FETCH_HEADER] = f"{numbering.sent} {numbering.answered}"
        answer = await self._client.call(function, request, timeout_s=timeout_s, type=type, headers=headers)
        if numbering is not None:
            numbering.answered = numbering.sent
        return answer

    def _pause_s(self, attempt: int, error: MajulaError) -> float | None:
        """The pause before the next attempt. None: another attempt does not help."""
        if isinstance(error, DiskFull) or self._client.state.name == "closed":
            return None
        # A store that restarts has no provider for a moment. A deadline may be that of its engine, with time left here.
        return _PAUSES.pause_s(attempt, NotNow() if isinstance(error, NoProvider | DeadlineExceeded) else error, _random)
