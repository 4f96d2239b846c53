"""A configuration file with its revisions, and the `LiveConfiguration` that runs on them."""

from __future__ import annotations

from pathlib import Path

from majula.config.actor import config_settings
from majula.config.changes.live import LiveConfiguration, Outcome, open_live
from majula.config.changes.revisions import RevisionStore
from majula.config.load import LoadedConfig, Surroundings, read_node_config
from majula.config.operations import ConfigChangeRequest
from majula.config.tokens import declared_of
from majula.errors import DiskFull

TEXT = """\
# mine
node_id: n1
token: default_token  # of the mesh
majula_servers:
  - port: 18080
    auth: token
limits: {connections: 100}
"""


class FullStore(RevisionStore):
    """A store on a full disk, as soon as it is told so."""

    is_full = False

    def put(self, entry: object, text: bytes) -> None:
        if self.is_full:
            raise DiskFull("there is no room")
        super().put(entry, text)  # type: ignore[arg-type] # as it came


class Place:
    """A node's file and its revisions, and the configuration that lives on them."""

    def __init__(self, directory: Path, text: str = TEXT) -> None:
        self.directory = directory
        self.file = directory / "node.yaml"
        self.file.write_bytes(text.encode())
        self.store = FullStore(directory / "config")
        self.started = self.read(text.encode())
        self.live = self.begin(is_first=True)

    def read(self, text: bytes) -> LoadedConfig:
        return read_node_config(text, "node.yaml", Surroundings({}, 1000, self.directory))

    def begin(self, *, is_first: bool) -> LiveConfiguration:
        live = LiveConfiguration(file=self.file, started=self.started, read=self.read, store=self.store)
        self.error = live.begin(is_first=is_first, at=1.0)
        return live

    def restarted(self) -> LiveConfiguration:
        """The node is started again: by what is in the file now."""
        self.started = self.read(self.file.read_bytes())
        return self.begin(is_first=True)

    def change(self, change: dict[str, object] | None = None, **fields: object) -> Outcome:
        return self.live.change(ConfigChangeRequest(change=change, **fields), who="tok-1", at=2.0)  # type: ignore[arg-type] # by name


def running(loaded: LoadedConfig, *, is_first: bool = True) -> LiveConfiguration:
    live = open_live(config_settings(loaded), "n1", lambda cert_file, key_file: "")
    live.begin(is_first=is_first, at=1.0)
    return live


def admitted(live: LiveConfiguration) -> dict[str, str]:
    return {token.name: token.digest for token in declared_of(live.config)}


def is_noticed(live: LiveConfiguration) -> bool:
    return [live.file.watcher.have_secrets_changed() for _ in range(3)] == [False, True, False]
