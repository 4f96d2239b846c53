"""Changes the core schema of a Pydantic model, so that Python mode runs the model's serializers as JSON mode does.

JSON mode itself serves only the models that `fits_json`. It makes text of bytes and keys, hides secrets and refuses arrays, and
it has no option against that.
"""

from __future__ import annotations

import inspect
import sys
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import cache
from typing import Annotated, Any

from majula.wire.arrays import is_numpy

Schema = dict[str, Any]

SCALARS = frozenset({str, int, float, bool, bytes, type(None)})

_ANY: Schema = {"type": "any"}
_PARTS = frozenset({"schema", "fields", "computed_fields", "choices", "steps", "definitions", "serialization"}) | {
    f"{part}_schema" for part in ("items", "keys", "values", "extras", "return", "lax", "strict", "json", "python")
}
"""Keys of a schema under which other schemas stand."""
_UNTYPED = frozenset({"any", "is-instance", "function-plain", "call"})
"""Schemas whose values Pydantic serializes by their classes."""
_TIMES = frozenset({"datetime", "date", "time", "timedelta"})
_FIT_JSON = (
    _TIMES
    | {"none", "bool", "int", "float", "str", "decimal", "uuid", "enum", "literal", "list", "tuple", "set", "frozenset", "dict"}
    | {"model", "model-fields", "model-field", "computed-field", "dataclass", "dataclass-args", "dataclass-field"}
    | {"default", "nullable", "union", "tagged-union", "definitions", "definition-ref", "function-before", "function-after"}
)
_IN_EACH_MODE = {"json": "always", "json-unless-none": "unless-none"}


def fits_json(schema: Schema) -> bool:
    """Whether JSON mode loses nothing of any value of this schema."""
    if schema["type"] not in _FIT_JSON and "return_schema" not in schema:
        return False
    config = schema.get("config", {})
    if config.get("extra_fields_behavior") == "allow" or config.get("polymorphic_serialization"):
        return False
    if schema["type"] == "dict" and schema.get("keys_schema", _ANY)["type"] != "str":
        return False
    constants = schema.get("members") or schema.get("expected", ())
    if not all(isinstance(getattr(constant, "value", constant), str | int | None) for constant in constants):
        return False
    return all(fits_json(part) for key in _PARTS & schema.keys() for part in _outermost(schema[key]))


def serializer_of(schema: Schema, dump_models: Callable[[Any], Any]) -> Any:
    """A `SchemaSerializer` for Python mode.

    Args:
        dump_models: replaces the models in a value for which the schema has no type.
    Raises:
        TypeError: this version of Pydantic would skip serializers.
    """
    build = sys.modules["pydantic_core"].SchemaSerializer
    if not _uses_changed_schemas(build):
        version = sys.modules["pydantic"].VERSION
        raise TypeError(f"Pydantic {version} would skip the model's serializers for JSON; update Majula, or use Pydantic 2.14")
    return _built(build, schema, dump_models)


@cache
def _uses_changed_schemas(build: Any) -> bool:
    """Try it with a model, because `_built` relies on behaviour that Pydantic does not promise."""
    pydantic = sys.modules["pydantic"]
    mask = pydantic.PlainSerializer(lambda _: "masked", when_used="json")
    probe = pydantic.create_model("Probe", text=(Annotated[str, mask], "open"))
    serializer = _built(build, probe.__pydantic_core_schema__, lambda value: value)
    return bool(serializer.to_python(probe()) == {"text": "masked"})


def _built(build: Any, schema: Schema, dump_models: Callable[[Any], Any]) -> Any:
    # Pydantic would take the finished serializer of each class, and ignore its changed schema. The option exists since 2.13.
    options = {"_use_prebuilt": False} if "_use_prebuilt" in inspect.signature(build).parameters else {}
    return build(_Rewriter(dump_models).rewritten(schema, {}), **options)


class _JsonInfo:
    """The `info` of a serializer, which reports JSON mode."""

    mode = "json"

    def __init__(self, info: Any) -> None:
        self._info = info

    def mode_is_json(self) -> bool:
        return True

    def __getattr__(self, name: str) -> Any:
        return getattr(self._info, name)


