"""Pydantic's models (version 2) in payloads. Pydantic is never imported here: a program that has a model has loaded it.

A model travels as the map of its JSON form, so that any receiver reads it. Bytes, arrays and NaN stay what they are, and a secret
travels as its value. Neither of Pydantic's two modes writes or reads exactly that. So both directions use its Python mode, and
make up the difference by the model's core schema.
"""

from __future__ import annotations

import inspect
import sys
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from enum import Enum
from functools import lru_cache
from typing import Any

import msgspec

from majula.wire.arrays import is_numpy, plain_array

Place = tuple[str | int, ...]
"""Keys and indexes that lead to a part of a value."""

_Schema = dict[str, Any]

_MAX_ERRORS = 32
_TEXT_CHARACTERS = 256

_BYTES = (bytes, bytearray, memoryview)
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
        """The same, seen from a value that has the unfit one at `place`."""
        errors = self.errors and [error | {"loc": [*place, *error["loc"]]} for error in self.errors]
        return Unfit(self.reason, (*place, *self.place), errors)


# --- sending


def plain(value: Any) -> Any:
    """msgspec's `enc_hook`: a value of Pydantic or numpy in types that msgspec encodes.

    Raises:
        TypeError, ValueError: it has no such form.
    """
    if is_numpy(type(value)):
        return plain_array(value)
    if "pydantic_core" in sys.modules and not isinstance(value, type | Iterator):
        if hasattr(type(value), "__pydantic_root_model__"):
            return _plain_model(value)
        if hasattr(type(value), "get_secret_value"):  # its JSON form is asterisks
            return value.get_secret_value()
        if hasattr(type(value), "unicode_string") or type(value).__module__ == "ipaddress":  # URLs and addresses
            return str(value)
        if isinstance(value, deque):
            return list(value)
        with suppress(ValueError):  # paths, and the other types that Pydantic knows
            return sys.modules["pydantic_core"].to_jsonable_python(value)
    raise TypeError(f"Encoding objects of type {type(value).__name__} is unsupported")


class _Dump(msgspec.Struct, frozen=True):
    """How a class is dumped so that it accepts its own dump.

    text_fields: those that encode their bytes themselves, as `Base64Bytes` does.
    """

    by_alias: bool
    round_trip: bool
    text_fields: frozenset[str]


@lru_cache(maxsize=1_024)
def _dump_of(model: Any) -> _Dump:
    by_alias = True
    round_trip = False  # leaves out computed fields, and keeps `Json` fields text
    text_fields: set[str] = set()
    for schema in _schemas(dict(model.__pydantic_core_schema__)):
        takes_extra = schema.get("config", {}).get("extra_fields_behavior", "ignore") != "ignore"
        if schema["type"] == "json" or (takes_extra and any(inner.get("computed_fields") for inner in _schemas(schema))):
            round_trip = True
        for name, field in _fields(schema):
            written = field.get("serialization_alias", name)
            by_alias &= written in _keys(name, field)
            if any(map(_encodes_itself, _schemas(field))):
                text_fields |= {name, written}
    return _Dump(by_alias, round_trip, frozenset(text_fields))


def _plain_model(model: Any) -> Any:
    how = _dump_of(model.__class__)
    dumped = model.model_dump(by_alias=how.by_alias, round_trip=how.round_trip)
    if how.text_fields:
        dumped = _with_text(dumped, how.text_fields, is_text="root" in how.text_fields)
    try:
        return _builtins(dumped)
    except TypeError as error:
        try:
            as_json = model.model_dump(mode="json", by_alias=how.by_alias, round_trip=how.round_trip)
        except ValueError:
            raise error from None
        return _completed(dumped, as_json)


def _builtins(value: Any) -> Any:
    return msgspec.to_builtins(value, builtin_types=_BYTES, enc_hook=plain)


def _with_text(dumped: Any, text_fields: frozenset[str], *, is_text: bool) -> Any:
    if isinstance(dumped, dict):
        return {key: _with_text(one, text_fields, is_text=is_text or key in text_fields) for key, one in dumped.items()}
    if isinstance(dumped, list | tuple):
        return [_with_text(one, text_fields, is_text=is_text) for one in dumped]
    return dumped.decode() if is_text and isinstance(dumped, bytes) else dumped


