"""Explain why parameters do not fit their struct.

msgspec names the first mistake, and not what would be right. Once it has refused a value, `explain` walks value and type together
and names all mistakes, with the fields of each wrong object and the values of each wrong choice. It repeats no value of the
caller, as that may be a secret.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from difflib import get_close_matches
from functools import cache, lru_cache
from itertools import islice
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, Union, get_args, get_origin

import msgspec
from msgspec.structs import FieldInfo

# The caller chooses the size of a value, so the work and the text are bounded.
_MISTAKES = 16
_UNKNOWN_NAMES = 4
_ITEMS = 64
_NAME_LENGTH = 64
_MAX_ERROR_LENGTH = 160


def convert[S: msgspec.Struct](value: object, struct: type[S], *, strict: bool = True, forbid_unknown: bool = False) -> S:
    """Like `msgspec.convert`, but its ValidationError has the text of `explain`.

    Args:
        forbid_unknown: refuse a field that the struct lacks. A struct within it declares `forbid_unknown_fields` itself.
    """
    if forbid_unknown and isinstance(value, dict) and not value.keys() <= fields_of(struct).keys():
        raise msgspec.ValidationError(explain(value, struct, strict=strict))
    try:
        return msgspec.convert(value, struct, strict=strict)
    except msgspec.ValidationError as error:
        raise msgspec.ValidationError(explain(value, struct, strict=strict) or str(error)) from None


def explain(value: object, struct: type[msgspec.Struct], *, strict: bool = True) -> str:
    """The mistakes of a value that was refused, unknown names among them; empty: each field is valid by itself."""
    return "; ".join(islice(_object_mistakes(value, struct, "", strict), _MISTAKES))


def explain_error(error: Exception, body: bytes, struct: type[msgspec.Struct], *, is_json: bool = False) -> str:
    """The text of a typed decoder's error. For an unknown field, that of `explain` follows, which has the nearest known one."""
    # The text of msgspec stays, because released clients and nodes recognize an older node by it.
    text = str(error)
    if "unknown field" not in text:
        return text
    text = text[:_MAX_ERROR_LENGTH]
    try:
        value = msgspec.json.decode(body) if is_json else msgspec.msgpack.decode(body)
    except ValueError, TypeError, RecursionError, msgspec.DecodeError:  # The typed decoder had not read that far.
        return text
    return f"{text}; {explain(value, struct, strict=False)}"


def unknown_names(given: Collection[object], known: Collection[str]) -> list[str]:
    """The first names that are not known, quoted, each with the known one that it resembles."""
    shown = []
    for name in islice((name for name in given if name not in known), _UNKNOWN_NAMES):
        short = str(name)[:_NAME_LENGTH]
        shown.append(_with_nearest(short, tuple(known)))
    return shown


@lru_cache(maxsize=_MISTAKES)  # A program repeats its mistake in each request of a burst, and the search is slow.
def _with_nearest(name: str, known: tuple[str, ...]) -> str:
    nearest = get_close_matches(name.lower(), known, n=1)
    return f"{name!r} (did you mean {nearest[0]}?)" if nearest else repr(name)


def describe_fields(struct: type[msgspec.Struct]) -> str:
    """The names of the fields: `url (required), node, weight`."""
    return ", ".join(f"{name} (required)" if field.required else name for name, field in fields_of(struct).items()) or "none"


@cache
def fields_of(struct: type[msgspec.Struct]) -> dict[str, FieldInfo]:
    """The fields of a struct, by their names on the wire."""
    return {field.encode_name: field for field in msgspec.structs.fields(struct)}


def _object_mistakes(value: object, struct: type[msgspec.Struct], place: str, strict: bool) -> Iterator[str]:
    if not isinstance(value, dict):
        yield f"{place or 'the request'} must be {_expected(struct)}"
        return
    fields = fields_of(struct)
    prefix = f"{place}." if place else ""
    is_incomplete = False
    unknown = unknown_names(value, fields)
    if unknown:
        lack = f"{place} has no field" if place else "there is no parameter"
        yield f"{lack} {', '.join(unknown)}"
    for name, field in fields.items():
        if name in value:
            yield from _mistakes(value[name], field.type, prefix + name, strict)
        elif field.required:
            is_incomplete = True
            yield f"{prefix}{name} is missing ({_expected(field.type)})"
    if unknown or is_incomplete:
        subject = f"the fields of {place}" if place else "the parameters"
        yield f"{subject} are: {describe_fields(struct)}"


def _mistakes(value: object, annotation: Any, place: str, strict: bool) -> list[str]:
    try:
        msgspec.convert(value, annotation, strict=strict)
    except msgspec.ValidationError as error:
        return list(islice(_inner_mistakes(value, _bare(annotation), place, strict), _MISTAKES)) or [f"{place}: {error}"]
    return []


def _inner_mistakes(value: object, kind: Any, place: str, strict: bool) -> Iterator[str]:
    """The mistakes in a wrong object, list or choice. For other types, the text of msgspec says what is expected."""
    if _is_struct(kind):
        yield from _object_mistakes(value, kind, place, strict)
    elif _is_list(kind) and isinstance(value, list | tuple):
        for index, item in enumerate(value[:_ITEMS]):
            yield from _mistakes(item, get_args(kind)[0], f"{place}[{index}]", strict)
    elif _is_list(kind) or get_origin(kind) is Literal:
        yield f"{place} must be {_expected(kind)}"


def _expected(annotation: Any) -> str:
    kind = _bare(annotation)
    if _is_struct(kind):
        return f"an object with the fields {describe_fields(kind)}"
    if _is_list(kind):
        return f"a list, each item {_expected(get_args(kind)[0])}"
    if get_origin(kind) is Literal:
        return "one of " + ", ".join(map(repr, get_args(kind)))
    words = {str: "text", int: "a whole number", float: "a number", bool: "true or false", dict: "an object"}
    return words.get(get_origin(kind) or kind, "a value")


def _bare(annotation: Any) -> Any:
    """The type without its constraints, and without `| None`."""
    origin = get_origin(annotation)
    members = [member for member in get_args(annotation) if member is not NoneType]
    if origin is Annotated or (origin in (Union, UnionType) and len(members) == 1):
        return _bare(members[0])
    return annotation


def _is_struct(kind: Any) -> bool:
    return isinstance(kind, type) and issubclass(kind, msgspec.Struct) and not kind.__struct_config__.array_like


def _is_list(kind: Any) -> bool:
    return get_origin(kind) is list or get_args(kind)[1:] == (...,)
