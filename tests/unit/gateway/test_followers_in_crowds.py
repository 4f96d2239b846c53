"""Followers at a busy gateway: each turn has a budget, so other events come between the steps of a job."""

from random import Random

import pytest

from majula.api.sdk.last_values import LastValues
from majula.wire.frames import last_of_run
from majula.wire.headers import OUTDATED, RETAIN, RETAINED, Publish, Subscribe, Unsubscribe
from tests.unit.executed_lines import executed_lines

from .followers_rig import Gateway, got, live_frame, names

MAX_TURN_LINES = 30_000


def crowd(size: int, **limits: int):
    gateway = Gateway(**limits)
    return gateway, [gateway.follower(">", reads=False) for _ in range(size)]


def longest_turn(gateway: Gateway) -> int:
    turns = [executed_lines(lambda: gateway.followers.tick(gateway.node.now + 1))]
    while gateway.followers.has_lookups():
        turns.append(executed_lines(gateway.followers.look_up))
    return max(turns)


@pytest.mark.parametrize("data", [b"1", b""])
def test_a_change_of_the_table_costs_the_same_for_any_number_of_followers(data):
    def work(size: int) -> int:
        gateway, _ = crowd(size)
        return executed_lines(lambda: gateway.change_table(1, data, topics=names(50)))

    assert work(200) < 1.5 * work(1)


@pytest.mark.slow
@pytest.mark.parametrize("was_live", [False, True])
def test_stored_values_reach_a_crowd_in_short_turns(was_live):
    gateway, clients = crowd(300, queue_messages=125)  # each loses the last live values
    if was_live:
        for topic in names(150):
            gateway.deliver(live_frame(1, b"1", topic))
        gateway.node.settle()
    gateway.change_table(1, b"1", topics=names(150))
    assert longest_turn(gateway) < MAX_TURN_LINES
    assert all(len(got(client)) == 150 for client in clients)


def test_idle_followers_cost_nothing():
    gateway, _ = crowd(200)
    gateway.live(1, b"1")
    gateway.store(1, b"1")
    gateway.wait()
    assert longest_turn(gateway) < 20


@pytest.mark.parametrize("sequence", [0, 1, 3], ids=["no version", "outdated", "new"])
def test_all_sessions_get_the_same_objects(sequence):
    gateway = Gateway()
    clients, frame = [gateway.follower(), gateway.follower("*")], live_frame(sequence, b"live")
    gateway.store(2, b"stored")
    gateway.deliver(frame)
    gateway.node.settle()
    assert [one is other for one, other in zip(clients[0].raw, clients[1].raw, strict=True)] == [True, True]


def test_a_full_cache_shares_no_further_frames_until_the_next_tick(monkeypatch):
    monkeypatch.setattr("majula.gateway.retained_frames.MAX_CACHED_BYTES", 1)
    gateway = Gateway()
    first, second = gateway.follower("*"), gateway.follower("*")
    gateway.store(1, b"1", topics="ab")
    gateway.wait()
    gateway.store(1, b"1", topics="c")
    assert [one is other for one, other in zip(first.raw, second.raw, strict=True)] == [True, False, True]


def test_a_repeated_subscription_gets_the_removal_that_waited_for_a_quiet_topic():
    gateway = Gateway()
    client = gateway.follower()
    gateway.live(1, b"1")
    gateway.store(2, b"")
    client.send(Subscribe(0, "a", True, retained=True))
    gateway.wait()
    assert client.messages() == [b"1", b""]


def test_an_outdated_value_is_corrected_by_a_removal_that_nobody_has_got_yet():
    gateway, _ = crowd(1)
    gateway.store(1, b"1")
    gateway.live(1, b"1")
    gateway.store(2, b"")
    newcomer = gateway.follower()
    gateway.live(1, b"1")
    gateway.wait()
    assert got(newcomer) == [(b"1", RETAIN | OUTDATED), (b"", RETAINED)]


def test_a_value_that_a_full_round_drops_comes_from_the_table(monkeypatch):
    monkeypatch.setattr("majula.gateway.fanout._MAX_ROUND_BYTES", 1)
    gateway, clients = crowd(10, queue_bytes=800)
    gateway.deliver(live_frame(1, bytes(300)))
    gateway.deliver(live_frame(2, b"2"))
    gateway.store(2, b"2")
    gateway.wait()
    assert [got(client) for client in clients] == [[(bytes(300), RETAIN), (b"2", RETAINED)]] * 10


def test_a_follower_that_ends_during_a_round_gets_nothing():
    gateway, clients = crowd(20)
    gateway.change_table(1, b"1", topics=names(200))
    gateway.followers.look_up()
    clients[-1].send(Unsubscribe(0, ">", True))
    assert [len(client.frames()) for client in clients[-2:]] == [200, 0]


@pytest.mark.slow
@pytest.mark.parametrize(("turn_steps", "direct_sessions"), [(2, 0), (2, 100), (2_048, 0), (2_048, 4)])
def test_in_any_order_of_events_each_follower_gets_ascending_values_and_ends_with_the_state(
    turn_steps, direct_sessions, monkeypatch
):
    monkeypatch.setattr("majula.gateway.routes.MAX_DIRECT_SESSIONS", direct_sessions)
    monkeypatch.setattr("majula.gateway.turn_budget.MAX_SLICE_STEPS", 1)
    monkeypatch.setattr("majula.gateway.chores._TURN_STEPS", turn_steps)
    for seed in range(400):
        random = Random(seed)
        values = {sequence: random.choice([b"", bytes([sequence]), bytes([sequence])]) for sequence in range(1, 9)}
        for client in play(random, values):
            last_values = LastValues()
            frames = [(header, last_of_run(body)) for header, body in client.frames() if isinstance(header, Publish)]
            taken = [(one.version, data) for one, data in frames if not one.flags & OUTDATED and last_values.admit(one, data)]
            assert taken == sorted(set(taken)), seed
            assert (taken[-1][1] if taken else b"") == values[8], seed
            assert (frames[-1][1] if frames else b"") == values[8], seed  # for clients that know no versions


def play(random: Random, values: dict[int, bytes]):
    """Some values come live and some by the table, while the loop turns now and then. Returns the followers."""
    gateway = Gateway(queue_messages=3)
    followers = [gateway.follower(), gateway.follower()]
    live = sorted(random.sample(range(1, 9), 6), key=lambda sequence: sequence + 2 * random.random())
    stored = [*sorted(random.sample(range(1, 8), 4)), 8]
    while live or stored:
        match random.randrange(8):
            case 0 | 1 if live:
                sequence = live.pop(0)
                gateway.deliver(live_frame(sequence, values[sequence]))
            case 2 if stored:
                gateway.change_table(stored[0], values[stored.pop(0)])
            case 3:
                gateway.node.now += random.choice([0.1, 0.6])
                gateway.followers.tick(gateway.node.now)
            case 4 if len(followers) < 6:
                followers.append(gateway.node.client(reads=random.random() < 0.7))
                gateway.submit(followers[-1], Subscribe(0, "a", True, retained=True))
            case 5 if random.random() < 0.3:
                gateway.submit(random.choice(followers), Subscribe(0, random.choice("a*"), True, retained=True))
            case 6 | 7:
                gateway.node.turn()
    gateway.node.settle()
    gateway.wait()
    return followers
