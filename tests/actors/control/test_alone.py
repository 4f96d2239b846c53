"""Each control actor alone in an `ActorSystem`: the test asks it, tells it, kills it, and its parent gets `ChildActorExited`."""

import msgspec
import pytest

from majula.actors.election_group import ElectionGroupActor
from majula.actors.router import RouterActor
from majula.actors.rpc_broker import RpcBrokerActor
from majula.actors.topic_manager import TopicManagerActor
from majula.election import operations as elections
from majula.messages.auth import Audit, Noted
from majula.messages.config import AnnounceClaims, ClaimsFound, FindClaims, StoreClaim
from majula.messages.operations import Caller, OperationRequest, SessionEnded
from majula.messages.routing import ClientIdClaim, Granted, Refused, Release
from majula.messages.supervision import Ping, RoleEntry, Roles
from majula.messages.tables import Ask, NewValue, Retain, Retained, Snapshot
from majula.routing import operations as routing
from majula.routing.sessions import SESSIONS
from majula.rpc.services import NODE_SERVICES
from tests.actors.parents import PLACES, Alone
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.parametrize("place", PLACES)

GATEWAY = "gateway:1"
ANN = Caller("uid:7", "ann", gateway=GATEWAY, session="s1")


def perform(actor_system, actor, operation, request):
    """Ask the actor to carry out an operation, and return its answer."""
    question = OperationRequest(7, operation.name, msgspec.msgpack.encode(request), ANN)
    response = actor_system.ask(actor.address, question, TIMEOUT_S)
    if isinstance(response, Audit):
        # The test has sent Start, so it is the supervisor, which keeps a change's entry before the answer may leave.
        response = actor_system.ask(actor.address, Noted(response.id), TIMEOUT_S)
    assert (response.number, response.code) == (7, "")
    return msgspec.msgpack.decode(response.answer, type=operation.answer)


def test_router_answers_alone_and_its_parent_sees_its_death(actor_system, place):
    router = Alone(actor_system, "router", RouterActor, place)
    nodes = perform(actor_system, router, routing.NODES, routing.NODES.request())
    assert [line.node for line in nodes.nodes] == ["n1"]

    # The test plays a gateway without sessions.
    actor_system.tell(router.address, Roles(1, {GATEWAY: RoleEntry(router.test_address, 1, 0)}))
    actor_system.tell(router.address, Snapshot(SESSIONS, epoch=1, base=0, version=0, is_last=True, began=0, entries={}))
    actor_system.tell(router.address, ClientIdClaim(1, "ann", "s1", b"secret", 1.0))
    assert router.next(Granted | Refused) == Granted(1)
    actor_system.tell(router.address, Release("ann", "s1"))
    actor_system.tell(router.address, ClientIdClaim(2, "ann", "s2", b"another secret", 2.0))
    assert router.next(Granted | Refused) == Granted(2)

    router.assert_parent_sees_its_kill()


def test_topic_manager_answers_alone_and_its_parent_sees_its_death(actor_system, place):
    manager = Alone(actor_system, "topic_manager", TopicManagerActor, place)
    assert actor_system.ask(manager.address, Retain(1, [NewValue("a", b"frame")]), TIMEOUT_S) == Retained(1)

    actor_system.tell(manager.address, Retain(2, [NewValue("a", b"")]))
    assert actor_system.listen(TIMEOUT_S) == Retained(2)
    assert actor_system.ask(manager.address, Ping(1), TIMEOUT_S).statistics["retained_removals"] == 1

    manager.assert_parent_sees_its_kill()


def test_rpc_broker_answers_alone_and_its_parent_sees_its_death(actor_system, place):
    broker = Alone(actor_system, "rpc_broker", RpcBrokerActor, place)
    actor_system.tell(broker.address, AnnounceClaims(1, (StoreClaim("jobs", "n1", "", "wanted"),), wait_s=0))

    # It lists the claims of other nodes only.
    assert actor_system.ask(broker.address, FindClaims(2, ("jobs",)), TIMEOUT_S) == ClaimsFound(2, ())

    # The test plays the router, which gets the claim for the other nodes.
    actor_system.tell(broker.address, Roles(1, {"router": RoleEntry(broker.test_address, 1, 0)}))
    actor_system.tell(broker.address, Ask(NODE_SERVICES, 0, 0))
    (key,) = broker.next(Snapshot).entries
    assert "jobs" in key

    broker.assert_parent_sees_its_kill()


def test_election_group_answers_alone_and_its_parent_sees_its_death(actor_system, place):
    group = Alone(actor_system, "election_group", ElectionGroupActor, place)
    perform(actor_system, group, elections.JOIN, elections.ElectionJoinRequest("jobs", "ann"))
    assert perform(actor_system, group, elections.LIST, elections.ElectionsRequest()).of == 1

    actor_system.tell(group.address, SessionEnded(GATEWAY, "s1"))
    assert perform(actor_system, group, elections.LIST, elections.ElectionsRequest()).of == 0

    group.assert_parent_sees_its_kill()
