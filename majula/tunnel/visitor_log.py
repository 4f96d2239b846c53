"""The lines of `tunnels.log`: one for each connection or UDP client of a public tunnel. They have no text of the visitor."""

from __future__ import annotations

from datetime import datetime
from ipaddress import ip_address
from urllib.parse import quote

from majula.tunnel.request import split_target
from majula.tunnel.settings import Rule


def is_public(rule: Rule) -> bool:
    """Whether other machines can reach its port."""
    host, _ = split_target(rule.listen)
    try:
        return not ip_address(host).is_loopback
    except ValueError:
        return host != "localhost"


def visitor_line(rule: Rule, address: str, at: datetime) -> bytes:
    """A line that begins like those of `sites.log`. The name is escaped, because another node may have chosen it."""
    name = quote(rule.name, safe=":@")
    return f'{address} - - [{at:%d/%b/%Y:%H:%M:%S %z}] "{rule.protocol.upper()} {rule.listen}" "{name}"\n'.encode()
