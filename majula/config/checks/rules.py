"""Rules that concern more than one value, and warnings. A node does not start with a problem; it starts with a warning."""

from __future__ import annotations

import math
import re
from ipaddress import ip_address
from urllib.parse import urlsplit

from majula import roles
from majula.config.channels import AUTO, channel_name, has_links, listens_at
from majula.config.decode import Check, Path, Places
from majula.config.document import Mark, Problems, quote
from majula.config.families import listening_hosts
from majula.config.moving import former_listeners
from majula.config.rundir import MAX_RUN_DIR_BYTES, MAX_SOCKET_PATH_BYTES
from majula.config.schema.node import Channel, Gateway, NodeConfig
from majula.config.schema.signaling_server import ServerNode, warn_server
from majula.config.values import NO_WILDCARD, is_loopback, split_address
from majula.identity.settings import FORMER_ADDRESSES
from majula.link.settings import SIGNALING
from majula.system import CAN_FORK_ROLES, HAS_NGINX, needs_linux
from majula.system.files import comparable
from majula.system.folders import HAS_SHARES
from majula.transfer.settings import NO_SHARES

DEFAULT_TOKENS = frozenset({"default_token", "changeme", "token", "secret", "password"})
"""Tokens of published templates, which everybody knows."""

_UNFILLED = re.compile(
    r"\$\{.*\}|\{\{.*\}\}|<%.*%>|\$\(.*\)|%\(.*\)s|\$[A-Za-z_]+|[<{\[%@][A-Za-z_ .:-]+[>}\]%@]|__[A-Za-z_]+__|[xX*.…]+"
)
"""Forms in which templates write a value that is still to be filled in."""
_REQUESTS = "change changeme replace replaceme insert enter fill put your todo fixme placeholder example"
_OTHER_WORDS = (
    "me this it with by in a an the my own here to be strong long random new real actual default majula mesh node cluster shared"
    " secret token password key value string text please"
)
"""A token of such words, at least one of them a request, is a placeholder as well: `YOUR_TOKEN_HERE`."""

MIN_TOKEN_BITS = 128

NODE_LIMITS = ("retained_bytes", "node_messages_per_s", "node_bytes_per_s")
"""Keys of `limits` that apply to the whole node, so that a gateway cannot have its own."""

_Listeners = dict[str, dict[tuple[str, int], str]]
"""Who listens at an address, for `tcp` and for `udp`."""


def check_channel(channel: Channel, path: Path, places: Places, problems: Problems) -> None:
    """A server channel has a listening address, a client channel a remote one, and both the options of their protocol."""
    wanted, other = ("listen_addr", "remote_addr") if channel.type == "server" else ("remote_addr", "listen_addr")
    if not places.is_given(*path, wanted):
        problems.add(places.mark(*path), f"a {channel.type} channel requires '{wanted}'")
    if places.is_given(*path, other):
        problems.add(places.mark(*path, other), f"a {channel.type} channel cannot have '{other}'")
    if channel.type == "server" and places.is_given(*path, "peer_id"):
        problems.add(places.mark(*path, "peer_id"), "a server channel accepts any peer: set 'peer_id' on client channels only")
    unused = "kcp" if channel.protocol == "tcp" else "tcp"
    if places.is_given(*path, unused):
        problems.add(places.mark(*path, unused), f"'{unused}' does not apply to a channel with protocol: {channel.protocol}")


STRUCT_CHECKS: dict[type, Check] = {Channel: check_channel}
"""Rules within one struct."""


