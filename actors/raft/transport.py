"""Messages between the members of a Raft group, carried by the links of their nodes. Part of the actor of a group.

Small messages travel alone, and the core of the group repeats what is lost. A large one gets a stream: links refuse frames over
the limit of their node, and drop what their queues cannot hold.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import assert_never

from majula.actors.io.streams import LinkedStreams
from majula.actorsystem.actor import MajulaActor
from majula.errors import ProtocolError
from majula.raft.messages import MAX_MEMBERS
from majula.stream import Closed, Event, Opened, PeerEnded, Received, Requested, Stream, StreamLimits, Writable
from majula.wire.frames import PREFIX_BYTES, encode_header, find_frames, pack_frame
from majula.wire.mesh import BULK, INTERACTIVE, RAFT_TYPE, SNAPSHOT_TYPE, Raft, Snapshot

_HEADS = {RAFT_TYPE: encode_header(Raft()), SNAPSHOT_TYPE: encode_header(Snapshot())}
# The type is the second byte of a header, after the length of its array.
_TYPE_AT = 1

# Every node accepts messages of 1 MiB with the headers around them.
_FRAME_BYTES = (1 << 20) + (64 << 10)
# Of one node at once. The core of the sender has little more under way than one large entry.
_LARGE_MESSAGES = 8
# The largest message that a gateway may accept is 64 MiB, and an entry holds one.
_MESSAGE_BYTES = 80 << 20


class RaftTransport(LinkedStreams):
    """The messages of one member.

    Args:
        boot_epoch: which start of the node.
        is_voter: whether a node may send large messages.
        may_have_copy: whether a node may get messages.
        on_message: handles a message: its node, its type and its content. It may raise ProtocolError.
        on_path, on_turn, deadline: passed to `LinkedStreams`.
    """

    unrepeated_bytes = 8 << 20  # the core bounds what is under way, and repeats what is lost only after a while

    def __init__(
        self,
        actor: MajulaActor,
        *,
        boot_epoch: int,
        is_voter: Callable[[str], bool],
        may_have_copy: Callable[[str], bool],
        on_message: Callable[[str, int, bytes], None],
        on_path: Callable[[str, int, int], None],
        on_turn: Callable[[], None],
        deadline: Callable[[], float],
    ) -> None:
        limits = StreamLimits(streams=2 * _LARGE_MESSAGES * MAX_MEMBERS, total_bytes=64 << 20, is_bulk=True)
        super().__init__(
            actor,
            boot_epoch=boot_epoch,
            limits=limits,
            on_event=self._stream_event,
            on_other_frames=self._receive,
            on_path=on_path,
            on_turn=on_turn,
            deadline=deadline,
        )
        self._is_voter = is_voter
        self._on_message = on_message
        self._may_have_copy = may_have_copy
        self._outgoing: set[Stream] = set()
        self._incoming: dict[Stream, tuple[int, bytearray]] = {}

    def send_message(self, node: str, message: bytes, kind: int = RAFT_TYPE, *, is_bulk: bool = False) -> None:
        """Send a message. It may be lost. kind: the type of its frame."""
        if not self._may_have_copy(node):
            return  # the leader forgets a learner only after a long silence
        if len(message) <= _FRAME_BYTES:
            self.send_now(node, BULK if is_bulk else INTERACTIVE, pack_frame(_HEADS[kind], message))
            return
        under_way = sum(1 for stream in self._outgoing if stream.node == node)
        if under_way < _LARGE_MESSAGES and self.core.count < self.core.limits.streams:
            stream = self.core.open(node, _HEADS[kind], self.now)
            self._outgoing.add(stream)
            stream.write(message, self.now)
            stream.end(self.wake())

    def policy_changed(self) -> None:
        """Break off large messages to nodes that may no longer have a copy."""
        for stream in [one for one in self._outgoing if not self._may_have_copy(one.node)]:
            stream.reset("mesh.remote_policy allows this node no copy", self.wake())

    def _receive(self, node: str, chunk: bytes, at: int, end: int) -> None:
        try:
            for start, body, stop in find_frames(chunk, at, end):
                self._on_message(node, chunk[start + PREFIX_BYTES + _TYPE_AT], chunk[body:stop])
        except ProtocolError:
            self.core.malformed += 1

    def _stream_event(self, event: Event) -> None:
        stream = event.stream
        now = self.now
        match event:
            case Requested(request=head):
                kind = head[_TYPE_AT] if len(head) > _TYPE_AT else 0
                if kind not in _HEADS or not self._is_voter(stream.node):
                    stream.reset("only messages of voting members are accepted", now)
                elif sum(1 for other in self._incoming if other.node == stream.node) >= _LARGE_MESSAGES:
                    stream.reset("too many messages are on their way", now)
                else:
                    self._incoming[stream] = kind, bytearray()
                    stream.accept(now)
            case Received(data=data):
                stream.consume(len(data), now)
                _, message = self._incoming.get(stream, (0, None))
                if message is None or len(message) + len(data) > _MESSAGE_BYTES:
                    stream.reset("this is no message", now)
                else:
                    message += data
            case PeerEnded():
                stream.end(now)
                if stream in self._incoming:
                    kind, message = self._incoming.pop(stream)
                    try:
                        self._on_message(stream.node, kind, bytes(message))
                    except ProtocolError:
                        self.core.malformed += 1
            case Closed():
                self._incoming.pop(stream, None)
                self._outgoing.discard(stream)
            case Opened() | Writable():
                pass
            case _:
                assert_never(event)
