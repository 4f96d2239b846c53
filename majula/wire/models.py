"""Pydantic's models (version 2) in payloads. Pydantic is never imported here: a program that has a model has loaded it.

A model travels as the map of its JSON form, so that any receiver reads it. Bytes, arrays, NaN and the keys of maps stay what
they are, and a secret travels as its value. Neither of Pydantic's two modes writes or reads exactly that. Its Python mode reads
all models, and writes those that may have such values. The model's core schema makes up the difference; see also `serializers`.
"""

from __future__ import annotations

import copy
import dataclasses
import inspect
import marshal
import operator
import re
import sys
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import date, datetime
from decimal import Decimal
from enum import Enum
from fractions import Fraction
from functools import cache, cached_property, lru_cache, partial
from itertools import chain, count, repeat
from types import SimpleNamespace
from typing import Any

import msgspec

from majula.wire.arrays import is_numpy, plain_array
from majula.wire.scalars import exact_scalar
from majula.wire.serializers import SCALARS, Schema, fits_json, serializer_of

Place = tuple[str | int, ...]
"""Keys and indexes that lead to a part of a value."""

_Restore = Callable[[Any, Place], Any]
"""Returns a received value, which stands at a place, as Pydantic's Python mode expects it."""

_MANY_ITEMS = 8
_MAX_ERRORS = 32
_TEXT_CHARACTERS = 256

_BYTES = (bytes, bytearray, memoryview)
_CELLS = SCALARS | {date, datetime, Decimal}
_COLLECTIONS = {"list": list, "tuple": tuple, "set": set, "frozenset": frozenset}
_WITH_FIELDS = ("model-fields", "typed-dict", "dataclass-args")
_WITHOUT_WIRE_FORM = frozenset(
    {"uuid", "decimal", "date", "time", "datetime", "timedelta", "enum", "complex", "url", "multi-host-url"}
    | {"lax-or-strict", "json-or-python"}
)
"""Schemas that accept only an instance if they are strict, which no payload has."""


class Unfit(ValueError):
    """A value does not fit its type.

    Args:
        errors: Pydantic's, each with `type`, `loc` and `msg`; None: another check has failed.
    """

    def __init__(self, reason: str, place: Place = (), errors: list[dict[str, Any]] | None = None) -> None:
        path = "".join(f"[{step}]" if isinstance(step, int) or step == "..." else f".{step}" for step in place)
        super().__init__(f"{reason} - at `${path}`" if place else reason)
        self.reason = reason
        self.place = place
        self.errors = errors

    def within(self, place: Place) -> Unfit:
        """This error, seen from a value that has the unfit one at `place`."""
        errors = self.errors and [error | {"loc": [*place, *error["loc"]]} for error in self.errors]
        return Unfit(self.reason, (*place, *self.place), errors)


# --- sending


def plain(value: Any) -> Any:
    """msgspec's `enc_hook`: a value of Pydantic, numpy or the standard library, or a scalar's subclass, in msgspec's types.

    Raises:
        TypeError, ValueError: it has no such form.
    """
    if hasattr(type(value), "__pydantic_root_model__"):
        return _dumper_of(value.__class__)(value)
    if is_numpy(type(value)):
        return plain_array(value)
    if type(value).__name__ == "SerializationIterator":  # Pydantic's dump of an `Iterable`
        return list(value)
    # These do not depend on Pydantic, so that an import elsewhere in the program cannot decide whether they are sent.
    if hasattr(type(value), "__fspath__"):
        return value.__fspath__()
    if isinstance(value, Fraction) or type(value).__module__ == "ipaddress":
        return str(value)
    if isinstance(value, complex):
        return str(value).strip("()")
    if isinstance(value, deque):
        return list(value)
    if isinstance(value, re.Pattern):
        return value.pattern
    if "pydantic_core" in sys.modules and not isinstance(value, type | Iterator):
        if hasattr(type(value), "get_secret_value"):  # its JSON form is asterisks
            return encodable(value.get_secret_value())
        if hasattr(type(value), "unicode_string"):  # URLs
            return str(value)
        if not isinstance(value, str | int | float | bytes):
            with suppress(ValueError):  # the other types that Pydantic knows
                return sys.modules["pydantic_core"].to_jsonable_python(value)
    return exact_scalar(value)


