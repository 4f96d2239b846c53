"""Requests of each proxy and target, counted from nginx's access log. These lines have nothing that a client wrote."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Final

from majula.proxy.operations import ProxyTraffic

LOG_FORMAT: Final = "$proxy|$status|$request_time|$upstream_status|$upstream_response_time|$upstream_addr"

_ERRORS: Final = {"502": "502: no target has answered", "504": "504: no answer within timeout_s"}


def count_requests(
    lines: bytes, proxies: Mapping[str, ProxyTraffic], targets: Mapping[tuple[str, str], ProxyTraffic]
) -> set[tuple[str, str]]:
    """Add whole lines of the log.

    proxies: the traffic of each proxy, by name.
    targets: the traffic of each target, by the name of its proxy and the address that nginx dials.

    Returns the targets at which a request has got 502.
    """
    unreached: set[int] = set()
    timed: dict[int, tuple[int, float]] = {}  # requests and their seconds in these lines, by the id of the traffic
    # Under load most lines are equal, so each kind is parsed once.
    for line, count in Counter(lines.splitlines()).items():
        for traffic, status, time in _requests(line.decode(errors="replace"), proxies, targets):
            if traffic is None or not status.isdecimal() or not time.replace(".", "", 1).isdecimal():
                continue
            traffic.requests[f"{status[0]}xx"] = traffic.requests.get(f"{status[0]}xx", 0) + count
            if status[0] == "5":
                traffic.error = _ERRORS.get(status, f"status {status}")
            if status == "502":
                unreached.add(id(traffic))
            if status != "101":
                requests, seconds = timed.get(id(traffic), (0, 0.0))
                requests += count
                seconds += count * float(time)
                timed[id(traffic)] = (requests, seconds)
                traffic.seconds = round(traffic.seconds + count * float(time), 3)
                traffic.latency_ms = round(1e3 * seconds / requests, 2)
    return {key for key, traffic in targets.items() if id(traffic) in unreached}


def _requests(
    line: str, proxies: Mapping[str, ProxyTraffic], targets: Mapping[tuple[str, str], ProxyTraffic]
) -> Iterator[tuple[ProxyTraffic | None, str, str]]:
    """The request at its proxy, and at each target that was tried. Of two tries at one target, the last counts."""
    fields = line.split("|", 5)
    if len(fields) == 6:  # else it was torn by a full disk
        yield proxies.get(fields[0]), fields[1], fields[2]
        statuses, times, addresses = (field.split(", ") for field in fields[3:])
        for address, (status, time) in dict(zip(addresses, zip(statuses, times, strict=False), strict=False)).items():
            yield targets.get((fields[0], address)), status, time


def series(traffic: ProxyTraffic, labels: str, prefix: str = "") -> dict[str, float]:
    """The traffic as series of metrics. labels: their values, with `|` between them."""
    counts = {f"{prefix}requests_total|{labels}|{status}": count for status, count in traffic.requests.items()}
    return {**counts, f"{prefix}request_seconds_total|{labels}": traffic.seconds}
