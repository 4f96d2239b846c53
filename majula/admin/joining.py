"""`majula cluster init` makes a node the authority of a mesh; `majula node join` gets a certificate from an authority.

Both need a stopped node, and lock its data directory. The node uses the certificate from its next start. The invite comes from a
prompt, standard input, a file or an environment variable, but never from an argument, which every user could read.
"""

from __future__ import annotations

import asyncio
import io
import os
import re
import secrets
import sys
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from itertools import islice
from pathlib import Path
from typing import cast
from urllib.parse import urlsplit

import msgspec

from majula.admin import uplink
from majula.config.files import read_secret
from majula.config.load import load_node_config
from majula.errors import ConfigError
from majula.identity.certificate import CertificateError, read_certificate
from majula.identity.files import init_authority, load_keys, store_certificates
from majula.identity.invites import LONG_PREFIX, Invitation, accept, join_request, read_invitation
from majula.identity.keys import fingerprint
from majula.identity.operations import JOIN, JoinAnswer
from majula.operations import rfc3339
from majula.runner.exits import BAD_CONFIG, OK, USAGE, NodeExit
from majula.runner.lock import DirectoryLock
from majula.system import files, terminal
from majula.wire.addresses import join_address
from majula.wire.options import without_defaults
from majula.wire.saved_text import is_utf16

ANSWER_S = 15.0
DEFAULT_PORT = 18_080
_PATH = f"/majula/v1{JOIN.path}"
_INVITE_LINES = 1_024
_INVITE_CHARACTERS = 1_024
_WORD = re.compile(r"[A-Za-z0-9_-]+")
_PASTE_S = 0.2
"""The lines of one paste arrive within this time."""


class JoinFailed(NodeExit):
    """There is no certificate. cause: `no_answer`, `not_reached` (the reason has the next step), `not_a_node`,
    or the code of the refusal."""

    def __init__(self, cause: str, reason: str) -> None:
        super().__init__(BAD_CONFIG, reason)
        self.cause = cause


class _Refusal(msgspec.Struct):
    error: str
    detail: dict[str, object] = {}


def init_cluster(arguments: list[str]) -> int:
    """`authority [CONFIG]`: make the node of CONFIG the authority of a new mesh.

    Raises:
        NodeExit: the node is running, or is an authority already.
        ConfigError: a file cannot be used.
    """
    if len(arguments) > 1:
        raise NodeExit(USAGE, "usage: python -m majula.runner authority [CONFIG]")
    config = load_node_config(Path(arguments[0]) if arguments else None).config
    data_dir = Path(config.data_dir)
    lock = DirectoryLock(data_dir)
    try:
        authority = init_authority(data_dir, config.node_id, secrets.token_bytes, time.time())
    except ConfigError as error:
        raise NodeExit(BAD_CONFIG, error.message) from error
    finally:
        lock.release()
    print(f"{config.node_id} is the authority of a new mesh: {fingerprint(authority.keys.public)}")
    print(f"its key is in {files.quoted(data_dir / 'authority')}: keep a backup where nobody else can read it")
    print(f"start the node:  {terminal.command_line(['majula', 'node', 'run', *arguments])}")
    print("then invite others:  majula cluster invite")
    return OK


def join_cluster(arguments: list[str]) -> int:
    """`join ADDRESS [CONFIG] [--token SOURCE]`: get a certificate for the node of CONFIG from the authority at ADDRESS.

    Raises:
        NodeExit: the node is running, the authority refuses, or the answer is not from the authority.
        ConfigError: a file cannot be used.
    """
    words, source = _parse(arguments)
    if not 1 <= len(words) <= 2:
        raise NodeExit(USAGE, "usage: python -m majula.runner join ADDRESS [CONFIG] [--token file:PATH|env:NAME|-]")
    config = load_node_config(Path(words[1]) if len(words) > 1 else None).config
    invitation = read_invite(source)
    data_dir = Path(config.data_dir)
    lock = DirectoryLock(data_dir)
    try:
        certificate, authority = fetch_certificates(words[0], invitation, config.node_id, data_dir)
        store_certificates(data_dir, certificate, authority)
    except JoinFailed as error:
        if error.cause != "no_answer":
            raise
        raise NodeExit(BAD_CONFIG, f"{error.reason}: use the address of a gateway, not of a channel") from error
    except OSError as error:
        raise NodeExit(BAD_CONFIG, f"the certificate cannot be stored in {data_dir}: {error.strerror}") from error
    finally:
        lock.release()
    print(f"{config.node_id} has a certificate of the mesh until {rfc3339(read_certificate(certificate).expires_at)}")
    print("it is used when the node is started")
    return OK


def _parse(arguments: list[str]) -> tuple[list[str], str | None]:
    if "--token" not in arguments:
        return arguments, None
    at = arguments.index("--token")
    return arguments[:at] + arguments[at + 2 :], "".join(arguments[at + 1 : at + 2])


