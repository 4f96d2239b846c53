"""The certificates of the proxy manager with a mock authority, on a clock that the tests move."""

import asyncio
import time
from email.utils import formatdate
from pathlib import Path

import pytest
from aiohttp.test_utils import RawTestServer

from majula.actors.proxy.acme_order import place
from majula.operations import rfc3339
from tests.unit.proxy.acme_rig import DAY, HOUR, Authority, Manager, use_clock

STEPS = ["directory", "nonce", "account", "new", "authorization", "challenge", "finalize", "order", "chain"]
POLLED = ["challenge", "authorization", "finalize", "order"]


@pytest.fixture
async def manager(tmp_path, monkeypatch):
    authority = Authority(use_clock(monkeypatch, float(int(time.time()))))
    monkeypatch.setattr("majula.actors.proxy.acme._run", lambda order: asyncio.to_thread(place, order))
    async with RawTestServer(authority.answer) as server:
        yield Manager(tmp_path, authority, f"http://127.0.0.1:{server.port}/directory")


@pytest.mark.slow
@pytest.mark.parametrize(("life_s", "backdated_s"), [(DAY, 60), (300, HOUR)])
async def test_short_certificates_are_renewed_once_each_without_a_finding(manager, life_s, backdated_s):
    manager.authority.life_s, manager.authority.backdated_s = life_s, backdated_s
    for number in range(1, 8):
        await manager.look(0.1 * life_s)
        manager.restart()
        line = await manager.look(0.6 * life_s)
        assert (line.state, manager.findings(), manager.authority.count("new")) == ("valid", {}, number)
        assert line.next_order_reason == "renewal, when a third of its lifetime is left"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("step", "status"), [*((step, status) for step in STEPS for status in (429, 503)), *((step, 200) for step in POLLED)]
)
async def test_long_pause_is_obeyed_at_each_step_across_a_restart_and_the_order_goes_on(manager, step, status):
    authority = manager.authority
    authority.once[step] = (status, "500" if status == 429 else formatdate(manager.clock.now + 500, usegmt=True))
    until = manager.clock.now + 500
    line = await manager.look()
    assert rfc3339(until) <= line.next_order <= rfc3339(until + 5)
    assert "Retry-After" in line.next_order_reason
    assert line.state == ("pending" if status == 200 else "failed")
    assert ("HTTP 503" in line.error) == (status == 503)
    heard = len(authority.heard)
    manager.restart()
    await manager.look(400)
    manager.certificates.hurry(["a.test"])
    assert (await manager.look(90)).next_order == line.next_order
    assert len(authority.heard) == heard
    assert (await manager.look(15)).state == "valid"
    assert (authority.count("new"), authority.count("finalize")) == (
        (2 if step == "new" else 1),
        (2 if step == "finalize" and status != 200 else 1),
    )


async def test_proof_stays_while_the_authority_may_ask_for_it(manager):
    def proofs():
        return len(list(manager.folder.glob("nginx/challenges/.well-known/acme-challenge/*")))

    manager.authority.once["challenge"] = (200, "60")
    await manager.look()
    assert await asyncio.to_thread(proofs) == 1
    await manager.look(60)
    assert await asyncio.to_thread(proofs) == 0


@pytest.mark.slow
@pytest.mark.parametrize("step", POLLED)
async def test_short_pause_delays_the_next_poll(manager, step):
    manager.authority.once[step] = (200, "7")
    assert (await manager.look()).state == "valid"
    heard = manager.authority.heard
    position = [one for one, _ in heard].index(step)
    next_poll_at = next(at for one, at in heard[position + 1 :] if one in ("authorization", "order"))
    assert next_poll_at - heard[position][1] == 7


@pytest.mark.parametrize(
    ("step", "status", "other"), [("new", 429, "valid"), ("new", 503, "pending"), ("account", 429, "pending")]
)
async def test_pause_holds_for_other_hosts_unless_it_may_be_a_limit_of_one(manager, step, status, other):
    manager.hosts, manager.authority.once[step] = ("a.test", "b.test"), (status, str(DAY))
    await manager.look()
    assert [line.state for line in manager.certificates.lines()] == ["failed", other]
    assert len(list(manager.certificates.findings())) == (1 if other == "valid" else 2)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "error"),
    [
        ({"life_s": -5, "backdated_s": HOUR}, "it has expired"),
        ({"life_s": 5}, "within 15 s"),
        ({"name": "b.test"}, "for another host"),
        ({"is_stuck": True}, "not completed the order in time"),
    ],
)
async def test_useless_order_is_a_failure_and_the_former_certificate_stays(manager, fault, error):
    manager.authority.life_s = 6 * DAY
    former = await manager.look()
    vars(manager.authority).update(fault)
    await manager.look(4 * DAY)
    line = await manager.look(60)
    assert (line.expires, line.state, manager.authority.count("new")) == (former.expires, "valid", 3)
    assert error in line.error
    assert manager.findings()["failing"].endswith(f"; the next order is at {line.next_order}: a pause after 2 failed orders")


async def test_certificate_is_expiring_in_the_last_sixth_of_its_time_here_and_the_finding_says_why(manager):
    manager.authority.life_s, manager.authority.backdated_s = 600, DAY
    await manager.look()
    manager.authority.once["new"] = (429, "190")
    await manager.look(400)
    assert list(manager.findings()) == ["failing"]
    line = await manager.look(110)
    assert manager.findings()["expiring"].endswith(f"{line.next_order}: the authority demands a pause (Retry-After)")
    assert ((await manager.look(80)).state, manager.findings()) == ("valid", {})


async def test_renewal_goes_before_the_orders_of_new_hosts(manager):
    await manager.look()
    manager.hosts, manager.authority.once["order"] = ("a.test", "0.test"), (503, "60")
    await manager.look(0.9 * DAY)
    assert {line.hosts[0] for line in manager.certificates.lines() if line.error} == {"a.test"}


async def test_next_order_of_a_lost_file_is_not_that_of_its_renewal(manager):
    await asyncio.to_thread(Path((await manager.look()).file).unlink)
    manager.authority.once["new"] = (503, "")
    assert (await manager.look()).next_order == rfc3339(manager.clock.now + 60)


async def test_no_order_is_announced_while_nginx_serves_no_challenges(manager):
    line = await manager.look(has_http=False)
    assert (line.next_order, line.next_order_reason) == ("", "the port of proxy.http is closed")
    await manager.look()
    await manager.read()
    await manager.read()
    (line,) = manager.certificates.lines()
    assert (line.next_order, line.next_order_reason) == ("", "nginx does not take its configuration")


async def test_stored_certificate_is_not_reported_as_missing_while_nginx_starts(manager):
    await manager.look()
    manager.restart()
    await manager.read()
    assert manager.findings() == {}
