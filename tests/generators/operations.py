"""Writes the code that follows from the declarations of operations; run by `make docs`.

- `api/sdk/operations.py`: a method of the Python client for each operation that names one (`sdk`), unless it is written by hand.
- `api/cli/commands.py`: where the operation of a command is declared, so that the command line reads no other declaration.

Nothing here imports the client, because the client may not be importable before this has run.
"""

from __future__ import annotations

import ast
import re
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from types import NoneType, UnionType
from typing import Any, Literal, Union, get_args, get_origin, get_type_hints

import msgspec

from majula.errors import MajulaError
from majula.operations import PACKAGES, Operation, read_docstring
from majula.wire.headers import Request

CLIENT = ("topics", "rpc", "requests", "private_messages", "proxies", "file_transfers", "client")
"""The modules of `api/sdk` with the client's methods that are written by hand."""

API = Path(__file__).parents[2] / "api"
METHODS = API / "sdk" / "operations.py"
COMMANDS = API / "cli" / "commands.py"
_WIDTH = 128

_HEAD = '''\
"""`Operations`: a method for each operation that needs no form of its own."""

# Written by `make docs` from the declarations in majula/*/operations.py: change those.

from __future__ import annotations

from majula.api.sdk.requests import ASK_S, Requests
'''

_COMMANDS_HEAD = '''\
"""Where the operation of each command is declared: words of the command -> `package:constant`."""

# Written by `make docs` from the declarations in majula/*/operations.py: change those.

'''

_CLASS = '''\
class Operations(Requests):
    """A method for each operation that needs no form of its own. Each raises what `ask` raises."""
'''

_ALWAYS = (
    ("node", "The node of the mesh that answers. By default, this client's node."),
    ("timeout_s", "The seconds to wait for the answer."),
)
"""The parameters that every method has after the fields of the request, with their descriptions."""


def methods() -> str:
    """The text of `api/sdk/operations.py`."""
    by_hand = set(_written_by_hand())
    imports: set[str] = set()
    found: list[str] = []
    for package, constant, operation in _declared():
        if operation.sdk and operation.frame is Request and operation.sdk not in by_hand:
            imports.add(f"from majula.{package} import operations as {package}_operations")
            found.append(method(operation, f"{package}_operations.{constant}", imports))
    return formatted("\n".join([_HEAD, *sorted(imports), "", _CLASS, *found]), METHODS)


def commands() -> str:
    """The text of `api/cli/commands.py`. Where the words have a dash, the operation belongs to an option of another command."""
    found = {one.cli: f"{package}:{constant}" for package, constant, one in _declared() if one.cli and " -" not in one.cli}
    return formatted(f"{_COMMANDS_HEAD}DECLARED = {dict(sorted(found.items()))}", COMMANDS)


def _declared() -> Iterator[tuple[str, str, Operation]]:
    """(package, name of the constant, operation), in the order of the documents."""
    for package in PACKAGES:
        module = import_module(f"majula.{package}.operations")
        names = {id(value): name for name, value in vars(module).items() if isinstance(value, Operation)}
        yield from ((package, names[id(operation)], operation) for operation in module.OPERATIONS)


def _written_by_hand() -> Iterator[str]:
    """The names of the client's methods that are written by hand."""
    for name in ("session", *CLIENT):
        for found in ast.parse((API / "sdk" / f"{name}.py").read_text(encoding="utf-8")).body:
            if isinstance(found, ast.ClassDef):
                yield from (one.name for one in found.body if isinstance(one, ast.FunctionDef | ast.AsyncFunctionDef))


