"""The active configuration of a running node, and the transaction that changes it.

Each change, whether by the file, the API or a rollback, takes three steps:

1. The text is read as at a start, and `validation` checks it against what runs. New stores win their names (`rival_stores`).
2. `persistence` writes it as the next revision. A change by API or rollback also replaces the operator's file.
3. It becomes active. `Outcome.settings` has the new settings of each role that they affect.

If a step fails, nothing has changed. Methods that read or write files block, so the config actor calls them in a thread, one at
a time.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from majula import roles, storage
from majula.config import fallback
from majula.config.actor import ConfigActorSettings, surroundings_at_start
from majula.config.changes.compare import Difference, active_config, differences, values_of
from majula.config.changes.editing import edited
from majula.config.changes.engines import Count
from majula.config.changes.outcome import Outcome
from majula.config.changes.persistence import OperatorFile, RevisionWriter, UnstoredRevision
from majula.config.changes.revisions import RevisionStore, Source
from majula.config.changes.rival_stores import ClaimStores, FindOffers, StoreContest
from majula.config.changes.temporary import TemporaryTunnels
from majula.config.changes.validation import ChangeValidator, Proposal, count_nothing
from majula.config.checks.check import Certificate
from majula.config.checks.reach import reachable, reachable_until_restart
from majula.config.derive import settings_of
from majula.config.descriptors import with_shortages
from majula.config.document import by_key
from majula.config.load import LoadedConfig, read_node_config, read_regular_file
from majula.config.operations import (
    TEXT_NAME,
    ConfigChangeRequest,
)
from majula.config.plain import given_values
from majula.config.role_settings import gateway_role, listening_of
from majula.config.schema.node import NodeConfig
from majula.config.schema.tunnel import Tunnel
from majula.config.unusable_keys import with_former_keys, without_unusable_keys
from majula.config.watched import watched_paths
from majula.errors import ConfigError, ConfigProblem, Conflict, InvalidRequest, MajulaError, NotFound, Unavailable
from majula.gateway.capacity import MAX_DESCRIPTORS
from majula.messages.base import Role
from majula.messages.config import Condition, Listening, RunnerSettings
from majula.operations import ConfigChangeAnswer
from majula.proxy.installation import missing_programs
from majula.tunnel.settings import TunnelSettings

Read = Callable[[bytes], LoadedConfig]
"""Reads and checks the text of the node's file. Raises ConfigError."""

Derive = Callable[..., Mapping[Role, Struct]]
"""The settings of each role, called as `settings_of`."""

Prepare = Callable[[tuple[Listening, ...]], str]
"""Binds these sockets and keeps those in use. Returns why one cannot be bound, or an empty text."""


