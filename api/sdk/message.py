"""The messages that a program receives."""

from __future__ import annotations

from itertools import count, repeat
from typing import Any, overload

import msgspec

from majula.api.sdk.payloads import PayloadType, decode_payload
from majula.flow import Arrived, message_id
from majula.wire.headers import Encoding


class Message(msgspec.Struct, frozen=True, gc=False):
    """A message of a topic.

    data: The encoded payload.
    topic: The topic of the message, also if the subscription has a pattern.
    encoding: The encoding of `data`. It is 0 for bytes, 1 for msgpack, and 2 for JSON.
    headers: The headers of the publisher, or None.
    retained: Whether this is the topic's stored value, and not a new message. If `data` is empty, the value was removed
        meanwhile.
    """

    data: bytes
    topic: str
    encoding: Encoding = 0
    headers: dict[str, str] | None = None
    retained: bool = False

    @property
    def payload(self) -> Any:
        """The decoded payload. Each access decodes it again.

        Raises:
            InvalidRequest: `data` is not valid in its encoding.
        """
        return decode_payload(self.encoding, self.data) if self.encoding else self.data

    @overload
    def payload_as[T](self, type: type[T]) -> T: ...

    @overload
    def payload_as(self, type: Any) -> Any: ...

    def payload_as(self, type: Any) -> Any:
        """The payload, checked and converted to a type.

        Raises:
            InvalidRequest: it does not fit.
        """
        return PayloadType(type).read(self.encoding, self.data)


class TypedMessage(Message, frozen=True):
    """A message of a subscription with a type."""

    value: Any = None

    @property
    def payload(self) -> Any:
        """The payload, converted to the type of the subscription."""
        return self.value


def typed(message: Message, payload_type: PayloadType) -> TypedMessage:
    """The message with its payload converted to a type.

    Raises:
        InvalidRequest: the payload does not fit the type.
    """
    value = payload_type.read(message.encoding, message.data)
    return TypedMessage(message.data, message.topic, message.encoding, message.headers, message.retained, value)


class PrivateMessage(msgspec.Struct, frozen=True, gc=False):
    """A private message from another client.

    data: The encoded payload.
    source, source_node: The client id and the node of the sender, as its gateway confirms them.
    encoding: The encoding of `data`. It is 0 for bytes, 1 for msgpack, and 2 for JSON.
    headers: The headers of the sender, or None.
    flow, sequence: The number of the flow from that session to this client, and the number of the message in it.
    """

    data: bytes
    source: str
    source_node: str
    encoding: Encoding
    headers: dict[str, str] | None
    flow: int
    sequence: int

    @property
    def message_id(self) -> str:
        """The id of the message, which is the same here and at the sender."""
        return message_id(self.flow, self.sequence)

    @property
    def payload(self) -> Any:
        """The decoded payload. Each access decodes it again.

        Raises:
            InvalidRequest: `data` is not valid in its encoding.
        """
        return decode_payload(self.encoding, self.data) if self.encoding else self.data

    @overload
    def payload_as[T](self, type: type[T]) -> T: ...

    @overload
    def payload_as(self, type: Any) -> Any: ...

    def payload_as(self, type: Any) -> Any:
        """The payload, checked and converted to a type.

        Raises:
            InvalidRequest: it does not fit.
        """
        return PayloadType(type).read(self.encoding, self.data)


def messages_of(arrived: Arrived) -> list[PrivateMessage]:
    """The messages of a received SEND."""
    header = arrived.header
    return list(
        map(
            PrivateMessage,
            arrived.messages,
            repeat(header.source),
            repeat(header.source_node),
            repeat(header.encoding),
            repeat(header.headers),
            repeat(header.flow),
            count(arrived.sequence),
        )
    )
