"""The clients of `crowd` count truly, and each missed must is reported."""

import json

import msgspec
import pytest

from benchmarks.crowd.counts import Count, Tally, are_served, owed_to_newcomer, tally
from benchmarks.crowd.player import FollowerConnection, MajulaConnection, NatsConnection, UnbatchedConnection
from benchmarks.crowd.table import FOLLOW_ROUND, CrowdRun, Outcome, Played, misses, render
from benchmarks.tests.unit.tables import MACHINE, lines_of

UPGRADED = b"HTTP/1.1 101 Switching Protocols\r\n\r\n"
PING, PONG = b"\x89\x01~", b"\x8a\x81\0\0\0\0~"


class Transport:
    def __init__(self):
        self.written = b""
        self.is_closed = False

    def write(self, data):
        self.written += data

    def close(self):
        self.is_closed = True


def frame(payload):
    size = len(payload)
    if size < 126:
        return bytes([0x81, size]) + payload
    return (b"\x81\x7e" + size.to_bytes(2) if size < 65_536 else b"\x81\x7f" + size.to_bytes(8)) + payload


def batch(*packages):
    return frame(json.dumps({"method": "BATCH", "packages": packages}).encode())


def prices(start, stop):
    return [{"method": "SUB_RESULT", "args": {"mark": f"~{number}"}} for number in range(start, stop)]


def receive(kind, data, read_bytes=1_000, count=None):
    count, transport = count or Count(), Transport()
    connection = kind(1, 0, count)
    connection.connection_made(transport)
    for at in range(0, len(data), read_bytes):
        connection.data_received(data[at : at + read_bytes])
    return count, transport


@pytest.mark.parametrize("read_bytes", [1, 7, 100_000])
def test_client_counts_messages_and_drops_and_answers_pings_however_the_bytes_arrive(read_bytes):
    slow = {"method": "SLOW", "dropped_messages": 3}
    frames = [batch({"method": "ACK", "id": "shared"}), batch(slow, *prices(8, 10), slow), PING, batch(*prices(13, 1_313))]
    count, transport = receive(MajulaConnection, UPGRADED + b"".join(frames), read_bytes)
    assert (count.first, count.received, count.dropped) == (5, 1_302, 6)
    assert transport.written.endswith(PONG)


@pytest.mark.parametrize(
    "answer", [b"HTTP/1.1 503 Busy\r\n\r\n", UPGRADED + batch({"method": "ERROR"}, {"method": "ACK", "id": "shared"})]
)
def test_refused_client_is_not_in(answer):
    count, transport = receive(MajulaConnection, answer)
    assert transport.is_closed and not count.subscribed_at


def test_client_of_nats_counts_messages_and_answers_pings():
    count, transport = receive(NatsConnection, UPGRADED + frame(b"PONG\r\nMSG prices.all 2 2\r\n~4\r\nPING\r\n"))
    assert count.subscribed_at and (count.first, count.received) == (4, 1)
    assert transport.written.endswith(b"PONG\r\n")


def test_surplus_of_one_client_does_not_hide_the_loss_of_another():
    counts = [Count(received=12), Count(received=8), Count(subscribed_at=1, received=7, dropped=3)]
    assert tally(counts, [10] * 3) == Tally(subscribed=1, delivered=27, dropped=3, missing=2, surplus=2)


def test_client_is_awaited_until_it_knows_of_each_message_or_is_cut_off():
    assert not are_served([Count(received=1)], [2])
    assert are_served([Count(received=1, dropped=1), Count(cut_off=1)], [2, 2])


@pytest.mark.parametrize(("subscribed_at", "first", "owed"), [(0, None, 0), (2.5, None, 2), (2.5, 3, 2), (2.5, 0, 4)])
def test_newcomer_is_owed_all_after_its_confirmation_or_its_first_message(subscribed_at, first, owed):
    assert owed_to_newcomer(Count(subscribed_at=subscribed_at, first=first), [1, 2, 3, 4]) == owed


def played(server="default", scene="burst", counted=None, **figures):
    sums = Tally(**{"subscribed": 10, "delivered": 1_000_000, **(counted or {})})
    return Played(server, scene, Outcome(tally=sums, duration_s=2, **figures))


def record(*scenes):
    return CrowdRun(machine=MACHINE, began="", clients=10, played=list(scenes))


@pytest.mark.parametrize(
    ("scenes", "words"),
    [
        ([played(counted={"subscribed": 8})], "2 clients are not in"),
        ([played(counted={"cut_off": 2})], "2 connections were cut off"),
        ([played(counted={"missing": 2})], "2 messages are missing"),
        ([played(counted={"surplus": 2})], "2 messages are surplus"),
        ([played(deaths=["gateway"])], "a role has died: gateway"),
        ([played(shed=2)], "2 connections or requests were shed"),
        ([played(failure="not finished")], "not finished"),
        ([played(health_s=1.1)], "took 1.10 s"),
        ([played(health_failures=2)], "2 health checks have failed"),
        ([played(scene="idle", idle_percent=3)], "without clients: MISSED by 50%"),
        ([played(cpu_s=1.1), played("nats", cpu_s=1)], "burst, to NATS: MISSED by 10%"),
        ([played(scene="broadcast", cpu_s=2.7), played("nats", "broadcast", cpu_s=1)], "broadcast, to NATS: MISSED by 50%"),
        ([played(cpu_s=1), played("nats", counted={"cut_off": 1}, cpu_s=9)], "burst, to NATS: not measured"),
    ],
)
def test_each_missed_must_is_reported(scenes, words):
    (miss,) = misses(record(*scenes))
    assert miss.endswith(words)


