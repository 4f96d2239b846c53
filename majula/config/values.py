"""Decode scalars of the file: durations, sizes, names, addresses. Each reader raises ValueError with the text of the problem.

The schema names the reader of a field by `kind` in its metadata (`meta`); `READERS` has all kinds.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from ipaddress import ip_address, ip_network
from typing import Any, Literal
from urllib.parse import urlsplit

from msgspec import Meta

from majula.auth.issuers import parse_issuer_scope
from majula.auth.scopes import parse_scope
from majula.config.document import ESCAPE_ADVICE, quote
from majula.errors import InvalidRequest
from majula.nats.subjects import check_subject
from majula.store.operations import NAME, name_problem
from majula.topics.names import TOPIC_BYTES, check_pattern

KIB = 1 << 10
MIB = 1 << 20
GIB = 1 << 30
PUBLIC_PORT = 18_443

_UNIT_S = {"ns": 1e-9, "us": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0, "d": 86_400.0, "w": 604_800.0}
_UNIT_BYTES = {"": 1, "B": 1, "KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30, "kB": 10**3, "KB": 10**3, "MB": 10**6, "GB": 10**9}
_DURATION = re.compile(r"(?:[0-9]{1,12}(?:\.[0-9]{1,9})?(?:ns|us|ms|s|m|h|d|w)){1,8}")
_DURATION_PART = re.compile(r"([0-9.]+)(ns|us|ms|s|m|h|d|w)")
_SECONDS = re.compile(r"[0-9]{1,12}(?:\.[0-9]{1,20})?")
_BYTES = re.compile(r"[0-9]{1,18}")
_SIZE = re.compile(r"([0-9]{1,15}(?:\.[0-9]{1,6})?) ?(B|KiB|MiB|GiB|kB|KB|MB|GB)")
_NAME = re.compile(r"[A-Za-z0-9._-]{1,128}")
_SHORT_NAME = re.compile(r"[A-Za-z0-9_-]{1,32}")
_ROLE = re.compile(r"[a-z_]{1,64}(?::[A-Za-z0-9._-]{1,128})?")
_PUBLIC_KEY = re.compile(r"[0-9A-Fa-f]{64}")
_NODE_PATTERN = re.compile(r"[A-Za-z0-9._*-]{1,128}")
_HOST = re.compile(r"[A-Za-z0-9_](?:[A-Za-z0-9._-]{0,251}[A-Za-z0-9_])?")  # containers have names such as shop_db_1
# Apps choose their schemes freely. No app has one of these, and the first are misspellings of `https`.
_NO_APP_SCHEME = re.compile(r"[htps]{3,6}|wss?|s?ftps?|file|blob|data|about|tcp|udp|tls|unix")

NO_WILDCARD = "`*` is no wildcard in an origin, and matches nothing; list each origin"


Applies = Literal["at_once", "to_new", "restart"]
"""When a changed key takes effect: at once; at once, but only for new connections and transfers; after a restart of the node."""


def by_memory(usual: str) -> str:
    """The shown default of a key that `budgets` fits to the machine."""
    return f"{usual}; less on a machine with at most 2 GiB of memory"


def meta(
    description: str,
    kind: str | None = None,
    *,
    ge: float | None = None,
    le: float | None = None,
    shown: str | None = None,
    inactive: bool = False,
    applies: Applies | None = None,
) -> Meta:
    """Metadata of one field. kind: a reader in `values`. shown: the default in the reference, as Markdown.

    inactive: the key has no effect, so templates leave it out.
    applies: also holds for the keys below this one that declare nothing. Without any declaration a key needs a restart.
    """
    extra: dict[str, Any] = {"kind": kind, "shown": shown, "inactive": inactive, "applies": applies}
    return Meta(description=description, ge=ge, le=le, extra=extra)


def duration(value: object) -> float:
    """Seconds, in the file and on the command line. A number counts seconds; else ``"30s"``, ``"1m30s"``, ``"7d"``."""
    if (isinstance(value, int | float) and not isinstance(value, bool)) or (isinstance(value, str) and _SECONDS.fullmatch(value)):
        seconds = float(value)
    elif isinstance(value, str) and _DURATION.fullmatch(value):
        seconds = sum(float(number) * _UNIT_S[unit] for number, unit in _DURATION_PART.findall(value))
    else:
        raise ValueError(f"expected a duration such as 30s, 500ms, 1h30m or 7d, got {quote(value)}")
    if seconds < 0:
        raise ValueError(f"a duration cannot be negative, got {quote(value)}")
    return seconds


def milliseconds(value: object) -> float:
    """A duration in milliseconds. A number counts milliseconds; a text with a unit is read as by `duration`."""
    return duration(value) * (1_000 if isinstance(value, str) and value[-1:].isalpha() else 1)


def size(value: object) -> int:
    """A size in bytes. A number counts bytes; a text carries its unit: ``"4 MiB"``, ``"64KiB"``."""
    if isinstance(value, int) and not isinstance(value, bool):
        return value
    if isinstance(value, str) and _BYTES.fullmatch(value):
        return int(value)
    found = _SIZE.fullmatch(value) if isinstance(value, str) else None
    if found is None:
        raise ValueError(f"expected a size such as 65536, 64 KiB or 4 MiB, got {quote(value)}")
    return int(float(found.group(1)) * _UNIT_BYTES[found.group(2)])


def name(value: object) -> str:
    """A node, group or service name."""
    text = _text(value, "a name")
    if not _NAME.fullmatch(text) or text in (".", ".."):
        raise ValueError(f"a name has 1 to 128 characters of A-Z a-z 0-9 . _ -, got {quote(text)}")
    return text


def store(value: object) -> str:
    """The name of a store."""
    text = _text(value, "a name")
    if problem := name_problem(text):
        raise ValueError(problem)
    return text


def schedule(value: object) -> str:
    """The name of a schedule."""
    text = _text(value, "a name")
    if not re.match(NAME, text):
        raise ValueError(f"the name of a schedule has 1 to 64 characters of A-Z a-z 0-9 _ -, got {quote(text)}")
    return text


def stored_topic(value: object) -> str:
    """The topic of a message in a store."""
    text = _text(value, "a topic")
    try:
        return check_subject(text)
    except InvalidRequest:
        rule = f"of at most {TOPIC_BYTES} bytes, without blanks, wildcards and empty levels"
        raise ValueError(f"expected a topic such as invoices.send, {rule}, got {quote(text)}") from None


def secret(value: object) -> str:
    """A secret: any text. It is never shown."""
    if not isinstance(value, str) or not value:
        raise ValueError("expected text that is not empty: put it in quotes")
    return value


def secret_reference(value: object) -> str:
    """`file:PATH` or `env:NAME`. Any other value may be the secret itself, so it is never shown."""
    if not isinstance(value, str) or not re.match(r"(file|env):.", value):
        raise ValueError("expected file:PATH or env:NAME: the secret itself would be copied to every stored revision")
    return value


def path(value: object) -> str:
    """A path of the file system; relative ones start at the working directory of the node."""
    text = _text(value, "a path")
    if not text or "\n" in text:
        raise ValueError(f"expected a path, got {quote(text)}" + (f"; {ESCAPE_ADVICE}" if text else ""))
    return text


def address(value: object) -> str:
    """``host:port``, the host an IP address (IPv6 in brackets) or a name."""
    text = str(value) if type(value) is int else _text(value, "an address such as 127.0.0.1:29090")
    split_address(text)
    return text


def split_address(text: str) -> tuple[str, int]:
    """Host and port of ``host:port``. Raises ValueError with the text of the problem."""
    host, colon, port = text.rpartition(":")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
        is_host = _is_ip(host) and ":" in host
    else:
        is_host = bool(_HOST.fullmatch(host))
    if not colon or not is_host or not re.fullmatch(r"[0-9]{1,5}", port) or not 1 <= int(port) <= 65535:
        reason = ""
        if colon and host in ("", "*"):
            reason = ": the host is missing; 0.0.0.0 stands for all addresses of this machine"
        elif re.fullmatch(r"[0-9]{1,5}", text):
            reason = f": the host is missing; 127.0.0.1:{text} is this machine only"
        elif ":" in host and _is_ip(host):
            reason = ": an IPv6 address needs brackets, as in [::1]:29090"
        raise ValueError(f"expected an address such as 127.0.0.1:29090, got {quote(text)}{reason}")
    return host, int(port)


def public_address(value: object) -> str:
    """``host[:port]`` that other machines can dial, as ``host:port``. The next port must exist too."""
    given = _text(value, "an address such as vps.example.org")
    text = f"[{given}]" if ":" in given and _is_ip(given) else given
    if ":" not in text or text.endswith("]"):
        text += f":{PUBLIC_PORT}"
    # Zone files and `dig` end a name with a dot.
    text = re.sub(r"\.(?=:[0-9]+$)", "", text)
    try:
        host, port = split_address(text)
    except ValueError:
        raise ValueError(f"expected HOST or HOST:PORT, such as vps.example.org:{PUBLIC_PORT}, got {quote(given)}") from None
    if host.isdigit() or (_is_ip(host) and ip_address(host).is_unspecified):
        raise ValueError(f"other machines cannot dial {quote(host)}: use this machine's public name or IP address")
    if port == 65535:
        raise ValueError("a public node uses the next port too: choose one below 65535")
    return text


def tcp_listener(value: object) -> str:
    """``off``, or the address that the native port listens on by TCP."""
    return "off" if value in ("off", False) else address(value)


def unix_listener(value: object) -> str:
    """``off``, or the path of a Unix socket."""
    return "off" if value in ("off", False) else path(value)


def ip(value: object) -> str:
    """An IP address, but no name: the address of a listener must not depend on a resolver."""
    text = _text(value, "an IP address")
    if not _is_ip(text):
        raise ValueError(f"expected an IP address such as 127.0.0.1, got {quote(text)}")
    return text


def network(value: object) -> str:
    """An IP address or a network in CIDR form."""
    text = _text(value, "an IP address or network")
    try:
        ip_network(text, strict=False)
    except ValueError:
        raise ValueError(f"expected an address or network such as 192.168.1.0/24, got {quote(text)}") from None
    return text


def ports(value: object) -> str:
    """A port, `5432`, or a range of them, `8000-8100`."""
    text = str(value) if isinstance(value, int) and not isinstance(value, bool) else _text(value, "a port or a range of ports")
    split_ports(text)
    return text


def split_ports(text: str) -> tuple[int, int]:
    """The first and the last port of a range. Raises ValueError with the text of the problem."""
    found = re.fullmatch(r"([0-9]{1,5})(?:-([0-9]{1,5}))?", text)
    first, last = (int(found[1]), int(found[2] or found[1])) if found is not None else (0, 0)
    if not 1 <= first <= last <= 65535:
        raise ValueError(f"expected a port such as 5432 or a range such as 8000-8100, got {quote(text)}")
    return first, last


def host(value: object) -> str:
    """A host name or address as in a Host header, without the port, in lower case."""
    text = _text(value, "a host name")
    bare = text[1:-1] if text.startswith("[") and text.endswith("]") else text
    if not (_HOST.fullmatch(text) or (bare != text and _is_ip(bare))):
        raise ValueError(f"expected a host name without scheme and port, such as node.example.org, got {quote(text)}")
    return text.lower()


def origin(value: object) -> str:
    """The origin of a page, an app or an extension: scheme, host and, if it is not the scheme's default, port."""
    text = _text(value, "an origin")
    try:
        parts = urlsplit(text)
        has_place = bool(parts.hostname) and (parts.port is None or parts.port > 0)
    except ValueError:
        has_place = False
        parts = urlsplit("")
    is_bare = f"{parts.scheme}://{parts.netloc}" == text and "@" not in parts.netloc and text.isprintable() and " " not in text
    is_app = not _NO_APP_SCHEME.fullmatch(parts.scheme) and bool(_HOST.fullmatch(parts.hostname or ""))
    if has_place and is_bare and (parts.scheme in ("http", "https") or is_app):
        return text.lower()
    cause = ""
    if "*" in text:
        cause = f": {NO_WILDCARD}"
    elif text == "null" or parts.scheme == "file":
        cause = ": local files have the origin null, which every site can send too; serve the page by HTTP"
    elif parts.scheme in ("ws", "wss"):
        cause = ": name the address of the page, not that of the WebSocket"
    elif parts.path == "/":
        cause = ": remove the last slash"
    elif not text.startswith(parts.scheme) and text.lower().startswith(parts.scheme):
        cause = ": write the scheme in lower case"
    raise ValueError(
        f"expected an origin such as https://app.example.org or capacitor://localhost, without a path, got {quote(text)}{cause}"
    )