def check_node(config: NodeConfig, places: Places, problems: Problems) -> None:
    """Rules between the parts of a node."""
    if places.is_given("majula_servers") and not config.majula_servers and not problems.found:
        problems.add(places.mark("majula_servers"), "a node needs at least one gateway: add '- port: 18080'")
    if config.files and not HAS_SHARES:
        problems.add(places.mark("files"), f"{NO_SHARES}: remove 'files', and run `majula cp` on this machine")
    ports: dict[int, int] = {}
    listeners: dict[tuple[str, int], str] = {(entry.bind, entry.port): f"gateway {entry.port}" for entry in config.majula_servers}
    for at, gateway in enumerate(config.majula_servers):
        here = ("majula_servers", at)
        if gateway.port in ports:
            problems.add(places.mark(*here, "port"), f"majula_servers[{ports[gateway.port]}] has port {gateway.port} too")
        ports.setdefault(gateway.port, at)
        for name in NODE_LIMITS:
            if getattr(gateway.limits, name) != getattr(config.limits, name):
                problems.add(
                    places.mark(*here, "limits", name),
                    f"'{name}' applies to the whole node: set it in the node's 'limits'",
                )
        address = gateway.native.tcp_address
        if address is not None:
            if address in listeners:
                problems.add(
                    places.mark(*here, "native", "tcp"), f"{listeners[address]} listens on {address[0]}:{address[1]} too"
                )
            listeners.setdefault(address, f"the native port of gateway {gateway.port}")
    listeners_of: _Listeners = {"tcp": listeners, "udp": {}}
    _check_channels(config, listeners_of, places, problems)
    _check_proxy(config, listeners, places, problems)
    _check_tunnel(config, listeners_of, places, problems)
    _check_public(config, listeners_of, places, problems)
    _check_mesh(config, places, problems)
    _check_system(config, places, problems)
    if config.signaling_server.ca_file and urlsplit(config.signaling_server.url).scheme != "wss":
        problems.add(
            places.mark("signaling_server", "ca_file"), "ws:// has no certificate: use a wss:// url, or remove 'ca_file'"
        )


def _check_system(config: NodeConfig, places: Places, problems: Problems) -> None:
    """What runs only on Linux."""
    if not CAN_FORK_ROLES and config.processes != "single":
        problems.add(places.mark("processes"), f"{needs_linux(f'`processes: {config.processes}`')}: remove this line")
    if not HAS_NGINX and (key := next(iter(config.proxy.addresses), "")):
        problems.add(places.mark("proxy", key), f"{needs_linux('a proxy with nginx')}: use `majula serve --at` a node on Linux")


def check_raft(config: NodeConfig, places: Places, problems: Problems) -> None:
    """Check that groups and their directories are unique, and this node is a member of each. Needs the defaults filled in."""
    groups: set[str] = set()
    paths: dict[str, str] = {}
    for at, raft in enumerate(config.raft):
        if at == roles.MAX_RAFT_GROUPS:
            problems.add(
                places.mark("raft", at), f"a node has at most {roles.MAX_RAFT_GROUPS} groups, this one has {len(config.raft)}"
            )
        if raft.group in groups:
            problems.add(places.mark("raft", at, "group"), f"duplicate group {quote(raft.group)}")
        elif comparable(raft.dbpath) in paths:
            problems.add(places.mark("raft", at, "dbpath"), f"group {quote(paths[comparable(raft.dbpath)])} has this directory")
        groups.add(raft.group)
        paths.setdefault(comparable(raft.dbpath), raft.group)
        peers = places.mark("raft", at, "peers")
        if len(set(raft.peers)) != len(raft.peers):
            problems.add(peers, "duplicate member")
        if not raft.peers:
            problems.add(peers, "a group has at least one member")
        elif raft.learner and config.node_id in raft.peers:
            problems.add(peers, f"the peers vote, but this node, {quote(config.node_id)}, is a learner")
        elif not raft.learner and config.node_id and config.node_id not in raft.peers:  # an invalid name is reported
            problems.add(peers, f"the peers do not include this node, {quote(config.node_id)}")
        if raft.election_s < 2 * raft.heartbeat_s:
            key = "election_s" if places.is_given("raft", at, "election_s") else "heartbeat_s"
            problems.add(places.mark("raft", at, key), "'election_s' is at least two heartbeats")


