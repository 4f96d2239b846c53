"""`majula up` and `join` on a machine with little memory."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

import pytest

from majula.config.plain import given_values
from majula.system.memory import VARIABLE
from tests.cluster.rigs.homes import JOIN, Home, public_address


@pytest.fixture
def small(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Home]:
    with closing(Home(tmp_path_factory.mktemp("s"))) as made:
        made.variables[VARIABLE] = "480"
        yield made


def layout_of(home: Home) -> str | None:
    return given_values(home.file.read_bytes()).get("processes")


def test_first_up_chooses_single_and_the_printed_commands_undo_that(small: Home) -> None:
    said = small.run("majula up --port $PORT")
    assert "only 480 MiB" in said and "holds the keys" in said and layout_of(small) == "single"
    assert f"total_bytes: {32 << 20}" in small.run(f"{VARIABLE}=8192 majula config show")

    small.run(said.partition("For a process for each role:")[2].splitlines()[0])
    assert "one process" not in small.run("majula up")
    assert layout_of(small) == "separate" and b"_bytes" not in small.file.read_bytes()
    assert "host:node" not in small.run("majula actors --json")


def test_first_join_chooses_single_and_an_option_wins(small: Home, tmp_path_factory: pytest.TempPathFactory) -> None:
    with closing(Home(tmp_path_factory.mktemp("v"))) as vps:
        said = vps.run(f"{VARIABLE}=480 majula up --public {public_address()} --name vps --port $PORT --compact")
        assert "one process" not in said and layout_of(vps) == "compact"
        assert "one process" in small.run(JOIN, vps.invite("home")) and layout_of(small) == "single"


def test_existing_node_keeps_the_default_layout(small: Home) -> None:
    small.run(f"{VARIABLE}=8192 majula up --port $PORT && majula down")
    assert "one process" not in small.run("majula up --metered") and layout_of(small) is None
