"""How nginx answers the challenges of ACME (HTTP-01, RFC 8555, 8.3), also those of the mesh's other servers.

Each server orders its own certificate, but the name of a site may lead to any of them. So nginx hands a challenge that it lacks
to the proxy manager, which asks the other servers through the mesh. They look only into their own folders, so nothing can loop.

A redirect would need a name for each server, and could offer only one of them. And by plain HTTP, a stranger who gets the address
of a dead server could answer in its place.

The configuration does not contain the list of servers, so a change of that list needs no reload.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from majula.proxy.acme import CHALLENGE_PATH, CHALLENGE_ROOT
from majula.proxy.directives import Directive, Machine, block, line
from majula.proxy.operations import CHALLENGE_TOKEN
from majula.proxy.settings import ProxySettings

CHALLENGE_SOCKET: Final = "challenges.sock"
"""The socket in the run directory at which the proxy manager takes challenges. Only a listed server opens it."""
ASKING_S: Final = 3
"""How long the other servers have to answer. Let's Encrypt waits for 10 s."""

_UPSTREAM: Final = "challenges"
_REQUEST: Final = re.compile(rf"GET {re.escape(CHALLENGE_PATH)}({CHALLENGE_TOKEN}) ".encode())


def challenge_upstream(settings: ProxySettings, machine: Machine) -> Iterator[Directive]:
    if _may_have_other_servers(settings):
        yield block("upstream", _UPSTREAM, of=[line("server", f"unix:{machine.run_dir}/{CHALLENGE_SOCKET}")])


def challenge_locations(settings: ProxySettings, *, is_served_host: bool) -> Iterator[Directive]:
    """The proofs of the node's own orders, then those of another ACME client, then those of the other servers."""
    in_folder = [line("root", settings.challenge_dir), line("disable_symlinks", "on", "from=$document_root")]
    at_last = "=404"
    # No other server gets a certificate for a host that merely leads here.
    if is_served_host and _may_have_other_servers(settings):
        at_last = "@other_servers"
        in_folder.append(line("try_files", "$uri", at_last))
        yield from _other_servers()
    if settings.acme:
        tried = line("try_files", "$uri", "@challenge_dir" if settings.challenge_dir else at_last)
        yield block("location", "^~", CHALLENGE_PATH, of=[line("root", CHALLENGE_ROOT), tried])
    if settings.challenge_dir:
        yield block("location", "@challenge_dir" if settings.acme else CHALLENGE_PATH, of=in_folder)


def _may_have_other_servers(settings: ProxySettings) -> bool:
    return bool(settings.public_hosts and (settings.acme or settings.challenge_dir))


def _other_servers() -> Iterator[Directive]:
    passing = [
        line("proxy_pass", f"http://{_UPSTREAM}"),
        line("proxy_read_timeout", f"{ASKING_S + 1}s"),
        line("error_page", 502, 504, "=", "@no_proof"),  # the proxy manager does not listen, or closes without an answer
    ]
    yield block("location", "@other_servers", of=passing)
    yield block("location", "@no_proof", of=[line("return", 404)])


def token_of(head: bytes) -> str:
    """The token for which the head of a request asks; empty: the request is no challenge."""
    request = _REQUEST.match(head)
    return request[1].decode() if request else ""


def is_proof(text: str, token: str) -> bool:
    """Whether a text is a key authorization for this token (RFC 8555, 8.1). Nothing else may appear under a site's name."""
    return re.fullmatch(rf"{re.escape(token)}\.[A-Za-z0-9_-]{{43}}", text) is not None
