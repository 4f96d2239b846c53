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
from majula.identity.operations import ConfirmAnswer, IdentityAnswer, InviteAnswer, InviteLine, InvitesAnswer, RemoveNodeAnswer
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
        """List what is subscribed to, and what has a retained value.

        Args:
            pattern: only what it matches; empty: all.
            offset: lines to leave out first.
            limit: lines at most, 1,024 or fewer; `of` in the answer is how many there are.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            The topics and patterns, ordered by topic; `of` is how many there are.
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
        """List the connected clients with their queues, rates and slowness.

        Args:
            client: only this one; empty: all.
            node: the node whose clients are listed; empty: those of the node that is asked.
            offset: lines to leave out first.
            limit: lines at most, 1,024 or fewer; `of` in the answer is how many there are.
            after: begin after this client id, the last one of the previous page. Unlike `offset`, it skips no client when
                others leave.
            timeout_s: seconds to wait for the answer.
        Returns:
            The connected clients, ordered by client id; `of` is how many there are.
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
            client: the client whose session is ended. It may connect again; revoke its token to keep it out.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        """
        await self.ask(
            routing_operations.DISCONNECT, routing_operations.DisconnectRequest(client=client), node=node, timeout_s=timeout_s
        )

    async def disconnect_link(self, peer: str, *, node: str = "", timeout_s: float = ASK_S) -> None:
        """End the links to a node.

        Args:
            peer: the node whose links here are ended. A channel that dials it dials again; remove the channel to keep it out.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        """
        await self.ask(routing_operations.UNLINK, routing_operations.UnlinkRequest(peer=peer), node=node, timeout_s=timeout_s)

    async def ping(self, target: str, wait_s: float = 2.0, *, node: str = "", timeout_s: float = ASK_S) -> PingAnswer:
        """Ask another node for a sign of life, and measure how long it takes.

        Args:
            target: the node that is to answer.
            wait_s: seconds that it may take, at most 8.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
        """Follow the path to another node, each node on the way with its time.

        Args:
            target: the node at the end of the path, which begins at the one that is asked.
            wait_s: seconds that it may take, at most 8.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
        """Say in words how one node reaches another, or what is missing and how to mend it.

        Args:
            target: the node to reach.
            source: the node at which the path begins; empty: the one that answers.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
            offset: nodes to skip.
            limit: nodes at most.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            How a node reaches the world.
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
            target: id of a node that uses the same signaling server.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            One link, or one channel without any.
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
            scopes: `verb:pattern`, with a leading `-` to deny; deny has priority. `verb:*` is every name, `*:*` everything.
            note: its purpose, for people.
            clients: patterns of the client ids that its sessions may use.
            expires_in_s: seconds from now; 0: never.
            single_use: it is valid for one session only.
            messages_per_s, bytes_per_s: limits for all its sessions together; 0: no limit of its own.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
            offset: number of lines to skip.
            limit: maximum number of lines, up to 1,024; `of` in the answer is the total.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            The tokens: those that the configuration declares, then the others by time of creation.
        """
        found: TokensAnswer = await self.ask(
            auth_operations.LIST, auth_operations.TokensRequest(offset=offset, limit=limit), node=node, timeout_s=timeout_s
        )
        return found

    async def token(self, token: str, *, node: str = "", timeout_s: float = ASK_S) -> TokenLine:
        """Show one token, without its secret.

        Args:
            token: the id of the token, or the name of a declared one.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
            token: the id of the token, or the name of a declared one.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
            node_id: the node whose key is to be forgotten.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
            node_id: the node to shut out. Every key that has had this id is removed.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            How far a removal has come.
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
            expires_in_s: seconds from now, a minute to a year.
            node_id: the only node that may use it, or a pattern such as `garage-*`; empty: any name that has no rights of its
                own at the authority.
            uses: how many nodes may join with it.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
            offset: number of lines to skip.
            limit: maximum number of lines, up to 1,024; `of` in the answer is the total.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
            invite: the id of the invite.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
        """Let members renew that joined under a former version, or before the authority was restored.

        Args:
            nodes: the members to confirm.
            unexpired: also every member whose certificate has not expired.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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

    async def config(
        self, *, defaults: bool = True, revision: int = 0, node: str = "", timeout_s: float = ASK_S
    ) -> ConfigDocument:
        """Show the current configuration, without secrets.

        Args:
            defaults: include every default.
            revision: an earlier one; 0: the current one.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            A configuration; secrets are shown as `***`.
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
            change: the keys to set, nested; null removes a key; an entry of a list is named by its port, group or position, as
                in `{"majula_servers": {"18080": {"hosts": ["garage.local"]}}}`.
            text: a whole file instead.
            revision: the expected current one; any other is a conflict. 0: do not check.
            dry_run: show the result without changing anything.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            The changes made, or with `dry_run` those that would be made.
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
            dry_run: show the result without changing anything.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            The changes made, or with `dry_run` those that would be made.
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
            revision: the one to restore; 0: the previous one.
            dry_run: show the result without changing anything.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            The changes made, or with `dry_run` those that would be made.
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
            file: the file as the finding `file_lost` names it, such as `auth/tokens.json`.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
            type: `server` listens, `client` connects.
            address: `host:port`.
            name: a new one; empty: made from the address.
            peer_id: the only peer that a client channel accepts; empty: any.
            weight: factor for the cost of paths over it.
            connections: the number of connections to one peer; all but the first carry bulk traffic.
            options: further keys, as in the file.
            dry_run: show the result without changing anything.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            The changes made, or with `dry_run` those that would be made.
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
            name: the name of an existing channel, else NotFound.
            change: the keys to set, as in the file, nested; null removes a key.
            dry_run: show the result without changing anything.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            The changes made, or with `dry_run` those that would be made.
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
            name: the name of the channel. Its links end.
            dry_run: show the result without changing anything.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            The changes made, or with `dry_run` those that would be made.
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
            path: a folder of the node, absolute.
            to: nodes that may use it, beside those before; `*` matches any text.
            write: these nodes may also copy files into it.
            remove: withdraw it from these nodes; by default from all.
            dry_run: show the result without changing anything.
            outward_links: these nodes may also copy symbolic links into it that point out of the copy.
            hard_links: they may also read files with several hard links.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            The changes made, or with `dry_run` those that would be made.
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
            to: the node whose clients get the scopes; `*` matches any text.
            scopes: the scopes, written like those of tokens; the node keeps its others.
            remove: withdraw these scopes.
            dry_run: show the result without changing anything.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            The changes made, or with `dry_run` those that would be made.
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
        """Deny another node scopes, for what it does here and what it offers, as a change of the configuration.

        Args:
            to: the node that is denied the scopes; `*` matches any text.
            scopes: the scopes, written like those of tokens; the node keeps its others.
            remove: lift these denials.
            dry_run: show the result without changing anything.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            The changes made, or with `dry_run` those that would be made.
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
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
            listen: `host:port` at this node, or a port of 127.0.0.1.
            target: the node that connects to the service, and the address of the service as that node sees it: `garage:5432` or
                `garage:10.0.0.7:5432`.
            name: a new one; empty: made from the target.
            proxy_protocol: tell the service the address of each program, by PROXY protocol version 2.
            dry_run: show the result without changing anything.
            protocol: the protocol of the service; `garage:53/udp` says the same.
            at: another node that listens, for a service behind this one; empty: this one.
            check: warn if the service is not exposed, or its node is away; null: only at the paths of the REST API.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            The changes made, or with `dry_run` those that would be made.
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
            name: the name of the tunnel, also of a temporary one. Its connections stay while the node has other tunnels or
                exposes something.
            dry_run: show the result without changing anything.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            The changes made, or with `dry_run` those that would be made.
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
            target: what tunnels may reach through this node, by TCP and by UDP: a port of 127.0.0.1, an address such as
                `10.0.0.7:5432`, or a network and a range of ports, `10.0.0.0/8:8000-8100`.
            to: nodes whose tunnels may reach it, instead of those before; `*` matches any text.
            remove: withdraw it from these nodes; by default from all.
            dry_run: show the result without changing anything.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            The changes made, or with `dry_run` those that would be made.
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
            to: the node that connects to the service.
            target: address of the service as that node sees it, or a port of its 127.0.0.1.
            listen: a port of 127.0.0.1 at this node, or `host:port` where its `tunnel.listen` allows that; port 0 or empty: a
                free one.
            for_s: the port closes after this time, unless the same client repeats the request; 0 closes it now; null: it stays
                open until it is removed or the node stops.
            name: the name of the tunnel; empty: `temporary-` and the port.
            proxy_protocol: tell the service the address of each program, by PROXY protocol version 2.
            starts: false: the port stays closed until `tunnels.start`.
            protocol: the protocol of the service; a target `53/udp` says the same.
            check: warn if the service is not exposed, or its node is away; null: only at the paths of the REST API.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
            peer: only transfers with this node; empty: all.
            id: only this one.
            wait_s: answer at the next change, or after this time; at once if `id` has ended.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
            id: the id of the transfer.
            peer: its other node; needed only by a token that is limited to some nodes.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
            peer: the other node.
            path: a folder or file in its `files`, relative to the first entry; empty: list the shares.
            after: `next` of the page before.
            limit: most lines of the page.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            Shares in the order of `files`, or the contents of a folder by name.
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
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
            name: the name of the proxy.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            The configured certificates, in the order of the configuration; then the automatic ones, by host.
        """
        found: CertificatesAnswer = await self.ask(
            proxy_operations.CERTIFICATES, proxy_operations.ProxiesRequest(), node=node, timeout_s=timeout_s
        )
        return found

    async def raft_groups(self, *, node: str = "", timeout_s: float = ASK_S) -> GroupsAnswer:
        """List the Raft groups of all reachable nodes, with their members and leaders.

        Args:
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
            group: only this one; empty: all.
            offset: candidates to skip.
            limit: candidates at most.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            The candidates by group, then in the order in which they get duty.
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
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            The stores that this node offers, by name.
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
            name: the name of the store.
            wait_s: how long the copy of a damaged file may take; it goes on after that.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
            name: the name of the store; its dead letters are another store.
            dry_run: only count.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
            name: the name of the store; its dead letters go with it.
            delete: also delete their SQLite files, also of a store that was removed before.
            force: delete them even if messages wait in them, or cannot be counted.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            The bridge of one node. The counts begin with its process.
        Raises:
            NotFound: the name or id in the request does not exist.
        """
        found: NatsAnswer = await self.ask(nats_operations.SHOW, nats_operations.NatsRequest(), node=node, timeout_s=timeout_s)
        return found

    async def status(self, *, node: str = "", timeout_s: float = ASK_S) -> StatusAnswer:
        """Show what is wrong, and every role: process, restarts and their reasons, figures.

        Args:
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            What a client needs to know of a node: version, protocol, surfaces, limits.
        """
        found: InfoAnswer = await self.ask(
            telemetry_operations.INFO, telemetry_operations.InfoRequest(), node=node, timeout_s=timeout_s
        )
        return found

    async def flight(self, *, node: str = "", timeout_s: float = ASK_S) -> FlightAnswer:
        """Write and show the flight recorder: the last minutes of events.

        Args:
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            The last minutes of events and figures.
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
            role: the role; `*`: all roles.
            level: the lowest level that is logged.
            for_s: seconds until the former level returns; 0: it does not.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
            role: the role to inspect.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
            role: the role to inspect.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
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
            role: the role to inspect.
            node: the node of the mesh that answers; empty: this client's.
            timeout_s: seconds to wait for the answer.
        Returns:
            The bounded queues of a role.
        """
        found: QueuesAnswer = await self.ask(
            telemetry_operations.QUEUES, telemetry_operations.RoleRequest(role=role), node=node, timeout_s=timeout_s
        )
        return found
