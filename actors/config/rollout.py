"""Send new settings to the roles and the runner, and wait until they are applied. Part of the config actor.

Each role whose settings differ gets them, and so does its supervisor, for the next start. A role that starts after a change gets
the newest settings at once.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from functools import partial
from typing import Literal

from majula import roles
from majula.actors.io.waiting import until_set
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.serving import Bound
from majula.config.changes.live import LiveConfiguration
from majula.config.derive import VARYING, ChildChange, child_changes
from majula.errors import NotNow
from majula.messages.base import Address, Message, Role
from majula.messages.config import (
    Listening,
    Prepare,
    Prepared,
    Settings,
    SettingsApplied,
)

# How long a change waits for roles and for the runner. A role that hangs is ended by its supervisor within 4 s. One that is
# held up for longer makes the change `pending`.
APPLY_S = 5.0

# The same if a process must start or stop. A first channel starts several, and an operation has 10 s.
START_S = 8.0

# Changes run one at a time; these are the ones that may wait.
CHANGING = Bound(64, "too many changes of the configuration wait")


Awaited = Literal["applied"] | ChildChange
"""What a change waits for, by role: the role has applied its new settings, or was started, stopped or restarted."""


class RunnerLink:
    """The way to the runner. The registry does not list it, so it tells its address to each new config actor."""

    def __init__(self, actor: MajulaActor) -> None:
        self._actor = actor
        self._address: Address = ""
        self._attached = asyncio.Event()

    def attach(self, address: Address) -> None:
        self._address = address
        self._attached.set()

    def send(self, message: Message) -> None:
        if self._address:
            self._actor.send(self._address, message)

    def prepare_from_thread(self, listening: tuple[Listening, ...]) -> str:
        """Run `prepare` for the thread that changes the configuration."""
        return asyncio.run_coroutine_threadsafe(self.prepare(listening), self._actor.loop).result()

    async def prepare(self, listening: tuple[Listening, ...]) -> str:
        """Have the runner bind these sockets. Returns why it cannot; empty: it has."""
        request = partial(Prepare, listening=listening)
        try:
            async with asyncio.timeout(APPLY_S):
                await self._attached.wait()  # this actor may have just restarted
                return (await self._actor.ask(roles.RUNNER, request, Prepared, APPLY_S, address=self._address)).problem
        except TimeoutError, NotNow:
            return f"the node's main process did not confirm the listening sockets within {APPLY_S:g} s"


class SettingsRollout:
    """Brings the settings of one change at a time to the roles."""

    def __init__(self, actor: MajulaActor, live: LiveConfiguration, runner: RunnerLink) -> None:
        self._actor = actor
        self._live = live
        self._runner = runner
        self._awaited: dict[Role, Awaited] = {}
        self._all_applied = asyncio.Event()

    def varying_children(self) -> dict[Role, bytes | None]:
        """The children that depend on the configuration, by supervisor."""
        return {supervisor: self._live.settings(supervisor) for supervisor in VARYING}

    async def apply(
        self, settings: Mapping[Role, bytes], before: Mapping[Role, bytes | None], *, awaits_absent: bool = True
    ) -> set[Role]:
        """Send roles their new settings, and return those that have not confirmed them in time.

        before: `varying_children` before the change. awaits_absent: also wait for roles that are down or in quarantine.
        """
        confirming = self.send_settings(settings)
        if not awaits_absent:
            confirming.intersection_update(self._actor.roles())
        awaited: dict[Role, Awaited] = dict.fromkeys(confirming, "applied")
        for supervisor, encoded in before.items():
            awaited |= child_changes(encoded, self._live.settings(supervisor))
        silent = await self._wait_until_applied(awaited)
        if roles.RUNNER in settings:
            # A channel or tunnel may be gone. The runner answers after it has applied the settings above, so its sockets are
            # closed.
            problem = await self._runner.prepare(())
            if problem:
                silent.add(roles.RUNNER)
        return silent

    async def _wait_until_applied(self, changed: dict[Role, Awaited]) -> set[Role]:
        """Wait for these roles, and return the late ones. A supervisor restarts a role that hangs, with the new settings."""
        self._awaited = {role: what for role, what in changed.items() if what != "stopped" or role in self._actor.roles()}
        self._all_applied.clear()
        if self._awaited:
            wait_s = APPLY_S if set(self._awaited.values()) == {"applied"} else START_S
            await until_set(self._all_applied, wait_s)
        silent = set(self._awaited)
        self._awaited = {}
        return silent

    def settings_applied(self, message: SettingsApplied, sender: Address) -> None:
        """Handle a confirmation.

        A role reports to us directly, and through its supervisor. The supervisor's copy may overtake other messages of the role
        (such as its log level), so it counts only for an incarnation of the role that we do not know yet.
        """
        is_known = message.address == self._actor.roles().get(message.role)
        counts = message.revision == self._live.revision and (sender == message.address or not is_known)
        if counts and self._awaited.get(message.role) == "applied":
            self._finished(message.role)

    def role_changed(self, role: Role, address: Address | None) -> None:
        """Note a start or an end. A role that was only to apply settings gets them at its next start, so the wait for it ends."""
        is_here = address is not None
        awaited = self._awaited.get(role)
        if awaited == "applied" or (awaited == "stopped" and not is_here) or (awaited in ("started", "restarted") and is_here):
            self._finished(role)
        if address is not None:
            changed = self._live.changed()
            # A supervisor keeps the settings of its children, with which it restarts them.
            names = changed.keys() if role.startswith(roles.SUPERVISORS) else changed.keys() & {role}
            for name in names:
                self._actor.send(address, Settings(name, changed[name], self._live.revision))

    def _finished(self, role: Role) -> None:
        del self._awaited[role]
        if not self._awaited:
            self._all_applied.set()

    def send_settings(self, settings: Mapping[Role, bytes]) -> set[Role]:
        """Send roles their new settings; return the roles that are to confirm them.

        Supervisors come first: a role that crashes on its new settings must not restart with the old ones. The runner gets all of
        them, for the case that it restarts the whole tree.
        """
        condition = self._live.condition()
        confirming = set()
        for role, encoded in settings.items():
            message = Settings(role, encoded, condition.revision)
            for supervisor in [name for name in self._actor.roles() if name.startswith(roles.SUPERVISORS)]:
                self._actor.send_role(supervisor, message)
            if role != roles.RUNNER and not role.startswith(roles.SUPERVISORS):
                self._actor.send_role(role, message)
                confirming.add(role)  # also if it has just died: its supervisor may have started it again with the old settings
            self._runner.send(message)
        self._runner.send(condition)
        self._actor.findings_changed()
        return confirming