def _check_channels(config: NodeConfig, listeners_of: _Listeners, places: Places, problems: Problems) -> None:
    """Check that the channels' names and addresses are unique, and a peer is lost only after two heartbeats."""
    names: dict[str, int] = {}
    for at, channel in enumerate(config.channels):
        name = channel_name(channel)
        mark = places.mark("channels", at, "name")
        if name == AUTO:
            problems.add(mark, f"the name {quote(AUTO)} is reserved for links by mesh.auto_connect")
        if name == SIGNALING and config.signaling_server.enabled:
            problems.add(mark, f"the name {quote(name)} is reserved while signaling_server is enabled")
        if name in names:
            problems.add(mark, f"channels[{names[name]}] is named {quote(name)} too: set another 'name'")
        names.setdefault(name, at)
        heartbeat_s = channel.heartbeat_s or config.mesh.heartbeat_s
        silence_s = min(channel.silence_s(config.mesh), channel.options.inactive_seconds or math.inf)
        if silence_s < 2 * heartbeat_s:
            key = "inactive_seconds" if silence_s == channel.options.inactive_seconds else "dead_after_s"
            problems.add(
                places.mark("channels", at, "dead_after_s"),
                f"a peer would be lost after {silence_s:g} s, less than two heartbeats of {heartbeat_s:g} s: raise {key}",
            )
        address = listens_at(channel)
        listeners = listeners_of[channel.transport]
        if address is not None:
            if address in listeners:
                where = places.mark("channels", at, "listen_addr")
                problems.add(where, f"{listeners[address]} listens on {address[0]}:{address[1]} too")
            listeners.setdefault(address, f"the channel {quote(name)}")


def _check_proxy(config: NodeConfig, listeners: dict[tuple[str, int], str], places: Places, problems: Problems) -> None:
    """Check that the proxy's addresses are unique, and not host names: nginx recognises the sockets that it inherits by their IP
    address."""
    for key, given in config.proxy.addresses.items():
        mark = places.mark("proxy", key)
        (host, port) = split_address(given)
        try:
            ip_address(host.replace("%", "!"))  # nginx knows no zones
        except ValueError:
            problems.add(mark, f"expected an IP address and a port, such as 127.0.0.1:{port}, got {quote(given)}")
        for (other_host, other_port), other in listeners.items():
            if other_port == port and any(_overlap(one, other_host) for one in listening_hosts(host)):
                problems.add(mark, f"{other} listens on {other_host}:{port} too")
                break
        for one in listening_hosts(host):
            listeners.setdefault((one, port), f"proxy.{key}")
    if config.proxy.https_in_front and config.proxy.https:  # a host with a certificate would redirect its visitors for ever
        problems.add(places.mark("proxy", "https"), "with https_in_front, another web server serves HTTPS: remove one of the two")


def _check_acme(config: NodeConfig, places: Places, problems: Problems) -> None:
    if (acme := config.proxy.acme) is None:
        return
    if not re.fullmatch(r"[^@\s,:]+@[^@\s,:]+", acme.email):
        problems.add(places.mark("proxy", "acme", "email"), f"expected one e-mail address, got {quote(acme.email)}")
    if not re.fullmatch(r"https://([\w.-]+|\[[0-9a-fA-F:]+\])(:[0-9]+)?(/\S*)?", acme.directory):
        problems.add(places.mark("proxy", "acme", "directory"), f"expected an https:// URL, got {quote(acme.directory)}")
    if not acme.agree_tos:
        problems.add(places.mark("proxy", "acme"), "read the authority's terms of service, and set agree_tos: true")
    if not (config.proxy.http and config.proxy.https):
        problems.add(places.mark("proxy", "acme"), "automatic HTTPS needs both proxy.http and proxy.https")


