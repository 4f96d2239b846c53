"""Runs the cases side by side, each in its own network. One clock tells all senders when to send."""

from __future__ import annotations

import math
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from benchmarks.readings import brokers, network
from benchmarks.readings.cases import CASES, PERIOD_S
from benchmarks.readings.members import MajulaSite
from benchmarks.readings.network import DEVICE
from benchmarks.readings.site import Site, prepare_captures
from benchmarks.readings.table import Readings, Usage
from benchmarks.scope import Scope


def measure(
    names: Sequence[str], *, others: int, settle_s: float, count_s: float, captures: Path | None, pin: frozenset[int] | None
) -> Readings:
    """Both times are rounded up to whole periods. Readings are also sent while the sites settle.

    Args:
        others: how many ordinary members a mesh has beside the server and the device.
        captures: a folder for the packets of each device, from the start of the settling time.

    Raises:
        StartFailed: a program is missing, or a site has not started.
    """
    if any(CASES[name].is_mosquitto for name in names):
        brokers.require_programs()
    if captures:
        prepare_captures(captures)
    periods = max(1, math.ceil(count_s / PERIOD_S))
    with Scope(pinned_cores=pin) as scope, ExitStack() as networks:
        sites = [_start(networks, scope, name, others) for name in names]
        if captures:
            for site in sites:
                site.capture(captures)
        _send_readings(sites, math.ceil(settle_s / PERIOD_S))
        for site in sites:
            network.start_counting(site.spaces[DEVICE])
        _send_readings(sites, periods)
        counts = [network.counted(site.spaces[DEVICE]) for site in sites]  # before the checks, which may cause traffic
        usages = [
            Usage(site.name, traffic, (*site.reading_problems(), *site.link_problems()))
            for site, traffic in zip(sites, counts, strict=True)
        ]
    return Readings(seconds=periods * PERIOD_S, others=others, usages=usages)


def _start(networks: ExitStack, scope: Scope, name: str, others: int) -> Site:
    case = CASES[name]
    site: Site
    if case.is_mosquitto:
        site = brokers.MosquittoSite(name, case, scope, network.build(networks, [DEVICE]))
    else:
        site = MajulaSite(name, case, scope, network.build(networks, network.member_names(others)))
    site.start()
    return site


def _send_readings(sites: Sequence[Site], periods: int) -> None:
    began_at = time.monotonic()
    for period in range(periods):
        for site in sites:
            site.send_readings()
        time.sleep(max(0.0, began_at + (period + 1) * PERIOD_S - time.monotonic()))
