"""`docs/protocol.md` and the code say the same of what goes between nodes."""

from __future__ import annotations

import json
import re
from pathlib import Path

import msgspec
import pytest

from majula.link.handshake import transcript
from majula.wire.frames import FrameReader, encode_frame
from majula.wire.mesh import (
    HOPS,
    INTERACTIVE,
    TOPIC,
    ForwardHeader,
    HelloLink,
    Mark,
    Proof,
    decode_forward_header,
    decode_link_header,
    decode_mark,
    encode_forward_header,
    forward_frame,
    read_forward,
)

from .pair import WALL_S, hello, keys, trust

SECTION = (Path(__file__).parents[3] / "docs/protocol.md").read_text("utf-8").partition("### Test vectors of links")[2]
ROWS = [
    [cell.strip().strip("`") for cell in line.strip("|").split(" | ")] for line in SECTION.splitlines() if line.startswith("| ")
]
HEADERS = [row for row in ROWS if len(row) == 4 and row[0] != "frame"]
FORWARDS = [row[2] for row in ROWS if row[0] == "FORWARD"]
(MARK,) = [row[2] for row in ROWS if row[0] == "MARK"]
HELLOS = [bytes.fromhex(row[3]) for row in HEADERS if row[0] == "HelloLink"]
TRANSCRIPT = bytes.fromhex(re.findall(r"dialing: `([0-9a-f]{64})`", SECTION)[0])


def plain(value: object) -> object:
    return "0x" + value.hex() if isinstance(value, bytes) else value


@pytest.mark.parametrize(("name", "header", "body", "frame"), HEADERS)
def test_a_vector_is_what_we_write_and_read(name: str, header: str, body: str, frame: str) -> None:
    data = bytes.fromhex(frame)
    _, ((start, middle, end),) = FrameReader(limit_bytes=1 << 20).feed(data)
    found = decode_link_header(data[start + 6 : middle])
    assert type(found).__name__ == name
    assert [plain(value) for value in msgspec.msgpack.decode(msgspec.msgpack.encode(found))] == json.loads(header)
    assert data[middle:end] == bytes.fromhex(body)
    assert encode_frame(found, data[middle:end]) == data


def test_there_is_a_vector_of_every_header() -> None:
    assert {row[0] for row in HEADERS} == {"HelloLink", "Proof", "Ready", "RefusedLink", "Beat", "Routing", "Trace", "Returned"}


def test_the_transcript_in_the_document_is_ours() -> None:
    dialer, listener = HELLOS
    assert transcript(dialer, listener, b"") == TRANSCRIPT


@pytest.mark.parametrize(("number", "name"), [(0, "a"), (1, "b")])
def test_the_proofs_in_the_document_are_ours_and_hold(number: int, name: str) -> None:
    data = bytes.fromhex([row[3] for row in HEADERS if row[0] == "Proof"][number])
    proof = trust(name).prove(TRANSCRIPT, is_dialer=number == 0)
    assert encode_frame(proof) == data
    said = decode_link_header(HELLOS[number][6:])
    assert isinstance(said, HelloLink)
    assert said.key == keys(name).public == hello(name).key
    assert isinstance(proof, Proof)
    verdict = trust("z").verify_proof(said, proof, TRANSCRIPT, is_dialer=number == 0, known={}, now_wall_s=WALL_S)
    assert type(verdict).__name__ == "Accepted"


def test_the_forwards_in_the_document_are_ours() -> None:
    publication, call = (bytes.fromhex(frame) for frame in FORWARDS)
    to_two = ForwardHeader("a", "gateway:18080", 1_048_577, ("b", "c"))
    to_one = ForwardHeader("a", "gateway:18080", 1_048_577, ("b",), "gateway:18081")
    for data, rest, flags, sequence in ((publication, to_two, TOPIC | INTERACTIVE, 5), (call, to_one, INTERACTIVE, 6)):
        _, (span,) = FrameReader(limit_bytes=1 << 20).feed(data)
        header = read_forward(data, span)
        assert (header.hops_left, header.flags, header.sequence) == (HOPS, flags, sequence)
        assert decode_forward_header(header.rest) == rest
        body = data[span[1] : span[2]]
        assert forward_frame(flags=flags, sequence=sequence, rest=encode_forward_header(rest), body=body) == data


def test_the_mark_in_the_document_is_ours() -> None:
    assert decode_mark(bytes.fromhex(MARK)[6:]) == Mark({"b": 2, "c": 1})
