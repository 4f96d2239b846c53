"""Retained values between nodes whose policies limit each other."""

import pytest

from majula.auth.remote_policy import RemoteRule
from majula.tables.mesh import mesh_key
from majula.topics.retained import REMOVAL
from majula.topics.retained_order import HERE
from tests.unit.topics.retained_values import OTHERS, SECRET, SENSOR, WALL, Manager, announced_by, settle, update


class OlderManager(Manager):
    def take(self, changes):
        update(self.here, changes.here)
        update(self.told, changes.node)

    def see(self, mesh):
        is_new = mesh != self.seen
        self.take(self.order.mesh_changed(mesh, self.seen.keys() - mesh.keys(), 0.0, WALL))
        self.seen = mesh
        return is_new


@pytest.fixture
def nodes():
    found = Manager("house", SENSOR, OTHERS), Manager("friend"), Manager("sensor")
    settle(*found)
    return found


def test_value_reaches_the_nodes_that_may_subscribe_and_is_in_no_announcement(nodes):
    house, friend, sensor = nodes
    house.put("door.code")
    house.put("weather.wind", b"calm")
    settle(*nodes, now=60.0)
    assert friend.has("door.code") and "door.code" not in sensor.here
    assert friend.has("weather.wind", b"calm") and sensor.has("weather.wind", b"calm")
    assert not any(SECRET in value for one in nodes for value in one.all_told)
    assert [one.order.unreadable for one in nodes] == [0, 0, 0]


def test_key_of_another_audience_opens_nothing(nodes):
    """The sensor's own program may be changed: it claims the friend's audience, and takes what was sealed for the friend."""
    house, _, sensor = nodes
    house.put("door.code")
    settle(*nodes)
    of_house = sensor.readers._others["house"]
    assert sensor.readers._cipher.open_from(of_house.public, house.told[f"{HERE}{HERE}friend"]) is None
    of_house.key = type(of_house.key)(of_house.key.series, 1, of_house.key.key)
    assert list(sensor.readers.read(dict(of_house.values))[0].values()) == [b""]


@pytest.mark.parametrize("rules", [(RemoteRule(("friend",), ("subscribe:*",)),), (RemoteRule(("late",)), OTHERS)])
def test_value_is_sealed_also_before_a_limited_node_comes(rules):
    house, friend, late = Manager("house", *rules), Manager("friend"), Manager("late")
    house.put("door.code")
    settle(house, friend)
    settle(house, friend, late)
    assert friend.has("door.code") and not late.here
    assert not any(SECRET in value for value in house.all_told)


def test_many_values_are_sealed_in_portions_and_the_last_change_wins():
    house, friend = Manager("house", SENSOR, OTHERS), Manager("friend")
    for number in range(2_500):
        house.put(f"door.{number}", b"old")
    house.see(announced_by(friend))
    assert house.readers.has_more
    house.put("door.2499")
    settle(house, friend)
    assert len(friend.here) == 2_500 and friend.has("door.2499") and not house.readers.has_more


def test_without_limits_values_are_announced_as_they_are():
    house, friend = Manager("house"), Manager("friend")
    house.put("door.code")
    settle(house, friend)
    assert house.told.keys() == {HERE, "door.code"} and house.told["door.code"] == house.here["door.code"]


def test_node_that_may_not_publish_neither_sets_nor_removes_a_value(nodes):
    house, friend, sensor = nodes
    house.put("weather.wind", b"calm")
    house.put("weather.rain", b"none")
    settle(*nodes)
    sensor.put("weather.wind", b"storm")
    sensor.take(sensor.order.remove("weather.rain", 0.0, WALL))
    sensor.put("door.open", b"yes")
    sensor.put("cellar.water", b"dry")
    settle(*nodes)
    assert friend.has("weather.wind", b"storm")
    settle(house, friend, now=60.0)  # the friend announces the sensor's records now
    assert REMOVAL + "weather.rain" in friend.told
    assert house.here.keys() == {"weather.wind", "weather.rain", "cellar.water"} and house.has("weather.wind", b"calm")
    house.put("weather.wind", b"breeze")
    settle(house, friend)
    assert friend.has("weather.wind", b"breeze")


