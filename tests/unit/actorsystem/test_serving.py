"""Operations as an actor answers them: one answer each, whatever the handler does."""

from __future__ import annotations

import asyncio
import importlib
import pkgutil
from collections.abc import Coroutine
from typing import Any, get_type_hints

import msgspec
import pytest

import majula.actors
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.auditing import AuditTrail
from majula.actorsystem.serving import Bound, Later, OperationServer, handlers_of, serves
from majula.auth.withdrawal import Withdrawals
from majula.errors import Conflict
from majula.messages.auth import Withdraw
from majula.messages.base import Address
from majula.messages.operations import Caller, OperationRequest, OperationResponse
from majula.operations import all_operations
from majula.topics.operations import LIST, TopicsAnswer, TopicsRequest
from majula.wire import headers

ANN = Caller("tok-1", "ann")
CHANGE = msgspec.structs.replace(LIST, name="topics.change", method="POST", outlasts_request=True)
NOW = msgspec.structs.replace(LIST, name="topics.now")
LATER = msgspec.structs.replace(LIST, name="topics.later")
assert LIST.method == "GET" and LIST.frame is headers.Request


class FakeActor:
    """Answers when `gate` is set."""

    def __init__(self) -> None:
        self.gate: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self.later: Later[TopicsAnswer] = Later()
        self.withdrawals = 0

    async def on_withdrawal(self, withdrawals: Withdrawals) -> None:
        self.withdrawals += 1

    @serves(LATER, bound=Bound(1, "one is enough"))
    def answer_later(self, request: TopicsRequest, caller: Caller) -> Later[TopicsAnswer]:
        self.later = Later()
        return self.later

    @serves(NOW)
    def show(self, request: TopicsRequest, caller: Caller) -> TopicsAnswer:
        if request.pattern:
            raise Conflict("not now", topic=request.pattern)
        return TopicsAnswer((), request.offset)

    @serves(LIST, bound=Bound(2, "two are enough"))
    async def list_topics(self, request: TopicsRequest, caller: Caller) -> TopicsAnswer:
        return TopicsAnswer((), await asyncio.shield(self.gate))

    @serves(CHANGE, bound=Bound(2, "two are enough"))
    async def change(self, request: TopicsRequest, caller: Caller) -> TopicsAnswer:
        return TopicsAnswer((), await asyncio.shield(self.gate))


class FakeMailbox:
    """What an `OperationServer` uses of an actor's mailbox."""

    local_id = 0

    def __init__(self) -> None:
        self.actor, self.endpoint = FakeActor(), self
        self.sent: list[tuple[Address, OperationResponse]] = []
        self.tasks: list[asyncio.Task[Any]] = []
        self.audit_trail = AuditTrail(self)
        self.server = OperationServer(self)  # type: ignore[arg-type]  # as far as it is used

    def send_message(self, target: Address, source: int, message: OperationResponse) -> bool:
        self.sent.append((target, message))
        return True

    def spawn(self, coroutine: Coroutine[Any, Any, Any], name: str) -> asyncio.Task[Any]:
        self.tasks.append(asyncio.create_task(coroutine, name=name))
        return self.tasks[-1]

    def ask(self, operation: str, number: int = 1, *, within_s: float = 10.0, **fields: Any) -> None:
        data = msgspec.msgpack.encode(TopicsRequest(**fields))
        self.server.perform(OperationRequest(number, operation, data, ANN, within_s), "a7")

    def codes(self) -> list[tuple[int, str]]:
        return [(answer.number, answer.code) for _, answer in self.sent]


@pytest.fixture
async def mailbox() -> FakeMailbox:
    return FakeMailbox()


def answer_of(sent: tuple[Address, OperationResponse]) -> TopicsAnswer:
    return msgspec.msgpack.decode(sent[1].answer, type=TopicsAnswer)


async def test_plain_method_is_answered_at_once(mailbox: FakeMailbox) -> None:
    mailbox.ask(NOW.name, 5, offset=3)
    ((target, answer),) = mailbox.sent
    assert (target, answer.number, answer_of(mailbox.sent[0]).of, mailbox.tasks) == ("a7", 5, 3, [])


async def test_coroutine_is_answered_when_it_returns(mailbox: FakeMailbox) -> None:
    mailbox.ask(LIST.name, 5)
    mailbox.ask(NOW.name, 6)
    assert mailbox.codes() == [(6, "")]
    mailbox.actor.gate.set_result(9)
    await asyncio.gather(*mailbox.tasks)
    assert mailbox.codes() == [(6, ""), (5, "")] and answer_of(mailbox.sent[1]).of == 9


@pytest.mark.parametrize(("answer", "code"), [(TopicsAnswer((), 7), ""), (Conflict("not now"), "conflict")])
async def test_method_may_answer_later_without_a_task(mailbox: FakeMailbox, answer: TopicsAnswer | Conflict, code: str) -> None:
    mailbox.ask(LATER.name, 5)
    mailbox.ask(LATER.name, 6)
    assert mailbox.codes() == [(6, "overloaded")]
    mailbox.actor.later.answer(answer)
    assert mailbox.codes()[1:] == [(5, code)] and mailbox.tasks == []
    mailbox.ask(LATER.name, 7)
    assert len(mailbox.sent) == 2


async def test_refusal_of_a_method_is_the_answer(mailbox: FakeMailbox) -> None:
    mailbox.ask(NOW.name, pattern="a")
    assert mailbox.sent == [("a7", OperationResponse(1, b"", "conflict", "not now", {"topic": "a"}))]


