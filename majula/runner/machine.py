"""`majula up`, `join` and `down`: the one node that a user has on this machine.

`up` and `join` first check all that they can, then store keys and file, and then start the node. So a refusal changes nothing,
and a command that was interrupted can be repeated.
"""

from __future__ import annotations

import asyncio
import json
import os
import secrets
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from shlex import quote

import msgspec

from majula import roles
from majula.api import folders
from majula.api.cli.start import held_interrupts
from majula.api.console_address import console_url
from majula.api.local_sockets import holder_of
from majula.config import NodeConfig
from majula.config.channels import has_links
from majula.config.files import host_name, replace_file, shown
from majula.config.load import Surroundings, read_node_config
from majula.config.plain import given_values
from majula.config.values import public_address, split_address
from majula.errors import ConfigError
from majula.identity import verdicts
from majula.identity.certificate import SKEW_S, issuer_node_of, key_of, read_certificate
from majula.identity.files import init_authority, load_authority, load_certificates, store_certificates, unfinished_authority
from majula.identity.invites import Invitation
from majula.identity.keys import fingerprint
from majula.identity.operations import NodeId
from majula.operations import rfc3339
from majula.runner import background, machine_file
from majula.runner.exits import ALREADY_RUNNING, BAD_CONFIG, CANNOT_BIND, NOT_READY, OK, USAGE, NodeExit
from majula.runner.joining import JoinFailed, fetch_certificates, read_invite
from majula.runner.layout import not_free
from majula.runner.lock import DirectoryLock
from majula.runner.plan import make_plan
from majula.runner.service import Service
from majula.storage import read_file

JOIN_LINK_S = 20.0
_UP_LINK_S = 3.0
"""How long the two commands wait for the link. For `up` it is no error if there is none: a laptop may be offline."""

_REMOVED = "this machine's key was removed from the mesh, and only a new key can join."


class Options(msgspec.Struct, frozen=True):
    """Those of the command line; None: not given. source: of the invite."""

    name: str | None = None
    port: int | None = None
    public: str | None = None
    source: str | None = None
    compact: bool = False
    service: bool = False
    foreground: bool = False


def run(arguments: list[str]) -> int:
    """`machine up|join|down OPTIONS`, with `Options` as JSON."""
    try:
        name, text = arguments
        command = {"up": up, "join": join, "down": down}[name]
        options = msgspec.convert(json.loads(text), Options)
    except (KeyError, ValueError):
        raise NodeExit(USAGE, "use `majula up`, `majula join` or `majula down`") from None
    try:
        with _alone():
            command(options)
    except KeyboardInterrupt:
        print(f"\nmajula: interrupted: run the same `majula {name}` again to finish it", file=sys.stderr)
        raise
    except OSError as error:
        if error.filename is None:
            raise
        raise NodeExit(BAD_CONFIG, f"{error.filename} cannot be used: {error.strerror}") from error
    return OK


def up(options: Options) -> None:
    """Create what is missing, and start the node."""
    node = _OwnNode(options)
    text = node.text_with(options.name)
    if options.public is not None:
        text = _as_public(node, text, options.public)
    elif node.certificate and not node.authority and not has_links(node.config):
        raise NodeExit(USAGE, f"this machine has begun to join a mesh: finish with `majula join`. {node.how_to_leave()}")
    config = node.check(text)
    founds = options.public is not None and node.authority is None
    if founds or text != node.stored:
        with node.changing(text):
            if founds:
                init_authority(node.data_dir, config.node_id, secrets.token_bytes, time.time())
    if not options.foreground:
        addresses = node.start()
        if _dials_public_node(config):
            print(config.node_id, _link(node, addresses, _UP_LINK_S)[1])
    if public := config.public:
        print(f"machines join at {public.address}: open the ports {public.port} and {public.port + 1}, both for TCP and UDP")
        print("invite one:  majula invite")
    if options.foreground:
        node.become()


