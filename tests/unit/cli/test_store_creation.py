"""`majula store create` at a node that starts the store late."""

import pytest

from majula import findings
from majula.api.cli import store_creation
from majula.errors import DeadlineExceeded, PermissionDenied
from majula.operations import ConfigChangeAnswer, ConfigItem
from majula.telemetry.operations import RoleLine, StatusAnswer

LATE = DeadlineExceeded("config did not answer in time")


def changed(*effects):
    return ConfigChangeAnswer(2, tuple(ConfigItem(path="stores[0]", old=None, new={}, effect=effect) for effect in effects))


def status(state, *found, role="store:jobs"):
    return StatusAnswer("pi", "", "serving", 1.0, (RoleLine(role, state, 1, 0),), findings=found)


async def effects_after(*answers):
    """The effects that the command reports. It must ask for exactly these answers."""
    remaining = list(answers)

    async def ask(**_):
        answer = remaining.pop(0)
        if isinstance(answer, Exception):
            raise answer
        return answer

    result = await store_creation.create_when_possible("jobs", ask, ask)
    assert not remaining
    return [item.effect for item in result.items]


async def test_change_that_is_confirmed_takes_no_further_request():
    assert await effects_after(changed("applied")) == ["applied"]


@pytest.mark.parametrize("first", [[changed("pending")], [LATE, changed()], [LATE, LATE, changed(), LATE]])
async def test_late_change_is_applied_once_the_store_runs_and_all_roles_answer(first, monkeypatch):
    monkeypatch.setattr(store_creation, "POLL_S", 0)
    silent = findings.ROLE_SILENT("router does not answer", role="router")
    early = [status("running", role="router"), status("waiting"), status("running", silent)]
    assert await effects_after(*first, *early, status("running")) == ["applied"]


@pytest.mark.parametrize("last", [status("quarantined"), PermissionDenied("no status")])
async def test_change_stays_pending_if_the_store_is_not_seen_running(last):
    assert await effects_after(changed("pending"), last) == ["pending"]


async def test_wait_for_the_store_is_bounded(monkeypatch):
    monkeypatch.setattr(store_creation, "MAX_START_S", 0)
    assert await effects_after(changed("pending"), status("waiting")) == ["pending"]


async def test_late_change_that_is_not_stored_fails():
    with pytest.raises(DeadlineExceeded):
        await effects_after(LATE, changed("applied"))


async def test_warnings_of_a_late_change_are_printed(capsys):
    pending = ConfigChangeAnswer(2, changed("pending").items, warnings=("the disk is nearly full",))
    await effects_after(pending, status("running"))
    assert "the disk is nearly full" in capsys.readouterr().err
