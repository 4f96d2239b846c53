"""Renders docs/reference/sdk.md from the docstrings of the client."""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable
from typing import Any

from majula.api.sdk import (
    Consumer,
    Duty,
    Follower,
    GiveUp,
    History,
    IncomingCall,
    LogMessage,
    Message,
    NewMessage,
    RaftGroup,
    Retry,
    RetryLater,
    State,
    Statistics,
    Step,
    Store,
    StoredMessage,
    Subscription,
    Transfer,
    Trust,
    connect,
    current_call,
    run,
)
from majula.api.sdk.client import Client
from majula.api.sdk.file_transfers import FileTransfers
from majula.api.sdk.message import PrivateMessage
from majula.api.sdk.operations import Operations
from majula.api.sdk.private_messages import PrivateMessages
from majula.api.sdk.proxies import Proxies
from majula.api.sdk.requests import Requests
from majula.api.sdk.rpc import Rpc
from majula.api.sdk.session import Session
from majula.api.sdk.topics import Topics
from majula.errors import CallRefused
from majula.operations import all_operations
from majula.wire.users import decode_user, encode_user, user_of

_HEAD = """\
# The Python client, method by method

Generated from the docstrings by `make docs`. How to use it: [guides/sdk.md](../guides/sdk.md); without
an event loop, the same methods block: [guides/sync.md](../guides/sync.md). Errors: [errors.md](errors.md).
"""

PARTS: tuple[tuple[str, type, frozenset[str]], ...] = (
    ("The connection", Session, frozenset({"close", "flush"})),
    ("The connection", Client, frozenset()),
    ("Topics", Topics, frozenset()),
    ("Functions", Rpc, frozenset()),
    ("Private messages", PrivateMessages, frozenset()),
    ("Proxies", Proxies, frozenset()),
    ("File transfers", FileTransfers, frozenset()),
    ("Any operation", Requests, frozenset({"ask"})),
)
"""Heading, class, and its methods; none: all public ones. Methods for one operation have a part of their own."""

OPERATION_CLASSES = (Requests, Operations)
"""Classes with a method for each operation."""

TYPES = (
    Subscription,
    Message,
    PrivateMessage,
    IncomingCall,
    Step,
    Store,
    Consumer,
    NewMessage,
    StoredMessage,
    Follower,
    LogMessage,
    History,
    RetryLater,
    GiveUp,
    RaftGroup,
    Duty,
    Transfer,
    State,
    Statistics,
    Trust,
    Retry,
    CallRefused,
)
_INTERNAL = {
    "end_subscription", "take", "begin", "end", "receive_some", "pause_s", "digest", "has_callback", "forget_after", "cut_off",
}  # fmt: skip
_SECTION = re.compile(r"(Args|Raises|Returns|Attributes):$")
_ENTRY = re.compile(r"([\w.`]+(?:, [\w.`]+)*): (.*)")


def reference() -> str:
    """The whole page."""
    lines = [_HEAD, "## Beginning", "", *_function("majula.connect", connect), *_function("majula.run", run)]
    lines += _function("majula.current_call", current_call)
    heading = ""
    for title, part, names in PARTS:
        if title != heading:
            lines += [f"## {title}", ""]
            heading = title
        for name, member in vars(part).items():
            if not name.startswith("_") and name not in _INTERNAL and (not names or name in names):
                lines += _member(f"client.{name}", member)
    lines += ["## Operations of a node", ""]
    for operation in all_operations():
        for part in OPERATION_CLASSES:
            if operation.sdk in vars(part):
                lines += _member(f"client.{operation.sdk}", vars(part)[operation.sdk])
    lines += ["## Users of signed tokens", ""]
    for function in (encode_user, decode_user, user_of):
        lines += _function(f"majula.{function.__name__}", function)
    lines += ["## Types", ""]
    for kind in TYPES:
        lines += [f"### `majula.{kind.__name__}`" if kind is not PrivateMessage else f"### `{kind.__name__}`", ""]
        lines += _prose(inspect.getdoc(kind) or "")
        for name, member in vars(kind).items():
            if not name.startswith("_") and name not in _INTERNAL and (callable(member) or isinstance(member, property)):
                lines += _member(f".{name}", member, level="####")
    lines += ["## Operation, scope and path of each method", "", *_operations()]
    return "\n".join(lines).rstrip() + "\n"


def _member(name: str, member: Any, *, level: str = "###") -> list[str]:
    if isinstance(member, property):
        return [f"{level} `{name}`", "", *_prose(inspect.getdoc(member) or "")]
    return _function(name, member, level=level) if inspect.isfunction(member) else []


def _function(name: str, function: Callable[..., Any], *, level: str = "###") -> list[str]:
    signature = inspect.signature(function)
    parameters = [parameter for parameter in signature.parameters.values() if parameter.name != "self"]
    shown = [_parameter(parameter) for parameter in parameters]
    keyword_only = [at for at, parameter in enumerate(parameters) if parameter.kind is parameter.KEYWORD_ONLY]
    if keyword_only:
        shown.insert(keyword_only[0], "*")
    returns = "" if signature.return_annotation is signature.empty else f" -> {signature.return_annotation}"
    prefix = _call_prefix(function)
    line = f"{prefix}{name}({', '.join(shown)}){returns}"
    if len(line) > 120:
        parameter_lines = "".join(f"    {text},\n" for text in shown)
        line = f"{prefix}{name}(\n{parameter_lines}){returns}"
    return [f"{level} `{name}`", "", "```text", line, "```", "", *_prose(inspect.getdoc(function) or "")]


def _call_prefix(function: Callable[..., Any]) -> str:
    if inspect.iscoroutinefunction(function):
        return "await "
    if inspect.isasyncgenfunction(function):
        return "async for m in "
    return ""


def _parameter(one: inspect.Parameter) -> str:
    text = one.name + ("" if one.annotation is one.empty else f": {one.annotation}")
    return text if one.default is one.empty else f"{text} = {one.default!r}"


def _prose(text: str) -> list[str]:
    """A docstring as Markdown, its sections as lists."""
    lines: list[str] = []
    is_list = is_section = False
    for line in text.splitlines():
        if _SECTION.match(line):
            lines += ["", f"{line.removesuffix(':').replace('Args', 'Arguments')}:", ""]
            is_section = True
            continue
        depth = len(line) - len(line.lstrip())
        entry = _ENTRY.match(line.strip()) if depth == (4 if is_section else 0) else None
        if entry and (is_section or entry[1].islower()):
            if not is_list and lines and lines[-1]:
                lines.append("")
            names = ", ".join(f"`{name.strip('` ')}`" for name in entry[1].split(","))
            lines.append(f"- {names}: {entry[2]}")
            is_list = True
        elif depth and (is_section or is_list):
            lines.append(f"  {line.strip()}" if is_list else line.strip())
        else:
            if is_section and line:
                lines.append("")
            is_list = is_section = False
            lines.append(line)
    joined = "\n".join([*lines, ""])
    return re.sub(r"\n{3,}", "\n\n", joined).split("\n")


def _operations() -> list[str]:
    lines = ["| method | operation | scope | HTTP |", "|---|---|---|---|"]
    for one in all_operations():
        if one.sdk:
            scope = f"`{one.scope}:{one.scope_field.removeprefix('=')}`" if one.scope else ""
            path = f"`{one.method} /majula/v1{one.path}`" if one.path else ""
            lines.append(f"| `{one.sdk}` | {one.name} | {scope} | {path} |")
    return lines
