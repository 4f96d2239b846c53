"""The router between gateways and telemetry: who gets a client id, and who is told of. `test_deaths` has what its death costs."""

from __future__ import annotations

from collections.abc import AsyncIterator

import msgspec
import pytest
import pytest_asyncio

from majula.errors import NotFound
from majula.messages.base import Role
from majula.messages.routing import ClientIdClaim, CloseSession, Granted, Refused, Release
from majula.messages.supervision import ChildSpec
from majula.messages.telemetry import Event
from majula.routing.operations import DISCONNECT, DisconnectRequest
from majula.routing.presence import PRESENCE
from majula.routing.readers import READERS, READING
from majula.routing.sessions import CLIENTS, SESSIONS, SessionRecord, decode_session, encode_session

from .rig import GATEWAYS, ONE, PROBE, TWO, ControlRig

pytestmark = pytest.mark.asyncio(loop_scope="module")

ROLE, TELEMETRY = "router", "telemetry"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def rig(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[ControlRig]:
    router = ChildSpec(role=ROLE, actor="majula.actors.router.RouterActor")
    telemetry = ChildSpec(role=TELEMETRY, actor=PROBE)
    async with ControlRig(tmp_path_factory.mktemp("router") / "r", telemetry, router, heard=(TELEMETRY,)) as rig:
        await rig.ready(CLIENTS, PRESENCE)
        yield rig


def entry(client_id: str, session: str, gateway: Role) -> bytes:
    return encode_session(SessionRecord(client_id, session, b"secret", gateway, 1.0, "native", "me/1"))


async def connect(rig: ControlRig, gateway: Role, client_id: str, session: str = "s1") -> None:
    rig.say(gateway, ROLE, ClientIdClaim(1, client_id, session, b"secret", 1.0))
    assert await rig.hears(gateway, Granted) == Granted(1)
    assert await rig.confirmed(gateway, SESSIONS, client_id, entry(client_id, session, gateway))


async def leave(rig: ControlRig, gateway: Role, client_id: str, session: str, reason: str = "") -> None:
    rig.say(gateway, ROLE, Release(client_id, session, reason))
    assert await rig.confirmed(gateway, SESSIONS, client_id, None)


async def told(rig: ControlRig) -> tuple[str, dict[str, int | float | str]]:
    """The next event of a client: its name and fields."""
    event = await rig.hears(TELEMETRY, Event, lambda event: event.name.startswith("client."))
    return event.name.removeprefix("client."), event.fields


async def test_an_id_is_granted_taken_over_by_its_secret_and_refused_to_others_and_telemetry_hears_of_it(rig: ControlRig) -> None:
    await connect(rig, ONE, "ann")
    assert decode_session((await rig.held(TWO, CLIENTS))["ann"]).gateway == ONE
    assert await told(rig) == ("connected", {"client_id": "ann", "gateway": ONE, "surface": "native", "agent": "me/1"})
    rig.say(TWO, ROLE, ClientIdClaim(5, "ann", "s2", b"other", 2.0))
    assert await rig.hears(TWO, Refused) == Refused(5, "conflict", entry("ann", "s1", ONE))
    await connect(rig, TWO, "ann", "s2")
    assert await rig.hears(ONE, CloseSession) == CloseSession("ann", "s1", "taken_over")
    assert await told(rig) == ("disconnected", {"client_id": "ann", "gateway": ONE, "reason": "taken_over", "agent": "me/1"})
    assert (await told(rig))[0] == "connected"
    await leave(rig, ONE, "ann", "s1")
    assert decode_session((await rig.held(ONE, CLIENTS))["ann"]).session == "s2"
    await leave(rig, TWO, "ann", "s2", "token_ended")
    assert await told(rig) == ("disconnected", {"client_id": "ann", "gateway": TWO, "reason": "token_ended", "agent": "me/1"})


async def test_an_operator_ends_a_session_wherever_it_is(rig: ControlRig) -> None:
    await connect(rig, ONE, "bob")
    await rig.perform(ROLE, DISCONNECT, DisconnectRequest("bob"))
    assert await rig.hears(ONE, CloseSession) == CloseSession("bob", "s1", "disconnected")
    await leave(rig, ONE, "bob", "s1")
    assert [(await told(rig))[0] for _ in range(2)] == ["connected", "disconnected"]
    with pytest.raises(NotFound):
        await rig.perform(ROLE, DISCONNECT, DisconnectRequest("nobody"))


async def test_streams_are_known_at_every_gateway(rig: ControlRig) -> None:
    assert await rig.confirmed(ONE, READING, "ann", b"")
    assert msgspec.msgpack.decode((await rig.held(TWO, READERS))["ann"]) == [ONE]


async def test_a_router_that_comes_back_tells_who_came_and_went_meanwhile_and_of_nobody_who_stayed(
    rig: ControlRig,
) -> None:
    for client_id in ("stays", "goes"):
        await connect(rig, ONE, client_id)
        assert (await told(rig))[1]["client_id"] == client_id
    for gateway in GATEWAYS:
        await rig.until_held(gateway, PRESENCE, lambda entries: {"stays", "goes"} <= set(entries))
    with rig.unsupervised():
        gone = rig.kill(ROLE)
        rig.put(ONE, SESSIONS, "goes", None)
        rig.put(TWO, SESSIONS, "comes", entry("comes", "s1", TWO))
        for gateway in GATEWAYS:
            await rig.held(gateway, CLIENTS)  # answered after the change
    await rig.recovered(ROLE, gone)
    seen = [await told(rig), await told(rig)]
    assert [(name, fields["client_id"]) for name, fields in seen] == [("disconnected", "goes"), ("connected", "comes")]
    assert seen[0][1]["reason"] == "router_away"
    rig.say(TWO, ROLE, ClientIdClaim(9, "stays", "s2", b"other", 2.0))
    assert await rig.hears(TWO, Refused) == Refused(9, "conflict", entry("stays", "s1", ONE))


async def test_a_grant_and_its_release_reach_other_gateways_without_a_further_event(rig: ControlRig) -> None:
    rig.say(ONE, ROLE, ClientIdClaim(77, "zoe", "s77", b"secret", 1.0))
    await rig.hears(ONE, Granted, lambda granted: granted.request == 77)
    await rig.until_held(TWO, CLIENTS, lambda clients: "zoe" in clients)
    rig.say(ONE, ROLE, Release("zoe", "s77"))
    await rig.until_held(TWO, CLIENTS, lambda clients: "zoe" not in clients)