def websocket_url(value: object) -> str:
    """A ``ws://`` or ``wss://`` address with a host."""
    text = _text(value, "a WebSocket address")
    try:
        parts = urlsplit(text)
        is_url = parts.scheme in ("ws", "wss") and bool(parts.hostname) and (parts.port is None or parts.port > 0)
    except ValueError:
        is_url = False
    if not is_url or not text.isprintable() or " " in text:
        raise ValueError(f"expected an address such as ws://localhost:8080/ws, got {quote(text)}")
    return text


def nats_url(value: object) -> str:
    """A ``nats://`` or ``tls://`` address, with its port. The text is not repeated in a problem, as it may have a password."""
    scheme, _, place = value.partition("://") if isinstance(value, str) else ("", "", "")
    if "@" in place:
        raise ValueError("write the credentials under 'user' and 'password', not into the address")
    place = place.removesuffix("/")
    if ":" not in place or place.endswith("]"):
        place += ":4222"
    if scheme.lower() not in ("nats", "tls"):
        raise ValueError("expected an address such as nats://127.0.0.1:4222 or tls://nats.example.org")
    split_address(place)
    return f"{scheme.lower()}://{place}"


def pattern(value: object) -> str:
    """A topic or name, or a pattern of them."""
    text = _text(value, "a topic or pattern")
    try:
        return check_pattern(text)
    except InvalidRequest as error:
        raise ValueError(f"{error.message}, got {quote(text)}") from None


