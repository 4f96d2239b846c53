"""Subscriptions with `retained` at a gateway: a value comes live and through the table, in any order, or only one way."""

from __future__ import annotations

from random import Random

import pytest

from majula.api.sdk.last_values import LastValues
from majula.topics.versions import version_of
from majula.wire.frames import encode_run, last_of_run
from majula.wire.headers import OUTDATED, RETAIN, RETAINED, Publish, Subscribe

from .followers_rig import Gateway, got
from .world import WALL, Node


def test_a_missed_value_reaches_followers_of_any_age_once_and_nobody_else() -> None:
    gateway = Gateway()
    client, plain = gateway.follower(), gateway.node.client()
    client.send(Subscribe(0, ">", True, retained=True))
    plain.send(Subscribe(0, "a"))
    gateway.wait(3_600)
    gateway.store(1, b"open")
    gateway.store(1, b"open")
    assert (got(client), got(plain)) == ([(b"open", RETAINED)], [])


@pytest.mark.parametrize("has_versions", [True, False])
def test_live_values_do_not_come_again_but_a_missed_return_to_one_does(has_versions: bool) -> None:
    gateway = Gateway()
    client = gateway.follower()
    values = {1: b"open", 2: b"shut", 3: b"open"}
    for sequence, data in values.items():
        gateway.live(sequence if has_versions else 0, data)
    for sequence, data in values.items():
        gateway.store(sequence, data)
    gateway.wait()
    assert client.messages() == [*values.values()]
    gateway.store(4, b"shut")
    assert client.messages() == [b"shut"]


@pytest.mark.parametrize("sequence", [1, 0, 2**64 - 1], ids=["version", "none", "impossible"])
def test_a_value_that_is_missed_just_after_a_live_one_comes_when_the_topic_is_quiet(sequence: int) -> None:
    gateway = Gateway()
    client = gateway.follower()
    gateway.live(sequence, b"1")
    gateway.store(2, b"2")
    gateway.wait()
    assert got(client) == [(b"1", RETAIN), (b"2", RETAINED)]


def test_the_table_does_not_overtake_a_stream_of_live_values() -> None:
    gateway = Gateway()
    client = gateway.follower()
    gateway.live(1, b"1")
    gateway.store(3, b"3")
    gateway.wait(0.1)
    gateway.live(2, b"2")
    gateway.live(3, b"3")
    gateway.wait()
    assert got(client) == [(b"1", RETAIN), (b"2", RETAIN), (b"3", RETAIN)]


def test_a_late_live_value_is_marked_and_corrected_for_followers_and_unchanged_for_others() -> None:
    gateway = Gateway()
    client, plain = gateway.follower(), gateway.node.client()
    plain.send(Subscribe(0, "a"))
    gateway.store(2, b"2")
    gateway.live(1, b"1")
    gateway.wait()
    assert got(client) == [(b"2", RETAINED), (b"1", RETAIN | OUTDATED), (b"2", RETAINED)]
    assert plain.headers() == [Publish("a", flags=RETAIN, version=version_of(1, "far"))]


def test_a_replay_that_waits_does_not_follow_a_later_live_value() -> None:
    gateway = Gateway()
    gateway.store(1, b"1")
    client = gateway.follower(reads=False)
    gateway.live(2, b"2")
    assert client.messages() == [b"2"]


def test_a_subscription_does_not_go_back_from_a_value_that_came_for_another_one_of_its_client() -> None:
    gateway, last_values = Gateway(), LastValues()
    client = gateway.node.client()
    client.send(Subscribe(0, "a"))
    gateway.store(1, b"1")
    gateway.live(2, b"2")
    client.send(Subscribe(0, "*", True, retained=True))
    gateway.store(2, b"2")
    assert [last_of_run(run) for header, run in client.frames() if last_values.admit(header, last_of_run(run))] == [b"2"]


def test_a_slow_follower_gets_the_last_of_the_values_that_it_has_lost() -> None:
    gateway = Gateway(queue_messages=1)
    client = gateway.follower(reads=False)
    for sequence in (1, 2, 3):
        gateway.live(sequence, b"%d" % sequence)
        gateway.store(sequence, b"%d" % sequence)
    gateway.wait()
    assert got(client) == [(b"1", RETAIN), (b"3", RETAINED)]


def test_a_removal_goes_to_followers_that_may_have_the_value() -> None:
    gateway = Gateway()
    gateway.store(1, b"1")
    present = gateway.follower()
    gateway.store(2, b"")
    assert present.messages() == [b"1", b""]
    assert gateway.follower().messages() == []
    assert gateway.follower(removals=True).messages() == [b""]


