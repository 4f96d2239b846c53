"""The schedules of a program beside those of a node, whose file the node's own editor changes."""

from __future__ import annotations

import json

import pytest

from majula.api.sdk.store_schedules import ScheduleChanges
from majula.config.changes.editing import edited
from majula.config.plain import given_values, without_secrets
from majula.errors import InvalidRequest

A = {"name": "a", "cron": "0 0 * * *", "topic": "t"}
B = {"name": "b", "cron": "0 3 * * MON", "timezone": "Europe/Oslo", "topic": "t", "payload": {"days": [1, 2], "all": True}}
PAYLOADS = [
    None,
    1,
    True,
    {},
    {"a": 1},
    {"a": 1, "b": 2},
    {"a": None},
    {"a": {"b": 1, "c": 2}},
    {"a": {"b": 1}},
    {"a": [{"b": None}]},
    [{"a": 1}],
    {"stores": {"oslo": {"kind": "outlet"}}},
]


def shown(entries):
    return without_secrets([{"timezone": "UTC", "payload": None, "shared": None} | entry for entry in entries])


def updated(present, given):
    text = f"stores:\n  - name: jobs\n    schedules: {json.dumps(present)}\n".encode()
    if change := ScheduleChanges(shown(present), given).change():
        text = edited(text, {"stores": {"jobs": {"schedules": change}}})
    return given_values(text)["stores"][0]["schedules"]


@pytest.mark.parametrize(
    "given",
    [
        [],
        [B],
        [B, A],
        [A | {"timezone": "utc", "payload": None, "shared": None, "cron": "@daily"}],
        [B | {"timezone": "europe/oslo", "cron": " 0  3 * * mon", "payload": {"all": True, "days": (1, 2)}}],
    ],
)
def test_order_spelling_and_further_schedules_of_the_node_are_no_difference(given):
    changes = ScheduleChanges(shown([A, B]), given)
    assert (changes.differences(), changes.change()) == ([], {})


@pytest.mark.parametrize("former", PAYLOADS)
def test_update_replaces_a_payload_by_any_other_and_keeps_further_schedules(former):
    for payload in PAYLOADS:
        given = [A | {"payload": payload}, A | {"name": "0", "payload": payload}]
        found = shown(updated([A | {"payload": former}, B], given))
        assert json.dumps(found, sort_keys=True) == json.dumps(shown([given[0], B, given[1]]), sort_keys=True)
        assert not ScheduleChanges(found, given).change()


def test_list_in_a_payload_differs_from_a_longer_one():
    present, given = ([A | {"payload": {"days": days}}] for days in ([1], [1, 2]))
    assert ScheduleChanges(shown(present), given).differences() == ["a (payload)"]


def test_schedule_that_the_node_lacks_is_a_difference():
    assert ScheduleChanges(shown([A]), [A, B]).differences() == ["b (missing)"]


def test_first_schedules_of_a_store_are_added():
    assert updated([], [A, B]) == [A, B]


def test_key_that_the_program_drops_returns_to_its_default():
    assert shown(updated([B], [A | {"name": "b"}])) == shown([A | {"name": "b"}])


@pytest.mark.parametrize("payload", [1, {"a": None}])
def test_shared_stays_unless_the_program_gives_it(payload):
    present = [A | {"shared": True}]
    assert ScheduleChanges(shown(present), [A]).differences() == []
    assert updated(present, [A | {"payload": payload}])[0]["shared"] is True
    assert updated(present, [A | {"payload": payload, "shared": False}])[0]["shared"] is False


def test_hidden_value_gives_no_warning_but_is_updated():
    present, given = ([A | {"payload": {"token": token}}] for token in ("old", "new"))
    assert ScheduleChanges(shown(present), given).differences() == []
    assert updated(present, given) == given


def test_two_schedules_with_one_name_are_refused():
    with pytest.raises(InvalidRequest, match="duplicate schedule 'a'"):
        ScheduleChanges(shown([A]), [A, A])
