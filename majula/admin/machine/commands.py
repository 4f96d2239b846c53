"""`majula up`, `join`, `restart` and `down`: the one node that a user has on this machine.

`up` and `join` first check all that they can, then store keys and file, and then start the node. So a refusal changes nothing,
and a command that was interrupted can be repeated.
"""

from __future__ import annotations

import json
import os
import secrets
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import msgspec

from majula.admin import uplink
from majula.admin.joining import JoinFailed, fetch_certificates, read_invite
from majula.admin.machine import address_change, background, first_layout, further_server, machine_file, new_mesh
from majula.admin.machine.own_node import Options, OwnNode
from majula.admin.machine.restart import stop
from majula.admin.machine.service import Service
from majula.api import folders
from majula.config.channels import has_links
from majula.config.load import Surroundings
from majula.config.plain import given_values
from majula.config.values import public_address, split_address
from majula.errors import DiskFull
from majula.identity import verdicts
from majula.identity.certificate import SKEW_S, issuer_node_of, key_of, read_certificate
from majula.identity.files import init_authority, store_certificates
from majula.identity.invites import Invitation
from majula.identity.keys import fingerprint
from majula.operations import rfc3339
from majula.runner.exits import ALREADY_RUNNING, BAD_CONFIG, CANNOT_WRITE, NOT_READY, OK, USAGE, WRONG_SYSTEM, NodeExit, unusable
from majula.storage import DISK_FAULTS, read_file
from majula.system import CAN_FORK_ROLES, files, needs_linux, pidfd_problem, programs

JOIN_LINK_S = 20.0
_UP_LINK_S = 3.0
"""How long the two commands wait for the link. For `up` it is no error if there is none: a laptop may be offline."""

_REMOVED = "this machine's key was removed from the mesh, and only a new key can join."


def run(arguments: list[str]) -> int:
    """`machine up|join|restart|down OPTIONS`, with `Options` as JSON."""
    try:
        name, text = arguments
        command = {"up": up, "join": join, "restart": restart, "down": down}[name]
        options = msgspec.convert(json.loads(text), Options)
    except KeyError, ValueError:
        raise NodeExit(USAGE, "use `majula up`, `join`, `restart` or `down`") from None
    if options.compact and not CAN_FORK_ROLES:
        raise NodeExit(WRONG_SYSTEM, f"{needs_linux('--compact')}: leave it out, and the node runs in one process")
    if options.compact and (problem := pidfd_problem()):
        raise NodeExit(WRONG_SYSTEM, f"--compact cannot run here, so use --single: {problem}")
    try:
        with _command_lock():
            command(options)
    except KeyboardInterrupt:
        print(f"\nmajula: interrupted: run the same `majula {name}` again to finish it", file=sys.stderr)
        raise
    except OSError as error:
        if error.filename is None:
            raise
        raise unusable(error.filename, error) from error
    except DiskFull as error:
        raise NodeExit(CANNOT_WRITE, error.message) from error
    return OK


def up(options: Options) -> None:
    """Create what is missing, and start the node."""
    node = OwnNode(options)
    text = node.text_with(options.name)
    if options.public is not None:
        text = _as_public(node, text, options.public)
    elif node.certificate and not node.authority and not has_links(node.config):
        raise NodeExit(USAGE, f"this machine has begun to join a mesh: finish with `majula join`. {node.how_to_leave()}")
    else:
        address_change.refuse_edited_address(node)
    if options.no_public:
        text = further_server.text_without(node, text)
    may_move = options.public is not None and node.authority is not None and node.config.public is not None
    config = address_change.checked(node, text) if may_move else node.check(text)
    if options.metered and node.is_further_server and not options.no_public:
        further_server.refuse_metered(config)
    uplink.keep_proxy(node.config)
    founds = options.public is not None and node.authority is None and not node.certificate
    awaited: tuple[str, ...] = ()
    if options.public is not None and may_move and not options.foreground:
        awaited = address_change.move_running(node, _as_public(node, node.stored, options.public))
        node = OwnNode(options)  # its file may have the address now
        text = _as_public(node, node.text_with(options.name), options.public)
    text = _with_first_layout(node, text, options)
    node.apply(text, partial(init_authority, node.data_dir, config.node_id, secrets.token_bytes, time.time()) if founds else None)
    if node.is_further_server and options.public is not None and not options.foreground:
        _need_link(node, "is public")
    elif not options.foreground:
        _say_link(node)
    if node.is_further_server:
        further_server.say_next_step(node, has_new_address=options.public is not None)
    elif options.no_public:
        further_server.say_last_step(node)
    elif public := config.public:
        print(f"machines join at {public.address}: open the ports {public.port} and {public.port + 1}, both for TCP and UDP")
        print("invite one:  majula invite")
        print("only this machine has the mesh's authority, so keep a backup elsewhere:  majula backup FILE")
    if options.foreground:
        node.become()
    if options.public is not None and not node.is_further_server:
        address_change.announce(node, awaited)


