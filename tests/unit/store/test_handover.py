"""What a store tells another one beside its messages, and what that one believes."""

from __future__ import annotations

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from majula.actors.store import handover as module
from majula.actors.store.handover import Handover
from majula.errors import InvalidRequest
from majula.store.operations import NewMessage

MESSAGES = [NewMessage("t", at=5.0, source_node="far")]


@pytest.fixture
def handover():
    made = Handover("pi", ["own"])
    made.connected(AsyncMock())
    return made


async def test_secret_goes_only_to_the_own_node_and_counts_only_from_there(handover):
    await handover.append("own", MESSAGES, 1.0)
    await handover.append("other", MESSAGES, 1.0)
    own, other = (call.kwargs for call in handover.client.call.call_args_list)
    assert (own["node"], other.get("headers")) == ("pi", None)
    calls = [SimpleNamespace(source_node=node, headers=own["headers"]) for node in ("pi", "thief")]
    assert [handover.source_of(call) for call in calls] == [None, "thief"]


async def test_store_of_an_older_node_is_offered_the_time_again_later(handover, monkeypatch):
    monkeypatch.setattr(module, "_OLD_S", 0.0)
    call = handover.client.call
    call.side_effect = [InvalidRequest("Object contains unknown field `at`"), None, None]
    for _ in range(2):
        await handover.append("other", MESSAGES, 1.0)
    assert call.call_args.args[1].messages[0].at == 5.0


async def test_store_that_does_not_know_json_text_gets_the_value(handover):
    call = handover.client.call
    call.side_effect = [InvalidRequest("Object contains unknown field `json_text`"), None]
    await handover.append("other", [NewMessage("t", json_text="21.50")], 1.0)
    assert call.call_args.args[1].messages == [NewMessage("t", 21.5)]
