"""Some seeds of publications through outages; more of them by `python -m tests.simulation outages`."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from majula.wire.frames import encode_run, split_run
from majula.wire.headers import AnyHeader, Publish, Slow
from tests.simulation import outages
from tests.simulation.network import SimulationFailure
from tests.simulation.outage_clients import Subscriber

Frames = list[tuple[AnyHeader, bytes]]

# Two runs: one within the bounds of catching up, and one that loses publications because `catch_up_s` is 0.
BOUNDED_SEED = 6
LOSSY_SEED = 4


@pytest.mark.parametrize("seed", [*range(32), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(32, 300))])
def test_each_publication_arrives_once_and_in_order_or_its_subscriber_is_told(seed: int) -> None:
    outages.run(seed)


def test_gateway_that_serves_before_it_has_the_subscriptions_loses_nothing_for_the_other_gateway() -> None:
    outages.run(291)  # It restarts while the topic manager is down.


def test_same_seed_is_the_same_run() -> None:
    assert outages.run(LOSSY_SEED) == outages.run(LOSSY_SEED)


@pytest.mark.parametrize(
    ("problem", "seed", "kind", "falsify"),
    [
        ("duplicate", BOUNDED_SEED, Publish, lambda header, body: [(header, body)] * 2),
        ("reordering", BOUNDED_SEED, Publish, lambda header, body: [(header, encode_run(split_run(body)[::-1]))]),
        ("needless loss", BOUNDED_SEED, Publish, lambda header, body: [(Slow(len(split_run(body)), between_nodes=True), b"")]),
        ("false notice", BOUNDED_SEED, Publish, lambda header, body: [(header, body), (Slow(1, between_nodes=True), b"")]),
        ("silent loss", LOSSY_SEED, Slow, lambda header, body: []),
        ("vague notice", LOSSY_SEED, Slow, lambda header, body: [(replace(header, count_unknown=True), body)]),
    ],
)
def test_broken_promise_is_found_with_the_command_that_replays_it(
    monkeypatch: pytest.MonkeyPatch, problem: str, seed: int, kind: type, falsify: Callable[[AnyHeader, bytes], Frames]
) -> None:
    receive = Subscriber.receive

    def receive_falsified(subscriber: Subscriber, header: AnyHeader, body: bytes) -> None:
        frames = falsify(header, body) if isinstance(header, kind) else [(header, body)]
        for frame in frames:
            receive(subscriber, *frame)

    monkeypatch.setattr(Subscriber, "receive", receive_falsified)
    with pytest.raises(SimulationFailure, match=rf"{problem}: .*\nreplay:  python -m tests.simulation outages --seed {seed:#x} "):
        outages.run(seed)