class LiveConfiguration:
    """The newest revision and the active settings of one node. Call `begin` first.

    Args:
        file: the operator's file, or None if the node runs the built-in configuration.
        started: the configuration at the start of the node.
        read: reads and checks the text of the file.
        store: keeps the revisions.
        derive: returns the settings of each role.
        prepare: binds the listening sockets. Called before a change, and again with the old sockets if the change fails.
        certificate, count, find_offers, is_managed_node: see `ChangeValidator`.
        claim_stores: wins the names of new stores against other nodes.
        descriptors: how many file descriptors each process of the node may open.
    """

    def __init__(
        self,
        *,
        file: Path | None,
        started: LoadedConfig,
        read: Read,
        store: RevisionStore,
        derive: Derive = settings_of,
        certificate: Certificate = lambda cert_file, key_file: "",
        prepare: Prepare = lambda listening: "",
        count: Count = count_nothing,
        find_offers: FindOffers = lambda functions: (),
        claim_stores: ClaimStores = lambda contest: None,
        is_managed_node: bool = False,
        descriptors: int = MAX_DESCRIPTORS,
    ) -> None:
        self.read = read
        self.store = store
        self.file = OperatorFile(file, is_managed=is_managed_node)
        self.writer = RevisionWriter(store, self.file)
        self.validator = ChangeValidator(
            certificate=certificate, count=count, find_offers=find_offers, is_managed_node=is_managed_node
        )
        self._claim_stores = claim_stores
        self._derive = derive
        self._prepare = prepare
        self._descriptors = descriptors

        self._started = started
        self.newest = started
        """The newest revision, with the changes that wait for a restart."""
        # The active configuration without temporary tunnels.
        self._running = started.config
        # What waits for a restart. It is kept because the supervisor asks each second.
        self._waiting: tuple[Difference, ...] = ()

        self.temporary = TemporaryTunnels()
        self._temporary_file = Path(started.config.run_dir) / "tunnels"

        # The encoded settings of each role, at present and at the start of the node.
        self._settings: dict[Role, bytes] = {}
        self._initial_settings = self._encode_settings(started.config)

    # --- state

    @property
    def revision(self) -> int:
        """The number of the newest revision."""
        return self.writer.revision

    @property
    def config(self) -> NodeConfig:
        """The active configuration, which is the newest revision without the changes that need a restart."""
        return self._with_temporary(active_config(self._running, self.newest.config))

    @property
    def tunnel(self) -> Tunnel:
        """The section of the file, without temporary tunnels."""
        return self.newest.config.tunnel

    def settings(self, role: Role) -> bytes | None:
        """The active settings of a role, or None if it has none."""
        return self._settings.get(role)

    def changed(self) -> Mapping[Role, bytes]:
        """The active settings of each role whose settings have changed since the start of the node."""
        return self._changed_since(self._initial_settings)

    def condition(self) -> Condition:
        """The state of the configuration, for `status`."""
        restart = tuple(difference.path for difference in self._waiting)
        return Condition(self.revision, restart=restart, refused=self.file.problems, warnings=self.newest.warnings)

    # --- begin

    def begin(
        self, *, is_first: bool, at: float, now: float = 0.0, unstored: UnstoredRevision | None = None
    ) -> MajulaError | None:
        """Find the active revision. A node that starts uses its file, which becomes a new revision if it changed while the node
        was down. After a restart of the config actor alone, the newest revision stays active.

        Args:
            is_first: the node starts, not only this actor.
            at: seconds since 1970. now: monotonic seconds.
            unstored: the revision that the former config actor could not store.
        Returns:
            why the revision could not be stored. It is active nevertheless.
        """
        text = self.writer.resume(unstored)
        if is_first:
            self._temporary_file.unlink(missing_ok=True)
            if self._started.unusable_keys or self._started.missing_keys:
                self._restore_newest(self._started.text)  # the runner has passed on no reasons
        else:
            if text is not None:
                self._restore_newest(text)
            self.temporary = TemporaryTunnels.restored(storage.read_file(self._temporary_file), now)
        self._activate()
        self.file.begin(self.writer.file_text(self.newest))

        was_edited = is_first and text != self._started.text
        if text is None or was_edited:
            return self.writer.append_at_start(self._started.text, at=at)
        return None

    def _restore_newest(self, text: bytes) -> None:
        try:
            self.newest = without_unusable_keys(self.read(text))
            self.file.problems = self.newest.refusals  # a private key may have become readable
            self._waiting = self._waiting_for_restart(self.newest.config)
        except ConfigError as error:
            # A secret may be missing, for example. The configuration of the start stays.
            self.file.problems = error.problems
            self.newest = self._with_admissions_of(text)

    def _with_admissions_of(self, text: bytes) -> LoadedConfig:
        """The configuration of the start with the tokens and issuers of a text that cannot be read whole.

        A removed entry must stay out. So if these sections cannot be read either, it has no entries.
        """
        values = given_values(text)
        written = {key: values.get(key, []) for key in ("tokens", "token_issuers")}
        try:
            part = self.read(msgspec.json.encode(written))
        except ConfigError:
            written = {key: [] for key in written}
            part = LoadedConfig(replace(self._started.config, tokens=(), token_issuers=()), (), self._started.source)
        return dataclasses.replace(
            self._started,
            config=replace(self._started.config, tokens=part.config.tokens, token_issuers=part.config.token_issuers),
            given=self._started.given | written,
            token_files=part.token_files,
            issuer_files=part.issuer_files,
            unusable_keys=part.unusable_keys,
        )

    # --- change

    def change(self, request: ConfigChangeRequest, *, who: str, at: float) -> Outcome:
        """Carry out `config.change`.

        Raises:
            InvalidRequest, Conflict, ConfigError, DiskFull, Unavailable: nothing has changed.
        """
        if (request.change is None) == (not request.text):
            raise InvalidRequest("give either 'change' or 'text'")
        if request.revision not in (0, self.revision):
            raise Conflict(
                f"the configuration is at revision {self.revision}, not {request.revision}: read it again and repeat the change",
                revision=self.revision,
            )
        if request.change is None:
            return self._apply_named(request.text.encode(), TEXT_NAME, source="api", who=who, at=at, is_dry=request.dry_run)
        text = edited(self.newest.text, request.change)
        try:
            return self._apply(text, source="api", who=who, at=at, is_dry=request.dry_run)
        except ConfigError as error:
            raise ConfigError(problems=by_key(error.located, self._started.source, text)) from None

    def rollback(self, revision: int, *, who: str, at: float, is_dry: bool) -> Outcome:
        """Carry out `config.rollback`: the old text becomes the newest revision.

        Raises:
            NotFound: there is no such revision. And as for `change`.
        """
        if not revision:
            revision = max((number for number in self.store.numbers() if number < self.revision), default=0)
        stored = self.store.read(revision)
        if stored is None:
            raise NotFound(f"there is no revision {revision}" if revision else "there is no earlier revision")
        _, text = stored
        return self._apply_named(text, f"<revision {revision}>", source="rollback", who=who, at=at, is_dry=is_dry)

    def reload(self, *, who: str, at: float, is_dry: bool = False) -> Outcome:
        """Read the operator's file again, and make gateways read their certificates again. `condition` reports problems of the
        file.

        Raises:
            Conflict: the node runs the built-in configuration. ConfigError: the file has problems.
        """
        if self.file.path is None:
            raise Conflict("this node was started without a configuration file, so it cannot read it again")
        digest = fallback.digest_of(None)
        try:
            text = read_regular_file(self.file.path)
            digest = fallback.digest_of(text)
            unstored = self.writer.unstored
            if unstored is not None and text == unstored.file_text:
                text = unstored.text  # the file is behind, and must not undo a withdrawal
            outcome = self._apply(text, source="file", who=who, at=at, is_dry=is_dry)
        except ConfigError as error:
            if not is_dry:
                self.file.refuse(error.problems, digest)
                with suppress(MajulaError):  # `file.not_noted` has the reason
                    self.note_refusal()
            raise
        if is_dry:
            return outcome
        self.file.accept()
        # Gateways also get keys of issuers that seem unchanged. A former config actor may have read others from the same files.
        has_issuers = bool(self.config.token_issuers)
        with_keys = {gateway_role(entry) for entry in self.config.majula_servers if entry.tls is not None or has_issuers}
        affected = with_keys | outcome.settings.keys()
        return replace(outcome, settings={role: encoded for role, encoded in self._settings.items() if role in affected})

    def note_refusal(self) -> None:
        """Let the next start of a node of `majula up` take the active revision, if its file is refused.

        Raises:
            MajulaError: the next start cannot take it. `file.not_noted` has the reason too.
        """
        file = self.file
        if file.path is None or not file.is_managed or not file.problems:
            return
        text = self.newest.text
        note = fallback.Note(
            file_digest=file.refused_digest,
            problems=file.problems,
            data_dir=self.config.data_dir,
            revision=self.revision,
            revision_digest=fallback.digest_of(text),
        )
        try:
            self.writer.check_disk()
            if fallback.noted_text(note) is None:
                raise Conflict(f"revision {self.revision} is not on disk")
            if refusals := without_unusable_keys(self.read(text)).refusals:  # it raises if a secret is gone
                raise ConfigError(problems=refusals)
            if fallback.note_of(file.path) != note:
                fallback.write_note(file.path, note)
        except MajulaError as error:
            file.not_noted = storage.reason_of(error)
            raise
        file.not_noted = ""

    # --- temporary tunnels

    def set_temporary(self, tunnels: TemporaryTunnels) -> dict[Role, bytes]:
        """Apply these temporary tunnels. Returns the new settings of each role whose settings differ.

        Raises:
            Conflict: a port cannot be bound. Nothing has changed.
        """
        held = listening_of(self.config)
        before = self.temporary
        self.temporary = tunnels
        wanted = listening_of(self.config)
        if wanted != held:
            problem = self._prepare(wanted)
            if problem:
                self.temporary = before
                self._prepare(held)
                raise Conflict(problem)
        return self._activate()

    def store_temporary(self) -> None:
        """Keep the temporary tunnels for the next config actor. It may run beside other methods."""
        with suppress(OSError):  # it only matters if this actor restarts, and most clients then repeat their requests
            storage.write_file(self._temporary_file, self.temporary.stored())

    def _with_temporary(self, config: NodeConfig) -> NodeConfig:
        rules = (*config.tunnel.rules, *self.temporary.beside(config.tunnel).rules)
        return replace(config, tunnel=replace(config.tunnel, rules=rules))

    # --- the transaction

    def _apply_named(self, text: bytes, name: str, *, source: Source, who: str, at: float, is_dry: bool) -> Outcome:
        """Apply a text that is not in the node's file. Its problems and warnings begin with `name`."""
        try:
            return self._apply(text, source=source, who=who, at=at, is_dry=is_dry, name=name)
        except ConfigError as error:
            raise ConfigError.of(self._rename_file(error.located, name)) from None

    def _apply(self, text: bytes, *, source: Source, who: str, at: float, is_dry: bool, name: str = "") -> Outcome:
        """Run the transaction, or with `is_dry` only its checks. A `name` replaces that of the file in the warnings."""
        wanted = with_former_keys(self.read(text), self.newest)
        if source == "file" and not is_dry:
            self.file.watcher.awaited_secrets = wanted.token_files
        proposal = self._propose(wanted)
        self.validator.check(proposal)
        waiting = self._waiting_for_restart(wanted.config)
        items, warnings = self.validator.preview(proposal, waiting)
        if name:
            warnings = self._rename_file(warnings, name)

        # After a restart of this actor, `_running` lacks the changes that were applied since the node's start.
        reachable_before = set(reachable(active_config(self._running, self.newest.config)))

        # The text may be the same while a secret that it refers to has changed.
        is_new = not is_dry and (text != self.newest.text or bool(items))
        with self._bind_listeners(proposal):
            self._win_stores(proposal, source, is_dry=is_dry)
            if is_new:
                self.writer.append(self.newest, wanted, source=source, who=who, at=at)
                self._running = active_config(self.config, wanted.config)
                self.newest = wanted
                self._waiting = waiting
                self.temporary = self.temporary.beside(self.tunnel)
        if not is_dry:  # without a new revision too, a key file may have broken or got its former content back
            self.newest = dataclasses.replace(self.newest, unusable_keys=wanted.unusable_keys)

        listeners = reachable_until_restart(active_config(self._running, wanted.config), wanted.config)
        answer = ConfigChangeAnswer(
            self.revision,
            items,
            warnings=tuple(map(str, warnings)),
            reachable=listeners,
            newly_reachable=tuple(line for line in listeners if line not in reachable_before),
            dry_run=is_dry,
        )
        answer = with_shortages(answer, proposal.active_after, self._descriptors)
        if is_dry:
            return Outcome(answer, is_new, settings={})
        return Outcome(answer, is_new, settings=self._activate())

    def _win_stores(self, proposal: Proposal, source: Source, *, is_dry: bool) -> None:
        """Make sure that no other node creates one of the new stores at the same moment.

        Raises:
            Conflict, Unavailable: as `StoreContest`. For the file it is ConfigError, which the node's status then shows.
        """
        contest = StoreContest(proposal.active_before, proposal.active_after, is_dry=is_dry)
        if not contest.functions:
            return
        try:
            self._claim_stores(contest)
        except (Conflict, Unavailable) as error:
            if source == "file":
                raise ConfigError.of([ConfigProblem(error.message, proposal.wanted.source)]) from None
            raise

    def _propose(self, wanted: LoadedConfig) -> Proposal:
        running = active_config(self._running, wanted.config)
        return Proposal(
            former=self.newest,
            wanted=wanted,
            active_before=self.config,
            active_after=self._with_temporary(running),
            running_after=running,
        )

    @contextmanager
    def _bind_listeners(self, proposal: Proposal) -> Iterator[None]:
        """Bind the sockets of a proposal, and release them unless the block makes it the newest revision.

        Raises:
            ConfigError: a socket cannot be bound.
        """
        held = listening_of(proposal.active_before)
        needed = listening_of(proposal.active_after)
        if needed == held:
            yield
            return
        if failures := self._prepare(needed).splitlines():
            proxy = proposal.wanted.config.proxy
            if proxy != proposal.active_before.proxy:
                # Name missing programs too, so that the next attempt does not fail for them.
                failures += missing_programs(has_acme=proxy.acme is not None)
            raise ConfigError.of(ConfigProblem(failure, proposal.wanted.source) for failure in failures)
        try:
            yield
        finally:
            if self.newest is not proposal.wanted:  # it was a dry run, nothing was new, or the revision was not stored
                self._prepare(held)

    def _rename_file(self, problems: Iterable[ConfigProblem], name: str) -> list[ConfigProblem]:
        return [problem._replace(file=name) if problem.file == self._started.source else problem for problem in problems]

    def _waiting_for_restart(self, newest: NodeConfig) -> tuple[Difference, ...]:
        """What a restart would change if `newest` were the newest revision."""
        return differences(values_of(active_config(self._running, newest)), values_of(newest))

    # --- the settings of roles

    def _activate(self) -> dict[Role, bytes]:
        """Watch the secrets of the newest revision and derive the settings of all roles. Return the settings that differ."""
        self.file.watcher.active_secrets = self.newest.token_files
        self.file.watcher.issuer_files = self.newest.issuer_files
        before = self._settings
        self._settings = self._encode_settings(self.config)
        return self._changed_since(before)

    def _changed_since(self, before: Mapping[Role, bytes]) -> dict[Role, bytes]:
        return {role: encoded for role, encoded in self._settings.items() if encoded != before.get(role)}

    def _encode_settings(self, config: NodeConfig) -> dict[Role, bytes]:
        # The node uses some files of its start until it restarts, and then those of the newest revision.
        own_paths = (*self._started.own_paths, *self.newest.own_paths)
        if self.file.path is not None:
            own_paths += (str(self.file.path),)
        runner = RunnerSettings(config.drain_s, listening_of(config), watched_paths(config, self.newest.secret_files))
        by_role = {**self._derive(config, own_paths=own_paths), roles.RUNNER: runner}
        tunnel = by_role.get(roles.TUNNEL)
        if isinstance(tunnel, TunnelSettings):
            by_role[roles.TUNNEL] = self.temporary.with_rights(tunnel)
        return {role: msgspec.msgpack.encode(settings) for role, settings in by_role.items()}


