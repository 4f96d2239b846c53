"""The lines of `sites.log`, in the combined format of web servers with two more fields.

nginx writes them between those of `traffic`, with a mark. It escapes quotes, backslashes and all that is not printable ASCII,
and each text of a visitor stands in quotes. So a visitor can neither end a field nor begin a line.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from majula.proxy.directives import Directive, block, line
from majula.proxy.settings import ProxySettings

# User, referrer and user agent stay empty: people type passwords as user names, and URLs have tokens.
_FORMAT: Final = (
    '>$remote_addr - - [$time_local] "$logged_method $logged_path $logged_protocol" $status $body_bytes_sent "-" "-"'
    ' "$logged_host" $logged_login'
)
_MARKED: Final = re.compile(rb"^>(.*\n)", re.MULTILINE)


def output(log_format: str) -> Directive:
    """The directive by which nginx writes a line of this format to its standard output."""
    return line("access_log", "/proc/self/fd/1", log_format, "buffer=64k", "flush=500ms")


def visitor_log_rules(settings: ProxySettings) -> Iterator[Directive]:
    """The directives for the block `http`. They cover the requests that reach no proxy."""
    if settings.access_log is None:
        yield line("access_log", "off")
        return
    yield _field("$request_method", "$logged_method", "~^(.{1,32})", "$1")
    yield _field("$request_uri", "$logged_path", "~^([^?#; ]{1,1024})", "$1")  # Java puts session ids after `;`
    yield _field("$server_protocol", "$logged_protocol", "~^(HTTP/[0-9.]{1,8})", "$1")
    yield _field("$host", "$logged_host", "~^([a-z0-9._:[\\]-]{1,253})$", "$1")
    # Honest visitors get other 401s all the time: browsers and git first ask without a password, and the tokens of pages expire.
    yield _field("$status:$http_authorization", "$logged_login", "~*^401:basic", "login_failed")
    yield line("log_format", "visitors", _FORMAT)
    yield output("visitors")


def split_log(lines: bytes) -> tuple[bytes, bytes]:
    """Part the whole lines of nginx into those for `count_requests` and those for `sites.log`."""
    if b">" not in lines:
        return lines, b""
    parts = _MARKED.split(lines)
    return b"".join(parts[::2]), b"".join(parts[1::2])


def _field(source: str, variable: str, pattern: str, value: str) -> Directive:
    return block("map", source, variable, of=[line("default", "-"), line(pattern, value)])
