"""Which proxies serve a host."""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator

from majula.proxy.operations import Proxy


def proxies_by_host(proxies: Iterable[Proxy]) -> dict[str, list[Proxy]]:
    """The proxies of each host.

    Each named host has its own proxies. For the paths that these leave, it has those of the wildcards above it, nearest first.

    nginx chooses the host before the path, and never looks at a second host.
    """
    own: dict[str, list[Proxy]] = {}
    for proxy in proxies:
        for host in proxy.hosts:
            own.setdefault(host, []).append(proxy)
    served = {}
    for host, named in own.items():
        found = served[host] = list(named)
        for wildcard in _wildcards_above(host):
            taken = tuple(one.path.removesuffix("/") + "/" for one in found)
            found += [one for one in own.get(wildcard, ()) if not f"{one.path}/".startswith(taken)]
    return served


def serving_name(host: str, names: Container[str]) -> str:
    """The name or wildcard among these that nginx chooses for a host; empty: none."""
    return next((name for name in (host, *_wildcards_above(host)) if name in names), "")


def _wildcards_above(host: str) -> Iterator[str]:
    name = host.removeprefix("*.")
    while name := name.partition(".")[2]:
        yield f"*.{name}"
