"""The parts from which the configuration of nginx is built."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from msgspec import Struct

Directive = dict[str, Any]


class Route(Struct, frozen=True):
    """How nginx reaches a target."""

    address: str
    """The address that nginx dials."""
    is_tried: bool = True
    """Whether the target gets new requests."""


class Machine(Struct, frozen=True):
    """What the configuration of nginx needs to know of this machine and node."""

    run_dir: str
    is_root: bool
    """The node runs as root. Then the workers must too: by default they run as nobody, who cannot open the run directory."""
    ca_file: str
    """The authorities of `https` targets."""
    routes: dict[str, Route] = {}
    """The route to each target, by the name of its socket."""
    permit: str = ""
    """The file without which a worker of nginx begins no request (see `permit_check`); empty: none is needed."""
    nginx_version: tuple[int, ...] = ()
    ca_folder: str = ""
    """The folder in which OpenSSL looks up the authorities; empty: it uses `ca_file`."""
    closed: tuple[str, ...] = ()
    """The addresses whose sockets the node lacks."""


def line(name: str, *args: object) -> Directive:
    return {"directive": name, "args": list(map(str, args))}


def block(name: str, *args: object, of: Iterable[Directive]) -> Directive:
    return line(name, *args) | {"block": list(of)}


def mapping(source: str, variable: str, pattern: str, value: str) -> Directive:
    return block("map", source, variable, of=[line(pattern, value)])


def everything(*answer: object) -> Directive:
    return block("location", "/", of=[line("return", *answer)])
