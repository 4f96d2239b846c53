"""Large writes in pieces."""

from io import BytesIO

import msgspec
import pytest

from majula.raft.pieces import PIECE_BYTES, split, split_encoded


@pytest.mark.parametrize(
    ("sizes", "pieces"),
    [([], [""]), ([1, 1], ["ab"]), ([PIECE_BYTES, 1, PIECE_BYTES, 0], ["a", "bc", "d"])],
)
def test_piece_ends_with_the_item_that_fills_it(sizes, pieces):
    items = tuple("abcd"[: len(sizes)])
    assert ["".join(piece) for piece in split(items, sizes)] == pieces


def test_pieces_of_encoded_arrays_have_all_items_of_every_length():
    lengths = (0, 15, 16, 31, 32, 255, 256, 65_535, 65_536)
    first = [[bytes(length), "x" * length, [1] * length] for length in lengths] + [bytes(PIECE_BYTES)]
    second = [127, 128, 256, 1 << 16, 1 << 32]
    encoded = BytesIO(msgspec.msgpack.encode([[*first, "last"], [], second]))
    pieces = [msgspec.msgpack.decode(piece) for piece in split_encoded(encoded.read)]
    assert pieces == [[first, [], []], [["last"], [], []], [[], [], second]]


@pytest.mark.parametrize("data", [b"", b"\x91\x92\x01", b"\x91\x91\xc0"])
def test_malformed_data_is_refused(data):
    with pytest.raises(ValueError, match="a row"):
        list(split_encoded(BytesIO(data).read))
