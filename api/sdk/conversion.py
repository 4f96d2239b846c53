"""Converts decoded values to the types of the application.

msgspec does the work. Each part of a type that it cannot convert is replaced by a *slot*: a class that stands for a function,
which msgspec calls through its `dec_hook`. Pydantic's types and numpy's are slots, as is a dataclass or struct with one.
"""

from __future__ import annotations

import dataclasses
import inspect
import re
from annotationlib import Format, get_annotations
from collections.abc import Callable, Iterator
from functools import lru_cache
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, TypeVar, Union, get_args, get_origin, get_type_hints

import msgspec

from majula.api.sdk.signatures import Scope
from majula.wire.arrays import array_converter, is_numpy
from majula.wire.models import ModelConverter, Place, Unfit, is_pydantic

_Convert = Callable[[Any], Any]
_STEP = re.compile(r"\[(\d+)\]|\[(\.\.\.)\]|\.([^.\[]+)")


class _Slot(type):
    """The class of slots. msgspec tests the result of `convert` by `isinstance`."""

    convert: _Convert

    def __instancecheck__(cls, instance: object) -> bool:
        return True


class Converter:
    """Checks and converts values of one type.

    Raises:
        TypeError: the type is not supported.
    """

    def __init__(self, annotation: Any) -> None:
        self.unresolved: list[str] = []
        """For each field whose annotation cannot be resolved, why it is not checked."""
        self._records: dict[type, Any] = {}
        self._types: list[Any] = []
        try:
            self._type = self._rewritten(annotation)
            infos = msgspec.inspect.multi_type_info([self._type, *self._types])
        except NameError as error:
            raise TypeError(f"{error} at run time") from None
        except RecursionError:
            raise TypeError("the type contains itself") from None
        custom = {kind for kind in _custom_classes(infos, set()) if kind is not object}
        self.unknown = [kind for kind in custom if not isinstance(kind, _Slot) and not _is_foreign(kind)]
        """Classes in the type that no payload is an instance of."""
        self.is_native = self._type is annotation and len(custom) == len(self.unknown)
        """Whether msgspec needs no help with the type, so it can convert while it decodes."""
        self._hook = None if self.is_native else _hook

    def convert(self, value: Any) -> Any:
        """Convert a value to the type.

        Raises:
            Unfit: the value does not fit.
        """
        try:
            return msgspec.convert(value, self._type, strict=False, dec_hook=self._hook)
        except msgspec.ValidationError as error:
            raise _unfit(error) from None
        except RecursionError:
            raise Unfit("The value is nested too deeply") from None

    def _rewritten(self, annotation: Any) -> Any:
        """The type for msgspec; the same object if nothing in it needs a slot."""
        meant = _without_alias(annotation)
        origin = get_origin(meant)
        arguments = get_args(meant)
        if is_numpy(origin or meant):
            return _slot(array_converter(meant))
        if _is_for_pydantic(meant):
            return _slot(ModelConverter(meant, _hook))
        if _is_record(meant):
            return self._record(meant) if _needs_slot(meant, set()) else annotation
        if origin is Literal or not any(_needs_slot(one, set()) for one in arguments):
            return annotation
        if origin is Annotated:
            return Annotated[self._rewritten(arguments[0]), *arguments[1:]]
        rewritten = tuple(map(self._rewritten, arguments))
        if origin not in (Union, UnionType):
            return origin[rewritten]
        members = [one for one in rewritten if one is not NoneType]
        self._types += members
        one = members[0] if len(members) == 1 else _slot(lambda value: _first_that_fits(members, value))
        return one | None if NoneType in rewritten else one

    def _record(self, record: Any) -> Any:
        """A slot that reads a struct with the same fields, and makes the record from that."""
        if record in self._records:
            return self._records[record]
        slot = self._records[record] = _slot(lambda value: value)  # a field may lead back here
        options: dict[str, Any] = {}
        if issubclass(record, msgspec.Struct):
            config = record.__struct_config__
            options = {name: getattr(config, name) for name in ("array_like", "tag", "tag_field", "forbid_unknown_fields")}
            options["rename"] = dict(zip(record.__struct_fields__, record.__struct_encode_fields__, strict=True))
        # A dataclass may have fields without a parameter.
        parameters = None if options else inspect.signature(record, annotation_format=Format.FORWARDREF).parameters
        optional = _optional_fields(record)
        fields: list[Any] = []
        for name, hint in _field_types(record).items():
            if isinstance(hint, TypeError):
                self.unresolved.append(f"{record.__name__}.{name}: {hint}")
            if parameters is None or name in parameters:
                kind = Any if isinstance(hint, TypeError) else self._rewritten(hint)
                fields.append((name, kind, msgspec.UNSET) if name in optional else (name, kind))
        twin = msgspec.defstruct(record.__name__, fields, kw_only=True, **options)
        self._types.append(twin)

        def convert(value: Any) -> Any:
            if isinstance(value, record):
                return value
            given = msgspec.structs.asdict(_converted(value, twin))
            return record(**{name: one for name, one in given.items() if one is not msgspec.UNSET})

        slot.convert = convert
        return slot


