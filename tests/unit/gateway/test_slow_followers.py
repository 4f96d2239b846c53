"""A follower that does not read costs its queue and a few bits for each topic, and still ends with the state."""

from random import Random

import pytest

from majula.topics.names import matches
from majula.topics.retained import REMOVAL
from majula.wire.frames import last_of_run
from majula.wire.headers import Publish, Subscribe
from tests.unit.executed_lines import executed_lines
from tests.unit.traced_bytes import traced_bytes

from .followers_rig import Gateway, live_frame, names

FEW, MANY = 11, 17  # With 11, a set of sessions is beyond the integers that Python has ready.
FIRST_TOPICS = "majula.gateway.due_topics._FIRST_TOPICS"
MAX_TOPIC_BYTES = 1  # a reference to each topic would take 8


def stall(gateway, topics, count):
    for _ in range(count):
        gateway.follower(">", reads=False)


def stall_with_other_subjects(gateway, topics, count):
    for number in range(count):
        gateway.follower(("t.*", "*.*", "t.>", "*.>")[number % 4], reads=False, queue="q" * (number % 2))


def arrive_while_the_table_changes(gateway, topics, count):
    for number in range(MANY):
        gateway.store(2 + number, b"2", topics=(*topics[:50], f"t.new{number}"))
        gateway.store(2 + number, b"", topics=topics[-1 - number :][:1])
        if number < count:
            gateway.follower(">", reads=False)


def finish_the_replay(gateway, topics, count):
    for _ in range(count):
        gateway.follower(">").raw.clear()


def stall_before_all_values_change(gateway, topics, count):
    for _ in range(count):
        gateway.follower(">", reads=False).frames()
    gateway.store(2, b"2", topics=topics)
    gateway.store(3, b"", topics=topics)


def lose_all_live_values(gateway, topics, count):
    stall(gateway, topics, count)
    for topic in topics:
        gateway.deliver(live_frame(2, b"2", topic))
    gateway.node.settle()


def lose_all_live_values_until_they_are_stored(gateway, topics, count):
    lose_all_live_values(gateway, topics, count)
    gateway.store(2, b"2", topics=topics)
    gateway.wait()


def reconnect_with_names(gateway, topics, count):
    gateway.store(2, b"", topics=topics)
    for _ in range(count):
        gateway.follower(">", reads=False, removals=True, held=topics)


def reconnect_without_names(gateway, topics, count):
    gateway.store(2, b"", topics=topics)
    for _ in range(count):
        gateway.follower(">", reads=False, removals=True)


@pytest.mark.slow
@pytest.mark.parametrize(
    "event",
    [
        stall,
        stall_with_other_subjects,
        arrive_while_the_table_changes,
        finish_the_replay,
        stall_before_all_values_change,
        lose_all_live_values,
        lose_all_live_values_until_they_are_stored,
        reconnect_with_names,
        reconnect_without_names,
    ],
)
def test_a_further_follower_costs_less_than_a_byte_for_each_topic(event):
    def total_bytes(size: int, followers: int) -> int:
        gateway, topics = Gateway(queue_messages=1), names(size)
        gateway.store(1, b"1", topics=topics)
        return traced_bytes(lambda: event(gateway, topics, followers))

    def follower_bytes(size: int) -> float:
        return (total_bytes(size, MANY) - total_bytes(size, FEW)) / (MANY - FEW)

    total_bytes(200, FEW)  # fills the caches of the process
    assert follower_bytes(2_200) - follower_bytes(200) < 2_000 * MAX_TOPIC_BYTES


def forget(gateway: Gateway, *topics: str) -> None:
    """The table loses the values and removals of these topics."""
    gateway.followers.table_changed({}, [*topics, *(REMOVAL + topic for topic in topics)], gateway.node.now)


def test_a_topic_that_has_left_the_table_is_not_taken_for_a_later_one(monkeypatch):
    monkeypatch.setattr(FIRST_TOPICS, 0)
    gateway = Gateway()
    gateway.store(1, b"1", topics=("own.a", "own.b"))
    slow, other = gateway.follower("own.*", reads=False), gateway.follower("secret")
    forget(gateway, "own.a")
    gateway.wait()
    gateway.store(2, b"secret", topics=("secret",))
    assert ([header.topic for header in slow.headers()], other.messages()) == (["own.b"], [b"secret"])


def test_passing_topics_leave_nothing_behind_a_stalled_follower(monkeypatch):
    monkeypatch.setattr(FIRST_TOPICS, 0)

    def used_bytes(rounds: int) -> int:
        gateway = Gateway()
        gateway.follower(">", reads=False)

        def pass_by() -> None:
            for number in range(rounds):
                topics = [f"{number}.{name}" for name in names(100)]
                gateway.store(1, b"1", topics=topics)
                forget(gateway, *topics)
                gateway.wait(61)
            gateway.follower("other.*")  # A new pattern empties the cache of matches.

        return traced_bytes(pass_by)

    assert used_bytes(30) < 1.5 * used_bytes(3)


