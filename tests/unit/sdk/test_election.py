"""A candidate against a node whose answers the test gives."""

import asyncio
from types import SimpleNamespace

import pytest

from majula.api.sdk.election import Candidate
from majula.election.operations import ElectionJoinRequest
from majula.errors import Conflict, ConnectionLost, DeadlineExceeded, InvalidRequest, NotFound, PermissionDenied, Unavailable
from tests.unit.sdk.scripted import candidate_answer

JOINED = candidate_answer()


class FakeNode:
    """Gives its answers in order, then none. Each takes a second on the clock `now`."""

    def __init__(self):
        self.now = 0.0
        self.suspended_s = 0.0
        self.answers = asyncio.Queue(16)
        self.is_silent = asyncio.Event()
        self.asked = []
        self.left_with = self.has_not_begun = None
        self.has_left = asyncio.Event()

    def election(self, *answers, wait_s=None):
        for answer in answers:
            self.answers.put_nowait(answer)
        return Candidate(ElectionJoinRequest("g", "me", 100), ask=self.ask, until_connected=lambda: asyncio.sleep(0)).on_duty(
            wait_s
        )

    async def ask(self, operation, request, *, timeout_s):
        if operation.name == "elections.leave":
            assert not self.has_left.is_set(), "a second leave could remove the next candidate of this name"
            self.has_left.set()
            self.left_with, self.has_not_begun = request.token, request.not_begun
            self.answers.put_nowait(NotFound())  # for the heartbeat that waits
            return None
        self.asked.append(operation.name.removeprefix("elections."))
        if self.answers.empty():
            self.is_silent.set()
        answer = await self.answers.get()
        self.now += 1
        if isinstance(answer, Exception):
            raise answer
        return answer


@pytest.fixture
def node(monkeypatch):
    found = FakeNode()
    monkeypatch.setattr("majula.api.sdk.election.time", SimpleNamespace(monotonic=lambda: found.now))
    monkeypatch.setattr("majula.system.clock.now", lambda: found.now + found.suspended_s)
    return found


async def test_block_begins_on_duty_and_its_end_leaves_with_the_token(node):
    async with node.election(JOINED, candidate_answer(), candidate_answer("t1")) as duty:
        assert (duty.token, duty.is_valid, node.left_with) == ("t1", True, None)
    assert (duty.is_valid, node.left_with, await duty.lost()) == (False, "t1", "the program has left the group")


async def test_duty_counts_from_when_the_last_confirmed_heartbeat_was_sent(node):
    async with node.election(JOINED, candidate_answer("t1"), Unavailable(), candidate_answer("t1")) as duty:
        assert duty.valid_until == 1_001
        await node.is_silent.wait()
        assert duty.valid_until == 1_003


async def test_duty_that_has_expired_on_its_way_is_not_taken(node):
    async with node.election(JOINED, candidate_answer("t1", valid_s=0.5), candidate_answer("t2")) as duty:
        assert duty.token == "t2"


async def test_duty_ends_when_the_node_is_silent(node):
    async with node.election(JOINED, candidate_answer("t1", valid_s=1.01)) as duty:
        assert "in time" in await duty.lost()
        assert not duty.is_valid


async def test_duty_is_over_after_a_pause_and_no_answer_revives_it(node):
    async with node.election(JOINED, candidate_answer("t1")) as duty:
        await node.is_silent.wait()
        node.now += 2_000
        assert not duty.is_valid
        node.answers.put_nowait(candidate_answer("t1", valid_s=3_000))
        assert "in time" in await duty.lost()


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (candidate_answer(holder="m/other"), "m/other is on duty"),
        (candidate_answer("t2", holder="n/me"), "the duty was given up"),
        (candidate_answer(problem="no majority"), "no majority"),
        (ConnectionLost("broken"), "broken"),
        (NotFound("removed"), "removed"),
    ],
)
async def test_lost_gives_the_reason(node, answer, reason):
    async with node.election(JOINED, candidate_answer("t1"), answer) as duty:
        assert (await duty.lost(), duty.is_valid) == (reason, False)