class _Rewriter:
    def __init__(self, dump_models: Callable[[Any], Any]) -> None:
        self._dump_models = dump_models
        self._untyped = _wrapped(_ANY, self._serialize_untyped)

    def rewritten(self, part: Any, config: Schema) -> Any:
        """A copy of a schema, or of a list or map of schemas. config: the configuration of the model around it."""
        if isinstance(part, list | tuple):
            return type(part)(self.rewritten(one, config) for one in part)
        if not isinstance(part, dict):
            return part
        if not isinstance(part.get("type"), str):
            return {key: self.rewritten(one, config) for key, one in part.items()}
        config = part.get("config", config)
        schema = {
            key: self.rewritten(one, config) if key in _PARTS else one
            for key, one in part.items()
            if key not in ("ref", "serialization")
        }
        if "serialization" in part:
            schema = self._with_serializer(schema, part["serialization"], config)
        else:
            schema = self._by_type(schema, config)
        if part["type"] in ("model", "dataclass") and config.get("polymorphic_serialization"):
            schema = self._with_subclasses(schema, part["cls"])
        return schema | {"ref": part["ref"]} if "ref" in part else schema

    def _by_type(self, schema: Schema, config: Schema) -> Schema:
        kind = schema["type"]
        if kind in _UNTYPED:
            return self._untyped
        if kind in ("list", "dict"):
            items = "items_schema" if kind == "list" else "values_schema"
            if schema.get(items, self._untyped) is self._untyped:  # one call for all items
                return _wrapped(schema | {items: _ANY}, self._serialize_items)
        if kind in ("model", "dataclass"):  # before 2.13, only this place keeps Pydantic from taking the finished serializer
            return _ANY | {"serialization": schema}
        if kind == "json-or-python":
            return schema | {"python_schema": schema["json_schema"]}
        if kind in ("model-fields", "typed-dict") and config.get("extra_fields_behavior") == "allow":
            return {"extras_schema": self._untyped} | schema
        if kind in ("set", "frozenset"):  # serialized items may be equal, or have no hash
            return _wrapped(schema | {"type": "list"}, _set_items)
        if kind == "timedelta" or (kind in _TIMES and "ser_json_temporal" in config):
            dump = sys.modules["pydantic_core"].SchemaSerializer(schema, config).to_python
            return _wrapped(schema, lambda value, handler: dump(handler(value), mode="json"))
        return schema

    def _serialize_untyped(self, value: Any, handler: Any) -> Any:
        return handler(self._dump_models(value))

    def _serialize_items(self, value: Any, handler: Any) -> Any:
        """Serialize a list or map with its models dumped.

        In a union, the value may belong to another member. The handler refuses it then.
        """
        return handler(self._dump_models(value) if isinstance(value, list | dict) else value)

    def _with_serializer(self, schema: Schema, serializer: Schema, config: Schema) -> Schema:
        kind = serializer["type"]
        if kind == "any":
            return self._untyped
        changed = {key: self.rewritten(one, config) if key in _PARTS else one for key, one in serializer.items()}
        when = serializer.get("when_used", "always" if "function" in serializer else "json-unless-none")
        changed["when_used"] = _IN_EACH_MODE.get(when, when)
        if "function" not in serializer:
            return schema | {"serialization": changed}
        if kind == "function-wrap":
            changed.setdefault("schema", self._by_type(schema, config))
        return _ANY | {"serialization": changed | {"function": self._as_for_json(serializer)}}

    def _with_subclasses(self, schema: Schema, base: type) -> Schema:
        def serialize(value: Any, handler: Any) -> Any:
            return self._dump_models(value) if isinstance(value, base) and type(value) is not base else handler(value)

        return _wrapped(schema, serialize)

    def _as_for_json(self, serializer: Schema) -> Any:
        """The function of a serializer, with the `handler` and `info` that JSON mode would give it."""
        function = serializer["function"]
        if hasattr(getattr(function, "__self__", None), "encoder") and _is_of_pydantic(function):  # as of `Base64Bytes`
            return lambda value: encoded.decode() if isinstance(encoded := function(value), bytes) else encoded
        if _is_of_pydantic(function):  # those of secrets would write asterisks
            return function
        has_info = serializer.get("info_arg", False)
        has_handler = serializer["type"] == "function-wrap"
        handler_at = -2 if has_info else -1
        is_typed = "return_schema" in serializer

        def serialize(*given: Any) -> Any:
            arguments = list(given)
            if has_info:
                arguments[-1] = _JsonInfo(given[-1])
            if has_handler:
                arguments[handler_at] = lambda *values, **named: _json_form(given[handler_at](*values, **named))
            result = function(*arguments)
            return result if is_typed else self._dump_models(result)

        serialize.__name__ = getattr(function, "__name__", "serializer")  # Pydantic's errors name it
        return serialize


def _wrapped(schema: Schema, function: Callable[[Any, Any], Any]) -> Schema:
    return _ANY | {"serialization": {"type": "function-wrap", "function": function, "schema": schema}}


def _set_items(value: Any, handler: Any) -> Any:
    if not isinstance(value, set | frozenset):  # the handler would take a list, which may belong to another member of a union
        raise sys.modules["pydantic_core"].PydanticSerializationUnexpectedValue("Expected a set")
    return tuple(handler(list(value)))


def _is_of_pydantic(function: Any) -> bool:
    return str(getattr(function, "__module__", "")).startswith("pydantic.")


def _json_form(value: Any) -> Any:
    """A result of Python mode in the types of JSON. Keys, bytes, arrays and secrets stay, as does a value without a JSON form."""
    if type(value) in SCALARS:
        return value
    if isinstance(value, dict):
        return {key: _json_form(one) for key, one in value.items()}
    if isinstance(value, list | tuple | set | frozenset | deque):
        return list(map(_json_form, value))
    if not (isinstance(value, bytes | bytearray) or is_numpy(type(value)) or hasattr(value, "get_secret_value")):
        with suppress(ValueError):
            return sys.modules["pydantic_core"].to_jsonable_python(value)
    return value


def _outermost(part: Any) -> Iterator[Schema]:
    """A schema itself, or those in a list or map."""
    if isinstance(part, dict) and isinstance(part.get("type"), str):
        yield part
    elif isinstance(part, dict | list | tuple):
        for one in part.values() if isinstance(part, dict) else part:
            yield from _outermost(one)
