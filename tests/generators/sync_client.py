"""Writes the methods of the synchronous client from those of the asyncio client.

Each class of `MODULES` becomes a class of the same name. An async method becomes one that blocks, an asyncio future one of
`concurrent.futures`, an async iterator an iterator. Callbacks run in callback threads. Overloads are kept.
"""

from __future__ import annotations

import ast
import re

from tests.generators.operations import API, CLIENT, formatted

MODULES = (*CLIENT, "operations", "raft_group", "store")
TARGETS = API / "sync"
SOURCES = API / "sdk"

BY_HAND = {
    "rpc",
    "stream",
    "drain",
    "run_until_stopped",
    "tunnel",
    "election",
    "upload",
    "download",
    "watch_transfer",
    "end_subscription",
    "stop_messages",
}
"""Methods that are not generated: only `Subscription` calls the last two, and `Session` has the others."""

PHRASES = {
    "It may be plain or async. By default": "It is a plain function. By default",
    "a plain function, called as messages are read, which must not block, or an `async def`, awaited for one after": "a plain\n"
    "        function, called for one after",
    "Cancelling the task": "Ctrl-C",
    "made by `majula.connect`": "made by `majula.sync.connect`",
    "Every method may be cancelled. Use it from the event loop that connected it.": "Any thread may\n    use it.",
    "A plain function, which must not block the loop, or an async one": "A plain function. It runs in a callback thread",
    "It fetches no more than that.": "It fetches no more than that, and\n                without `processes` no more than "
    "`threads` of the client. Functions and callbacks do not share its threads.",
    ", and an async handler is cancelled. One that goes on, as a thread does, counts": ". Its thread goes\n"
    "                on, and counts",
    "Await the result to know that the follow is in place. The node's errors come then, or from the iteration.": "It returns "
    "when the follow is in place.",
    "iterated on. It may be async.": "iterated on.",
    "a future to await, to pass to `asyncio.wait`, or to cancel": "a future, as those of `concurrent.futures`",
}
"""Phrases of the docstrings that are replaced here."""

_WRAPPERS = {
    "Subscription": "self._in_runs",
    "Consumer": "handler if processes else self._thread.in_handler_thread",
    "Follower": "self._plain",
}
"""What moves a callback to a thread, by the result of its method."""

_DIRECT = "self._publish_directly(topic, payload, retain, headers)"
_NEEDS_LOOP = {"publish": f"ack or not {_DIRECT}", "publish_nowait": f"not {_DIRECT}"}
"""The methods that first try without the event loop, and when they need it."""

_Method = ast.FunctionDef | ast.AsyncFunctionDef

_HEAD = '''\
"""`{name}` of the synchronous client."""

# Written by `make docs` from majula/api/sdk/{module}.py: change that one.

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import AbstractContextManager
from majula.api.sync.consumer import Consumer
from majula.api.sync.election import Duty, on_duty
from majula.api.sync.follower import Follower
from majula.api.sync.iterators import Watch
from majula.api.sdk import {module} as asynchronous
from majula.api.sdk.requests import ASK_S
from majula.api.sdk.store import STORE_TIMEOUT_S
from majula.api.sync.session import Session, Wrapper
from majula.api.sync.subscription import Subscription
'''


def generate(module: str) -> str:
    """The text of one module."""
    tree = ast.parse((SOURCES / f"{module}.py").read_text())
    found = [node for node in tree.body if isinstance(node, ast.ClassDef)][-1]
    # A class without bases is no part of `Client`, but something that the client returns.
    bases = ", ".join(ast.unparse(base) for base in found.bases) or f"Wrapper[asynchronous.{found.name}]"
    lines = [f"class {found.name}({bases}):", _docstring(found)]
    for node in found.body:
        if isinstance(node, _Method) and not node.name.startswith("_") and node.name not in BY_HAND:
            lines += ["", *_method(node)]
    body = "\n".join(lines)
    head = [_HEAD.format(name=found.name, module=module), *_imports(tree), *_definitions(tree, module, body)]
    return formatted("\n".join([*head, body, ""]), TARGETS / f"{module}.py")


