"""`python dump.py TREE`: the public surface of a tree as JSON. PYTHONPATH leads to that tree, which may be older or newer than
this file.

It reads what the outside sees: the public classes, the commands, the OpenAPI document of a running node, the reference pages.
Where that is not enough, `INSIDE` says what else is read. A later tree that has it elsewhere gets a second place there.
"""

from __future__ import annotations

import dis
import inspect
import json
import re
import sys
import tomllib
import typing
import urllib.request
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import reduce
from importlib import import_module
from operator import getitem
from pathlib import Path
from typing import Any

import click
import msgspec
import pytest

INSIDE: Mapping[str, tuple[str, ...]] = {
    "operations": ("majula.operations:all_operations",),
    "configuration": ("majula.config:NodeConfig",),
    "headers of clients' frames": ("majula.wire.headers",),
    "headers of links' frames": ("majula.wire.mesh",),
    "JSON package": ("majula.wire.package:Package", "majula.api.packages.package:Package"),
    "exit code of an error": ("majula.api.cli.exits:exit_code",),
}
"""What has no public entry: where it may be, `module:name`. The first that exists is taken."""

RENAMED = {"majula.sync.Client()": ("client", "found")}
"""A positional parameter with two released names. A signature can give the position to only one of them."""

PROTOCOLS = {"__aenter__", "__aiter__", "__anext__", "__await__", "__call__", "__enter__", "__iter__", "__len__", "__next__"}

JSON_TYPES = {"number": {"integer", "number"}}
"""What a value may be, where it is more than the type's own name."""
WORDS = {"file": "path", "directory": "path", "choice": "text"}
"""For the commands' types: what differs only in what is checked."""
VALUE_TYPES = {str: "string", int: "integer", bool: "boolean", float: "number", type(None): "null"}


