"""`Operations`: a method for each operation that needs no form of its own."""

# Written by `make docs` from the declarations in majula/*/operations.py: change those.

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Literal

from majula.api.sdk.requests import ASK_S, Requests
from majula.auth import operations as auth_operations
from majula.auth.operations import RevokedToken, TokenCreateAnswer, TokenLine, TokensAnswer
from majula.config import operations as config_operations
from majula.config.operations import AcceptFileLossAnswer, ConfigDocument, OffersAnswer
from majula.election import operations as election_operations
from majula.election.operations import ElectionsAnswer
from majula.identity import operations as identity_operations
from majula.identity.operations import (
    ConfirmAnswer,
    IdentityAnswer,
    InviteAnswer,
    InviteLine,
    InvitesAnswer,
    RemoveNodeAnswer,
    ServersAnswer,
)
from majula.nats import operations as nats_operations
from majula.nats.operations import NatsAnswer
from majula.operations import ConfigChangeAnswer
from majula.proxy import operations as proxy_operations
from majula.proxy.operations import CertificatesAnswer, NginxAnswer, ProxiesAnswer
from majula.raft import operations as raft_operations
from majula.raft.operations import GroupsAnswer
from majula.routing import operations as routing_operations
from majula.routing.operations import ClientsAnswer, LinkLine, PingAnswer, TraceAnswer, WhyAnswer
from majula.signaling import operations as signaling_operations
from majula.signaling.operations import NetcheckAnswer, RegisteredAnswer
from majula.store import operations as store_operations
from majula.store.operations import AcceptLossAnswer, PurgeAnswer, RemoveAnswer, StoresAnswer
from majula.telemetry import operations as telemetry_operations
from majula.telemetry.operations import FlightAnswer, InfoAnswer, QueuesAnswer, StacksAnswer, StatusAnswer, TasksAnswer
from majula.topics import operations as topics_operations
from majula.topics.operations import TopicsAnswer
from majula.transfer import operations as transfer_operations
from majula.transfer.operations import FilesAnswer, TransferLine, TransfersAnswer
from majula.tunnel import operations as tunnel_operations
from majula.tunnel.operations import TunnelOpenAnswer


