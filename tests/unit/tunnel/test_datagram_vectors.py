"""`docs/protocol.md` and the code say the same of the frames of UDP tunnels."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import get_args

import msgspec
import pytest

from majula.errors import ProtocolError
from majula.wire.datagrams import AnyDatagramHeader, read_datagrams
from majula.wire.frames import encode_frame, pack_frame
from majula.wire.streams import Epochs, begins_with_epochs

SECTION = (Path(__file__).parents[3] / "docs/protocol.md").read_text("utf-8").partition("### Datagrams")[2].partition("\n### ")[0]
VECTORS = [
    [cell.strip().strip("`") for cell in line.strip("|").split(" | ")]
    for line in SECTION.partition("| frame | header |")[2].splitlines()
    if line.startswith("| ")
]
NAMES = {kind.__struct_config__.tag: kind.__name__.upper() for kind in get_args(AnyDatagramHeader)}


@pytest.mark.parametrize(("name", "header", "body", "frame"), VECTORS)
def test_a_vector_is_what_we_write_and_read(name: str, header: str, body: str, frame: str) -> None:
    data = bytes.fromhex(frame)
    ((found, content),) = read_datagrams(data)
    assert (type(found).__name__.upper(), content.hex()) == (name, body.strip())
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(found)) == json.loads(header)
    assert encode_frame(found, content) == data
    assert not begins_with_epochs(data, 0)


def test_every_frame_is_in_the_table_and_has_a_vector() -> None:
    assert {int(number): name for number, name in re.findall(r"^\| (\d+) \| ([A-Z]+) \|", SECTION, re.MULTILINE)} == NAMES
    assert {name for name, *_ in VECTORS} == set(NAMES.values())


def test_body_of_a_stream_is_told_from_datagrams() -> None:
    assert begins_with_epochs(encode_frame(Epochs(1, 2)), 0)
    assert not begins_with_epochs(b"", 0)


@pytest.mark.parametrize(
    "header",
    [[50, -1], [50, 1 << 63], [50, "1"], [50], [50, 1, "x" * 501], [51, 1, 2], [46, 1, 2], []],
    ids=lambda header: str(header)[:20],
)
def test_malformed_header_is_a_protocol_error(header: list[object]) -> None:
    with pytest.raises(ProtocolError):
        read_datagrams(pack_frame(msgspec.msgpack.encode(header)))