def test_limited_node_cannot_announce_a_value_in_the_name_of_another(nodes):
    house, _, sensor = nodes
    impostor = Manager("friend")
    impostor.put("door.open", b"yes")
    sensor.told["door.open"] = impostor.here["door.open"]
    settle(house, sensor)
    assert not house.here


def test_change_of_the_policy_applies_to_the_values_that_are_there():
    nodes = house, friend, sensor = Manager("house"), Manager("friend"), Manager("sensor")
    house.put("door.code")
    sensor.put("door.open", b"yes")
    settle(*nodes)
    house.set_rules(SENSOR, OTHERS)
    settle(*nodes, now=60.0)
    assert (house.here.keys(), sensor.here.keys()) == ({"door.code"}, {"door.open"})
    assert friend.has("door.code") and "door.code" not in friend.told
    house.set_rules()
    settle(*nodes)
    assert house.has("door.open", b"yes") and sensor.has("door.code")
    assert house.told.keys() == {HERE, "door.code"}


def test_former_key_does_not_open_values_after_a_change(nodes):
    house, friend, _ = nodes
    house.put("door.code", b"old")
    settle(*nodes)
    former = friend.readers._others["house"].key.key
    house.set_rules(RemoteRule(("friend", "sensor")), OTHERS)
    house.put("door.code")
    settle(*nodes)
    assert former not in house.readers._keys.values() and not friend.here


def test_restarted_reader_keeps_its_copy_and_does_not_announce_it_while_its_key_is_under_way(nodes):
    house, friend, sensor = nodes
    house.put("door.code")
    settle(*nodes)
    friend = Manager("friend", former=friend.here)
    friend.see(announced_by(house, sensor))
    friend.take(friend.order.timer(60.0, WALL))
    assert friend.has("door.code") and "door.code" not in friend.told
    house.put("door.code", b"a new one")
    friend.see(announced_by(house, sensor))
    assert not friend.here  # rather none than an outdated one
    settle(house, friend, sensor)
    assert friend.has("door.code", b"a new one")


def test_values_stay_open_while_an_older_node_may_read_them_and_a_finding_says_so(nodes):
    house, _, sensor = nodes
    older = OlderManager("older")
    house.put("door.code")
    settle(house, sensor, older)
    assert older.has("door.code") and sensor.has("door.code")
    assert [(one.code, one.text.rpartition(" ")[2]) for one in house.readers.findings()] == [("retained_not_sealed", "older")]
    settle(house, sensor)
    assert not sensor.here and not [*house.readers.findings()]


def test_limited_node_gains_nothing_by_being_older():
    house, sensor = Manager("house", SENSOR, OTHERS), OlderManager("sensor")
    house.put("door.code")
    house.put("weather.wind", b"calm")
    settle(house, sensor)
    assert sensor.here.keys() == {"weather.wind"} and not [*house.readers.findings()]


@pytest.mark.parametrize(
    "junk", [b"", b"\x01", b"\xc1", b"\x01" + bytes(32), b"\xc1\x95\x01\xa1a\xc4\x00\x80\xc4\x00", bytes(80)]
)
@pytest.mark.parametrize("key", [HERE, f"{HERE}{HERE}house", "cellar.water", f"{REMOVAL}cellar.water"])
def test_malformed_entries_are_ignored(nodes, key, junk):
    house, friend, sensor = nodes
    house.put("door.code")
    settle(*nodes)
    sensor.told[key] = junk
    house.see(announced_by(friend, sensor))
    assert house.here.keys() == {"door.code"} and SECRET not in house.told["door.code"]
    house.see({})
    assert not house.readers._others


def restarted(away, *others, rules=()):
    """The node leaves until the others have adopted its values, and returns empty."""
    for now in (0.0, 1.5, 2.5, 60.0):
        settle(*others, now=now)
    back = Manager(away.node, *rules)
    for now in (60.0, 120.0):
        settle(back, *others, now=now)
    return back