def encodable(value: Any) -> Any:
    """The value for an encoder with the hook `plain`. msgspec asks no hook about a dataclass, so Pydantic's are dumped before.

    So is a list of models that is the whole value or stands directly in its map, because the hook would get them one by one.

    Raises:
        TypeError, ValueError, RecursionError: it cannot be sent.
    """
    if "pydantic" not in sys.modules:
        return value
    if "pydantic.dataclasses" in sys.modules:
        return _dump_models(value)
    if type(value) is not dict:
        return _dump_models(value) if _is_list_of_models(value) else value
    for part in value.values():
        if type(part) is list and _is_list_of_models(part):
            return {key: _dump_models(one) if _is_list_of_models(one) else one for key, one in value.items()}
    return value


def _is_list_of_models(value: Any) -> bool:
    """Whether this is a long list of models of one class."""
    if type(value) is not list or len(value) < _MANY_ITEMS:
        return False
    return hasattr(type(value[0]), "__pydantic_fields__") and len(set(map(type, value))) == 1


def _dump_models(value: Any) -> Any:
    """The value with a dump in place of each model; the same object if it has none."""
    return value if type(value) in SCALARS else _dumper_of(value.__class__)(value)


@lru_cache(maxsize=1_024)
def _dumper_of(kind: Any) -> Callable[[Any], Any]:
    """`_dump_models` for the instances of one class."""
    if hasattr(kind, "__pydantic_fields__"):
        return _model_dumper(kind).dump
    if issubclass(kind, dict):
        return _dump_in_map
    if issubclass(kind, list | tuple | set | frozenset | deque):
        return _dump_in_items
    if issubclass(kind, msgspec.Struct):
        return partial(_dump_in_fields, kind.__struct_fields__, msgspec.structs.force_setattr)
    if fields := dataclasses.fields(kind) if dataclasses.is_dataclass(kind) else getattr(kind, "__attrs_attrs__", ()):
        return partial(_dump_in_fields, tuple(field.name for field in fields), object.__setattr__)
    if issubclass(kind, Iterator) and not hasattr(kind, "read"):  # the error about a file names its class
        return lambda items: (_dump_models(item) for item in items)
    return lambda value: value


def _dump_in_items(items: Any) -> Any:
    if SCALARS.issuperset(map(type, items)):
        return items
    if len(items) >= _MANY_ITEMS:
        if _is_list_of_models(items):
            return _model_dumper(items[0].__class__).dump_list(items)
        if _are_flat_maps(items):
            return items
        with suppress(ValueError):
            marshal.dumps(items, 2)  # it takes only built-in types, and checks rows several times faster than the loop below
            return items
    dumped = [_dump_models(item) for item in items]
    return items if all(map(operator.is_, items, dumped, strict=False)) else dumped


def _are_flat_maps(items: Any) -> bool:
    """Whether the items are like the rows of a table, which have no place for a model."""
    if not {dict}.issuperset(map(type, items)):
        return False
    cells = chain.from_iterable(map(dict.values, items))
    return _CELLS.issuperset(map(type, cells))


def _dump_in_map(items: dict[Any, Any]) -> Any:
    changed = {}
    for key, value in items.items():
        if type(value) not in SCALARS and (dumped := _dump_models(value)) is not value:
            changed[key] = dumped
    return {**items, **changed} if changed else items


def _dump_in_fields(names: tuple[str, ...], assign: Callable[[Any, str, Any], None], record: Any) -> Any:
    result = record
    for name in names:
        value = getattr(record, name, None)
        if type(value) not in SCALARS and (dumped := _dump_models(value)) is not value:
            if result is record:
                result = copy.copy(record)
            assign(result, name, dumped)
    return result


