"""The key `schedules` of a store: its problems, its payloads, and changes of it."""

from __future__ import annotations

import subprocess
import sys

import msgspec
import pytest

from majula.admin.backup.create import named_files
from majula.config import load_node_config
from majula.config.changes.compare import differences
from majula.config.changes.editing import edited
from majula.config.plain import given_values
from majula.errors import ConfigError
from majula.store import records
from majula.store.operations import NewMessage
from majula.store.schedules import DUE, PAYLOAD_BYTES, SCHEDULE
from majula.store.settings import Schedule, StoreSettings
from tests.unit.config.derived import store_roles

ENTRY = "{name: a, cron: '@daily', topic: t}"


def with_schedule(store="name: jobs", **keys):
    entry = {"name": "a", "cron": "'@daily'", "topic": "t"} | keys
    return f"stores:\n  - {store}\n    schedules:\n      -\n" + "".join(f"        {key}: {text}\n" for key, text in entry.items())


def test_schedules_reach_their_queue_and_not_its_dead_letters(tmp_path):
    found = store_roles(tmp_path, with_schedule())
    plain = {"name": "jobs", "schedules": [{"name": "a", "cron": "@daily", "topic": "t"}]}
    assert found["store:jobs"].store == msgspec.convert(plain, StoreSettings)
    assert found["store:jobs"].store.schedules == (Schedule(name="a", cron="@daily", timezone="UTC", topic="t", payload=None),)
    assert found["store:jobs-dead"].store.schedules == ()


@pytest.mark.parametrize(
    ("text", "payload"),
    [
        ("", None),
        ("null", None),
        ("''", ""),
        ("'7'", "7"),
        ("'2027-01-31'", "2027-01-31"),
        ("{a: [1, 2.5, null, {b: True}], 3: no, c: {}}", {"a": [1, 2.5, None, {"b": True}], "3": "no", "c": {}}),
    ],
)
def test_payload_is_any_value(tmp_path, text, payload):
    assert store_roles(tmp_path, with_schedule(payload=text))["store:jobs"].store.schedules[0].payload == payload


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (with_schedule("name: jobs\n    kind: log"), "only a queue has schedules"),
        (with_schedule("name: jobs\n    engine: nats"), "only a queue with engine: sqlite has schedules"),
        (with_schedule("name: jobs-dead"), "dead letters has no schedules"),
        (with_schedule(cron="0 0 30 2 *"), r":7:15: invalid cron expression '0 0 30 2 \*': this time never comes"),
        (with_schedule(cron="*/5 * * * *"), r"begins with \* or @ in quotes"),
        (with_schedule(cron="@daily"), r"begins with \* or @ in quotes"),
        (with_schedule(timezone="Oslo"), r"unknown time zone 'Oslo'.*did you mean 'Europe/Oslo'"),
        (with_schedule(timezone="Europe/Olso"), "unknown time zone 'Europe/Olso': expected a time zone such as"),
        (with_schedule(timezone="GMT+2"), "by the name of a place"),
        (with_schedule(shared="true"), "a shared schedule needs `forward` to JetStream"),
        (with_schedule("name: timer\n    forward: jobs", shared="true"), "a store of the mesh keeps the jobs of each node"),
        (with_schedule(name="a.b"), "name of a schedule has 1 to 64"),
        (with_schedule(topic="invoices.*"), "without blanks, wildcards"),
        (with_schedule(payload="{day: 2027-01-31}"), "'2027-01-31': put it in quotes"),
        (with_schedule(payload="x" * PAYLOAD_BYTES), "that of a schedule at most 2048"),
        (with_schedule(payload='{"\\ud800": 1}'), r":9:18: invalid payload: .*surrogates"),
        (with_schedule(payload="[{token: '***'}]"), "how `majula config show` hides"),
        (with_schedule(time_zone="UTC"), "did you mean 'timezone'"),
        ("stores: [{name: jobs, schedules: [{name: a, cron: '@daily'}]}]", "'topic' is missing"),
        (f"stores: [{{name: jobs, schedules: [{ENTRY}, {ENTRY}]}}]", "duplicate schedule 'a'"),
        (f"stores: [{{name: jobs, schedules: [{', '.join([ENTRY] * 51)}]}}]", "at most 50 schedules"),
    ],
)
def test_problem_of_a_schedule_names_its_cause(tmp_path, text, problem):
    with pytest.raises(ConfigError, match=problem):
        store_roles(tmp_path, text)


