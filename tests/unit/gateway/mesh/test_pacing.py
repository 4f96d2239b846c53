"""The pacer spreads a backlog of publications over time, so that it fits the queues of subscribers and a limit of memory."""

from random import Random

import pytest

from majula.gateway.mesh.pacing import BURST_BYTES, BYTES_PER_S, MIN_BYTES_PER_S, Pacer, pace_for
from majula.gateway.settings import GatewayLimits, GatewaySettings
from tests.unit.gateway.mesh.absent_nodes import Lines, heard
from tests.unit.gateway.mesh.catch_ups import CatchUp, Flow
from tests.unit.gateway.mesh.scripted_senders import publication

BODY = publication(1, size=BURST_BYTES * 2 // 5)
NO_LIMIT = 1 << 30


def pace_of(*, other_queue_bytes=(), other_queue_messages=(), **queue):
    others = {"other_queue_bytes": other_queue_bytes, "other_queue_messages": other_queue_messages}
    return pace_for(GatewaySettings(1, limits=GatewayLimits(**queue), **others))


def pacer_with(**bodies_by_sender):
    pacer = Pacer()
    for sender, bodies in bodies_by_sender.items():
        for _ in range(bodies):
            pacer.add(sender, BODY, pace_of())
    return pacer


def senders_due(pacer, limit_bodies):
    """Return the senders of the bodies that are due at the start, if only so many bodies may go on waiting."""
    limit_bytes = limit_bodies * len(BODY) + len(BODY) // 2
    return "".join(sender for sender, _ in pacer.take_due(pace_of(), limit_bytes, 0.0))


def frames_due(pacer, pace, now):
    return b"".join(frames for _, frames in pacer.take_due(pace, NO_LIMIT, now))


def test_senders_take_turns_in_the_burst_and_in_the_bodies_beyond_the_limit():
    pacer = pacer_with(a=5, b=5)
    assert senders_due(pacer, 10) == "ab"
    assert senders_due(pacer, 5) == "aba"


def test_backlog_that_was_taken_no_longer_counts_against_the_limit():
    pacer = pacer_with(a=5, b=5)
    assert pacer.take_all("a") == [BODY] * 5
    assert senders_due(pacer, 5) == "bb"


@pytest.mark.parametrize(
    ("pace", "burst_bytes", "bytes_per_s"),
    [
        (pace_of(queue_bytes=1 << 30), BURST_BYTES, BYTES_PER_S),
        (pace_of(), BURST_BYTES, BYTES_PER_S),
        (pace_of(queue_bytes=512 << 10), 128 << 10, 512 << 10),
        (pace_of(other_queue_bytes=(8 << 20, 512 << 10)), 128 << 10, 512 << 10),
        (pace_of(queue_bytes=64 << 10), 16 << 10, MIN_BYTES_PER_S),
    ],
)
def test_burst_and_pace_follow_the_smallest_queue_of_the_node(pace, burst_bytes, bytes_per_s):
    pacer = Pacer()
    for _ in range(100):
        pacer.add("a", publication(1, size=4_000) * 16, pace)
    assert burst_bytes * 0.9 < len(frames_due(pacer, pace, 0.0)) <= burst_bytes
    in_a_second = sum(len(frames_due(pacer, pace, step / 1_000)) for step in range(1, 1_001))
    assert in_a_second == pytest.approx(bytes_per_s, rel=0.1)


@pytest.mark.parametrize("pace", [pace_of(queue_messages=8), pace_of(other_queue_messages=(8,))])
def test_step_brings_a_quarter_of_the_messages_that_a_queue_takes(pace):
    pacer = Pacer()
    pacer.add("a", publication(1) * 64, pace)
    assert [frames_due(pacer, pace, now) for now in (0.0, 0.0, 0.03)] == [publication(1) * 2, b"", publication(1) * 2]


def test_frame_that_is_larger_than_a_burst_comes_alone():
    pace = pace_of(queue_bytes=512 << 10)
    pacer = Pacer()
    frames = [publication(1), publication(2, size=500_000), publication(3)]
    pacer.add("a", b"".join(frames), pace)
    assert [frames_due(pacer, pace, now) for now in (0.0, 1.0, 2.0)] == frames


def test_large_body_that_is_malformed_stays_whole():
    pacer = Pacer()
    body = publication(1, size=20_000) * 2 + b"\xff"
    pacer.add("a", body, pace_of(queue_bytes=64 << 10))
    assert pacer.take_all("a") == [body]


@pytest.mark.parametrize("slow_policy", ["drop_newest", "disconnect"])
@pytest.mark.parametrize("queue", [{"queue_bytes": 512 << 10}, {"queue_bytes": 64 << 10}, {"queue_messages": 8}], ids=str)
def test_reader_with_a_small_queue_loses_nothing_when_two_senders_return_at_once(queue, slow_policy):
    lines = Lines(limits=GatewayLimits(slow_policy=slow_policy, **queue))
    reader = lines.reader("b", "a", "c")
    writers = {node: lines[node].client() for node in "ac"}
    lines.leave("b")
    lines.cut("c", "b")
    for number in range(300):
        writers["a"].publish("a", (b"%d" % number).ljust(5_000))
        writers["c"].publish("c", (b"%d" % (1_000 + number)).ljust(5_000))

    lines.connect("b", "c")
    lines.connect("c", "b")
    lines.come_back("b")
    lines.advance(20.0)
    numbers = heard(reader)
    assert [number for number in numbers if number in range(300)] == list(range(300))
    assert [number for number in numbers if number not in range(300)] == list(range(1_000, 1_300))


def test_changed_queue_changes_the_pace():
    lines = Lines()
    lines.configure(limits=GatewayLimits(queue_bytes=512 << 10))
    assert lines.switch.mesh.pace == pace_of(queue_bytes=512 << 10)


def random_flow(chance):
    size = chance.choice([1, 100, 5_000, 50_000, 140_000, 300_000, 900_000, 3_000_000])
    frames = chance.choice([1, 1, 8]) if size <= 50_000 else 1
    run = chance.choice([1, 1, 100]) if size <= 100 else 1
    return Flow(chance.choice("aabc"), size, chance.choice([1, 4, 20, 60]), chance.choice([1, 1, 5]), frames, run)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(40))
