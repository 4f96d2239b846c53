"""Read, check and change the configuration of a node. Modules and packages in reading order:

- `schema`: every key with its meaning, bounds and default.
- `load`: from a file to a `LoadedConfig`, or to a list of all problems with line and column.
  `document`: strict YAML; `decode`: from its tree to the structs of the schema; `values`: durations, sizes, addresses.
- `checks`: rules between values, and warnings.
- `files`: the file, secrets, the generated name; `rundir`: paths of sockets; `plain`: plain values without secrets.
- `derive`: the roles that a configuration needs; `role_settings`: the settings and sockets of each.
  `channels`, `issuers`, `nats`, `stores`, `tokens`: checks and settings of these sections.
  `actor`: settings of the config actor.
- `changes`: the configuration of a running node. `fallback`: a start with its last revision.
  `unusable_keys`: going on without a key file.
- `moving`: a new address of the public node, in its own file and in those of its members.
- `watched`: the files and folders that the main process checks. `families`: listening on IPv4 and IPv6 at once.
- `named_rights`, `offers`: what a configuration gives to other nodes.
- `operations`: the declared operations; `template`: the commented templates, from the schema.
- `budgets`: defaults that depend on the machine's memory. `descriptors`: whether the system allows `limits.connections`.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from majula.config.load import DEFAULT_NODE_FILE, LoadedConfig, load_node_config
    from majula.config.rundir import MAX_SOCKET_PATH_BYTES, default_run_dir, run_root
    from majula.config.schema.node import Gateway, Limits, Log, NativePort, NodeConfig, SlowConsumer

__all__ = [
    "DEFAULT_NODE_FILE",
    "MAX_SOCKET_PATH_BYTES",
    "Gateway",
    "Limits",
    "LoadedConfig",
    "Log",
    "NativePort",
    "NodeConfig",
    "SlowConsumer",
    "default_run_dir",
    "load_node_config",
    "run_root",
]

_HOMES = {
    **dict.fromkeys(("DEFAULT_NODE_FILE", "LoadedConfig", "load_node_config"), "majula.config.load"),
    **dict.fromkeys(("MAX_SOCKET_PATH_BYTES", "default_run_dir", "run_root"), "majula.config.rundir"),
    **dict.fromkeys(("Gateway", "Limits", "Log", "NativePort", "NodeConfig", "SlowConsumer"), "majula.config.schema.node"),
}


def __getattr__(name: str) -> Any:
    """Import at first use: clients import `majula.config.operations`, and need no YAML parser for it."""
    home = _HOMES.get(name)
    if home is None:
        raise AttributeError(f"module 'majula.config' has no attribute {name!r}")
    return getattr(import_module(home), name)
