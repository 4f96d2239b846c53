"""Defaults that follow the machine's memory."""

from __future__ import annotations

from pathlib import Path

import pytest

from majula.config.schema.node import Limits, NodeConfig
from majula.config.template import node_template
from majula.config.values import GIB, KIB, MIB
from majula.system.memory import VARIABLE
from tests.unit.config.files import Files
from tests.unit.config.live_file import TEXT, Place


@pytest.fixture(autouse=True)
def small_machine(monkeypatch) -> None:
    monkeypatch.setenv(VARIABLE, "480")


def budgets_of(config: NodeConfig) -> tuple[int, ...]:
    limits, tunnel = config.majula_servers[0].limits, config.tunnel
    queue_bytes = limits.slow_consumer.limit_bytes
    return tunnel.total_bytes, tunnel.window_bytes, config.proxy.visitor_uploads, queue_bytes, limits.memory_bytes


@pytest.mark.parametrize("text", ["{}", "majula_servers: [{port: 1}]", "tunnel: {connections: 5}\nlimits: {connections: 5}"])
def test_defaults_shrink_on_a_small_machine(files: Files, text: str) -> None:
    assert budgets_of(files.load(text).config) == (32 * MIB, 2 * MIB, 2, 512 * KIB, 360 * MIB)


def test_ample_memory_keeps_the_defaults_of_the_schema(files: Files, monkeypatch) -> None:
    monkeypatch.setenv(VARIABLE, "2049")
    config, usual = files.load("{}").config, NodeConfig()
    assert (config.tunnel, config.proxy, config.limits) == (usual.tunnel, usual.proxy, Limits(memory_bytes=1_536 * MIB))


def test_mark_follows_a_large_machine_too(files: Files, monkeypatch) -> None:
    monkeypatch.setenv(VARIABLE, "16384")
    assert files.load("{}").config.limits.memory_bytes == 12 * GIB


def test_given_values_stay_even_if_they_are_the_usual_defaults(files: Files) -> None:
    text = """
tunnel: {total_bytes: 256 MiB, window_bytes: 16 MiB}
proxy: {visitor_uploads: 16}
limits: {memory_bytes: 2 GiB, slow_consumer: {limit_bytes: 4 MiB}}
majula_servers: [{port: 1, limits: {connections: 5}}]
"""
    assert budgets_of(files.load(text).config) == (256 * MIB, 16 * MIB, 16, 4 * MIB, 2 * GIB)


@pytest.mark.parametrize(("message_bytes", "queue_bytes"), [(KIB, 512 * KIB), (4 * MIB, 2 * MIB), (64 * MIB, 4 * MIB)])
def test_queue_follows_the_largest_message_of_its_gateway(files: Files, message_bytes: int, queue_bytes: int) -> None:
    config = files.load(f"majula_servers: [{{port: 1, limits: {{message_bytes: {message_bytes}}}}}, {{port: 2}}]").config
    assert [entry.limits.slow_consumer.limit_bytes for entry in config.majula_servers] == [queue_bytes, 512 * KIB]


def test_warnings_and_template_are_those_of_a_large_machine(files: Files, monkeypatch) -> None:
    text = f"{TEXT}tunnel: {{window_bytes: 64 MiB}}"
    on_small = files.warnings(text), node_template()
    monkeypatch.setenv(VARIABLE, "8192")
    assert (files.warnings(text), node_template()) == on_small


def test_budgets_are_not_stored_and_other_memory_is_no_change(tmp_path: Path, monkeypatch) -> None:
    place = Place(tmp_path)
    place.change({"tunnel": {"connections": 5}})
    assert b"_bytes" not in place.file.read_bytes() + place.live.newest.text
    monkeypatch.setenv(VARIABLE, "8192")
    live = place.restarted()
    assert (live.revision, live.condition().restart, live.config.tunnel.total_bytes) == (place.live.revision, (), 256 * MIB)


def test_running_node_takes_the_usual_default_as_a_change(tmp_path: Path) -> None:
    answer = Place(tmp_path).change({"tunnel": {"total_bytes": "256 MiB"}}).answer
    assert [(item.path, item.old, item.new) for item in answer.items] == [("tunnel.total_bytes", 32 * MIB, 256 * MIB)]
