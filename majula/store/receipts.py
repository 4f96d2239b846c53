"""The receipts of a store on SQLite: `FILE.CONSUMER.SEQUENCE.ATTEMPT.MARK.TURN`. Those of version 0.2 end after the attempt.

The receipts of one fetch mostly differ only in the sequence. So the head before it and the tail after it are made and read once.
"""

from __future__ import annotations

from collections.abc import Sequence

from majula.errors import InvalidRequest

Claim = tuple[int, int, int, int]
"""The sequence, attempt, mark and turn that a receipt names."""


def receipt_head(file_id: str, consumer: str) -> str:
    """The part of a receipt before its sequence."""
    return f"{file_id}.{consumer}."


def receipt_tail(attempt: int, mark: int, turn: int) -> str:
    """The part of a receipt after its sequence."""
    return f".{attempt}.{mark:x}.{turn:x}"


def read_receipts(receipts: Sequence[str], file_id: str, consumer: str, *, store: str) -> list[Claim]:
    """The claim of each receipt.

    Raises:
        InvalidRequest: a receipt is malformed, or of another file or consumer.
    """
    head = receipt_head(file_id, consumer)
    after_head = slice(len(head), 256)
    claims = []
    last_tail = None
    try:
        for receipt in receipts:
            sequence, _, tail = receipt[after_head].partition(".")
            if not receipt.startswith(head) or len(sequence) > 16:
                raise ValueError(receipt)
            if tail != last_tail:
                attempt, mark, turn = _read_tail(tail)
                last_tail = tail
            claims.append((int(sequence), attempt, mark, turn))
    except ValueError:
        raise InvalidRequest(f"{receipt[:64]!r} is not a receipt of the consumer {consumer} of the store {store}") from None
    return claims


def _read_tail(tail: str) -> tuple[int, int, int]:
    attempt, *more = tail.split(".")
    mark, turn = more or ("0", "0")
    return int(attempt), int(mark, 16), int(turn, 16)