def role(value: object) -> str:
    """A role of the node, `gateway:18080`, or a kind of them, `gateway`."""
    text = _text(value, "a role")
    if not _ROLE.fullmatch(text):
        raise ValueError(f"expected a role such as router or gateway:18080, got {quote(text)}")
    return text


def public_key(value: object) -> str:
    """A node's public key, 64 hexadecimal digits, in lower case; or the name of a file that holds it."""
    text = _text(value, "a public key")
    if text.startswith("file:") and len(text) > len("file:"):
        return text
    if not _PUBLIC_KEY.fullmatch(text):
        raise ValueError(f"expected a public key of 64 hexadecimal digits, as majula node identity prints it, got {quote(text)}")
    return text.lower()


def node_pattern(value: object) -> str:
    """A node id in which `*` matches any text."""
    text = _text(value, "a node id")
    if not _NODE_PATTERN.fullmatch(text):
        raise ValueError(f"expected a node id or a pattern such as garage-*, got {quote(text)}")
    return text


def scope(value: object) -> str:
    """A scope that allows something, `verb:pattern` as in tokens."""
    text = token_scope(value)
    if text.startswith("-"):
        raise ValueError(f"write {quote(text[1:])} under 'deny' instead of {quote(text)}")
    return text


def token_scope(value: object) -> str:
    """A scope of a token, which may deny."""
    text = _text(value, "a scope")
    try:
        parse_scope(text)
    except InvalidRequest as error:
        raise ValueError(error.message) from None
    return text