def _check_nginx_paths(config: NodeConfig, places: Places, problems: Problems) -> None:
    """Report paths with characters that are unsafe in nginx's file, where no quoting protects `$`."""
    paths: dict[tuple[str, ...], str] = {
        ("run_dir",): config.run_dir if config.proxy.addresses else "",
        ("proxy", "challenge_dir"): config.proxy.challenge_dir,
        ("proxy", "ca_file"): config.proxy.ca_file,
    }
    for key, path in paths.items():
        if HAS_NGINX and (not path.isprintable() or re.search(r"[$\"'\\]", path)):
            text = f"nginx cannot use {quote(path)}: set a {key[-1]} without $, quotes, backslashes and control characters"
            problems.add(places.mark(*key), text)


def _check_tunnel(config: NodeConfig, listeners_of: _Listeners, places: Places, problems: Problems) -> None:
    """Check that names of rules are unique, and so are their addresses for each protocol.

    Another node listens only for services of this one.
    """
    names: dict[str, int] = {}
    elsewhere: dict[tuple[str, str], str] = {}
    for at, rule in enumerate(config.tunnel.rules):
        here = ("tunnel", "rules", at)
        if rule.name in names:
            problems.add(places.mark(*here, "name"), f"tunnel.rules[{names[rule.name]}] is named {quote(rule.name)} too")
        names.setdefault(rule.name, at)
        if rule.proxy_protocol and rule.protocol == "udp":
            problems.add(places.mark(*here, "proxy_protocol"), "'proxy_protocol' needs protocol: tcp")
        if rule.at:
            if rule.node != config.node_id:
                text = f"the node {quote(rule.at)} listens for services of this node only: expected {quote(config.node_id)}"
                problems.add(places.mark(*here, "node"), f"{text}, got {quote(rule.node)}")
            other = elsewhere.setdefault((rule.at, rule.place), rule.name)
            if other != rule.name:
                problems.add(places.mark(*here, "listen"), f"the tunnel {quote(other)} listens there too")
            continue
        address = split_address(rule.listen)
        others = listeners_of[rule.protocol]
        if address in others:
            problems.add(places.mark(*here, "listen"), f"{others[address]} listens on {address[0]}:{address[1]} too")
        others.setdefault(address, f"the tunnel {quote(rule.name)}")


def _check_public(config: NodeConfig, listeners_of: _Listeners, places: Places, problems: Problems) -> None:
    """Check that nothing else listens on the three ports of a public node, and its former addresses fit beside them."""
    if (public := config.public) is None:
        return
    if len(public.former) > FORMER_ADDRESSES:
        problems.add(places.mark("public", "former"), f"a node serves at most {FORMER_ADDRESSES} former addresses")
    for host, port in former_listeners(public):
        if abs(port - public.port) == 1 or (port == public.port and _overlap(host, public.listen_host)):
            text = f"public.former keeps the ports {port} and {port + 1} of {host} open: choose two other ports"
            problems.add(places.mark("public", "address"), text)
            break
    for protocol, port in (("tcp", public.port), ("udp", public.port), ("udp", public.port + 1)):
        for (host, other_port), other in listeners_of[protocol].items():
            if other_port == port and any(_overlap(host, one) for one in listening_hosts(public.listen_host)):
                text = f"{other} listens on {protocol.upper()} port {port} too: choose another port"
                problems.add(places.mark("public", "address"), text)


def _overlap(host: str, other: str) -> bool:
    """Whether listeners on these two hosts cannot have the same port."""
    is_same_family = (":" in host) == (":" in other)
    return host == other or (is_same_family and not {host, other}.isdisjoint(("0.0.0.0", "::")))  # noqa: S104 - not bound to