def _dials_public_node(config: NodeConfig) -> bool:
    return any(one.name == machine_file.CHANNEL and one.type == "client" for one in config.channels)


def _as_public(node: _OwnNode, text: bytes, given: str) -> bytes:
    try:
        address = public_address(given)
    except ValueError as error:
        raise NodeExit(USAGE, f"--public: {error}") from None
    former = node.config.public
    if node.authority is None and node.is_in_mesh:
        raise NodeExit(USAGE, f"this machine is in a mesh already: `majula up` starts its node. {node.how_to_leave()}")
    if former is not None and former.address == address:
        return text
    if former is not None and node.authority is not None and len(node.authority.register.members) > 1:
        raise NodeExit(
            USAGE, f"members dial this node at {former.address}: to move it, change the address in {node.file} and in their files"
        )
    return machine_file.as_public(text, address)


def join(options: Options) -> None:
    """Get a certificate with an invite, start the node, and wait for its link."""
    node = _OwnNode(options)
    invitation = read_invite(options.source)
    _check_invite(node, invitation, options.name)
    text = machine_file.as_member(node.text_with(invitation.node_id or options.name), invitation.address)
    name = node.check(text).node_id
    is_member = bool(node.certificate) and text == node.stored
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
            with node.changing(machine_file.with_signaling_peer(text, issuer_node_of(certificate))):
                store_certificates(node.data_dir, certificate, root)
    if options.foreground:
        node.become()
    is_linked, words = _link(node, node.start(), JOIN_LINK_S)
    if not is_linked:
        raise NodeExit(NOT_READY, f"{name} has joined, but {words}")
    print(name, words)


def _check_invite(node: _OwnNode, invitation: Invitation, name: str | None) -> None:
    if not invitation.address:
        raise NodeExit(USAGE, "this invite has no address, so it is for `majula node join`: get one from `majula invite`")
    # A member whose data directory was put aside, as the finding of a copied machine advises.
    is_emptied = not node.certificate and node.config.mesh.auth == "authority" and _dials_public_node(node.config)
    if node.is_in_mesh and not is_emptied and (not node.root or fingerprint(key_of(node.root)) != invitation.authority):
        raise NodeExit(USAGE, f"this machine is in another mesh, as {node.config.node_id}. {node.how_to_leave()}")
    if node.authority is not None:
        raise NodeExit(USAGE, "this machine has made the invite: run `majula join` on the invited one")
    if name is not None and invitation.node_id not in ("", name):
        raise NodeExit(USAGE, f"this invite is for the name {invitation.node_id}: leave out --name, or get another invite")


def _explained(error: JoinFailed, node: _OwnNode, invitation: Invitation) -> str:
    """The reason, with the next step for `majula join`."""
    match error.cause:
        case "no_answer":
            port = split_address(invitation.address)[1]
            return f"{error.reason}: check that address, run `majula up` there and open its TCP port {port}; then join again"
        case verdicts.KEY_REMOVED:
            return f"{_REMOVED} {node.how_to_leave()}"
        case "name_taken" if not invitation.node_id:
            return f"{error.reason}. The invite is still valid: `majula join --name NAME`"
        case _:
            return error.reason


def _check_clock(issued_at: float) -> None:
    """A clock that is ahead accepts the new certificate, but would refuse those of others before their end."""
    now = time.time()
    if abs(now - issued_at) > SKEW_S:
        clocks = f"this machine's clock says {rfc3339(now)}, the authority's {rfc3339(issued_at)}"
        raise NodeExit(BAD_CONFIG, f"{clocks}: set the wrong one, then join again with the same invite")


