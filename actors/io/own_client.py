"""How an actor becomes a client of its own node: by the Python client on a gateway's Unix socket, where it needs no token."""

from __future__ import annotations

import secrets
from functools import partial
from typing import Final

from majula.actorsystem.actor import MajulaActor
from majula.api.sdk.client import Client, connect
from majula.api.sdk.outbox import BUFFER_BYTES
from majula.api.sdk.state import State, StateCallback
from majula.errors import Conflict, ConnectionLost
from majula.gateway.capacity import ROLE_AGENT

# A gateway that does not come up is its supervisor's problem. The actor waits, so that it does not use up its own restarts.
_TIMEOUT_S: Final = 86_400.0


async def connect_own(
    actor: MajulaActor,
    socket: str,
    *,
    client_id: str = "",
    on_state: StateCallback | None = None,
    concurrency: int = 1_024,
    buffer_bytes: int = BUFFER_BYTES,
) -> Client:
    """A connected client whose id is the actor's role. It reconnects by itself; if the gateway ends it for good, the actor ends.

    Any program may have taken that id. Then it gets a random ending, so that no program keeps the role from working.

    Call it from a task, not from `on_start`, because the gateway may start later. Close the client in `on_stop`, and set
    `ends_its_host`.

    Args:
        socket: path of the Unix socket, by `majula.config.role_settings.own_socket`.
        client_id: the id for a second client of the actor.
        on_state, concurrency, buffer_bytes: passed to `majula.connect`.
    """
    client: Client | None = None

    def report(state: State) -> None:
        if on_state is not None:
            on_state(state)
        if client is not None and state.name == "closed" and state.code != ConnectionLost.code:  # that one: the actor's `close`
            actor.crash(ConnectionLost(f"the gateway has ended the session of {actor.role}: {state.reason}"))

    connect_as = partial(
        connect,
        f"unix:{socket}",
        token="",
        agent=ROLE_AGENT,
        on_state=report,
        timeout_s=_TIMEOUT_S,
        concurrency=concurrency,
        buffer_bytes=buffer_bytes,
    )
    client_id = client_id or actor.role
    try:
        client = await connect_as(client_id=client_id)
    except Conflict:
        client = await connect_as(client_id=f"{client_id}-{secrets.token_hex(4)}")
    return client
