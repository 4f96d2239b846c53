"""What a capturing store says of the losses that its own client reports."""

import pytest

from majula.actors.store.capture import Capture
from majula.api.sdk import State


@pytest.fixture
async def capture():
    return Capture(store=None, record_bytes=1_000)  # it does not append here


async def test_a_loss_between_nodes_is_a_warning_and_not_counted_as_lost(capture):
    capture.note_loss(State("slow", "30 messages were lost between nodes", dropped=30, between_nodes=True))
    assert capture.warning.startswith("captured messages may be missing: a loss between nodes was reported")
    assert (capture.problem, capture.lost, capture.gaps) == ("", 0, 1)


async def test_slowness_is_a_problem(capture):
    capture.note_loss(State("slow", dropped=7))
    assert capture.problem == "captured messages were lost: they came faster than the store read them"
    assert (capture.warning, capture.lost, capture.gaps) == ("", 7, 0)
