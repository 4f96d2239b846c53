"""What a broker URL says: `majula://[:TOKEN@HOST:PORT][?OPTION=VALUE&...]`. No error repeats a part that may be a token."""

from __future__ import annotations

import hashlib
import re
from dataclasses import dataclass, field
from urllib.parse import parse_qsl, quote, unquote, urlencode, urlsplit

from majula.errors import InvalidRequest

OPTIONS = ("address", "token", "node", "prefix", "ca_file", "pin")
_PLAIN_NAME = re.compile(r"\w+([.-]\w+)*", re.ASCII)
_NAME_CHARACTERS = 59  # of a store


@dataclass(frozen=True)
class BrokerUrl:
    """The options of a URL. The guide describes them."""

    address: str = ""
    token: str = field(default="", repr=False)  # error trackers show local variables
    node: str = ""
    prefix: str = ""
    ca_file: str = ""
    pin: str = ""

    def name_of(self, name: str) -> str:
        """The store, or the level of a topic, that stands for a name of kombu. Different names stay different."""
        prefix = f"{self.prefix}-" if self.prefix else ""
        plain = prefix + name.replace(".", "--")
        if _PLAIN_NAME.fullmatch(name) and len(plain) <= _NAME_CHARACTERS and not plain.endswith("-dead"):
            return plain
        digest = hashlib.sha256(name.encode("utf-8", "surrogatepass")).hexdigest()[:12]
        readable = prefix + re.sub(r"[^A-Za-z0-9]", "_", name)
        return f"{readable[: _NAME_CHARACTERS - len(digest) - 1]}-{digest}"


def parse(url: str, token: str = "") -> tuple[BrokerUrl, str]:
    """The options of a URL, and the URL without its token. token: the one to use if the URL has none.

    Raises:
        InvalidRequest: the URL is malformed.
    """
    try:
        parts = urlsplit(url)
    except ValueError:
        raise InvalidRequest("the broker URL is malformed; write majula:// or majula://HOST:PORT") from None
    options = dict(parse_qsl(parts.query, keep_blank_values=True))
    if parts.fragment or not options.keys() <= set(OPTIONS):
        raise InvalidRequest(f"the broker URL has an unknown option; it takes {', '.join(OPTIONS)}")
    if parts.path.strip("/"):
        raise InvalidRequest("the broker URL has a path, as for a database of Redis; keep applications apart with ?prefix=NAME")
    if not re.fullmatch(r"\w{0,20}", options.get("prefix", ""), re.ASCII):
        raise InvalidRequest("the prefix in the broker URL has at most 20 letters, digits and _")
    token = options.pop("token", "") or unquote(parts.password or parts.username or "") or token
    gateway = parts.netloc.rpartition("@")[2]
    if gateway and not re.fullmatch(r"([\w.-]+|\[[\w:.%]+\]):\d+", gateway):
        raise InvalidRequest(
            "the broker URL needs HOST:PORT of a native port; for an HTTP port, majula://?address=ws://HOST:PORT"
        )
    if any(re.search(r"[?]|token=|//.*@", value) for value in options.values()):
        raise InvalidRequest("an option of the broker URL has a password or a query in it; join options with &, as &token=...")
    query = urlencode(options, safe="/:", quote_via=quote)
    shown = f"{parts.scheme}://{gateway}{'?' if query else ''}{query}"
    if gateway:
        if "address" in options:
            raise InvalidRequest("the broker URL has both a host and the option `address`; remove one")
        options["address"] = f"{parts.scheme}://{gateway}"
    return BrokerUrl(token=token, **options), shown
