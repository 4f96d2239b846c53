"""How many announcements a neighbour gets in one batch."""

from __future__ import annotations

from itertools import count

import pytest

from majula.routing.anti_entropy import BATCH_BYTES
from majula.routing.flooding import Flooding

from .nodes import links, origins, part


def batches_for(blobs: list[bytes]) -> list[tuple[bytes, ...]]:
    """The batches in which a router that holds these announcements passes them to a new neighbour."""
    held = {"a": origins("a"), "b": origins("b")}
    for blob in blobs:
        held["a"].take(blob, 0.0)
    numbers = count(1)
    routers = {name: Flooding(held[name], draw=lambda _: next(numbers)) for name in held}
    routers["a"].connected("b", 0.0)
    routers["b"].connected("a", 0.0)
    batches = []
    for step in range(30):
        now = step / 100
        for name, router in routers.items():
            for peer, body in list(router.take_messages(now)):
                batch = routers[peer].received(name, body, now)
                if batch is None:
                    continue
                taken = [held[peer].take(blob, now, starts=batch.starts).announcement for blob in batch.blobs]
                routers[peer].batch_processed(name, batch, [(one.key, one.position) for one in taken], now, is_complete=True)
                batches.append(batch.blobs)
    return batches


@pytest.mark.parametrize(("nodes", "parts"), [(1, 20), (20, 1)])
def test_a_batch_ends_with_the_announcement_that_reaches_its_size(nodes: int, parts: int) -> None:
    blobs = []
    for node in range(nodes):
        blobs.append(links(f"x{node}", 1))
        blobs += [part(f"x{node}", sequence + 1, [("table", f"key{sequence}", bytes(10_000))]) for sequence in range(parts)]
    batches = batches_for(blobs)
    assert {blob for batch in batches for blob in batch} == set(blobs)
    assert max(sum(map(len, batch[:-1])) for batch in batches) < BATCH_BYTES
