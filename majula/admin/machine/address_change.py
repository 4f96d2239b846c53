"""`majula up --public` with another address, at a public node that has members.

The node serves the new address beside the former ones, and takes it without a restart. So no login ends, and a member that does
not reach the new address stays where it is.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Iterator
from contextlib import suppress
from copy import copy

from msgspec.structs import replace

from majula.admin.machine import background, machine_file
from majula.admin.machine.own_node import OwnNode
from majula.api.cli.output import printable
from majula.config import NodeConfig
from majula.config.changes.revisions import RevisionStore
from majula.config.files import has_members, replace_file, shown
from majula.config.load import Surroundings, read_node_config
from majula.config.moving import canonical, public_channel, strands_members
from majula.config.values import split_address
from majula.errors import ConfigError, MajulaError
from majula.identity.address_operations import ANNOUNCE, AnnounceAnswer, AnnounceRequest, MemberAddress
from majula.identity.files import load_address_book, load_removals, load_server_book
from majula.identity.invites import Invitation
from majula.identity.settings import FORMER_ADDRESSES
from majula.routing.settings import AUTHORITY_CHANNEL, PUBLIC_CHANNEL
from majula.runner.exits import BAD_CONFIG, NOT_READY, USAGE, NodeExit
from majula.storage import read_file
from majula.system.files import AND_THEN
from majula.system.terminal import command_line
from majula.wire.addresses import link_address, signaling_keys

ANSWERS_S = 20.0
"""How long the command waits for members. One that has lost its link dials again within 10 s."""
_OPERATION_S = 30.0
_CONNECT_S = 3.0


def refuse_edited_address(node: OwnNode) -> None:
    """Refuse an edit of the address that strands members: a start must not apply what the running node refuses."""
    if has_members(node.config.data_dir) and (reason := strands_members(_last_config(node), node.config)):
        raise NodeExit(BAD_CONFIG, f"{node.file}: {reason}")


def _last_config(node: OwnNode) -> NodeConfig:
    """The configuration with which the node runs, or ran last. Its file may have been edited since."""
    for _, text in RevisionStore(node.data_dir / "config").newest_first():
        with suppress(ConfigError):  # it names a secret that is gone
            return read_node_config(text, shown(node.file), Surroundings.own(directory=node.file.parent)).config
        break
    return node.config


def checked(node: OwnNode, text: bytes) -> NodeConfig:
    """Check a text as `OwnNode.check` does. The node may hold other ports than its file names, if it has refused an edit."""
    running = copy(node)
    running.config = _last_config(node)
    return running.check(text)


def moved_text(node: OwnNode, text: bytes, address: str) -> bytes:
    """The file of an authority with this address. It keeps the present one if a member or an invite may have that."""
    assert node.authority is not None and node.config.public is not None
    last = _last_config(node)
    public = node.config.public
    present = (last.public or public).address
    dialed = _dialed_address(node, last, present)
    if {canonical(one) for one in (present, public.address, dialed or present)} == {canonical(address)}:
        return text
    register = node.authority.register
    former = []
    if len(register.members) > 1 or register.invites:
        if not dialed:
            advice = f"give it another name in {node.file}, so that it stays"
            raise NodeExit(USAGE, f"members may dial the channel {PUBLIC_CHANNEL}, which has a port of its own: {advice}")
        former = list(dict.fromkeys(map(canonical, (*public.former, dialed, present))))
        former = [one for one in former if one != canonical(address)]
    if len(former) > FORMER_ADDRESSES:
        raise NodeExit(USAGE, f"this node serves {FORMER_ADDRESSES} former addresses: delete some of `public.former` first")
    channel = public_channel(node.config)
    moved = replace(public, address=address, former=tuple(former))
    return machine_file.as_moved(text, moved, PUBLIC_CHANNEL if channel is None else channel.name)


def _dialed_address(node: OwnNode, last: NodeConfig, present: str) -> str:
    """The address to which the port of the members' channel belongs; empty: none.

    It is a former one if the node has started with an edit of `public.address`, as at a boot.
    """
    channel = public_channel(last)
    notice = load_address_book(node.data_dir).notice
    if channel is None:
        return present
    port = split_address(channel.listen_addr)[1]
    known = (present, *reversed(notice.former if notice else ()))
    return next((one for one in known if split_address(one)[1] + 1 == port), "")


def move_running(node: OwnNode, text: bytes) -> tuple[str, ...]:
    """Let the running node take this file, if it can without a restart. Returns the members to wait for."""
    socket_address = background.socket_of(node.config)
    if socket_address is None:
        assert node.authority is not None
        return tuple(node.authority.register.members)
    try:
        return asyncio.run(_move(node, socket_address, text))
    except MajulaError as error:
        raise NodeExit(NOT_READY, f"{error.message}; see `majula status`, and repeat the command") from error


async def _move(node: OwnNode, socket_address: str, text: bytes) -> tuple[str, ...]:
    async with background.connect(socket_address) as client:
        linked = tuple(line.node for line in await client.nodes() if line.is_reachable)
        if text == node.stored:
            return linked
        try:
            await client.change_config(text=text.decode(), dry_run=True, timeout_s=_OPERATION_S)
        except ConfigError:  # an older version runs, or a new socket overlaps one that is open
            return linked
        if read_file(node.file) != node.stored:
            raise NodeExit(USAGE, f"{node.file} was changed meanwhile: run the command again")
        # By the file: `change_config` refuses while that has the edit which this command carries out.
        replace_file(node.file, text)
        try:
            await client.reload_config(timeout_s=_OPERATION_S)
        except ConfigError:
            replace_file(node.file, node.stored)
            raise
    return linked


def announce(node: OwnNode, awaited: tuple[str, ...]) -> None:
    """Tell the members the address if it has ever changed, and print which of them have it.

    Raises:
        NodeExit: a member that is linked has not taken it (NOT_READY).
    """
    public = node.config.public
    if public is None or not (public.former or load_address_book(node.data_dir).has_moved):
        return
    socket_address = background.socket_of(node.config)
    if socket_address is None:
        raise NodeExit(NOT_READY, "the members are told, but their answers cannot be shown without `native.unix`")
    servers = tuple(server.node for server in load_server_book(node.data_dir).servers(load_removals(node.data_dir).entries))
    try:
        # A restored authority reaches its members by way of the further servers, and may still be dialing them.
        answer = asyncio.run(_announce(socket_address, (*awaited, *servers)))
    except MajulaError as error:
        raise NodeExit(NOT_READY, f"the members could not be asked: {error.message}") from error
    if answer.address != canonical(public.address):
        raise NodeExit(NOT_READY, f"the node still runs with {answer.address}: run `majula restart`, and repeat the command")
    print("\n".join(_report(answer, public.former, servers)), flush=True)
    is_restored = node.authority is not None and node.authority.register.was_restored
    if is_restored and not servers and all(member.state == "offline" for member in answer.members):
        print("if the mesh has got a further server since the backup, members follow after `majula servers add NAME ADDRESS`")
    if _has_failed(answer):
        raise NodeExit(NOT_READY, f"not all linked members have {answer.address}: the same command asks them again")


async def _announce(socket_address: str, awaited: tuple[str, ...]) -> AnnounceAnswer:
    async with background.connect(socket_address) as client:
        answer: AnnounceAnswer = await client.ask(ANNOUNCE, AnnounceRequest(awaited, ANSWERS_S), timeout_s=2 * _OPERATION_S)
        return answer


def _report(answer: AnnounceAnswer, former: tuple[str, ...], servers: tuple[str, ...]) -> Iterator[str]:
    """The lines for the owner. servers: the names of the further servers."""
    moved = [member.node for member in answer.members if member.state == "moved"]
    others = [member for member in answer.members if member.state != "moved"]
    yield f"members that have the address: {', '.join(moved) or 'none'}"
    for member in others:
        yield f"  not {member.node}: {_advice(member, has_former=bool(former))}"
    if unlisted := answer.total - len(answer.members):
        yield f"  {unlisted} more members are not listed"
    # Nothing that could strand a member is advised while the address may be wrong.
    if not moved and any(member.state == "unreachable" for member in others):
        yield "if the address is wrong, repeat the command with the right one, or with a former one"
    elif others:
        yield f"by hand, at a member that reaches the address:  {_by_hand(answer.address)}"
        if any(member.node in servers for member in others):
            setting = f"channels.{AUTHORITY_CHANNEL}.remote_addr={link_address(answer.address)}"
            yield f"at a further server instead:  {command_line(['majula', 'config', 'apply', '--set', setting])}"
    if former:
        yield f"still served, for members and open invites: {', '.join(former)}"
    if former and not _has_failed(answer):
        yield "once no member or invite needs that, end it:  majula config apply --set public.former=null"


def _has_failed(answer: AnnounceAnswer) -> bool:
    return any(member.state not in ("moved", "own", "offline") for member in answer.members)


def _advice(member: MemberAddress, *, has_former: bool) -> str:
    reason = printable(member.reason)
    match member.state:
        case "own" if reason:
            return f"it keeps {reason}, which its owner has written; see that this stays valid"
        case "own":
            return "its file does not name this node, so it has nothing to change"
        case "unreachable":
            return f"it does not reach the address ({reason}) and keeps trying; check the name, its DNS record and the firewall"
        case "unstored":
            return f"it cannot store the address ({reason}) and keeps trying; mend that there"
        case "too_old":
            return "its version is too old; upgrade Majula there and run `majula restart`, or set the address by hand"
        case "offline":
            where = "at its former address or from any member" if has_former else "from any member that it reaches"
            return f"it is offline, and learns the address {where}; else set it by hand"
        case _:
            return "it has not answered; see `majula status` there, and upgrade Majula if it is older"


def _by_hand(address: str) -> str:
    """The commands that give a member this address by hand. Former versions need the restart."""
    keys = {f"signaling_server.{key}": value for key, value in signaling_keys(address).items()}
    words = ["majula", "config", "apply", "--set", f"channels.{PUBLIC_CHANNEL}.remote_addr={link_address(address)}"]
    for key, value in keys.items():
        words += ["--set", f"{key}={value}"]
    return AND_THEN.join([command_line(words), "majula restart"])


def at_present_address(node: OwnNode, invitation: Invitation) -> Invitation:
    """The invite with the public node's present address.

    A container repeats its first invite at every start. That must not undo a move which the node has followed.
    """
    book = load_address_book(node.data_dir)
    if book.notice is None or not book.in_file or not node.dials_public_node:
        return invitation
    if canonical(invitation.address) not in book.notice.former:
        return invitation
    has_moved_back = not _is_open(book.in_file) and _is_open(invitation.address)
    return invitation if has_moved_back else replace(invitation, address=book.in_file)


def _is_open(address: str) -> bool:
    with suppress(OSError), socket.create_connection(split_address(address), _CONNECT_S):
        return True
    return False
