"""What does a second server cost an idle member, and what does a metered one send while all its servers are silent?

Each case is a mesh in its own network, and all run side by side. No program is attached to any node.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

import msgspec

from benchmarks.readings import network
from benchmarks.readings.cases import Case
from benchmarks.readings.members import MajulaSite
from benchmarks.readings.network import DEVICE, SERVER, SERVER_ADDRESS, SPARE, SPARE_ADDRESS, Traffic
from benchmarks.readings.servers_table import MESHES, PHASE_ENDS, Mesh, MeshUsage, Servers
from benchmarks.readings.site import prepare_captures
from benchmarks.scope import Scope
from majula.identity.operations import ServersAnswer
from majula.link.dialing import METERED_REFUSED_S

_RETURN_S = METERED_REFUSED_S + 60.0  # the longest pause of a metered node, and an attempt
_POLL_S = 0.5


class IdleSite(MajulaSite):
    """A mesh with one server or two, whose members send no readings."""

    def __init__(self, mesh: Mesh, scope: Scope, networks: ExitStack, others: int) -> None:
        self.mesh = mesh
        self._members = network.member_names(others)
        self._servers = [SERVER, SPARE][: mesh.servers]
        spaces = network.build(networks, self._members, has_spare=SPARE in self._servers)
        super().__init__(mesh.name, Case(is_metered=mesh.is_metered, is_idle=True), scope, spaces)

    def start(self) -> None:
        self._run(SERVER, f"up --single --public {SERVER_ADDRESS} --name {SERVER}")
        if SPARE in self._servers:
            self._join(SPARE, f"--public {SPARE_ADDRESS}")
            self._run(SERVER, f"servers add {SPARE} {SPARE_ADDRESS}")
        for machine in self._members:
            self._join(machine, "--metered" if machine == DEVICE and self.mesh.is_metered else "")

    def silence_servers(self) -> None:
        for server in self._servers:
            network.silence(self.spaces[server])

    def end_silence(self) -> None:
        for server in self._servers:
            network.end_silence(self.spaces[server])

    def server_states(self) -> dict[str, str]:
        """As the device sees them."""
        answer = msgspec.json.decode(self._run(DEVICE, "servers --json"), type=ServersAnswer)
        return {line.node: line.state for line in answer.servers}

    def problems(self) -> list[str]:
        """Why the mesh is not in the state that its case means. A device that does not know the spare pays nothing for it."""
        states = self.server_states()
        expected = "away" if self.mesh.is_silent else "up"
        problems = [] if self.mesh.is_silent else self.link_problems()
        for server in self._servers:
            if states.get(server) != expected:
                problems.append(f"at the device, {server} is {states.get(server, 'not listed')} instead of {expected}")
        return problems


def measure(*, others: int, settle_s: float, count_s: float, captures: Path | None, pin: frozenset[int] | None) -> Servers:
    """The silence lasts as long as the counting. The arguments and errors are those of `measure.measure`."""
    if captures:
        prepare_captures(captures)
    with Scope(pinned_cores=pin) as scope, ExitStack() as networks:
        sites = [IdleSite(mesh, scope, networks, others) for mesh in MESHES]
        for site in sites:
            site.start()
        if captures:
            for site in sites:
                site.capture(captures)
        time.sleep(settle_s)
        silent = [site for site in sites if site.mesh.is_silent]
        for site in silent:
            site.silence_servers()
        counts = _count(sites, count_s)
        problems = {site: site.problems() for site in sites}
        back_s = _time_returns(silent)
        for site in silent:
            if site not in back_s:
                problems[site].append(f"the device is not back {_RETURN_S:g} s after its servers")
        usages = [MeshUsage(site.mesh, tuple(counts[site]), back_s.get(site), tuple(problems[site])) for site in sites]
    return Servers(seconds=count_s, others=others, usages=usages)


def _count(sites: Sequence[IdleSite], count_s: float) -> dict[IdleSite, list[Traffic]]:
    """The counters of each device at the end of each phase."""
    counts: dict[IdleSite, list[Traffic]] = {site: [] for site in sites}
    began_at = time.monotonic()
    for site in sites:
        network.start_counting(site.spaces[DEVICE])
    for share in PHASE_ENDS:
        time.sleep(max(0.0, began_at + share * count_s - time.monotonic()))
        for site in sites:
            counts[site].append(network.counted(site.spaces[DEVICE]))
    return counts


def _time_returns(sites: Sequence[IdleSite]) -> dict[IdleSite, float]:
    """End the silence. Returns the seconds until each device reaches a server, if it does in time."""
    for site in sites:
        site.end_silence()
    began_at = time.monotonic()
    back_s: dict[IdleSite, float] = {}
    while len(back_s) < len(sites) and time.monotonic() < began_at + _RETURN_S:
        for site in sites:
            if site not in back_s and "up" in site.server_states().values():
                back_s[site] = time.monotonic() - began_at
        time.sleep(_POLL_S)
    return back_s
