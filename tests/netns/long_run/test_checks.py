"""Each check of the long run can fail."""

from __future__ import annotations

import os
import subprocess
import sys
from collections import Counter
from itertools import count

import pytest

from tests.named import REPOSITORY
from tests.netns.long_run import census, counts
from tests.netns.long_run.diagnosis import (
    ABSENT,
    NO_ANSWER,
    ROLE_TROUBLE,
    Cause,
    Diagnosis,
    Sign,
    signs_of_nodes,
    signs_of_status,
)
from tests.netns.long_run.faults import Faults
from tests.netns.long_run.ledger import Ledger
from tests.netns.long_run.memory import Memory
from tests.netns.long_run.outages import Outages
from tests.netns.long_run.plan import ENDING_NODES, KINDS, draw
from tests.netns.long_run.records import Attempt, Broken, Confirmed, Duty, Found
from tests.netns.long_run.run import is_crash


def gone(machine):
    return Sign(machine, "unreachable")


def cut(machine):
    return Cause(f"cut off {machine}", (machine,), ABSENT)


def long_cut_of_authority(machine):
    return Cause(f"cut off {machine}", (machine,), ABSENT, expires_certificates=True)


def kill(role, machine="home"):
    return Cause(f"kill {role}", (machine,), ROLE_TROUBLE, (role,))


def full_disk(machine):
    return Cause("fill the disk", (machine,), ("disk_full",))


def at_laptop(*signs):
    return Diagnosis("laptop", signs, voters=("vps", "home", "laptop"))


def test_each_fault_happens_also_without_time_and_a_seed_repeats_them():
    faults = list(draw(7, KINDS, iter([1.0])))
    assert sorted(fault.kind for fault in faults) == sorted(KINDS)
    assert faults == list(draw(7, KINDS, iter([1.0]))) != list(draw(8, KINDS, iter([1.0])))
    assert all(hasattr(Faults, kind) for kind in KINDS)


def test_no_node_is_ended_late_in_a_run():
    late = list(draw(7, KINDS, count(0.7, 0.01)))[len(KINDS) :]
    assert late and not {fault.kind for fault in late} & set(ENDING_NODES)


def test_restore_excuses_only_what_its_feature_confirmed_after_the_backup_and_before_itself():
    ledger = Ledger()
    for position in range(1, 6):
        ledger.add(Confirmed("raft", f"key{position}", position))
    ledger.add(Confirmed("store", "job", 3))
    ledger.add(Found("raft", "key1"))
    ledger.restored("raft", backup=2, restore=5)
    assert ledger.violations() == ["raft: 2 confirmed are lost: ['key2', 'key5']", "store: 1 confirmed are lost: ['job']"]


def test_what_a_program_saw_broken_is_a_violation():
    ledger = Ledger()
    ledger.add(Broken("tcp: a wrong byte"))
    assert ledger.violations() == ["tcp: a wrong byte"]


@pytest.mark.parametrize(("later", "violations"), [((3, 4), 0), ((1.5, 4), 1), ((0, 0.5), 1)])
def test_duties_must_follow_each_other_in_the_order_of_their_tokens(later, violations):
    ledger = Ledger()
    ledger.add(Duty("002", *later))
    ledger.add(Duty("001", 1, 2))
    assert len(ledger.violations()) == violations


@pytest.mark.parametrize(
    ("signs", "next_attempt", "violations"),
    [
        ((gone("home"),), (13, "timeout"), 0),
        ((), (13, "timeout"), 1),
        ((gone("vps"),), (13, "timeout"), 2),
        ((), (13, ""), 0),
        ((), (11, "timeout"), 0),
    ],
    ids=["named", "green", "another cause", "recovered meanwhile", "began before the answer"],
)
def test_failure_of_more_than_ten_seconds_needs_its_cause(signs, next_attempt, violations):
    outages = Outages()
    outages.causes.append(cut("home"))
    outages.attempted(Attempt("laptop", "calls", 0, "timeout"), 3)
    assert outages.due("laptop", 9) == outages.due("vps", 11) == []
    outages.diagnosed(outages.due("laptop", 11), at_laptop(*signs), 12)
    outages.attempted(Attempt("laptop", "calls", *next_attempt), 16)
    assert len(outages.violations) == violations


