"""Sites: the proxies of `majula serve`. A site has one whole host and one service at its owner's node.

The owner needs only the scope `serve:HOST`, so it must not reach any other proxy. The site ends with that right.
"""

from __future__ import annotations

import re
from hashlib import blake2s
from typing import Final

from msgspec.structs import replace

from majula.errors import Conflict, LimitReached, NotFound
from majula.proxy.entries import Entries, Site, service_of
from majula.proxy.operations import DEFAULT_USER, NAME, Proxy, ProxySetRequest, ProxyTarget, ServeRequest

MAX_OF_OWNER: Final = 32
"""The most sites of one caller, so that `serve:*.example.org` cannot take all the node's proxies."""


def site_name(host: str) -> str:
    """The name of its proxy: the host, if that can be one."""
    if re.fullmatch(NAME, host):
        return host
    return f"site-{host[:40]}-{blake2s(host.encode(), digest_size=8).hexdigest()}"


def proxy_request(request: ServeRequest, who: str, entries: Entries) -> ProxySetRequest:
    """The proxy of a site. A password stays unless the request has a new one. who: the caller, as in `Caller`."""
    name = site_name(request.host)
    node = who.removeprefix("node:") if who.startswith("node:") else ""
    former = entries.proxies.get(name)
    user = request.user or (former.user if former else "") or (DEFAULT_USER if request.password else "")
    target = ProxyTarget(service_of(request.url).url, node)
    return ProxySetRequest(
        name, (request.host,), (target,), user=user, password=request.password, rewrite_host=request.rewrite_host
    )


def check_claim(entries: Entries, host: str, who: str) -> None:
    """Check that a caller may serve a host. Raises Conflict if the site would replace or hide another proxy, or LimitReached."""
    name = site_name(host)
    if name in entries.sites and entries.sites[name].who == who and entries.proxies[name].hosts == (host,):
        return
    for other in entries.proxies.values():
        if other.name == name or any(_matches(given, host) for given in other.hosts):
            raise Conflict(
                f"{host} is taken by the proxy {other.name}, which is not yours: choose another host,"
                f" or let the operator of that node run `majula proxies remove {other.name}`",
                name=other.name,
            )
    if sum(1 for site in entries.sites.values() if site.who == who) >= MAX_OF_OWNER:
        raise LimitReached(f"one caller serves at most {MAX_OF_OWNER} hosts at a node", limit="sites")


def claimed(before: Entries, after: Entries, request: ServeRequest, who: str) -> Entries:
    """`after`, in which the proxy of this request is a site of the caller. Raises as `check_claim`."""
    check_claim(before, request.host, who)
    name = site_name(request.host)
    service = _service(after.proxies[name])
    has_exposed = request.has_exposed or any(
        site.has_exposed for other, site in before.sites.items() if _service(before.proxies[other]) == service
    )
    return replace(after, sites=after.sites | {name: Site(who, has_exposed)})


def own_site(entries: Entries, host: str, who: str) -> Proxy:
    """The proxy by which this caller serves a host. Raises NotFound, also for the proxy of somebody else."""
    name = site_name(host)
    if name not in entries.sites or entries.sites[name].who != who or entries.proxies[name].hosts != (host,):
        raise NotFound(f"you serve no {host} at that node: `majula proxies list` shows its proxies", name=host)
    return entries.proxies[name]


def unused_service(before: Entries, after: Entries, host: str) -> str:
    """`host:port` that was exposed for this site alone, and that no proxy uses after the change; empty: there is none."""
    name = site_name(host)
    if name not in before.sites or not before.sites[name].has_exposed:
        return ""
    node, address = _service(before.proxies[name])
    used = {(one.node, service_of(one.url).address) for proxy in after.proxies.values() for one in proxy.targets}
    used |= {(one.entry.to, service_of(one.entry.url).address) for one in after.mappings.values()}
    return "" if (node, address) in used else address


def _service(site: Proxy) -> tuple[str, str]:
    return site.targets[0].node, service_of(site.targets[0].url).address


def _matches(given: str, host: str) -> bool:
    """Whether a name or wildcard matches a host. As in nginx, `*` stands for any number of labels."""
    return host.endswith(given[1:]) if given.startswith("*.") else host == given
