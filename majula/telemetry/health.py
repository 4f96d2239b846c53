"""The findings of a whole node, and whether it is ready.

The control socket, `status.show`, `/metrics` and the announcement all use `node_findings`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from majula import findings, roles
from majula.findings import Finding
from majula.shedding import SHORT
from majula.telemetry.operations import RoleLine

# A role has missed several pings of its supervisor by then.
_SILENT_S: Final = 2.5
_WARM_UP_S: Final = 2.0
_ABSENCES: Final = (findings.ROLE_DOWN.name, findings.ROLE_QUARANTINED.name, findings.ROLE_SILENT.name)

# The memory of a key of a Raft group, and of a retained value, beside its bytes.
_KEY_BYTES: Final = 230
_RETAINED_BYTES: Final = 800

STARTING: Final = "the start of its roles"
"""What a node lacks to be ready, while nothing more is known."""

_Key = tuple[str, str, str]


def node_findings(state: str, lines: Sequence[RoleLine], of_machine: Iterable[Finding] = ()) -> tuple[Finding, ...]:
    """Everything that is wrong with the node, the gravest first.

    Args:
        state, of_machine: as the runner says.
        lines: all roles, as their supervisors report them.
    """
    of_tree = [finding for line in lines for finding in _absence(line)]
    if not of_tree and state != "serving":
        of_tree.append(findings.NODE_NOT_SERVING(f"the node is {state}", role=roles.RUNNER))
    elif all(line.supervisor != roles.ROOT_SUPERVISOR for line in lines):
        of_tree.append(_silence(roles.ROOT_SUPERVISOR))
    of_roles = (finding for line in lines for finding in line.findings)
    return tuple(sorted(dict.fromkeys((*of_tree, *of_machine, *_filled_memory(lines), *of_roles)), key=findings.rank))


def _absence(line: RoleLine) -> Iterator[Finding]:
    if not line.is_fresh:
        yield _silence(line.role if line.supervisor == roles.RUNNER else line.supervisor)
    elif line.state != "running" and not line.is_changing:
        code = findings.ROLE_QUARANTINED if line.state == "quarantined" else findings.ROLE_DOWN
        yield code(f"{line.role} is {line.state}", role=line.role)
    elif line.silent_s > _SILENT_S:
        yield _silence(line.role)


def _filled_memory(lines: Sequence[RoleLine]) -> Iterator[Finding]:
    """Yield a finding if the node is short of memory without what its connections hold, and its data is the cause."""
    gateways = [
        line.statistics for line in lines if line.role.startswith(roles.GATEWAYS) and line.statistics.get("memory_mark_bytes")
    ]
    if not gateways:
        return
    used_bytes = int(gateways[0]["node_memory_bytes"])
    mark_bytes = min(int(figures["memory_mark_bytes"]) for figures in gateways)
    if used_bytes - total(lines, "", "held_bytes") < SHORT * mark_bytes:
        return

    raft_bytes = total(lines, roles.RAFT_GROUPS, "bytes") + _KEY_BYTES * total(lines, roles.RAFT_GROUPS, "keys")
    # The topic manager and each gateway have a copy.
    retained_bytes = total(lines, roles.TOPIC_MANAGER, "retained_bytes") * (1 + len(gateways))
    retained_bytes += _RETAINED_BYTES * total(lines, roles.GATEWAYS, "retained")
    if 3 * (raft_bytes + retained_bytes) >= used_bytes:
        data = f"Raft groups take about {raft_bytes >> 20} MiB and retained values {retained_bytes >> 20} MiB"
        text = f"the node uses {used_bytes >> 20} MiB, and its mark is {mark_bytes >> 20} MiB: {data}"
        yield findings.MEMORY_FILLED(text, role=roles.RUNNER)


def total(lines: Iterable[RoleLine], role_prefix: str, figure: str) -> int:
    """Return the sum of one figure over the roles that begin with this prefix."""
    return sum(int(line.statistics.get(figure, 0)) for line in lines if line.role.startswith(role_prefix))


def _silence(role: str) -> Finding:
    return findings.ROLE_SILENT(f"{role} does not answer", role=role)


def lacking(state: str, lines: Sequence[RoleLine], *, dialed: int) -> tuple[str, ...]:
    """What a node lacks to be ready, in words.

    It goes by figures and not by findings: those begin only when their cause has lasted for a while.

    Args:
        state, lines: as for `node_findings`.
        dialed: as in `TelemetrySettings`.
    """
    found = [f"the role {line.role}" for line in lines if line.state != "running"]
    supervisors = {roles.ROOT_SUPERVISOR, *(line.role for line in lines if line.role.startswith(roles.SUPERVISORS))}
    have_all_reported = supervisors <= {line.supervisor for line in lines}
    if not found and not (state == "serving" and have_all_reported):
        found.append(STARTING)
    of_router = next((line.statistics for line in lines if line.role == roles.ROUTER), {})
    if dialed != of_router.get("channels_alone", 0) and not of_router.get("nodes_reached"):
        found.append("a link to another node")
    behind = [line.role for line in lines if line.role.startswith(roles.RAFT_GROUPS) and not line.statistics.get("is_caught_up")]
    return (*found, *(f"a current copy of the Raft group {role.removeprefix(roles.RAFT_GROUPS)}" for role in behind))


class OpenFindings:
    """Tells when findings start and end. A finding stays the same one while only its text changes."""

    def __init__(self) -> None:
        self._open: dict[_Key, Finding] = {}

    def update(self, found: Iterable[Finding], lines: Iterable[RoleLine]) -> tuple[list[Finding], list[Finding]]:
        """The findings that have started, and those that have ended.

        A role that is down reports nothing, and one that has just started is still connecting. Meanwhile its own findings stay as
        they were. The state of the node has events of its own.
        """
        found = [one for one in found if one.code != findings.NODE_NOT_SERVING.name]
        unsettled = {line.role for line in lines if line.state != "running" or 0 <= line.up_s < _WARM_UP_S}

        def is_frozen(one: Finding) -> bool:
            return one.role in unsettled and one.code not in _ABSENCES

        before = self._open
        self._open = {key: one for key, one in before.items() if is_frozen(one)}
        self._open |= {(one.role, one.code, one.subject): one for one in found if not is_frozen(one)}
        started = [one for key, one in self._open.items() if key not in before]
        return started, [one for key, one in before.items() if key not in self._open]
