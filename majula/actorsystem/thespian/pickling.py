"""Pickle Thespian's own messages between processes of one run directory. Messages of Majula's actors are MessagePack.

A pickle can call any importable function. So the reader accepts only the classes that parts of Thespian send to each other. With
the capability `plain_messages`, the system also accepts any class, for plain Thespian actors. Thespian's test suite needs that; a
node never uses it.
"""

from __future__ import annotations

import io
import logging
import pickle  # what is read passes the allow-list below
from typing import Any, Final

from thespian.system.addressManager import CannotPickleAddress

_ALLOWED: Final = frozenset(
    (module, name)
    for module, names in {
        "builtins": "set frozenset complex bytearray range",
        "datetime": "timedelta datetime",
        "logging": "LogRecord",
        "thespian.actors": "ActorAddress ActorExitRequest ActorSystemConventionUpdate ChildActorExited DeadEnvelope LoadedSource"
        " PoisonMessage UnloadedSource ValidateSource ValidatedSource WakeupMessage WatchMessage",
        "thespian.system.logdirector": "LoggerExitRequest LoggerFileDup LogAggregator",
        "thespian.system.messages.admin": "QueryExists QueryAck SystemShutdown SystemShutdownCompleted PendingActor"
        " PendingActorResponse HandleDeadLetters CapabilityUpdate NewCapabilities RegisterSourceAuthority"
        " NotifyOnSourceAvailability",
        "thespian.system.messages.convention": "ConventionRegister ConventionDeRegister ConventionInvite"
        " NotifyOnSystemRegistration SourceHashTransferRequest SourceHashTransferReply",
        "thespian.system.messages.logcontrol": "SetLogging",
        "thespian.system.messages.multiproc": "EndpointConnected",
        "thespian.system.messages.status": "Thespian_StatusReq Thespian_SystemStatus Thespian_ActorStatus",
        "thespian.system.timing": "ExpirationTimer",
    }.items()
    for name in names.split()
)

_BUILTIN_TYPES: Final = (str, int, float, bool, bytes, type(None))


class NotAllowed(Exception):
    """The class of the message is not allowed."""


class _ListedUnpickler(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        if (module, name) not in _ALLOWED:
            raise NotAllowed(f"{module}.{name} is not among the classes that actors of this system exchange")
        return super().find_class(module, name)


def _plain_record(record: logging.LogRecord) -> logging.LogRecord:
    """The log record with text and numbers only: its arguments may have any class, and the admin does not need them."""
    text = record.getMessage()
    plain = logging.makeLogRecord(
        {
            name: value if isinstance(value, _BUILTIN_TYPES) else str(value)
            for name, value in record.__dict__.items()
            if name not in {"args", "exc_info", "msg"}
        }
    )
    plain.msg = text
    plain.args = None
    plain.exc_info = None
    return plain


def dumps(message: object, *, plain_messages: bool) -> bytes:
    """The message as a pickle.

    Raises:
        NotAllowed: the reader would refuse it. Messages of plain actors need the capability `plain_messages`.
        CannotPickleAddress: it contains the address of a child that has not started yet. Thespian tries again later.
    """
    if isinstance(message, logging.LogRecord):
        message = _plain_record(message)
    elif not plain_messages and (type(message).__module__, type(message).__qualname__) not in _ALLOWED:
        raise NotAllowed(f"{type(message)!r} is not a Majula message, and this system was started without `plain_messages`")
    return pickle.dumps(message, pickle.HIGHEST_PROTOCOL)


def loads(data: bytes | memoryview, *, plain_messages: bool) -> Any:
    """The message in `data`.

    Raises:
        NotAllowed: its class is not allowed.
        Exception: any, from an invalid pickle.
    """
    if plain_messages:
        return pickle.loads(data)  # noqa: S301 - only a system that was started for plain Thespian actors
    return _ListedUnpickler(io.BytesIO(data)).load()


__all__ = ["CannotPickleAddress", "NotAllowed", "dumps", "loads"]
