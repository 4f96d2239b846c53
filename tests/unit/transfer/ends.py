"""Both ends of a transfer, over a pipe in memory."""

import contextlib
import os
import random
import stat
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from queue import SimpleQueue

import pytest

from majula.errors import ConnectionLost, MajulaError
from majula.transfer.browsing import ask_for_page, serve_page
from majula.transfer.folders import refusal_of, shared_place
from majula.transfer.operations import FilesRequest
from majula.transfer.protocol import BLOCK_BYTES, PIECE_BYTES, Options, Progress, Request, error_of, expect, put, reason_of
from majula.transfer.receiving import receive
from majula.transfer.sending import send
from majula.transfer.settings import Share, TransferSettings
from majula.transfer.targets import Targets

FILM = random.Random(1).randbytes(3 * BLOCK_BYTES + 5)


class MemoryPipe:
    """on_block: gets the number and the first piece of each whole block that passes, and may return other bytes."""

    def __init__(self, incoming, outgoing, on_block=None):
        self._incoming, self._outgoing, self._on_block = incoming, outgoing, on_block
        self._unread, self._bytes = b"", 0
        self.is_receivers = False

    def read(self, count):
        while len(self._unread) < count:
            piece = self._incoming.get(timeout=60)
            if isinstance(piece, str):
                raise error_of(piece)
            self._unread += piece
        data, self._unread = self._unread[:count], self._unread[count:]
        return self._passed(data)

    def write(self, data):
        self._outgoing.put(self._passed(data))

    def _passed(self, data):
        if self._on_block is None or len(data) != PIECE_BYTES:
            return data
        number, within = divmod(self._bytes, BLOCK_BYTES)
        self._bytes += len(data)
        other = None if within else self._on_block(number, data)
        return other if isinstance(other, bytes) else data

    @contextlib.contextmanager
    def resetting(self):
        """The other end learns of an error, as with a stream."""
        try:
            yield
        except (MajulaError, OSError) as error:
            refusal = refusal_of(error, "b") if isinstance(error, OSError) else error
            self._outgoing.put(reason_of(refusal))
            raise refusal from None
        self._outgoing.put("ended")


class Ends:
    """Copies from the share `source`, which has the file `film`, to the share `target`. `outside` is in neither."""

    def __init__(self, folder):
        self.source, self.target, self.outside = (folder / name for name in ("source", "target", "outside"))
        for one in (self.source, self.target, self.outside):
            one.mkdir()
        (self.source / "film").write_bytes(FILM)
        (self.outside / "secret").write_bytes(b"secret")
        self.notes = folder / "notes"
        self.targets, self.limit_bytes = Targets(self.notes), 0
        self.own_paths, self.other_shares = [], []
        self.outward_links = self.hard_links = False

    def copy(self, source="film", target="film", *, on_sent=None, **options):
        """One attempt; returns the receiver's progress. The sender's is `sent`."""
        place = settings(Share(str(self.source), hard_links=self.hard_links)).place(source, node="b", is_target=False)
        place = shared_place(place, own_paths=self.own_paths)
        options.setdefault("options", Options())
        request, self.sent = Request("0" * 16, "receive", options=options["options"]), Progress()
        return self._run(lambda pipe: send(pipe, place, self.sent, request=request), target, on_sent, **options)

    def break_off(self, *paths, after_blocks=2, **options):
        def cut():
            raise ConnectionLost("cut")

        with pytest.raises(ConnectionLost):
            self.copy(*paths, on_received=at_block(after_blocks, cut), **options)

    def say(self, *messages, target="new", **options):
        """The sender says these messages and bytes, and ends."""

        def sender(pipe):
            for message in messages:
                pipe.write(message) if isinstance(message, bytes) else put(pipe, message)

        return self._run(sender, target, None, **options)

    def _run(self, sender, target, on_sent, *, on_received=None, owner="a.1", action="receive", **options):
        place = settings(Share(str(self.target), True, self.limit_bytes, outward_links=self.outward_links))
        place = place.place(target, node="a", is_target=True)
        place = shared_place(place, own_paths=self.own_paths, shares=self.other_shares)
        there, back, progress = SimpleQueue(), SimpleQueue(), Progress()
        sending, receiving = MemoryPipe(back, there, on_sent), MemoryPipe(there, back, on_received)
        receiving.is_receivers = True
        request = Request("0" * 16, action, target, **options)
        with ThreadPoolExecutor(1) as pool, receiving.resetting():
            sent = pool.submit(sending.resetting()(sender), sending)
            receive(receiving, place, progress, request=request, owner=owner, targets=self.targets)
        sent.result()
        return progress


def settings(*shares):
    return TransferSettings(node_id="b", boot_epoch=1, data_dir="", shares=shares)


def at_block(wanted, action):
    return lambda number, block: action() if number == wanted else None


def files_in(folder):
    """Contents by path, of hidden files too."""
    return {os.path.relpath(path, folder): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def make(folder, *paths):
    """`a/` is a folder, `a>b` a link, and a file has its path as content."""
    for path in paths:
        name, _, link = path.partition(">")
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        if link:
            (folder / name).symlink_to(link)
        elif name.endswith("/"):
            (folder / name).mkdir()
        else:
            (folder / name).write_text(name)


def picture(top):
    """Mode, time and content of everything, by path."""
    paths = [top, *(Path(folder, name) for folder, folders, files in os.walk(top) for name in folders + files)]
    return {
        os.path.relpath(path, top): (
            path.lstat().st_mode,
            path.lstat().st_mtime_ns,
            os.readlink(path) if path.is_symlink() else path.is_file() and hash(path.read_bytes()),
        )
        for path in paths
    }


def mode_of(path):
    return stat.S_IMODE(path.lstat().st_mode)


def errors_of(progress):
    return {one.path: one.reason for one in progress.omissions if one.is_error}


def page(shares, path="", *, own_paths=(), **paging):
    there, back = SimpleQueue(), SimpleQueue()
    serving = MemoryPipe(there, back)

    def serve():
        with serving.resetting():
            serve_page(serving, expect(serving, Request).path, "a", settings(*shares), partial(shared_place, own_paths=own_paths))

    with ThreadPoolExecutor(1) as pool:
        pool.submit(serve)
        return ask_for_page(MemoryPipe(back, there), FilesRequest("b", path, **paging))