def _check_mesh(config: NodeConfig, places: Places, problems: Problems) -> None:
    """Check that each peer is listed once, and has a key if `mesh.auth` is `pinned`. A file of replicas lists this node too."""
    mesh = config.mesh
    seen = set[str]()
    for at, peer in enumerate(mesh.peers):
        mark = places.mark("mesh", "peers", at, "id")
        if peer.id in seen:
            problems.add(mark, f"duplicate peer {quote(peer.id)}")
        seen.add(peer.id)
        if mesh.auth == "pinned" and not peer.key:
            problems.add(mark, f"the peer {quote(peer.id)} has no key, which auth: pinned requires")
    if mesh.auth == "pinned" and not mesh.peers:
        problems.add(places.mark("mesh", "auth"), "with auth: pinned only 'peers' can link, and there are no peers")


def check_sockets(config: NodeConfig, places: Places, problems: Problems) -> None:
    """Report paths that are too long for Unix sockets, used twice, or unfit for nginx. Needs resolved paths, so it runs last."""
    _check_nginx_paths(config, places, problems)
    _check_acme(config, places, problems)
    length = _bytes(config.run_dir)
    if length > MAX_RUN_DIR_BYTES:
        is_own = places.is_given("run_dir")
        advice = "shorten it" if is_own else "set a shorter 'run_dir'"
        problems.add(
            places.mark("run_dir") if is_own else places.mark("node_id"),
            f"the path of the run directory, {quote(config.run_dir)}, has {length} bytes;"
            f" sockets in it allow at most {MAX_RUN_DIR_BYTES}: {advice}",
        )
    used: dict[str, int] = {}
    for at, gateway in enumerate(config.majula_servers):
        path = gateway.native.unix_path
        if path is None:
            continue
        mark = places.mark("majula_servers", at, "native", "unix")
        if _bytes(path) > MAX_SOCKET_PATH_BYTES and places.is_given("majula_servers", at, "native", "unix"):
            problems.add(
                mark, f"the socket path {quote(path)} has {_bytes(path)} bytes, more than the limit of {MAX_SOCKET_PATH_BYTES}"
            )
        if path in used and config.majula_servers[used[path]].port != gateway.port:  # else the port is reported
            problems.add(mark, f"majula_servers[{used[path]}] uses the socket {quote(path)} too")
        used[path] = at


def refuse_start(config: NodeConfig, places: Places, problems: Problems) -> None:
    """Report valid settings that are too dangerous to start with: other machines could connect without authentication, without
    encryption, or by a weak secret. Such a file can still be read and shown."""
    is_open = False
    for at, gateway in enumerate(config.majula_servers):
        for host, mark in exposed_hosts(gateway, ("majula_servers", at), places):
            is_open = True
            if gateway.auth == "none":
                problems.add(
                    mark,
                    f"other machines can reach {quote(host)}, so clients must authenticate: set auth: token, or use 127.0.0.1",
                )
            elif gateway.tls is None and not gateway.insecure:
                problems.add(
                    mark,
                    f"other machines can reach {quote(host)}, and tokens would not be encrypted:"
                    " set tls, or insecure: true if a proxy encrypts",
                )
    is_open = _refuse_channels(config, places, problems) or is_open
    is_open = _refuse_signaling(config, places, problems) or is_open
    weakness = token_weakness(config.token) if is_open and config.token else ""
    if weakness:
        problems.add(places.mark("token"), f"{weakness}, and other machines can reach this node")


def _refuse_channels(config: NodeConfig, places: Places, problems: Problems) -> bool:
    """Refuse links to other machines without authentication or TLS.

    Returns whether other machines can link to this node by the token.

    This includes client channels: an attacker who knows the token could impersonate the other node.
    """
    is_open = False
    for at, channel in enumerate(config.channels):
        key = "listen_addr" if channel.type == "server" else "remote_addr"
        host = split_address(getattr(channel, key))[0]
        if is_loopback_host(host):
            continue
        mark = places.mark("channels", at, key)
        if channel.tcp.tls == "off":
            problems.add(
                places.mark("channels", at, "tcp", "tls"),
                f"{quote(host)} is on another machine, and messages would not be encrypted: tls: off is for loopback only",
            )
        if node_authentication(config) == "token":
            is_open = True
            if not config.token:
                problems.add(mark, _unauthenticated(host))
    return is_open