class _ModelDumper:
    """Dumps the models of one class."""

    def __init__(self, kind: Any) -> None:
        pydantic = sys.modules["pydantic"]
        adapter = pydantic.TypeAdapter(kind)
        self._kind = kind
        self._serializer = adapter.serializer
        self._schema: Schema = dict(adapter.core_schema)
        self._list_schema: Schema = {"type": "list", "items_schema": self._schema}
        self._options = _dump_options(self._schema)
        self._json_options = {"mode": "json", "warnings": "error", **self._options}
        self._has_own_dump = issubclass(kind, pydantic.BaseModel) and kind.model_dump is not pydantic.BaseModel.model_dump
        self._fits_json = fits_json(self._schema)

    def dump(self, model: Any) -> Any:
        if self._has_own_dump:
            return self._dump_by_method(model)
        if self._fits_json:
            try:
                return self._serializer.to_python(model, **self._json_options)
            except ValueError:
                pass  # a validator or an assignment may have put a secret or an array into a field of another type
        return _builtins(self._changed_serializer.to_python(model, **self._options))

    def dump_list(self, models: list[Any]) -> Any:
        """Dump all by one call of Pydantic if possible. A call costs several times as much as a small model."""
        if not self._has_own_dump:
            if not self._fits_json:
                return _builtins(self._changed_list_serializer.to_python(models, **self._options))
            with suppress(ValueError):  # as in `dump`
                return self._list_serializer.to_python(models, **self._json_options)
        return [self.dump(model) for model in models]

    def _dump_by_method(self, model: Any) -> Any:
        """Dump a model by its own `model_dump`, which may leave fields out. It runs on a copy that has the changed serializer."""
        dump = self._changed_serializer.to_python
        twin = copy.copy(model)
        vars(twin)["__pydantic_serializer__"] = SimpleNamespace(to_python=lambda _, **given: dump(model, **given))
        return _builtins(twin.model_dump(**self._options))

    @cached_property
    def _list_serializer(self) -> Any:
        configs = (schema.get("config") for schema in _schemas(self._schema) if schema.get("cls") is self._kind)
        return sys.modules["pydantic_core"].SchemaSerializer(self._list_schema, next(configs, None))

    @cached_property
    def _changed_serializer(self) -> Any:
        return serializer_of(self._schema, _dump_models)

    @cached_property
    def _changed_list_serializer(self) -> Any:
        return serializer_of(self._list_schema, _dump_models)


@lru_cache(maxsize=1_024)
def _model_dumper(kind: Any) -> _ModelDumper:
    return _ModelDumper(kind)


def _dump_options(model: Schema) -> dict[str, bool]:
    """How a class is dumped so that it accepts its own dump."""
    by_alias = True
    round_trip = False  # leaves out computed fields, and keeps `Json` fields text
    for schema in _schemas(model):
        takes_extra = schema.get("config", {}).get("extra_fields_behavior", "ignore") != "ignore"
        if schema["type"] == "json" or (takes_extra and any(inner.get("computed_fields") for inner in _schemas(schema))):
            round_trip = True
        for name, field in _fields(schema):
            by_alias &= field.get("serialization_alias", name) in _keys(name, field)
    return {"by_alias": by_alias, "round_trip": round_trip}


def _builtins(value: Any) -> Any:
    return msgspec.to_builtins(value, builtin_types=_BYTES, enc_hook=plain)


# --- receiving


def is_pydantic(part: object) -> bool:
    """Whether only Pydantic understands this class, or this metadata of `Annotated`."""
    if isinstance(part, type):
        return hasattr(part, "__get_pydantic_core_schema__") or hasattr(part, "__pydantic_fields__")
    module = type(part).__module__.partition(".")[0]
    return module in ("pydantic", "annotated_types") or hasattr(type(part), "__get_pydantic_core_schema__")


