"""`majula join --new-mesh`: a member changes its mesh, and keeps its name, key, settings and data."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Final

from majula.admin.machine.own_node import OwnNode
from majula.api.cli.output import printable
from majula.config import NodeConfig
from majula.config.files import replace_file
from majula.config.moving import dialing_channel
from majula.datadir import COPY, decode_stored, load_file, store_file
from majula.errors import ConfigError, Unavailable
from majula.identity.certificate import read_certificate, to_pem
from majula.identity.files import ADDRESS, SERVERS, store_certificates
from majula.identity.operations import invite_command
from majula.identity.settings import NODE_CERTIFICATE
from majula.proxy.entries import Entries, decode_entries
from majula.runner.exits import USAGE, NodeExit
from majula.sqlite_file import FAILURES
from majula.system import files
from majula.topics.retained import place_of
from majula.topics.retained_file import FILE as RETAINED_FILE
from majula.topics.retained_file import RetainedFile
from majula.transfer.job import Job

_OF_FORMER_MESH: Final = (SERVERS, ADDRESS, "last_seen.json", "peer_addresses.json", "server_address.*.json")
"""The former removals stay, as the node never deletes that file. It ignores those of another authority."""

_Right = tuple[tuple[str, ...], str]
"""Names of nodes, and what they get."""


def refuse_other_name(node: OwnNode, name: str | None) -> None:
    """Refuse a new name: the node's Raft groups, tunnels and sites have its present one."""
    own = read_certificate(node.certificate).node_id if node.certificate else node.config.node_id
    if name not in (None, own):
        advice = f"leave out --name, and get an invite from `{invite_command(own)}`"
        raise NodeExit(USAGE, f"this machine keeps its name {own} with its data, and cannot become {name}: {advice}")


def store(file: Path, text: bytes, data_dir: Path, certificate: bytes, root: bytes) -> None:
    """Change the mesh of a stopped node.

    The new authority's certificate comes last. Until then the node counts as one of the former mesh, so a command that was
    killed does all of this again.
    """
    replace_file(file, text)
    for pattern in _OF_FORMER_MESH:
        for path in (*data_dir.glob(pattern), *data_dir.glob(pattern + COPY)):
            files.remove(path)
    _drop_foreign_values(data_dir / RETAINED_FILE, read_certificate(certificate).node_id)
    if (data_dir / NODE_CERTIFICATE).exists():  # one without the authority's would be refused
        store_file(data_dir / NODE_CERTIFICATE, to_pem(certificate))
    store_certificates(data_dir, certificate, root)


def _drop_foreign_values(path: Path, node_id: str) -> None:
    """Keep only the node's own retained values. It would pass those of the former mesh on to the new one."""
    with closing(RetainedFile(path)) as file:
        try:
            records = file.read().records
            if records:
                own = {key: value for key, value in records.items() if place_of(value)[1] == node_id}
                file.write(own, is_whole=True)
        except (*FAILURES, Unavailable):
            file.remove()  # The change of the mesh has begun, and must not stop for this file.


def say_kept(config: NodeConfig) -> None:
    """Print what the node keeps for the names of other nodes."""
    lines = [f"{config.node_id} keeps its data, settings and tokens in the new mesh"]
    if rights := [printable(f"  {right}") for right in kept_rights(config)]:
        lines += ["these pass to whichever machine takes the name there, so invite by name:", *rights]
    print("\n".join(lines), flush=True)


def kept_rights(config: NodeConfig) -> Iterator[str]:
    """A line for each entry that names other nodes: their names, and what they get."""
    for names, what in (*_configured(config), *_of_proxies(config), *_of_transfers(config)):
        if others := [name for name in dict.fromkeys(names) if name not in ("", config.node_id)]:
            yield f"{', '.join(others)}: {what}"


def _configured(config: NodeConfig) -> Iterator[_Right]:
    for rule in config.mesh.remote_policy:
        denied = f", and denies {' '.join(rule.deny)}" if rule.deny else ""
        yield rule.nodes, f"a rule of mesh.remote_policy, which allows {' '.join(rule.allow) or 'nothing'}{denied}"
    for exposed in config.tunnel.expose:
        yield exposed.nodes, f"the exposed port {', '.join(exposed.ports)} of {exposed.address}"
    for share in config.files:
        yield share.nodes, f"the shared folder {files.quoted(share.path)}"
    for tunnel in config.tunnel.rules:
        yield (tunnel.node, tunnel.at), f"the tunnel {tunnel.name}"
    for group in config.raft:
        yield (*group.peers, "members added later"), f"the Raft group {group.group}"  # the file has only its founders
    for peer in config.mesh.peers:
        yield (peer.id,), "an entry of mesh.peers"
    for channel in config.channels:
        if channel.type == "client" and channel != dialing_channel(config):
            yield (channel.peer_id or "*",), f"the channel {channel.name} to {channel.remote_addr}"


def _of_proxies(config: NodeConfig) -> Iterator[_Right]:
    entries = Entries()
    with suppress(ConfigError, OSError):  # the node reports it, and serves none of them
        entries = load_file(Path(config.data_dir, "proxies.json"), partial(decode_entries, own_node=config.node_id)) or entries
    for proxy in entries.proxies.values():
        yield tuple(target.node for target in proxy.targets), f"the visitors of the proxy {proxy.name}"
    for mapping in entries.mappings.values():
        yield (mapping.entry.to,), f"the mapped path {mapping.entry.path}"


def _of_transfers(config: NodeConfig) -> Iterator[_Right]:
    for path in sorted(Path(config.data_dir).glob("transfers/*.json")):
        with suppress(ConfigError, OSError):  # the node does not resume it either
            job = load_file(path, partial(decode_stored, kind=Job))
            if job is not None and not job.has_ended:
                yield (job.request.peer,), f"the unfinished transfer {job.id}"
