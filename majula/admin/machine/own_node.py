"""The node of `majula up` and `majula join`: its files, and how a change of them comes into force."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec

from majula import findings, roles
from majula.admin.machine import background, machine_file
from majula.admin.machine.restart import LaunchSpec, Restart, check_restart, start, stop
from majula.admin.machine.service import Service
from majula.api import folders
from majula.api.console_address import console_url
from majula.api.node_status import NodeStatus
from majula.config import NodeConfig
from majula.config.changes.compare import active_config
from majula.config.changes.revisions import RevisionStore
from majula.config.channels import has_links
from majula.config.fallback import fallback_of
from majula.config.files import host_name, replace_file, shown
from majula.config.load import Surroundings, read_node_config
from majula.config.moving import authority_channel, dialing_channel
from majula.config.unusable_keys import without_unusable_keys
from majula.errors import ConfigError
from majula.identity.certificate import read_certificate
from majula.identity.files import load_authority, load_certificates, unfinished_authority
from majula.identity.operations import NodeId
from majula.runner.exits import ALREADY_RUNNING, BAD_CONFIG, CANNOT_BIND, USAGE, NodeExit
from majula.runner.first_listeners import unbindable
from majula.runner.listeners import not_free
from majula.runner.lock import DirectoryLock
from majula.runner.plan import make_plan
from majula.runner.stored_files import refuse_vanished_certificate
from majula.storage import read_file
from majula.system import files, programs
from majula.system.terminal import held_shutdown_signals


class Options(msgspec.Struct, frozen=True):
    """The options of the command line; None: not given."""

    name: str | None = None
    port: int | None = None
    public: str | None = None
    no_public: bool = False
    new_mesh: bool = False
    source: str | None = None
    """Where the invite is read from."""
    compact: bool = False
    single: bool = False
    metered: bool | None = None
    service: bool = False
    foreground: bool = False
    disable: bool = False


class OwnNode:
    """The node as its files describe it."""

    def __init__(self, options: Options) -> None:
        self._options = options
        self.file = folders.node_file()
        self._service = Service(self.file)
        if options.service:
            self._service.check()
        elif not options.foreground:
            self._service.check_installed()
        fallback = fallback_of(self.file, unbindable, directory=self.file.parent, may_move=options.public is not None)
        self._problems = () if fallback is None else fallback.problems
        self.stored = read_file(self.file) if fallback is None else fallback.loaded.text
        """The text of its file, or of the revision that stands in for a refused one. Empty: it has no file yet, and `config` is
        that of a new node."""
        revisions = folders.data_dir() / "config"
        if not self.stored and self.file.exists() and RevisionStore(revisions).numbers():
            advice = f"the newest file in {files.quoted(revisions)} has its last text, after a first line"
            raise NodeExit(BAD_CONFIG, f"{self.file} is empty; {advice}. To begin anew, delete it")
        self._text = self.stored or machine_file.first_text(host_name(), folders.data_dir())
        self.config = self.read(self._text)
        self.data_dir = Path(self.config.data_dir)
        self.certificate, self.root = load_certificates(self.data_dir)
        """The node's own certificate, and that of its authority; empty: it has none."""
        is_unfinished = unfinished_authority(self.data_dir) is not None
        if is_unfinished and options.public is None:
            refuse_vanished_certificate(self.data_dir)
            raise NodeExit(USAGE, f"`majula up --public HOST` was interrupted here: run it again. {self.how_to_leave()}")
        self.authority = None if is_unfinished else load_authority(self.data_dir)
        """The authority of the mesh; None: this node is not the authority."""

    @property
    def is_in_mesh(self) -> bool:
        return bool(self.certificate) or has_links(self.config)

    @property
    def dials_public_node(self) -> bool:
        return self.authority is None and dialing_channel(self.config) is not None

    @property
    def is_further_server(self) -> bool:
        return self.authority is None and authority_channel(self.config) is not None

    def how_to_leave(self) -> str:
        """A sentence with commands that put the node's files aside."""
        suffix = time.strftime("%Y%m%d-%H%M%S")
        moves = [
            files.command_for("move", path, Path(f"{path}.{suffix}")) for path in (self.file, self.data_dir) if path.exists()
        ]
        return f"To begin anew, put its files aside:\n  {files.AND_THEN.join(['majula down', *moves])}"

    def text_with(self, name: str | None) -> bytes:
        """The file with this name, and with what the options set."""
        if self.certificate:
            certified = read_certificate(self.certificate).node_id
            if name not in (None, certified):
                raise NodeExit(USAGE, f"this machine is {certified} in its mesh, and cannot become {name}. {self.how_to_leave()}")
            name = certified
        text = self._text
        if name is not None:
            try:
                text = machine_file.with_name(text, msgspec.convert(name, NodeId), os.environ)
            except ValueError:
                raise NodeExit(USAGE, f"--name: expected up to 128 letters, digits and ._-, got {name!r}") from None
        if self._options.compact:
            text = machine_file.as_compact(text)
        elif self._options.single:
            text = machine_file.as_single(text)
        if self._options.metered is not None:
            text = machine_file.as_metered(text, is_metered=self._options.metered)
        return text if self._options.port is None else machine_file.with_port(text, self._options.port)

    def check(self, text: bytes) -> NodeConfig:
        """The configuration of this text. Raises if it is invalid, or if a port is in use that it asks for anew."""
        if text != self.stored:
            self._need_valid_file()
        config = self.read(text)
        former = {listener.port for listener in make_plan(self.config).listeners} if self.stored else set()
        for listener in make_plan(config).listeners:
            if not listener.host or listener.port in former:
                continue
            if listener.port == config.majula_servers[0].port:
                option = "--port PORT"
            elif listener.role in (roles.SIGNALING, roles.LINKS + machine_file.CHANNEL):
                option = "--public HOST:PORT"
            else:
                continue  # the node reports those that the user has added
            if reason := not_free(listener):
                raise NodeExit(CANNOT_BIND, f"{reason}; `{option}` chooses another port")
        return config

    def apply(
        self, text: bytes, store_keys: Callable[[], object] | None = None, *, restarts: bool = False, is_final: bool = False
    ) -> None:
        """Let the node run with this file, wait until it is ready, and say so. With `--foreground`, only store the change.

        Args:
            store_keys: called while the node is stopped. It must be fit for pickle.
            restarts: also if nothing changes.
            is_final: the former file does not fit the new keys, so a failure does not bring it back.
        """
        service = self._service
        store = None
        if store_keys is not None or text != self.stored:
            store = partial(_store, self.file, text, self.data_dir, store_keys, is_new=not self.stored)
        pid = background.pid_of(self.data_dir)
        if store is not None or restarts or (pid is not None and self._options.service):
            self._need_valid_file()
        if store is not None and read_file(self.file) != self.stored:
            raise NodeExit(USAGE, f"{self.file} was changed meanwhile: run the command again")
        if pid is None and (in_use := background.data_dir_in_use(self.file)) is not None:
            advice = "take that edit back, or at the machine itself: `majula down`, move the directory, `majula up`"
            raise NodeExit(
                BAD_CONFIG, f"the node runs with data_dir {files.quoted(in_use)}, and its file names another; {advice}"
            )
        if pid is None:
            if store is not None:
                stop(service, self.data_dir)
                store()
            if self._options.foreground:
                self.config = self.read(text)
                self.stored = text
                return
            if self._options.service:
                service.install()
            start(self.file, self.read(text), service, by_unit=service.is_usable)
            words = "is up"
        elif self._options.foreground:
            raise NodeExit(ALREADY_RUNNING, f"{self.config.node_id} runs already (pid {pid}): `majula down` stops it")
        else:
            words = "is up" if self._change(pid, text, store, restarts=restarts, is_final=is_final) else "is up already"
        self.config = self.read(text)
        self.stored = text
        self._say(words, background.until_groups_settle(self.config, background.until_ready(self.config)))

    def _need_valid_file(self) -> None:
        """Raise ConfigError if the node's file is refused.

        The last revision only brings a stopped node back. A change would overwrite the edits, and a restart ignore them.
        """
        if self._problems:
            raise ConfigError(problems=self._problems)

    def _change(self, pid: int, text: bytes, store: Callable[[], None] | None, *, restarts: bool, is_final: bool) -> bool:
        """Restart the running node if that is needed. Returns whether it was."""
        service = self._service
        is_wanted = restarts or store is not None
        if not is_wanted and not self._options.service:
            return False
        config = self.read(text)
        status = background.status_of(self.config)
        in_force = self._text_in_force(status)
        has_edits = bool(self.stored) and in_force != self.stored and not is_final
        if store is not None and has_links(config) and not self.is_in_mesh:  # its new certificate allows no other name
            in_force = machine_file.with_name(in_force, config.node_id, os.environ)
        former = LaunchSpec(in_force, self.read(in_force), service.job.text, service.is_active)
        check_restart(pid, self.file, status, former, config)
        if is_final:
            former = msgspec.structs.replace(former, text=text, config=config)
        if self._options.service:
            service.install()
        # The restart may end the user's last login, and with it a unit that does not outlast logins.
        by_unit = former.by_unit or (service.is_usable and service.outlasts_login)
        new = LaunchSpec(text, config, service.job.text, by_unit)
        gets_new_unit = new.by_unit and (not former.by_unit or former.unit != new.unit)
        if not is_wanted and not gets_new_unit:
            return False
        Restart(self.file, service, former, new, keeps_edits=has_edits).run(store)
        return True

    def _text_in_force(self, status: NodeStatus | None) -> bytes:
        """The file before the edits that wait for a restart.

        If anything else has changed with them or since, the file as it is: to go back must not return a right that was withdrawn.
        """
        number = status.configuration.in_force if status and status.configuration else 0
        with suppress(ConfigError, NodeExit):  # it is damaged, or names a secret that is gone
            if number and (found := RevisionStore(self.data_dir / "config").read(number)):
                running = self.read(found[1])
                if active_config(running, self.config) == running != self.config:
                    return found[1]
        return self.stored

    def _say(self, words: str, status: NodeStatus) -> None:
        print(status.node_id, words)
        if gateway := status.gateway_url:
            print(f"  gateway  {gateway}")
            print(f"  console  {console_url(gateway)}   `majula console` opens it")
        print(f"  file     {files.quoted(self.file)}")
        print(f"  log      {self._service.shown_log}")
        for sentence in findings.sentences(status.findings, "problem"):
            print(f"  problem  {sentence}")
        sys.stdout.flush()

    def become(self) -> None:
        """Replace this process by the node."""
        os.chdir(self.file.parent)
        programs.hand_over(background.RUNNER, [str(self.file)])

    def read(self, text: bytes) -> NodeConfig:
        """The configuration of this text. Raises if it is invalid."""
        loaded = read_node_config(text, shown(self.file), Surroundings.own(directory=self.file.parent))
        if refusals := without_unusable_keys(loaded).refusals:
            raise ConfigError(problems=refusals)
        if not loaded.given.get("data_dir"):  # the default follows the name, and `down` must find it in any case
            raise NodeExit(BAD_CONFIG, f"{self.file} must name its data directory: add `data_dir: {loaded.config.data_dir}`")
        return loaded.config


def _store(file: Path, text: bytes, data_dir: Path, store_keys: Callable[[], object] | None, *, is_new: bool) -> None:
    """Store the keys and the file. Ctrl-C and SIGTERM wait until both are stored."""
    files.make_private_folder(file.parent)
    with held_shutdown_signals():
        lock = DirectoryLock(data_dir)
        try:
            if store_keys is not None:
                store_keys()
            replace_file(file, text, mode=0o600 if is_new else None)
        finally:
            lock.release()