def test_catch_up_ends_at_its_pace_whatever_the_sizes_rates_and_queues(seed):
    chance = Random(seed)
    queue_bytes = chance.choice([64 << 10, 512 << 10, 1 << 20, 4 << 20])
    pace = pace_of(queue_bytes=queue_bytes, queue_messages=chance.choice([64, 65_536]))
    flows = [random_flow(chance) for _ in range(chance.choice([1, 2, 4]))]
    catch_up = CatchUp(flows, pace, stall_s=chance.choice([1, 3]), seed=seed)
    assert catch_up.ended_at <= 1.2 * catch_up.paced_s + 1, (flows, pace)


def test_credit_of_large_publications_is_spent_in_steps_that_fit_the_queue():
    pace = pace_of(queue_bytes=512 << 10)
    pacer = Pacer()
    for _ in range(2_000):
        pacer.add("a", publication(1, size=1_000), pace)
    frames_due(pacer, pace, 0.0)
    pacer.add("a", publication(2, size=900_000), pace, is_new=True)
    steps = [frames_due(pacer, pace, 0.1)]
    assert frames_due(pacer, pace, 0.1) == b""
    while pacer.due_at < 0.2:
        steps.append(frames_due(pacer, pace, pacer.due_at))
    assert max(map(len, steps)) <= pace.burst_bytes
    assert sum(map(len, steps)) > 800_000


def test_pause_between_two_steps_earns_only_one_burst_of_messages():
    pace = pace_of(queue_messages=64)
    small = publication(1, size=1)
    pacer = Pacer()
    for _ in range(2_000):
        pacer.add("a", small, pace)
    frames_due(pacer, pace, 0.0)
    for _ in range(3 * pace.burst_messages):
        pacer.add("a", small, pace, is_new=True)
    frames_due(pacer, pace, 0.1)  # The step is full, and three bursts of credit are left.
    delivered = frames_due(pacer, pace, 10.0)
    while pacer.due_at < 10.1:
        delivered += frames_due(pacer, pace, pacer.due_at)
    # The pause adds one burst, and each 20 ms another.
    assert len(delivered) // len(small) <= (3 + 1 + 5) * pace.burst_messages


def test_unused_credit_does_not_speed_up_the_next_catch_up():
    pace = pace_of(queue_bytes=512 << 10)
    pacer = Pacer()
    pacer.add("a", publication(1, size=4_000_000), pace, is_new=True)
    pacer.take_all("a")
    frames_due(pacer, pace, 0.0)
    for _ in range(100):
        pacer.add("a", publication(1, size=50_000), pace)
    in_a_second = sum(len(frames_due(pacer, pace, 1 + step / 100)) for step in range(100))
    assert in_a_second <= pace.burst_bytes + pace.bytes_per_s


@pytest.mark.parametrize(("queue_bytes", "size"), [(4 << 20, 900_000), (512 << 10, 300_000), (512 << 10, 900_000)])
def test_pictures_are_on_time_again_after_a_stall_and_none_is_lost(queue_bytes, size):
    lines = Lines(nodes=2, limits=GatewayLimits(queue_bytes=queue_bytes))
    reader = lines.reader("b")
    lines.publish(0)
    lines.connect("b", "a", is_stalled=True)
    lines.advance(3.0)
    lines.connect("b", "a", is_stalled=False)
    lines.publish(*range(1, 5), size=size)
    numbers = []
    for number in range(5, 120):
        lines.advance(0.25)
        lines.publish(number, size=size)
        numbers += heard(reader)
        lines.forwards()
    assert numbers == list(range(120))


class TestStall:
    @pytest.fixture
    def lines(self):
        """The link from `a` has just resumed, and has brought `b` 2.5 MB in order. The reader's queue has 512 KiB."""
        lines = Lines(limits=GatewayLimits(queue_bytes=512 << 10))
        lines.at_b = lines.reader("b")
        lines.publish(-1)
        lines.connect("b", "a", is_stalled=True)
        lines.advance(5.0)
        assert heard(lines.at_b) == [-1]
        lines.at_b.reads = False  # only when the test asks
        lines.connect("b", "a", is_stalled=False)
        lines.publish(*range(500), size=5_000)
        return lines

    def test_publications_that_a_link_has_held_fit_the_queue(self, lines):
        numbers = []
        for _ in range(12):
            lines.advance(0.5)
            numbers += heard(lines.at_b)
        assert numbers == list(range(500))

    def test_burst_after_the_recovery_is_not_paced(self, lines):
        lines.at_b.reads = True
        lines.advance(10.0)
        heard(lines.at_b)
        lines.publish(*range(500), size=5_000)
        assert heard(lines.at_b) == list(range(500))