async def test_refusal_of_a_coroutine_is_the_answer(mailbox: FakeMailbox) -> None:
    mailbox.ask(LIST.name)
    mailbox.actor.gate.set_exception(Conflict("not now"))
    await asyncio.gather(*mailbox.tasks)
    assert mailbox.codes() == [(1, "conflict")]


@pytest.mark.parametrize("data", [b"", b"\xc1", b"\x07", b"\x81\xa6offset\xa1x", b"\x81\xa7pattern\xa1\xff", b"\x91" * 100_000])
async def test_parameters_that_cannot_be_decoded_are_refused(mailbox: FakeMailbox, data: bytes) -> None:
    for name in (NOW.name, LIST.name):
        mailbox.server.perform(OperationRequest(1, name, data, ANN), "a7")
    assert mailbox.codes() == [(1, "invalid_request")] * 2 and mailbox.tasks == []


async def test_operation_without_a_method_is_not_found(mailbox: FakeMailbox) -> None:
    mailbox.ask("tokens.list")
    assert mailbox.codes() == [(1, "not_found")]


async def test_more_than_the_bound_at_once_are_refused_until_one_has_ended(mailbox: FakeMailbox) -> None:
    for number, name in enumerate((LIST.name, CHANGE.name, LIST.name)):
        mailbox.ask(name, number)
    assert mailbox.sent[0][1].message == "two are enough" and mailbox.codes() == [(2, "overloaded")]
    mailbox.actor.gate.set_result(0)
    await asyncio.gather(*mailbox.tasks)
    mailbox.ask(LIST.name, 3)
    await asyncio.gather(*mailbox.tasks)
    assert mailbox.codes()[1:] == [(0, ""), (1, ""), (3, "")]


async def test_cancelled_task_makes_room_and_sends_nothing(mailbox: FakeMailbox) -> None:
    mailbox.ask(LIST.name, 0)
    mailbox.ask(LIST.name, 1)
    await asyncio.sleep(0)
    mailbox.tasks[0].cancel()
    await asyncio.wait(mailbox.tasks[:1])
    assert mailbox.sent == []
    mailbox.ask(LIST.name, 2)
    mailbox.actor.gate.set_result(0)
    await asyncio.gather(*mailbox.tasks[1:])
    assert sorted(mailbox.codes()) == [(1, ""), (2, "")]


async def test_what_only_reads_ends_at_the_deadline_and_a_change_is_finished(mailbox: FakeMailbox) -> None:
    mailbox.ask(LIST.name, 1, within_s=0.0)
    mailbox.ask(CHANGE.name, 2, within_s=0.0)
    await mailbox.tasks[0]
    assert mailbox.codes() == [(1, "deadline_exceeded")]
    mailbox.actor.gate.set_result(0)
    await mailbox.tasks[1]
    assert mailbox.codes()[1:] == [(2, "")]


async def test_timeout_of_the_actors_own_is_no_answer(mailbox: FakeMailbox) -> None:
    mailbox.ask(LIST.name)
    mailbox.actor.gate.set_exception(TimeoutError("a bug"))
    with pytest.raises(TimeoutError, match="a bug"):
        await mailbox.tasks[0]
    assert mailbox.sent == []


ROLES = {"proxy": "proxy_manager", "raft": "raft_group", "signaling.server": "signaling", "signaling.link": "link:signaling"}
"""The roles that are not called after the module or folder of their actor."""


def role_of(module: str) -> str:
    name = module.removeprefix("majula.actors.").removesuffix(".actor")
    return ROLES.get(name, name)


ACTORS = {
    role_of(info.name): [
        found
        for found in vars(importlib.import_module(info.name)).values()
        if isinstance(found, type) and found.__module__ == info.name
    ]
    for info in pkgutil.walk_packages(majula.actors.__path__, "majula.actors.")
    if not info.ispkg
}
"""The classes of each role."""


def test_every_operation_of_a_role_has_its_method_in_that_actor_and_no_other() -> None:
    declared = {(operation.role.partition(":{")[0], operation.name) for operation in all_operations() if operation.role}
    marked = {
        (role if issubclass(cls, MajulaActor) else role_of(role.partition(".")[0]), name)  # a part serves for its package
        for role, classes in ACTORS.items()
        for cls in classes
        for name in handlers_of(cls)
    }
    assert marked == declared


def test_every_method_takes_and_gives_what_its_operation_declares() -> None:
    handlers = [handler for classes in ACTORS.values() for actor in classes for handler in handlers_of(actor).values()]
    assert handlers
    for operation, _, method, *_ in handlers:
        hints = get_type_hints(method)
        answer = operation.answer or type(None)
        assert hints.pop("return") in (answer, Later[answer], answer | Later[answer]), operation.name
        assert hints == {"request": operation.request, "caller": Caller}, operation.name


async def test_request_that_a_revocation_overtakes_is_undone_and_refused(mailbox: FakeMailbox) -> None:
    mailbox.ask(CHANGE.name)
    await mailbox.spawn(mailbox.server.withdraw(Withdraw(1, (ANN.who,), ()), "a1"), "withdraw")
    mailbox.sent.clear()
    mailbox.actor.gate.set_result(1)
    await mailbox.tasks[0]
    assert (mailbox.codes(), mailbox.actor.withdrawals) == ([(1, "permission_denied")], 2)