NATS = "nats: {servers: ['nats://127.0.0.1:4222'], site: shop}\n"
OUTBOX = "name: timer\n    local: true\n    forward: jobs"


@pytest.mark.parametrize(
    ("text", "step"),
    [
        (NATS + with_schedule(OUTBOX), "set 'shared: true'"),
        (NATS + with_schedule("name: timer\n    forward: jobs"), "set 'shared: true'"),
        (with_schedule(OUTBOX), "set 'shared: false' if that is meant"),
        (NATS + with_schedule(OUTBOX, shared="true"), None),
        (NATS + with_schedule(OUTBOX, shared="false"), None),
        (with_schedule(OUTBOX, shared="false"), None),
        (with_schedule(OUTBOX) + "  - {name: jobs, local: true}", None),
        (with_schedule("name: timer\n    forward: jobs"), None),
        (NATS + with_schedule(shared="false"), None),
        (NATS + with_schedule(), None),
    ],
)
def test_node_warns_only_where_its_replicas_would_multiply_a_job_unasked(tmp_path, text, step):
    path = tmp_path / "node.yaml"
    path.write_text(f"node_id: n1\n{text}\n")
    warnings = [line for line in load_node_config(path).warnings if "for the schedule 'a'" in line]
    assert [step in line for line in warnings] == ([True] if step else [])


def test_queue_that_forwards_gets_no_warning_without_an_undecided_schedule(tmp_path):
    path = tmp_path / "node.yaml"
    for stores in (f"stores:\n  - {OUTBOX}", with_schedule(OUTBOX, shared="true")):
        path.write_text(f"node_id: n1\n{NATS}{stores}\n")
        assert [line for line in load_node_config(path).warnings if "schedule" in line.removeprefix(str(path))] == []


def test_largest_job_of_a_schedule_fits_the_lowest_limit_of_messages():
    name, due = "n" * 64, "2027-01-31T03:00:00+01:00"
    message = NewMessage("t" * 256, "x" * PAYLOAD_BYTES, headers={SCHEDULE: name, DUE: due}, id=f"{name}@{due}")
    assert records.record_of(message, records.record_bytes("jobs", 1_024), "n" * 128).id == message.id


def test_new_store_leaves_the_text_of_schedules_as_it_is():
    text = """\
stores:
  - name: jobs
    schedules:
      - {name: a, cron: "*/5 * * * *", topic: t, payload: {day: '2027-01-31', rate: 1.50}}
      - name: b  # nightly
        cron: 0 3 * * *
        topic: t
"""
    assert edited(text.encode(), {"stores": {"other": {"name": "other", "kind": "queue"}}}).decode().startswith(text)


def test_edit_keeps_every_value_of_a_payload():
    payload = {"a": None, "1": [None, "2027-01-31", 1e20, {"true": "*"}], "2027-01-31": "two\nlines", "": []}
    schedules = [{"name": "a", "cron": "*/5 * * * *", "topic": "t", "payload": payload}]
    text = edited(b"stores:\n  - name: jobs\n", {"stores": {"jobs": {"schedules": schedules}}})
    text = edited(text, {"stores": {"other": {"name": "other", "kind": "queue", "schedules": schedules}}})
    assert [store["schedules"] for store in given_values(text)["stores"]] == [schedules, schedules]


def test_keys_of_a_payload_are_not_taken_for_those_of_the_configuration():
    old, new = (given_values(with_schedule(payload=f"{{rules: [{{name: [{n}]}}], out_file: x}}").encode()) for n in (1, 2))
    assert [one.path for one in differences(old, new)] == ["stores[0].schedules[0].payload"]
    assert list(named_files(new)) == []


def test_node_without_schedules_does_not_load_their_libraries(tmp_path):
    (tmp_path / "node.yaml").write_text("node_id: n1\nstores: [{name: jobs}]\n")
    program = (
        "import pathlib, sys, majula.actors.store.actor, majula.config;"
        "majula.config.load_node_config(pathlib.Path(sys.argv[1])); print({'cronsim', 'tzdata'} & set(sys.modules))"
    )
    assert subprocess.check_output([sys.executable, "-c", program, tmp_path / "node.yaml"], text=True) == "set()\n"
