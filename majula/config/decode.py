"""Decode the tree of a file to the structs of `schema`, and report all problems instead of the first one.

One walk over the types, as `msgspec.inspect` describes them. Each problem has its place, an unknown key also the nearest valid
one. `Places` keeps the place of each value for later checks.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from difflib import get_close_matches
from functools import cache
from typing import Any

from msgspec import Struct, inspect

from majula.config.budgets import fitted_to_memory
from majula.config.document import Located, Mark, Problems, number_in, quote
from majula.config.plain import plain_values
from majula.config.schema.node import NodeConfig
from majula.config.values import READERS

Path = tuple[str | int, ...]
"""Path of a value: keys of the file and list positions, ``("majula_servers", 0, "port")``."""


_type_info: Callable[[type], inspect.Type] = cache(inspect.type_info)  # of the few schemas; it takes longer than a whole file


class Places:
    """The place of each value in the file."""

    def __init__(self) -> None:
        self._marks: dict[Path, Mark] = {}

    def note(self, path: Path, mark: Mark) -> None:
        self._marks[path] = mark

    def mark(self, *path: str | int) -> Mark:
        """The place of the value or, if the file does not have it, of the nearest value around it."""
        for end in range(len(path), -1, -1):
            found = self._marks.get(path[:end])
            if found is not None:
                return found
        return Mark(1, 1)

    def is_given(self, *path: str | int) -> bool:
        """Whether the file has the value; else the default applies."""
        return path in self._marks


Check = Callable[[Any, Path, Places, Problems], None]
"""Reports problems of a single struct. Called with its path as soon as it is decoded."""


Locate = Callable[[str], str]
"""The absolute path that a path of the file means. Raises ValueError with the text of the problem."""

_PATHS = ("optional_path", "path", "unix_listener")  # readers of paths, see `values`


def decode_node(
    tree: Located, problems: Problems, places: Places, checks: Mapping[type, Check], locate: Locate
) -> NodeConfig | None:
    """The configuration in the tree, with absolute paths and this machine's budgets. Do not use it if a problem was reported.

    To find as many problems as possible in one run, an invalid value counts as its default, and a list with an invalid entry as
    empty. None: a required key is missing or invalid.
    """
    _inherit_limits(tree)
    config = decode(NodeConfig, tree, problems, places, checks, locate=locate)
    return None if config is None else fitted_to_memory(config, places.is_given)


def decode[S: Struct](
    kind: type[S], tree: Located, problems: Problems, places: Places, checks: Mapping[type, Check], *, locate: Locate = str
) -> S | None:
    """The tree as the struct `kind` of a schema; else as `decode_node`."""
    found = _Walk(problems, places, checks, locate).convert(_type_info(kind), tree, ())
    return found if isinstance(found, kind) else None


class _Wrong:
    """Replaces an invalid value whose problem is reported."""


_WRONG = _Wrong()


def _inherit_limits(tree: Located) -> None:
    """Copy missing keys of each gateway's `limits` from the node's `limits`. Done on the tree, so that places stay correct."""
    if not isinstance(tree.value, dict) or "limits" not in tree.value:
        return
    servers = tree.value.get("majula_servers")
    if servers is None or not isinstance(servers.value, list):
        return
    for entry in servers.value:
        if isinstance(entry.value, dict):
            entry.value["limits"] = _overlay(tree.value["limits"], entry.value.get("limits"))


def _overlay(below: Located, above: Located | None) -> Located:
    if above is None or not isinstance(above.value, dict) or not isinstance(below.value, dict):
        return below if above is None else above
    merged = dict(below.value)
    for key, value in above.value.items():
        merged[key] = _overlay(merged[key], value) if key in merged else value
    return Located(merged, above.mark, {**below.keys, **above.keys})


class _Walk:
    """One walk over the schema and the tree together."""

    def __init__(self, problems: Problems, places: Places, checks: Mapping[type, Check], locate: Locate) -> None:
        self._problems = problems
        self._places = places
        self._checks = checks
        self._locate = locate

    def convert(self, kind: inspect.Type, found: Located, path: Path) -> Any:
        """The value of type `kind`, or `_WRONG` with its problem reported."""
        self._places.note(path, found.mark)
        if found.is_broken:
            return _WRONG
        extra: dict[str, Any] = {}
        if isinstance(kind, inspect.Metadata):
            extra = kind.extra or {}
            kind = kind.type
        if isinstance(kind, inspect.UnionType):
            kind = _choose(kind, found)
        if isinstance(kind, inspect.AnyType):
            return plain_values(found)
        if found.value is None:
            label = f"'{path[-1]}'" if path and isinstance(path[-1], str) else "this entry" if path else "the file"
            self._problems.add(found.mark, f"{label} has no value: add one{' or remove the line' if path else ''}")
            return _WRONG
        if isinstance(kind, inspect.StructType):
            return self._struct(kind, found, path)
        if isinstance(kind, inspect.VarTupleType):
            return self._list(kind, found, path)
        if isinstance(kind, inspect.DictType):
            return self._dict(kind, found, path)
        given = found.as_text if found.as_text and isinstance(kind, inspect.StrType) else found.value
        try:
            value = _scalar(kind, given, extra.get("kind"))
            return self._locate(str(value)) if extra.get("kind") in _PATHS and value not in ("", "off") else value
        except ValueError as error:
            self._problems.add(found.mark, str(error))
            return _WRONG

    def _list(self, kind: inspect.VarTupleType, found: Located, path: Path) -> Any:
        if not isinstance(found.value, list):
            self._problems.add(found.mark, f"expected a list, got {_said(found.value, path)}: begin each entry with '- '")
            return _WRONG
        items = [self.convert(kind.item_type, item, (*path, at)) for at, item in enumerate(found.value)]
        return _WRONG if any(item is _WRONG for item in items) else tuple(items)

    def _dict(self, kind: inspect.DictType, found: Located, path: Path) -> Any:
        """A mapping with keys that the operator chooses."""
        if not isinstance(found.value, dict):
            self._problems.add(found.mark, f"expected a mapping, got {_said(found.value)}")
            return _WRONG
        values: dict[str, Any] = {}
        for key, value in found.value.items():
            name = self.convert(kind.key_type, Located(key, found.keys[key]), (*path, key))
            converted = self.convert(kind.value_type, value, (*path, key))
            if name is not _WRONG and converted is not _WRONG:
                values[name] = converted
        return values if len(values) == len(found.value) else _WRONG

    def _struct(self, kind: inspect.StructType, found: Located, path: Path) -> Any:
        fields = {field.encode_name: field for field in kind.fields}
        if not isinstance(found.value, dict):
            keys = ", ".join(list(fields)[:4])
            self._problems.add(found.mark, f"expected a mapping with keys such as {keys}, got {_said(found.value, path)}")
            return _WRONG
        values: dict[str, Any] = {}
        for key, value in found.value.items():
            field = fields.get(key)
            if field is None:
                self._problems.add(found.keys.get(key, value.mark), f"unknown key {quote(key)}{_nearest(key, list(fields))}")
                continue
            converted = self.convert(field.type, value, (*path, key))
            if converted is not _WRONG or field.required:
                values[field.name] = converted
        for field in kind.fields:
            if field.required and field.name not in values:
                self._problems.add(found.mark, f"'{field.encode_name}' is missing{' here' if path else ''}")
                values[field.name] = _WRONG
        if any(value is _WRONG for value in values.values()):
            return _WRONG
        built = kind.cls(**values)
        if kind.cls in self._checks:
            self._checks[kind.cls](built, path, self._places, self._problems)
        return built


def _choose(union: inspect.UnionType, found: Located) -> inspect.Type:
    """The member of the union for this value: the struct if it is a mapping, else the scalar."""
    wants_struct = isinstance(found.value, dict)
    members = [member for member in union.types if not isinstance(member, inspect.NoneType)]
    return next((member for member in members if isinstance(member, inspect.StructType) == wants_struct), members[0])


_OTHER_NAMES = {"host": "bind", "address": "bind", "listen": "bind", "ssl": "tls"}  # what other servers call these keys


def _nearest(key: str, keys: list[str]) -> str:
    if (meant := _OTHER_NAMES.get(key)) in keys:
        return f" (did you mean '{meant}'?)"
    found = get_close_matches(key[:64].lower().replace("-", "_"), keys, n=1, cutoff=0.55)
    return f" (did you mean '{found[0]}'?)" if found else f": the keys here are {', '.join(keys)}"


def _scalar(kind: inspect.Type, value: object, reader: str | None) -> object:
    """The scalar as its type. Raises ValueError with the text of the problem."""
    if isinstance(value, dict | list):
        raise ValueError(f"expected one value, got {_said(value)}")
    if isinstance(value, str) and isinstance(kind, inspect.IntType | inspect.FloatType):
        value = number_in(value)
    if reader is not None:
        value = READERS[reader](value)
    if isinstance(kind, inspect.LiteralType):
        if value not in kind.values or isinstance(value, bool):
            choices = [str(choice) for choice in kind.values]
            by_lower = {choice.lower(): choice for choice in choices}
            near = get_close_matches(str(value)[:64].lower(), by_lower, n=1, cutoff=0.55)
            meant = f" (did you mean '{by_lower[near[0]]}'?)" if near else ""
            raise ValueError(f"expected {_alternatives(choices)}, got {quote(value)}{meant}")
        return value
    if isinstance(kind, inspect.BoolType):
        if not isinstance(value, bool):
            raise ValueError(f"expected true or false, got {quote(value)}")
        return value
    if isinstance(kind, inspect.IntType):
        if not isinstance(value, int) or isinstance(value, bool):
            raise ValueError(f"expected a whole number, got {quote(value)}")
        return _in_range(value, kind)
    if isinstance(kind, inspect.FloatType):
        if not isinstance(value, int | float) or isinstance(value, bool):
            raise ValueError(f"expected a number, got {quote(value)}")
        return _in_range(float(value), kind)
    assert isinstance(kind, inspect.StrType), kind  # the schema uses no other type
    if not isinstance(value, str):
        raise ValueError(f"expected text, got {quote(value)}: put it in quotes")
    if not value and reader is None:
        raise ValueError("expected text that is not empty")
    return value


def _in_range(value: int | float, kind: inspect.IntType | inspect.FloatType) -> int | float:
    assert kind.ge is not None and kind.le is not None, kind  # every number of the schema has both bounds
    if not kind.ge <= value <= kind.le:
        raise ValueError(f"{value} is out of range: {kind.ge} to {kind.le}")
    return value


def _alternatives(choices: list[str]) -> str:
    return choices[0] if len(choices) == 1 else f"{', '.join(choices[:-1])} or {choices[-1]}"


def _said(value: object, path: Path = ()) -> str:
    if isinstance(value, dict):
        return "a mapping"
    if isinstance(value, list):
        return "a list"
    return "one value" if path[:1] == ("tokens",) else quote(value)  # it may be a secret, also that of a misspelled `token`