@pytest.mark.parametrize("error", [ConnectionLost(), NotFound()])
async def test_candidate_that_was_removed_on_standby_joins_again(node, error):
    async with node.election(JOINED, error, JOINED, candidate_answer("t1")):
        assert node.asked == ["join", "status", "join", "status"]


async def test_join_whose_answer_was_lost_is_no_conflict(node):
    async with node.election(DeadlineExceeded(), Conflict(), candidate_answer("t1")) as duty:
        assert duty.token == "t1"


@pytest.mark.parametrize("error", [Conflict, PermissionDenied, NotFound])
async def test_refused_candidate_does_not_remove_another_of_its_name(node, error):
    with pytest.raises(error):
        await node.election(error()).__aenter__()
    assert node.left_with is None


async def test_candidate_that_is_cancelled_on_standby_leaves(node):
    waiting = asyncio.create_task(node.election(JOINED, candidate_answer()).__aenter__())
    await node.is_silent.wait()
    waiting.cancel()
    with pytest.raises(asyncio.CancelledError):
        await waiting
    assert (node.left_with, node.has_not_begun) == ("", True)


@pytest.mark.parametrize(("answer", "left_with"), [(candidate_answer(), ""), (Conflict(), None)])
async def test_candidate_that_is_cancelled_while_it_joins_leaves_only_if_it_has_joined(node, answer, left_with):
    waiting = asyncio.create_task(node.election().__aenter__())
    await node.is_silent.wait()
    waiting.cancel()
    node.answers.put_nowait(answer)
    with pytest.raises(asyncio.CancelledError):
        await waiting
    assert node.left_with == left_with


async def test_candidate_that_waits_behind_other_joins_asks_nothing_and_need_not_leave(node, monkeypatch):
    monkeypatch.setattr("majula.api.sdk.election._TRY_S", 0.02)
    monkeypatch.setattr("majula.api.sdk.election._LAST_TRY_S", 0.02)
    request = ElectionJoinRequest("g", "me", 100, "orders")
    candidate = Candidate(request, ask=node.ask, until_connected=lambda: asyncio.sleep(0), joins=asyncio.Semaphore(0))
    with pytest.raises(Unavailable):
        await candidate.on_duty(0).__aenter__()
    assert (node.asked, node.left_with) == ([], None)


async def test_candidate_on_standby_does_not_hold_up_other_joins(node):
    request, joins = ElectionJoinRequest("g", "me", 100), asyncio.Semaphore()
    candidate = Candidate(request, ask=node.ask, until_connected=lambda: asyncio.sleep(0), joins=joins)
    node.answers.put_nowait(JOINED)
    standing = asyncio.create_task(candidate.on_duty().__aenter__())
    await node.is_silent.wait()
    is_blocked = joins.locked()
    standing.cancel()
    await asyncio.wait([standing])
    assert not is_blocked


async def test_try_waits_for_a_duty_that_is_free(node):
    async with node.election(candidate_answer(), candidate_answer(), candidate_answer("t1", holder="n/me"), wait_s=0) as duty:
        assert duty.token == "t1"


@pytest.mark.parametrize("wait_s", [0, 0.01])
async def test_bounded_wait_names_the_holder_and_leaves(node, wait_s):
    with pytest.raises(DeadlineExceeded, match="held by m/other") as raised:
        await node.election(candidate_answer(holder="m/other"), wait_s=wait_s).__aenter__()
    assert (raised.value.detail["holder"], node.has_not_begun) == ("m/other", True)