class Field(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One parameter, flag or field.

    types: JSON types, or the commands' words for them, and `=value` for each value of a choice; empty: none is known.
    default: as text; empty: none.
    position: among the positional ones; -1: it is given by name.
    is_answer: a program reads it; else it is given.
    """

    types: frozenset[str] = frozenset()
    default: str = ""
    position: int = -1
    is_required: bool = False
    is_answer: bool = False


class Item(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """says: what has to stay as it is, as text. fields: by name; `a.b` is a field of `a`, `a[]` an element."""

    says: str = ""
    fields: dict[str, Field] = {}


Items = dict[str, Item]
Surface = dict[str, Items]
"""By kind, then by name."""


def dump(tree: Path) -> Surface:
    """The surface of `tree`, from which `majula` is imported."""
    project = tomllib.loads((tree / "pyproject.toml").read_text())["project"]
    operations = inside("operations")()
    reference = tree / "docs/reference"
    return {
        "Python": python_names() | error_names(),
        "types of operations": operation_types(tree),
        "errors": errors(),
        "fixtures": fixtures(project["entry-points"]["pytest11"].values()),
        "commands": dict(commands(project["scripts"])),
        "exit codes": exit_codes(reference),
        "HTTP": http(),
        "operations": {one.name: operation(one) for one in operations},
        "configuration": {"file": Item(fields=flatten(schema_of(inside("configuration"))))},
        "packages": packages(reference / "websocket.md"),
        "frames": frames(),
        "events": {
            name: Item(says=level, fields={field: Field(is_answer=True) for field in re.findall(r"`(\w+)`:", fields)})
            for name, level, _, fields in rows(reference / "events.md", r"[a-z]\w*\.\w+")
        },
        "metrics": {name: Item(says=kind) for name, kind, _ in rows(reference / "metrics.md", r"majula_\w+")},
        "environment": {
            name: Item() for page in reference.glob("*.md") for name in re.findall(r"\bMAJULA_[A-Z]+\b", page.read_text())
        },
    }


def inside(what: str) -> Any:
    """What `INSIDE` calls so."""
    for place in INSIDE[what]:
        module, _, name = place.partition(":")
        try:
            found = import_module(module)
            return getattr(found, name) if name else found
        except ModuleNotFoundError, AttributeError:
            continue
    raise LookupError(f"{what}: not in {' or '.join(INSIDE[what])}; add its new place to INSIDE of {__file__}")


# --- Python


def python_names() -> Items:
    """All of `__all__`, with every constructor and every member that has no leading underscore."""
    majula = import_module("majula")
    found: Items = {}
    for prefix, module in (("majula", majula), ("majula.sync", majula.sync), ("majula.testing", import_module("majula.testing"))):
        for name in module.__all__:
            found |= named(prefix, name, getattr(module, name))
    for name, (earlier, later) in RENAMED.items():
        fields = found[name].fields
        if earlier in fields and later in fields:
            fields[earlier] = fields[later]
    return found


def error_names() -> Items:
    """What can be imported from `majula.errors`. `errors` has the details of the classes."""
    return {
        f"majula.errors.{name}": signature(value) if inspect.isfunction(value) else Item()
        for name, value in vars(import_module("majula.errors")).items()
        if not name.startswith("_") and (name.isupper() or getattr(value, "__module__", "").startswith("majula"))
    }


def operation_types(tree: Path) -> Items:
    """The records and type aliases that can be imported from `majula.*.operations`, wherever they are defined."""
    found: Items = {}
    packages = {file.parent.name for file in tree.glob("majula/*/operations.py")} - {"messages"}  # those are between actors
    for module in sorted(f"majula.{package}.operations" for package in packages):
        for name, value in vars(import_module(module)).items():
            if name.startswith("_") or name == "Operation":  # a declaration is no part of a request or an answer
                continue
            if typing.get_origin(value):
                found[f"{module}.{name}"] = Item()
            elif isinstance(value, type) and value.__module__.startswith("majula") and not issubclass(value, Exception):
                found |= named(module, name, value)
    return found


def named(prefix: str, name: str, value: Any) -> Items:
    """A name of a module, and what belongs to it."""
    whole = f"{prefix}.{name}"
    if not isinstance(value, type):
        return {whole: signature(value) if callable(value) else Item()}
    found = {whole: Item(), f"{whole}()": signature(value)}
    hints = typing.get_type_hints(value)
    for member in sorted(members(value)):
        found[f"{whole}.{member}"] = attribute(getattr(value, member, None), hints.get(member, Any))
    return found


def attribute(value: Any, hint: Any) -> Item:
    """A member of a class. hint: its type, where it is a plain value."""
    if inspect.isroutine(value):
        return signature(value)
    if isinstance(value, property):
        hint = typing.get_type_hints(value.fget).get("return", Any)
    return Item(says="attribute", fields=flatten(schema_of(hint), name="->", is_answer=True))


def members(cls: type) -> set[str]:
    """What instances have, without what comes from other packages; attributes that only the constructor makes, too."""
    found: set[str] = set()
    for base in cls.__mro__:
        if base.__module__.startswith("majula"):
            found |= {name for name in vars(base) if name in PROTOCOLS}
            found |= {name for name in vars(base) if not name.startswith("_")}
            if inspect.isfunction(made := vars(base).get("__init__")):
                stored = {one.argval for one in dis.get_instructions(made) if one.opname == "STORE_ATTR"}
                found |= {name for name in stored if not name.startswith("_")}
    return found


def signature(function: Callable[..., Any]) -> Item:
    """Parameters, and the fields of the record that comes back."""
    found: dict[str, Field] = {}
    for position, one in enumerate(inspect.signature(function).parameters.values()):
        if one.name == "self":
            continue
        match one.kind:
            case one.VAR_POSITIONAL | one.VAR_KEYWORD:
                found["*" * (2 if one.kind is one.VAR_KEYWORD else 1) + one.name] = Field()
            case _:
                found[one.name] = Field(
                    default="" if one.default is one.empty else re.sub(r" at 0x\w+", "", repr(one.default)),
                    position=-1 if one.kind is one.KEYWORD_ONLY else position,
                    is_required=one.default is one.empty,
                )
    if inspect.isroutine(function):
        returned = typing.get_type_hints(function).get("return", Any)
        found |= flatten(schema_of(returned), name="->", is_answer=True)
    return Item(says="async" if inspect.iscoroutinefunction(function) else "", fields=found)


def errors() -> Items:
    root = import_module("majula.errors").MajulaError
    found: Items = {}
    waiting = [root]
    while waiting:
        cls = waiting.pop()
        waiting += cls.__subclasses__()
        fields = {f"is a {base.__name__}": Field() for base in cls.__mro__ if issubclass(base, root)}
        fields |= {f".{name}": Field() for name in members(cls)}
        found[cls.__name__] = Item(says=f"{cls.code} {cls.status}", fields=fields | signature(cls).fields)
    return found


def fixtures(plugins: Iterable[str]) -> Items:
    kind = type(pytest.fixture(lambda: None))
    return {name: Item() for plugin in plugins for name, value in vars(import_module(plugin)).items() if isinstance(value, kind)}


# --- the command line


def commands(scripts: Iterable[str]) -> Iterator[tuple[str, Item]]:
    main = import_module("majula.api.cli.main").main  # whatever function the script begins with
    for script in scripts:
        yield from command(script, main.to_info_dict(click.Context(main, **main.context_settings)))


def command(words: str, told: dict[str, Any]) -> Iterator[tuple[str, Item]]:
    """A command and those below it, from what click tells of it."""
    fields: dict[str, Field] = {}
    for one in told["params"]:
        kind = one["type"]["name"].removesuffix(" range")
        types = {WORDS.get(kind, kind)} | {f"={choice}" for choice in one["type"].get("choices", ())}
        types |= {"flag"} if one.get("is_flag") else set()
        types |= {"several"} if one["multiple"] or one["nargs"] != 1 else set()
        default = "" if one["default"] is None else str(one["default"])
        field = Field(types=frozenset(types), default=default, is_required=one["required"])
        if one["param_type_name"] == "argument":
            fields[f"argument {1 + sum(name.startswith('argument') for name in fields)}"] = field
        else:
            fields |= dict.fromkeys([*one["opts"], *one["secondary_opts"]], field)
        if one["envvar"]:
            fields[f"${one['envvar']}"] = Field()
    yield words, Item(fields=fields)
    for name, inner in told.get("commands", {}).items():
        yield from command(f"{words} {name}", inner)


def exit_codes(reference: Path) -> Items:
    exit_code = inside("exit code of an error")
    errors_by_name = {cls.__name__: cls for cls in import_module("majula.errors").BY_CODE.values()}
    found = {f"command: {name}": Item(says=str(exit_code(cls("example")))) for name, cls in errors_by_name.items()}
    found |= {f"command: {code}": Item() for code, *_ in rows(reference / "cli.md", r"\d+")}
    return found | {f"node: {name}": Item(says=code) for code, name, _ in rows(reference / "exit-codes.md", r"\d+")}


# --- the wire


def http() -> Items:
    """What the OpenAPI document of a running node says; without the paths that are not built."""
    with import_module("majula.testing").SyncNode() as node, urllib.request.urlopen(node.url() + "/majula/openapi.json") as told:
        document = json.load(told)
    found: Items = {}
    for path, methods in document["paths"].items():
        for method, one in methods.items():
            if not one.get("x-not-built"):
                found[f"{method.upper()} {re.sub(r'{.*?}', '{}', path)}"] = Item(fields=exchanged(one, document))
    return found


def exchanged(operation: dict[str, Any], document: dict[str, Any]) -> dict[str, Field]:
    """Parameters and answers of one operation of an OpenAPI document."""
    fields: dict[str, Field] = {}
    for one in operation.get("parameters", ()):
        if one["in"] != "path":  # it has no name on the wire
            found = flatten(one["schema"], document, name=f"{one['in']} {one['name']}")
            fields |= {name: msgspec.structs.replace(field, is_required=one["required"]) for name, field in found.items()}
    body = operation.get("requestBody", {})
    for media_type, content in body.get("content", {}).items():
        kind = media_type.removesuffix("; charset=utf-8")  # every release reads only UTF-8
        fields[kind] = Field()
        fields |= {f"{kind}: {name}": field for name, field in flatten(content["schema"], document).items()}
    for status, answer in operation["responses"].items():
        for kind, content in answer.get("content", {}).items():
            fields[f"{status} {kind}"] = Field()
            found = flatten(content["schema"], document, is_answer=True)
            fields |= {f"{status}: {name}": field for name, field in found.items()}
    return fields


def operation(declared: Any) -> Item:
    fields = flatten(schema_of(declared.request))
    if declared.answer is not None:
        fields |= flatten(schema_of(declared.answer), name="->", is_answer=True)
    return Item(says=f"{declared.scope}:{declared.scope_field}", fields=fields)


def packages(page: Path) -> Items:
    """Methods of the JSON packages with their fields, as the page names them, and the types of those that a client sends."""
    found: Items = {"any": Item(fields=record(inside("JSON package")))}
    for method, said, *_ in rows(page, r"[A-Z_]+"):
        names = {name: Field() for name in re.findall(r"`((?:args\.)?[a-z_]+)`", said)}
        found[method] = Item(fields=names | (found[method].fields if method in found else {}))
    return found


def frames() -> Items:
    """Headers are arrays, in which no name is written: a type is known by its tag, or by what it holds."""
    found: Items = {}
    for module in (inside("headers of clients' frames"), inside("headers of links' frames")):
        for value in vars(module).values():
            if getattr(value, "__module__", "") == module.__name__ and isinstance(value, type(msgspec.Struct)):
                config = value.__struct_config__
                if config.array_like:
                    fields = record(value)
                    held = ", ".join(" or ".join(sorted(field.types)) or "any" for field in fields.values())
                    found[f"array of {held}" if config.tag is None else f"type {config.tag}"] = Item(fields=fields)
    return found


def record(struct: type[msgspec.Struct]) -> dict[str, Field]:
    """The fields of a typed record, those of an array by their places."""
    places = struct.__struct_config__.array_like
    return {
        (str(place) if places else one.encode_name): Field(
            types=types(told := schema_of(one.type), told),
            default="" if one.required else re.sub(r" at 0x\w+", "", repr(one.default)),
            position=place if places else -1,
            is_required=one.required,
        )
        for place, one in enumerate(msgspec.structs.fields(struct))
    }


# --- schemas and pages


def flatten(
    schema: Mapping[str, Any],
    document: Mapping[str, Any] | None = None,
    *,
    name: str = "",
    is_answer: bool = False,
    within: tuple[str, ...] = (),
) -> dict[str, Field]:
    """Every field of a JSON schema, however deep, by its path.

    Args:
        document: that the references of the schema lead into; None: the schema itself.
        within: references that lead here; a type that holds itself is not followed again.
    """
    document = schema if document is None else document
    if (reference := schema.get("$ref", "")) in within:
        return {}
    within = (*within, reference) if reference else within
    schema = resolved(schema, document)
    default = default_of(schema)
    fields: dict[str, Field] = {}
    if name:
        shown = "" if default is None or isinstance(default, dict) else json.dumps(default)  # those of a record have their own
        fields[name] = Field(types=types(schema, document), default="" if is_answer else shown, is_answer=is_answer)
    parts = [(f"{name}.{key}" if name else key, inner) for key, inner in schema.get("properties", {}).items()]
    if "items" in schema:
        parts.append((f"{name}[]", schema["items"]))
    # Without properties of its own an object may have any, whether its schema says so or not.
    if more := schema.get("additionalProperties", schema.get("type") == "object" and "properties" not in schema):
        parts.append((f"{name}{{}}", {} if more is True else more))
    parts += [(name, one) for key in ("anyOf", "oneOf") for one in schema.get(key, ())]
    for path, inner in parts:
        if isinstance(inner, Mapping):
            fields = flatten(inner, document, name=path, is_answer=is_answer, within=within) | fields
    if not is_answer:
        for key in schema.get("required", ()):
            path = f"{name}.{key}" if name else key
            if path in fields:
                fields[path] = msgspec.structs.replace(fields[path], is_required=True)
    return fields


def default_of(schema: Mapping[str, Any]) -> Any:
    """The default of a field. The OpenAPI document has it in the description if generators cannot handle it."""
    described = re.search(r"Default: `([^`]*)`\.$", schema.get("description", ""))
    if "default" not in schema and described:
        return json.loads(described[1])
    return schema.get("default")


def schema_of(kind: Any) -> Mapping[str, Any]:
    """The JSON schema of a type; what has no JSON form is anything."""
    try:
        return msgspec.json.schema(kind, schema_hook=lambda _: {"type": "any"})
    except TypeError:  # an iterator, `Self`
        return {"type": "any"}


def resolved(schema: Mapping[str, Any], document: Any) -> Mapping[str, Any]:
    """The schema itself where it is a reference, with what stands beside that."""
    if "$ref" not in schema:
        return schema
    target = reduce(getitem, schema["$ref"].removeprefix("#/").split("/"), document)
    return {**target, **{key: value for key, value in schema.items() if key != "$ref"}}


def types(schema: Mapping[str, Any], document: Mapping[str, Any]) -> frozenset[str]:
    """What a value may be."""
    schema = resolved(schema, document)
    branches = [*schema.get("anyOf", ()), *schema.get("oneOf", ())]
    if branches and "type" not in schema:  # beside a type, they only restrict its values
        return frozenset().union(*(types(one, document) for one in branches))
    if "enum" in schema or "const" in schema:
        values = schema.get("enum", [schema.get("const")])
        return frozenset({f"={value}" for value in values} | {VALUE_TYPES[type(value)] for value in values})
    told = "bytes" if "contentEncoding" in schema else schema.get("type", "any")
    return frozenset().union(*(JSON_TYPES.get(one, {one}) for one in ([told] if isinstance(told, str) else told)))


def rows(page: Path, first: str) -> Iterator[list[str]]:
    """The lines of a page's tables whose first cell is `first`, a pattern, without the backquotes around it."""
    for line in page.read_text().splitlines():
        cells = [cell.strip() for cell in re.split(r"(?<!\\)\|", line)[1:-1]]
        if cells and re.fullmatch(first, name := cells[0].partition(" ")[0].strip("`")):
            yield [name, *cells[1:]]


if __name__ == "__main__":
    where = Path(sys.argv[1])
    found = dump(where)
    # An editable installation supplies its own module where the tree has none.
    origins = [module.__file__ for name, module in sys.modules.items() if name.partition(".")[0] == "majula"]
    foreign = [origin for origin in origins if origin and not Path(origin).is_relative_to(where)]
    assert not foreign, f"these modules are not from {where}: {foreign}"
    assert all(found.values()), f"nothing found of {', '.join(kind for kind, items in found.items() if not items)}"
    sys.stdout.buffer.write(msgspec.json.encode(found))