def read_invite(source: str | None) -> Invitation:
    """Read an invite from `file:PATH`, `env:NAME` or `-`; None: ask for it.

    Raises:
        NodeExit: the source cannot be read, or has no whole invite.
    """
    try:
        if source in (None, "-") and sys.stdin is not None and terminal.is_terminal(sys.stdin):  # no stdin: it is closed (`<&-`)
            with _without_echo():
                return _first_invite(_typed_lines())
        return _first_invite(_lines_of(source))
    except UnicodeError:
        raise NodeExit(USAGE, "the invite is not UTF-8 text: save it as such, or paste it") from None
    except ValueError as error:
        raise NodeExit(USAGE, str(error)) from None


def _lines_of(source: str | None) -> Iterable[str]:
    if source is None:
        raise ValueError("there is no terminal for the invite: use --token file:PATH, env:NAME or -")
    if source == "-":
        if isinstance(sys.stdin, io.TextIOWrapper) and is_utf16(cast("io.BufferedReader", sys.stdin.buffer).peek(2)):
            sys.stdin.reconfigure(encoding="utf-16")
        return iter(lambda: sys.stdin.readline(4_096), "")
    kind, _, rest = source.partition(":")
    if kind == "file":
        return read_secret(Path(os.path.expanduser(rest)), is_wrapped=True).splitlines()
    if kind != "env":
        raise ValueError(
            "--token must be file:PATH, env:NAME or -: every user of this machine could read an invite in an argument"
        )
    if not (text := os.environ.pop(rest, "")):
        raise ValueError(f"the environment variable {rest!r} is not set or empty")
    return text.splitlines()


def _typed_lines() -> Iterator[str]:
    print("invite (not shown): ", end="", file=sys.stderr, flush=True)
    while line := sys.stdin.readline(4_096):
        yield line
        if terminal.has_input(sys.stdin, _PASTE_S):
            continue
        if not line.strip():
            return
        print("\nthe rest of it, or Enter: ", end="", file=sys.stderr, flush=True)


@contextmanager
def _without_echo() -> Iterator[None]:
    """Hide what is typed. `getpass` would discard all but the first line of a paste."""
    try:
        with terminal.without_echo(sys.stdin):
            yield
    finally:
        print(file=sys.stderr)


def _first_invite(lines: Iterable[str]) -> Invitation:
    """Join words until they are an invite. What a mail, a chat or `majula invite` puts around and between them is ignored."""
    text = ""
    for line in islice(lines, _INVITE_LINES):
        for word in _WORD.findall(line):
            text = word if word.lower().startswith(LONG_PREFIX) else (text + word)[:_INVITE_CHARACTERS]
            with suppress(ValueError):
                return read_invitation(text)
    return read_invitation(text)


def fetch_certificates(address: str, invitation: Invitation, node_id: str, data_dir: Path) -> tuple[bytes, bytes]:
    """Get the certificates of the node and of its authority, DER. It stores only the node's key, so that it can be repeated.

    Raises:
        JoinFailed: the authority does not answer or refuses, or the answer is not from it.
    """
    from majula.actors.io import approaching  # noqa: PLC0415 - aiohttp takes long to load

    url = _url(address)
    variables = uplink.variables_for(data_dir)
    request = join_request(invitation.secret, node_id, load_keys(data_dir, secrets.token_bytes), secrets.token_bytes(32))
    is_public_node = address == f"http://{invitation.address}"
    # The request contains no secret, and the invite authenticates the answer. So a certificate of TLS adds nothing.
    posting = approaching.request(
        url, variables, msgspec.json.encode(without_defaults(request)), JoinAnswer, tries_443=is_public_node, timeout_s=ANSWER_S
    )
    try:
        answer, body, reached = asyncio.run(posting)
    except approaching.NotReached as error:
        if error.is_reset and "://" not in address:  # so a gateway with TLS answers plain HTTP
            return fetch_certificates(f"https://{address}", invitation, node_id, data_dir)
        if error.is_other_service:
            reason = f"{address} is not a gateway or joining port of a node ({error}): check what listens there"
            raise JoinFailed("not_a_node", reason) from error
        raise JoinFailed("not_reached" if error.has_next_step else "no_answer", f"{address} does not answer ({error})") from error
    uplink.warn_of_proxy(reached.proxy_problem)
    try:
        if answer is not None:
            return accept(invitation.secret, request, answer, time.time())
        refusal = msgspec.json.decode(body, type=_Refusal)
    except CertificateError as error:
        raise JoinFailed(error.code, error.message) from error
    except msgspec.DecodeError as error:
        raise JoinFailed(
            "not_a_node", f"{address} is not a gateway or joining port of a node: check what listens there"
        ) from error
    if invitation.authority and refusal.detail.get("authority", invitation.authority) != invitation.authority:
        reason = f"this invite is for another mesh than the one at {address}: get a new one there (`majula invite`)"
        raise JoinFailed("other_cluster", reason)
    raise JoinFailed(str(refusal.detail.get("reason")), f"the authority refuses: {refusal.error[:500]}")


def _url(address: str) -> str:
    parts = urlsplit(address if "://" in address else f"http://{address}")
    try:
        host = parts.hostname
        port = parts.port or DEFAULT_PORT
    except ValueError:
        host = None
        port = 0
    if not host or parts.scheme not in ("http", "https"):
        raise NodeExit(USAGE, f"invalid address {address}: expected HOST:PORT, http://HOST:PORT or https://HOST:PORT")
    return f"{parts.scheme}://{join_address(host, port)}{_PATH}"