def token_name(value: object) -> str:
    """The name of a declared token."""
    text = _text(value, "a name")
    if not _SHORT_NAME.fullmatch(text):
        raise ValueError(f"the name of a token has 1 to 32 characters of A-Z a-z 0-9 _ -, got {quote(text)}")
    return text


def issuer(value: object) -> str:
    """The name of an issuer of tokens. It has no dot, because it is one level of a client id."""
    text = _text(value, "a name")
    if not _SHORT_NAME.fullmatch(text):
        raise ValueError(f"the name of an issuer has 1 to 32 characters of A-Z a-z 0-9 _ -, got {quote(text)}")
    return text


def issuer_scope(value: object) -> str:
    """A scope of an issuer's users, which may deny and may have the level `{sub}`."""
    text = _text(value, "a scope")
    try:
        parse_issuer_scope(text)
    except InvalidRequest as error:
        raise ValueError(error.message) from None
    return text


def optional_path(value: object) -> str:
    """A path, or an empty text for none."""
    return "" if value == "" else path(value)


def optional_name(value: object) -> str:
    """A node name, or an empty text for none."""
    return "" if value == "" else name(value)


def optional_key(value: object) -> str:
    """A key as `public_key` accepts it, or an empty text for none."""
    return "" if value == "" else public_key(value)


def any_origin(value: object) -> str:
    """A web origin, or `*` for all."""
    return "*" if value == "*" else origin(value)


READERS: dict[str, Callable[[object], str | int | float]] = {
    "duration": duration,
    "milliseconds": milliseconds,
    "size": size,
    "name": name,
    "store": store,
    "schedule": schedule,
    "stored_topic": stored_topic,
    "secret": secret,
    "secret_reference": secret_reference,
    "path": path,
    "address": address,
    "public_address": public_address,
    "tcp_listener": tcp_listener,
    "unix_listener": unix_listener,
    "ip": ip,
    "network": network,
    "ports": ports,
    "host": host,
    "origin": origin,
    "websocket_url": websocket_url,
    "nats_url": nats_url,
    "pattern": pattern,
    "role": role,
    "public_key": public_key,
    "node_pattern": node_pattern,
    "scope": scope,
    "token_scope": token_scope,
    "token_name": token_name,
    "issuer": issuer,
    "issuer_scope": issuer_scope,
    "optional_path": optional_path,
    "optional_name": optional_name,
    "optional_key": optional_key,
    "any_origin": any_origin,
}
"""The readers by `kind`, as the schema names them."""


def is_loopback(text: str) -> bool:
    """Whether the IP address can only be reached from this machine. ``::ffff:127.0.0.1`` counts as what it maps to."""
    found = ip_address(text)
    mapped = getattr(found, "ipv4_mapped", None)
    return (mapped or found).is_loopback


def _is_ip(text: str) -> bool:
    try:
        ip_address(text)
    except ValueError:
        return False
    return "%" not in text  # a zone names an interface: not a plain address


def _text(value: object, what: str) -> str:
    if not isinstance(value, str):
        raise ValueError(f"expected {what}, got {quote(value)}: put it in quotes if it is text")
    return value
