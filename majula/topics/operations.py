"""What clients can ask of topics."""

from __future__ import annotations

from typing import Annotated, Any

import msgspec

from majula import roles
from majula.errors import Unavailable
from majula.operations import ListLimit, Operation, PatternText, TopicName
from majula.wire import headers


class PublishRequest(msgspec.Struct, frozen=True):
    """A request for the operation `topics.publish`.

    topic: The topic, whose levels are separated by dots.
    message: The message, which may be any value.
    retain: Keep the message as the topic's last value. The message `{"base64": ""}` then removes that value.
    ack: Answer when the gateway has accepted the message.
    """

    topic: TopicName
    message: Any = None
    retain: bool = False
    ack: bool = False
    headers: dict[str, str] | None = None


class PublishAnswer(msgspec.Struct, frozen=True):
    """The confirmation of a publication.

    status: This field is always `published`. The gateway has accepted the message, and sends it to each subscriber at most once.
    """

    status: str
    topic: str


class SubscribeRequest(msgspec.Struct, frozen=True):
    """A request for the operation `topics.subscribe`.

    topic: A literal topic, or a pattern if `pattern` is set. In a pattern, `*` matches any one level, and a final `>` matches all
        further levels.
    queue: The name of a queue group. Each message goes to one member of the group.
    retained: Send the matching retained values first.
    sync: Answer only when the subscription is active at every gateway of every reachable node.
    """

    topic: str
    pattern: bool = False
    queue: str = ""
    retained: bool = False
    sync: bool = False


class SubscribeAnswer(msgspec.Struct, frozen=True):
    """The confirmation of a subscription.

    guarantee: The reach of the confirmation. With `gateway`, the subscription is active at this gateway. With `everywhere`, it is
        active at all gateways.
    """

    guarantee: str


class UnsubscribeRequest(msgspec.Struct, frozen=True):
    """A request to end the subscription with this topic, pattern and queue."""

    topic: str
    pattern: bool = False
    queue: str = ""


class TopicsRequest(msgspec.Struct, frozen=True):
    """A request for the operation `topics.list`.

    pattern: List only the topics that match this pattern. By default, all are listed.
    offset: The number of topics to skip.
    limit: The maximum number of topics, up to 1,024. `of` in the answer is the total.
    """

    pattern: PatternText = ""
    offset: Annotated[int, msgspec.Meta(ge=0, le=100_000)] = 0
    limit: ListLimit = 1_024


class TopicLine(msgspec.Struct, frozen=True):
    """A topic or pattern that has a subscriber or a retained value.

    subscribers: The gateways of this node that have subscribers.
    queues: Its queue groups.
    retained_bytes: The bytes that its retained value takes, with overhead. It is 0 if the topic has no retained value.
    nodes: The other nodes that have subscribers.
    """

    topic: str
    pattern: bool
    subscribers: tuple[str, ...] = ()
    queues: tuple[str, ...] = ()
    retained_bytes: int = 0
    nodes: tuple[str, ...] = ()


class TopicsAnswer(msgspec.Struct, frozen=True):
    """The topics and patterns, ordered by topic.

    of: The total number of topics and patterns.
    """

    topics: tuple[TopicLine, ...]
    of: int


class SaveRequest(msgspec.Struct, frozen=True):
    """No parameters."""


PUBLISH = Operation(
    name="topics.publish",
    summary="Publish a message to all subscribers of a topic. Each gets it at most once, in the order of its publisher.",
    request=PublishRequest,
    example='{"topic": "news", "message": {"text": "hello"}}',
    answer=PublishAnswer,
    scope="publish",
    scope_field="topic",
    go_path="/pub",
    path="/topics/{topic}/messages",
    websocket="PUBLISH",
    frame=headers.Publish,
    sdk="publish",
    cli="pub",
)

SUBSCRIBE = Operation(
    name="topics.subscribe",
    summary="Receive the messages of a topic, or of all topics that match a pattern.",
    request=SubscribeRequest,
    example='{"topic": "news"}',
    answer=SubscribeAnswer,
    scope="subscribe",
    scope_field="topic",
    go_path="/sub",
    path="/topics/{topic}/messages",
    method="GET",
    streams=True,
    websocket="SUBSCRIBE",
    frame=headers.Subscribe,
    sdk="subscribe",
    cli="sub",
)

UNSUBSCRIBE = Operation(
    name="topics.unsubscribe",
    summary="End a subscription.",
    request=UnsubscribeRequest,
    answer=None,
    scope="subscribe",
    scope_field="topic",
    idempotent=True,
    websocket="UNSUBSCRIBE",
    frame=headers.Unsubscribe,
)

LIST = Operation(
    name="topics.list",
    summary="List the topics that have subscribers or a retained value.",
    request=TopicsRequest,
    answer=TopicsAnswer,
    method="GET",
    sdk="topics",
    cli="topics",
    role=roles.TOPIC_MANAGER,
)

SAVE = Operation(
    name="topics.save",
    summary="Write the retained values to disk now, instead of within 5 s. `majula backup` does this first.",
    request=SaveRequest,
    answer=None,
    idempotent=True,
    errors=(Unavailable,),
    path="",
    role=roles.TOPIC_MANAGER,
)

OPERATIONS = (PUBLISH, SUBSCRIBE, UNSUBSCRIBE, LIST, SAVE)
