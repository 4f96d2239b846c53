"""Declare the operations on the configuration of a node and on its channels."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Annotated, Any, Literal

import msgspec

from majula import roles
from majula.errors import ConfigError, Conflict, DiskFull, NotFound, Unavailable
from majula.operations import ClientName, FunctionName, ListOffset, Operation, Resource
from majula.operations import ConfigChangeAnswer as ConfigChangeAnswer  # noqa: PLC0414 - programs import it from here
from majula.operations import ConfigItem as ConfigItem  # noqa: PLC0414 - programs import it from here

Weight = Annotated[float, msgspec.Meta(ge=0.01, le=1_000)]
"""Factor for the cost of paths over a channel."""

Connections = Annotated[int, msgspec.Meta(ge=1, le=16)]
"""Number of connections to one peer."""


TEXT_NAME = "<text>"
"""The file name in problems and warnings about the `text` of a `ConfigChangeRequest`."""


def with_file_renamed(lines: Iterable[str], old: str, new: str) -> tuple[str, ...]:
    """Replace the file name `old` in those lines that have the form ``old:line:column: message``.

    This is for clients, which get problems only in that documented form. Within a node, `ConfigProblem` has the file as a field.
    """
    return tuple(new + line.removeprefix(old) if line.startswith(f"{old}:") else line for line in lines)


class AcceptFileLossRequest(msgspec.Struct, frozen=True):
    """A request for the operation `config.accept_loss`.

    file: The file as the finding `file_lost` names it, such as `auth/tokens.json`.
    """

    file: Annotated[str, msgspec.Meta(max_length=64)]


class AcceptFileLossAnswer(msgspec.Struct, frozen=True):
    """The result of accepting the loss of a file.

    was_lost: Whether the node knew of a loss of that file. If not, nothing was changed.
    """

    was_lost: bool


class ConfigShowRequest(msgspec.Struct, frozen=True):
    """A request for the operation `config.show`.

    defaults: Include every default.
    revision: An earlier revision to show. By default, the current one is shown.
    """

    defaults: bool = True
    revision: ListOffset = 0


class ConfigDocument(msgspec.Struct, frozen=True):
    """A configuration. Its secrets are shown as `***`.

    file: The path of its file. It is empty for the built-in configuration.
    restart: The keys of the newest revision that need a restart of the node.
    """

    revision: int
    document: dict[str, Any]
    file: str = ""
    warnings: tuple[str, ...] = ()
    restart: tuple[str, ...] = ()


class ConfigChangeRequest(msgspec.Struct, frozen=True):
    """A request for the operation `config.change`.

    change: The keys to set, nested as in the file. Null removes a key. An entry of a list is named by its port, group or
        position, as in `{"majula_servers": {"18080": {"hosts": ["garage.local"]}}}`.
    text: The text of a whole file, in place of `change`.
    revision: The revision that must be the current one. Any other is a conflict. By default, the revision is not checked.
    dry_run: Show the result, and change nothing.
    """

    change: dict[str, Any] | None = None
    text: str = ""
    revision: ListOffset = 0
    dry_run: bool = False


class RollbackRequest(msgspec.Struct, frozen=True):
    """A request for the operation `config.rollback`.

    revision: The revision to restore. By default, the previous one.
    dry_run: Show the result, and change nothing.
    """

    revision: ListOffset = 0
    dry_run: bool = False


class RevisionsRequest(msgspec.Struct, frozen=True):
    """A request for `config.revisions`. It has no parameters."""


class Revision(msgspec.Struct, frozen=True):
    """One revision.

    source: The origin of the revision, which is `file`, `api` or `rollback`.
    """

    revision: int
    at: str
    who: str
    source: str


class RevisionsAnswer(msgspec.Struct, frozen=True):
    """The stored revisions, the newest first."""

    revisions: tuple[Revision, ...]


class ReloadRequest(msgspec.Struct, frozen=True):
    """A request for the operation `config.reload`.

    dry_run: Show the result, and change nothing.
    """

    dry_run: bool = False


class ChannelsRequest(msgspec.Struct, frozen=True):
    """A request for `channels.list`. It has no parameters."""


class ChannelLine(msgspec.Struct, frozen=True):
    """One configured channel to other nodes. `links.list` has the state of its links.

    type: The side of the channel. A `server` listens, and a `client` connects.
    address: The address, as `host:port`.
    peer_id: The only peer that the channel accepts. It is empty if the channel accepts any peer.
    weight: The factor for the cost of paths over the channel.
    connections: The number of connections to one peer.
    heartbeat_s: The seconds between two heartbeats.
    dead_after_s: The seconds of silence after which a link stalls. If the file sets `dead_after_s` or `inactive_seconds`, the
        link ends then instead.
    tls: The kind of certificate. It is `made` for one that the node has generated, `own` for one that the file names, and `off`
        without TLS.
    is_started: This field is always true.
    """

    name: str
    type: str
    protocol: str
    address: str
    peer_id: str
    weight: float
    connections: int
    heartbeat_s: float
    dead_after_s: float
    tls: str
    is_started: bool = True


class ChannelsAnswer(msgspec.Struct, frozen=True):
    """The configured channels, in the order of the file."""

    channels: tuple[ChannelLine, ...]
    revision: int


class ChannelAddRequest(msgspec.Struct, frozen=True):
    """A request for the operation `channels.add`.

    type: The side of the channel. A `server` listens, and a `client` connects.
    address: The address, as `host:port`.
    name: A name that no other channel has. By default, it is made from the address.
    peer_id: The only peer that a client channel accepts. By default, it accepts any peer.
    weight: The factor for the cost of paths over the channel.
    connections: The number of connections to one peer. All but the first carry bulk traffic.
    options: Further keys of the channel, written as in the file.
    dry_run: Show the result, and change nothing.
    """

    type: Literal["server", "client"]
    address: str
    name: ClientName = ""
    peer_id: ClientName = ""
    weight: Weight = 1.0
    connections: Connections = 1
    options: dict[str, Any] | None = None
    dry_run: bool = False


class ChannelChangeRequest(msgspec.Struct, frozen=True):
    """A request for the operation `channels.change`.

    name: The name of an existing channel. An unknown name is refused with `not_found`.
    change: The keys to set, nested as in the file. Null removes a key.
    dry_run: Show the result, and change nothing.
    """

    name: FunctionName
    change: dict[str, Any]
    dry_run: bool = False


class ChannelRemoveRequest(msgspec.Struct, frozen=True):
    """A request for the operation `channels.remove`.

    name: The name of the channel. Its links end.
    dry_run: Show the result, and change nothing.
    """

    name: FunctionName
    dry_run: bool = False


class ShareRequest(msgspec.Struct, frozen=True):
    """A request for the operation `config.share`.

    path: The absolute path of a folder of the node.
    to: The nodes that may use the folder, in addition to those that already may. `*` matches any text.
    write: Also let these nodes copy files into the folder.
    remove: Withdraw the folder from the nodes of `to`. Without `to`, it is withdrawn from all nodes.
    dry_run: Show the result, and change nothing.
    outward_links: Also let these nodes copy symbolic links into the folder that point out of the copy.
    hard_links: Also let these nodes read files that have several hard links.
    """

    path: Annotated[str, msgspec.Meta(min_length=1, max_length=4_096)]
    to: Annotated[tuple[FunctionName, ...], msgspec.Meta(max_length=256)] = ("*",)
    write: bool = False
    remove: bool = False
    dry_run: bool = False
    outward_links: bool = False
    hard_links: bool = False


class AllowRequest(msgspec.Struct, frozen=True):
    """A request for the operation `config.allow`.

    to: The node whose clients get the scopes. `*` matches any text.
    scopes: The scopes, written like those of tokens. Other scopes are not affected.
    remove: Withdraw these scopes.
    dry_run: Show the result, and change nothing.
    """

    to: FunctionName
    scopes: Annotated[tuple[str, ...], msgspec.Meta(min_length=1)]
    remove: bool = False
    dry_run: bool = False


class DenyRequest(msgspec.Struct, frozen=True):
    """A request for the operation `config.deny`.

    to: The node that is denied the scopes. `*` matches any text.
    scopes: The scopes, written like those of tokens. Other scopes are not affected.
    remove: Lift these denials.
    dry_run: Show the result, and change nothing.
    """

    to: FunctionName
    scopes: Annotated[tuple[str, ...], msgspec.Meta(min_length=1)]
    remove: bool = False
    dry_run: bool = False


class OffersRequest(msgspec.Struct, frozen=True):
    """A request for `offers.list`. It has no parameters."""


class ExposedLine(msgspec.Struct, frozen=True):
    """An entry of `tunnel.expose`.

    address: An address or a network.
    ports: Single ports, and ranges of ports.
    nodes: The nodes that may reach these ports.
    """

    address: str
    ports: tuple[str, ...]
    nodes: tuple[str, ...]


class SharedLine(msgspec.Struct, frozen=True):
    """An entry of `files`.

    write: Whether files may be copied into the folder.
    nodes: The nodes that may use the folder.
    """

    path: str
    write: bool
    nodes: tuple[str, ...]


class OffersAnswer(msgspec.Struct, frozen=True):
    """The exposed services and shared folders, in the order of the file.

    withheld: The number of entries that are left out. A client of another node sees only the entries that name its node, unless
        `mesh.remote_policy` gives it `admin:config`.
    """

    exposed: tuple[ExposedLine, ...]
    shared: tuple[SharedLine, ...]
    withheld: int = 0


SHOW = Operation(
    name="config.show",
    summary="Show the current configuration, without secrets.",
    request=ConfigShowRequest,
    answer=ConfigDocument,
    scope="admin",
    method="GET",
    errors=(NotFound,),
    sdk="config",
    cli="config show",
    role=roles.CONFIG,
)


def _changed_resources(request: ConfigChangeRequest) -> Iterator[Resource]:
    """The Raft groups and stores whose entries a change names."""
    change = request.change or {}
    for group in _entry_names(change.get("raft"), "group"):
        yield "raft", group
    for store in _entry_names(change.get("stores"), "name"):
        yield "store", store


def _entry_names(section: object, name_key: str) -> list[str]:
    """The names in the change of a list: its keys, and those inside its entries. Nothing has validated the change yet."""
    if isinstance(section, dict):
        names = list(section)
        entries = list(section.values())
    elif isinstance(section, list):
        names = []
        entries = section
    else:
        return []
    names += [entry.get(name_key) for entry in entries if isinstance(entry, dict)]
    return [name for name in names if isinstance(name, str)]


CHANGE = Operation(
    name="config.change",
    summary="Change the configuration as one transaction, or test a change.",
    request=ConfigChangeRequest,
    example='{"change": {"log": {"level": "debug"}}, "dry_run": true}',
    answer=ConfigChangeAnswer,
    path="/config",
    method="PATCH",
    one_of=("change", "text"),
    errors=(Conflict, ConfigError, DiskFull, Unavailable),
    sdk="change_config",
    cli="config apply",
    role=roles.CONFIG,
    also_resources=_changed_resources,
)

RELOAD = Operation(
    name="config.reload",
    summary="Read the node's configuration file again and apply its changes.",
    request=ReloadRequest,
    answer=ConfigChangeAnswer,
    idempotent=True,
    errors=(NotFound, Conflict, ConfigError, DiskFull),
    sdk="reload_config",
    cli="config reload",
    role=roles.CONFIG,
)

ROLLBACK = Operation(
    name="config.rollback",
    summary="Restore an earlier revision of the configuration.",
    request=RollbackRequest,
    answer=ConfigChangeAnswer,
    errors=(NotFound, Conflict, ConfigError, DiskFull, Unavailable),
    sdk="rollback_config",
    cli="config rollback",
    role=roles.CONFIG,
)

ACCEPT_FILE_LOSS = Operation(
    name="config.accept_loss",
    summary="Let the node go on without a file that has vanished.",
    request=AcceptFileLossRequest,
    example='{"file": "FILE"}',
    answer=AcceptFileLossAnswer,
    idempotent=True,
    errors=(DiskFull,),
    sdk="accept_file_loss",
    cli="node accept-loss",
    role=roles.CONFIG,
    audit_fields=("file",),
)

REVISIONS = Operation(
    name="config.revisions",
    summary="List the stored revisions of the configuration.",
    request=RevisionsRequest,
    answer=RevisionsAnswer,
    scope="admin",
    method="GET",
    sdk="config_revisions",
    cli="config revisions",
    role=roles.CONFIG,
)

CHANNELS = Operation(
    name="channels.list",
    summary="List the configured channels to other nodes.",
    request=ChannelsRequest,
    answer=ChannelsAnswer,
    method="GET",
    sdk="channels",
    cli="channels list",
    role=roles.CONFIG,
)

ADD_CHANNEL = Operation(
    name="channels.add",
    summary="Add a channel, as a change of the configuration. The answer comes after the channel has started.",
    request=ChannelAddRequest,
    example='{"type": "server", "address": "127.0.0.1:29112", "name": "demo"}',
    answer=ConfigChangeAnswer,
    path="/channels",
    errors=(Conflict, ConfigError, DiskFull),
    sdk="add_channel",
    cli="channels add",
    role=roles.CONFIG,
)

CHANGE_CHANNEL = Operation(
    name="channels.change",
    summary="Change a channel, as a change of the configuration. A new address restarts its links.",
    request=ChannelChangeRequest,
    example='{"name": "demo", "change": {"weight": 2}}',
    answer=ConfigChangeAnswer,
    idempotent=True,
    path="/channels/{name}",
    method="PATCH",
    errors=(Conflict, ConfigError, DiskFull),
    sdk="change_channel",
    cli="channels change",
    role=roles.CONFIG,
)

REMOVE_CHANNEL = Operation(
    name="channels.remove",
    summary="Remove a channel, as a change of the configuration. Its links end.",
    request=ChannelRemoveRequest,
    example='{"name": "demo"}',
    answer=ConfigChangeAnswer,
    path="/channels/{name}",
    method="DELETE",
    errors=(Conflict, ConfigError, DiskFull),
    sdk="remove_channel",
    cli="channels remove",
    role=roles.CONFIG,
)

SHARE = Operation(
    name="config.share",
    summary="Let other nodes use a folder, as a change of the configuration.",
    request=ShareRequest,
    example='{"path": "/tmp/majula-a", "to": ["b"], "write": true}',
    answer=ConfigChangeAnswer,
    idempotent=True,
    errors=(NotFound, Conflict, ConfigError, DiskFull),
    sdk="share",
    cli="share",
    role=roles.CONFIG,
)

ALLOW = Operation(
    name="config.allow",
    summary="Give the clients of another node more scopes, as a change of the configuration.",
    request=AllowRequest,
    example='{"to": "b", "scopes": ["observe:status"]}',
    answer=ConfigChangeAnswer,
    idempotent=True,
    errors=(NotFound, Conflict, ConfigError, DiskFull),
    sdk="allow",
    cli="allow",
    role=roles.CONFIG,
)

DENY = Operation(
    name="config.deny",
    summary="Deny scopes to another node, as a change of the configuration. A denial covers its requests and its offers.",
    request=DenyRequest,
    example='{"to": "b", "scopes": ["publish:demo.>"]}',
    answer=ConfigChangeAnswer,
    idempotent=True,
    errors=(NotFound, Conflict, ConfigError, DiskFull),
    sdk="deny",
    cli="deny",
    role=roles.CONFIG,
)

OFFERS = Operation(
    name="offers.list",
    summary="List the services that the node exposes and the folders that it shares.",
    request=OffersRequest,
    answer=OffersAnswer,
    method="GET",
    sdk="offers",
    role=roles.CONFIG,
)

OPERATIONS = (
    SHOW,
    CHANGE,
    RELOAD,
    ROLLBACK,
    ACCEPT_FILE_LOSS,
    REVISIONS,
    CHANNELS,
    ADD_CHANNEL,
    CHANGE_CHANNEL,
    REMOVE_CHANNEL,
    SHARE,
    ALLOW,
    DENY,
    OFFERS,
)
