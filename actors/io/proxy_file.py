"""`HTTPS_PROXY` and `NO_PROXY` as `majula up` and `join` keep them in the data directory. All functions block."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import msgspec

from majula.signaling.forward_proxy import ProxyVariables, is_this_machine, variables_of
from majula.storage import read_file, write_file

FILE: Final = "https_proxy.json"


def read_variables(data_dir: Path) -> ProxyVariables:
    """The proxy variables of the file; without one, those of this process.

    The file counts first: a running node has an old environment.

    Raises:
        ValueError: the file cannot be used.
    """
    path = data_dir / FILE
    try:
        if stored := read_file(path):
            return msgspec.json.decode(stored, type=ProxyVariables)
    except (OSError, ValueError, msgspec.DecodeError) as error:
        cause = error.strerror if isinstance(error, OSError) else "it is damaged"
        raise ValueError(f"{path} cannot be used ({cause}): run `majula up` with HTTPS_PROXY again") from None
    return variables_of(os.environ) or ProxyVariables()


def store_variables(data_dir: Path, variables: ProxyVariables) -> None:
    """Store the proxy variables in a file that only the user can read. Raises OSError."""
    write_file(data_dir / FILE, msgspec.json.encode(variables) + b"\n")


def environment_for(url: str, data_dir: Path) -> dict[str, str]:
    """The environment of a child process which requests this URL with `requests`.

    That library would send loopback to a proxy too.
    """
    parts = urlsplit(url)
    host = parts.hostname or ""
    port = parts.port or 443
    # Small letters count first there, also with an empty value.
    environment = os.environ | ({"no_proxy": "*"} if is_this_machine(host) else {})
    with suppress(ValueError):  # the library may know that kind of proxy
        variables = read_variables(data_dir)
        proxy = variables.proxy_for(host, port)
        environment["https_proxy"] = "" if proxy is None else proxy.url
        if variables.exempts(host, port):
            environment["no_proxy"] = "*"
    return environment
