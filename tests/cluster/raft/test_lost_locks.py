"""A lock that is lost within its block is one error in the log of its program."""

import logging

import pytest

import majula
from majula.system import clock
from majula.testing import SyncNode

HOUR = {"base_overtime_ms": 3_600_000}
UNCONFIRMED = "reason=the node has not confirmed the duty in time"


@pytest.fixture(scope="module")
def node():
    with SyncNode(extra="processes: single\nraft: [{group: state, peers: [n1]}]") as started:
        yield started


@pytest.fixture
def hold_up(monkeypatch):
    """Moves the clock of duties beyond their end, as if no timer could run for that time."""
    now = clock.now
    return lambda: monkeypatch.setattr(clock, "now", lambda: now() + 7_200)


def errors(caplog):
    return [record.getMessage().partition(";")[0] for record in caplog.records if record.levelno >= logging.ERROR]


async def test_lock_that_is_released_is_no_error(node, caplog):
    async with majula.connect(node.address()) as client:
        async with client.raft("state").lock("released", **HOUR):
            pass
        with pytest.raises(KeyError):
            async with client.raft("state").lock("released", **HOUR):
                raise KeyError
    assert errors(caplog) == []


async def test_lost_lock_is_logged_at_once_and_only_once(node, caplog):
    async with majula.connect(node.address()) as client, client.raft("state").lock("closed", **HOUR) as lock:
        await client.close()
        expected = [f"lock.lost group=state key=closed reason={await lock.lost()}"]
        assert errors(caplog) == expected
    assert errors(caplog) == expected


async def test_loss_that_no_timer_has_seen_is_logged_at_the_end_of_the_block(node, caplog, hold_up):
    async with majula.connect(node.address()) as client, client.raft("state").lock("held", **HOUR):
        hold_up()
        assert errors(caplog) == []
    assert errors(caplog) == [f"lock.lost group=state key=held {UNCONFIRMED}"]


async def test_lost_duty_of_an_election_is_no_error(node, caplog, hold_up):
    async with majula.connect(node.address()) as client, client.election("leader", backed_by="state", **HOUR) as duty:
        hold_up()
        assert not duty.is_valid
    assert errors(caplog) == []


def test_blocking_client_logs_a_loss_before_its_block_has_ended(node, caplog, hold_up):
    with node.connect() as client:
        with client.raft("state").lock("blocking", **HOUR):
            pass
        with client.raft("state").lock("blocking", **HOUR):
            hold_up()
        assert errors(caplog) == [f"lock.lost group=state key=blocking {UNCONFIRMED}"]


def test_blocking_client_that_is_closed_within_the_block_logs_the_loss(node, caplog):
    with node.connect() as client, client.raft("state").lock("cut", **HOUR):
        client.close()
    (error,) = errors(caplog)
    assert error.startswith("lock.lost group=state key=cut reason=")