def restart(options: Options) -> None:
    """Start the node anew as it is, or just start it."""
    node = OwnNode(options)
    if not node.stored:
        by_hand = "To restart a node that you run from a file, end it by `majula node stop --node NAME`, and run it again"
        raise NodeExit(USAGE, f"this machine has no node yet from `majula up` or `majula join`, which make one. {by_hand}")
    address_change.refuse_edited_address(node)
    node.apply(node.stored, restarts=True)
    _say_link(node)


def _with_first_layout(node: OwnNode, text: bytes, options: Options) -> bytes:
    """Choose `processes: single` for a new node if its machine calls for that, and say so."""
    if node.stored or options.compact or options.single or not (reason := first_layout.reason_for_single()):
        return text
    print(reason, flush=True)
    return machine_file.as_single(text)


def _say_link(node: OwnNode) -> None:
    if node.dials_public_node:
        print(node.config.node_id, _link(node, _UP_LINK_S)[1])


def _need_link(node: OwnNode, achieved: str) -> None:
    """Wait for the link to the authority and print it, or fail. achieved: what the command has done all the same."""
    is_linked, words = _link(node, JOIN_LINK_S)
    if not is_linked:
        raise NodeExit(NOT_READY, f"{node.config.node_id} {achieved}, but {words}")
    print(node.config.node_id, words)


def _public_address(given: str) -> str:
    try:
        return public_address(given)
    except ValueError as error:
        raise NodeExit(USAGE, f"--public: {error}") from None


def _as_public(node: OwnNode, text: bytes, given: str) -> bytes:
    address = _public_address(given)
    former = node.config.public
    if node.certificate and node.dials_public_node:
        return machine_file.with_signaling_peer(further_server.text_for(node, text, address), issuer_node_of(node.certificate))
    if node.authority is None and node.is_in_mesh:
        raise NodeExit(USAGE, f"this machine is in a mesh already: `majula up` starts its node. {node.how_to_leave()}")
    if former is not None and node.authority is not None:
        return address_change.moved_text(node, text, address)
    if former is not None and former.address == address:
        return text
    return machine_file.as_public(text, address)