class ModelConverter:
    """Validates received values by Pydantic.

    Args:
        annotation: any that Pydantic supports.
        convert_other: converts a value to a class that Pydantic only tests by `isinstance`, such as an array or a struct.
    Raises:
        TypeError: Pydantic does not support the annotation, or is not loaded.
    """

    def __init__(self, annotation: Any, convert_other: Callable[[type, Any], Any]) -> None:
        pydantic = sys.modules.get("pydantic")
        if pydantic is None:
            raise TypeError("it needs pydantic, which the program has not imported")
        try:
            # In a tuple, because an adapter refuses a configuration for a class that may have its own.
            adapter = pydantic.TypeAdapter(tuple[annotation], config={"arbitrary_types_allowed": True})
            self._schema: Schema = dict(adapter.core_schema)
        except (pydantic.PydanticUserError, NameError) as error:
            raise TypeError(str(error).partition("\n")[0]) from None
        self._core = sys.modules["pydantic_core"]
        self._validate = adapter.validate_python
        self._options = {"by_name": True} if "by_name" in inspect.signature(self._validate).parameters else {}  # since 2.11
        self._convert_other = convert_other
        schemas = list(_schemas(self._schema))
        self._definitions = {schema["ref"]: schema for schema in schemas if "ref" in schema}
        self._validators: dict[int, Any] = {}  # by the id of a part of the schema
        self._restorers: dict[tuple[int, bool], _Restore] = {}  # by that id, and whether the part is strict
        self._restore = self._restorer(self._schema, False) if any(map(_changes_form, schemas)) else _unchanged

    def __call__(self, value: Any) -> Any:
        """Validate a value, and return it as the type.

        Raises:
            Unfit: with the list of errors, which has no values of the input.
        """
        wrapped = self._restore((value,), ())
        try:
            return self._validate(wrapped, **self._options)[0]
        except self._core.ValidationError as error:
            raise _unfit(error, ()) from None

    def _restorer(self, schema: Schema | None, is_strict: bool) -> _Restore:
        """The function that restores the parts of a value that have changed their form for the wire. It visits no others."""
        if schema is None:
            return _unchanged
        is_strict = _is_strict(schema, is_strict)
        key = (id(schema), is_strict)
        if key not in self._restorers:
            restore = self._parts_restorer(schema, is_strict)
            if is_strict and (schema["type"] == "dataclass" or schema["type"] in _WITHOUT_WIRE_FORM):
                restore = partial(self._strict_instance, schema, restore)
            self._restorers[key] = restore
        return self._restorers[key]

    def _parts_restorer(self, schema: Schema, is_strict: bool) -> _Restore:
        kind = schema["type"]
        if kind == "is-instance":
            return partial(self._other, schema["cls"])
        if kind == "bytes":
            return lambda value, place: self._other(bytes, value, place) if isinstance(value, str) else value
        if kind == "literal" and (members := [one for one in schema["expected"] if isinstance(one, Enum)]):
            return lambda value, _: next((member for member in members if member.value == value), value)
        if kind in _COLLECTIONS:
            return self._items_restorer(schema, is_strict)
        if kind == "dict":
            return self._map_restorer(schema, is_strict)
        if kind in _WITH_FIELDS:
            return self._fields_restorer(schema, is_strict)
        if kind in ("union", "tagged-union"):
            return self._choice_restorer(schema, is_strict)
        if kind == "definition-ref":  # followed at its first use, because it may lead back here, or through hundreds of classes
            follow = cache(partial(self._restorer, self._inner(schema), is_strict))
            return lambda value, place: follow()(value, place)  # noqa: PLW0108  # the lambda delays `follow`
        restore = self._restorer(self._inner(schema), is_strict)
        if kind == "nullable" and restore is not _unchanged:
            return lambda value, place: None if value is None else restore(value, place)
        return restore

    def _items_restorer(self, schema: Schema, is_strict: bool) -> _Restore:
        schemas = schema.get("items_schema") or None
        restorers = [self._restorer(one, is_strict) for one in (schemas if isinstance(schemas, list) else [schemas])]
        changes_items = any(restorer is not _unchanged for restorer in restorers)

        def restore(items: Any, place: Place) -> Any:
            if not isinstance(items, list | tuple):
                return items
            if changes_items:
                for_each = chain(restorers, repeat(restorers[-1]))
                items = [restorer(item, (*place, at)) for at, item, restorer in zip(count(), items, for_each)]
            try:
                return _COLLECTIONS[schema["type"]](items) if is_strict else items
            except TypeError:  # an item of a set cannot be hashed
                return items

        return restore if changes_items or is_strict else _unchanged

    def _map_restorer(self, schema: Schema, is_strict: bool) -> _Restore:
        keys = self._innermost(schema.get("keys_schema") or {"type": "any"})
        restore_value = self._restorer(schema.get("values_schema"), is_strict)

        def restore(items: Any, place: Place) -> Any:
            if not isinstance(items, dict):
                return items
            return {self._key(keys, key): restore_value(value, (*place, key)) for key, value in items.items()}

        return _unchanged if keys["type"] in ("str", "any") and restore_value is _unchanged else restore

    def _fields_restorer(self, schema: Schema, is_strict: bool) -> _Restore:
        restorers = {key: self._restorer(field, is_strict) for name, field in _fields(schema) for key in _keys(name, field)}
        changing = [(key, restorer) for key, restorer in restorers.items() if restorer is not _unchanged]

        def restore(fields: Any, place: Place) -> Any:
            if not isinstance(fields, dict):
                return fields
            restored = fields.copy()
            for key, restorer in changing:
                if key in fields:
                    restored[key] = restorer(fields[key], (*place, key))
            return restored

        return restore if changing else _unchanged

    def _choice_restorer(self, schema: Schema, is_strict: bool) -> _Restore:
        choices = schema["choices"].values() if isinstance(schema["choices"], dict) else schema["choices"]
        choices = [choice[0] if isinstance(choice, tuple) else choice for choice in choices]
        restorers = {id(choice): self._restorer(choice, is_strict) for choice in choices}

        def restore(value: Any, place: Place) -> Any:
            failure = None
            for choice in sorted(choices, key=lambda choice: -self._likeness(choice, value)):
                try:
                    return restorers[id(choice)](value, place)
                except Unfit as unfit:
                    failure = failure or unfit
                    if self._likeness(choice, value) > 0:
                        break
            raise failure or Unfit("Expected nothing", place[1:])

        return _unchanged if all(restorer is _unchanged for restorer in restorers.values()) else restore

    def _strict_instance(self, schema: Schema, restore_parts: _Restore, value: Any, place: Place) -> Any:
        """Make the instance that a strict schema demands."""
        restored = restore_parts(value, place)
        if schema["type"] == "dataclass":
            return self._strict_dataclass(schema, restored, place) if isinstance(value, dict) else restored
        if type(value) in (int, float, bool) and schema["type"] not in ("decimal", "enum"):
            return restored
        try:
            return self._validator(schema).validate_python(restored, strict=False)
        except ValueError:  # the validation reports it
            return restored

    def _likeness(self, schema: Schema, value: Any) -> int:
        """How likely a member of a union is the one of a value. It runs none of the program's validators."""
        schema = self._innermost(schema)
        if schema["type"] not in _WITH_FIELDS or not isinstance(value, dict):
            fits = schema["type"] == type(value).__name__ or (schema["type"] in _COLLECTIONS and isinstance(value, list))
            return 1 if fits else 0 if schema["type"] in ("is-instance", "bytes", *_WITHOUT_WIRE_FORM) else -1
        known = 0
        for name, field in _fields(schema):
            given = [value[key] for key in _keys(name, field) if key in value]
            if not given and field["schema"]["type"] != "default" and field.get("required", True):
                return -1
            expected = self._innermost(field).get("expected")
            if given and expected and given[0] not in _builtins(expected):
                return -1
            if given:
                known += 1
        return known

    def _inner(self, schema: Schema) -> Schema | None:
        """The schema that gets the same value."""
        if schema["type"] == "definition-ref":
            return self._definitions.get(schema["schema_ref"])
        if schema["type"] == "json" or _encodes_itself(schema):
            return None
        if schema["type"] in ("lax-or-strict", "json-or-python"):  # the Python forms of these test for the finished instance
            return schema.get("lax_schema") or schema.get("json_schema")
        inner: Schema | None = schema.get("schema")
        if inner is not None and schema["type"] == "function-before" and inner["type"] == "bytes":
            return None  # the program's validator reads the text
        return inner

    def _innermost(self, schema: Schema) -> Schema:
        while (inner := self._inner(schema)) is not None:
            schema = inner
        return schema

    def _other(self, kind: Any, value: Any, place: Place) -> Any:
        if kind is not bytes and not is_numpy(kind) and not (isinstance(kind, type) and issubclass(kind, msgspec.Struct)):
            return value
        try:
            return self._convert_other(kind, value)
        except Unfit as unfit:
            errors = unfit.errors or [{"type": "value_error", "loc": list(unfit.place), "msg": unfit.reason}]
            raise Unfit(unfit.reason, unfit.place, errors).within(_place(place)) from None

    def _key(self, schema: Schema, key: Any) -> Any:
        """Restore the type of a map's key, because JSON makes text of every key."""
        if schema["type"] == "enum":
            return next((one for one in schema["members"] if key in (one.value, str(one.value))), key)
        if schema["type"] in ("int", "float", "uuid", "date", "datetime", "decimal") and isinstance(key, str):
            with suppress(ValueError):  # otherwise the validation reports it
                return self._validator(schema).validate_python(key, strict=False)
        return key

    def _strict_dataclass(self, schema: Schema, fields: dict[str, Any], place: Place) -> Any:
        """Make a strict dataclass of a map. Its schema takes only an instance, but the schema of its arguments takes a map."""
        try:
            self._validator(self._innermost(schema), schema.get("config")).validate_python(fields, **self._options)
            return self._validator(schema, schema.get("config")).validate_python(fields, strict=False, **self._options)
        except self._core.ValidationError as error:
            raise _unfit(error, place) from None

    def _validator(self, schema: Schema, config: object = None) -> Any:
        if id(schema) not in self._validators:
            own = {key: part for key, part in schema.items() if key != "ref"}
            whole = self._schema | {"schema": own} if self._schema["type"] == "definitions" else own
            self._validators[id(schema)] = self._core.SchemaValidator(whole, config)
        return self._validators[id(schema)]


