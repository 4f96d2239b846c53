"""Which topics and names are subjects of NATS, and which subjects are not for programs."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from majula.errors import InvalidRequest, PermissionDenied
from majula.topics.names import check_topic, matches
from majula.wire.reserved import NATS_PREFIX

CALLS: Final = "call"
"""First level of the subjects at which sites serve their functions."""

_PRIVATE: Final = ("store", "_INBOX")
_SUBJECT = re.compile(r"[^\s.*>]+(?:\.[^\s.*>]+)*")


def check_subject(topic: str) -> str:
    """`topic`, if NATS takes it as a literal subject and the mesh as a topic.

    Raises:
        InvalidRequest: it has a blank, an empty level, `*` or `>`, or is no valid topic.
    """
    check_topic(topic)
    if not _SUBJECT.fullmatch(topic):
        raise InvalidRequest(f"{topic!r} is no NATS subject: it must have no blank, no empty level, no `*` and no `>`")
    return topic


def check_import(subject: str, patterns: Iterable[str]) -> None:
    """Check a received subject. JetStream delivers a message to any subscription that a client names, under its stored subject.

    Raises:
        InvalidRequest: `check_subject` refuses it.
        PermissionDenied: it matches none of the patterns.
    """
    check_subject(subject)
    if not any(matches(pattern, subject) for pattern in patterns):
        raise PermissionDenied(f"{subject!r} is not in nats.import: a consumer of JetStream delivers it to a subject that is")


def is_private(subject: str) -> bool:
    """Whether a subject belongs to the servers, to stores or to replies."""
    return subject.startswith("$") or subject.partition(".")[0] in _PRIVATE


def is_reserved(subject: str) -> bool:
    """Whether a subject never crosses the bridge as a topic."""
    return is_private(subject) or subject.partition(".")[0] == CALLS


def requested_subject(function: str) -> str:
    """The subject to which a call of `@nats.SUBJECT` goes.

    Raises:
        InvalidRequest: it names no valid subject.
        PermissionDenied: the subject is private.
    """
    subject = function[len(NATS_PREFIX) :]
    if not subject:
        raise InvalidRequest(f"name a subject, as in {NATS_PREFIX}{CALLS}.SITE.FUNCTION")
    if is_private(check_subject(subject)):
        raise PermissionDenied(f"{subject!r} cannot be called: `$…`, `_INBOX.` and `store.` are not for programs")
    return subject


def check_reply(subject: str) -> None:
    """Check where a request wants its reply. The bridge must not publish for others where only its own user may.

    Raises:
        InvalidRequest: there is no valid subject.
        PermissionDenied: it is reserved, and no inbox.
    """
    if not subject:
        raise InvalidRequest("a call needs a subject for its reply: send a request, not a message")
    if is_reserved(check_subject(subject)) and not subject.startswith("_INBOX."):
        raise PermissionDenied(f"no reply is sent to {subject!r}")


def calls_prefix(site: str) -> str:
    """What precedes the name of a function in the subject at which a site serves it."""
    return f"{CALLS}.{site}."


def queue_group(site: str) -> str:
    """The NATS queue group of a site's bridges."""
    return f"majula.{site}"
