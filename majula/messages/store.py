"""Messages between the role `stores`, which lists the stores of a node, and each of them."""

from __future__ import annotations

from majula.messages.base import Message


class DescribeStore(Message, frozen=True, array_like=True, tag="store.DescribeStore"):
    """Ask a store for its state. number: chosen by the sender."""

    number: int


class StoreDescribed(Message, frozen=True, array_like=True, tag="store.StoreDescribed"):
    """The answer to DescribeStore. line: the store's `StoreLine`, as MessagePack."""

    number: int
    line: bytes
