"""Messages between the role `stores`, which lists the stores of a node, and each of them; and between stores and gateways."""

from __future__ import annotations

from majula.messages.base import Message

CATCH_UP_S = 5.0
"""How long a gateway waits for the answer to `AwaitCapture`."""


class DescribeStore(Message, frozen=True, array_like=True, tag="store.DescribeStore"):
    """Ask a store for its state. number: chosen by the sender."""

    number: int


class StoreDescribed(Message, frozen=True, array_like=True, tag="store.StoreDescribed"):
    """The answer to DescribeStore. line: the store's `StoreLine`, as MessagePack."""

    number: int
    line: bytes


class Capturing(Message, frozen=True, array_like=True, tag="store.Capturing"):
    """A store tells a gateway that it listens to the topics that it captures."""

    store: str


class AwaitCapture(Message, frozen=True, array_like=True, tag="store.AwaitCapture"):
    """A gateway asks a store to answer when it has read the publications so far, and has space for more."""

    number: int


class CaptureAwaited(Message, frozen=True, array_like=True, tag="store.CaptureAwaited"):
    """The answer to AwaitCapture."""

    number: int
