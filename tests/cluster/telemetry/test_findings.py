"""Each declared code comes with its real cause and goes with its next step, in every channel. See `findings_rig` for scenes."""

from __future__ import annotations

import asyncio

import pytest

from majula import findings
from majula.errors import ConfigError
from tests.cluster.rigs.findings_rig import ADDRESS, ENDED, METRICS, SOCKET, STARTED, Channels, Scene, Stage, until_passes
from tests.cluster.telemetry import (
    findings_of_machine,
    findings_of_mesh,
    findings_of_programs,
    findings_of_proxies,
    findings_of_servers,
    findings_of_stores,
)

MODULES = (
    findings_of_machine,
    findings_of_mesh,
    findings_of_programs,
    findings_of_proxies,
    findings_of_servers,
    findings_of_stores,
)
SCENES = {name: value for module in MODULES for name, value in vars(module).items() if isinstance(value, Scene)}


def test_every_declared_code_has_a_scene():
    provoked = {one.code.name for scene in SCENES.values() for one in scene.expected}
    assert provoked == set(findings.CODES)


async def test_healthy_start_reports_no_role_as_down_and_no_disk_as_full(tmp_path):
    async with Stage(tmp_path) as stage:
        await stage.start(stage.node(stores=[{"name": "jobs"}, {"name": "mails"}]))
        channels = Channels(stage)
        await until_passes(channels.address, ())
        started = await channels.reported(STARTED, 0)
        assert [one for one in started if one.code == "role_down" or "is full" in one.text] == []


@pytest.mark.parametrize("scene", SCENES.values(), ids=SCENES)
async def test_findings_come_with_their_cause_and_go_with_their_cure(scene, tmp_path_factory):
    async def until_shown(expected, without=()):
        # The control socket is the last one: it makes the node look at its machine, which must not be needed.
        checks = {ADDRESS: channels.address, METRICS: channels.metrics, SOCKET: channels.socket}
        for name, check in checks.items():
            if name not in without:
                await until_passes(check, expected)
        if stage.observer is not None:
            await until_passes(channels.observer, expected)

    async def until_reported(event, after):
        if event not in scene.without:
            await until_passes(channels.events, event, after, scene.expected)

    async with Stage(tmp_path_factory.mktemp("f")) as stage:
        acts = scene.play(stage)
        stage.push_async_callback(acts.aclose)
        await anext(acts)
        channels = Channels(stage)
        await until_shown(())
        before_cause = await channels.last_event()

        await anext(acts)
        await until_shown(scene.expected, scene.without)
        await until_reported(STARTED, before_cause)
        before_cure = before_cause if STARTED in scene.without else await channels.last_event()

        assert await anext(acts, "over") == "over"
        async with asyncio.timeout(90):  # after `_FAILURES_SHOWN_S`, 120 s, the findings of a store end without a cure
            await until_shown(())
        await until_reported(ENDED, before_cure)


async def test_other_nodes_learn_that_a_file_was_refused_but_not_what_it_says(tmp_path):
    async with Stage(tmp_path) as stage:
        a, b = await stage.pair()
        a.config.write_text(f"{a.config.read_text()}\ndrain_s: hunter2\n")
        other = await b.connect()

        async def is_announced():
            (line,) = (line for line in await other.nodes() if line.node == "a")
            assert "configuration file was refused" in line.reason
            return line.reason

        with pytest.raises(ConfigError):
            await (await a.connect()).reload_config()
        assert "hunter2" not in await until_passes(is_announced)
        assert "hunter2" in (await a.status())["problem"]
