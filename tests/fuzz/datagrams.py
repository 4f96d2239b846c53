"""What another node sends for UDP tunnels."""

from __future__ import annotations

from contextlib import suppress
from random import Random
from typing import get_args

from majula.errors import ProtocolError
from majula.tunnel.udp_flows import MAX_FLOWS, Flow, Flows
from majula.wire.datagrams import TEXT_CHARACTERS, AnyDatagramHeader, Datagram, read_datagrams
from majula.wire.frames import pack_frame
from tests.fuzz import shapes
from tests.fuzz.engine import Decoder
from tests.fuzz.wire import PACKED_WORDS


def grow_datagrams(random: Random) -> bytes:
    """The body of one FORWARD."""
    kinds = get_args(AnyDatagramHeader)
    frames = random.choice((1, 2, 9))
    return b"".join(
        pack_frame(shapes.packed(shapes.struct(random.choice(kinds), random))[:65_535], bytes(random.choice((0, 1, 100))))
        for _ in range(frames)
    )


def feed_datagrams(data: bytes) -> None:
    """All frames are read, or none, and each new flow finds a place."""
    flows: Flows[Flow] = Flows()
    with suppress(ProtocolError):
        for now, (header, body) in enumerate(read_datagrams(data)):
            assert 0 <= header.flow < 1 << 63 and len(body) < len(data)
            if isinstance(header, Datagram):
                assert max(len(header.target), len(header.rule)) <= TEXT_CHARACTERS
                if flows.find(header.rule, header.flow) is None:
                    flows.add(Flow(header.rule, header.flow), now)
                assert 0 < len(flows) <= MAX_FLOWS


DECODERS = (Decoder("datagrams", feed_datagrams, grow_datagrams, PACKED_WORDS),)
