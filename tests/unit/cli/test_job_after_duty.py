"""`elect join` goes by the clock of a duty, not by which of two events it sees first."""

import asyncio
from contextlib import nullcontext
from types import SimpleNamespace

from click.testing import CliRunner

from majula.api.cli import duty, election


class OverdueDuty:
    """Its time is over, as after a pause of the process, but the first wait for its loss has not been woken."""

    token, is_valid, waits = "t", False, 0

    async def lost(self):
        self.waits += 1
        if self.waits == 1:
            await asyncio.Event().wait()
        return "too late"


def test_job_whose_end_is_seen_before_the_loss_of_its_duty_is_no_success(monkeypatch):
    client = SimpleNamespace(election=lambda *_, **__: nullcontext(OverdueDuty()))
    monkeypatch.setattr(duty, "connect", lambda *_, **__: nullcontext(client))
    ended = CliRunner().invoke(election.join, ["g", "--", "true"])
    assert (ended.exit_code, "perhaps after its duty" in ended.stderr) == (1, True)
