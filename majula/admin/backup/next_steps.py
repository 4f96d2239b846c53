"""What the operator still has to do after `majula restore`."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path

from majula.actors.io import proxy_file
from majula.admin.backup import archive
from majula.admin.backup.archive import Manifest
from majula.api import folders
from majula.config import NodeConfig
from majula.config.channels import has_links
from majula.config.moving import authority_channel, dialing_channel
from majula.config.schema.node import RaftGroup
from majula.config.values import split_address
from majula.datadir import load_file
from majula.errors import ConfigError
from majula.identity.files import AUTHORITY_KEY, load_removals, load_server_book
from majula.proxy.entries import decode_entries
from majula.proxy.installation import missing_programs
from majula.signaling.forward_proxy import read_proxy, variables_of
from majula.system import HAS_SYSTEMD
from majula.system.files import AND_THEN, command_for, quoted


def left_to_do(
    config: NodeConfig, manifest: Manifest, moved: Mapping[str, Path], *, archive_name: str, has_service: bool
) -> Iterator[str]:
    """A sentence for each step. moved: the new place of each file that the configuration names, by the old one."""
    yield "the old machine must stay off: it has the same keys"
    yield from _network(config)
    yield from _moves(config)
    yield from _further_servers(config)
    yield from _kept_proxy(config)
    if not has_service:
        yield f"to start the node at {'boot' if HAS_SYSTEMD else 'logon'}, run `majula up --service`"
    for share in config.files:
        if not os.path.isdir(share.path):
            yield f"the shared folder {quoted(share.path)} is missing: bring it back, or change it in the node's file"
    for old, new in moved.items():
        yield f"the node now uses {quoted(new)}, a copy of {quoted(old)}: if a tool renews that, name it again in the file"
    yield "revoke again the tokens and rights that you withdrew after the backup; tokens made since are unknown"
    yield "repeat other changes since the backup, such as denials, exposed ports and sites"
    if Path(config.data_dir, AUTHORITY_KEY).exists():
        yield "all invites are void; removals since the backup come back from the members, so check `majula nodes --all`"
        yield (
            "no member renews its certificate until you confirm it: `majula cluster confirm` lists them, also those that"
            " joined after the backup once they are linked; `majula cluster confirm --all` confirms them"
        )
    if config.stores:
        yield "stores are as in the backup: later messages are gone, and jobs finished since run again"
    for group in config.raft:
        if not group.learner:
            yield _group(group, manifest, archive_name, has_links=has_links(config))
    for what in manifest.left_out:
        yield f"the backup was made without {what}"


def _network(config: NodeConfig) -> Iterator[str]:
    names = set(_sites(config))
    ports = {("TCP", split_address(address)[1]) for address in config.proxy.addresses.values()}
    for channel in config.channels:
        if channel.type == "server":
            ports.add((channel.transport.upper(), split_address(channel.listen_addr)[1]))
    if public := config.public:
        # Members that were offline at a move, and only they, still need a former address.
        for served in public.served:
            ports |= {(kind, port) for kind in ("TCP", "UDP") for port in (served.port, served.port + 1)}
        host = split_address(public.address)[0]
        if _is_name(host):
            names.add(host)
        else:
            where = "each member that it names as offline" if authority_channel(config) is None else "the authority"
            yield (
                f"members dial the IP address {host}: give it to this machine. Else run `majula up --public NEW` here, and the"
                f" line that it prints at {where}"
            )
    if names:
        yield f"in DNS, let {', '.join(sorted(names))} lead to this machine; nodes that dial a name follow by themselves"
    if ports:
        yield "open the ports " + ", ".join(f"{kind} {port}" for kind, port in sorted(ports))
    if config.proxy.addresses:
        yield from missing_programs(has_acme=config.proxy.acme is not None)


def _moves(config: NodeConfig) -> Iterator[str]:
    """The steps for a changed public address: the archive does not know of a later `majula up --public`."""
    if public := config.public:
        if public.former:
            yield f"members that have missed a move dial {', '.join(public.former)}: if you can, let that lead here too"
        yield f"if the server has left {public.address} since the backup, run `majula up --public` with its present address"
    if dialing_channel(config) is not None:
        server = "server" if config.public is None else "authority"
        yield (
            f"if the {server} has moved since the backup and this node does not link, repeat `majula up --public` there, and"
            " run the line that it prints here"
        )


def _further_servers(config: NodeConfig) -> Iterator[str]:
    """The steps by which the members find an authority with a new address."""
    data_dir = Path(config.data_dir)
    if config.public is None or not (data_dir / AUTHORITY_KEY).exists():
        return
    with suppress(ConfigError):  # the node reports it
        if names := [server.node for server in load_server_book(data_dir).servers(load_removals(data_dir).entries)]:
            yield f"for a new address, run `majula up --public NEW`: the members follow by way of {' or '.join(names)}"
    yield "if the mesh has got a further server since the backup, and no member links, run `majula servers add NAME ADDRESS`"


def _kept_proxy(config: NodeConfig) -> Iterator[str]:
    if variables_of(os.environ) is not None:  # `up` has replaced the setting of the archive, and said so
        return
    with suppress(ValueError):  # the node reports it
        if kept := proxy_file.read_variables(Path(config.data_dir)).https_proxy:
            yield (
                f"the node keeps the proxy {read_proxy(kept).address}: in another network, run `majula up` with its"
                " HTTPS_PROXY, or with an empty one"
            )


def _is_name(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return True
    return False


def _sites(config: NodeConfig) -> Iterator[str]:
    with suppress(ConfigError, OSError):  # the node reports it
        entries = load_file(Path(config.data_dir, "proxies.json"), lambda data: decode_entries(data, config.node_id))
        if entries is None:
            return
        for proxy in entries.proxies.values():
            yield from filter(_is_name, proxy.hosts)


def _group(group: RaftGroup, manifest: Manifest, archive_name: str, *, has_links: bool) -> str:
    name = group.group
    others = [node for node in group.peers if node != manifest.node_id]
    if not others and name in manifest.voters:
        text = f"the Raft group {name} has the keys of the backup"
        if not has_links:
            return text
        return (
            f"{text}. It serves only if it lives on at none of the nodes that it knows: see `majula raft status {quoted(name)}`"
        )
    if not others:
        return f"the archive lacks the Raft group {name}, so it does not begin: `majula raft status {quoted(name)}` says more"
    if len(others) == 1:
        text = f"the Raft group {name} has no majority without this member: `majula raft status {quoted(name)}` names the repair"
    else:
        text = f"the Raft group {name} gets its copy from {', '.join(others)}: check `majula raft status {quoted(name)}`"
    if name not in manifest.voters:
        return text
    entry = quoted(f"{archive.RAFT}/{name}")
    steps = (
        f"tar -xf {'ARCHIVE' if archive_name == '-' else quoted(archive_name)} {entry}",
        "majula down",
        command_for("move", Path(group.dbpath), Path(f"{group.dbpath}.old")),
        f"majula raft restore {quoted(name)} {entry} {quoted(folders.node_file())}",
        "majula up",
    )
    return f"{text}. Only if all its members were lost, run at one of them:\n      {AND_THEN.join(steps)}"