def open_live(
    settings: ConfigActorSettings,
    node_id: str,
    certificate: Certificate,
    prepare: Prepare = lambda listening: "",
    count: Count = count_nothing,
    *,
    find_offers: FindOffers = lambda functions: (),
    claim_stores: ClaimStores = lambda contest: None,
    descriptors: int = MAX_DESCRIPTORS,
) -> LiveConfiguration:
    """The configuration of a running node; call its `begin`. Reads files: call it in a thread.

    Args:
        certificate: see `check.Certificate`. prepare: see `Prepare`. count: see `engines.Count`.
        find_offers: see `rival_stores.FindOffers`. claim_stores, descriptors: see `LiveConfiguration`.
    Raises:
        ConfigError: the configuration of the start cannot be read again.
    """
    # The runner has removed the variables of `env:` secrets. Files of `file:` secrets may change while the node runs.
    at_start = surroundings_at_start(settings, node_id)
    variables = {name: value for name, value in settings.secrets.items() if name.startswith("env:")}
    now = dataclasses.replace(at_start, secrets=variables)
    return LiveConfiguration(
        file=Path(settings.file) if settings.file else None,
        started=read_node_config(settings.text, settings.name, at_start),
        read=lambda text: read_node_config(text, settings.name, now),
        store=RevisionStore(Path(settings.data_dir) / "config"),
        derive=partial(settings_of, transports=settings.transports, version=settings.version, boot_epoch=settings.boot_epoch),
        certificate=certificate,
        prepare=prepare,
        count=count,
        find_offers=find_offers,
        claim_stores=claim_stores,
        is_managed_node=settings.is_managed_node,
        descriptors=descriptors,
    )
