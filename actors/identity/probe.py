"""Checks a new address of the public node before a member gives up the old one. Part of the identity actor."""

from __future__ import annotations

import asyncio
import secrets
import time

from majula.actors.io.dialing import DIAL_S, describe
from majula.config.moving import link_address, signaling_keys
from majula.config.values import split_address
from majula.identity.addresses import Notice
from majula.identity.trust import Trust
from majula.link.handshake import HANDSHAKE_S, NONCE_BYTES, PROOF_BYTES
from majula.link.settings import KnownServer
from majula.signaling.protocol import begin_handshake, continue_handshake


async def why_unreachable(notice: Notice, trust: Trust, left_link: str) -> str:
    """Why this node would be worse off at the announced address; empty: it would not.

    Args:
        left_link: the address that its channel would give up; empty: none.
    """
    link = link_address(notice.address)
    # A network that lets no link pass loses none.
    if left_link and (problem := await _why_closed(link)) and not await _why_closed(left_link):
        return f"{link}: {problem}"
    problem = await _why_unproven(notice, trust)
    return problem and f"{notice.address}: {problem}"


async def _why_closed(address: str) -> str:
    try:
        async with asyncio.timeout(DIAL_S):
            _, writer = await asyncio.open_connection(*split_address(address))
    except TimeoutError:
        return "no answer"
    except OSError as error:
        return describe(error)
    writer.close()
    return ""


async def _why_unproven(notice: Notice, trust: Trust) -> str:
    """Let the signaling server there prove its name. This node sends no proof, so its registration stays as it is."""
    import aiohttp  # noqa: PLC0415 - megabytes that most nodes never need in this process

    nonce = secrets.token_bytes(NONCE_BYTES)
    handshake = begin_handshake(trust, nonce, time.monotonic(), is_node=True, server=KnownServer(notice.node))
    url = signaling_keys(notice.address)["url"]
    try:
        async with (
            asyncio.timeout(DIAL_S + HANDSHAKE_S),
            aiohttp.ClientSession() as session,
            session.ws_connect(url, max_msg_size=2 * PROOF_BYTES) as websocket,
        ):
            await websocket.send_bytes(handshake.to_send[0])
            while handshake.accepted is None and handshake.refusal is None:
                message = await websocket.receive()
                if message.type != aiohttp.WSMsgType.BINARY:
                    return "the connection was closed"
                continue_handshake(handshake, message.data, time.monotonic(), time.time())
    except TimeoutError:
        return "no answer"
    except aiohttp.WSServerHandshakeError as error:
        return f"it answers with HTTP status {error.status}"
    except (OSError, aiohttp.ClientError) as error:
        return describe(error)
    return "" if handshake.refusal is None else f"what answers there is not {notice.node} ({handshake.refusal.code})"
