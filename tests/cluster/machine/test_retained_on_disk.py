"""Retained values through the restarts, backups and restores of real machines."""

import shutil
from contextlib import ExitStack, closing

import pytest

import majula.sync
from majula.topics.retained_file import FILE
from tests.cluster.rigs.homes import Home, public_address
from tests.waiting import TIMEOUT_S, block_until


@pytest.fixture
def homes(tmp_path_factory):
    with ExitStack() as stack:
        yield lambda: stack.enter_context(closing(Home(tmp_path_factory.mktemp("h"))))


def connect(home):
    return majula.sync.connect(f"unix:{next(home.folder.glob('r/*/native-*.sock'))}", timeout_s=TIMEOUT_S)


def retain(home, values):
    with connect(home) as client:
        for topic, value in values.items():
            client.publish(topic, value, retain=True)


def retained(home):
    with connect(home) as client:
        count = client.topics("state.*", limit=1).of
        with client.subscribe("state.*", retained=True) as subscription:
            messages = [subscription.receive(timeout_s=TIMEOUT_S) for _ in range(count)]
    return {message.topic: message.payload for message in messages}


def has(home, topic):
    with connect(home) as client:
        return any(line.retained_bytes for line in client.topics(topic).topics)


@pytest.mark.parametrize("layout", ["", "--single"])
def test_lone_node_keeps_its_last_values_through_a_restart_unless_that_is_turned_off(homes, layout):
    home = homes()
    home.run(f"majula up --name home --port $PORT {layout}")
    values = {f"state.{number}": number for number in range(3_000)}
    retain(home, dict.fromkeys(values, "old") | {"state.gone": 1})
    retain(home, values | {"state.gone": b""})  # Only the stop writes these.
    home.run("majula restart")
    assert retained(home) == values

    home.run("majula config apply --set retained_on_disk=false")
    block_until(lambda: not (home.data_dir / FILE).exists())
    assert retained(home) == values
    home.run("majula restart")
    assert retained(home) == {}


def test_backup_has_the_last_values_and_later_changes_of_the_mesh_win_after_its_restore(homes):
    server, laptop = homes(), homes()
    server.run(f"majula up --single --name vps --port $PORT --public {public_address()}")
    laptop.run("majula join --single --token - --port $PORT", server.invite("laptop"))
    retain(laptop, {"state.first": 0})
    retain(laptop, {"state.first": b"", "state.same": 1, "state.changed": 1, "state.removed": 1})
    laptop.run("majula backup laptop.tar")

    retain(laptop, {"state.changed": 2, "state.removed": b"", "state.new": 2})
    later = {"state.same": 1, "state.changed": 2, "state.new": 2}
    block_until(lambda: has(server, "state.new"))
    laptop.run("majula down --yes")
    server.run("majula down --yes")  # So only its file knows of the removal.

    shutil.rmtree(laptop.data_dir)
    shutil.rmtree(laptop.file.parent)
    laptop.run("majula restore laptop.tar")
    assert retained(laptop) == {"state.same": 1, "state.changed": 1, "state.removed": 1}

    server.run("majula up")
    block_until(lambda: has(laptop, "state.new") and not has(laptop, "state.removed"))
    assert retained(laptop) == retained(server) == later