def _unchanged(value: Any, _place: Place) -> Any:
    return value


def _unfit(error: Any, place: Place) -> Unfit:
    found = error.errors(include_url=False, include_input=False)
    errors = [_error(one, place) for one in found[:_MAX_ERRORS]]
    more = f" (the first of {len(found)} errors)" if len(found) > 1 else ""
    return Unfit(errors[0]["msg"] + more, tuple(errors[0]["loc"]), errors)


def _error(error: dict[str, Any], place: Place) -> dict[str, Any]:
    message = error["msg"]
    if error["type"] == "union_tag_invalid":  # these two quote the input
        message = f"{error['ctx']['discriminator']} should be one of {error['ctx']['expected_tags']}"
    elif error["type"] == "uuid_parsing":
        message = message.partition(",")[0]
    return {"type": error["type"], "loc": list(_place((*place, *error["loc"]))), "msg": message[:_TEXT_CHARACTERS]}


def _place(steps: tuple[Any, ...]) -> Place:
    """The place of an error, without the step into the tuple around the value."""
    return tuple(step if isinstance(step, int) else str(step)[:_TEXT_CHARACTERS] for step in steps[1:])


# --- core schemas


def _schemas(part: Any) -> Iterator[Schema]:
    """All schemas for validation in a part of a core schema."""
    if isinstance(part, dict):
        is_schema = isinstance(part.get("type"), str)
        if is_schema:
            yield part
        for key, inner in part.items():
            if not is_schema or key not in ("metadata", "serialization", "default", "python_schema", "strict_schema"):
                yield from _schemas(inner)
    elif isinstance(part, list | tuple):
        for inner in part:
            yield from _schemas(inner)