class Operations(Requests):
    """A method for each operation that needs no form of its own. Each raises what `ask` raises."""

    async def topics(
        self, pattern: str = "", *, offset: int = 0, limit: int = 1024, node: str = "", timeout_s: float = ASK_S
    ) -> TopicsAnswer:
        """List the topics that have subscribers or a retained value.

        Args:
            pattern: List only the topics that match this pattern. By default, all are listed.
            offset: The number of topics to skip.
            limit: The maximum number of topics, up to 1,024. `of` in the answer is the total.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The topics and patterns, ordered by topic.
        """
        found: TopicsAnswer = await self.ask(
            topics_operations.LIST,
            topics_operations.TopicsRequest(pattern=pattern, offset=offset, limit=limit),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def clients(
        self, client: str = "", *, node: str = "", offset: int = 0, limit: int = 1024, after: str = "", timeout_s: float = ASK_S
    ) -> ClientsAnswer:
        """List the connected clients with their queues and rates, and show which are slow.

        Args:
            client: List only the client with this id. By default, all are listed.
            node: The node whose clients are listed. By default, the node that is asked.
            offset: The number of clients to skip.
            limit: The maximum number of clients, up to 1,024. `of` in the answer is the total.
            after: Begin after this client id, which is the last one of the previous page. Unlike `offset`, this skips no client
                when others leave.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The connected clients, ordered by client id.
        """
        found: ClientsAnswer = await self.ask(
            routing_operations.CLIENTS,
            routing_operations.ClientsRequest(client=client, node=node, offset=offset, limit=limit, after=after),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def disconnect(self, client: str, *, node: str = "", timeout_s: float = ASK_S) -> None:
        """End the session of a client.

        Args:
            client: The client whose session is ended. It may connect again. To keep it out, revoke its token.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        """
        await self.ask(
            routing_operations.DISCONNECT, routing_operations.DisconnectRequest(client=client), node=node, timeout_s=timeout_s
        )

    async def disconnect_link(self, peer: str, *, node: str = "", timeout_s: float = ASK_S) -> None:
        """End the links to a node.

        Args:
            peer: The node whose links to this node are ended. A channel that dials it will dial again. To keep the node out,
                remove that channel.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        """
        await self.ask(routing_operations.UNLINK, routing_operations.UnlinkRequest(peer=peer), node=node, timeout_s=timeout_s)

    async def ping(self, target: str, wait_s: float = 2.0, *, node: str = "", timeout_s: float = ASK_S) -> PingAnswer:
        """Ping another node, and measure the round trip.

        Args:
            target: The node to ping.
            wait_s: The seconds to wait for its answer, at most 8.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The result of a ping.
        Raises:
            NoSuchNode: the node is unknown or unreachable; `majula nodes` lists the reachable ones.
            DeadlineExceeded: the deadline passed before the answer arrived; the request may have been executed.
        """
        found: PingAnswer = await self.ask(
            routing_operations.PING, routing_operations.PingRequest(target=target, wait_s=wait_s), node=node, timeout_s=timeout_s
        )
        return found

    async def trace(self, target: str, wait_s: float = 2.0, *, node: str = "", timeout_s: float = ASK_S) -> TraceAnswer:
        """List the nodes on the path to another node, with the round trip to each.

        Args:
            target: The node at the end of the path. The path begins at the node that is asked.
            wait_s: The seconds to wait for the answer, at most 8.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The path to a node, with its times.
        Raises:
            NoSuchNode: the node is unknown or unreachable; `majula nodes` lists the reachable ones.
            DeadlineExceeded: the deadline passed before the answer arrived; the request may have been executed.
        """
        found: TraceAnswer = await self.ask(
            routing_operations.TRACE,
            routing_operations.TraceRequest(target=target, wait_s=wait_s),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def why(self, target: str, source: str = "", *, node: str = "", timeout_s: float = ASK_S) -> WhyAnswer:
        """Explain how one node reaches another, or what is missing and how to repair it.

        Args:
            target: The node to reach.
            source: The node at which the path begins. By default, the node that answers.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            An explanation of how one node reaches another.
        """
        found: WhyAnswer = await self.ask(
            routing_operations.WHY, routing_operations.WhyRequest(target=target, source=source), node=node, timeout_s=timeout_s
        )
        return found

    async def signaling_nodes(
        self, offset: int = 0, *, limit: int = 1024, node: str = "", timeout_s: float = ASK_S
    ) -> RegisteredAnswer:
        """List the nodes that are registered at this signaling server.

        Args:
            offset: The number of nodes to skip.
            limit: The maximum number of nodes, up to 1,024. `of` in the answer is the total.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The registered nodes, ordered by id.
        Raises:
            NotFound: the name or id in the request does not exist.
        """
        found: RegisteredAnswer = await self.ask(
            signaling_operations.NODES,
            signaling_operations.RegisteredRequest(offset=offset, limit=limit),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def netcheck(self, *, node: str = "", timeout_s: float = ASK_S) -> NetcheckAnswer:
        """Measure whether UDP passes, the node's public address, and its kind of NAT.

        Args:
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The result of a node's check of its network.
        Raises:
            NotFound: the name or id in the request does not exist.
            Unavailable: the node cannot serve this request now, for example because one of its processes restarts; send it
                again later.
        """
        found: NetcheckAnswer = await self.ask(
            signaling_operations.NETCHECK, signaling_operations.NetcheckRequest(), node=node, timeout_s=timeout_s
        )
        return found

    async def connect_to_node(self, target: str, *, node: str = "", timeout_s: float = ASK_S) -> LinkLine:
        """Link to a node through the signaling server, until this node stops or `links disconnect` ends it.

        Args:
            target: The id of a node that uses the same signaling server.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            One link, or one channel that has no link.
        Raises:
            NoRoute: no client with this id is connected; `majula clients` lists the connected ones.
        """
        found: LinkLine = await self.ask(
            signaling_operations.CONNECT, signaling_operations.ConnectNodeRequest(target=target), node=node, timeout_s=timeout_s
        )
        return found

    async def create_token(
        self,
        scopes: Sequence[str],
        note: str = "",
        *,
        clients: Sequence[str] = ("*",),
        expires_in_s: float = 0.0,
        single_use: bool = False,
        messages_per_s: float = 0.0,
        bytes_per_s: float = 0.0,
        node: str = "",
        timeout_s: float = ASK_S,
    ) -> TokenCreateAnswer:
        """Create a token. Only this answer has its secret.

        Args:
            scopes: The rights of the token, each written as `verb:pattern`. A leading `-` denies, and a denial has priority.
                `verb:*` covers every name, and `*:*` covers everything.
            note: The purpose of the token, for people.
            clients: The patterns of the client ids that its sessions may use.
            expires_in_s: The seconds from now until the token expires. By default, it never expires.
            single_use: Make the token valid for one session only.
            messages_per_s, bytes_per_s: The limit for all its sessions together. By default, the token has no limit of its own.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The new token.
        Raises:
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
        """
        found: TokenCreateAnswer = await self.ask(
            auth_operations.CREATE,
            auth_operations.TokenCreateRequest(
                scopes=tuple(scopes),
                note=note,
                clients=tuple(clients),
                expires_in_s=expires_in_s,
                single_use=single_use,
                messages_per_s=messages_per_s,
                bytes_per_s=bytes_per_s,
            ),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def tokens(self, offset: int = 0, *, limit: int = 1024, node: str = "", timeout_s: float = ASK_S) -> TokensAnswer:
        """List the tokens, without their secrets.

        Args:
            offset: The number of tokens to skip.
            limit: The maximum number of tokens, up to 1,024. `of` in the answer is the total.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The tokens. Those that the configuration declares come first, and the others follow in the order of their
            creation.
        """
        found: TokensAnswer = await self.ask(
            auth_operations.LIST, auth_operations.TokensRequest(offset=offset, limit=limit), node=node, timeout_s=timeout_s
        )
        return found

    async def token(self, token: str, *, node: str = "", timeout_s: float = ASK_S) -> TokenLine:
        """Show one token, without its secret.

        Args:
            token: The id of the token, or the name of a token that the configuration declares.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            A token without its secret.
        """
        found: TokenLine = await self.ask(
            auth_operations.SHOW, auth_operations.TokenRequest(token=token), node=node, timeout_s=timeout_s
        )
        return found

    async def revoke_token(self, token: str, *, node: str = "", timeout_s: float = ASK_S) -> RevokedToken:
        """Revoke a token. Its sessions, temporary tunnels, transfers, mapped paths and candidates at this node end.

        Args:
            token: The id of the token, or the name of a token that the configuration declares.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            A token after its revocation.
        Raises:
            Conflict: the name is in use, or another change came first; read the current state and try again.
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
        """
        found: RevokedToken = await self.ask(
            auth_operations.REVOKE, auth_operations.TokenRequest(token=token), node=node, timeout_s=timeout_s
        )
        return found

    async def identity(self, *, node: str = "", timeout_s: float = ASK_S) -> IdentityAnswer:
        """Show this node's id, key, authentication and certificate.

        Args:
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The identity of a node.
        """
        found: IdentityAnswer = await self.ask(
            identity_operations.IDENTITY, identity_operations.IdentityRequest(), node=node, timeout_s=timeout_s
        )
        return found

    async def forget_node(self, node_id: str, *, node: str = "", timeout_s: float = ASK_S) -> None:
        """Forget the key of a node, so that the next key that is seen for its id is kept.

        Args:
            node_id: The node whose key is forgotten.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Raises:
            NotFound: the name or id in the request does not exist.
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
        """
        await self.ask(
            identity_operations.FORGET, identity_operations.ForgetRequest(node_id=node_id), node=node, timeout_s=timeout_s
        )

    async def remove_node(self, node_id: str, *, node: str = "", timeout_s: float = ASK_S) -> RemoveNodeAnswer:
        """Shut a node out of the mesh for good, at the authority. All nodes refuse its key from then on.

        Args:
            node_id: The node to shut out. Every key that has had this id is removed.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The progress of a removal.
        Raises:
            Conflict: the name is in use, or another change came first; read the current state and try again.
            NotFound: the name or id in the request does not exist.
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
            LimitReached: the client has reached a limit; `limit` in the detail names it.
        """
        found: RemoveNodeAnswer = await self.ask(
            identity_operations.REMOVE, identity_operations.RemoveNodeRequest(node_id=node_id), node=node, timeout_s=timeout_s
        )
        return found

    async def invite(
        self, expires_in_s: float = 3600.0, *, node_id: str = "", uses: int = 1, node: str = "", timeout_s: float = ASK_S
    ) -> InviteAnswer:
        """Make an invite, with which a node gets a certificate of this mesh. It is shown only once.

        Args:
            expires_in_s: The seconds from now until the invite expires. The range is a minute to a year.
            node_id: The only node that may use the invite, or a pattern such as `garage-*`. By default, it admits any name that
                has no rights of its own at the authority.
            uses: The number of nodes that may join with the invite.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The new invite.
        Raises:
            Conflict: the name is in use, or another change came first; read the current state and try again.
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
            LimitReached: the client has reached a limit; `limit` in the detail names it.
        """
        found: InviteAnswer = await self.ask(
            identity_operations.INVITE,
            identity_operations.InviteRequest(expires_in_s=expires_in_s, node_id=node_id, uses=uses),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def invites(self, offset: int = 0, *, limit: int = 1024, node: str = "", timeout_s: float = ASK_S) -> InvitesAnswer:
        """List the invites that can still be used, without their secrets.

        Args:
            offset: The number of invites to skip.
            limit: The maximum number of invites, up to 1,024. `of` in the answer is the total.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The open invites, ordered by time of creation.
        Raises:
            Conflict: the name is in use, or another change came first; read the current state and try again.
        """
        found: InvitesAnswer = await self.ask(
            identity_operations.INVITES,
            identity_operations.InvitesRequest(offset=offset, limit=limit),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def revoke_invite(self, invite: str, *, node: str = "", timeout_s: float = ASK_S) -> InviteLine:
        """Revoke an invite. The nodes that have joined with it stay members.

        Args:
            invite: The id of the invite.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            An invite without its secret.
        Raises:
            NotFound: the name or id in the request does not exist.
            Conflict: the name is in use, or another change came first; read the current state and try again.
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
        """
        found: InviteLine = await self.ask(
            identity_operations.REVOKE_INVITE,
            identity_operations.RevokeInviteRequest(invite=invite),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def confirm_members(
        self, nodes: Sequence[str] = (), *, unexpired: bool = False, node: str = "", timeout_s: float = ASK_S
    ) -> ConfirmAnswer:
        """Let members renew their certificates if they joined under a former version, or before the authority was restored.

        Args:
            nodes: The members to confirm.
            unexpired: Also confirm every member whose certificate has not expired.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The result of confirming members.
        Raises:
            NotFound: the name or id in the request does not exist.
            Conflict: the name is in use, or another change came first; read the current state and try again.
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
        """
        found: ConfirmAnswer = await self.ask(
            identity_operations.CONFIRM,
            identity_operations.ConfirmRequest(nodes=tuple(nodes), unexpired=unexpired),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def servers(self, *, node: str = "", timeout_s: float = ASK_S) -> ServersAnswer:
        """List the public nodes of the mesh, and whether they are up.

        Args:
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The public nodes of the mesh, as the asked node knows them.
        Raises:
            Conflict: the name is in use, or another change came first; read the current state and try again.
        """
        found: ServersAnswer = await self.ask(
            identity_operations.SERVERS, identity_operations.ServersRequest(), node=node, timeout_s=timeout_s
        )
        return found

    async def add_server(self, node_id: str, address: str, *, node: str = "", timeout_s: float = ASK_S) -> ServersAnswer:
        """Tell all members of a further public node, or of its new address. Ask the authority.

        A member with a public address, which is to become a further server.

        Args:
            node_id: The id of the member.
            address: The address that it has got by `--public`, as HOST or HOST:PORT.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The public nodes of the mesh, as the asked node knows them.
        Raises:
            NotFound: the name or id in the request does not exist.
            Conflict: the name is in use, or another change came first; read the current state and try again.
            LimitReached: the client has reached a limit; `limit` in the detail names it.
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
        """
        found: ServersAnswer = await self.ask(
            identity_operations.ADD_SERVER,
            identity_operations.AddServerRequest(node_id=node_id, address=address),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def remove_server(self, node_id: str, *, node: str = "", timeout_s: float = ASK_S) -> ServersAnswer:
        """Take a further public node off the list of servers. Ask the authority.

        A further server to take off the list. It stays a member.

        Args:
            node_id: The id of the server.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The public nodes of the mesh, as the asked node knows them.
        Raises:
            NotFound: the name or id in the request does not exist.
            Conflict: the name is in use, or another change came first; read the current state and try again.
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
        """
        found: ServersAnswer = await self.ask(
            identity_operations.REMOVE_SERVER,
            identity_operations.RemoveServerRequest(node_id=node_id),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def config(
        self, *, defaults: bool = True, revision: int = 0, node: str = "", timeout_s: float = ASK_S
    ) -> ConfigDocument:
        """Show the current configuration, without secrets.

        Args:
            defaults: Include every default.
            revision: An earlier revision to show. By default, the current one is shown.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            A configuration. Its secrets are shown as `***`.
        Raises:
            NotFound: the name or id in the request does not exist.
        """
        found: ConfigDocument = await self.ask(
            config_operations.SHOW,
            config_operations.ConfigShowRequest(defaults=defaults, revision=revision),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def change_config(
        self,
        change: dict[str, Any] | None = None,
        *,
        text: str = "",
        revision: int = 0,
        dry_run: bool = False,
        node: str = "",
        timeout_s: float = ASK_S,
    ) -> ConfigChangeAnswer:
        """Change the configuration as one transaction, or test a change.

        Args:
            change: The keys to set, nested as in the file. Null removes a key. An entry of a list is named by its port, group
                or position, as in `{"majula_servers": {"18080": {"hosts": ["garage.local"]}}}`.
            text: The text of a whole file, in place of `change`.
            revision: The revision that must be the current one. Any other is a conflict. By default, the revision is not
                checked.
            dry_run: Show the result, and change nothing.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The changes that were made, or that would be made without `dry_run`.
        Raises:
            Conflict: the name is in use, or another change came first; read the current state and try again.
            ConfigError: the configuration is invalid; `problems` has one line for each error, which begins with its place.
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
            Unavailable: the node cannot serve this request now, for example because one of its processes restarts; send it
                again later.
        """
        found: ConfigChangeAnswer = await self.ask(
            config_operations.CHANGE,
            config_operations.ConfigChangeRequest(change=change, text=text, revision=revision, dry_run=dry_run),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def reload_config(self, *, dry_run: bool = False, node: str = "", timeout_s: float = ASK_S) -> ConfigChangeAnswer:
        """Read the node's configuration file again and apply its changes.

        Args:
            dry_run: Show the result, and change nothing.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The changes that were made, or that would be made without `dry_run`.
        Raises:
            NotFound: the name or id in the request does not exist.
            Conflict: the name is in use, or another change came first; read the current state and try again.
            ConfigError: the configuration is invalid; `problems` has one line for each error, which begins with its place.
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
        """
        found: ConfigChangeAnswer = await self.ask(
            config_operations.RELOAD, config_operations.ReloadRequest(dry_run=dry_run), node=node, timeout_s=timeout_s
        )
        return found

    async def rollback_config(
        self, revision: int = 0, *, dry_run: bool = False, node: str = "", timeout_s: float = ASK_S
    ) -> ConfigChangeAnswer:
        """Restore an earlier revision of the configuration.

        Args:
            revision: The revision to restore. By default, the previous one.
            dry_run: Show the result, and change nothing.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The changes that were made, or that would be made without `dry_run`.
        Raises:
            NotFound: the name or id in the request does not exist.
            Conflict: the name is in use, or another change came first; read the current state and try again.
            ConfigError: the configuration is invalid; `problems` has one line for each error, which begins with its place.
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
            Unavailable: the node cannot serve this request now, for example because one of its processes restarts; send it
                again later.
        """
        found: ConfigChangeAnswer = await self.ask(
            config_operations.ROLLBACK,
            config_operations.RollbackRequest(revision=revision, dry_run=dry_run),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def accept_file_loss(self, file: str, *, node: str = "", timeout_s: float = ASK_S) -> AcceptFileLossAnswer:
        """Let the node go on without a file that has vanished.

        Args:
            file: The file as the finding `file_lost` names it, such as `auth/tokens.json`.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The result of accepting the loss of a file.
        Raises:
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
        """
        found: AcceptFileLossAnswer = await self.ask(
            config_operations.ACCEPT_FILE_LOSS, config_operations.AcceptFileLossRequest(file=file), node=node, timeout_s=timeout_s
        )
        return found

    async def add_channel(
        self,
        type: Literal["server", "client"],
        address: str,
        name: str = "",
        *,
        peer_id: str = "",
        weight: float = 1.0,
        connections: int = 1,
        options: dict[str, Any] | None = None,
        dry_run: bool = False,
        node: str = "",
        timeout_s: float = ASK_S,
    ) -> ConfigChangeAnswer:
        """Add a channel, as a change of the configuration. The answer comes after the channel has started.

        Args:
            type: The side of the channel. A `server` listens, and a `client` connects.
            address: The address, as `host:port`.
            name: A name that no other channel has. By default, it is made from the address.
            peer_id: The only peer that a client channel accepts. By default, it accepts any peer.
            weight: The factor for the cost of paths over the channel.
            connections: The number of connections to one peer. All but the first carry bulk traffic.
            options: Further keys of the channel, written as in the file.
            dry_run: Show the result, and change nothing.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The changes that were made, or that would be made without `dry_run`.
        Raises:
            Conflict: the name is in use, or another change came first; read the current state and try again.
            ConfigError: the configuration is invalid; `problems` has one line for each error, which begins with its place.
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
        """
        found: ConfigChangeAnswer = await self.ask(
            config_operations.ADD_CHANNEL,
            config_operations.ChannelAddRequest(
                type=type,
                address=address,
                name=name,
                peer_id=peer_id,
                weight=weight,
                connections=connections,
                options=options,
                dry_run=dry_run,
            ),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def change_channel(
        self, name: str, change: dict[str, Any], *, dry_run: bool = False, node: str = "", timeout_s: float = ASK_S
    ) -> ConfigChangeAnswer:
        """Change a channel, as a change of the configuration. A new address restarts its links.

        Args:
            name: The name of an existing channel. An unknown name is refused with `not_found`.
            change: The keys to set, nested as in the file. Null removes a key.
            dry_run: Show the result, and change nothing.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The changes that were made, or that would be made without `dry_run`.
        Raises:
            Conflict: the name is in use, or another change came first; read the current state and try again.
            ConfigError: the configuration is invalid; `problems` has one line for each error, which begins with its place.
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
        """
        found: ConfigChangeAnswer = await self.ask(
            config_operations.CHANGE_CHANNEL,
            config_operations.ChannelChangeRequest(name=name, change=change, dry_run=dry_run),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def remove_channel(
        self, name: str, *, dry_run: bool = False, node: str = "", timeout_s: float = ASK_S
    ) -> ConfigChangeAnswer:
        """Remove a channel, as a change of the configuration. Its links end.

        Args:
            name: The name of the channel. Its links end.
            dry_run: Show the result, and change nothing.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The changes that were made, or that would be made without `dry_run`.
        Raises:
            Conflict: the name is in use, or another change came first; read the current state and try again.
            ConfigError: the configuration is invalid; `problems` has one line for each error, which begins with its place.
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
        """
        found: ConfigChangeAnswer = await self.ask(
            config_operations.REMOVE_CHANNEL,
            config_operations.ChannelRemoveRequest(name=name, dry_run=dry_run),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def share(
        self,
        path: str,
        to: Sequence[str] = ("*",),
        *,
        write: bool = False,
        remove: bool = False,
        dry_run: bool = False,
        outward_links: bool = False,
        hard_links: bool = False,
        node: str = "",
        timeout_s: float = ASK_S,
    ) -> ConfigChangeAnswer:
        """Let other nodes use a folder, as a change of the configuration.

        Args:
            path: The absolute path of a folder of the node.
            to: The nodes that may use the folder, in addition to those that already may. `*` matches any text.
            write: Also let these nodes copy files into the folder.
            remove: Withdraw the folder from the nodes of `to`. Without `to`, it is withdrawn from all nodes.
            dry_run: Show the result, and change nothing.
            outward_links: Also let these nodes copy symbolic links into the folder that point out of the copy.
            hard_links: Also let these nodes read files that have several hard links.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The changes that were made, or that would be made without `dry_run`.
        Raises:
            NotFound: the name or id in the request does not exist.
            Conflict: the name is in use, or another change came first; read the current state and try again.
            ConfigError: the configuration is invalid; `problems` has one line for each error, which begins with its place.
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
        """
        found: ConfigChangeAnswer = await self.ask(
            config_operations.SHARE,
            config_operations.ShareRequest(
                path=path,
                to=tuple(to),
                write=write,
                remove=remove,
                dry_run=dry_run,
                outward_links=outward_links,
                hard_links=hard_links,
            ),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def allow(
        self,
        to: str,
        scopes: Sequence[str],
        *,
        remove: bool = False,
        dry_run: bool = False,
        node: str = "",
        timeout_s: float = ASK_S,
    ) -> ConfigChangeAnswer:
        """Give the clients of another node more scopes, as a change of the configuration.

        Args:
            to: The node whose clients get the scopes. `*` matches any text.
            scopes: The scopes, written like those of tokens. Other scopes are not affected.
            remove: Withdraw these scopes.
            dry_run: Show the result, and change nothing.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The changes that were made, or that would be made without `dry_run`.
        Raises:
            NotFound: the name or id in the request does not exist.
            Conflict: the name is in use, or another change came first; read the current state and try again.
            ConfigError: the configuration is invalid; `problems` has one line for each error, which begins with its place.
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
        """
        found: ConfigChangeAnswer = await self.ask(
            config_operations.ALLOW,
            config_operations.AllowRequest(to=to, scopes=tuple(scopes), remove=remove, dry_run=dry_run),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def deny(
        self,
        to: str,
        scopes: Sequence[str],
        *,
        remove: bool = False,
        dry_run: bool = False,
        node: str = "",
        timeout_s: float = ASK_S,
    ) -> ConfigChangeAnswer:
        """Deny scopes to another node, as a change of the configuration. A denial covers its requests and its offers.

        Args:
            to: The node that is denied the scopes. `*` matches any text.
            scopes: The scopes, written like those of tokens. Other scopes are not affected.
            remove: Lift these denials.
            dry_run: Show the result, and change nothing.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The changes that were made, or that would be made without `dry_run`.
        Raises:
            NotFound: the name or id in the request does not exist.
            Conflict: the name is in use, or another change came first; read the current state and try again.
            ConfigError: the configuration is invalid; `problems` has one line for each error, which begins with its place.
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
        """
        found: ConfigChangeAnswer = await self.ask(
            config_operations.DENY,
            config_operations.DenyRequest(to=to, scopes=tuple(scopes), remove=remove, dry_run=dry_run),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def offers(self, *, node: str = "", timeout_s: float = ASK_S) -> OffersAnswer:
        """List the services that the node exposes and the folders that it shares.

        Args:
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The exposed services and shared folders, in the order of the file.
        """
        found: OffersAnswer = await self.ask(
            config_operations.OFFERS, config_operations.OffersRequest(), node=node, timeout_s=timeout_s
        )
        return found

    async def add_tunnel(
        self,
        listen: str,
        target: str,
        name: str = "",
        *,
        proxy_protocol: bool = False,
        dry_run: bool = False,
        protocol: Literal["tcp", "udp"] = "tcp",
        at: str = "",
        check: bool | None = None,
        node: str = "",
        timeout_s: float = ASK_S,
    ) -> ConfigChangeAnswer:
        """Let a port of this node reach a service behind another node, as a change of the configuration.

        Args:
            listen: The address at which this node listens, as `host:port` or as a port of 127.0.0.1.
            target: The node that connects to the service, and the address of the service as that node sees it. Examples are
                `garage:5432` and `garage:10.0.0.7:5432`.
            name: A name that no other tunnel has. By default, it is made from the target.
            proxy_protocol: Tell the service the address of each program, by PROXY protocol version 2.
            dry_run: Show the result, and change nothing.
            protocol: The protocol of the service. A target such as `garage:53/udp` also sets it.
            at: Another node that listens, for a service behind this node. By default, this node listens.
            check: Warn if the service is not exposed, or if its node is unreachable. By default, only the REST API checks.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The changes that were made, or that would be made without `dry_run`.
        Raises:
            Conflict: the name is in use, or another change came first; read the current state and try again.
            ConfigError: the configuration is invalid; `problems` has one line for each error, which begins with its place.
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
        """
        found: ConfigChangeAnswer = await self.ask(
            tunnel_operations.ADD,
            tunnel_operations.TunnelAddRequest(
                listen=listen,
                target=target,
                name=name,
                proxy_protocol=proxy_protocol,
                dry_run=dry_run,
                protocol=protocol,
                at=at,
                check=check,
            ),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def remove_tunnel(
        self, name: str, *, dry_run: bool = False, node: str = "", timeout_s: float = ASK_S
    ) -> ConfigChangeAnswer:
        """Remove a tunnel, as a change of the configuration.

        Args:
            name: The name of the tunnel, which may be a temporary one. Its connections stay open while the node has other
                tunnels or exposes a service.
            dry_run: Show the result, and change nothing.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The changes that were made, or that would be made without `dry_run`.
        Raises:
            NotFound: the name or id in the request does not exist.
            Conflict: the name is in use, or another change came first; read the current state and try again.
            ConfigError: the configuration is invalid; `problems` has one line for each error, which begins with its place.
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
        """
        found: ConfigChangeAnswer = await self.ask(
            tunnel_operations.REMOVE,
            tunnel_operations.TunnelRemoveRequest(name=name, dry_run=dry_run),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def expose(
        self,
        target: str,
        to: Sequence[str] = ("*",),
        *,
        remove: bool = False,
        dry_run: bool = False,
        node: str = "",
        timeout_s: float = ASK_S,
    ) -> ConfigChangeAnswer:
        """Let tunnels of other nodes reach a service through this one, as a change of the configuration.

        Args:
            target: The service that tunnels may reach through this node, by TCP and by UDP. It is a port of 127.0.0.1, an
                address such as `10.0.0.7:5432`, or a network with a range of ports, such as `10.0.0.0/8:8000-8100`.
            to: The nodes whose tunnels may reach the service. They replace the nodes that were allowed before. `*` matches any
                text.
            remove: Withdraw the service from the nodes of `to`. Without `to`, it is withdrawn from all nodes.
            dry_run: Show the result, and change nothing.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The changes that were made, or that would be made without `dry_run`.
        Raises:
            NotFound: the name or id in the request does not exist.
            Conflict: the name is in use, or another change came first; read the current state and try again.
            ConfigError: the configuration is invalid; `problems` has one line for each error, which begins with its place.
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
        """
        found: ConfigChangeAnswer = await self.ask(
            tunnel_operations.EXPOSE,
            tunnel_operations.ExposeRequest(target=target, to=tuple(to), remove=remove, dry_run=dry_run),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def open_tunnel(
        self,
        to: str,
        target: str,
        listen: str = "",
        *,
        for_s: float | None = 30.0,
        name: str = "",
        proxy_protocol: bool = False,
        starts: bool = True,
        protocol: Literal["tcp", "udp"] = "tcp",
        check: bool | None = None,
        node: str = "",
        timeout_s: float = ASK_S,
    ) -> TunnelOpenAnswer:
        """Let a port of this node reach a service behind another node for a time, without a change of the configuration.

        Args:
            to: The node that connects to the service.
            target: The address of the service as that node sees it, or a port of its 127.0.0.1.
            listen: A port of 127.0.0.1 at this node, or `host:port` if the node's `tunnel.listen` allows that. By default, or
                with port 0, the node chooses a free port.
            for_s: The seconds after which the port closes, unless the same client repeats the request. With 0, it closes now.
                With null, it stays open until the tunnel is removed or the node stops.
            name: The name of the tunnel. By default, `temporary-` followed by the port.
            proxy_protocol: Tell the service the address of each program, by PROXY protocol version 2.
            starts: Open the port now. If it is false, the port stays closed until `tunnels.start`.
            protocol: The protocol of the service. A target such as `53/udp` also sets it.
            check: Warn if the service is not exposed, or if its node is unreachable. By default, only the REST API checks.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The temporary tunnel.
        Raises:
            Conflict: the name is in use, or another change came first; read the current state and try again.
            LimitReached: the client has reached a limit; `limit` in the detail names it.
        """
        found: TunnelOpenAnswer = await self.ask(
            tunnel_operations.OPEN,
            tunnel_operations.TunnelOpenRequest(
                to=to,
                target=target,
                listen=listen,
                for_s=for_s,
                name=name,
                proxy_protocol=proxy_protocol,
                starts=starts,
                protocol=protocol,
                check=check,
            ),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def transfers(
        self, peer: str = "", *, id: str = "", wait_s: float = 0.0, node: str = "", timeout_s: float = ASK_S
    ) -> TransfersAnswer:
        """List the file transfers that this node was asked for, with their progress.

        Args:
            peer: List only the transfers with this node. By default, all are listed.
            id: List only the transfer with this id.
            wait_s: The seconds to wait for the next change before answering. If the transfer `id` has ended, the answer comes
                at once.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The transfers, the oldest first. Of those that have ended, the last 100 are kept.
        Raises:
            NotFound: the name or id in the request does not exist.
        """
        found: TransfersAnswer = await self.ask(
            transfer_operations.LIST,
            transfer_operations.TransfersRequest(peer=peer, id=id, wait_s=wait_s),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def cancel_transfer(self, id: str, peer: str = "", *, node: str = "", timeout_s: float = ASK_S) -> TransferLine:
        """Cancel a file transfer, and remove its partial files.

        Args:
            id: The id of the transfer.
            peer: The other node of the transfer. Only a token that is limited to some nodes needs it.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            One transfer.
        Raises:
            NotFound: the name or id in the request does not exist.
        """
        found: TransferLine = await self.ask(
            transfer_operations.CANCEL,
            transfer_operations.TransferCancelRequest(id=id, peer=peer),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def list_files(
        self, peer: str, path: str = "", *, after: str = "", limit: int = 1000, node: str = "", timeout_s: float = ASK_S
    ) -> FilesAnswer:
        """List the folders that another node shares with this one, or the contents of one.

        Args:
            peer: The other node.
            path: A folder or file within `files` of that node. A relative path starts at the first entry. By default, the
                shares are listed.
            after: The value of `next` from the previous page.
            limit: The maximum number of entries on the page.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The shares in the order of `files`, or the contents of a folder, ordered by name.
        Raises:
            NotFound: the name or id in the request does not exist.
            NoSuchNode: the node is unknown or unreachable; `majula nodes` lists the reachable ones.
            NotBuilt: this version of Majula does not implement the operation.
        """
        found: FilesAnswer = await self.ask(
            transfer_operations.FILES,
            transfer_operations.FilesRequest(peer=peer, path=path, after=after, limit=limit),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def proxies(self, *, node: str = "", timeout_s: float = ASK_S) -> ProxiesAnswer:
        """List the proxies, with the health and traffic of their targets.

        Args:
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The proxies, ordered by name.
        """
        found: ProxiesAnswer = await self.ask(
            proxy_operations.LIST, proxy_operations.ProxiesRequest(), node=node, timeout_s=timeout_s
        )
        return found

    async def remove_proxy(self, name: str, *, node: str = "", timeout_s: float = ASK_S) -> None:
        """Remove a proxy.

        Args:
            name: The name of the proxy.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Raises:
            NotFound: the name or id in the request does not exist.
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
            Unavailable: the node cannot serve this request now, for example because one of its processes restarts; send it
                again later.
        """
        await self.ask(proxy_operations.REMOVE, proxy_operations.ProxyRemoveRequest(name=name), node=node, timeout_s=timeout_s)

    async def nginx_config(self, *, node: str = "", timeout_s: float = ASK_S) -> NginxAnswer:
        """Show the configuration of nginx.

        Args:
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The configuration of nginx.
        Raises:
            NotFound: the name or id in the request does not exist.
            Unavailable: the node cannot serve this request now, for example because one of its processes restarts; send it
                again later.
        """
        found: NginxAnswer = await self.ask(
            proxy_operations.CONFIG, proxy_operations.ProxiesRequest(), node=node, timeout_s=timeout_s
        )
        return found

    async def certificates(self, *, node: str = "", timeout_s: float = ASK_S) -> CertificatesAnswer:
        """List the certificates of the proxies.

        Args:
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The certificates. The configured ones come first, in the order of the configuration. The automatic ones follow,
            ordered by host.
        """
        found: CertificatesAnswer = await self.ask(
            proxy_operations.CERTIFICATES, proxy_operations.ProxiesRequest(), node=node, timeout_s=timeout_s
        )
        return found

    async def raft_groups(self, *, node: str = "", timeout_s: float = ASK_S) -> GroupsAnswer:
        """List the Raft groups of all reachable nodes, with their members and leaders.

        Args:
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The Raft groups, ordered by name.
        """
        found: GroupsAnswer = await self.ask(
            raft_operations.LIST, raft_operations.GroupsRequest(), node=node, timeout_s=timeout_s
        )
        return found

    async def elections(
        self, group: str = "", *, offset: int = 0, limit: int = 1024, node: str = "", timeout_s: float = ASK_S
    ) -> ElectionsAnswer:
        """List the candidates of election groups at all reachable nodes.

        Args:
            group: List only the candidates of this group. By default, all groups are listed.
            offset: The number of candidates to skip.
            limit: The maximum number of candidates, up to 1,024. `of` in the answer is the total.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The candidates, ordered by group. Those of one group are in the order in which they get duty.
        Raises:
            NotFound: the name or id in the request does not exist.
        """
        found: ElectionsAnswer = await self.ask(
            election_operations.LIST,
            election_operations.ElectionsRequest(group=group, offset=offset, limit=limit),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def stores(self, *, node: str = "", timeout_s: float = ASK_S) -> StoresAnswer:
        """List the stores that a node offers, with their sizes and the backlogs of their consumers.

        Args:
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The stores that this node offers, ordered by name.
        """
        found: StoresAnswer = await self.ask(
            store_operations.LIST, store_operations.StoresRequest(), node=node, timeout_s=timeout_s
        )
        return found

    async def accept_store_loss(
        self, name: str, wait_s: float = 300.0, *, node: str = "", timeout_s: float = ASK_S
    ) -> AcceptLossAnswer:
        """Let a store go on without the messages that its file or stream has lost.

        Args:
            name: The name of the store.
            wait_s: The seconds to wait for the copy of a damaged file. The copy goes on after that time.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The loss that was accepted.
        Raises:
            NotFound: the name or id in the request does not exist.
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
            Unavailable: the node cannot serve this request now, for example because one of its processes restarts; send it
                again later.
        """
        found: AcceptLossAnswer = await self.ask(
            store_operations.ACCEPT_LOSS,
            store_operations.AcceptLossRequest(name=name, wait_s=wait_s),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def purge_store(self, name: str, *, dry_run: bool = False, node: str = "", timeout_s: float = ASK_S) -> PurgeAnswer:
        """Delete all messages of a store.

        Args:
            name: The name of the store. Its dead letters are another store.
            dry_run: Count the messages, and delete none.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The result of a purge.
        Raises:
            NotFound: the name or id in the request does not exist.
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
            Unavailable: the node cannot serve this request now, for example because one of its processes restarts; send it
                again later.
        """
        found: PurgeAnswer = await self.ask(
            store_operations.PURGE, store_operations.PurgeRequest(name=name, dry_run=dry_run), node=node, timeout_s=timeout_s
        )
        return found

    async def remove_store(
        self, name: str, *, delete: bool = False, force: bool = False, node: str = "", timeout_s: float = ASK_S
    ) -> RemoveAnswer:
        """Remove a store and its dead letters from a node. Their files stay, unless the request deletes them.

        Args:
            name: The name of the store. Its dead letters are removed with it.
            delete: Also delete the SQLite files of both. This also works for a store that was removed earlier.
            force: Delete the files even if messages wait in them, or if their messages cannot be counted.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The result of a removal.
        Raises:
            NotFound: the name or id in the request does not exist.
            Conflict: the name is in use, or another change came first; read the current state and try again.
            ConfigError: the configuration is invalid; `problems` has one line for each error, which begins with its place.
            DiskFull: the disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`.
            Unavailable: the node cannot serve this request now, for example because one of its processes restarts; send it
                again later.
        """
        found: RemoveAnswer = await self.ask(
            store_operations.REMOVE,
            store_operations.RemoveRequest(name=name, delete=delete, force=force),
            node=node,
            timeout_s=timeout_s,
        )
        return found

    async def nats(self, *, node: str = "", timeout_s: float = ASK_S) -> NatsAnswer:
        """Show the server, duty and counts of the bridge to NATS.

        Args:
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The bridge of one node. The counts begin at the start of its process.
        Raises:
            NotFound: the name or id in the request does not exist.
        """
        found: NatsAnswer = await self.ask(nats_operations.SHOW, nats_operations.NatsRequest(), node=node, timeout_s=timeout_s)
        return found

    async def status(self, *, node: str = "", timeout_s: float = ASK_S) -> StatusAnswer:
        """Show what is wrong with the node, and list every role with its process, its restarts and its figures.

        Args:
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The state of a node, its roles and its problems.
        """
        found: StatusAnswer = await self.ask(
            telemetry_operations.STATUS, telemetry_operations.StatusRequest(), node=node, timeout_s=timeout_s
        )
        return found

    async def info(self, *, node: str = "", timeout_s: float = ASK_S) -> InfoAnswer:
        """Show what a client needs to know of this node.

        Args:
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The version, protocol, transports and limits of a node, which a client needs to know.
        """
        found: InfoAnswer = await self.ask(
            telemetry_operations.INFO, telemetry_operations.InfoRequest(), node=node, timeout_s=timeout_s
        )
        return found

    async def flight(self, *, node: str = "", timeout_s: float = ASK_S) -> FlightAnswer:
        """Write the flight recorder to a file, and show it. It has the events of the last minutes.

        Args:
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The events and figures of the last minutes.
        """
        found: FlightAnswer = await self.ask(
            telemetry_operations.FLIGHT, telemetry_operations.FlightRequest(), node=node, timeout_s=timeout_s
        )
        return found

    async def log_level(
        self,
        role: str,
        level: Literal["debug", "info", "warning", "error"],
        for_s: float = 0.0,
        *,
        node: str = "",
        timeout_s: float = ASK_S,
    ) -> None:
        """Set the log level of a role at run time.

        Args:
            role: The role whose level is set. `*` stands for all roles.
            level: The lowest level that is logged.
            for_s: The seconds after which the former level returns. By default, the new level stays.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        """
        await self.ask(
            telemetry_operations.LEVEL,
            telemetry_operations.LevelRequest(role=role, level=level, for_s=for_s),
            node=node,
            timeout_s=timeout_s,
        )

    async def debug_stacks(self, role: str, *, node: str = "", timeout_s: float = ASK_S) -> StacksAnswer:
        """Show the stacks of a role's process.

        Args:
            role: The role to inspect.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The present stack of each thread in the role's process.
        """
        found: StacksAnswer = await self.ask(
            telemetry_operations.STACKS, telemetry_operations.RoleRequest(role=role), node=node, timeout_s=timeout_s
        )
        return found

    async def debug_tasks(self, role: str, *, node: str = "", timeout_s: float = ASK_S) -> TasksAnswer:
        """List the tasks of a role.

        Args:
            role: The role to inspect.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The tasks of a role, and where each waits.
        """
        found: TasksAnswer = await self.ask(
            telemetry_operations.TASKS, telemetry_operations.RoleRequest(role=role), node=node, timeout_s=timeout_s
        )
        return found

    async def debug_queues(self, role: str, *, node: str = "", timeout_s: float = ASK_S) -> QueuesAnswer:
        """List the queues of a role.

        Args:
            role: The role to inspect.
            node: The node of the mesh that answers. By default, this client's node.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The bounded queues of a role.
        """
        found: QueuesAnswer = await self.ask(
            telemetry_operations.QUEUES, telemetry_operations.RoleRequest(role=role), node=node, timeout_s=timeout_s
        )
        return found
