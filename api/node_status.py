"""The status that the control socket of a node answers with.

After pip has replaced the installation, commands must still read the node that runs. So a new field needs a default.
"""

from __future__ import annotations

from typing import Any, get_args

import msgspec

from majula.errors import Unavailable
from majula.findings import AUDIT_NOT_STORED, REMOVALS_NOT_STORED, REVOCATIONS, Finding, Level
from majula.telemetry.operations import RoleLine


class ListenerLine(msgspec.Struct, frozen=True, omit_defaults=True):
    """One listener, with its address as clients use it. reason: why it is closed."""

    name: str
    role: str
    address: str
    reason: str = ""

    @property
    def scheme(self) -> str:
        return self.address.partition(":")[0]


class ConfigState(msgspec.Struct, frozen=True):
    """The fields of `messages.config.Condition`. in_force: the last revision that has waited for no restart; 0: unknown."""

    revision: int
    in_force: int = 0
    restart: tuple[str, ...] = ()
    refused: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()


class NodeStatus(msgspec.Struct, frozen=True, kw_only=True):
    """A node as its main process sees it. `StatusAnswer` explains the fields that both have."""

    node_id: str
    version: str
    state: str
    problem: str = ""
    warnings: tuple[str, ...] | None = None
    """The texts of the warnings; None: the node is older than version 0.3, and has no `findings` either."""
    findings: tuple[Finding, ...] = ()
    up_s: float
    data_dir: str
    run_dir: str
    addresses: tuple[ListenerLine, ...] = ()
    closed: tuple[ListenerLine, ...] = ()
    insecure: tuple[str, ...] = ()
    damaged: tuple[str, ...] = ()
    admin_pid: int = 0
    roles: tuple[RoleLine, ...] = ()
    pid: int
    """The process that holds the locks of the node."""
    file: str = ""
    """The real path of the node's file; empty: it has none, or is older than version 0.3."""
    configuration: ConfigState | None = None
    """The state of the configuration; None: not known yet."""

    @property
    def gateway_url(self) -> str | None:
        """The address of the first gateway that listens for HTTP."""
        return next((line.address for line in self.addresses if line.scheme in ("http", "https")), None)

    @property
    def unix_socket(self) -> str | None:
        """The address of the first Unix socket."""
        return next((line.address for line in self.addresses if line.scheme == "unix"), None)

    @property
    def unstored(self) -> list[Finding]:
        """The findings of revocations and removals that the node has only in memory."""
        revocations = (AUDIT_NOT_STORED.name, REVOCATIONS)
        return [one for one in self.findings if (one.code, one.subject) == revocations or one.code == REMOVALS_NOT_STORED.name]


def read_status(values: dict[str, Any]) -> NodeStatus:
    """Read the JSON values of a node of any version. Raises Unavailable if they are malformed."""
    try:
        return msgspec.convert(_known(values) | {"roles": [_known(line) for line in values["roles"]]}, NodeStatus)
    except (msgspec.ValidationError, AttributeError, LookupError, TypeError) as error:
        raise Unavailable(f"this version cannot read the status of the node ({error}): restart the node") from error


def _known(values: dict[str, Any]) -> dict[str, Any]:
    """A status or role in the types of this version: an unknown level is a warning, and a figure of another type is left out."""
    found = [one if one["level"] in get_args(Level) else one | {"level": "warning"} for one in values.get("findings", ())]
    figures = {name: figure for name, figure in values.get("statistics", {}).items() if type(figure) in (int, float, str)}
    return values | {"findings": found, "statistics": figures}
