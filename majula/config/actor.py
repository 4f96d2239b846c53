"""The settings of the config actor: the configuration with which the runner has started the node."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from msgspec import Struct

from majula.config.load import DEFAULT_NAME, DEFAULT_NODE_FILE, LoadedConfig, Surroundings
from majula.config.schema.signaling_server import ServerNode


class ConfigActorSettings(Struct, frozen=True):
    """The settings of the config actor."""

    data_dir: str
    """The node's data directory; tokens and the audit are in its folder `auth`, revisions in `config`."""
    text: bytes = DEFAULT_NODE_FILE.encode()
    """The configuration file at the start of the node, byte for byte."""
    file: str = ""
    """The path of the configuration file; empty: the built-in configuration."""
    name: str = DEFAULT_NAME
    """What messages call the file."""
    directory: str = "/"
    """Base of relative paths."""
    secrets: dict[str, str] = {}
    """Secrets at the start, by reference (`file:PATH`, `env:NAME`)."""
    transports: tuple[str, ...] = ()
    """The transports of gateways. They go into the gateways' settings, as do `version` and `boot_epoch`."""
    version: str = ""
    boot_epoch: int = 0
    is_server: bool = False
    """The file is that of a signaling server."""
    is_managed_node: bool = False
    """The file is that of `majula up` or `join`."""

    def __repr__(self) -> str:
        """Describe the settings without the secrets: they may end up in a traceback."""
        return f"ConfigActorSettings(data_dir={self.data_dir!r}, file={self.file!r})"


def surroundings_at_start(settings: ConfigActorSettings, node_id: str) -> Surroundings:
    """The surroundings in which `settings.text` gives the configuration of the start again."""
    own = Surroundings.own(directory=Path(settings.directory))
    return replace(own, secrets=settings.secrets, node_id=node_id, is_server=settings.is_server)


def config_settings(
    loaded: LoadedConfig,
    *,
    transports: tuple[str, ...] = (),
    version: str = "",
    boot_epoch: int = 0,
    is_managed_node: bool = False,
) -> ConfigActorSettings:
    """The settings of the config actor, for a node that starts with this configuration."""
    return ConfigActorSettings(
        data_dir=loaded.config.data_dir,
        text=loaded.text,
        # A pipe, as in `majula node run <(...)`, cannot be read again or written.
        file=str(loaded.path) if loaded.path is not None and (is_managed_node or loaded.path.is_file()) else "",
        name=loaded.source,
        directory=str(Path.cwd()),
        secrets=loaded.secrets(),
        transports=transports,
        version=version,
        boot_epoch=boot_epoch,
        is_server=isinstance(loaded.config, ServerNode),
        is_managed_node=is_managed_node,
    )