def _completed(dumped: Any, as_json: Any) -> Any:
    """The dump, with the JSON form of the parts whose serializer works only for JSON."""
    if isinstance(dumped, dict) and isinstance(as_json, dict) and len(dumped) == len(as_json):
        return dict(zip(as_json, map(_completed, dumped.values(), as_json.values()), strict=True))
    if isinstance(dumped, list | tuple) and isinstance(as_json, list) and len(dumped) == len(as_json):
        return list(map(_completed, dumped, as_json))
    try:
        return _builtins(dumped)
    except TypeError:
        return as_json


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
            self._schema: _Schema = dict(adapter.core_schema)
        except (pydantic.PydanticUserError, NameError) as error:
            raise TypeError(str(error).partition("\n")[0]) from None
        self._core = sys.modules["pydantic_core"]
        self._validate = adapter.validate_python
        self._options = {"by_name": True} if "by_name" in inspect.signature(self._validate).parameters else {}  # since 2.11
        self._convert_other = convert_other
        schemas = list(_schemas(self._schema))
        self._definitions = {schema["ref"]: schema for schema in schemas if "ref" in schema}
        self._needs_restoring = any(map(_changes_form, schemas))
        self._validators: dict[int, Any] = {}  # by the id of a part of the schema

    def __call__(self, value: Any) -> Any:
        """Raises:
        Unfit: with the list of errors, which has no values of the input.
        """
        wrapped = self._restored(self._schema, [value], (), False) if self._needs_restoring else (value,)
        try:
            return self._validate(wrapped, **self._options)[0]
        except self._core.ValidationError as error:
            raise _unfit(error, ()) from None

    def _restored(self, schema: _Schema, value: Any, place: Place, is_strict: bool) -> Any:
        """The value with the parts that have changed their form for the wire, as Pydantic's Python mode expects them."""
        is_strict = _is_strict(schema, is_strict)
        restored = self._restored_parts(schema, value, place, is_strict)
        if is_strict and schema["type"] == "dataclass" and isinstance(value, dict):
            return self._strict_dataclass(schema, restored, place)
        is_number = type(value) in (int, float, bool) and schema["type"] not in ("decimal", "enum")
        if is_strict and schema["type"] in _WITHOUT_WIRE_FORM and not is_number:
            with suppress(ValueError):  # otherwise the validation reports it
                return self._validator(schema).validate_python(restored, strict=False)
        return restored

    def _restored_parts(self, schema: _Schema, value: Any, place: Place, is_strict: bool) -> Any:
        kind = schema["type"]
        if kind == "is-instance" or (kind == "bytes" and isinstance(value, str)):
            return self._other(schema.get("cls", bytes), value, place)
        if kind == "literal":
            return next((one for one in schema["expected"] if isinstance(one, Enum) and one.value == value), value)
        if kind in _COLLECTIONS and isinstance(value, list | tuple):
            return self._restored_items(schema, value, place, is_strict)
        if kind == "dict" and isinstance(value, dict):
            keys, values = schema.get("keys_schema"), schema.get("values_schema", {"type": "any"})
            return {self._key(keys, key): self._restored(values, one, (*place, key), is_strict) for key, one in value.items()}
        if kind in _WITH_FIELDS and isinstance(value, dict):
            fields = {key: field for name, field in _fields(schema) for key in _keys(name, field)}
            return value | {
                key: self._restored(fields[key], value[key], (*place, key), is_strict) for key in fields.keys() & value
            }
        if kind in ("union", "tagged-union"):
            return self._restored_choice(schema, value, place, is_strict)
        inner = self._inner(schema)
        if inner is None or (kind == "nullable" and value is None):
            return value
        return self._restored(inner, value, place, is_strict)

    def _restored_items(self, schema: _Schema, items: Any, place: Place, is_strict: bool) -> Any:
        schemas = schema.get("items_schema") or {"type": "any"}
        schemas = schemas if isinstance(schemas, list) else [schemas]
        last = len(schemas) - 1
        restored = [self._restored(schemas[min(at, last)], one, (*place, at), is_strict) for at, one in enumerate(items)]
        try:
            return _COLLECTIONS[schema["type"]](restored) if is_strict else restored
        except TypeError:  # an item of a set cannot be hashed
            return restored

    def _restored_choice(self, schema: _Schema, value: Any, place: Place, is_strict: bool) -> Any:
        choices = schema["choices"].values() if isinstance(schema["choices"], dict) else schema["choices"]
        choices = [choice[0] if isinstance(choice, tuple) else choice for choice in choices]
        failure = None
        for choice in sorted(choices, key=lambda choice: -self._likeness(choice, value)):
            try:
                return self._restored(choice, value, place, is_strict)
            except Unfit as unfit:
                failure = failure or unfit
                if self._likeness(choice, value) > 0:
                    break
        raise failure or Unfit("Expected nothing", place[1:])

    def _likeness(self, schema: _Schema, value: Any) -> int:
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
            known += bool(given)
        return known

    def _inner(self, schema: _Schema) -> _Schema | None:
        """The schema that gets the same value."""
        if schema["type"] == "definition-ref":
            return self._definitions.get(schema["schema_ref"])
        if schema["type"] == "json" or _encodes_itself(schema):
            return None
        if schema["type"] in ("lax-or-strict", "json-or-python"):  # the Python forms of these test for the finished instance
            return schema.get("lax_schema") or schema.get("json_schema")
        inner: _Schema | None = schema.get("schema")
        if inner is not None and schema["type"] == "function-before" and inner["type"] == "bytes":
            return None  # the program's validator reads the text
        return inner

    def _innermost(self, schema: _Schema) -> _Schema:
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

    def _key(self, schema: _Schema | None, key: Any) -> Any:
        """JSON makes text of every key."""
        schema = self._innermost(schema or {"type": "any"})
        if schema["type"] == "enum":
            return next((one for one in schema["members"] if key in (one.value, str(one.value))), key)
        if schema["type"] in ("int", "float", "uuid", "date", "datetime", "decimal") and isinstance(key, str):
            with suppress(ValueError):  # otherwise the validation reports it
                return self._validator(schema).validate_python(key, strict=False)
        return key

    def _strict_dataclass(self, schema: _Schema, fields: dict[str, Any], place: Place) -> Any:
        """Its schema takes only an instance, but the schema of its arguments takes a map."""
        try:
            self._validator(self._innermost(schema), schema.get("config")).validate_python(fields, **self._options)
            return self._validator(schema, schema.get("config")).validate_python(fields, strict=False, **self._options)
        except self._core.ValidationError as error:
            raise _unfit(error, place) from None

    def _validator(self, schema: _Schema, config: object = None) -> Any:
        if id(schema) not in self._validators:
            own = {key: part for key, part in schema.items() if key != "ref"}
            whole = self._schema | {"schema": own} if self._schema["type"] == "definitions" else own
            self._validators[id(schema)] = self._core.SchemaValidator(whole, config)
        return self._validators[id(schema)]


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
    """Without the step into the tuple around the value."""
    return tuple(step if isinstance(step, int) else str(step)[:_TEXT_CHARACTERS] for step in steps[1:])