def converter_of(annotation: Any) -> Converter:
    """A `Converter` from a cache, because making one costs as much as a hundred calls.

    Raises:
        TypeError: the type is not supported, or one of its fields cannot be resolved.
    """
    try:
        hash(annotation)
    except TypeError:
        return _cached.__wrapped__(annotation, "")
    return _cached(annotation, "" if isinstance(annotation, type) else repr(annotation))


@lru_cache(maxsize=1_024)
def _cached(annotation: Any, _spelling: str) -> Converter:  # unions are equal in any order, but do not convert alike
    converter = Converter(annotation)
    if converter.unresolved:
        raise TypeError(converter.unresolved[0])
    return converter


def field_keys(annotation: Any) -> frozenset[str]:
    """The keys of the map that a dataclass, struct, model or TypedDict travels as; of a union, those of all members."""
    annotation = _without_alias(annotation)
    origin = get_origin(annotation)
    arguments = get_args(annotation)
    if origin is Annotated:
        return field_keys(arguments[0])
    if isinstance(annotation, TypeVar):
        return frozenset().union(*map(field_keys, (annotation.__bound__, *annotation.__constraints__)))
    if origin in (Union, UnionType):
        return frozenset().union(*map(field_keys, arguments))
    kind = origin or annotation
    if not isinstance(kind, type):
        return frozenset()
    if issubclass(kind, msgspec.Struct):
        return frozenset(filter(None, (*kind.__struct_encode_fields__, kind.__struct_config__.tag_field)))
    if fields := getattr(kind, "__pydantic_fields__", None) or getattr(kind, "model_fields", None):
        if getattr(kind, "__pydantic_root_model__", False):
            return field_keys(fields["root"].annotation)
        fields = fields | getattr(kind, "model_computed_fields", {})
        return frozenset(fields).union(*map(_aliases, fields.values()))
    if dataclasses.is_dataclass(kind):
        return frozenset(field.name for field in dataclasses.fields(kind))
    if hasattr(kind, "__attrs_attrs__"):
        return frozenset(field.name for field in kind.__attrs_attrs__)
    if hasattr(kind, "__required_keys__"):  # a TypedDict
        return frozenset(get_annotations(kind, format=Format.FORWARDREF)).union(*map(_aliases, _constraints(kind)))
    return frozenset()


def _aliases(field: Any) -> Iterator[str]:
    """The other keys of a `Field` of Pydantic. Of an `AliasPath`, that is the first step."""
    for name in ("alias", "validation_alias", "serialization_alias"):
        alias: Any = getattr(field, name, None)
        for choice in getattr(alias, "choices", [alias]):
            if choice is not None:
                yield choice if isinstance(choice, str) else choice.path[0]


def _slot(convert: _Convert) -> Any:
    return _Slot("slot", (), {"convert": staticmethod(convert)})


def _hook(kind: Any, value: Any) -> Any:
    """msgspec's `dec_hook`. It also gets models and arrays from classes that are not rewritten, such as a TypedDict."""
    if isinstance(kind, _Slot):
        return kind.convert(value)
    if kind is bytes or _is_foreign(get_origin(kind) or kind) or _is_record(kind):
        return converter_of(kind).convert(value)
    return value


def _converted(value: Any, kind: Any) -> Any:
    try:
        return msgspec.convert(value, kind, strict=False, dec_hook=_hook)
    except msgspec.ValidationError as error:
        raise _unfit(error) from None


def _first_that_fits(kinds: list[Any], value: Any) -> Any:
    failures: list[Unfit] = []
    for kind in sorted(kinds, key=lambda kind: kind is not type(value)):
        try:
            return _converted(value, kind)
        except Unfit as unfit:
            failures.append(unfit)
    raise Unfit("; or: ".join(map(str, failures)))


def _unfit(error: msgspec.ValidationError) -> Unfit:
    """Translate an error of msgspec into `Unfit`. msgspec names the place only in its text."""
    cause = error.__cause__
    text = str(error)
    if isinstance(cause, Unfit):
        return cause.within(_place(text.removeprefix(str(cause))))
    reason, found, path = text.rpartition(" - at `$")
    return Unfit(reason, _place(path)) if found else Unfit(text)


def _place(path: str) -> Place:
    steps: list[int | str] = []
    for index, any_key, name in _STEP.findall(path.removesuffix("`")):
        if index:
            steps.append(int(index))
        else:
            steps.append(any_key or name)
    return tuple(steps)


