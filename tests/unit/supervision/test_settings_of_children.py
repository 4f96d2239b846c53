"""A supervisor keeps the newest settings of each child for its next start, and forwards them to a child that runs."""

import msgspec

from majula.supervision import SupervisorSettings
from majula.supervision.events import Create, SendSettings, SettingsReceived
from tests.unit.supervision.world import World, spec


def config_of_last_start(world):
    return [effect for effect in world.effects if isinstance(effect, Create)][-1].spec.config


def test_changed_settings_are_forwarded_once_and_outlast_a_restart():
    world = World([spec("one"), spec("two")]).begin()
    assert world.feed(SettingsReceived("two", b"new")) == [SendSettings("two")]
    assert world.feed(SettingsReceived("two", b"new")) == []
    world.die("two")
    assert config_of_last_start(world) == b"new"


def test_child_that_has_not_started_gets_its_settings_with_its_start():
    world = World([spec("one"), spec("two")])
    world.slow.add("one")
    world.begin()
    assert world.feed(SettingsReceived("two", b"new")) == []
    world.ready("one")
    assert config_of_last_start(world) == b"new"


def test_settings_of_a_role_below_a_child_supervisor_are_only_kept_for_its_restart():
    below = msgspec.msgpack.encode(SupervisorSettings(children=(spec("router"),)))
    world = World([spec("supervisor:control", config=below)]).begin()
    assert world.feed(SettingsReceived("router", b"new")) == []
    world.die("supervisor:control")
    (router,) = msgspec.msgpack.decode(config_of_last_start(world), type=SupervisorSettings).children
    assert router.config == b"new"