def join(options: Options) -> None:
    """Get a certificate with an invite, start the node, and wait for its link."""
    node = OwnNode(options)
    invitation = read_invite(options.source)
    _check_invite(node, invitation, options)
    changes_mesh = _is_in_other_mesh(node, invitation)
    if changes_mesh:
        new_mesh.refuse_other_name(node, invitation.node_id or options.name)
    else:
        invitation = address_change.at_present_address(node, invitation)
    text = machine_file.as_member(node.text_with(invitation.node_id or options.name), invitation.address)
    is_member = bool(node.certificate) and text == node.stored and not changes_mesh
    if changes_mesh:
        text = machine_file.without_server_identity(text)
    if options.public is not None:
        text = further_server.text_for(node, text, _public_address(options.public))
    if options.public is not None and is_member:  # also if the authority does not answer now
        text = machine_file.with_signaling_peer(text, issuer_node_of(node.certificate))
    config = node.check(text)
    if options.metered and node.is_further_server:
        further_server.refuse_metered(config)
    name = config.node_id
    store_keys: Callable[[], None] | None = None
    try:
        # A member asks too: the authority may have forgotten it.
        certificate, root = fetch_certificates(f"http://{invitation.address}", invitation, name, node.data_dir)
    except JoinFailed as error:
        if not is_member or error.cause == verdicts.KEY_REMOVED:
            raise NodeExit(error.code, _explained(error, node, invitation)) from error
        # A container repeats its command at every start, also when the invite has expired.
        print(f"{name} has joined before and keeps its certificate; this time {error.reason}", file=sys.stderr)
    else:
        _check_clock(read_certificate(certificate).not_before)
        if not is_member or read_certificate(node.certificate).expires_at <= time.time():
            text = machine_file.with_signaling_peer(text, issuer_node_of(certificate))
            store_keys = partial(store_certificates, node.data_dir, certificate, root)
        if changes_mesh:
            store_keys = partial(new_mesh.store, node.file, text, node.data_dir, certificate, root)
    uplink.keep_proxy(config if changes_mesh else node.config)
    if changes_mesh:
        new_mesh.say_kept(config)  # first: the restart may end this login
    node.apply(_with_first_layout(node, text, options), store_keys, is_final=changes_mesh)
    if not options.foreground:
        _need_link(node, "has joined")
    if node.is_further_server:
        further_server.say_next_step(node, has_new_address=options.public is not None)
    if options.foreground:
        node.become()


def _is_in_other_mesh(node: OwnNode, invitation: Invitation) -> bool:
    # A member whose data directory was put aside, as the finding of a copied machine advises.
    is_emptied = not node.certificate and node.config.mesh.auth == "authority" and node.dials_public_node
    return node.is_in_mesh and not is_emptied and (not node.root or fingerprint(key_of(node.root)) != invitation.authority)


def _check_invite(node: OwnNode, invitation: Invitation, options: Options) -> None:
    if not invitation.address:
        raise NodeExit(USAGE, "this invite has no address, so it is for `majula node join`: get one from `majula invite`")
    if _is_in_other_mesh(node, invitation):
        where = f"this machine is in another mesh, as {node.config.node_id}"
        if node.authority is not None:
            raise NodeExit(USAGE, f"{where}, and is its authority, which cannot change its mesh. {node.how_to_leave()}")
        if not options.new_mesh:
            advice = "`majula join --new-mesh` moves it to the mesh of this invite, with its data and settings"
            raise NodeExit(USAGE, f"{where}: {advice}. {node.how_to_leave()}")
    if node.authority is not None:
        raise NodeExit(USAGE, "this machine has made the invite: run `majula join` on the invited one")
    if options.name is not None and invitation.node_id not in ("", options.name):
        raise NodeExit(USAGE, f"this invite is for the name {invitation.node_id}: leave out --name, or get another invite")


def _explained(error: JoinFailed, node: OwnNode, invitation: Invitation) -> str:
    """The reason, with the next step for `majula join`."""
    match error.cause:
        case "no_answer":
            port = split_address(invitation.address)[1]
            return f"{error.reason}: check that address, run `majula up` there and open its TCP port {port}; then join again"
        case verdicts.KEY_REMOVED:
            return f"{_REMOVED} {node.how_to_leave()}"
        case "name_taken" if not invitation.node_id and not node.certificate:  # a member keeps its name
            return f"{error.reason}. The invite is still valid: `majula join --name NAME`"
        case _:
            return error.reason


def _check_clock(issued_at: float) -> None:
    """Refuse if this machine's clock differs from the authority's.

    A clock that is ahead accepts the new certificate, but would refuse those of others before their end.
    """
    now = time.time()
    if abs(now - issued_at) > SKEW_S:
        clocks = f"this machine's clock says {rfc3339(now)}, the authority's {rfc3339(issued_at)}"
        raise NodeExit(BAD_CONFIG, f"{clocks}: set the wrong one, then join again with the same invite")


