"""Makes the connections of a session: by dialling its addresses in turn, or from a round of probes (`failover`)."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from random import Random
from typing import Literal

from majula.api.sdk import events
from majula.api.sdk.address import Address
from majula.api.sdk.failover import ProbeRound, Spare
from majula.api.sdk.transport import Connection, Receiver, attempt_error, dial, missing, reason_of
from majula.api.sdk.trust import Secret, Trust
from majula.errors import MajulaError
from majula.wire.headers import Welcome

_log = logging.getLogger("majula.sdk")


class Dialer:
    """Carries out the effects `Dial`, `ProbeGateways` and `UseSpare`. `SessionCore` decides when.

    Args:
        receiver: what each connection reports to.
        wait: whether the first connection waits for a gateway that does not listen yet.
        spawn: starts a task that ends with the client.
        step: passes an event to the core.
        on_connection: takes a new connection, before the core greets on it.
    """

    def __init__(
        self,
        addresses: tuple[Address, ...],
        receiver: Receiver,
        *,
        token: Secret,
        trust: Trust,
        encoding: Literal["msgpack", "json"],
        wait: bool,
        random: Random,
        spawn: Callable[..., asyncio.Task[None]],
        step: Callable[[events.Event], None],
        on_connection: Callable[[Connection], None],
    ) -> None:
        self.addresses = addresses
        self.connections = 0
        """The number of connections that the session has used."""
        self.last_reason = ""
        """Why the last attempt or connection has ended. The session also sets it, from each state that has a reason."""

        self._receiver = receiver
        self._token = token
        self._trust = trust
        self._encoding = encoding
        self._wait = wait
        self._random = random
        self._spawn = spawn
        self._step = step
        self._on_connection = on_connection

        self._address = addresses[0]
        """The address of the present connection."""
        self._dialling: asyncio.Task[None] | None = None
        self._probing: asyncio.Task[None] | None = None
        self._spare: Spare | None = None
        """The spare connection of the probes, while the core decides whether to use it."""

    def describe_failure(self, within: str = "") -> str:
        """Return a text that says that there is no connection, and why. `within` names the time that has passed."""
        return missing(self.addresses, self.last_reason, within)

    def start_attempt(self, attempt: int) -> None:
        """Begin to dial. The event `Opened` or `Lost` follows."""
        self._dialling = self._spawn(self._dial(attempt), name="majula dial")

    def cancel_attempt(self) -> None:
        """Stop dialling, if an attempt is under way. No event follows."""
        if self._dialling is not None:
            self._dialling.cancel()
            self._dialling = None

    async def _dial(self, attempt: int) -> None:
        address = self.addresses[attempt % len(self.addresses)]
        try:
            await self._token.renew()
            self._step(events.TokenFetched())
            connection = await dial(address, self._receiver, trust=self._trust, token=self._token, encoding=self._encoding)
        except (OSError, MajulaError) as error:
            self._dialling = None
            is_first = self.connections == 0
            refusal = attempt_error(error, self.addresses, attempt, self._trust, is_first=is_first, wait=self._wait)
            reason = reason_of(error)
            self._step(events.Lost(f"{address.text}: {reason}", refusal))
            if len(self.addresses) == 1:
                self.last_reason = reason  # `describe_failure` names the only address itself.
            return
        self._dialling = None
        self._use(connection, address)
        self._step(events.Opened())

    def _use(self, connection: Connection, address: Address) -> None:
        self._address = address
        self.connections += 1
        self._on_connection(connection)

    def start_probes(self, welcome: Welcome) -> None:
        """Begin a round of probes for the silent session that has got this WELCOME. The event `Probed` follows."""
        if self._probing is not None:
            self._probing.cancel()  # Its answers would be those of an earlier silence.
        self._probing = self._spawn(self._probe(welcome), name="majula probes")

    async def _probe(self, welcome: Welcome) -> None:
        probes = ProbeRound(
            self._address, welcome, trust=self._trust, token=self._token, encoding=self._encoding, random=self._random
        )
        try:
            status = await probes.run(self.addresses)
            self._spare = probes.spare
            self._step(events.Probed(status))  # If the client leaves, this calls `use_spare`.
        finally:
            self._spare = None
            await probes.close()

    def use_spare(self) -> None:
        """Give the session the spare connection of the round that has just ended."""
        assert self._spare is not None
        _log.warning("gateway.silent address=%s; the client moves, and messages under way may be lost", self._address.text)
        connection = self._spare.hand_over(self._receiver)
        self._use(connection, self._spare.address)