def test_cause_must_stay_named_while_the_feature_fails():
    outages = Outages()
    outages.causes.append(cut("home"))
    outages.attempted(Attempt("laptop", "calls", 0, "timeout"), 3)
    outages.diagnosed(outages.due("laptop", 11), at_laptop(gone("home")), 12)
    outages.diagnosed(outages.due("laptop", 70), at_laptop(), 71)
    outages.attempted(Attempt("laptop", "calls", 72, "timeout"), 75)
    assert outages.violations == []  # it may still recover
    outages.attempted(Attempt("laptop", "calls", 77, "timeout"), 80)
    assert len(outages.violations) == 1


def test_feature_has_five_seconds_to_recover_from_the_last_of_several_stalls():
    outages = Outages()
    outages.causes += [Cause("stall", ("vps",), ABSENT, stalls_until=end) for end in (5, 10)]
    outages.attempted(Attempt("laptop", "nats_topics", 0, "timeout"), 3)
    outages.diagnosed(outages.due("laptop", 11), at_laptop(), 12)
    outages.attempted(Attempt("laptop", "nats_topics", 12.1, "timeout"), 15.1)
    assert outages.violations == []
    outages.attempted(Attempt("laptop", "nats_topics", 15.1, "timeout"), 18.1)
    assert len(outages.violations) == 1


@pytest.mark.parametrize("feature", ["calls", "raft"])
def test_stall_excuses_no_feature_that_can_do_without_that_machine(feature):
    outages = Outages()
    outages.causes.append(Cause("stall", ("vps",), ABSENT, stalls_until=10))
    outages.attempted(Attempt("laptop", feature, 0, "timeout"), 3)
    outages.diagnosed(outages.due("laptop", 11), at_laptop(), 12)
    outages.attempted(Attempt("laptop", feature, 12.1, "timeout"), 15.1)
    assert len(outages.violations) == 1


@pytest.mark.parametrize("is_explained", [True, False])
def test_slow_answer_counts_for_an_outage_that_became_due_meanwhile_only_if_it_explains_it(is_explained):
    outages = Outages()
    outages.causes.append(Cause("freeze", ("laptop",), ("no_answer",)))
    outages.attempted(Attempt("laptop", "calls", 1, "timeout"), 4)
    signs = (Sign("laptop", "no_answer"),) if is_explained else ()
    outages.diagnosed(outages.due("laptop", 10.5), Diagnosis("laptop", signs, ()), 18.5)
    assert bool(outages.due("laptop", 19)) != is_explained


def test_outage_ends_when_its_program_pauses():
    outages = Outages()
    outages.attempted(Attempt("laptop", "calls", 0, "timeout"), 3)
    outages.paused("laptop", 4)
    assert outages.due("laptop", 60) == []