def _link(node: _OwnNode, addresses: list[str], patience_s: float) -> tuple[bool, str]:
    """Whether the member with these addresses is linked to its public node, and the same in words."""
    socket = next((address for address in addresses if address.startswith("unix:")), None)
    if socket is None:
        return False, "cannot be asked for its link without `native.unix`: see its log"
    link = asyncio.run(background.await_link(socket, machine_file.CHANNEL, patience_s))
    if link.state == "up":
        return True, f"is linked to {link.peer}: {link.way or 'direct'}, by {link.protocol.upper()} to {link.address}"
    if link.reason.partition(":")[0] == verdicts.KEY_REMOVED:
        return False, f"is not linked: {_REMOVED} {node.how_to_leave()}"
    code, _, refusal = link.reason.partition(": ")
    if code == verdicts.DUPLICATE_KEY:
        return False, f"is not linked: {refusal}. If this machine is a copy, `majula status` says how it joins under its own name"
    advice = "" if link.state == "refused" else f" Is the public node up, and {link.address or 'its channel'} open for TCP?"
    return False, f"is not linked ({link.reason or link.state}).{advice} It keeps trying: see `majula links`"


def down(options: Options) -> None:
    """Stop the node, also if its file is invalid or gone."""
    file = folders.node_file()
    given = given_values(read_file(file))
    try:
        data_dir = Surroundings.own(directory=file.parent).path(str(given.get("data_dir") or folders.data_dir()))
    except ValueError as error:
        raise NodeExit(BAD_CONFIG, f"{file}: data_dir: {error}") from None
    service = Service(file, os.getuid())
    was_running = background.pid_of(data_dir) is not None
    _stop(service, data_dir)
    if not was_running:
        print("the node of `majula up` is not running; `majula node stop` stops other nodes")
        return
    boot = ", and so does the next boot" if service.is_installed else ""
    print(f"{given.get('node_id', 'the node')} is down; `majula up` starts it{boot}")


def _stop(service: Service, data_dir: Path) -> None:
    background.stop(data_dir)
    if service.is_installed:
        service.stop()  # systemd may be about to restart a node that has failed


@contextmanager
def _alone() -> Iterator[None]:
    try:
        lock = DirectoryLock(folders.log_file().with_name("command"))  # its folder may be the data directory too
    except NodeExit as error:
        if error.code != ALREADY_RUNNING:
            raise
        raise NodeExit(ALREADY_RUNNING, "another `majula up`, `join` or `down` is under way: wait for its end") from None
    try:
        yield
    finally:
        lock.release()


