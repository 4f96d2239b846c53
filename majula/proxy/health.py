"""The health of targets. Some failed checks in a row take a target out, and one passed check brings it back.

A target that is out gets no new requests. Those under way go on.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from fnmatch import fnmatchcase
from typing import Any, Final
from zlib import crc32

from msgspec import Struct, field

from majula import findings
from majula.findings import Finding
from majula.proxy.entries import service_of
from majula.proxy.host_rewrite import local_host
from majula.proxy.operations import CHECK_INTERVAL_S, Proxy, ProxyTarget, ProxyTargetLine, ProxyTraffic

_SUSPECT_S: Final = 0.1  # between the checks of a target that passes them while requests do not reach it
_FIRST_CHECK_S: Final = 2.0
_RARE_S: Final = 60.0  # between checks that decide no route. Each wakes an idle link for some seconds.
_WATCHED_CHECKS: Final = 30  # after a target went down, these are not rare: its service may only be restarting
_WILDCARD: Final = re.compile(r"(\*[a-z0-9-]*|[a-z0-9-]+\*)\.([^.*]+(?:\.[^.*]+)+)")  # as OpenSSL's X509_check_host


class Health(Struct):
    """One target of one proxy."""

    proxy: Proxy
    target: ProxyTarget
    error: str = ""
    """The error of the last check."""
    failures: int = 0
    """How many of the last checks have failed in a row."""
    is_late: bool = False
    """The last check has got no answer in time."""
    is_away: bool = False
    """Whether at the last check the target's node was stopping, starting or without a path."""
    is_listed_up: bool = True
    """Whether the target is listed as up. It follows `is_up` when nginx has taken the change."""
    has_passed: bool = False
    """A check of the present kind has succeeded."""
    traffic: ProxyTraffic = field(default_factory=ProxyTraffic)

    @property
    def is_up(self) -> bool:
        return self.failures < self.proxy.check_failures

    @property
    def pause_s(self) -> float:
        """How long after a check a failed request can cause the next one."""
        return 0.0 if self.failures else _SUSPECT_S

    @property
    def is_alone(self) -> bool:
        """Whether its proxy has no other target."""
        return self.proxy.targets == (self.target,)

    @property
    def served(self) -> int:
        """How many requests it has answered without a server error."""
        return sum(count for status, count in self.traffic.requests.items() if status != "5xx")

    @property
    def speaks_in_checks(self) -> bool:
        """Whether a check needs HTTP or TLS. Otherwise connecting suffices."""
        return bool(self.proxy.check) or self.target.url.startswith("https")

    @property
    def service(self) -> tuple[str, str, str]:
        """The name of the proxy, the node of the service, and its `host:port`."""
        return self.proxy.name, self.target.node, service_of(self.target.url).address

    @property
    def group(self) -> str:
        """A key that is equal for targets that can take each other's connections."""
        return f"{self.proxy.name} {service_of(self.target.url).scheme} {self.proxy.grpc}"

    def apply(self, proxy: Proxy, target: ProxyTarget) -> None:
        """Take over a changed entry."""
        if (proxy.check, proxy.verify, proxy.tls_name) != (self.proxy.check, self.proxy.verify, self.proxy.tls_name):
            self.has_passed = False
        self.proxy = proxy
        self.target = target

    def record_check(self, problem: str, *, is_late: bool = False, is_away: bool = False) -> bool:
        """Returns whether this can change which targets are tried. problem: empty if the check has passed."""
        before = self._standing()
        self.error = problem
        self.failures = self.failures + 1 if problem else 0
        self.is_late = is_late
        self.is_away = is_away
        self.has_passed = self.has_passed or not problem
        return self._standing() != before

    def next_check_at(self, last_at: float, *, own_node: str) -> float:
        """When the next regular check is due. last_at: when the last one began.

        No visitor waits for the checks of a lone target, unless they keep it out. So they are rare if they cross a link, and
        the proxy has no interval of its own. All those of one node fall on the same instant, so they wake its link once.
        """
        soon = last_at + self.proxy.check_interval_s
        is_watched = self.failures > 0 and (self.proxy.check or self.failures < self.proxy.check_failures + _WATCHED_CHECKS)
        if not self.is_alone or self.target.node == own_node or self.proxy.check_interval_s != CHECK_INTERVAL_S or is_watched:
            return soon
        return soon + (crc32(self.target.node.encode()) - soon) % _RARE_S

    def _standing(self) -> tuple[bool, bool, bool]:
        return self.is_up, self.is_up or self.is_late, self.is_up or self.is_away

    def line(self) -> ProxyTargetLine:
        target = self.target
        return ProxyTargetLine(
            target.node, target.url, "up" if self.is_listed_up else "down", self.error, self.traffic, self.has_passed
        )


