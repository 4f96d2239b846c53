"""The frames in which retained values go to clients. Each is made once, and all its sessions get the same object."""

from __future__ import annotations

from functools import cached_property

from msgspec.structs import replace

from majula.errors import TooLarge
from majula.gateway.fanout import SharedFrame
from majula.system.memory import budget
from majula.topics.retained import RetainedCopy
from majula.topics.versions import VersionClock, version_of
from majula.wire.frames import encode_frame, encode_run, last_of_run, split_frame
from majula.wire.headers import OUTDATED, RETAINED, UNKNOWN_VERSION, Publish

# Beyond this size of the cache, a stored value's frame is made for each session.
MAX_CACHED_BYTES = budget(16 << 20)
# What an entry of the cache takes beside its frame.
_ENTRY_BYTES = 768


class LiveFrame:
    """A publication with RETAIN. Without a version that `clock` accepts, it gets UNKNOWN_VERSION."""

    def __init__(self, received: bytes, clock: VersionClock) -> None:
        self.frame = received
        self.header, self._run = _split(received)
        if not clock.accept(self.header.version):
            self.header = replace(self.header, version=UNKNOWN_VERSION)
            self.frame = _reframed(self.header, self._run, received)

    @cached_property
    def outdated(self) -> bytes:
        """The frame with the flag OUTDATED."""
        return SharedFrame(_reframed(replace(self.header, flags=self.header.flags | OUTDATED), self._run, self.frame))

    def digest(self) -> int:
        """The hash of the value's payload."""
        return hash(last_of_run(self._run))


class StoredFrames:
    """The frames of the values and removals in the table."""

    def __init__(self, values: RetainedCopy, removals: RetainedCopy) -> None:
        self._values = values
        self._removals = removals
        self._cache: dict[str, dict[str, tuple[str, bytes]]] = {}  # by topic and queue group
        self._cached_bytes = 0

    def version(self, topic: str) -> str:
        """The version of a topic's value or removal; empty: it has neither."""
        return self._values.version(topic) or self._removals.version(topic)

    def digest(self, topic: str) -> int:
        """The hash of a topic's payload, which is empty without a value."""
        frame = self._values.get(topic)
        return hash(b"" if frame is None else last_of_run(_split(frame)[1]))

    def find(self, topic: str, queue: str) -> tuple[str, bytes] | None:
        """The version and the frame of a topic's value or removal; None: it has neither."""
        cached = self._cache.get(topic)
        if cached is not None and queue in cached:
            return cached[queue]
        record = self._values.record(topic) or self._removals.record(topic)
        if record is None:
            return None
        version = version_of(record.sequence, record.node)
        frame = record.frame or encode_frame(Publish(topic, flags=RETAINED), encode_run([b""]))
        header, run = _split(frame)
        frame = _reframed(replace(header, queue=queue, version=version), run, frame)
        if self._cached_bytes < MAX_CACHED_BYTES:
            frame = SharedFrame(frame)
            self._cache.setdefault(topic, {})[queue] = (version, frame)
            self._cached_bytes += _ENTRY_BYTES + len(frame)
        return version, frame

    def invalidate(self, topic: str) -> None:
        """The record of this topic has changed, or left the table."""
        self._cache.pop(topic, None)

    def clear_cache(self) -> None:
        """Free the frames, and make room for those that are wanted next."""
        self._cache.clear()
        self._cached_bytes = 0


def _split(frame: bytes) -> tuple[Publish, bytes]:
    header, run = split_frame(frame)
    assert isinstance(header, Publish)
    return header, run


def _reframed(header: Publish, run: bytes, frame: bytes) -> bytes:
    """The frame with another header. It stays as it is if the publisher's headers leave no room for that."""
    try:
        return encode_frame(header, run)
    except TooLarge:
        return frame