@pytest.mark.parametrize("end", ["frames", "leave"])
def test_the_numbers_of_topics_are_freed_when_nothing_is_due(end):
    gateway = Gateway()
    gateway.store(1, b"1", topics=names(2_000))

    def replay() -> None:
        getattr(gateway.follower(">", reads=False), end)()
        gateway.wait()

    assert traced_bytes(replay) < 2_000 * 20  # A number takes 60 bytes, and the shared list of the search 8 for each topic.


def test_freeing_numbers_takes_short_turns():
    gateway = Gateway()
    gateway.store(1, b"1", topics=names(10_000))
    gateway.follower(">", reads=False)
    forget(gateway, *names(10_000))
    gateway.followers.tick(gateway.node.now)
    while gateway.followers.has_lookups():
        assert executed_lines(gateway.followers.look_up) < 30_000


def test_a_short_replay_keeps_its_order_whatever_is_due_for_others():
    gateway = Gateway()
    gateway.store(1, b"1", topics=names(300))
    gateway.follower("t.*", reads=False)
    client = gateway.follower("t.299", reads=False)
    client.send(Subscribe(0, "t.200", retained=True))
    assert [header.topic for header in client.headers()] == ["t.299", "t.200"]


@pytest.mark.parametrize("first_topics", [0, 1, 3])
def test_a_due_value_comes_once_and_not_after_a_live_one(first_topics, monkeypatch):
    monkeypatch.setattr(FIRST_TOPICS, first_topics)
    gateway = Gateway()
    client = gateway.follower("*", reads=False)
    for topic in "abc":
        gateway.store(1, b"1", topics=topic)
    gateway.store(2, b"2", topics="abc")
    gateway.live(3, b"3")
    assert client.messages() == [b"3", b"2", b"2"]


@pytest.mark.parametrize("first_topics", [0, 1])
def test_a_value_that_changes_often_while_it_is_due_is_no_loss(first_topics, monkeypatch):
    monkeypatch.setattr(FIRST_TOPICS, first_topics)
    monkeypatch.setattr("majula.gateway.followers._BACKLOG", 3)
    gateway = Gateway()
    client = gateway.follower(reads=False)
    for sequence in range(1, 10):
        gateway.store(sequence, b"%d" % sequence)
    assert client.messages() == [b"9"]


def test_only_the_followers_that_have_lost_a_live_value_get_it_from_the_table():
    gateway = Gateway(queue_messages=1)
    first, second = gateway.follower("*", reads=False), gateway.follower("*", reads=False)
    for topic, reader in (("a", first), ("b", second), ("c", None)):
        gateway.deliver(live_frame(1, topic.encode(), topic))
        gateway.wait()
        if reader is not None:
            reader.frames()
    gateway.store(1, b"stored", topics="abc")
    gateway.wait()
    lost = [[header.topic for header in client.headers() if isinstance(header, Publish)] for client in (first, second)]
    assert lost == [["b", "c"], ["c", "b"]]


@pytest.mark.slow
@pytest.mark.parametrize("first_topics", [0, 2])
def test_slow_followers_of_a_changing_table_get_only_their_topics_and_end_with_the_state(first_topics, monkeypatch):
    monkeypatch.setattr(FIRST_TOPICS, first_topics)
    monkeypatch.setattr("majula.gateway.chores._TURN_STEPS", 2)
    monkeypatch.setattr("majula.gateway.followers._PORTION_TOPICS", 2)
    topics = [f"{first}.{second}" for first in "ab" for second in "wxyz"]
    for seed in range(300):
        random, gateway = Random(seed), Gateway(queue_messages=2)
        state, clients = {}, {}
        for sequence in range(1, 120):
            topic, data = random.choice(topics), bytes([sequence])
            match random.randrange(9):
                case 0:
                    gateway.deliver(live_frame(sequence, data, topic))
                    gateway.change_table(sequence, data, topics=[topic])
                    state[topic] = data
                case 1:
                    gateway.change_table(sequence, data, topics=[topic])
                    state[topic] = data
                case 2:
                    forget(gateway, topic)
                    state.pop(topic, None)
                case 3 if len(clients) < 6:
                    subject = random.choice([">", "a.*", "b.>", "*.x"])
                    client = gateway.node.client(reads=False)
                    gateway.submit(client, Subscribe(0, subject, True, retained=True))
                    clients[client] = subject
                case 4 if clients:
                    client = random.choice([*clients])
                    gateway.switch.egress.fanout.catch_up(client.session, gateway.node.now)
                    client.raw += client.session.outbox.take(1, gateway.node.now)
                case 5:
                    gateway.node.now += 1
                    gateway.followers.tick(gateway.node.now)
                case _:
                    gateway.node.turn()
        gateway.node.settle()
        gateway.wait()
        for client, subject in clients.items():
            values = [(header.topic, last_of_run(run)) for header, run in client.frames() if isinstance(header, Publish)]
            assert all(matches(subject, topic) for topic, _ in values), seed
            assert {(topic, data) for topic, data in state.items() if matches(subject, topic)} <= dict(values).items(), seed
            assert sorted(values, key=lambda value: value[0]) == sorted(values), seed