EXPIRED = Sign("laptop", "certificate_not_renewed", "identity")
DOWN = Sign("home", "role_down", "tunnel")
CASES = {
    "its far end is cut off": ("calls", [cut("home")], [gone("home")], True),
    "it is cut off itself": ("calls", [cut("laptop")], [gone("home")], True),
    "the relay is cut off, and so its far end": ("calls", [cut("vps")], [gone("vps"), gone("home")], True),
    "the relay is cut off, but its far end is reached": ("calls", [cut("vps")], [gone("vps")], False),
    "a machine is absent that it does not need": ("calls", [cut("laptop")], [gone("spare")], False),
    "no fault has hit the absent machine": ("calls", [cut("spare")], [gone("home")], False),
    "nothing was injected": ("calls", [], [gone("home")], False),
    "the fault cuts nobody off": ("tcp", [kill("tunnel")], [gone("home")], False),
    "its role is down": ("tcp", [kill("tunnel")], [DOWN], True),
    "a role is down that it does not need": ("calls", [kill("tunnel")], [DOWN], False),
    "another role was killed": ("tcp", [kill("router")], [DOWN], False),
    "the role was killed elsewhere": ("tcp", [kill("tunnel", "vps")], [DOWN], False),
    "the second of two faults": ("tcp", [cut("spare"), kill("tunnel")], [gone("spare"), DOWN], True),
    "telemetry is down": ("calls", [kill("telemetry")], [Sign("home", "role_down", "telemetry")], False),
    "the host of the stores is down": ("calls", [kill("host:stores")], [Sign("home", "role_down", "host:stores")], False),
    "a full disk, and a store": ("store", [full_disk("home")], [Sign("home", "disk_full", "runner")], True),
    "a full disk, and a call": ("calls", [full_disk("home")], [Sign("home", "disk_full", "runner")], False),
    "a full disk, and another code": ("store", [full_disk("home")], [Sign("home", "file_damaged", "runner")], False),
    "one voter of three is absent": ("raft", [cut("home")], [gone("home")], False),
    "one voter is absent after its own cut": ("raft", [cut("laptop")], [gone("home")], False),
    "the authority refuses an expired voter": ("raft", [long_cut_of_authority("laptop")], [gone("home")], True),
    "the authority refuses the expired spare": ("raft", [long_cut_of_authority("laptop")], [gone("spare")], False),
    "the authority is the one absent voter": ("raft", [long_cut_of_authority("vps")], [gone("vps")], False),
    "its certificate has expired without the authority": ("calls", [long_cut_of_authority("vps")], [EXPIRED], True),
    "a short cut lets no certificate expire": ("calls", [cut("vps")], [EXPIRED], False),
    "the authority needs nobody to renew": ("calls", [long_cut_of_authority("laptop")], [EXPIRED], False),
    "its own voter has no room": ("raft", [full_disk("laptop")], [Sign("laptop", "disk_full")], False),
    "two voters are hit": ("raft", [cut("home"), full_disk("laptop")], [gone("home"), Sign("laptop", "disk_full")], True),
    "a voter and the spare are absent": ("raft", [cut("laptop")], [gone("home"), gone("spare")], False),
    "its own node is down": ("raft", [Cause("kill", ("laptop",), (NO_ANSWER,))], [Sign("laptop", NO_ANSWER)], True),
}


@pytest.mark.parametrize(("feature", "causes", "signs", "is_explained"), CASES.values(), ids=CASES)
def test_sign_explains_only_if_a_fault_may_have_caused_it_and_the_feature_needs_its_part(feature, causes, signs, is_explained):
    assert bool(at_laptop(*signs).explanation(feature, causes)) == is_explained


@pytest.mark.parametrize(
    ("causes", "code", "is_false"),
    [
        ([cut("home")], "tunnel_failing", False),
        ([cut("home")], "disk_full", True),
        ([full_disk("vps")], "disk_full", False),
        ([full_disk("vps")], "unreachable", True),
        ([], "tunnel_failing", True),
    ],
)
def test_sign_that_no_fault_can_have_caused_is_a_violation(causes, code, is_false):
    outages = Outages()
    outages.causes += causes
    outages.diagnosed([], at_laptop(Sign("vps", code)), 0)
    assert bool(outages.violations) == is_false


@pytest.mark.parametrize(("causes", "violations"), [([], 1), ([cut("home")], 0)])
def test_short_failures_are_violations_while_nothing_is_injected(causes, violations):
    outages = Outages()
    outages.causes += causes
    for at in range(100):
        outages.attempted(Attempt("laptop", "calls", at, "" if at % 10 else "timeout"), at)
    assert len(outages.calm_violations()) == violations


