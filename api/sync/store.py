"""`Store` of the synchronous client."""

# Written by `make docs` from majula/api/sdk/store.py: change that one.

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from majula.api.sdk import store as asynchronous
from majula.api.sdk.follower import GapCallback, History, UnfitCallback
from majula.api.sdk.jobs import Fetched, Initializer, StoredMessage
from majula.api.sdk.requests import ASK_S
from majula.api.sdk.store import STORE_TIMEOUT_S
from majula.api.sync.consumer import Consumer
from majula.api.sync.follower import Follower
from majula.api.sync.session import Wrapper
from majula.store import operations as declared
from majula.store.operations import How, NewMessage, Selection, Start


class Store(Wrapper[asynchronous.Store]):
    """A queue or log of messages on disk, at any node of the mesh. It is made by `client.store(name)`.

    A request is repeated until its `timeout_s` while the store is away or busy. After that it raises the last error: `NoProvider`
    if no node offers the store. Promises: docs/guides/stores.md.
    """

    @property
    def name(self) -> str:
        """The name of the store."""
        return self._async.name

    def append(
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
        return self._thread.wait(self._async.append(topic, payload, id=id, headers=headers, delay_s=delay_s, timeout_s=timeout_s))

    def append_many(self, messages: Iterable[NewMessage], *, timeout_s: float = STORE_TIMEOUT_S) -> list[int]:
        """Store up to 256 messages in order, with one call, and return their sequence numbers. It raises the errors of `append`.

        Args:
            messages: The messages. Each is a `majula.NewMessage(topic, payload)`, with `id`, `headers` and `delay_s` as for
                `append`. Together they may have at most `message_bytes`. After an error, some may be stored.
            timeout_s: The seconds to keep trying, at most 120.
        """
        return self._thread.wait(self._async.append_many(messages, timeout_s=timeout_s))

    def consume(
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
            handler: A plain function. It runs in a callback thread.
            type: The type to which payloads are checked and converted. One that does not fit is a failure, and the handler is not
                called.
            concurrency: The maximum number of messages that this worker handles at one time, 1 to 1,000.
                It fetches no more than that, and
                without `processes` no more than `threads` of the client. Functions and callbacks do not share its threads.
            start: The place at which a new consumer of a log begins. It is `first`, `new`, or a sequence number.
            backoff_s: The pause after the first failure of a message. It doubles with each attempt, up to 256 times as long.
            handler_timeout_s: The seconds after which the attempt fails. Its thread goes
                on, and counts against `concurrency` until it returns. Its result is ignored.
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
        return Consumer(
            self._thread.wait(
                self._async.consume(
                    consumer,
                    handler if processes else self._thread.in_handler_thread(handler),
                    type=type,
                    concurrency=concurrency,
                    start=start,
                    backoff_s=backoff_s,
                    handler_timeout_s=handler_timeout_s,
                    processes=processes,
                    initializer=initializer,
                    jobs_per_child=jobs_per_child,
                    timeout_s=timeout_s,
                )
            ),
            self._thread,
        )

    def fetch(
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
        return self._thread.wait(
            self._async.fetch(
                consumer, limit=limit, wait_s=wait_s, start=start, worker=worker, numbered=numbered, timeout_s=timeout_s
            )
        )

    def peek(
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
        return self._thread.wait(self._async.peek(start, limit=limit, only=only, timeout_s=timeout_s))

    def delete(self, sequence: int, *, id: str | None = None, node: str = "", timeout_s: float = ASK_S) -> bool:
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
        return self._thread.wait(self._async.delete(sequence, id=id, node=node, timeout_s=timeout_s))

    def erase(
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
        return self._thread.wait(self._async.erase(sequence, topic=topic, id=id, node=node, timeout_s=timeout_s))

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

        It returns when the follow is in place.

        Args:
            topic: A topic, or a pattern with `*` and `>`.
            last: The number of stored messages to begin with.
            after: Begin after this cursor of a message or follower, and ignore `last`.
            on_gap: A function that the iteration calls without arguments where messages may be missing, as after retention or a
                purge. Without it, the iteration raises `Compacted` there, and the same follower can be iterated on.
            type: The type to which payloads are checked and converted. A message that does not fit is logged and left out.
            on_error: A plain function that the iteration calls with such a message and its error, instead of logging it.
            timeout_s: The seconds to wait for the store at the beginning. Its search for `last` may take longer.
        Raises:
            InvalidRequest: the store is not a log on SQLite, the topic or cursor is malformed, or a node is too old.
            PermissionDenied: the token lacks `call:@store.NAME.follow` or `subscribe:` for the topic, or has lost it.
            LimitReached: the client has too many followers.
            NoProvider, Unavailable, DeadlineExceeded, ConnectionLost: the follow has not begun in `timeout_s`.
        """
        return Follower(
            self._thread.wait(
                self._thread.call(
                    self._async.follow,
                    topic,
                    last=last,
                    after=after,
                    on_gap=self._plain(on_gap),
                    type=type,
                    on_error=self._plain(on_error),
                    timeout_s=timeout_s,
                )
            ),
            self._thread,
        )

    def history(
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
        return self._thread.wait(self._async.history(topic, before=before, limit=limit, type=type, timeout_s=timeout_s))

    def settle(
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
        self._thread.wait(
            self._async.settle(consumer, messages, how, delay_s=delay_s, error=error, worker=worker, timeout_s=timeout_s)
        )

    def forget(self, consumer: str, *, timeout_s: float = STORE_TIMEOUT_S) -> None:
        """Delete the progress of a consumer, but no message. Stop its workers first: their next fetch creates it anew."""
        self._thread.wait(self._async.forget(consumer, timeout_s=timeout_s))
