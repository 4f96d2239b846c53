"""Derives the description of an offered function from its signature, and converts payloads to its arguments.

A map whose keys are parameter names becomes keyword arguments. A function with one parameter gets any other payload as it is,
but a map of arguments is never taken for a model. None calls a function that needs no argument. Annotated parameters are checked
and converted. A function whose only parameter is annotated as `Encoded` gets the payload undecoded. What a partial has bound is
no parameter.
"""

from __future__ import annotations

import functools
import inspect
import logging
from collections import abc
from collections.abc import Callable
from contextvars import Context
from typing import Annotated, Any, get_args, get_origin

import msgspec

from majula.api.sdk.callbacks import is_async, lasting_context
from majula.api.sdk.conversion import Converter, field_keys
from majula.api.sdk.payloads import unfit_error
from majula.api.sdk.signatures import Scope, layers, signature_of, unwrapped
from majula.errors import InvalidRequest
from majula.wire.headers import Parameter
from majula.wire.models import Unfit, is_pydantic
from majula.wire.values import Encoded

_log = logging.getLogger("majula.sdk")

_STREAMS = (abc.Iterator, abc.AsyncIterator, abc.Generator, abc.AsyncGenerator, abc.AsyncIterable)

_Arguments = tuple[tuple[Any, ...], dict[str, Any]]


class Function(msgspec.Struct, frozen=True):
    """An offered function."""

    name: str
    call: Callable[..., Any]
    is_async: bool
    parameters: tuple[Parameter, ...]
    results: tuple[Parameter, ...]
    note: str
    idempotent: bool
    names: frozenset[str]
    required: frozenset[str]
    """Parameters without a default."""
    whole: str
    """Name of the parameter that gets the whole payload if that is no map of parameters; empty: none does."""
    takes_any: bool
    converters: dict[str, Callable[[Any], Any] | None]
    """The converter of each parameter; None: it is not checked. Empty if none is."""
    takes_encoded: bool
    context: Context = msgspec.field(default_factory=lasting_context)
    """The context of the code that offered the function. Each call runs in a copy."""
    threads: int = 0
    """How many threads run such functions, in the synchronous client; else 0."""
    convert_others: Callable[[Any], Any] | None = None
    """The converter of `**keywords`."""
    whole_by_name: bool = False
    """The parameter `whole` follows a keyword of a partial, so it cannot be passed by position."""
    whole_keys: frozenset[str] = frozenset()
    """The fields and aliases of the type of the parameter `whole`; empty: it is no model."""
    bound: frozenset[str] = frozenset()
    """Parameters that a partial has filled; a caller cannot set them."""

    def bind(self, payload: Any) -> _Arguments:
        """Positional and keyword arguments for `payload`.

        Raises:
            InvalidRequest: the payload does not fit the signature.
        """
        if type(payload) is dict and self.fits(payload):
            if not self.converters:
                return (), payload
            return self._bind_either(payload) if self.whole in self.whole_keys else self._bind_names(payload)
        if payload is None and not self.required:
            return (), {}
        if self.whole and not (self.whole_keys and self._is_map_of_arguments(payload)):
            return self._bind_whole(payload) if self.converters or self.whole_by_name else ((payload,), {})
        raise InvalidRequest(f"{self.name} takes a map with {self._expected()}")

    def fits(self, payload: dict[Any, Any]) -> bool:
        """Whether the keys are names of parameters and include all required ones."""
        if not payload and self.whole and self.required:
            return False
        keys = payload.keys()
        return self.required <= keys and (
            keys <= self.names or (self.takes_any and all(isinstance(key, str) and key not in self.bound for key in keys))
        )

    def _is_map_of_arguments(self, payload: Any) -> bool:
        """Whether a map names parameters, and not the fields of the model. The model would ignore it, and get its defaults."""
        if type(payload) is not dict:
            return False
        if self.whole in payload:
            return self.whole not in self.whole_keys
        return not self.names.isdisjoint(payload) and self.whole_keys.isdisjoint(payload)

    def _bind_names(self, payload: dict[str, Any]) -> _Arguments:
        keywords = {}
        for name, value in payload.items():
            convert = self.converters.get(name, self.convert_others)
            try:
                keywords[name] = value if convert is None else convert(value)
            except Unfit as unfit:
                raise unfit_error(f"{self.name}: {name}", unfit, key=name) from None
        return (), keywords

    def _bind_whole(self, payload: Any) -> _Arguments:
        convert = self.converters.get(self.whole)
        try:
            value = payload if convert is None else convert(payload)
        except Unfit as unfit:
            raise unfit_error(f"{self.name}: {self.whole}", unfit) from None
        return ((), {self.whole: value}) if self.whole_by_name else ((value,), {})

    def _bind_either(self, payload: dict[str, Any]) -> _Arguments:
        """Bind an ambiguous payload.

        For `search(query: Query)`, `{"query": x}` is a Query or names one. It names one if x looks like one.
        """
        inner = payload.get(self.whole)
        is_named = inner is None or (isinstance(inner, dict) and (not inner or not self.whole_keys.isdisjoint(inner)))
        if not payload.keys() <= self.whole_keys and not self.takes_any:
            return self._bind_names(payload)
        first, second = (self._bind_names, self._bind_whole) if is_named else (self._bind_whole, self._bind_names)
        try:
            return first(payload)
        except InvalidRequest as error:
            if not is_named and isinstance(inner, dict):  # it has no field of the type, which would get only its defaults
                raise
            try:
                return second(payload)
            except InvalidRequest:
                raise error from None

    def _expected(self) -> str:
        if not self.names:
            return "no arguments"
        return ", ".join(p.name if p.name in self.required else f"[{p.name}]" for p in self.parameters)


