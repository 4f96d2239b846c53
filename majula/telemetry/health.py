"""The findings of a whole node. The control socket, `status.show`, `/metrics` and the announcement all use `node_findings`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from majula import findings, roles
from majula.findings import Finding
from majula.telemetry.operations import RoleLine

# A role has missed several pings of its supervisor by then.
_SILENT_S: Final = 2.5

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
    return tuple(sorted(dict.fromkeys((*of_tree, *of_machine, *of_roles)), key=findings.rank))


def _absence(line: RoleLine) -> Iterator[Finding]:
    if not line.is_fresh:
        yield _silence(line.role if line.supervisor == roles.RUNNER else line.supervisor)
    elif line.state != "running":
        code = findings.ROLE_QUARANTINED if line.state == "quarantined" else findings.ROLE_DOWN
        yield code(f"{line.role} is {line.state}", role=line.role)
    elif line.silent_s > _SILENT_S:
        yield _silence(line.role)


def _silence(role: str) -> Finding:
    return findings.ROLE_SILENT(f"{role} does not answer", role=role)


class OpenFindings:
    """Tells when findings start and end. A finding stays the same one while only its text changes."""

    def __init__(self) -> None:
        self._open: dict[_Key, Finding] = {}

    def update(self, found: Iterable[Finding]) -> tuple[list[Finding], list[Finding]]:
        """The findings that have started, and those that have ended.

        A role that is down reports nothing, so its own findings stay open until it is back.
        """
        before = self._open
        self._open = {(one.role, one.code, one.subject): one for one in found}
        started = [one for key, one in self._open.items() if key not in before]
        absences = (findings.ROLE_DOWN.name, findings.ROLE_QUARANTINED.name, findings.ROLE_SILENT.name)
        absent = {one.role for one in self._open.values() if one.code in absences}
        ended = []
        for key, one in before.items():
            if key in self._open:
                continue
            if one.role in absent and one.code not in absences:
                self._open[key] = one
            else:
                ended.append(one)
        return started, ended
