"""Valid topics and patterns, and when they match.

A *topic* is literal: any UTF-8 text of 1 to 256 bytes without control characters. For matching, it is split at its dots
into *levels*. A *pattern* is a topic in which whole levels can be wildcards: `*` matches exactly one level, which may be
empty, and `>` as the last level matches one or more. A *subject* is what a subscription names: a topic or a pattern.

Topics below `$SYS.` belong to the node. Clients may not publish there, and a pattern whose *first* level is a wildcard does
not match them: a subscription of `>` asks for the messages of programs, not for the events of the node, which need another
scope.
"""

from __future__ import annotations

from collections.abc import Sequence

from majula.errors import InvalidRequest, PermissionDenied
from majula.wire.headers import is_control

TOPIC_BYTES = 256

# A pattern with wildcards has at most 16 levels; topics have no such limit. A new topic costs 0.6 s to match against 10,000
# random patterns of 128 levels, and 0.04 s with 16 levels. This is the worst that one client can do to a gateway.
PATTERN_LEVELS = 16

SYSTEM_LEVEL = "$SYS"
SYSTEM_PREFIX = "$SYS."


def check_topic(topic: str) -> str:
    """`topic`, if it is a valid literal topic.

    Raises:
        InvalidRequest: empty, longer than 256 bytes, not encodable as UTF-8, or with a control character.
    """
    if not isinstance(topic, str) or not topic:
        raise InvalidRequest("a topic is a text of at least one character")
    if len(topic) > TOPIC_BYTES:
        raise InvalidRequest(f"a topic has at most {TOPIC_BYTES} bytes", limit_bytes=TOPIC_BYTES)
    try:
        size = len(topic) if topic.isascii() else len(topic.encode())
    except UnicodeEncodeError:
        raise InvalidRequest("a topic is UTF-8 text") from None
    if size > TOPIC_BYTES:
        raise InvalidRequest(f"a topic has at most {TOPIC_BYTES} bytes", limit_bytes=TOPIC_BYTES)
    # Printable text is the common case and has no control characters. The slow check is for other scripts' spaces and emoji
    # joiners.
    if not topic.isprintable() and any(is_control(c) for c in topic):
        raise InvalidRequest("a topic must not have control characters")
    return topic


def check_publish(topic: str) -> str:
    """`topic`, if a client may publish there.

    Raises:
        InvalidRequest: not a valid topic.
        PermissionDenied: below `$SYS.`, which is reserved for the node.
    """
    check_topic(topic)
    if topic.startswith(SYSTEM_PREFIX) or topic == SYSTEM_LEVEL:
        raise PermissionDenied("topics under $SYS. are published by the node only", scope="publish:$SYS.>")
    return topic


def check_pattern(pattern: str) -> str:
    """`pattern`, if it is valid.

    Raises:
        InvalidRequest: not a valid topic, a wildcard inside a level, `>` before the last level, or wildcards and more than
            16 levels.
    """
    check_topic(pattern)
    if "*" not in pattern and ">" not in pattern:
        return pattern
    levels = pattern.split(".")
    is_wild = False
    for position, level in enumerate(levels):
        if level in ("*", ">"):
            if level == ">" and position != len(levels) - 1:
                raise InvalidRequest("in a pattern `>` stands for the rest and can only be the last level")
            is_wild = True
        elif "*" in level or ">" in level:
            raise InvalidRequest(f"in a pattern `*` and `>` are whole levels, not parts of one like {level!r}")
    if is_wild and len(levels) > PATTERN_LEVELS:
        raise InvalidRequest(f"a pattern has at most {PATTERN_LEVELS} levels", limit_levels=PATTERN_LEVELS)
    return pattern


def check_subject(subject: str, *, pattern: bool) -> str:
    """The subject of a subscription, if it is valid: a pattern if `pattern` is set, otherwise a literal topic. Raises like
    `check_pattern` and `check_topic`."""
    return check_pattern(subject) if pattern else check_topic(subject)


def has_wildcard(pattern: str) -> bool:
    """Whether a valid pattern has a wildcard. A pattern without one is treated like a literal topic."""
    if "*" not in pattern and ">" not in pattern:
        return False
    return any(level in ("*", ">") for level in pattern.split("."))


def matches(pattern: str, topic: str) -> bool:
    """Whether a valid `pattern` matches the literal `topic`. `matcher.Matcher` finds the same for many patterns at once."""
    return levels_match(pattern.split("."), topic.split("."))


def levels_match(pattern: Sequence[str], topic: Sequence[str]) -> bool:
    """Whether a pattern matches a topic, both split into their levels already."""
    if topic[0] == SYSTEM_LEVEL and pattern[0] in ("*", ">"):
        return False
    if len(topic) != len(pattern) and (pattern[-1] != ">" or len(topic) < len(pattern)):
        return False
    return all(wanted in ("*", ">", level) for wanted, level in zip(pattern, topic, strict=False))


def subject_key(subject: str, *, pattern: bool) -> str:
    """The key of a subject in the tables: `=topic` or `~pattern`. A pattern without wildcards has the key of the topic."""
    return f"~{subject}" if pattern and has_wildcard(subject) else f"={subject}"


def from_key(key: str) -> tuple[str, bool]:
    """The subject of a key, and whether it is a pattern."""
    return key[1:], key[0] == "~"
