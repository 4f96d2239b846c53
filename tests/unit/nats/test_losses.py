"""What the bridge says of the losses that its own client reports."""

from types import SimpleNamespace

from majula.actors.nats.counts import Counts
from majula.api.sdk import State


def test_a_loss_between_nodes_is_reported_but_not_counted_as_slowness():
    events = []
    counts = Counts(SimpleNamespace(loop=SimpleNamespace(time=lambda: 0.0), event=lambda _, **fields: events.append(fields)))
    counts.note_loss(State("slow", dropped=30, between_nodes=True))
    counts.note_loss(State("slow", dropped=7))
    assert [(one["reason"], one["messages"]) for one in events] == [("mesh", "unknown"), ("slow", 7)]
    assert counts.lost == {"slow": 7}
