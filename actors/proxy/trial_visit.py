"""Find out whether the service of a site refuses the site's name. Part of the proxy manager.

The requests take the way of visitors from nginx on, so they need neither DNS nor the site's password.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from typing import NamedTuple
from urllib.parse import urljoin, urlsplit

from majula.actors.io.loopback import Endpoint
from majula.proxy.host_rewrite import local_host
from majula.proxy.operations import Proxy, SiteCheck

_WITHIN_S = 5.0
_MAX_PATHS = 5
_NO_ANSWER = 0
_REFUSALS = (_NO_ANSWER, 403, 421)
_OTHER_REFUSALS = (400, 404)  # Django and virtual hosts refuse a name so, but these are usual answers to any name too
_MCP_PATHS = ("/mcp", "/sse")  # an MCP server looks at the name only there
_STATUS = re.compile(r"HTTP/1\.[01] ([0-9]{3})")
_LOCATION = re.compile(r"location:\s*([!-~]{1,512})\s*", re.IGNORECASE)


class _Answer(NamedTuple):
    status: int
    location: str = ""


async def try_as_visitor(endpoint: Endpoint, proxy: Proxy, url: str) -> SiteCheck:
    """Request the first page of the site at `url`. If that is refused, request it under the other names too."""
    try:
        async with asyncio.timeout(_WITHIN_S):
            return await _compare_names(endpoint, proxy, url)
    except TimeoutError:
        return SiteCheck(error=f"it has not answered within {_WITHIN_S:g} s")


async def _compare_names(endpoint: Endpoint, proxy: Proxy, url: str) -> SiteCheck:
    site = urlsplit(url)
    local = {"Host": local_host(proxy), "X-Forwarded-Proto": site.scheme}
    rewritten = local | {"X-Forwarded-Host": site.netloc}
    public = rewritten | {"Host": site.netloc}
    visitor = rewritten if proxy.rewrite_host else public
    alternatives = [local, public] if proxy.rewrite_host else [local]
    paths = ["/"]
    for _ in range(_MAX_PATHS):
        path = paths.pop(0)
        answer = await _request(endpoint, path, visitor)
        if answer.status in _REFUSALS + _OTHER_REFUSALS:
            for headers in alternatives:
                other = await _request(endpoint, path, headers)
                if _is_better(other.status, answer.status, is_public=headers is public):
                    return SiteCheck(path, answer.status, needs_public_name=headers is public)
        if answer.status == _NO_ANSWER:
            return SiteCheck(error="it does not answer by plain HTTP")
        if path == "/" and answer.status == 404:
            paths += _MCP_PATHS
        elif following := _redirected_path(f"http://{visitor['Host']}{path}", answer):  # Jupyter redirects before it refuses
            paths.append(following)
        if not paths:
            break
    return SiteCheck()


def _is_better(status: int, refusal: int, *, is_public: bool) -> bool:
    """Whether this answer shows that the name has caused the refusal. is_public: it is the answer to the public name."""
    if is_public and status in _OTHER_REFUSALS and refusal in _OTHER_REFUSALS:
        return False  # as from Django, which has no page at `/` for its own name, and refuses the public one
    return status not in (refusal, *_REFUSALS)


def _redirected_path(url: str, answer: _Answer) -> str:
    """The path of the same host to which an answer redirects; empty: there is none."""
    if not answer.location:
        return ""
    try:
        following = urlsplit(urljoin(url, answer.location))
    except ValueError:
        return ""
    return following.path if following.netloc == urlsplit(url).netloc else ""


async def _request(endpoint: Endpoint, path: str, headers: dict[str, str]) -> _Answer:
    """Send a GET, and read only the head of its answer: the body may be an endless stream."""
    fields = headers | {"Accept": "text/html", "User-Agent": "majula-serve", "Connection": "close"}
    head = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
    try:
        reader, writer = await asyncio.open_connection(*endpoint)
        with contextlib.closing(writer):
            writer.write(f"GET {path} HTTP/1.1\r\n{head}\r\n".encode())
            return await _read_answer(reader)
    except OSError, ValueError:  # the latter: a line is too long
        return _Answer(_NO_ANSWER)


async def _read_answer(reader: asyncio.StreamReader) -> _Answer:
    status = _STATUS.match((await reader.readline()).decode("latin-1"))
    if status is None:
        return _Answer(_NO_ANSWER)
    is_redirect = status[1].startswith("3")
    while is_redirect and (header := (await reader.readline()).strip()):
        if location := _LOCATION.fullmatch(header.decode("latin-1")):
            return _Answer(int(status[1]), location[1])
    return _Answer(int(status[1]))