@pytest.mark.parametrize(
    ("line", "crashed"),
    [
        ('{"event": "child.died", "reason": "killed by SIGKILL"}', False),
        ('{"event": "child.died", "reason": "killed by SIGSEGV"}', True),
        ('{"event": "child.died", "reason": "ended with status 1"}', True),
        ('{"event": "link.connection_failed", "traceback": "..."}', True),
        ("Traceback (most recent call last):", True),
    ],
)
def test_other_ends_than_by_sigkill_and_all_tracebacks_are_crashes(line, crashed):
    assert is_crash(line) == crashed


def test_answers_of_the_commands_are_read():
    status = {"findings": [{"code": code, "role": "nats", "text": "away"} for code in ("bridge_failing", "nginx_as_root")]}
    assert signs_of_status("vps", status) == [Sign("vps", "bridge_failing", "nats", "away")]
    assert signs_of_status("vps", None) == [Sign("vps", NO_ANSWER)]
    lines = [{"node": name, "health": "degraded", "is_self": name == "vps"} for name in ("vps", "laptop")]
    signs = signs_of_nodes({"nodes": lines, "absent": ["home"]})
    assert signs == [gone("home"), Sign("laptop", "degraded"), Sign("spare", "not listed")]


@pytest.mark.parametrize(
    ("name", "sizes", "is_leak", "is_decided"),
    [
        ("table", range(5), True, False),
        ("table", range(13), True, True),
        ("table", [1, 1, 2, 3, 4], True, False),
        ("log.ChangeLog._entries", range(5), True, False),
        (census.BLOCKS, range(0, 1_000, 210), True, False),
        ("table", [0, 900, 900, 900, 900], False, True),
        ("table", [0, 300, 600, 900, 1_200, 100], False, True),
        ("table", [7, 7, 7], False, False),
        (census.HEAP_BYTES, range(0, 13_000, 1_000), False, True),
        (census.HEAP_BYTES, range(0, 260_000, 20_000), True, True),
    ],
    ids=[
        "suspect",
        "one a round",
        "in most rounds",
        "not bounded",
        "blocks",
        "a step",
        "compacted",
        "too few rounds",
        "noise of bytes",
        "bytes",
    ],
)
def test_count_that_keeps_rising_is_a_leak(name, sizes, is_leak, is_decided):
    censuses = [{"gateway": Counter({name: size})} for size in sizes]
    assert (bool(counts.leaks(censuses)), counts.is_decided(censuses)) == (is_leak, is_decided)


COUNTED = """
import json, os, signal, time
from pathlib import Path
from tests.netns.long_run import census

census.install()
from majula.rpc.pending import PendingCalls

calls, answer = PendingCalls(), Path(os.environ[census.FOLDER_VARIABLE], str(os.getpid()))
for number in range(3):
    calls.take(calls.add("caller", number, "provider", 1.0).id)
    signal.raise_signal(census.SIGNAL)
    while not answer.exists():
        time.sleep(0.01)
    print(json.loads(answer.read_text()).get("majula.rpc.pending.planted"))
    answer.unlink()
"""


def test_census_counts_each_object_of_the_planted_leak(tmp_path):
    environment = os.environ | {census.FOLDER_VARIABLE: str(tmp_path), census.LEAK_VARIABLE: "yes"}
    said = subprocess.check_output([sys.executable, "-c", COUNTED], env=environment, cwd=REPOSITORY, text=True)
    assert said.split() == ["1", "2", "3"]


@pytest.mark.parametrize(
    ("kib", "descriptors", "leaks"),
    [
        (lambda at: 9_000 + 30 * at, lambda at: 20, ["KiB"]),
        (lambda at: 9_000, lambda at: 20 + at // 20, ["descriptors"]),
        (lambda at: 9_000 + (30_000 if at > 300 else 0), lambda at: 20 + (99 if at % 100 == 0 else 0), []),
    ],
    ids=["memory", "descriptors", "a step and peaks"],
)
def test_steady_growth_is_a_leak(kib, descriptors, leaks):
    memory = Memory()
    for at in range(0, 600, 5):
        memory.add(1, "router", at, kib(at), descriptors(at))
    (trend,) = memory.trends()
    assert [leak.split()[-1] for leak in trend.leaks()] == leaks
