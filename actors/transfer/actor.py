"""The transfer actor. It runs the transfers that clients of this node ask for, attempt after attempt, and serves the other end of
other nodes' transfers. The rules are in `majula.transfer`."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import time
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from hashlib import blake2s
from pathlib import Path
from random import Random

import msgspec
from msgspec.structs import replace
from thespian.actors import ActorAddress

from majula import findings
from majula.actors.io.streams import LinkedStreams
from majula.actors.transfer.pipe import StreamPipe, in_thread
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.heap import HEAP
from majula.actorsystem.serving import serves
from majula.auth.withdrawal import Withdrawals, can_be_withdrawn
from majula.datadir import copy_of, decode_stored, load_file, store_file
from majula.errors import (
    Cancelled,
    Conflict,
    ConnectionLost,
    DeadlineExceeded,
    Expired,
    InvalidRequest,
    LimitReached,
    MajulaError,
    NoSuchNode,
    NotFound,
    Overloaded,
    Unavailable,
)
from majula.findings import Finding
from majula.link.dialing import Backoff
from majula.messages.base import Address, Message, Role
from majula.messages.operations import Caller
from majula.storage import not_stored
from majula.stream import Closed, Event, Requested, Stream, StreamLimits
from majula.system.files import user_id
from majula.system.memory import budget
from majula.system.process import share_heap
from majula.transfer.browsing import ask_for_page, serve_page
from majula.transfer.folders import own_place, shared_place
from majula.transfer.job import Job, incomplete, options_in_audit
from majula.transfer.operations import (
    CANCEL,
    FILES,
    LIST,
    START,
    FilesAnswer,
    FilesRequest,
    TransferCancelRequest,
    TransferLine,
    TransfersAnswer,
    TransfersRequest,
    TransferStartRequest,
    failure_of,
)
from majula.transfer.protocol import Done, Entry, Offer, Progress, Request, expect, put
from majula.transfer.receiving import receive
from majula.transfer.sending import send
from majula.transfer.settings import Place, TransferSettings, names_of, shown
from majula.transfer.targets import Targets, owner_name

RUNNING = 8
# How many transfers are kept.
_UNFINISHED = 900
_FINISHED = 100
# The threads that serve other nodes.
_SERVED = 64
_SERVED_OF_NODE = 2 * RUNNING
# All windows shrink when half of the total is unread: one disk that hangs must stay below that.
_LIMITS = StreamLimits(window_bytes=budget(16 << 20), total_bytes=budget(48 << 20), first_bytes=budget(1 << 20), is_bulk=True)
_PROGRESS_S = 0.2
_RETRY_S = 5.0
_SWEEP_S = 600.0
# A node breaks off all streams when its shares change, so a discard is tried several times.
_DISCARDS = 5
_DISCARD_PAUSE_S = 1.0
# How many threads wait for a page, and how long. A gateway waits 10 s.
_LISTINGS = 4
_LISTING_S = 9.0
_INCOMPLETE = "transfers.incomplete"  # in the audit of both nodes


class TransferActor(MajulaActor):
    """Role `transfer`."""

    config_type = TransferSettings
    ends_its_host = True

    async def on_start(self, config: TransferSettings) -> None:
        HEAP.keep_freed()
        share_heap()
        self._settings = config
        self._folder = Path(config.data_dir) / "transfers"
        self._targets = Targets(self._folder / "targets")
        jobs, problems = await asyncio.to_thread(_load, self._folder)
        for problem in problems:
            self.event("transfer.not_stored", reason=problem)
        self._jobs = {job.id: job for job in jobs}
        self._pipes: dict[Stream, StreamPipe] = {}
        self._served: Counter[str] = Counter()
        self._slots = asyncio.Semaphore(RUNNING)
        self._storing = asyncio.Lock()
        self._news = asyncio.Event()
        self._admitting = asyncio.Lock()
        self._listings = asyncio.Semaphore(_LISTINGS)
        self._peers: dict[str, int] = {}  # which start of this role is there
        self._paths_known = asyncio.Event()
        self._rights_known = asyncio.Event()
        self._streams = LinkedStreams(
            self, boot_epoch=config.boot_epoch, limits=_LIMITS, on_event=self._stream_event, on_path=self._path_changed
        )
        self._tasks = {job.id: self.spawn(self._run(job), name="transfer.run") for job in jobs if not job.has_ended}
        self.spawn(self._sweep(), name="transfer.sweep")

    def on_settings(self, config: TransferSettings) -> None:
        """Apply new settings. If other paths or nodes are allowed now, all attempts begin again and are checked anew."""
        before = self._settings
        self._settings = config
        if not config.allows_the_same(before):
            self._reset_all(f"node {self.node_id} has changed what it shares")

    def on_role(self, role: Role, address: Address | None, incarnation: int) -> None:
        self._streams.role_changed(role, address, incarnation)

    def receiveMessage(self, message: Message, sender: ActorAddress) -> None:
        self._streams.receive(message, sender.actorAddressString)
        if self._streams.knows_paths:
            self._paths_known.set()

    def on_frames(self, frames: bytes, sender: Address) -> None:
        self._streams.receive_frames(frames, sender)

    def on_writable(self, target: Address) -> None:
        self._streams.writable(target)

    def on_timer(self, now: float) -> None:
        self._streams.on_timer(now)

    async def on_withdrawal(self, withdrawals: Withdrawals) -> None:
        cancelled = []
        for job in self._jobs.values():
            reason = withdrawals.removal(job.request.peer) or withdrawals.reason(job.who, START.permissions(job.request))
            if reason and not job.has_ended:
                self.audit("", CANCEL.name, {**job.audit_detail(), "reason": reason})
                self._cancel(job, reason)
                cancelled.append(job)
        self._streams.withdraw(withdrawals)
        self._rights_known.set()
        for job in cancelled:
            await self._ended(job)

    async def on_drain(self, deadline: float) -> None:
        """Break off all transfers. They go on at the next start."""
        for task in self._tasks.values():
            task.cancel()
        self._reset_all(f"node {self.node_id} stops")
        self.gather(self._streams.turn)

    async def on_stop(self) -> None:
        """Reset all streams. The threads of transfers end with their streams; a shared process goes on."""
        self._reset_all(f"node {self.node_id} stops its transfers")

    def statistics(self) -> dict[str, int | float | str]:
        return {"unfinished": len(self._tasks), "served": self._served.total(), **self._streams.statistics()}

    def findings(self) -> Iterator[Finding]:
        for job in self._jobs.values():
            if job.waits_for_room:
                yield findings.TRANSFER_WAITING(f"the transfer {job.id} waits: {job.error}", subject=job.id)

    # --- operations

    @serves(START)
    async def start(self, request: TransferStartRequest, caller: Caller) -> TransferLine:
        await self._paths_known.wait()
        async with self._admitting:  # a repeated request must not find a transfer that then cannot be stored
            job = self._jobs.get(request.id) or await self._admit(request, caller)
        if not job.is_repeated_by(request):
            raise Conflict(f"the id {job.id!r} is that of a transfer with other parameters: choose another id", id=job.id)
        await self._until(lambda: job.has_ended or job.progress.is_agreed, request.wait_s)
        if job.state == "failed":
            raise failure_of(job.line())
        return job.line()

    async def _admit(self, request: TransferStartRequest, caller: Caller) -> Job:
        key = secrets.token_hex(8)
        job = Job(request.id or key, request, caller.who, time.time(), random_key=key if request.id else "")
        names_of(request.remote_path)
        if not job.may_name_any_path(user_id()):
            job.shared_place(self._settings, user_id())
        self._check_peer(request.peer)
        if len(self._jobs) - len(self._finished()) >= _UNFINISHED:
            raise LimitReached(f"{_UNFINISHED} transfers have not ended yet", limit="transfers")
        for other in self._jobs.values():  # the receiver knows only of those that run
            if not other.has_ended and other.competes_with(job):
                raise Conflict(f"another transfer has this target: wait for {other.id}, or cancel it", id=other.id)
        self._jobs[job.id] = job
        if error := await self._store(job):
            self._jobs.pop(job.id, None)
            raise error
        self.audit(caller.who, START.name, {**job.audit_detail(), **options_in_audit(job.options), "by": caller.client_id})
        if not job.has_ended:
            self._tasks[job.id] = self.spawn(self._run(job), name="transfer.run")
        return job

    def _check_peer(self, peer: str) -> None:
        if peer == self.node_id:
            raise InvalidRequest(f"{peer} is this node: name the other node of the transfer")
        if not self._streams.has_path(peer) and peer not in self._streams.stalled:
            raise NoSuchNode(self._unreachable(peer), node=peer)

    @serves(FILES)
    async def list_files(self, request: FilesRequest, caller: Caller) -> FilesAnswer:
        names_of(request.path)
        await self._paths_known.wait()
        self._check_peer(request.peer)
        deadline = self.loop.time() + _LISTING_S
        await self._until(lambda: request.peer in self._peers, _RETRY_S)
        if request.peer not in self._peers:
            raise Unavailable(self._unreachable(request.peer))
        pages: list[FilesAnswer] = []
        try:
            async with asyncio.timeout_at(deadline), self._listings:
                error = await self._open(request.peer, lambda pipe: pages.append(ask_for_page(pipe, request)))
        except TimeoutError:
            raise DeadlineExceeded(f"node {request.peer} has not listed the path in {_LISTING_S:g} s") from None
        if error is not None:
            raise Unavailable(error.message) if isinstance(error, ConnectionLost) else error  # not the client's connection
        return pages[0]

    @serves(LIST)
    async def list_transfers(self, request: TransfersRequest, caller: Caller) -> TransfersAnswer:
        one = self._find(request.id, request.peer) if request.id else None

        def lines() -> tuple[TransferLine, ...]:
            jobs = [one] if one else sorted(self._jobs.values(), key=lambda job: job.started)
            return tuple(job.line(has_names=job is one) for job in jobs if request.peer in ("", job.request.peer))

        before = lines()
        await self._until(lambda: (one is not None and one.has_ended) or lines() != before, request.wait_s)
        return TransfersAnswer(lines())

    @serves(CANCEL)
    async def cancel(self, request: TransferCancelRequest, caller: Caller) -> TransferLine:
        job = self._find(request.id, request.peer)
        if not job.has_ended:
            self.audit(caller.who, CANCEL.name, {**job.audit_detail(), "by": caller.client_id})
            self._cancel(job, "the transfer was cancelled")
            await self._ended(job)
        return job.line()

    def _cancel(self, job: Job, reason: str) -> None:
        job.enter("cancelled", Cancelled(reason))
        if task := self._tasks.get(job.id):
            task.cancel()

    def _find(self, id: str, peer: str) -> Job:
        job = self._jobs.get(id)
        if job is None or peer not in ("", job.request.peer):
            raise NotFound(f"there is no transfer {id!r}: `majula transfers list` shows them", id=id)
        return job

    # --- transfers that this node was asked for

    async def _run(self, job: Job) -> None:
        peer = job.request.peer
        backoff = Backoff(Random(), max_s=_RETRY_S)  # noqa: S311 - jitter, no secret
        if can_be_withdrawn(job.who):
            await self._rights_known.wait()  # its right may have been withdrawn while this actor was away
        await self._paths_known.wait()
        try:
            async with asyncio.timeout(self._settings.give_up_s) as deadline:
                while not job.has_ended:
                    there = self._peers.get(peer)
                    error = await self._attempt(job, deadline) if there else ConnectionLost(self._unreachable(peer))
                    if error is None:
                        job.attempt_finished()
                        if job.state != "done" and not job.request.dry_run:
                            self.audit(job.who, _INCOMPLETE, {**job.audit_detail(), "reason": job.error})
                    else:
                        job.attempt_failed(error)
                    if not job.has_ended:
                        self._tell()
                        pause_s = backoff.failed() if there else None
                        await self._until(partial(self._has_other_start, peer, there), pause_s)
        except TimeoutError:
            job.enter(
                "failed", Expired(f"no progress for {self._settings.give_up_s:g} s: {job.error or 'a disk does not answer'}")
            )
        await self._ended(job)

    async def _attempt(self, job: Job, deadline: asyncio.Timeout) -> MajulaError | None:
        """Try the transfer once, and return its error.

        deadline: is moved with each progress, and does not run while the transfer is queued.
        """
        left_s = (deadline.when() or 0.0) - self.loop.time()
        deadline.reschedule(None)
        if self._slots.locked():
            job.state = "queued"
        async with self._slots:
            deadline.reschedule(self.loop.time() + left_s)
            if not job.error:
                job.state = "running"
            progress = Progress()
            measured_bytes = 0
            measured_at = self.loop.time()
            result = self._open(job.request.peer, partial(self._copy, job, progress))
            try:
                while True:
                    await asyncio.wait([result], timeout=_PROGRESS_S)
                    has_ended = result.done()
                    now = self.loop.time()
                    if progress.is_agreed and job.progress is not progress:
                        job.progress = progress
                        job.enter("running")
                        await self._store(job)
                    if progress.moved_bytes > measured_bytes:
                        deadline.reschedule(now + self._settings.give_up_s)
                    if has_ended:
                        return result.result()
                    job.measure(progress.moved_bytes - measured_bytes, now - measured_at)
                    measured_bytes = progress.moved_bytes
                    measured_at = now
                    self._tell()
            finally:
                result.cancel()

    def _copy(self, job: Job, progress: Progress, pipe: StreamPipe) -> None:
        """Carry out this node's end of its own transfer. It runs in a thread."""
        given = job.request
        options = job.options
        uid = user_id()
        place = own_place(given.local_path) if job.may_name_any_path(uid) else self._shared(job.shared_place(self._settings, uid))
        place = replace(place, outward_links=options.outward_links)
        is_upload = given.direction == "upload"
        # An attempt that has broken off, or one of a former actor, may have come further than this node knows.
        is_resumed = job.progress.is_agreed or job.code == ConnectionLost.code
        request = Request(job.key, "receive" if is_upload else "send", given.remote_path, given.overwrite, is_resumed, options)
        put(pipe, request)
        if is_upload:
            send(pipe, place, progress, request=request)
        else:
            receive(pipe, place, progress, request=request, owner=owner_name(self.node_id, job.key), targets=self._targets)

    def _shared(self, place: Place) -> Place:
        """Apply `shared_place` with the settings of this node. It runs in a thread."""
        settings = self._settings
        return shared_place(place, settings.data_dir, self.run_dir, own_paths=settings.own_paths, shares=settings.shares)

    async def _ended(self, job: Job) -> None:
        self._tasks.pop(job.id, None)
        self._jobs[job.id] = self._jobs.pop(job.id, job)  # results are forgotten in the order of their ends
        self._tell()
        self.event(
            "transfer.ended", id=job.id, peer=job.request.peer, state=job.state, bytes=job.progress.bytes, reason=job.error
        )
        if job.state != "done" and not job.request.dry_run:
            self.spawn(self._discard(job), name="transfer.discard")
        await self._store(job)
        for old in [one for one in self._finished() if one is not job][: 1 - _FINISHED]:
            if self._is_listed(old):
                del self._jobs[old.id]
                await self._store(old)

    async def _discard(self, job: Job) -> None:
        """Remove partial files. If this fails, the node that has them does it after `give_up_s`."""
        if job.request.direction == "download":
            await in_thread(partial(self._targets.discard, owner_name(self.node_id, job.key)), self.node_id)
            return

        def ask(pipe: StreamPipe) -> None:
            put(pipe, Request(job.key, "discard"))
            expect(pipe, Done)

        peer = job.request.peer
        for _ in range(_DISCARDS):
            await self._until(lambda: peer in self._peers or not self._is_listed(job), None)
            there = self._peers.get(peer)
            if not self._is_listed(job) or not isinstance(await self._open(peer, ask), ConnectionLost):
                return
            await self._until(partial(self._has_other_start, peer, there), _DISCARD_PAUSE_S)

    async def _store(self, job: Job) -> MajulaError | None:
        """Write its file, or remove it if the transfer is forgotten. Returns why that has failed."""
        async with self._storing:
            content = msgspec.json.encode(job) if self._is_listed(job) else None
            writing = asyncio.ensure_future(asyncio.to_thread(_write, self._folder / f"{job.key}.json", content))
            try:
                error = await asyncio.shield(writing)
            finally:
                await asyncio.wait([writing])  # a cancelled transfer must not overtake its own last write
        if error is not None:
            self.event("transfer.not_stored", reason=error.message)
        return error

    def _is_listed(self, job: Job) -> bool:
        """Whether this very transfer is listed. The id of a transfer that was forgotten may be that of another by now."""
        return self._jobs.get(job.id) is job

    def _finished(self) -> list[Job]:
        return [job for job in self._jobs.values() if job.has_ended]

    # --- transfers of other nodes

    def _accept(self, stream: Stream) -> None:
        pipe = StreamPipe(self._streams, stream)
        node = stream.node
        if self._served.total() >= _SERVED or self._served[node] >= _SERVED_OF_NODE:
            pipe.reset(Overloaded(f"node {self.node_id} serves too many transfers"))
            return

        def served(_: object) -> None:
            self._served -= Counter([node])

        self._pipes[stream] = pipe
        self._served[node] += 1
        stream.accept(self._streams.wake())
        pipe.run(partial(self._serve, pipe, node), self.node_id).add_done_callback(served)

    def _serve(self, pipe: StreamPipe, node: str) -> None:
        """Answer the request of another node. It runs in a thread."""
        request = expect(pipe, Request)
        owner = owner_name(node, request.id)
        if request.action == "discard":
            self._targets.discard(owner)
            put(pipe, Done())
            return
        if request.action == "list":
            serve_page(pipe, request.path, node, self._settings, self._shared)
            return
        place = self._shared(self._settings.place(request.path, node=node, is_target=request.action == "receive"))
        audit = partial(self._audit_served, node, request, place)
        progress = _ServedProgress(on_agreed=lambda offer: self.loop.call_soon_threadsafe(audit, offer))
        if request.action == "send":
            send(pipe, place, progress, request=request)
        else:
            receive(pipe, place, progress, request=request, owner=owner, targets=self._targets)
        if (error := incomplete(progress)) and not (request.options and request.options.dry_run):
            detail = {"id": request.id, "peer": node, "path": str(Path(place.root, shown(place.names))), "reason": error.message}
            self.loop.call_soon_threadsafe(self.audit, f"node:{node}", _INCOMPLETE, detail)

    def _audit_served(self, node: str, request: Request, place: Place, offer: Offer) -> None:
        """Audit a transfer of another node. All attempts of a transfer share one entry."""
        what = "files.read" if request.action == "send" else "files.write"
        path = str(Path(place.root, shown(place.names)))
        name = offer.name.decode(errors="replace")
        detail = {
            "id": request.id,
            "peer": node,
            "path": path,
            "name": name,
            "files": offer.files,
            "overwrite": request.overwrite,
            **options_in_audit(request.options),
        }
        entry = blake2s(repr((node, request.id, what, path, name)).encode()).hexdigest()
        self.audit(f"node:{node}", what, detail, id=entry)

    async def _sweep(self) -> None:
        while True:
            pause_s = min(_SWEEP_S, self._settings.give_up_s)
            await asyncio.sleep(pause_s)  # first, so that others can resume after a restart
            await in_thread(partial(self._targets.discard_abandoned, self._settings.give_up_s, passed_s=pause_s), self.node_id)

    # --- streams

    def _open(self, peer: str, work: Callable[[StreamPipe], None]) -> asyncio.Future[MajulaError | None]:
        """Open a stream, and run the work in a thread. Cancelling the result resets the stream."""
        try:
            stream = self._streams.core.open(peer, b"", self._streams.wake())
        except LimitReached as error:
            refused: asyncio.Future[MajulaError | None] = self.loop.create_future()
            refused.set_result(Overloaded(error.message))
            return refused
        pipe = self._pipes[stream] = StreamPipe(self._streams, stream)
        return pipe.run(partial(work, pipe), self.node_id)

    def _stream_event(self, event: Event) -> None:
        if isinstance(event, Requested):
            self._accept(event.stream)
        elif pipe := self._pipes.get(event.stream):
            pipe.handle(event)
            if isinstance(event, Closed):
                del self._pipes[event.stream]

    def _reset_all(self, reason: str) -> None:
        for pipe in self._pipes.values():
            pipe.reset(ConnectionLost(reason))

    def _path_changed(self, node: str, there: int, losses: int) -> None:
        if there != self._peers.pop(node, 0):
            self._tell()
        if there:
            self._peers[node] = there

    def _has_other_start(self, peer: str, there: int | None) -> bool:
        return self._peers.get(peer) != there

    def _unreachable(self, peer: str) -> str:
        if self._streams.has_path(peer):
            return f"node {peer} runs no file transfer at the moment, or is of a version without it"
        return f"no path leads to a node {peer!r}: `majula why {peer}` says what is missing"

    async def _until(self, is_true: Callable[[], bool], seconds: float | None) -> None:
        """Wait for a condition about transfers or peers, at most so long."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not is_true():
                    await self._news.wait()

    def _tell(self) -> None:
        self._news.set()
        self._news.clear()


class _ServedProgress(Progress, kw_only=True):
    """Reports the agreement, which comes after all checks and before the first byte."""

    on_agreed: Callable[[Offer], object]

    def agree(self, offer: Offer, entries: list[Entry], offsets: list[int]) -> None:
        super().agree(offer, entries, offsets)
        self.on_agreed(offer)


def _load(folder: Path) -> tuple[list[Job], list[str]]:
    """The stored transfers, the oldest first, and what could not be read."""
    jobs = []
    problems: list[str] = []
    for path in folder.glob("*.json"):
        try:
            job = load_file(path, partial(decode_stored, kind=Job), on_copy=problems.append)
        except (MajulaError, OSError) as error:
            problems.append(str(error))
            continue
        if job is not None:
            jobs.append(job)
            if not job.has_ended:
                job.enter("waiting", ConnectionLost("this node or its transfer actor has restarted"))
    return sorted(jobs, key=lambda job: job.started), problems


def _write(path: Path, content: bytes | None) -> MajulaError | None:
    try:
        if content is None:
            path.unlink(missing_ok=True)
            copy_of(path).unlink(missing_ok=True)
        else:
            store_file(path, content)
    except OSError as error:
        return not_stored(error)
    return None
