"""Decide whether a running node can take a valid configuration, and warn of what the change will not do.

`majula.config.load` has checked the text by itself. The checks here compare it with what runs. They read files and ask other
roles, so they block.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from msgspec import Struct

from majula.config import fallback
from majula.config.changes.compare import Difference, differences, values_of
from majula.config.changes.engines import Count, refused_engines
from majula.config.changes.outcome import effect_warnings, item_of, new_warnings, restart_warnings
from majula.config.changes.raft_peers import abandoned_groups, refused_peers
from majula.config.changes.rival_stores import FindOffers, refused_stores
from majula.config.checks.check import Certificate, certificates_of, unusable_certificates
from majula.config.checks.rules import refuse_start
from majula.config.checks.tls_files import not_in_force, unusable_client_files, unusable_proxy_files
from majula.config.decode import Places
from majula.config.document import Problems
from majula.config.files import can_write_in, file_signature, has_members
from majula.config.load import LoadedConfig
from majula.config.moving import strands_members
from majula.config.schema.node import NodeConfig, RaftGroup, Tls
from majula.config.unusable_keys import key_warnings
from majula.errors import ConfigError, ConfigProblem
from majula.messages.base import Role
from majula.messages.config import Voters, WaitingCounted
from majula.operations import ConfigItem


def count_nothing(names: Sequence[str]) -> list[WaitingCounted]:
    """Stand in for `Count` where no store runs."""
    return [WaitingCounted(0)] * len(names)


class Proposal(Struct, frozen=True):
    """A change that is not made yet."""

    former: LoadedConfig
    """The newest revision."""
    wanted: LoadedConfig
    """What is to follow it."""
    active_before: NodeConfig
    """The active configuration, with temporary tunnels."""
    active_after: NodeConfig
    """The same after the change. Keys that need a restart keep their values."""
    running_after: NodeConfig
    """`active_after` without temporary tunnels."""


@dataclass(kw_only=True)
class ChangeValidator:
    """Checks changes against the state of the node. The config actor keeps `voters` and `closed_roles` current."""

    certificate: Certificate
    """Returns why a certificate and its key cannot be used."""
    count: Count
    """Asks running stores how many messages wait."""
    find_offers: FindOffers
    """Asks which other nodes offer a store."""
    is_managed_node: bool
    """Whether this is a node of `majula up`, whose file must keep its identity."""

    voters: dict[str, Voters] = field(default_factory=dict)
    """The last report of the member of each Raft group."""
    closed_roles: tuple[Role, ...] = ()
    """The roles that have a closed listener."""

    def check(self, proposal: Proposal) -> None:
        """Raise ConfigError if the node cannot make this change."""
        problems = list(self._refusals_of_file(proposal))
        problems += [ConfigProblem(reason, proposal.wanted.source) for reason in self._refused_steps(proposal)]
        if problems:
            raise ConfigError.of(problems)

    def preview(self, proposal: Proposal, waiting: tuple[Difference, ...]) -> tuple[tuple[ConfigItem, ...], list[ConfigProblem]]:
        """Return the changed keys with their effects, and the warnings.

        Args:
            waiting: what would wait for a restart after the change.
        """
        active = proposal.active_before
        wanted = proposal.wanted.config
        changes = differences(values_of(proposal.former.config), values_of(wanted))
        unusable = self._unusable_files(wanted, changes)
        items = tuple(item_of(difference, waiting, unusable) for difference in changes)

        messages = [
            *effect_warnings(items),
            *abandoned_groups(active, wanted, partial(self.voters_of, active)),
            *_unwritable_log(active, wanted),
            *not_in_force(unusable),
            *restart_warnings(waiting, changes),
        ]
        warnings = [
            *new_warnings(proposal.former, proposal.wanted),
            *key_warnings(proposal.wanted),
            *map(ConfigProblem, messages),
        ]
        if self.closed_roles:  # any other unusable certificate has refused the change
            closed = unusable_certificates(proposal.wanted, self.certificate)
            warnings += [problem._replace(message=f"{problem.message}; its listener stays closed") for problem in closed]
        return items, warnings

    def voters_of(self, active: NodeConfig, entry: RaftGroup) -> tuple[str, ...] | None:
        """The members of a group in the active configuration, as `raft_peers.VotersOf` describes them."""
        path = next((running.dbpath for running in active.raft if running.group == entry.group), entry.dbpath)
        report = self.voters.get(entry.group)
        if report is not None and report.path == path:
            return report.nodes
        if file_signature(Path(path)) is None:
            return ()
        return None

    def _refusals_of_file(self, proposal: Proposal) -> tuple[ConfigProblem, ...]:
        """The refusals of the first check that has some."""
        wanted = proposal.wanted
        certificates = unusable_certificates(wanted, self.certificate, self._awaited_certificates(proposal))
        if wanted.located_refusals:
            return wanted.located_refusals
        if self.is_managed_node:
            lost = fallback.lost_identity(proposal.former, wanted)
            if lost:
                return lost
        if certificates:
            return certificates
        if missing := fallback.new_missing_files(proposal.former, wanted):
            return missing
        return _unsafe_until_restart(proposal)

    def _refused_steps(self, proposal: Proposal) -> list[str]:
        """Why the node cannot get from its present configuration to the wanted one."""
        before = proposal.active_before
        after = proposal.active_after
        reasons = [
            *refused_peers(before.raft, after.raft, partial(self.voters_of, before)),
            *refused_engines(before, after, self.count),
            *refused_stores(before, after, self.find_offers),
        ]
        stranding = strands_members(before, proposal.wanted.config)
        if stranding and has_members(before.data_dir):
            reasons.append(stranding)
        return reasons

    def _awaited_certificates(self, proposal: Proposal) -> set[Tls]:
        """The certificates of closed listeners, unless the change gives them to more listeners. They refuse no change."""
        former = list(certificates_of(proposal.former.config).values())
        wanted = list(certificates_of(proposal.wanted.config).values())
        awaited = {tls for role, tls in certificates_of(proposal.active_before).items() if role in self.closed_roles}
        return {tls for tls in awaited if wanted.count(tls) <= former.count(tls)}

    def _unusable_files(self, wanted: NodeConfig, changes: tuple[Difference, ...]) -> dict[str, str]:
        """Why certificate files cannot be used, by key. They are read if their section changes, or nothing does."""
        sections = {difference.place[0] for difference in changes}
        reasons: dict[str, str] = {}
        if not sections or "proxy" in sections:
            reasons |= unusable_proxy_files(wanted.proxy)
        if not sections or sections & {"nats", "signaling_server"}:
            reasons |= unusable_client_files(wanted, self.certificate)
        return reasons


def _unsafe_until_restart(proposal: Proposal) -> tuple[ConfigProblem, ...]:
    """The refusals of what would run. A new channel listens at once, but the new token that protects it needs a restart."""
    refused = Problems()
    refuse_start(proposal.running_after, Places(), refused)
    advice = "this change relies on a key that needs a restart, so write it to the file and restart the node"
    return tuple(ConfigProblem(f"{advice}. Until then: {message}", proposal.wanted.source) for _, message in refused.found)


def _unwritable_log(before: NodeConfig, after: NodeConfig) -> tuple[str, ...]:
    """The warning for a changed access log whose folder the node can neither make nor write to. It blocks."""
    log = after.access_log
    if log is None or log == before.access_log or can_write_in(Path(log.dir)):
        return ()
    return (f"access_log.dir: nothing is logged until {log.dir} is a folder that the node's user may write to",)