def method(operation: Operation, constant: str, imports: set[str]) -> str:
    """The method for `operation`, which its module names `constant`. Adds the needed imports to `imports`.

    Required fields are positional parameters, as is the first optional one unless it is a flag; the rest are keyword-only.
    """
    hints = get_type_hints(operation.request)
    taken: list[str] = []
    given: list[str] = []
    is_named = False
    for field in msgspec.structs.fields(operation.request):
        kind = hints[field.name]
        if field.default_factory is not msgspec.NODEFAULT:
            raise TypeError(f"{operation.name}: {field.name} has a default that can be changed; take None, or a tuple")
        if not is_named and not field.required and (kind is bool or any("=" in one for one in taken)):
            taken.append("*")
            is_named = True
        is_sequence = get_origin(kind) is tuple
        taken.append(f"{field.name}: {_type(kind, imports)}" + ("" if field.required else f" = {field.default!r}"))
        given.append(f"{field.name}=" + (f"tuple({field.name})" if is_sequence else field.name))
    taken += [] if is_named else ["*"]
    taken += [] if "node" in hints else ['node: str = ""']
    taken.append("timeout_s: float = ASK_S")
    request = f"{constant.partition('.')[0]}.{operation.request.__name__}({', '.join(given)})"
    asked = f"await self.ask({constant}, {request}, node=node, timeout_s=timeout_s)"
    answer = "None" if operation.answer is None else _type(operation.answer, imports)
    lines = [f"    async def {operation.sdk}(self, {', '.join(taken)}) -> {answer}:"]
    lines.append(textwrap.indent(f'"""{_docstring(operation)}\n"""', " " * 8))
    lines += [f"        {asked}"] if operation.answer is None else [f"        found: {answer} = {asked}", "        return found"]
    return "\n".join([*lines, ""])


def _type(kind: Any, imports: set[str]) -> str:
    """The source of a type in a signature. A tuple becomes `Sequence`."""
    origin, inner = get_origin(kind), get_args(kind)
    if kind is Any or kind is NoneType:
        imports.add("from typing import Any")
        return "Any" if kind is Any else "None"
    if origin is Literal:
        imports.add("from typing import Literal")
        return f"Literal[{', '.join(map(repr, inner))}]"
    if origin in (Union, UnionType):
        return " | ".join(_type(one, imports) for one in inner)
    if origin is tuple:
        imports.add("from collections.abc import Sequence")
        return f"Sequence[{_type(inner[0], imports)}]"
    if origin is not None:
        return f"{origin.__name__}[{', '.join(_type(one, imports) for one in inner)}]"
    if kind.__module__ != "builtins":
        imports.add(f"from {kind.__module__} import {kind.__name__}")
    return str(kind.__name__)


def _docstring(operation: Operation) -> str:
    """The summary, the docstring of the request, the first paragraph of the answer's, and the declared errors."""
    opening, notes = read_docstring(operation.request)
    opening = re.sub(r"^A request for the operation .*?`\.( |$)", "", opening)  # the summary says more
    lines = [operation.summary]
    if opening and operation.request.__struct_fields__:
        lines += ["", *textwrap.wrap(opening, _WIDTH - 8)]
    notes = {name: notes[name] for name in operation.request.__struct_fields__ if name in notes}
    names_by_note: dict[str, list[str]] = {}
    for name, note in [*notes.items(), *(one for one in _ALWAYS if one[0] not in notes)]:
        names_by_note.setdefault(note, []).append(name)
    lines += ["", "Args:", *_entries({", ".join(names): note for note, names in names_by_note.items()})]
    returned = read_docstring(operation.answer)[0] if operation.answer is not None else ""
    if returned:
        lines += ["Returns:", *textwrap.wrap(returned, _WIDTH - 12, initial_indent="    ", subsequent_indent="    ")]
    if operation.errors:
        lines += ["Raises:", *_entries({error.__name__: _first_sentence(error) for error in operation.errors})]
    return "\n".join(lines)


def _first_sentence(error: type[MajulaError]) -> str:
    """The first sentence of an error's docstring, in lower case, to follow its name."""
    text = " ".join((error.__doc__ or "").split()).partition(". ")[0].removesuffix(".")
    return f"{text[:1].lower()}{text[1:]}."


def _entries(notes: dict[str, str]) -> list[str]:
    found: list[str] = []
    for name, note in notes.items():
        text = f"{name}: {' '.join(note.split())}"
        found += textwrap.wrap(text, _WIDTH - 8, initial_indent=" " * 4, subsequent_indent=" " * 8)
    return found


def formatted(text: str, path: Path) -> str:
    """`text` as ruff formats the module at `path`, without unused imports."""
    for step in (
        ["check", "--fix-only", "--select", "I,F401,F811", "--config", "lint.isort.combine-as-imports=false"],
        ["format"],
    ):
        command = [sys.executable, "-m", "ruff", *step, "--quiet", "--stdin-filename", str(path), "-"]
        done = subprocess.run(command, input=text, text=True, capture_output=True, check=True)  # fixed commands
        text = done.stdout
    return text
