"""What a tunnel actor asks of the one at the other node when it opens a stream."""

from __future__ import annotations

import re

import msgspec

from majula.errors import ProtocolError
from majula.tunnel.settings import Protocol
from majula.wire.datagrams import Text


class TunnelRequest(msgspec.Struct, frozen=True, array_like=True):
    """Connect to a service and carry its bytes.

    target: `host:port`. rule: name of the rule, for events.
    protocol: the service's protocol. With `udp` the stream carries nothing: it opens if datagrams are not refused.
    is_for_visitors: the stream carries the requests of a proxy. After DRAINING, its opener ends it as soon as none is running.
    only_asks: the stream carries nothing, and opens if the service is exposed. Nodes before 0.4.0 connect to it all the same.
    """

    target: Text
    rule: Text = ""
    protocol: Protocol = "tcp"
    is_for_visitors: bool = False
    only_asks: bool = False


# A name or an IP address, as in the configuration. `ipaddress` would also take a zone, `fe80::1%TEXT`, with any text.
_TARGET = re.compile(r"(?:([A-Za-z0-9._-]{1,255})|\[([0-9A-Fa-f:.]+)\]):([0-9]{1,5})")

encode_request = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(TunnelRequest).decode


def decode_request(data: bytes) -> TunnelRequest:
    """Decode the request of another node.

    Raises:
        ProtocolError: it is malformed.
    """
    try:
        return _decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ProtocolError(f"the request for a tunnel is malformed: {error}") from None


def split_target(target: str) -> tuple[str, int]:
    """Host and port of a target.

    Raises:
        ProtocolError: it is malformed.
    """
    found = _TARGET.fullmatch(target)
    if found is None or not 0 < int(found[3]) < 65_536:
        raise ProtocolError(f"{target[:100]!r} is not an address of the form host:port")
    return found[1] or found[2], int(found[3])
