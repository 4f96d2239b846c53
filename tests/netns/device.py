"""The process behind a wire: `python -m tests.netns.device PID_A PID_B NAME SEED`.

It makes a TUN interface NAME in the network namespaces of two processes and carries packets between them through two `Path`s.
It says `up`, then answers each line of its standard input (an `Order` as JSON) by one (`Answer`), and ends with its standard
input. The interfaces end with it.
"""

from __future__ import annotations

import fcntl
import os
import select
import struct
import sys
import time
from contextlib import suppress

import msgspec

from tests.netns.path import Counts, Impairment, Path
from tests.netns.space import enter

_TUNSETIFF = 0x400454CA
_IFF_TUN, _IFF_NO_PI = 0x0001, 0x1000
_PACKET_BYTES = 65_536
_AT_ONCE = 64  # packets read from one side before the other gets its turn
_IPV4 = 4


class Order(msgspec.Struct, frozen=True):
    """New impairments, by direction (0: from A to B, 1: back). An empty one asks for the counts only."""

    impair: dict[int, Impairment] = {}


class Answer(msgspec.Struct, frozen=True):
    """Counts of either direction."""

    counts: list[Counts]


def main() -> None:
    first, second, name, seed = sys.argv[1:]
    ends = [open_tun(int(first), name), open_tun(int(second), name)]
    paths = [Path(f"{seed}/0"), Path(f"{seed}/1")]
    print("up", flush=True)
    commands = sys.stdin.fileno()
    decode, pending = msgspec.json.Decoder(Order).decode, b""
    while True:
        wait_s = min(path.next_deadline() for path in paths) - time.monotonic()
        readable, _, _ = select.select([*ends, commands], [], [], None if wait_s == float("inf") else max(0.0, wait_s))
        if commands in readable:
            chunk = os.read(commands, 65_536)
            if not chunk:
                return
            *lines, pending = (pending + chunk).split(b"\n")
            for line in lines:
                for direction, impairment in decode(line).impair.items():
                    paths[direction].impair(impairment)
                sys.stdout.buffer.write(msgspec.json.encode(Answer([path.counts for path in paths])) + b"\n")
                sys.stdout.buffer.flush()
        for end, path in zip(ends, paths, strict=True):
            if end in readable:
                read_into(end, path)
        now = time.monotonic()
        for path, end in zip(paths, reversed(ends), strict=True):
            for packet in path.due(now):
                with suppress(OSError):  # the interface is down: the packet is lost, as on a wire without a computer at its end
                    os.write(end, packet)


def read_into(end: int, path: Path) -> None:
    for _ in range(_AT_ONCE):
        try:
            packet = os.read(end, _PACKET_BYTES)
        except OSError:  # empty, or the interface is down
            return
        if packet[0] >> 4 == _IPV4:
            path.offer(packet, time.monotonic())


def open_tun(pid: int, name: str) -> int:
    """A TUN interface in the namespace of a process. It stays there when our thread goes on to the next."""
    enter(pid)
    descriptor = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(descriptor, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _IFF_TUN | _IFF_NO_PI))
    return descriptor


if __name__ == "__main__":
    main()
