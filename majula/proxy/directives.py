"""The parts from which the configuration of nginx is built."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from msgspec import Struct

Directive = dict[str, Any]


class Route(Struct, frozen=True):
    """address: that nginx dials for a target. is_tried: whether it gets new requests."""

    address: str
    is_tried: bool = True


class Machine(Struct, frozen=True):
    """is_root: else the workers would run as nobody, who cannot open the run directory. ca_file: the authorities of `https`
    targets. ca_folder: if given, OpenSSL looks them up there instead. routes: by the name of a target's socket. permit: see
    `permit_check`. closed: the addresses whose sockets the node lacks."""

    run_dir: str
    is_root: bool
    ca_file: str
    routes: dict[str, Route] = {}
    permit: str = ""
    nginx_version: tuple[int, ...] = ()
    ca_folder: str = ""
    closed: tuple[str, ...] = ()


def line(name: str, *args: object) -> Directive:
    return {"directive": name, "args": list(map(str, args))}


def block(name: str, *args: object, of: Iterable[Directive]) -> Directive:
    return line(name, *args) | {"block": list(of)}


def mapping(source: str, variable: str, pattern: str, value: str) -> Directive:
    return block("map", source, variable, of=[line(pattern, value)])


def everything(*answer: object) -> Directive:
    return block("location", "/", of=[line("return", *answer)])
