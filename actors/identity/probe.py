"""Checks that a public node is at an address: before a member gives up the old one, and before the authority lists a further
server. Part of the identity actor."""

from __future__ import annotations

import asyncio
import secrets
import time
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from majula.actors.io.dialing import DIAL_S, connect_to_first, describe
from majula.actors.io.proxy_file import read_variables
from majula.actors.io.resolving import look_up
from majula.config.values import split_address
from majula.identity.addresses import Notice
from majula.identity.trust import Trust
from majula.link.handshake import HANDSHAKE_S, NONCE_BYTES, PROOF_BYTES, Handshake
from majula.link.settings import KnownServer
from majula.signaling.approaches import Approach
from majula.signaling.forward_proxy import ProxyVariables, RefusedPassword
from majula.signaling.protocol import begin_handshake, continue_handshake
from majula.wire.addresses import link_address, signaling_keys

if TYPE_CHECKING:
    import aiohttp


class NotProven(Exception):
    """The node is not at the address. The text says why."""


async def why_unreachable(notice: Notice, trust: Trust, left_link: str, data_dir: Path, password: RefusedPassword) -> str:
    """Why this node would be worse off at the announced address; empty: it would not.

    Args:
        left_link: the address that its channel would give up; empty: none.
    """
    # Side by side: behind a firewall that drops packets each takes up to 15 s, and the server's command waits for 20 s.
    lost, unproven = await asyncio.gather(
        _why_link_is_lost(link_address(notice.address), left_link), _why_unproven(notice, trust, data_dir, password)
    )
    return lost or (unproven and f"{notice.address}: {unproven}")


async def _why_link_is_lost(link: str, left_link: str) -> str:
    """Why the move would cost a working link; empty: it would not. A network that lets no link pass loses none."""
    if left_link and (problem := await why_closed(link)) and not await why_closed(left_link):
        return f"{link}: {problem}"
    return ""


async def why_closed(address: str) -> str:
    """Why no TCP connection to this address opens; empty: one does."""
    host, port = split_address(address)
    try:
        addresses = await look_up(host)
        async with asyncio.timeout(DIAL_S):
            _, writer = await connect_to_first(addresses, port, asyncio.open_connection)
    except TimeoutError:
        return "no answer"
    except OSError as error:
        return describe(error)
    writer.close()
    return ""


async def _why_unproven(notice: Notice, trust: Trust, data_dir: Path, password: RefusedPassword) -> str:
    try:
        await proven_key(notice.node, notice.address, trust, data_dir, password)
    except NotProven as error:
        return str(error)
    return ""


async def proven_key(node: str, address: str, trust: Trust, data_dir: Path, password: RefusedPassword) -> bytes:
    """Let the signaling server at an address prove that it is this node, and return its key.

    This node sends no proof, so its registration stays as it is.

    Raises:
        NotProven: nothing answers there, or something else.
    """
    from majula.actors.io import approaching  # noqa: PLC0415 - aiohttp: megabytes that most nodes never need in this process

    async def attempt(session: aiohttp.ClientSession, approach: Approach) -> Handshake:
        nonce = secrets.token_bytes(NONCE_BYTES)
        handshake = begin_handshake(trust, nonce, time.monotonic(), is_node=True, server=KnownServer(node))
        async with session.ws_connect(approach.url, max_msg_size=2 * PROOF_BYTES, ssl=False) as websocket:
            await websocket.send_bytes(handshake.to_send[0])
            while handshake.accepted is None and handshake.refusal is None:
                message = await websocket.receive()
                if not isinstance(message.data, bytes):
                    raise ConnectionResetError("the connection was closed")
                continue_handshake(handshake, message.data, time.monotonic(), time.time())
        return handshake

    variables = ProxyVariables()
    with suppress(ValueError):  # `link:signaling` reports it
        variables = await asyncio.to_thread(read_variables, data_dir)
    url = signaling_keys(address)["url"]
    try:
        handshake, session, _ = await approaching.reach(
            url, variables, attempt, tries_443=True, timeout_s=HANDSHAKE_S, password=password
        )
    except approaching.NotReached as error:
        raise NotProven(error.unanswered or str(error)) from None
    await session.close()
    if handshake.refusal is not None:
        raise NotProven(f"what answers there is not {node} ({handshake.refusal.code})")
    assert handshake.peer is not None
    return handshake.peer.key