@pytest.mark.parametrize(
    ("answers", "reason"),
    [
        ((candidate_answer(),), "not known"),
        ((candidate_answer(), candidate_answer(holder="m/other", problem="no majority")), "no majority"),
        ((ConnectionLost("broken"),), "broken"),
    ],
)
async def test_bounded_wait_without_a_decision_is_unavailable(node, monkeypatch, steady_clock, answers, reason):
    monkeypatch.setattr("majula.api.sdk.election._TRY_S", 0.02)
    monkeypatch.setattr("majula.api.sdk.election._LAST_TRY_S", 0.02)
    monkeypatch.setattr("majula.api.sdk.election._LEAVE_S", 0.01)
    with pytest.raises(Unavailable, match=reason):
        await node.election(*answers, wait_s=0).__aenter__()


@pytest.mark.parametrize("wait_s", [-1, float("nan")])
async def test_wait_that_is_no_time_is_refused(node, wait_s):
    with pytest.raises(InvalidRequest, match="wait_s"):
        await node.election(wait_s=wait_s).__aenter__()


async def test_stalled_raft_group_is_logged_once(node, caplog):
    async with node.election(
        JOINED, candidate_answer(problem="no majority"), candidate_answer(problem="no majority"), candidate_answer("t1")
    ):
        assert caplog.messages == ["election.stalled group=g reason=no majority"]


@pytest.mark.parametrize(
    "answers",
    [
        (candidate_answer("t1"), candidate_answer()),
        (candidate_answer("t1"), candidate_answer("t2")),
        (candidate_answer("t1", valid_s=1.01),),
    ],
)
async def test_candidate_whose_duty_is_lost_leaves_at_once_without_the_token(node, answers):
    async with node.election(JOINED, *answers) as duty:
        await node.has_left.wait()
        assert (node.left_with, node.has_not_begun, duty.is_valid) == ("", False, False)


async def test_time_in_suspend_counts(node):
    node.suspended_s = 5_000
    async with node.election(JOINED, candidate_answer("t1")) as duty:
        await node.is_silent.wait()
        assert (duty.is_valid, duty.valid_until) == (True, 1_001)
        node.suspended_s += 1_000
        assert (duty.is_valid, duty.valid_until) == (False, 1)
        assert "in time" in await duty.lost()


@pytest.mark.parametrize(("has_majority", "error"), [(True, DeadlineExceeded), (False, Unavailable)])
async def test_bounded_wait_reports_what_the_raft_group_says_at_its_end(node, has_majority, error):
    async def ask(operation, request, *, timeout_s):
        if operation.name != "raft.get":
            return await node.ask(operation, request, timeout_s=timeout_s)
        await node.is_silent.wait()
        if not has_majority:
            raise Unavailable("no majority")
        return SimpleNamespace(value={"holder": "m/present"}, ttl_s=1.0)

    node.answers.put_nowait(candidate_answer(holder="m/former"))
    candidate = Candidate(ElectionJoinRequest("g", "me", 100, "orders"), ask=ask, until_connected=lambda: asyncio.sleep(0))
    with pytest.raises(error, match="m/present" if has_majority else "no majority"):
        await candidate.on_duty(0.01).__aenter__()


async def test_try_that_gives_up_still_takes_the_refusal_of_its_read(node, monkeypatch, steady_clock):
    monkeypatch.setattr("majula.api.sdk.election._TRY_S", 0.02)
    monkeypatch.setattr("majula.api.sdk.election._LAST_TRY_S", 0.02)
    read = asyncio.get_running_loop().create_future()

    async def ask(operation, request, *, timeout_s):
        return await (read if operation.name == "raft.get" else node.ask(operation, request, timeout_s=timeout_s))

    node.answers.put_nowait(JOINED)
    candidate = Candidate(ElectionJoinRequest("g", "me", 100, "orders"), ask=ask, until_connected=lambda: asyncio.sleep(0))
    with pytest.raises(Unavailable):
        await candidate.on_duty(0).__aenter__()
    assert not read.cancelled()  # else the client logs its refusal
    read.set_exception(Unavailable())