# --- what is in a type


def _without_alias(annotation: Any) -> Any:
    """What a `NewType`, or an alias of the statement `type`, stands for."""
    alias = get_origin(annotation) or annotation
    if type(alias).__name__ == "TypeAliasType":
        return _without_alias(alias.__value__[get_args(annotation)] if get_args(annotation) else alias.__value__)
    return _without_alias(annotation.__supertype__) if hasattr(annotation, "__supertype__") else annotation


def _parts(annotation: Any, aliases: tuple[Any, ...] = ()) -> Iterator[Any]:
    """The classes and metadata that an annotation names, without the fields of these classes. An alias may contain itself."""
    if annotation in aliases:
        return
    meant = _without_alias(annotation)
    yield get_origin(meant) or meant
    if get_origin(meant) is Literal:  # its arguments are values
        return
    if meant is not annotation:
        aliases = (*aliases, annotation)
    for argument in get_args(meant):
        yield from _parts(argument, aliases)


def _is_foreign(part: Any) -> bool:
    return is_numpy(part) or is_pydantic(part)


def _is_record(part: Any) -> bool:
    return isinstance(part, type) and (dataclasses.is_dataclass(part) or issubclass(part, msgspec.Struct))


def _is_for_pydantic(annotation: Any) -> bool:
    """Whether Pydantic converts this type.

    It also gets the containers around its types, because it reports all their errors; but not what it would overlook.
    """
    kind = get_origin(annotation) or annotation
    if is_pydantic(kind) or (not _is_record(annotation) and _constraints(kind)):
        return True
    if get_origin(annotation) is Annotated and any(map(is_pydantic, get_args(annotation)[1:])):
        return True
    parts = list(_parts(annotation))
    others = [part for part in parts if not is_pydantic(part)]
    return len(others) < len(parts) and not any(is_numpy(one) or _is_record(one) or type(one) is msgspec.Meta for one in others)


def _constraints(kind: Any) -> list[Any]:
    """Pydantic's metadata in the fields of a TypedDict, NamedTuple or dataclass, which msgspec would ignore."""
    has_fields = isinstance(kind, type) and (issubclass(kind, dict | tuple) or dataclasses.is_dataclass(kind))
    if not has_fields or not _is_resolvable(kind):
        return []
    parts = [part for hint in get_type_hints(kind, include_extras=True).values() for part in _parts(hint)]
    return [part for part in parts if is_pydantic(part) and not isinstance(part, type)]


def _needs_slot(annotation: Any, seen: set[type]) -> bool:
    for part in _parts(annotation):
        if _is_foreign(part) or _constraints(part):
            return True
        if _is_record(part) and part not in seen:
            seen.add(part)
            if not _is_resolvable(part) or any(_needs_slot(hint, seen) for hint in _field_types(part).values()):
                return True
    return False


def _is_resolvable(record: type) -> bool:
    """Whether msgspec can resolve the annotations, which it does all at once, and without local names."""
    try:
        get_type_hints(record)
    except NameError, AttributeError, TypeError:
        return False
    return True


def _field_types(record: Any) -> dict[str, Any]:
    """The type of each field, or the TypeError that says why it cannot be resolved."""
    names = record.__struct_fields__ if issubclass(record, msgspec.Struct) else [one.name for one in dataclasses.fields(record)]
    found: dict[str, Any] = dict.fromkeys(names, Any)
    for owner in reversed(record.__mro__):
        scope = Scope(owner)
        for name, annotation in get_annotations(owner, format=Format.FORWARDREF).items():
            if name in found:
                try:
                    found[name] = scope.resolve(annotation)
                except TypeError as error:
                    found[name] = error
    return found


def _optional_fields(record: Any) -> set[str]:
    if not issubclass(record, msgspec.Struct):
        missing = dataclasses.MISSING
        return {
            one.name for one in dataclasses.fields(record) if one.default is not missing or one.default_factory is not missing
        }
    last = zip(reversed(record.__struct_fields__), reversed(record.__struct_defaults__), strict=False)
    return {name for name, default in last if default is not msgspec.NODEFAULT}


def _custom_classes(info: Any, seen: set[int]) -> Iterator[type]:
    """The classes that msgspec leaves to the `dec_hook`, in a result of `msgspec.inspect`."""
    if isinstance(info, msgspec.inspect.CustomType):
        yield info.cls
    elif isinstance(info, tuple):
        for one in info:
            yield from _custom_classes(one, seen)
    elif isinstance(info, msgspec.inspect.Type | msgspec.inspect.Field) and id(info) not in seen:
        seen.add(id(info))
        yield from _custom_classes(msgspec.structs.astuple(info), seen)