def test_only_one_kind_of_client_asks_for_batches():
    assert b'"batch":true' in receive(MajulaConnection, UPGRADED)[1].written
    assert b'"batch":false' in receive(UnbatchedConnection, UPGRADED)[1].written


def test_clients_without_batches_are_shown_but_have_no_musts():
    run = record(played("unbatched", cpu_s=2, health_s=2), played("nats", cpu_s=1))
    assert misses(run) == []
    assert "burst, unbatched 2.00 0.00 2.00 500k - -" in lines_of(render(run))


def test_reported_drops_and_missed_goals_are_shown_but_are_no_misses():
    run = record(played(counted={"dropped": 5}, cpu_s=0.6, health_s=0.9), played("nats", cpu_s=1, health_s=2))
    assert misses(run) == []
    lines = lines_of(render(msgspec.json.decode(msgspec.json.encode(run), type=CrowdRun)))
    assert "burst, default 0 10 0 1,000,000 5 0 2.00 0.90" in lines
    assert "burst, default 0.60 0.00 0.60 500k - -" in lines
    assert "default a delivery in a burst, to NATS 0.60 at most 1 0.3 reached, goal missed by 100%" in lines


def followed(*sequences, **fields):
    return {"method": "FOLLOWED", "args": {"messages": [{"sequence": sequence} for sequence in sequences], **fields}}


@pytest.mark.parametrize(("later", "wrong"), [((3, 4), 0), ((4, 5), 1), ((2, 3), 1), ((4, 3), 2), ((2, 4), 2)])
def test_follower_checks_the_sequence_across_connections_although_the_count_is_right(later, wrong):
    count, _ = receive(FollowerConnection, UPGRADED + batch(followed(1, 2)))
    receive(FollowerConnection, UPGRADED + batch(followed(*later)), count=count)
    assert tally([count], [4]) == Tally(subscribed=0, delivered=4, out_of_sequence=wrong)


def test_follower_returns_with_its_last_cursor():
    cursor = "c" * 64
    count, _ = receive(FollowerConnection, UPGRADED + batch(followed(1, cursor=cursor), followed(problem="away")))
    _, transport = receive(FollowerConnection, UPGRADED + batch({"method": "ACK", "id": "room"}), count=count)
    head, _, request = transport.written.rpartition(bytes(4))
    assert head.endswith(b"\x81\xfe" + len(request).to_bytes(2))
    assert json.loads(request)["args"]["after"] == cursor


def test_follower_counts_gaps_and_leaves_when_its_follow_has_ended():
    count, transport = receive(FollowerConnection, UPGRADED + batch(followed(gap=True), followed(error={"code": "any"})))
    assert tally([count], [0]).gaps == 1
    assert transport.is_closed


@pytest.mark.parametrize(
    ("step", "figures", "words"),
    [
        ("append_singly", {"cpu_s": 1, "far_cpu_s": 0.8}, "a single append, to a publication: MISSED by 20%"),
        ("append_singly", {"cpu_s": 0}, "to a publication: not measured"),
        ("publish_singly", {}, "to a publication: not measured"),
        ("restart", {"counted": {"subscribed": 8}}, "2 clients are not in"),
        ("restart", {"counted": {"out_of_sequence": 2}}, "2 messages are out of sequence"),
        ("restart", {"counted": {"gaps": 2}}, "2 gaps were told"),
        ("restart", {"health_s": 1.1}, "took 1.10 s"),
    ],
)
def test_each_missed_must_of_the_followers_is_reported(step, figures, words):
    steps = [played(scene=other, cpu_s=1) for other in FOLLOW_ROUND if other not in (step, "rest")]
    run = CrowdRun(machine=MACHINE, began="", clients=99, followers=10, follow_steps=[*steps, played(scene=step, **figures)])
    (miss,) = misses(run)
    assert miss.endswith(words)
    assert render(run).endswith(miss)


def test_cpu_of_resting_nodes_does_not_hide_a_miss():
    steps = [played(scene=step, cpu_s=1.4 if step == "append_many" else 1) for step in FOLLOW_ROUND]
    steps.append(played(scene="rest", cpu_s=0.25, far_cpu_s=0.25))
    run = CrowdRun(machine=MACHINE, began="", clients=99, followers=10, follow_steps=steps)
    assert "goal missed by 20%" in render(run) and not misses(run)