def test_rules_of_a_returned_node_govern_its_values_again(nodes):
    house, friend, sensor = nodes
    house.put("door.code")
    settle(*nodes)
    house = restarted(house, friend, sensor, rules=(SENSOR, OTHERS))
    assert house.has("door.code") and friend.has("door.code") and "door.code" not in sensor.here


def test_rules_of_the_adopter_end_when_the_publisher_returns(nodes):
    house, _, sensor = nodes
    shed = Manager("shed")
    shed.put("shed.light")
    settle(house, sensor, shed)
    restarted(shed, house, sensor)
    assert sensor.has("shed.light")


def test_restarted_node_gets_a_value_that_a_limited_node_had_adopted():
    rules = (RemoteRule(("garage",), ("publish:garage.>", "subscribe:*")), OTHERS)
    garage, house, shed = Manager("garage"), Manager("house", *rules), Manager("shed")
    shed.put("shed.light")
    settle(garage, house, shed)
    shed = restarted(shed, garage, house)
    assert restarted(house, garage, shed, rules=rules).has("shed.light")


def house_with_an_open_value():
    house, older = Manager("house", SENSOR, OTHERS), OlderManager("older")
    house.put("door.code")
    settle(house, older)
    assert SECRET in house.told["door.code"] and [*house.readers.findings()]
    return house, older


def test_value_is_sealed_as_soon_as_the_older_node_loses_its_right():
    house, _ = house_with_an_open_value()
    house.set_rules(RemoteRule(("sensor", "older")), OTHERS)
    assert SECRET not in house.told["door.code"]
    assert not [*house.readers.findings()]


def test_older_node_keeps_a_value_over_a_change_that_leaves_its_right():
    house, older = house_with_an_open_value()
    house.set_rules(RemoteRule(("guest",)), SENSOR, OTHERS)
    settle(house, older)
    assert older.has("door.code") and [*house.readers.findings()]


def test_finding_ends_when_every_node_may_read_the_open_value():
    house, _ = house_with_an_open_value()
    house.set_rules(RemoteRule(("sensor",), ("subscribe:door.>",)), OTHERS)
    assert not [*house.readers.findings()]


def test_older_node_that_returns_is_no_finding_if_no_value_is_left_open():
    house, older = house_with_an_open_value()
    house.see({})
    house.take(house.order.remove("door.code", 0.0, WALL))
    settle(house, older)
    assert not [*house.readers.findings()]


@pytest.mark.parametrize(("rules", "is_outdated"), [((SENSOR, OTHERS), True), ((), False)])
def test_older_node_makes_a_node_announce_its_values_again_only_if_reading_is_limited(rules, is_outdated):
    readers = Manager("house", *rules).readers
    readers.read({mesh_key("older", HERE): b""})
    assert readers.take_outdated() is is_outdated


def test_removal_is_announced_as_it_is(nodes):
    house, _, _ = nodes
    house.put("door.code")
    changes = house.order.remove("door.code", 0.0, WALL)
    house.take(changes)
    assert house.told[REMOVAL + "door.code"] == changes.node[REMOVAL + "door.code"]


def test_value_that_is_removed_just_after_its_key_has_come_is_not_read_again(nodes):
    house, friend, _ = nodes
    house.put("door.code")
    house.put("door.alarm")
    mesh = announced_by(house)
    key = mesh_key("house", f"{HERE}{HERE}friend")
    sealed_key = mesh.pop(key)
    friend.see(mesh)
    friend.readers.read({key: sealed_key, mesh_key("house", "door.code"): None})
    assert friend.readers.take_reread().keys() == {mesh_key("house", "door.alarm")}


def test_presence_of_a_node_is_never_taken_for_a_sealed_value():
    readers = Manager("house").readers
    presence = {mesh_key("friend", HERE): b"\xc1"}
    assert readers.read(presence) == (presence, [])
    assert readers.statistics() == {"retained_sealed": 0}
