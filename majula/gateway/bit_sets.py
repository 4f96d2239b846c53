"""Sets that take one bit for each member, for what a gateway has to remember of each topic and each client."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

# The bits are kept in blocks, so that a set of a few high numbers is small too.
_BLOCK_BITS = 1_024
# The lowest number of a block has the highest bit, because `bit_length` finds that one at once.
_BITS = tuple(1 << place for place in reversed(range(_BLOCK_BITS)))


class BitSet:
    """A set of numbers from 0 on."""

    __slots__ = ("blocks",)

    def __init__(self) -> None:
        self.blocks: dict[int, int] = {}
        """The bits of each block, in the order of `take`. Only `take` removes a block whose bits are all cleared."""

    def __contains__(self, number: int) -> bool:
        block, place = divmod(number, _BLOCK_BITS)
        return bool(self.blocks.get(block, 0) & _BITS[place])

    def __iter__(self) -> Iterator[int]:
        """The present members. The set may change meanwhile."""
        copy = BitSet()
        copy.blocks.update(self.blocks)
        return copy.take()

    def add(self, numbers: Iterable[int]) -> int:
        """Add these numbers. Returns how many of them are new."""
        masks: dict[int, int] = {}
        for number in numbers:
            block = number // _BLOCK_BITS
            masks[block] = masks.get(block, 0) | _BITS[number % _BLOCK_BITS]
        added = 0
        for block, mask in masks.items():
            present = self.blocks.get(block, 0)
            self.blocks[block] = present | mask
            added += (mask & ~present).bit_count()
        return added

    def discard(self, number: int) -> None:
        if number in self:
            block, place = divmod(number, _BLOCK_BITS)
            self.blocks[block] ^= _BITS[place]

    def subtract(self, other: BitSet) -> None:
        """Remove the members of another set."""
        for block in self.blocks.keys() & other.blocks.keys():
            self.blocks[block] &= ~other.blocks[block]

    def take(self) -> Iterator[int]:
        """Remove and yield members until none is left. The set may change between two of them."""
        blocks = self.blocks
        while blocks:
            block = next(iter(blocks))
            end = (block + 1) * _BLOCK_BITS
            last_length = _BLOCK_BITS + 1
            while present := blocks.get(block, 0):
                length = present.bit_length()
                if length >= last_length:
                    # A number that was passed waits behind the other blocks, so that a few busy ones keep no others back.
                    length = (present & (_BITS[-last_length] - 1)).bit_length()
                    if not length:
                        break
                blocks[block] = present ^ _BITS[-length]
                last_length = length
                yield end - length
            if rest := blocks.pop(block, 0):
                blocks[block] = rest


class Roster:
    """Gives each session a bit, so that one integer stands for a set of sessions, however far apart their numbers are."""

    def __init__(self) -> None:
        self._places: dict[int, int] = {}
        self._sessions: list[int] = []

    def bit_of(self, session: int) -> int:
        """The bit of the session with this number."""
        if session not in self._places:
            self._places[session] = len(self._sessions)
            self._sessions.append(session)
        return 1 << self._places[session]

    def sessions_in(self, bits: int) -> Iterator[int]:
        """The numbers of the sessions that have these bits."""
        while bits:
            place = bits.bit_length() - 1
            bits ^= 1 << place
            yield self._sessions[place]