def _link(node: OwnNode, timeout_s: float) -> tuple[bool, str]:
    """Whether the member is linked to its public node, and the same in words."""
    if (link := uplink.await_link(node.config, timeout_s)) is None:
        return False, "cannot be asked for its link without `native.unix`: see its log"
    if link.state == "up":
        return True, f"is linked to {link.peer}: {uplink.way_in_words(link)}"
    if link.state == "stalled":
        return False, f"has a link to {link.peer}, but nothing arrives on it at the moment: see `majula links`"
    code = uplink.code_of(link)
    if code == verdicts.KEY_REMOVED:
        return False, f"is not linked: {_REMOVED} {node.how_to_leave()}"
    if code == verdicts.DUPLICATE_KEY:
        refusal = link.reason.removeprefix(f"{code}: ")  # people need no code
        return False, f"is not linked: {refusal}. If this machine is a copy, `majula status` says how it joins under its own name"
    advice = "" if link.state == "refused" else f" Is the public node up, and {link.address or 'its channel'} open for TCP?"
    advice += "" if link.state == "refused" else uplink.why_not_relayed(node.config)
    state = f"is not linked ({link.reason or link.state})"
    if (other := background.link_of(node.config, "", 0)) is not None and other.state == "up":
        state = (
            f"is linked to {other.peer} ({other.way}), but not by its channel to the public node ({link.reason or link.state})"
        )
    return False, f"{state}.{advice} It keeps trying: see `majula links`"


def down(options: Options) -> None:
    """Stop the node, also if its file is invalid or gone."""
    file = folders.node_file()
    given = given_values(read_file(file))
    try:
        data_dir = Surroundings.own(directory=file.parent).path(str(given.get("data_dir") or folders.data_dir()))
    except ValueError as error:
        raise NodeExit(BAD_CONFIG, f"{file}: data_dir: {error}") from None
    service = Service(file)
    pid = background.pid_of(data_dir)
    if pid is None and (in_use := background.data_dir_in_use(file)) is not None:
        data_dir = in_use
        pid = background.pid_of(in_use)
    if options.disable:
        _disable(service, is_running=pid is not None)  # first: the node may end this login
    stop(service, data_dir)
    if pid is None:
        print("the node of `majula up` is not running; `majula node stop --node NAME` stops other nodes")
        return
    boot = f", and so does the next {service.job.OCCASION}" if service.is_installed and service.outlasts_login else ""
    name = str(given.get("node_id", "the node"))
    print(f"{'the node' if name.startswith('env:') else name} is down; `majula up` starts it{boot}")


def _disable(service: Service, *, is_running: bool) -> None:
    job = service.job
    if service.is_installed:
        if not is_running:
            service.stop()  # it may be failing again and again
        service.write("")
        print(f"{files.quoted(job.path)} is removed: the node does not start at {job.OCCASION} any more", flush=True)
    elif job.is_name_taken:
        if not os.path.lexists(job.path):  # Windows keeps a task whose folder was deleted
            raise NodeExit(USAGE, f"the {job.KIND} is that of a node with other files: remove it in the Task Scheduler")
        raise NodeExit(USAGE, f"{job.path} starts another file than {folders.node_file()}: set XDG_CONFIG_HOME as for `up`")
    else:
        print(f"the node has no {job.KIND}, so it does not start at {job.OCCASION}")


@contextmanager
def _command_lock() -> Iterator[None]:
    """Hold the lock that allows one command at a time."""
    folder = folders.log_file().with_name("command")  # its parent may be the data directory too
    with ExitStack() as locks:
        try:
            try:
                if not folder.is_dir():
                    files.make_private_folder(folder)
                locks.enter_context(programs.exclusive_lock(folder))
            except OSError as error:
                if error.errno not in DISK_FAULTS:
                    raise
                locks.enter_context(programs.exclusive_lock(Path(os.path.expanduser("~"))))
        except BlockingIOError:
            raise NodeExit(
                ALREADY_RUNNING, "another `majula up`, `join`, `restart` or `down` is under way: wait for its end"
            ) from None
        yield
