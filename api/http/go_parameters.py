"""Compare the parameters of a request of the Go API with those of its path.

Majula for Go ignores names that it does not know, and its programs may send some. So these are served, and named in a `warning`.
"""

from __future__ import annotations

from typing import Any

import msgspec

from majula.api.http.paths import Name, PubParameters, RpcParameters, SendParameters
from majula.errors import InvalidRequest
from majula.wire.mistakes import describe_fields, fields_of, unknown_names

_MESSAGE_NAMES = ("args", "message", "payload", "data", "text", "content", "body", "msg")
"""The names that stand for an absent `msg`, in any letter case. The first one wins."""


def check_parameters(parameters: dict[str, Any], struct: type[msgspec.Struct]) -> str:
    """Rename a message to `msg`, and return a warning of the names that have no effect; empty: there are none.

    Raises:
        InvalidRequest: parameters are missing.
    """
    fields = fields_of(struct)
    lacks_message = struct in (PubParameters, SendParameters) and "msg" not in parameters and not _rename_message(parameters)
    unknown = _ignored(parameters, struct)
    missing = [name for name, field in fields.items() if field.required and name not in parameters]
    if not missing and not unknown:
        return ""
    known = f"the parameters are: {describe_fields(struct)}"
    if not missing:
        warning = f"this path ignores {unknown}; {known}"
        return f"an empty message was sent, as msg is missing; {warning}" if lacks_message else warning
    mistakes = [f"the parameter {name} is missing" for name in missing]
    if choices := [name for name in missing if name != "fun" and fields[name].type is Name]:
        mistakes.append(f"{' and '.join(choices)} may be empty")
    if unknown:
        mistakes.append(f"there is no parameter {unknown}")
    raise InvalidRequest("; ".join([*mistakes, known]), parameter=missing[0])


def _rename_message(parameters: dict[str, Any]) -> bool:
    """Returns whether there is a message."""
    spellings = {name.lower(): name for name in sorted(parameters)}  # lower case comes last, and wins
    for name in _MESSAGE_NAMES:
        if name in spellings:
            parameters["msg"] = parameters.pop(spellings[name])
            return True
    return False


def _ignored(parameters: dict[str, Any], struct: type[msgspec.Struct]) -> str:
    fields = fields_of(struct)
    others = [name for name in parameters if name not in fields and name != "_"]  # jQuery adds `_` against caches
    if struct is RpcParameters:
        if "args" not in others:
            return ""  # they are the arguments of the function
        others.remove("args")
    return ", ".join(unknown_names(others, fields)) if others else ""
