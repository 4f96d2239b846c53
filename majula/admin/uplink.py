"""How the node of `majula up` and `join` reaches its public node: the proxy that they keep for it, and its link."""

from __future__ import annotations

import asyncio
import os
import sys
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

import msgspec

from majula.actors.io import proxy_file
from majula.admin.machine import background, machine_file
from majula.config import NodeConfig
from majula.errors import MajulaError
from majula.identity.files import load_server_book
from majula.identity.verdicts import DUPLICATE_KEY, KEY_REMOVED
from majula.link.settings import SIGNALING
from majula.messages.link import CONNECTING
from majula.routing.operations import LinkLine
from majula.runner.exits import BAD_CONFIG, NodeExit
from majula.signaling.forward_proxy import ProxyVariables, read_proxy, variables_of
from majula.system.files import quoted

_PROBE_S = 15.0
_POLL_S = 0.5
_RELAY_S = 12.0
"""How long a command waits at least while the relay may still come about. A lookup takes 11 s at most."""


class _Health(msgspec.Struct):
    online_nodes: int


def variables_for(data_dir: Path) -> ProxyVariables:
    """The proxy variables of this command; if it has none, those that are kept."""
    with suppress(ValueError):  # the node reports a damaged file
        return variables_of(os.environ) or proxy_file.read_variables(data_dir)
    return ProxyVariables()


def keep_proxy(config: NodeConfig) -> None:
    """Keep the proxy of this command's environment for the node, which reads it at each attempt to reach its server.

    Raises:
        NodeExit: the node is linked, and would not reach its server any more.
    """
    data_dir = Path(config.data_dir)
    given = variables_of(os.environ)
    if given is None:
        return
    file = data_dir / proxy_file.FILE
    kept = None
    with suppress(ValueError):  # it is damaged
        kept = proxy_file.read_variables(data_dir) if file.exists() else None
    if given == kept:
        return
    try:
        proxy = read_proxy(given.https_proxy) if given.https_proxy else None
    except ValueError as error:
        print(f"warning: {error}. The node does not use it", file=sys.stderr)
        return
    link = None
    with suppress(MajulaError):  # a node that does not answer
        link = background.link_of(config, machine_file.CHANNEL, 0) if config.signaling_server.enabled else None
    problem = "" if link is None else _why_unreached(config, given)
    if problem and link is not None and link.state == "up":  # its owner may be logged in through the present proxy
        advice = "Without HTTPS_PROXY and https_proxy in its environment, the command keeps the present setting"
        raise NodeExit(BAD_CONFIG, f"nothing was changed, as the node would lose its server: {problem}. {advice}")
    try:
        proxy_file.store_variables(data_dir, given)
    except OSError as error:  # a node starts with a full disk too
        print(f"warning: the proxy cannot be kept in {quoted(file)} ({error.strerror}): repeat this later", file=sys.stderr)
        return
    if proxy is not None:
        print(f"the proxy {proxy.address} is kept in {quoted(file)}; an empty HTTPS_PROXY drops it", file=sys.stderr)
    elif kept is not None:
        print("the node uses no proxy any more", file=sys.stderr)
    if problem:
        print(f"warning: the server is not reached with this setting: {problem}", file=sys.stderr)
    elif link is not None:
        background.link_of(config, machine_file.CHANNEL, _RELAY_S)  # else the command would tell of the former setting


def _why_unreached(config: NodeConfig, variables: ProxyVariables) -> str:
    """Why the signaling server cannot be reached; empty: it answers."""
    from majula.actors.io import approaching, resolving  # noqa: PLC0415 - aiohttp takes long to load

    parts = urlsplit(config.signaling_server.url)
    url = f"{parts.scheme.replace('ws', 'http')}://{parts.netloc}{parts.path.removesuffix('/ws')}/api/health"
    resolve = partial(resolving.look_up_or_recall, Path(config.data_dir))
    asking = approaching.request(url, variables, None, _Health, tries_443=True, timeout_s=_PROBE_S, resolve=resolve)
    try:
        *_, reached = asyncio.run(asking)
    except approaching.NotReached as error:
        # The operator's own web server may pass only the WebSocket.
        return "" if error.is_other_service and parts.scheme == "wss" else str(error)
    warn_of_proxy(reached.proxy_problem)
    return ""


def warn_of_proxy(problem: str) -> None:
    """Warn that the server was reached only without the proxy, unless `problem` is empty."""
    if problem:
        print(f"warning: the server is reached only without the proxy: {problem}", file=sys.stderr)


def await_link(config: NodeConfig, timeout_s: float) -> LinkLine | None:
    """Wait for the link to the public node, as `background.link_of` does.

    It waits longer while the relay may still come about.
    """
    deadline = time.monotonic() + max(_RELAY_S, 2 * timeout_s)  # the relay needs more than twice the round trips of a channel
    link = background.link_of(config, background.uplink_name(config), timeout_s)
    while link is not None and link.state not in ("up", "refused") and time.monotonic() < deadline:
        if not config.signaling_server.enabled:
            break
        server = _unreached_server(config)
        if server is not None and code_of(server) != CONNECTING:
            break
        link = background.link_of(config, machine_file.CHANNEL, _POLL_S)
    if link is not None and link.state not in ("up", "refused") and config.signaling_server.enabled:
        # Where the channel does not pass, only the signaling server can tell that this machine is refused.
        server = _unreached_server(config)
        if server is not None and code_of(server) in (KEY_REMOVED, DUPLICATE_KEY):
            return msgspec.structs.replace(link, state="refused", reason=server.reason, reason_code=server.reason_code)
    return link


def code_of(link: LinkLine) -> str:
    """The code of a channel's last failure, to compare with known codes."""
    if link.reason_code:
        return link.reason_code
    # A node of 0.3.0 or earlier, which runs on after an update, has the code only at the beginning of its reason.
    return link.reason.partition(":")[0]


def way_in_words(link: LinkLine) -> str:
    """The way of a link that is up, in words."""
    if link.way == "relayed":
        return f"relayed, by {link.address}; it becomes direct when the network allows that"
    return f"direct, by {link.protocol.upper()} to {link.address}"


def why_not_relayed(config: NodeConfig) -> str:
    """A sentence for a member that is not linked to its public node, after a space; empty: there is nothing to add."""
    if not config.signaling_server.enabled:
        return ""
    if server := _unreached_server(config):
        return f" Nor is its relay reached: {server.reason}."
    if load_server_book(Path(config.data_dir)).newest.servers:  # the relay may be that of a further server
        return ""
    return " Its relay does not lead to it, which needs this version of Majula there, and its channel without ip_whitelist."


def _unreached_server(config: NodeConfig) -> LinkLine | None:
    """The channel to the signaling server, if it waits and says why."""
    channel = background.link_of(config, SIGNALING, 0)
    if channel is not None and channel.state == "waiting" and channel.reason:
        return channel
    return None