def _definitions(tree: ast.Module, module: str, body: str) -> list[str]:
    """Imports of the source's other classes, as far as the methods name them."""
    names = [node.name for node in tree.body if isinstance(node, ast.ClassDef)][:-1]
    used = {node.id for node in ast.walk(ast.parse(body)) if isinstance(node, ast.Name)}
    return [f"from majula.api.sdk.{module} import {name}" for name in names if name in used]


def _imports(tree: ast.Module) -> list[str]:
    """The imports of the source, from `majula.api.sync` where it has the module. Ruff removes unused ones."""
    found: list[str] = []
    for node in tree.body:
        if not isinstance(node, ast.Import | ast.ImportFrom):
            continue
        node.names = [
            alias
            for alias in node.names
            if alias.name not in {"ASK_S", "Consumer", "Duty", "Follower", "Session", "Subscription", "annotations"}
        ]
        if isinstance(node, ast.ImportFrom) and (node.module or "").removeprefix("majula.api.sdk.") in MODULES:
            node.module = str(node.module).replace(".sdk.", ".sync.")
        if node.names:
            found.append(ast.unparse(node))
    return found


def _method(node: _Method) -> list[str]:
    _, *others = node.args.posonlyargs + node.args.args
    returns = ast.unparse(node.returns) if node.returns else "None"
    given = [_argument(one, returns) for one in others]
    given += [f"{one.arg}={_argument(one, returns)}" for one in node.args.kwonlyargs]
    name = f"self._async.{node.name}"
    decorators = [f"    @{ast.unparse(one)}" for one in node.decorator_list]
    if "    @property" in decorators:
        value = name
    elif node.name == "watch":
        returns, value = returns.replace("AsyncIterator", "Watch"), f"Watch({name}({', '.join(given)}), self._thread)"
    elif node.name == "messages":
        returns, value = returns.removeprefix("Async"), "self._private_messages()"
    elif returns.startswith("AsyncIterator"):
        returns, value = returns.removeprefix("Async"), f"self._iterated({name}({', '.join(given)}))"
    elif returns == "AbstractAsyncContextManager[Duty]":
        returns, value = "AbstractContextManager[Duty]", f"on_duty({name}({', '.join(given)}), self._thread)"
    elif isinstance(node, ast.AsyncFunctionDef):
        value = f"self._thread.wait({name}({', '.join(given)}))"
    elif returns == "Call" or returns.startswith("asyncio.Future"):
        returns = "Future[Any]" if returns == "Call" else returns.removeprefix("asyncio.")
        value = f"self._thread.future({', '.join([name, *given])})"
    else:
        value = f"self._thread.call({', '.join([name, *given])})"
    if returns == "Follower":
        value = f"self._thread.wait({value})"
    if returns in {"Consumer", "Follower", "RaftGroup", "Store"}:
        value = f"{returns}({value}, self._thread)"
    if returns == "Subscription":
        value = f"self._subscribed({value})"
    variables = f"[{', '.join(map(ast.unparse, node.type_params))}]" if node.type_params else ""
    head = f"    def {node.name}{variables}({ast.unparse(node.args)}) -> {returns}:"
    if "    @overload" in decorators:
        return [*decorators, f"{head} ..."]
    if node.name in _NEEDS_LOOP:
        body = ["payload = self._encoded(payload)", f"if {_NEEDS_LOOP[node.name]}:", f"    {value}"]
        return [head, _docstring(node), *(f"        {line}" for line in body)]
    return [*decorators, head, _docstring(node), f"        {'' if returns == 'None' else 'return '}{value}"]


def _argument(one: ast.arg, returns: str) -> str:
    kind = ast.unparse(one.annotation) if one.annotation else ""
    if "Callback" in kind or "Callable" in kind:
        wrapper = "self._in_order" if "Error" in kind else _WRAPPERS.get(returns, "self._in_thread")
        return f"{wrapper}({one.arg})"
    return one.arg


def _docstring(node: ast.ClassDef | _Method) -> str:
    literal = node.body[0]
    assert isinstance(literal, ast.Expr), f"{node.name} has no docstring"
    indent = "    " if isinstance(node, ast.ClassDef) else "        "
    text = str(ast.literal_eval(literal.value))
    for there, here in PHRASES.items():
        text = re.sub(r"\s+".join(map(re.escape, there.split())), here, text)
    return f'{indent}"""{text}"""'
