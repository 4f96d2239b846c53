"""`docs/protocol.md` and the code say the same of the frames of streams."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import get_args

import msgspec
import pytest

from majula.errors import ProtocolError
from majula.wire.frames import FrameReader, encode_frame
from majula.wire.streams import AnyStreamHeader, Data, data_head, decode_stream_header

SECTION = (
    (Path(__file__).parents[3] / "docs/protocol.md").read_text("utf-8").partition("### Byte streams")[2].partition("\n### ")[0]
)
VECTORS = [
    [cell.strip().strip("`") for cell in line.strip("|").split(" | ")]
    for line in SECTION.partition("| frame | header |")[2].splitlines()
    if line.startswith("| ")
]
NAMES = {kind.__struct_config__.tag: kind.__name__.upper() for kind in get_args(AnyStreamHeader)}


@pytest.mark.parametrize(("name", "header", "body", "frame"), VECTORS)
def test_a_vector_is_what_we_write_and_read(name: str, header: str, body: str, frame: str) -> None:
    data = bytes.fromhex(frame)
    _, ((_, middle, end),) = FrameReader(limit_bytes=1 << 20).feed(data)
    found = decode_stream_header(data[6:middle])
    assert (type(found).__name__.upper(), data[middle:end].hex()) == (name, body.strip())
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(found)) == json.loads(header)
    assert encode_frame(found, data[middle:end]) == data
    if isinstance(found, Data):
        head = data_head(found.stream, found.offset, end - middle, is_asking=found.is_asking, path_bytes=found.path_bytes)
        assert head + data[middle:end] == data


def test_every_frame_is_in_the_table_and_has_a_vector() -> None:
    assert {int(number): name for number, name in re.findall(r"^\| (\d+) \| ([A-Z]+) \|", SECTION, re.MULTILINE)} == NAMES
    assert {name for name, *_ in VECTORS} == set(NAMES.values())


@pytest.mark.parametrize(
    "header", [[46, -1, 0], [46, 2, 1 << 63], [46, 2, "0"], [46, 2], [50, 2], [3, "topic"], []], ids=lambda header: str(header)
)
def test_malformed_header_is_a_protocol_error(header: list[object]) -> None:
    with pytest.raises(ProtocolError):
        decode_stream_header(msgspec.msgpack.encode(header))


def test_data_of_an_older_node_states_no_round_trip() -> None:
    assert decode_stream_header(msgspec.msgpack.encode([46, 2, 0, True])) == Data(2, 0, True, 0)


def test_reset_without_a_code_is_read_and_later_fields_are_ignored() -> None:
    assert decode_stream_header(msgspec.msgpack.encode([49, 3, "gone", False])).code == ""
    assert decode_stream_header(msgspec.msgpack.encode([49, 3, "gone", False, "cancelled", 7])).code == "cancelled"