def describe(call: Callable[..., Any], *, name: str = "", note: str = "", idempotent: bool = False) -> Function:
    """Describe a function by its signature. Logs a warning for each parameter whose annotation cannot be checked.

    Args:
        call: any callable with a signature; `async def` runs as a task of its own, a plain one must not block.
        name: the name for callers; empty: its own name.
        note: description for people; empty: the first line of the docstring.
        idempotent: running it twice does no harm.
    Raises:
        InvalidRequest: a positional-only parameter beside others, or no name.
    """
    signature = signature_of(call)
    named = _named(call)
    name = name or getattr(named, "__name__", "")
    if not name or name == "<lambda>":
        raise InvalidRequest("this callable has no name; pass `name`")
    chain = list(layers(call))
    partials = [layer for layer in chain if isinstance(layer, functools.partial)]
    bound_keywords = {key for layer in partials for key in layer.keywords}
    # A partial turns the parameters after its keywords into keyword-only ones, so their kind is read from its function.
    declared = signature_of(partials[-1].func).parameters if partials else signature.parameters
    free = [parameter for parameter in signature.parameters.values() if parameter.name not in bound_keywords]
    scope = Scope(chain[-1])
    parameters: list[Parameter] = []
    hints: dict[str, Any] = {}
    converters: dict[str, Callable[[Any], Any] | None] = {}
    names: list[str] = []
    required: list[str] = []
    positional: list[str] = []
    others = ""
    for parameter in free:
        if parameter.kind is parameter.VAR_POSITIONAL:
            continue
        if parameter.kind is parameter.POSITIONAL_ONLY and len(free) > 1:
            raise InvalidRequest(f"parameter {parameter.name} is positional-only, but arguments are passed by name")
        hints[parameter.name], converters[parameter.name] = _checked(name, parameter, scope)
        if parameter.kind is parameter.VAR_KEYWORD:
            others = parameter.name
            continue
        if declared.get(parameter.name, parameter).kind is not parameter.KEYWORD_ONLY:
            positional.append(parameter.name)
        if parameter.kind is not parameter.POSITIONAL_ONLY:
            names.append(parameter.name)
        if parameter.default is parameter.empty:
            required.append(parameter.name)
        parameters.append(Parameter(parameter.name, *_type_and_note(hints[parameter.name])))
    whole = positional[0] if len(positional) == 1 and set(required) <= set(positional) else ""
    whole_by_name = bool(whole) and signature.parameters[whole].kind is inspect.Parameter.KEYWORD_ONLY
    whole_keys = field_keys(hints[whole]) if whole and converters[whole] else frozenset()
    takes_encoded = len(parameters) == 1 and bool(whole) and hints[whole] is Encoded
    doc = inspect.getdoc(named) if inspect.isroutine(named) else ""
    return Function(
        name=name,
        call=(lambda payload: call(**{whole: payload})) if takes_encoded and whole_by_name else call,
        is_async=is_async(call),
        parameters=tuple(parameters),
        results=_results(signature.return_annotation, scope),
        note=note or (doc or "").split("\n", 1)[0].strip(),
        idempotent=idempotent,
        names=frozenset(names),
        required=frozenset(required),
        whole=whole,
        takes_any=bool(others),
        converters=converters if any(converters.values()) else {},
        takes_encoded=takes_encoded,
        threads=getattr(call, "majula_threads", 0),
        convert_others=converters.get(others),
        whole_by_name=whole_by_name,
        whole_keys=whole_keys,
        bound=frozenset(bound_keywords | (declared.keys() - signature.parameters.keys())),
    )


