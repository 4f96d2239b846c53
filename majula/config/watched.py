"""The files and folders of a configuration that the main process watches for findings."""

from __future__ import annotations

from majula.config.schema.node import NodeConfig, Tls
from majula.messages.config import WatchedPaths


def watched_paths(config: NodeConfig, secret_files: tuple[str, ...] = ()) -> WatchedPaths:
    listeners = (*(one.tls for one in config.majula_servers), *(one.tcp.tls for one in config.channels))
    keys = [tls.key_file for tls in listeners if isinstance(tls, Tls)]
    if config.nats is not None:
        keys += filter(None, (config.nats.key_file, config.nats.credentials_file))
    groups = filter(None, (group.dbpath for group in config.raft))
    return WatchedPaths(
        disks=(config.data_dir, f"{config.data_dir}/stores", *groups, config.run_dir),
        keys=(*keys, *secret_files),
        group_keys=tuple(one.key_file for one in config.proxy.certificates),
        shares=tuple(share.path for share in config.files),
        written_shares=tuple(share.path for share in config.files if share.write),
    )
