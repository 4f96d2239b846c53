"""Check the section `nats`, and derive the settings of a connection and of the bridge from it."""

from __future__ import annotations

import re
from urllib.parse import urlsplit

from majula.auth.scopes import overlaps
from majula.config.checks.rules import is_loopback_host
from majula.config.decode import Places
from majula.config.document import Problems, quote
from majula.config.schema.nats import Nats
from majula.nats.settings import BridgeSettings, NatsSettings
from majula.nats.subjects import is_reserved

MAX_PATTERNS = 256
"""The most patterns in one list. Each pair is compared."""


def connection_settings(nats: Nats) -> NatsSettings:
    """The settings of a role's connection."""
    return NatsSettings(
        servers=tuple(_with_tls(url, nats) for url in nats.servers),
        site=nats.site,
        user=nats.user,
        password=nats.password,
        credentials_file=nats.credentials_file,
        ca_file=nats.ca_file,
        cert_file=nats.cert_file,
        key_file=nats.key_file,
        domain=nats.domain,
    )


def bridge_settings(nats: Nats, socket: str) -> BridgeSettings:
    """The settings of the role `nats`. socket: a gateway's socket."""
    return BridgeSettings(
        connection=connection_settings(nats), socket=socket, exports=nats.exports, imports=nats.imports, functions=nats.functions
    )


def _with_tls(url: str, nats: Nats) -> str:
    parts = urlsplit(url)
    is_local = parts.hostname == "localhost" or is_loopback_host(parts.hostname or "")
    requires = nats.tls == "auto" and (not is_local or bool(nats.ca_file or nats.cert_file))
    return f"tls://{parts.netloc}" if requires else url


def check_nats(nats: Nats, places: Places, problems: Problems) -> None:
    """Report the problems of the section."""

    def add(text: str, *place: str | int) -> None:
        problems.add(places.mark("nats", *place), text)

    if not nats.servers:
        add("name at least one server, such as nats://127.0.0.1:4222", "servers")
    if "." in nats.site:
        add(f"a site is one level of a subject, without a dot, got {quote(nats.site)}", "site")
    if not re.fullmatch(r"[^\s.*>]{0,128}", nats.domain) or not nats.domain.isprintable():
        add(f"a domain is one level of a subject, without a dot, blank or wildcard, got {quote(nats.domain)}", "domain")
    for one, other in (("user", "password"), ("cert_file", "key_file")):
        if bool(getattr(nats, one)) != bool(getattr(nats, other)):
            add(f"'{one}' and '{other}' go together", one if getattr(nats, one) else other)
    if nats.user and nats.credentials_file:
        add("use either 'user' or 'credentials_file'", "credentials_file")
    for key, patterns in (("export", nats.exports), ("import", nats.imports), ("functions", nats.functions)):
        if len(patterns) > MAX_PATTERNS:
            add(f"'{key}' has at most {MAX_PATTERNS} entries: use wildcards", key)
            continue
        for at, pattern in enumerate(patterns):
            if problem := _pattern_problem(key, pattern, patterns[:at]):
                add(problem, key, at)


def _pattern_problem(key: str, pattern: str, earlier: tuple[str, ...]) -> str:
    levels = tuple(pattern.split("."))
    if "" in levels or any(character.isspace() for character in pattern):
        return f"{quote(pattern)} is no NATS subject: it must have no blank and no empty level"
    if key == "functions":
        return "functions whose name begins with @ are never served to NATS" if pattern.startswith("@") else ""
    if levels[0] in ("*", ">") or is_reserved(pattern):
        return f"{quote(pattern)} overlaps call.>, store.>, _INBOX.> or $…, which are reserved: begin it with another word"
    for other in earlier:
        if overlaps(tuple(other.split(".")), levels, pattern=True):
            return f"{quote(pattern)} overlaps {quote(other)}, so messages would cross twice: keep one of them"
    return ""