def _fields(schema: Schema) -> list[tuple[str, Schema]]:
    if schema["type"] == "dataclass-args":
        return [(field["name"], field) for field in schema["fields"]]
    return list(schema["fields"].items()) if schema["type"] in _WITH_FIELDS else []


def _keys(name: str, field: Schema) -> list[str]:
    """The keys under which a field is accepted."""
    alias = field.get("validation_alias", name)
    paths = [[alias]] if isinstance(alias, str) else alias if isinstance(alias[0], list) else [alias]
    return [*(path[0] for path in paths if len(path) == 1), name]


def _changes_form(schema: Schema) -> bool:
    """Whether Pydantic's Python mode may not take a value of this schema as it comes from the wire."""
    has_members = any(isinstance(one, Enum) for one in schema.get("expected", ()))
    has_other_keys = schema.get("keys_schema", {}).get("type") in ("enum", "definition-ref")
    return schema["type"] in ("bytes", "is-instance") or has_members or has_other_keys or _is_strict(schema, False)


def _is_strict(schema: Schema, inherited: bool) -> bool:
    return bool(schema.get("strict", schema["config"].get("strict") if "config" in schema else inherited))


def _encodes_itself(schema: Schema) -> bool:
    function = schema.get("function")
    return isinstance(function, dict) and hasattr(getattr(function["function"], "__self__", None), "encoder")
