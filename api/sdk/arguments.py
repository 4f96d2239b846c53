"""Conversions of arguments that several methods of the client share."""

from __future__ import annotations

from collections.abc import Iterable


def as_tuple(texts: str | Iterable[str]) -> tuple[str, ...]:
    """Return the texts of an argument that takes one or several. A single string is not split into its characters."""
    if isinstance(texts, str):
        return (texts,)
    return tuple(texts)