class _OwnNode:
    """The node as its files describe it.

    Attributes:
        stored: the text of its file; empty: there is none yet, and `config` is that of a new node.
        certificate, root: its own and that of its authority; empty: it has none.
        authority: None: this node is not one.
    """

    def __init__(self, options: Options) -> None:
        self._options = options
        self.file = folders.node_file()
        self._service = Service(self.file, os.getuid())
        if options.service:
            self._service.check()
        elif not options.foreground:
            self._service.check_interpreter()
        self.stored = read_file(self.file)
        self._text = self.stored or machine_file.first_text(host_name(), folders.data_dir())
        self.config = self._read(self._text)
        self.data_dir = Path(self.config.data_dir)
        self.certificate, self.root = load_certificates(self.data_dir)
        is_unfinished = unfinished_authority(self.data_dir) is not None
        if is_unfinished and options.public is None:
            raise NodeExit(USAGE, f"`majula up --public HOST` was interrupted here: run it again. {self.how_to_leave()}")
        self.authority = None if is_unfinished else load_authority(self.data_dir)

    @property
    def is_in_mesh(self) -> bool:
        return bool(self.certificate) or has_links(self.config)

    def how_to_leave(self) -> str:
        """A sentence with commands that put the node's files aside."""
        suffix = time.strftime("%Y%m%d-%H%M%S")
        moves = [f"mv {quote(str(path))} {quote(f'{path}.{suffix}')}" for path in (self.file, self.data_dir) if path.exists()]
        return f"To begin anew, put its files aside:\n  {' && '.join(['majula down', *moves])}"

    def text_with(self, name: str | None) -> bytes:
        """The file with this name, and with the port and the processes of the options."""
        if self.certificate:
            certified = read_certificate(self.certificate).node_id
            if name not in (None, certified):
                raise NodeExit(USAGE, f"this machine is {certified} in its mesh, and cannot become {name}. {self.how_to_leave()}")
            name = certified
        text = self._text
        if name is not None:
            try:
                text = machine_file.with_name(text, msgspec.convert(name, NodeId))
            except ValueError:
                raise NodeExit(USAGE, f"--name: expected up to 128 letters, digits and ._-, got {name!r}") from None
        if self._options.compact:
            text = machine_file.as_compact(text)
        return text if self._options.port is None else machine_file.with_port(text, self._options.port)

    def check(self, text: bytes) -> NodeConfig:
        """The configuration of this text. Raises if it is invalid, or if a port that it needs is in use."""
        config = self._read(text)
        is_running = holder_of(self.data_dir) is not None
        own = {listener.port for listener in make_plan(self.config).listeners} if is_running else set()
        for listener in make_plan(config).listeners:
            if not listener.host or listener.port in own:
                continue
            if listener.port == config.majula_servers[0].port:
                option = "--port PORT"
            elif listener.role in (roles.SIGNALING, roles.LINKS + machine_file.CHANNEL):
                option = "--public HOST:PORT"
            else:
                continue  # the node reports those that the user has added
            if reason := not_free(listener):
                raise NodeExit(CANNOT_BIND, f"{reason}; `{option}` chooses another port")
        return config

    @contextmanager
    def changing(self, text: bytes) -> Iterator[None]:
        """Stop the node, let the block store keys, and write the file. Ctrl-C waits until both are stored."""
        if read_file(self.file) != self.stored:
            raise NodeExit(USAGE, f"{self.file} was changed meanwhile: run the command again")
        self.file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        _stop(self._service, self.data_dir)
        with held_interrupts():
            lock = DirectoryLock(self.data_dir)
            try:
                yield
                replace_file(self.file, text, mode=None if self.stored else 0o600)
            finally:
                lock.release()
        self.stored = text
        self.config = self._read(text)

    def start(self) -> list[str]:
        """Start the node unless it runs, wait until it is ready, and say so. Returns its addresses."""
        service = self._service
        if self._options.service:
            has_changed = service.install()
            if has_changed or not service.is_active():
                _stop(service, self.data_dir)
        was_running = holder_of(self.data_dir) is not None
        if not was_running:
            if service.is_installed:
                service.start()
            else:
                background.start(self.file, self.config, folders.log_file())
        status = background.until_ready(self.config)
        addresses = [line["address"] for line in status["addresses"]]
        print(f"{status['node_id']} is up{' already' if was_running else ''}")
        gateway = next(address for address in addresses if address.startswith("http"))
        print(f"  gateway  {gateway}")
        print(f"  console  {console_url(gateway)}   `majula console` opens it")
        print(f"  file     {quote(str(self.file))}")
        print(f"  log      {service.log_command if service.is_installed else quote(str(folders.log_file()))}", flush=True)
        return addresses

    def become(self) -> None:
        """Replace this process by the node."""
        command = background.node_command(self.file)
        sys.stdout.flush()
        os.chdir(self.file.parent)
        with held_interrupts():
            os.execv(command[0], command)  # noqa: S606 - our own interpreter

    def _read(self, text: bytes) -> NodeConfig:
        loaded = read_node_config(text, shown(self.file), Surroundings.own(directory=self.file.parent))
        if loaded.refusals:
            raise ConfigError(problems=loaded.refusals)
        if not loaded.given.get("data_dir"):  # the default follows the name, and `down` must find it in any case
            raise NodeExit(BAD_CONFIG, f"{self.file} must name its data directory: add `data_dir: {loaded.config.data_dir}`")
        return loaded.config
