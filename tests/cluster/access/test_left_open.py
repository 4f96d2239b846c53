"""What `office` denies to `partner` leaves something open, and the command that its warning names closes that."""

import asyncio
import re
import shlex

import pytest
import pytest_asyncio

import majula
from majula.errors import NoProvider, NotNow, PermissionDenied
from majula.testing import Mesh
from tests.cluster.rigs.terminal import run_majula
from tests.waiting import TIMEOUT_S, until

pytestmark = [pytest.mark.compact, pytest.mark.asyncio(loop_scope="module")]


class Scene:
    def __init__(self, mesh, office, partner):
        self.address = mesh.nodes["office"].address()
        self.office = office
        self.partner = partner

    async def run(self, *words):
        """Run a command at `office`, and return the commands that its warnings name."""
        code, _, warnings = await run_majula(*words, "--address", self.address, "--timeout", str(TIMEOUT_S))
        assert code == 0, warnings
        return [shlex.split(command) for command in re.findall(r"can still .* run `majula (.+)` at office", warnings)]

    async def prove(self, scope, *ways):
        """After this denial, each of the ways is open. After the advised ones, each is refused, and nothing more is advised."""

        async def is_open(way):
            try:
                await way()
            except PermissionDenied:
                return False
            return True

        async def is_closed(way):
            return not await is_open(way)

        advice = await self.run("deny", "partner", scope)
        for way in ways:
            await until(lambda way=way: is_open(way), ignoring=(NoProvider, NotNow))
        for command in advice:
            await self.run(*command)
        for way in ways:
            await until(lambda way=way: is_closed(way), ignoring=(NoProvider, NotNow))
        assert await self.run("deny", "partner", scope) == []


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def linked():
    async with Mesh(["office", "partner"], extra="mesh: {dead_after_s: 600}") as mesh:
        office = await mesh.connect("office")
        chat = await office.create_store("chat", kind="log", timeout_s=TIMEOUT_S)
        await chat.append("room.staff", "salaries")
        await office.create_store("audit", capture=["room.>"], attempts=0, timeout_s=TIMEOUT_S)
        yield Scene(mesh, office, await mesh.connect("partner"))


@pytest_asyncio.fixture(loop_scope="module")
async def scene(linked):
    yield linked
    await linked.office.change_config({"mesh": {"remote_policy": []}})


async def test_a_denied_topic_stays_readable_in_stores_until_the_advised_denial(scene):
    store = scene.partner.store

    async def history():
        assert [message.payload for message in await store("chat").history("room.staff")] == ["salaries"]

    await scene.prove("subscribe:room.staff", history, store("audit").peek, store("chat-dead").peek)


async def test_a_denial_of_follow_leaves_the_log_open_until_the_advised_one(scene):
    await scene.prove("call:@store.chat.follow", lambda: scene.partner.store("chat").history("room.staff"))


async def test_a_denied_store_leaves_its_dead_letters_open_until_the_advised_denial(scene):
    await scene.prove("call:@store.chat.>", scene.partner.store("chat-dead").peek)


async def test_a_denied_topic_can_be_appended_until_the_advised_denial(scene):
    await scene.prove("publish:room.7", lambda: scene.partner.store("chat").append("room.7", "forged"))


async def test_an_administrator_takes_a_backup_until_the_advised_denial(scene, tmp_path):
    await scene.office.allow("partner", ["admin:stores"])
    await scene.prove("subscribe:room.staff", lambda: scene.partner.backup_store("chat", tmp_path / "copy", node="office"))


async def test_events_stay_visible_until_the_advised_denial(scene):
    events = await scene.partner.subscribe("$SYS.client.connected", sync=True)
    await scene.office.deny("partner", ["subscribe:$SYS.client.>"])
    async with majula.connect(scene.address, client_id="visitor"), asyncio.timeout(TIMEOUT_S):
        await anext(event async for event in events if event.payload["fields"]["client_id"] == "visitor")
    await scene.prove("subscribe:$SYS.client.>", lambda: scene.partner.events(node="office"))


async def test_forwarded_messages_arrive_until_the_advised_denial(scene):
    central = await scene.partner.create_store("central", timeout_s=TIMEOUT_S)
    outbox = await scene.office.create_store("outbox", local=True, forward="central", timeout_s=TIMEOUT_S)
    advice = await scene.run("deny", "partner", "subscribe:room.staff")
    await outbox.append("room.staff", "first")
    await until(central.peek)
    for command in advice:
        await scene.run(*command)

    async def has_no_target():
        return not await scene.office.services(function="@store.central.append")

    await until(has_no_target)
    with pytest.raises(NoProvider):  # The forwarder makes the same call.
        await scene.office.call("@store.central.append", {"messages": [{"topic": "room.staff"}]})


async def test_the_answer_of_the_operation_and_a_dry_run_warn_too(scene):
    answer = await scene.office.deny("partner", ["subscribe:room.staff"], dry_run=True)
    assert any("call:@store.chat.fetch" in warning for warning in answer.warnings)
