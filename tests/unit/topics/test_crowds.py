"""A gateway's subscriptions with many clients."""

from __future__ import annotations

import pytest

from majula.topics.interest import Interests
from tests.unit.executed_lines import executed_lines


@pytest.mark.parametrize("queue", ["", "workers"])
@pytest.mark.parametrize("subject", ["prices.bolt", "prices.>", "user.new.>"])
def test_change_and_the_next_lookup_take_the_same_steps_for_any_number_of_subscribers(subject: str, queue: str) -> None:
    def cost(clients: int) -> int:
        interests: Interests[str] = Interests("gateway:1")
        for number in range(clients):
            interests.subscribe(f"c{number}", "prices.bolt", pattern=True, queue=queue)
            interests.subscribe(f"c{number}", f"user.{number}.>", pattern=True)

        def come_and_go() -> None:
            interests.subscribe("new", subject, pattern=True, queue=queue)
            interests.subscribers("prices.bolt")
            interests.unsubscribe("new", subject, pattern=True, queue=queue)
            interests.subscribers("prices.bolt")

        return executed_lines(come_and_go)

    assert cost(500) == cost(5)