def _named(call: Callable[..., Any]) -> Any:
    """What has the name and docstring of a callable. A partial has none, so a decorator around it could not copy them."""
    inner = unwrapped(call)
    if hasattr(inner, "__name__"):
        return call
    return _named(inner.func) if isinstance(inner, functools.partial) else inner


def _checked(function: str, parameter: inspect.Parameter, scope: Scope) -> tuple[Any, Callable[[Any], Any] | None]:
    """The annotation of a parameter, resolved if possible, and the function that converts its arguments."""
    annotation = parameter.annotation
    if is_pydantic(parameter.default) and type(parameter.default).__name__ == "FieldInfo":
        text = (
            "annotation.unchecked function=%s parameter=%s reason=a Field as default is ignored; write Annotated[T, Field(...)]"
        )
        _log.warning(text, function, parameter.name)
    if annotation is parameter.empty:
        return Any, None
    convert = None
    try:
        annotation = scope.resolve(annotation)
        bare = get_args(annotation)[0] if get_origin(annotation) is Annotated else annotation
        converter = Converter(annotation)
        problems = [*converter.unresolved, *(f"no payload can be converted to {_name(kind)}" for kind in converter.unknown)]
        if not converter.is_native or (bare not in (Any, object) and (get_origin(bare) or bare) not in converter.unknown):
            convert = converter.convert
    except TypeError as error:
        problems = [str(error)]
    if problems:
        _log.warning("annotation.unchecked function=%s parameter=%s reason=%s", function, parameter.name, "; ".join(problems))
    return annotation, convert


def _name(kind: Any) -> str:
    return str(getattr(kind, "__name__", kind))


def _type_and_note(annotation: Any) -> tuple[str, str]:
    """The type of an annotation as text, and its note: a string in `Annotated`, or the description of Pydantic's `Field`."""
    note = ""
    if get_origin(annotation) is Annotated:
        annotation, *extras = get_args(annotation)
        notes = [extra if isinstance(extra, str) else getattr(extra, "description", None) for extra in extras]
        note = next((text for text in notes if isinstance(text, str)), "")
    if annotation is Any:
        return "", note
    if isinstance(annotation, type) and not get_args(annotation):
        return ("null" if annotation is type(None) else annotation.__name__), note
    return str(annotation).replace("typing.", ""), note


def _results(annotation: Any, scope: Scope) -> tuple[Parameter, ...]:
    """The fields of a struct, the `item` of a stream, or one `result`. Results are not checked, so none is warned of."""
    if annotation is inspect.Signature.empty:
        return ()
    try:
        annotation = scope.resolve(annotation)
        if isinstance(annotation, type) and issubclass(annotation, msgspec.Struct):
            return tuple(Parameter(one.encode_name, *_type_and_note(one.type)) for one in msgspec.structs.fields(annotation))
    except TypeError, NameError:
        return (Parameter("result", *_type_and_note(annotation)),)
    if (get_origin(annotation) or annotation) in _STREAMS:
        return (Parameter("item", *_type_and_note(next(iter(get_args(annotation)), Any))),)
    return () if annotation is type(None) else (Parameter("result", *_type_and_note(annotation)),)
