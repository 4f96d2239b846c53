"""The identity actor between links, router and operators: which keys are known, who joins, and what is left when it is killed."""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec
import pytest
import pytest_asyncio

from majula.errors import Conflict
from majula.identity.files import init_authority, load_authority
from majula.identity.invites import accept, join_request
from majula.identity.keys import NodeKeys
from majula.identity.known import KNOWN, KNOWN_ROUTER
from majula.identity.operations import FORGET, IDENTITY, INVITE, JOIN, ForgetRequest, IdentityRequest, InviteRequest
from majula.identity.settings import IdentitySettings
from majula.messages.auth import Audit
from majula.messages.link import Forgotten, Seen
from majula.messages.supervision import ChildSpec
from majula.messages.telemetry import Event
from tests.actors.supervision.rig import record_recovery

from .rig import PROBE, ControlRig

pytestmark = pytest.mark.asyncio(loop_scope="module")

ROLE, LINK, ROUTER, CONFIG, TELEMETRY = "identity", "link:one", "router", "config", "telemetry"
PROBES = {
    TELEMETRY: PROBE,
    CONFIG: PROBE,
    LINK: f"{__package__}.identity_probe.LinkProbe",
    ROUTER: f"{__package__}.identity_probe.RouterProbe",
}
ANN, EVE = (NodeKeys.from_bytes(bytes([seed]) * 32).public for seed in (1, 2))


@pytest.fixture(scope="module")
def data_dir(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Of a node that is the authority of its mesh."""
    path = tmp_path_factory.mktemp("identity") / "data"
    init_authority(path, "bob", secrets.token_bytes, time.time())
    return path


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def rig(data_dir: Path) -> AsyncIterator[ControlRig]:
    settings = IdentitySettings(node_id="bob", data_dir=str(data_dir), token="x")
    actor = ChildSpec(role=ROLE, actor="majula.actors.identity.actor.IdentityActor", config=msgspec.msgpack.encode(settings))
    probes = (ChildSpec(role=role, actor=probe) for role, probe in PROBES.items())
    async with ControlRig(data_dir.parent / "r", actor, *probes, heard=tuple(PROBES)) as rig:
        await rig.ready()
        yield rig


async def test_a_key_that_was_seen_is_known_until_it_is_forgotten_and_another_one_is_an_event(rig: ControlRig) -> None:
    rig.say(LINK, ROLE, Seen("ann", ANN, "10.0.0.1:1"))
    rig.say(LINK, ROLE, Seen("ann", EVE, "10.6.6.6:1"))
    event = await rig.hears(TELEMETRY, Event, lambda event: event.name == "node.key_changed")
    assert event.fields["address"] == "10.6.6.6:1"
    for role, table in ((LINK, KNOWN), (ROUTER, KNOWN_ROUTER)):
        assert (await rig.until_held(role, table, lambda held: "ann" in held))["ann"] == ANN
    await rig.perform(ROLE, FORGET, ForgetRequest("ann"), who="tok-1")
    assert await rig.hears(ROUTER, Forgotten) == Forgotten("ann")
    noted = await rig.hears(CONFIG, Audit, lambda noted: noted.what == FORGET.name)
    assert (noted.who, noted.detail) == ("tok-1", {"node": "ann"})
    await rig.until_held(LINK, KNOWN, lambda held: "ann" not in held)


async def test_exactly_one_of_several_joins_at_once_wins_and_is_kept(rig: ControlRig, data_dir: Path) -> None:
    invite = (await rig.perform(ROLE, INVITE, InviteRequest(node_id="home"))).secret
    requests = [
        join_request(invite, "home", NodeKeys.from_bytes(secrets.token_bytes(32)), secrets.token_bytes(32)) for _ in range(5)
    ]
    answers = await asyncio.gather(*(rig.perform(ROLE, JOIN, request) for request in requests), return_exceptions=True)
    ((request, answer),) = [pair for pair in zip(requests, answers, strict=True) if not isinstance(pair[1], Conflict)]
    accept(invite, request, answer, time.time())
    kept = await asyncio.to_thread(load_authority, data_dir)
    assert kept is not None and set(kept.register.members) == {"bob", request.node_id}
    found = await rig.perform(ROLE, IDENTITY, IdentityRequest())
    assert (found.node_id, found.mode, found.is_authority) == ("bob", "authority", True)


async def test_keys_outlive_the_actor(rig: ControlRig, request: pytest.FixtureRequest) -> None:
    for node_id in ("carl", "dave"):
        rig.say(LINK, ROLE, Seen(node_id, ANN))
    await rig.until_held(LINK, KNOWN, lambda held: {"carl", "dave"} <= set(held))
    await rig.perform(ROLE, FORGET, ForgetRequest("dave"))  # answered when all that is known is on disk
    record_recovery(ROLE, "SIGKILL", await rig.recovered(ROLE, rig.kill(ROLE)), request.node.nodeid)
    rig.say(LINK, ROLE, Seen("eve", EVE))
    held = await rig.until_held(LINK, KNOWN, lambda held: "eve" in held)
    assert held["carl"] == ANN and "dave" not in held
