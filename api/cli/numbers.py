"""Numbers on the command line. Help and errors give their ranges in words, where click writes `1<=x<=65535`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import click

# An error names such a `metavar`: a user who typed `500ms` would otherwise try `500`, and wait 500 seconds.
_UNITS = ("SECONDS", "MILLISECONDS", "BYTES")


class Bounded(click.ParamType):  # type: ignore[type-arg]  # not generic in click 8.2
    """A number from `minimum` to `maximum`, both included. None: there is no such bound."""

    _read: Callable[[Any], float]
    _noun: str

    def __init__(self, minimum: float | None = None, maximum: float | None = None) -> None:
        self.minimum = minimum
        self.maximum = maximum

    def describe_range(self) -> str:
        """The bounds in words, such as `from 1 to 65535`; empty for a number without bounds."""
        if self.minimum is None:
            return "" if self.maximum is None else f"up to {self.maximum}"
        return f"from {self.minimum} up" if self.maximum is None else f"from {self.minimum} to {self.maximum}"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        unit = f" of {param.metavar.lower()}" if param and param.metavar in _UNITS else ""
        expected = f"{self._noun}{unit} {self.describe_range()}".rstrip()
        try:
            number = self._read(value)
        except ValueError:
            self.fail(f"expected {expected}, got {value!r}", param, ctx)
        if not self._includes(number):
            self.fail(f"expected {expected}, got {value}", param, ctx)
        return number

    def _includes(self, number: float) -> bool:
        return (self.minimum is None or number >= self.minimum) and (self.maximum is None or number <= self.maximum)


class Integer(Bounded):
    """A whole number. Help calls it COUNT, unless the option has a `metavar`."""

    name = "integer range"  # as that of click, for those who read `to_info_dict`; help never shows it
    _read = int
    _noun = "a whole number"

    def get_metavar(self, param: click.Parameter, ctx: click.Context) -> str | None:
        return "COUNT" if isinstance(param, click.Option) else None  # an argument has its own name


class Real(Bounded):
    """A number that may have a fraction. The option needs a `metavar`."""

    name = "float"
    _read = float
    _noun = "a number"


PORT = Integer(1, 65_535)
