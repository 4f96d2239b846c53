"""`docs/protocol.md` and the code say the same of what members of a group send each other."""

from __future__ import annotations

import re
from pathlib import Path
from typing import get_args

import pytest

from majula.errors import ProtocolError
from majula.raft.messages import AnyMessage, SnapshotHeader, decode_message
from majula.raft.snapshots import decode_transfer
from majula.wire.mesh import Raft, Snapshot

SECTION = (
    (Path(__file__).parents[3] / "docs/protocol.md").read_text("utf-8").partition("### Raft groups")[2].partition("\n### ")[0]
)


def test_frames_and_messages_have_the_documented_numbers() -> None:
    documented = {int(number): name for number, name in re.findall(r"^\| (\d+) \| (\w+) \|", SECTION, re.MULTILINE)}
    messages = {kind.__struct_config__.tag: kind.__name__ for kind in get_args(AnyMessage) if kind is not SnapshotHeader}
    frames = {kind.__struct_config__.tag: kind.__name__.upper() for kind in (Raft, Snapshot)}
    assert documented == frames | messages


@pytest.mark.parametrize("data", [b"", b"\xc1", b"\x90", b"\x94\x05\x01\x01\x01", b"\x93\x01\x01\x01", b"\x91" * 100_000])
def test_malformed_message_is_a_protocol_error(data: bytes) -> None:
    with pytest.raises(ProtocolError):
        decode_message(data)
    with pytest.raises(ProtocolError):
        decode_transfer(data)
