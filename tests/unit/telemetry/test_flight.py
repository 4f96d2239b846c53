"""The flight recorder: the last minutes, bounded, and no secret in it."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from majula.telemetry.flight import EventRing, StatisticsHistory, recording, write_recording
from majula.telemetry.operations import RoleLine


def role(**figures: int | float | str) -> RoleLine:
    return RoleLine(role="router", state="running", pid=7, restarts=0, statistics=figures)


def rebuilt(history: StatisticsHistory) -> dict[str, int | float]:
    """What the figures are after the last sample."""
    shown = history.to_builtins()
    found: dict[str, int | float] = dict(shown["base"].get("router", {}))
    for sample in shown["samples"]:
        found.update(sample["changed"].get("router", {}))
    return found


@pytest.mark.slow
@given(st.lists(st.dictionaries(st.sampled_from("abc"), st.integers(0, 3), min_size=3, max_size=3), min_size=1, max_size=40))
def test_figures_are_rebuilt_from_the_base_and_what_changed(samples: list[dict[str, int]]) -> None:
    history = StatisticsHistory(seconds=5, limit_bytes=200)
    for at, figures in enumerate(samples):
        history.add([role(**figures)], float(at))
    assert {name: value for name, value in rebuilt(history).items() if name in "abc"} == samples[-1]


def test_tape_is_bounded_in_time() -> None:
    history = StatisticsHistory(seconds=5)
    for at in range(100):
        history.add([role(a=at)], float(at))
    assert (history.begins_at(), len(history.to_builtins()["samples"])) == (95.0, 5)


def test_text_among_the_figures_is_not_recorded() -> None:
    history = StatisticsHistory()
    line = role(slow_client_names="canary", clients=1)
    history.add([line], 0.0)
    shown = recording(node="n1", version="1", reason="r", at=1.0, roles=[line], events=EventRing(first=1), history=history)
    assert b"canary" not in shown
    assert json.loads(shown)["roles"][0]["figures"] == {"clients": 1}


def test_recording_is_readable_by_its_owner_only(tmp_path: Path) -> None:
    path = write_recording(tmp_path / "flight", "20260102T030405Z", b"{}")
    assert (path.stat().st_mode & 0o777, path.parent.stat().st_mode & 0o777) == (0o600, 0o700)


def test_last_eight_recordings_are_kept(tmp_path: Path) -> None:
    for number in range(12):
        write_recording(tmp_path, "20260102T030405Z", str(number).encode())
    assert sorted(int(path.read_text().split()[0]) for path in tmp_path.glob("*.json")) == list(range(4, 12))
    assert len(list(tmp_path.iterdir())) == 16  # with their copies


def test_recording_that_cannot_be_written_leaves_nothing(tmp_path: Path) -> None:
    target = tmp_path / "flight"
    target.write_text("a file where the directory should be")
    with pytest.raises(OSError):
        write_recording(target, "20260102T030405Z", b"{}")
    assert [path.name for path in tmp_path.iterdir()] == ["flight"]


@given(st.lists(st.none() | st.dictionaries(st.sampled_from("abc"), st.integers(0, 1)), min_size=1, max_size=40))
def test_roles_and_figures_that_have_gone_leave_with_their_last_sample(samples: list[dict[str, int] | None]) -> None:
    history = StatisticsHistory(seconds=3)
    for at, figures in enumerate(samples):
        history.add([] if figures is None else [role(**figures)], float(at))
    recent = [figures for figures in samples[-3:] if figures is not None]
    base = history.to_builtins()["base"]
    assert {name for figures in base.values() for name in figures if name in "abc"} <= {name for one in recent for name in one}
    assert recent or not base
    if samples[-1] is not None:
        assert rebuilt(history).items() >= samples[-1].items()