# --- core schemas


def _schemas(part: Any) -> Iterator[_Schema]:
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


def _fields(schema: _Schema) -> list[tuple[str, _Schema]]:
    if schema["type"] == "dataclass-args":
        return [(field["name"], field) for field in schema["fields"]]
    return list(schema["fields"].items()) if schema["type"] in _WITH_FIELDS else []


def _keys(name: str, field: _Schema) -> list[str]:
    """The keys under which a field is accepted."""
    alias = field.get("validation_alias", name)
    paths = [[alias]] if isinstance(alias, str) else alias if isinstance(alias[0], list) else [alias]
    return [*(path[0] for path in paths if len(path) == 1), name]


def _changes_form(schema: _Schema) -> bool:
    """Whether Pydantic's Python mode may not take a value of this schema as it comes from the wire."""
    has_members = any(isinstance(one, Enum) for one in schema.get("expected", ()))
    has_other_keys = schema.get("keys_schema", {}).get("type") in ("enum", "definition-ref")
    return schema["type"] in ("bytes", "is-instance") or has_members or has_other_keys or _is_strict(schema, False)


def _is_strict(schema: _Schema, inherited: bool) -> bool:
    return bool(schema.get("strict", schema["config"].get("strict") if "config" in schema else inherited))


def _encodes_itself(schema: _Schema) -> bool:
    function = schema.get("function")
    return isinstance(function, dict) and hasattr(getattr(function["function"], "__self__", None), "encoder")
