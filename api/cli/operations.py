"""Commands that are made from the declarations of operations, where this package has no function for them.

Required fields of the request become arguments, the others options; their help comes from the docstring of the request. Lists in
the answer are printed as tables, everything else as fields.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from importlib import import_module
from typing import Any, get_args, get_origin, get_type_hints

import click
import msgspec
from msgspec import inspect

from majula.api.cli.commands import DECLARED
from majula.api.cli.help_page import Command
from majula.api.cli.lazy import LazyGroup
from majula.api.cli.numbers import Integer, Real
from majula.api.cli.output import named_values, print_fields, print_table
from majula.api.cli.requests import NodeOptions, ask, mesh_options, show
from majula.api.cli.values import Duration, read_value
from majula.operations import Operation, read_docstring

_FIELD = "field_"
"""Prefix of the parameters' names: an `address` in the request is not the option `--address`."""


def make_command(words: str, *, is_group: bool) -> click.Command:
    """The command of `words`, a key of `DECLARED`. A group performs its operation when no command below it is given."""
    package, _, constant = DECLARED[words].partition(":")
    operation: Operation = getattr(import_module(f"majula.{package}.operations"), constant)
    options: dict[str, Any] = {"cls": Command}
    if is_group:
        if any(field.required for field in msgspec.structs.fields(operation.request)):
            raise TypeError(f"`majula {words}` is a group, so its operation may have no required field; choose another `cli`")
        options = {"cls": LazyGroup, "words": words, "invoke_without_command": True}
    command: click.Command = click.command(words.rpartition(" ")[2], help=_help(operation), **options)(_callback(operation))
    return command


def _help(operation: Operation) -> str:
    """The summary, then each argument: click has no help text for arguments."""
    notes = read_docstring(operation.request)[1]
    arguments = [field.name for field in msgspec.structs.fields(operation.request) if field.required and field.name in notes]
    return "\n\n".join([operation.summary, *(f"{name.upper()}: {notes[name]}" for name in arguments)])


def _callback(operation: Operation) -> Callable[..., None]:
    def run(options: NodeOptions, **given: Any) -> None:
        if click.get_current_context().invoked_subcommand is not None:
            return
        values = {name.removeprefix(_FIELD): value for name, value in given.items()}
        if "node" in operation.request.__struct_fields__:
            values["node"] = options.node
        request = operation.request(**values)
        if operation.answer is None:
            ask(options, operation, request)
        else:
            show(options, operation, request, print_any)

    command = mesh_options(run)
    notes = read_docstring(operation.request)[1]
    kind = inspect.type_info(operation.request)
    assert isinstance(kind, inspect.StructType), "a request is a struct"
    for field in reversed(kind.fields):
        if field.name != "node":  # the option `--node` has it
            command = _parameter(field, notes.get(field.name, ""))(command)
    return command


def _parameter(field: inspect.Field, note: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    kind = _unwrap(field.type)
    is_list = isinstance(kind, inspect.VarTupleType)
    click_type = _parameter_type(field.name, _unwrap(kind.item_type) if isinstance(kind, inspect.VarTupleType) else kind)
    name = _FIELD + field.name
    if field.required:
        metavar = field.name.upper() + ("..." if is_list else "")
        return click.argument(name, metavar=metavar, type=click_type, nargs=-1 if is_list else 1, required=True)
    default = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
    word = (field.name.removesuffix("_s") if isinstance(click_type, Duration) else field.name).replace("_", "-")
    help_text = note[:1].upper() + note[1:]
    if isinstance(kind, inspect.BoolType):
        return click.option(
            f"--{word}/--no-{word}" if default else f"--{word}", name, is_flag=True, default=default, help=help_text
        )
    shown = f"{default:g}s" if default and isinstance(click_type, Duration) else bool(default)
    # Durations and choices name their values. Others would be called TEXT, or after the function that reads them.
    value_name = None if isinstance(click_type, Duration | click.Choice) else field.name.upper()
    return click.option(
        f"--{word}",
        name,
        type=click_type,
        metavar=value_name,
        multiple=is_list,
        default=default,
        show_default=shown,
        help=help_text,
    )


def _unwrap(kind: inspect.Type) -> inspect.Type:
    """A type without its constraints and without `None`."""
    if isinstance(kind, inspect.Metadata):
        return _unwrap(kind.type)
    if isinstance(kind, inspect.UnionType):
        others = [member for member in kind.types if not isinstance(member, inspect.NoneType)]
        return _unwrap(others[0]) if len(others) == 1 else inspect.AnyType()
    return kind


def _parameter_type(name: str, kind: inspect.Type) -> click.ParamType[Any, Any] | Callable[[str], object]:
    """How click reads a field: seconds as `15m`, types other than text and numbers as JSON."""
    match kind:
        case inspect.StrType():
            return click.STRING
        case inspect.BoolType():
            return click.BOOL
        case inspect.LiteralType(values=values):
            return click.Choice(values)
        case inspect.IntType(ge=minimum, le=maximum):
            return Integer(minimum, maximum)
        case inspect.FloatType(ge=minimum, le=maximum) if name.endswith("_s") and not name.endswith("_per_s"):
            return Duration(at_least_s=minimum or 0.0, at_most_s=math.inf if maximum is None else maximum)
        case inspect.FloatType(gt=above, ge=minimum, le=maximum):
            return Real(above if minimum is None else minimum, maximum)  # the node refuses the bound of `gt` itself
        case _:
            return _read_json


def _read_json(word: str) -> object:
    return read_value(word, raw=False)


def print_any(answer: msgspec.Struct) -> None:
    """Print any answer: each list of structs as a table, everything else as fields."""
    lists = {name: line for name, kind in get_type_hints(type(answer)).items() if (line := _item_type(kind)) is not None}
    fields = [name for name in answer.__struct_fields__ if name not in lists and (name != "of" or not lists)]
    if fields:
        print_fields((name, _cell(getattr(answer, name))) for name in fields)
    for at, (name, line) in enumerate(lists.items()):
        if fields or at:
            click.echo()
        columns = line.__struct_fields__
        rows = getattr(answer, name)
        print_table([column.replace("_", " ") for column in columns], map(_cells, rows))
    total = getattr(answer, "of", 0)
    if len(lists) == 1 and total > len(rows):
        click.echo(f"{len(rows)} of {total}")


def _item_type(kind: Any) -> type[msgspec.Struct] | None:
    """The type of a list's items, where that is a struct."""
    inner = get_args(kind)[0] if get_origin(kind) is tuple else None
    return inner if isinstance(inner, type) and issubclass(inner, msgspec.Struct) else None


def _cells(row: msgspec.Struct) -> list[object]:
    return [_cell(value) for value in msgspec.structs.astuple(row)]


def _cell(value: object) -> object:
    """A struct or a map as `name=value`."""
    value = msgspec.structs.asdict(value) if isinstance(value, msgspec.Struct) else value
    return named_values(value) if isinstance(value, dict) else value