def _refuse_signaling(config: NodeConfig, places: Places, problems: Problems) -> bool:
    """Refuse signaling with other machines without authentication, at a server and at a node that uses one.

    Returns whether other machines can link to this node by the token.
    """
    configured = _signaling_host_and_key(config)
    if configured is None:
        return False
    host, key = configured
    is_open = not is_loopback_host(host) and node_authentication(config) == "token"
    if is_open and not config.token:
        problems.add(places.mark(*key), f"{'.'.join(key)} {_unauthenticated(host)}")
    return is_open


def _signaling_host_and_key(config: NodeConfig) -> tuple[str, tuple[str, str]] | None:
    """The host at which this node serves or reaches a signaling server, and the key that names it."""
    if isinstance(config, ServerNode):
        return config.signaling.network.host, ("network", "host")
    if config.public is not None and not is_loopback(config.public.listen_host):
        return config.public.listen_host, ("public", "address")
    for host, _ in former_listeners(config.public):
        if not is_loopback(host):
            return host, ("public", "former")
    if config.signaling_server.enabled:
        return signaling_host(config), ("signaling_server", "url")
    return None


def _unauthenticated(host: str) -> str:
    return (
        f"{quote(host)} connects other machines, so nodes must authenticate: set a token, keys under mesh.peers,"
        " or mesh.auth: authority; or use 127.0.0.1"
    )


def signaling_host(config: NodeConfig) -> str:
    """The host of the node's signaling server."""
    return urlsplit(config.signaling_server.url).hostname or ""


def node_authentication(config: NodeConfig) -> str:
    """How nodes authenticate. For a node with a certificate, loading has replaced `auto` by `authority`."""
    if config.mesh.auth != "auto":
        return config.mesh.auth
    return "pinned" if any(peer.key for peer in config.mesh.peers) else "token"


def exposed_hosts(gateway: Gateway, path: Path, places: Places) -> list[tuple[str, Mark]]:
    """The hosts at which other machines can reach a gateway, with their places in the file."""
    found = []
    if not is_loopback(gateway.bind):
        found.append((gateway.bind, places.mark(*path, "bind")))
    address = gateway.native.tcp_address
    if address is not None and not is_loopback_host(address[0]):
        found.append((address[0], places.mark(*path, "native", "tcp")))
    return found


def is_unfilled(token: str) -> bool:
    """Whether the token is a placeholder that nobody replaced: `${TOKEN}`, `<token>`, `YOUR_TOKEN_HERE`."""
    words = set(re.findall(r"[a-z]+", token.lower()))
    requests = set(_REQUESTS.split())
    return bool(_UNFILLED.fullmatch(token)) or (bool(words & requests) and words <= requests.union(_OTHER_WORDS.split()))


def token_weakness(token: str) -> str:
    """Why the token of the mesh is weak; empty: it is not."""
    if token in DEFAULT_TOKENS:
        return f"the token {quote(token)} is from a public template"
    if is_unfilled(token):
        return "the token is a placeholder that was never filled in"
    if (bits := token_bits(token)) < MIN_TOKEN_BITS:
        return f"the token has at most {bits} random bits, less than {MIN_TOKEN_BITS}"
    return ""