def test_a_restarted_node_tells_old_removals_only_to_clients_that_have_reconnected() -> None:
    gateway = Gateway()
    new, reconnected = gateway.follower(), gateway.follower(removals=True)
    gateway.store(2, b"")
    assert (new.messages(), reconnected.messages()) == ([], [b""])


def test_a_value_that_the_node_may_no_longer_read_is_neither_sent_nor_told_as_removed() -> None:
    gateway = Gateway()
    gateway.store(1, b"secret")
    client = gateway.follower(reads=False, removals=True)
    gateway.followers.table_changed({}, ["a"], gateway.node.now)
    gateway.wait()
    assert client.messages() == []


def test_a_member_of_a_queue_group_gets_the_stored_values_only_at_its_start() -> None:
    gateway = Gateway()
    member = gateway.follower(queue="q")
    gateway.store(1, b"1")
    gateway.wait(6)
    gateway.store(2, b"2")
    assert member.headers() == [Publish("a", flags=RETAINED, queue="q", version=version_of(1, "far"))]


def test_a_value_whose_headers_leave_no_room_for_its_version_is_sent_without() -> None:
    gateway = Gateway()
    gateway.store(1, b"1", {"k": "v" * 65_510})
    assert gateway.follower().messages() == [b"1"]


@pytest.mark.parametrize("see", [Gateway.live, Gateway.store])
def test_a_new_value_is_later_than_what_its_gateway_has_seen_whatever_the_clock_says(see) -> None:
    gateway = Gateway()
    ahead = int((WALL + 3_600) * 1e6)
    see(gateway, ahead, b"1")
    client = gateway.follower()
    client.publish("a", b"2", flags=RETAIN)
    (message,) = gateway.switch.session_changes.publishers.retaining.to_send()
    assert message.values[0].sequence == ahead + 1
    assert client.headers()[-1] == Publish("a", flags=RETAIN, version=version_of(ahead + 1, "n1"))


def test_a_live_value_that_is_never_stored_outdates_others_only_for_a_minute() -> None:
    gateway = Gateway()
    client = gateway.follower()
    gateway.live(9, b"refused")
    gateway.wait(61)
    gateway.live(1, b"1")
    assert got(client) == [(b"refused", RETAIN), (b"1", RETAIN)]


def test_the_topic_manager_learns_which_values_were_published_before_the_table_came() -> None:
    gateway = Gateway()
    client, changes = gateway.node.client(), gateway.switch.session_changes
    client.publish("a", b"1", flags=RETAIN)
    changes.clock.table_arrived()
    client.publish("b", b"2", flags=RETAIN)
    (message,) = changes.publishers.retaining.to_send()
    assert [value.is_informed for value in message.values] == [False, True]


def test_a_client_cannot_choose_a_version() -> None:
    client = Node().client()
    client.send(Publish("a", flags=RETAIN, version=version_of(1, "n1")), encode_run([b"1"]))
    assert [header.code for header in client.headers()] == ["invalid_request"]


@pytest.mark.slow
def test_every_follower_gets_ascending_values_and_ends_with_the_last() -> None:
    for seed in range(400):
        random, gateway = Random(seed), Gateway(queue_messages=3)
        clients = [gateway.follower()]
        live = sorted(random.sample(range(1, 11), 7), key=lambda sequence: sequence + 3 * random.random())
        stored = [*sorted(random.sample(range(1, 10), 4)), 10]
        while live or stored:
            match random.randrange(7):
                case 0 | 1 if live:
                    gateway.live(live[0], bytes([live.pop(0)]))
                case 2 | 3 if stored:
                    gateway.store(stored[0], bytes([stored.pop(0)]))
                case 4:
                    gateway.wait()
                case 5:
                    clients.append(gateway.follower(reads=random.random() < 0.5))
                case 6:
                    random.choice(clients).send(Subscribe(0, random.choice("a*"), True, retained=True))
        gateway.wait()
        for client in clients:
            last_values = LastValues()
            frames = [(header, last_of_run(body)) for header, body in client.frames() if isinstance(header, Publish)]
            taken = [data[0] for header, data in frames if not header.flags & OUTDATED and last_values.admit(header, data)]
            assert taken == sorted({*taken, 10}), seed
            assert frames[-1][1] == bytes([10]), seed  # for clients that know no versions
