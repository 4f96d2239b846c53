"""Subclasses of `str`, `int`, `float` and `bytes`, such as a rendered template. msgspec encodes no subclass but enums."""

from __future__ import annotations

from typing import Any


def exact_scalar(value: Any) -> str | int | float | bytes:
    """msgspec's `enc_hook`: the value as its built-in type. As in `json`, no method of the subclass is asked.

    Raises:
        TypeError: it is of no such type.
    """
    kind = type(value)  # `isinstance` would believe a proxy
    if issubclass(kind, str):
        return str.__str__(value)
    if issubclass(kind, int):
        return int.__int__(value)
    if issubclass(kind, float):
        return float.__float__(value)
    if issubclass(kind, bytes):
        return bytes.__bytes__(value)
    if kind.__module__ == "django.utils.functional":
        # It is not evaluated here: the synchronous client encodes in its own thread, where another language may be active.
        raise TypeError("a lazy object of Django, as from gettext_lazy, has no value yet; for a text, send `str(...)` of it")
    raise TypeError(f"Encoding objects of type {kind.__name__} is unsupported")