def warn(config: NodeConfig, places: Places, found: Problems) -> None:
    """Add warnings: settings that work but are risky."""
    if isinstance(config, ServerNode):
        warn_server(config.signaling, places, found)
    _warn_of_unused_limits(config, places, found)
    for at, gateway in enumerate(config.majula_servers):
        here = ("majula_servers", at)
        if gateway.auth == "none" and not isinstance(config, ServerNode):
            shown = f"the gateway on {gateway.bind}:{gateway.port} has auth: none"
            others = "everybody who reaches it" if exposed_hosts(gateway, here, places) else "every program on this machine"
            found.add(places.mark(*here, "auth"), f"{shown}: {others} may use it")
        if not gateway.hosts and ip_address(gateway.bind).is_unspecified:
            found.add(
                places.mark(*here, "bind"),
                f"the gateway on {gateway.bind}:{gateway.port} accepts only IP addresses and localhost as its host name:"
                " list the names that other machines use under `hosts`",
            )
        for position, origin in enumerate(gateway.origins):
            if "*" in origin:
                found.add(places.mark(*here, "origins", position), f"{quote(origin)} admits no page: {NO_WILDCARD}")
            elif not origin.isascii():
                advice = "browsers send such a host in Punycode, so write it with xn--"
                found.add(places.mark(*here, "origins", position), f"{quote(origin)} admits no page: {advice}")
        if gateway.insecure and gateway.tls is None and exposed_hosts(gateway, here, places):
            found.add(
                places.mark(*here, "insecure"),
                f"the gateway on {gateway.bind}:{gateway.port} is insecure: tokens and messages are not encrypted",
            )
    for at, channel in enumerate(config.channels):
        limit_s = channel.options.inactive_seconds
        dead_after_s = channel.silence_s(config.mesh)
        if 0 < limit_s < dead_after_s:
            found.add(
                places.mark("channels", at, channel.protocol, "inactive_seconds"),
                f"inactive_seconds shortens dead_after_s from {dead_after_s:g} s to {limit_s:g} s: set only dead_after_s",
            )
        elif limit_s and not channel.dead_after_s:
            found.add(
                places.mark("channels", at, channel.protocol, "inactive_seconds"),
                f"with inactive_seconds, the link ends after {dead_after_s:g} s of silence: remove it to outlast stalls",
            )
    if config.mesh.auto_connect == "traffic" and not config.signaling_server.enabled and config.public is None:
        found.add(
            places.mark("mesh", "auto_connect"), "auto_connect: traffic makes its links through signaling_server: enable it"
        )
    if has_links(config) and not config.token and node_authentication(config) == "token":
        found.add(places.mark("channels"), "there is no token: every program on this machine can link")
    if not config.token:
        return
    weakness = token_weakness(config.token)
    if config.token in DEFAULT_TOKENS or is_unfilled(config.token):
        found.add(places.mark("token"), f"{weakness}: replace it before you link other machines")
    elif weakness:
        found.add(places.mark("token"), f"{weakness}: use 22 or more random letters and digits")


def _warn_of_unused_limits(config: NodeConfig, places: Places, found: Problems) -> None:
    sections = [("limits",), *(("majula_servers", at, "limits") for at in range(len(config.majula_servers)))]
    for key in ("replay_messages", "replay_bytes"):
        # A gateway inherits the node's key with its place, so the same place is named once.
        marks = [places.mark(*section, key) for section in sections if places.is_given(*section, key)]
        for mark in dict.fromkeys(marks):
            found.add(mark, f"limits.{key} has no effect: remove it")


def token_bits(token: str) -> int:
    """Upper bound of the token's random bits, by its length and alphabet. A passphrase has far fewer."""
    classes = (
        (10, str.isdigit),
        (26, str.islower),
        (26, str.isupper),
        (33, lambda char: not char.isalnum()),
    )
    alphabet = sum(count for count, belongs in classes if any(belongs(char) for char in token))
    is_hex = all(char in "0123456789abcdef" for char in token)
    return math.floor(len(token) * math.log2(16 if is_hex else max(alphabet, 2)))


def _bytes(path: str) -> int:
    return len(path.encode("utf-8", "surrogateescape"))


def is_loopback_host(host: str) -> bool:
    try:
        return is_loopback(host)
    except ValueError:
        return False  # a name: its address depends on a resolver
