"""Read, check and change the configuration of a node.

Modules in reading order. `files`, `file_names`, `load` and `revisions` alone access the file system.

- `schema`: every key with its meaning, bounds and default; `keys`: when a change of each takes effect.
- `load`: from a file to a `LoadedConfig`, or to a list of all problems with line and column.
- `document`: strict YAML; `decode`: from its tree to the structs of the schema; `values`: durations, sizes, addresses.
- `rules`: rules between values, and warnings; `reach`: who can reach which listener; `check`: both for `config check`.
- `access`: sharing a folder and allowing a scope, as changes.
- `policy_warnings`: where `mesh.remote_policy` does less or more than it seems to.
- `files`: the file, secrets, the generated name; `rundir`: paths of sockets; `plain`: plain values without secrets.
- `file_names`: names that a system cannot store, or keep apart.
- `derive`: the settings of each role; `children`: actors and sockets that depend on the channels; `channels`: their names and
  addresses, and operations on them.
- `moving`: a new address of the public node, in its own file and in those of its members.
- `nats_schema`: the section `nats`; `nats`: its checks and settings.
- `issuers_schema`: the section `token_issuers`; `issuers`: its checks and settings.
- `watched`: the files and folders that the main process checks.
- `families`: listening on IPv4 and IPv6 at once.
- `tunnel_schema`: the section `tunnel`; `tunnels`: operations on it; `temporary`: tunnels of programs, which are not in the file.
- `live`: the configuration of a running node and its changes; `compare`: differences, and which of them need a restart;
  `outcome`: the answer to a change; `narrowing`: changes that only withdraw access; `engines`: those that would hide messages;
  `editing`: edits of the operator's file; `revisions`: earlier configurations; `actor`: settings of the config actor.
- `entries`: names of the entries of its lists, for the audit. `named_rights`: what it gives to nodes by their names.
- `operations`: the declared operations; `reference` and `template`: the documentation and the templates, from the schema;
  `signaling_server`: the schema of that server's file.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from majula.config.load import DEFAULT_NODE_FILE, LoadedConfig, load_node_config
    from majula.config.rundir import MAX_SOCKET_PATH_BYTES, default_run_dir, run_root
    from majula.config.schema import Gateway, Limits, Log, NativePort, NodeConfig, SlowConsumer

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
    **dict.fromkeys(("Gateway", "Limits", "Log", "NativePort", "NodeConfig", "SlowConsumer"), "majula.config.schema"),
}


def __getattr__(name: str) -> Any:
    """Import at first use: clients import `majula.config.operations`, and need no YAML parser for it."""
    home = _HOMES.get(name)
    if home is None:
        raise AttributeError(f"module 'majula.config' has no attribute {name!r}")
    return getattr(import_module(home), name)
