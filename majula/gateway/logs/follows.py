"""The operations `stores.follow`, `stores.unfollow` and `stores.history`: who may read what, and for how long.

The gateway reads with the rights of its node, and checks those of each client itself. So it serves only its own clients.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING

import msgspec

from majula.errors import Cancelled, InvalidRequest, LimitReached, MajulaError, PermissionDenied
from majula.gateway.chores import Job, Jobs
from majula.gateway.logs.followed_log import FollowedLog
from majula.gateway.logs.readers import Reader, followed_frame
from majula.gateway.permissions import check_follow
from majula.gateway.session import Session
from majula.store.cursors import read_cursor
from majula.store.log_pages import FollowedBatch, FollowError
from majula.store.operations import MAX_FOLLOWS, FollowRequest, HistoryRequest, Scan, UnfollowRequest, check_log_pattern
from majula.wire.headers import JSON, MSGPACK, Followed, Request

if TYPE_CHECKING:
    from majula.gateway.switch import Switch


class Follows:
    """The readers of all logs at one gateway. The methods for operations raise the error for the client."""

    def __init__(self, switch: Switch) -> None:
        self.now = 0.0
        """The time of the present turn, for jobs."""
        self.jobs = Jobs(switch.chores)
        self._switch = switch
        self._logs: dict[str, FollowedLog] = {}
        # A follower has its header as key, and a request for a history itself.
        self._readers: dict[Session, dict[Followed | Reader, Reader]] = {}

    # --- operations

    def follow(self, session: Session, header: Request, request: FollowRequest, body: bytes, now: float) -> None:
        self.now = now
        _check(session, request.name, request.topic, request.after)
        follower = Reader(session, Followed(request.name, request.topic, request.slot), header)
        follower.cursor = request.after
        if not request.after:
            follower.seek(request.last)
        self._end_follow(session, follower.header)
        self._add(follower)

    def unfollow(self, session: Session, header: Request, request: UnfollowRequest, body: bytes, now: float) -> None:
        self.now = now
        self._end_follow(session, Followed(request.name, request.topic, request.slot))
        self._switch.local_requests.answer(session, header.request, MSGPACK, None, now)

    def history(self, session: Session, header: Request, request: HistoryRequest, body: bytes, now: float) -> None:
        self.now = now
        _check(session, request.name, request.topic, request.before)
        scan = Scan("backward", request.topic, request.before, request.limit)
        self._add(Reader(session, Followed(request.name, request.topic), header, scan))

    def _add(self, reader: Reader) -> None:
        readers = self._readers.setdefault(reader.session, {})
        if len(readers) >= MAX_FOLLOWS:
            raise LimitReached(f"a client follows at most {MAX_FOLLOWS} topics: follow a pattern instead", limit="follows")
        readers[_key_of(reader)] = reader
        name = reader.header.name
        if name not in self._logs:
            self._logs[name] = FollowedLog(name, self._switch, self)
        self._logs[name].add(reader)
        self.wake(self._logs[name])

    def _end_follow(self, session: Session, header: Followed) -> None:
        follower = self._readers.get(session, {}).get(header)
        if follower is None:
            return
        if follower.request is None:
            self.remove(follower)
        else:
            self.refuse(follower, Cancelled("this follow was ended or replaced before it began"))

    # --- sessions

    def has_reader(self, session: Session) -> bool:
        return session in self._readers

    def end(self, session: Session) -> None:
        """Forget the readers of a session that has ended, or has lost its token."""
        if session in self._readers:
            for reader in list(self._readers[session].values()):
                self.remove(reader)

    def end_forbidden(self, session: Session, now: float) -> None:
        """End the readers of a client that its new token does not allow."""
        self.now = now
        for reader in list(self._readers.get(session, {}).values()):
            try:
                check_follow(session.identity.grants, reader.header.name, reader.header.topic)
            except PermissionDenied as error:
                self.refuse(reader, error)

    # --- for the logs

    def answer(self, reader: Reader, answer: msgspec.Struct) -> None:
        """Answer the request of a reader, unless that is done."""
        if (request := reader.request) is not None:
            reader.request = None
            encoding = JSON if request.encoding == JSON else MSGPACK
            self._switch.local_requests.answer(reader.session, request.request, encoding, answer, self.now)

    def refuse(self, reader: Reader, error: MajulaError) -> None:
        """End a reader, and tell its client why."""
        self.remove(reader)
        if reader.request is not None:
            self._switch.egress.refuse(reader.session, reader.request.request, "REQUEST", error, self.now)
        else:
            batch = FollowedBatch([], error=FollowError(error.code, error.message, error.detail))
            self._switch.egress.answer(reader.session, followed_frame(reader.header, batch), self.now)

    def remove(self, reader: Reader) -> None:
        readers = self._readers[reader.session]
        del readers[_key_of(reader)]
        if not readers:
            del self._readers[reader.session]
        log = self._logs[reader.header.name]
        log.remove(reader)
        if not log.readers:
            self.wake(log)

    def wake(self, log: FollowedLog) -> None:
        """Let a log work in the next turn."""
        self.jobs.start(log, self._work(log))

    def _work(self, log: FollowedLog) -> Job:
        yield from log.work()
        if not log.readers:
            del self._logs[log.name]

    # --- turns and time

    def turn(self, now: float) -> None:
        """Take the steps of one turn of the loop."""
        if self.jobs.waiting:
            self.now = now
            self.jobs.run()

    def next_deadline(self) -> float:
        """When `on_timer` has something to do; inf: never."""
        return min(log.next_deadline() for log in self._logs.values()) if self._logs else inf

    def on_timer(self, now: float) -> None:
        for log in self._logs.values():
            if now >= log.next_deadline():
                log.on_timer(now)
                self.wake(log)

    def statistics(self) -> dict[str, int]:
        return {
            "log_readers": sum(len(log.readers) for log in self._logs.values()),
            "unreachable_logs": sum(1 for log in self._logs.values() if log.problem),
        }


def _key_of(reader: Reader) -> Followed | Reader:
    return reader.header if reader.is_follower else reader


def _check(session: Session, name: str, topic: str, cursor: str) -> None:
    """Check all that the store would refuse, because its refusal ends the other readers of the log too."""
    if session.node:  # It would read with the rights of this node.
        raise InvalidRequest("a client follows a log at its own node")
    check_log_pattern(topic)
    if cursor:
        read_cursor(cursor)
    if session.grants is not None:
        check_follow(session.grants, name, topic)