def tried_targets(targets: Mapping[str, Health]) -> set[str]:
    """The names of the targets that get new requests.

    If no target of a proxy is up, the late ones are tried: they may only be busy. So are those whose node is away: visitors
    wait for it. Without a path to check all are tried, because a request then finds out as much as a check. So the restart of a
    lone service reloads nothing.
    """
    served = {one.proxy.name for one in targets.values() if one.is_up and one.target in one.proxy.targets}
    return {
        name
        for name, one in targets.items()
        if one.is_up or (one.proxy.name not in served and (one.is_late or one.is_away or not one.proxy.check))
    }


def outages(targets: Mapping[str, Health]) -> Iterator[Finding]:
    """A finding for each proxy without a target that is up."""
    present = [one for one in targets.values() if one.target in one.proxy.targets]
    served = {one.proxy.name for one in present if one.is_up}
    errors = {one.proxy.name: one.error for one in present if one.proxy.name not in served}
    for name, error in sorted(errors.items()):
        yield findings.PROXY_DOWN(f"all targets of the proxy {name} are down: {error}", subject=name)


def open_sockets(targets: Mapping[str, Health]) -> dict[str, tuple[str, str, str]]:
    """The sockets that must be open, each with its service. targets: all targets, by the name of their own socket.

    Until nginx has reloaded, the closed socket makes it try the next target, also for a POST. The socket of a target whose node
    is away stays open: the tunnel actor passes its connections to another target, and closing would reset those in its queue.
    """
    away = {name for name, one in targets.items() if one.is_away}
    for_requests = {name: targets[name].service for name in tried_targets(targets) | away}
    for_checks = {check_socket(name): one.service for name, one in targets.items() if one.speaks_in_checks}
    return for_requests | for_checks


def check_socket(target_socket: str) -> str:
    """The name of the socket for a target's checks. It stays open while the target's own socket is closed."""
    return "c" + target_socket[1:]


def first_check_s(target_socket: str, proxy: Proxy) -> float:
    """The delay of a target's first check. The hash in the name spreads all targets over some time."""
    return min(proxy.check_interval_s, _FIRST_CHECK_S) * int(target_socket[-2:], 16) / 256


def check_request(proxy: Proxy) -> bytes:
    """The HTTP request for `proxy.check`."""
    host = local_host(proxy) if proxy.rewrite_host else proxy.hosts[0].replace("*", "www")
    return f"GET {proxy.check} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n".encode()


def has_name(certificate: Mapping[str, Any], name: str) -> bool:
    """Whether nginx finds the name in a certificate, given as by `getpeercert`.

    Unlike Python, it compares an IP address with the host names, and accepts a wildcard that is part of a label.
    """
    names = [value for kind, value in certificate.get("subjectAltName", ()) if kind == "DNS"]
    if not names:
        subject = [attribute for part in certificate.get("subject", ()) for attribute in part]
        names = [value for kind, value in subject if kind == "commonName"]
    return any(_covers(certified.lower(), name) for certified in names)


def _covers(pattern: str, name: str) -> bool:
    wild = _WILDCARD.fullmatch(pattern)
    if wild is None:
        return pattern == name
    label, _, domain = name.partition(".")
    return domain == wild[2] and fnmatchcase(label, wild[1])


def problem_of_answer(proxy: Proxy, status_line: bytes) -> str:
    """Why this answer fails the check; empty: it passes. Raises ValueError if the line has no status."""
    status = int(status_line.partition(b" ")[2][:3])
    return "" if status < 400 else f"{proxy.check} answers with status {status}"
