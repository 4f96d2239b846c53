"""A provider that keeps failing or is silent gets only the calls that no sound provider takes, and is named."""

import itertools
from collections import Counter

import msgspec
import pytest

from majula.gateway.accounts import Identity
from majula.rpc.services import DESCRIPTION_BYTES
from majula.wire.calls import BUSY, STREAM
from majula.wire.headers import NOT_BEGUN, Fault, Register, Unregister
from tests.sizes import sizes_of
from tests.unit.gateway.mesh_world import total
from tests.unit.gateway.rpc.copies import BESIDE, FAR, NEAR, RAISED, Copy, Service, each_place, hangs, raises, refuses_with, works

OF_ONE = ", all of them from one caller"
RAISES = f"its calls fail with OSError{OF_ONE}"


# --- errors


@each_place
def test_copy_that_raises_gets_three_calls_and_then_only_trials(places):
    service = Service(raises, places)
    assert service.calls(15) == {"remote_error": 3, "ok": 12}
    assert service.calls(300) == {"remote_error": 4, "ok": 296}


@each_place
def test_no_call_reaches_two_handlers(places):
    service = Service(raises, places)
    service.calls(100, idempotent=True)
    assert len(service.sick.calls) + len(service.sound.calls) == 100


@each_place
@pytest.mark.parametrize("handler", [raises, hangs])
def test_copy_that_recovers_has_its_share_within_half_a_minute(places, handler):
    service = Service(handler, places)
    service.calls(600)
    service.sick.handler = works
    service.calls(280)
    assert service.calls_of_sick(20) >= 10
    assert (service.held_back(), service.findings()) == ({}, [])


@each_place
def test_success_between_failures_keeps_a_copy_in_use(places):
    answers = itertools.cycle([RAISED, RAISED, b"result"])
    service = Service(lambda call, arguments: next(answers), places)
    assert service.calls_of_sick(60) >= 30


@pytest.mark.parametrize("code", ["internal", "unavailable", "deadline_exceeded"])
def test_other_codes_of_a_failure_count_too(code):
    service = Service(refuses_with(code))
    assert service.calls(20) == {code: 3, "ok": 17}
    assert service.held_back() == {"sick": f"its calls fail with {code}{OF_ONE}"}


@pytest.mark.parametrize("code", ["invalid_request", "too_large", "overloaded", "out_of_stock"])
def test_refusals_do_not_count(code):
    service = Service(refuses_with(code))
    assert service.calls(30) == {code: 30}
    assert service.figures() == {"providers_held_back": 0}


def test_refusal_does_not_end_a_streak():
    answers = itertools.cycle([RAISED, Fault("invalid_request")])
    service = Service(lambda call, arguments: next(answers))
    assert service.calls_of_sick(15) == 5


def test_trial_that_is_refused_is_followed_by_another():
    service = Service(raises)
    service.calls(3)
    service.wait(2)
    service.sick.handler = refuses_with("invalid_request")
    assert service.calls_of_sick(5) == 5


def test_copy_is_held_back_only_for_the_function_that_fails():
    service = Service(lambda call, arguments: RAISED if call.function == "f" else b"result", (FAR, FAR))
    for copy in service.copies:
        copy.client.send(Register(0, "g"))
    service.calls(10)
    assert service.calls_of_sick(4, function="g") == 2
    assert service.calls_of_sick(4) == 0


@each_place
def test_copy_that_fails_in_many_functions_gets_no_more_trials_for_that(places):
    service = Service(raises, places)
    functions = [f"f{number}" for number in range(10)]
    for copy, function in itertools.product(service.copies, functions):
        copy.client.send(Register(0, function))
    failures = [service.calls_of_sick(1, function=function) for function in 50 * functions]
    assert sum(failures[50:]) <= 4


def test_success_of_another_function_does_not_clear_the_one_that_fails():
    service = Service(lambda call, arguments: RAISED if call.function == "f" else b"result")
    service.sick.client.send(Register(0, "g"))
    outcomes = [(service.call(), service.call(function="g")) for _ in range(10)]
    assert outcomes.count(("remote_error", "ok")) == 3


def test_call_visits_few_of_many_copies_that_all_fail():
    service = Service(raises, (FAR, FAR))
    service.sound.handler = raises
    service.copies += [Copy(service.mesh, f"p{number}", FAR, raises) for number in range(30)]
    visits = []
    for _ in range(300):
        before = total(service.mesh, "a", "calls_repeated_total")
        assert service.calls(1) == {"remote_error": 1}
        visits.append(total(service.mesh, "a", "calls_repeated_total") - before)
    assert max(visits) == 3
    assert sum(visits[-100:]) <= 33


def test_sound_copy_is_found_among_many_that_fail():
    service = Service(raises, (FAR, FAR))
    service.copies += [Copy(service.mesh, f"p{number}", FAR, raises) for number in range(8)]
    service.calls(300)
    assert service.calls(200)["ok"] >= 185


def test_each_of_many_copies_at_another_node_gets_its_trials():
    service = Service(raises, (FAR, FAR))
    others = [Copy(service.mesh, f"p{number}", FAR, raises) for number in range(8)]
    service.copies += others
    service.calls(100)
    for copy in others:
        copy.calls.clear()
    service.calls(150)
    assert all(copy.calls for copy in others)


def test_other_gateway_is_asked_once_a_second():
    service = Service(raises, (FAR, FAR))
    service.calls(10)
    before = total(service.mesh, "a", "calls_repeated_total")
    service.calls(50)
    assert 3 <= total(service.mesh, "a", "calls_repeated_total") - before <= 5


def test_functions_of_stores_are_not_judged():
    service = Service(raises, function="@store.jobs.append")
    assert service.calls(10) == {"remote_error": 10}


# --- when it gets calls all the same


@each_place
def test_lone_copy_gets_every_call_and_is_not_named(places):
    service = Service(raises, places)
    service.calls(150)
    service.sound.client.leave()
    assert service.calls(30) == {"remote_error": 30}
    assert (service.held_back(), service.findings()) == ({}, [])


def test_failures_of_a_lone_copy_begin_no_streak():
    service = Service(raises)
    service.sound.client.send(Unregister(0, "f"))
    service.calls(10)
    service.sound.client.send(Register(0, "f"))
    assert service.calls(5) == {"remote_error": 3, "ok": 2}


@each_place
def test_call_that_names_the_copy_reaches_it_and_its_success_clears_it(places):
    service = Service(raises, places)
    service.calls(10)
    service.sick.handler = works
    assert service.calls_of_sick(1, provider="sick") == 1
    assert service.sick.client.switch.calls.outliers.streaks == {}


@each_place
def test_failures_of_calls_that_name_the_copy_do_not_hold_it_back(places):
    service = Service(works, places)
    service.calls(10, b"bad", provider="sick")
    assert service.calls_of_sick(2) >= 1


def test_call_for_its_node_reaches_it():
    service = Service(raises)
    service.calls(10)
    assert service.calls_of_sick(3, node="a") == 3


@each_place
def test_if_all_copies_fail_each_call_still_reaches_one_and_none_is_named(places):
    service = Service(raises, places)
    service.sound.handler = raises
    assert service.calls(200) == {"remote_error": 200}
    assert (service.held_back(), service.findings(), service.figures()["providers_held_back"]) == ({}, [], 0)


def test_copies_that_all_fail_are_not_asked_again_by_each_call():
    service = Service(raises, (FAR, FAR))
    service.sound.handler = raises
    service.calls(50)
    assert total(service.mesh, "a", "calls_repeated_total") <= 10
    assert min(len(copy.calls) for copy in service.copies) >= 20


@each_place
def test_call_goes_to_it_if_the_sound_copy_refuses_but_waits_for_one_that_is_only_busy(places):
    service = Service(raises, places)
    service.calls(8)
    service.sound.handler = lambda call, arguments: Fault("overloaded", "", BUSY) if call.node else b"result"
    assert service.calls(3) == {"ok": 3}
    service.sound.handler = refuses_with("overloaded", NOT_BEGUN)
    assert service.calls(3) == {"remote_error": 3}


def test_call_goes_to_it_while_the_path_to_the_sound_copy_is_stalled():
    service = Service(raises)
    service.calls(5)
    service.mesh.connect("a", "b", is_stalled=True)
    assert service.calls_of_sick(3) == 3


def test_call_goes_to_a_sound_copy_behind_a_stalled_one():
    service = Service(raises, (NEAR, FAR))
    service.calls(5)
    service.mesh.connect("a", "b", is_stalled=True)
    service.copies.append(Copy(service.mesh, "third", BESIDE, works))
    assert service.calls(3) == {"ok": 3}


@each_place
def test_call_goes_to_it_if_the_sound_copy_has_no_reader(places):
    service = Service(raises, places)
    service.calls(8)
    service.sound.session.has_reader = False
    assert service.calls_of_sick(3) == 3


def test_call_goes_to_a_sound_copy_behind_one_without_a_reader():
    service = Service(raises, (NEAR, FAR))
    service.calls(5)
    Copy(service.mesh, "third", NEAR, works).session.has_reader = False
    assert service.calls(3) == {"ok": 3}


# --- too few sound copies


@each_place
def test_copy_that_is_back_soon_after_a_shared_outage_is_used_at_once(places):
    service = Service(raises, places)
    service.sound.handler = raises
    service.calls(160)
    service.sound.handler = works
    service.calls(5)
    service.sick.handler = works
    service.calls(10)
    assert service.sick.client.switch.calls.outliers.streaks == {}


@each_place
def test_copy_that_stays_sick_after_a_shared_outage_gets_ever_fewer_trials(places):
    service = Service(raises, places)
    service.sound.handler = raises
    service.calls(50)
    service.sound.handler = works
    service.call(provider="sound")
    service.wait(1)  # The caller's gateway forgets who has declined.
    assert service.calls_of_sick(240) <= 8 + 3  # the extra trials, and those of its streak
    assert service.calls_of_sick(240) == 2


def trials_beside_a_queue(service, seconds, *, growth=0):
    """Make ten calls a second, and count those of the sick copy. The sound one leaves `growth` of each ten unanswered."""
    before = len(service.sick.calls)
    for tenth in range(10 * seconds):
        service.sound.handler = hangs if tenth % 10 < growth else works
        service.start(timeout_ms=600_000)
        service.wait(0.1)
    return len(service.sick.calls) - before


@each_place
def test_growing_queue_at_the_sound_copy_brings_trials_forward(places):
    service = Service(raises, places)
    service.calls(150)
    assert trials_beside_a_queue(service, 2, growth=5) <= 3
    service.sick.handler = works
    assert trials_beside_a_queue(service, 2, growth=5) >= 5


@each_place
def test_busy_copy_that_keeps_up_causes_few_further_trials(places):
    service = Service(raises, places)
    service.calls(10)
    trials_beside_a_queue(service, 1, growth=10)
    assert trials_beside_a_queue(service, 24) <= 10
    assert trials_beside_a_queue(service, 24) <= 4


@each_place
def test_short_burst_costs_no_trial(places):
    service = Service(raises, places)
    service.calls(5)
    service.sound.handler = hangs
    for _ in range(50):
        service.start()
    assert len(service.sick.calls) == 3


def test_gateway_remembers_the_shortages_of_a_bounded_number_of_functions(monkeypatch):
    monkeypatch.setattr("majula.gateway.rpc.ranking._MAX_SHORTAGES", 4)
    service = Service(raises, (NEAR, NEAR), provider_failures=1)
    service.sound.handler = raises
    sizes = []
    for number in range(10):
        function = f"f{number:04}"
        for copy in service.copies:
            copy.client.send(Register(0, function))
        for _ in range(3):
            service.call(function=function)
        for copy in service.copies:
            copy.client.send(Unregister(0, function))
        if number in (5, 9):
            sizes.append(sizes_of(service.caller.switch)["ranking.Ranking._shortages"])
    assert sizes[0] == sizes[1] > 0


# --- a caller at fault


@each_place
def test_caller_with_bad_arguments_holds_no_copy_back_from_others(places):
    service = Service(works, places)
    other = service.mesh["a"].client("other")
    service.calls(50, b"bad")
    assert service.calls_of_sick(2, caller=other) >= 1


@each_place
def test_caller_with_bad_arguments_does_not_send_others_to_a_sick_copy(places):
    service = Service(raises, places)
    other = service.mesh["a"].client("other")
    outcomes = Counter()
    for _ in range(100):
        for _ in range(5):
            service.call(b"bad")
        outcomes += service.calls(1, caller=other)
    assert outcomes["remote_error"] <= 5


def test_plain_requests_of_one_address_count_as_one_caller():
    service = Service(works)

    def request(number, address):
        return service.mesh["a"].client(f"http-{number}", identity=Identity(address=address), is_claimed=False)

    for number in range(5):
        service.call(b"bad", caller=request(number, "127.0.0.2"))
    assert len(service.sick.calls) == 3
    assert service.calls_of_sick(1, caller=request(5, "127.0.0.3")) == 1


def test_plain_requests_of_another_node_count_as_one_caller():
    service = Service(works, (FAR, FAR))
    for number in range(10):
        service.call(b"bad", caller=service.mesh["a"].client(f"http-{number}", is_claimed=False))
    before = total(service.mesh, "a", "calls_repeated_total")
    assert service.calls(2) == {"ok": 2}
    assert total(service.mesh, "a", "calls_repeated_total") == before


def test_callers_of_the_same_name_at_two_nodes_are_two_callers():
    service = Service(works, (BESIDE, BESIDE))
    service.calls(10, b"bad")
    assert service.calls_of_sick(2, caller=service.mesh["b"].client("caller")) == 1
    assert total(service.mesh, "b", "calls_repeated_total") == 0


def test_burst_of_bad_calls_names_no_copy():
    service = Service(works)
    service.calls(3, b"bad")
    service.wait(15)
    assert (service.held_back(), service.findings()) == ({}, [])


# --- deadlines, cancels and silence


@each_place
def test_copy_whose_handlers_hang_gets_three_calls_and_then_only_trials(places):
    service = Service(hangs, places)
    assert service.calls(15, timeout_ms=500) == {"deadline_exceeded": 3, "ok": 12}
    assert service.calls(100, timeout_ms=500) == {"deadline_exceeded": 2, "ok": 98}
    assert service.held_back() == {"sick": f"its calls get no answer in time{OF_ONE}"}


@each_place
def test_cancels_count_once_the_copy_has_answered_nothing_for_seconds(places):
    service = Service(hangs, places)
    assert service.calls(20, cancel_after_s=1) == {"cancelled": 5, "ok": 15}


def test_early_cancels_of_a_copy_that_answers_do_not_count():
    answers = itertools.cycle([None, None, None, None, Fault("invalid_request")])
    service = Service(lambda call, arguments: next(answers))
    assert service.calls_of_sick(30, cancel_after_s=0.5) == 30
    assert service.sick.pings == 0


def test_trial_that_is_cancelled_early_is_followed_by_another():
    service = Service(raises)
    service.calls(3)
    service.wait(2)
    service.sick.handler = hangs
    assert service.calls_of_sick(3, cancel_after_s=0.1) == 3


@pytest.mark.parametrize(
    ("timeout_s", "cancel_after_s", "failures"), [(2, 1.7, 0), (2, 1.9, 1), (60, 58.5, 0), (60, 59.5, 1)], ids=str
)
def test_cancel_just_before_the_deadline_stands_for_it(timeout_s, cancel_after_s, failures):
    service = Service(hangs)
    service.call(provider="sick", timeout_ms=1_000 * timeout_s, cancel_after_s=cancel_after_s)
    assert service.figures().get("provider_failures_total|sick", 0) == failures


def test_caller_that_leaves_cancels_its_calls():
    service = Service(hangs)
    for number in range(3):
        caller = service.mesh["a"].client(f"curl-{number}")
        service.start(caller=caller)
        service.wait(4)
        caller.leave()
    assert service.calls(3) == {"ok": 3}


def test_loss_of_the_callers_gateway_is_no_failure_of_the_provider():
    service = Service(hangs, (BESIDE, FAR))
    service.start()
    service.wait(4)
    service.mesh["a"].kill(1)
    assert service.figures() == {"providers_held_back": 0}


@each_place
def test_frozen_copy_gets_pings_instead_of_trials_and_is_back_with_its_answer(places):
    service = Service(works, places)
    service.sick.is_frozen = True
    assert service.calls(400, timeout_ms=2_000)["deadline_exceeded"] == 2
    assert 8 <= service.sick.pings <= 10
    assert service.held_back() == {"sick": "it does not answer pings"}
    assert service.findings() == ["the provider 'sick' is held back for 'f', because it does not answer pings"]
    service.sick.is_frozen = False
    service.wait(7)
    assert (service.held_back(), service.findings()) == ({}, [])
    assert service.calls_of_sick(4) >= 2


@each_place
def test_copy_whose_handler_blocks_its_loop_is_not_cleared_each_time_it_wakes(places):
    service = Service(raises, places)
    service.sick.is_frozen = True
    for _ in range(12):
        for _ in range(50):
            service.start(timeout_ms=1_000)
            service.wait(0.1)
        service.sick.heard_at = service.sick.node.now
    assert len(service.sick.calls) <= 18
    assert service.findings()


@each_place
def test_lone_provider_that_has_frozen_gets_no_call_once_its_backup_is_there(places):
    service = Service(works, places)
    service.sound.client.send(Unregister(0, "f"))
    service.sick.is_frozen = True
    assert service.calls(3, timeout_ms=2_000) == {"deadline_exceeded": 3}
    assert (len(service.sick.calls), service.held_back()) == (3, {})
    service.sound.client.send(Register(0, "f"))
    assert service.calls(10) == {"ok": 10}


@each_place
def test_failing_copy_ranks_before_a_frozen_one(places):
    service = Service(works, places)
    service.sick.is_frozen = True
    service.sound.handler = raises
    service.calls(10, timeout_ms=2_000)
    assert service.calls(30, timeout_ms=2_000) == {"remote_error": 30}


def test_call_rather_waits_at_a_busy_copy_than_at_a_frozen_one():
    service = Service(works)
    service.sick.is_frozen = True
    service.call(timeout_ms=100)
    service.wait(2)
    service.sound.handler = lambda call, arguments: Fault("overloaded", "", BUSY) if call.node else b"result"
    assert service.calls(3) == {"ok": 3}


def test_result_between_two_cancels_keeps_them_from_counting():
    answers = itertools.cycle([None, b"result"])
    service = Service(lambda call, arguments: next(answers))
    service.calls(40, cancel_after_s=0.5)
    assert service.figures() == {"providers_held_back": 0}


def test_copy_is_silent_only_after_a_tick_has_passed_since_its_ping():
    service = Service(works)
    service.sick.is_frozen = True
    service.call(timeout_ms=500)
    service.wait(1)
    assert (service.sick.pings, service.sick.session.is_silent) == (1, False)
    service.wait(1)
    assert (service.sick.pings, service.sick.session.is_silent) == (1, True)
    assert service.findings() == []


@pytest.mark.parametrize(("name", "value"), [("surface", "seed"), ("askable", None), ("is_held", True)])
def test_copy_whose_answer_to_a_ping_need_not_come_gets_trials(name, value):
    service = Service(works)
    setattr(service.sick.session, name, value)
    service.sick.is_frozen = True
    service.calls(50, timeout_ms=500)
    service.sick.is_frozen = False
    service.calls(100)
    assert (service.calls_of_sick(3), service.sick.pings) == (3, 0)


# --- streams


def batch(call, *, more):
    return msgspec.msgpack.encode({"stream": call.headers[STREAM].split()[1], "items": [1], "more": more})


def streams(*, then):
    """A handler that gives a first batch. `then` handles the pulls."""

    def handle(call, arguments):
        verb = call.headers[STREAM].split()[0]
        if verb == "open":
            return batch(call, more=True)
        return b"\xc0" if verb == "hold" else then(call, arguments)

    return handle


def read_streams(service, count, *, pulls=1):
    """Read streams, ten a second, and return how many of them the sick copy had."""
    service.sound.handler = streams(then=lambda call, arguments: batch(call, more=False))
    of_sick = 0
    for _ in range(count):
        before = len(service.sick.calls)
        service.call(headers={STREAM: "open id 60000"})
        name = "sick" if len(service.sick.calls) > before else "sound"
        if name == "sick":
            of_sick += 1
        for verb in ["hold", *["pull"] * pulls]:
            service.call(provider=name, timeout_ms=500, headers={STREAM: f"{verb} id"})
        service.wait(0.1)
    return of_sick


@each_place
@pytest.mark.parametrize("handler", [raises, hangs])
def test_stream_that_fails_after_its_first_batch_is_a_failure(places, handler):
    service = Service(streams(then=handler), places)
    assert read_streams(service, 15) == 3
    assert read_streams(service, 100) <= 2


@pytest.mark.parametrize(("cancel_after_s", "streams_of_sick"), [(4, 3), (1, 5)], ids=["hangs", "closed early"])
def test_cancelled_pull_counts_if_it_has_waited_for_seconds(cancel_after_s, streams_of_sick):
    service = Service(streams(then=hangs))
    for _ in range(5):
        before = len(service.sick.calls)
        service.call(headers={STREAM: "open id 60000"})
        if len(service.sick.calls) > before:
            service.call(provider="sick", timeout_ms=60_000, headers={STREAM: "pull id"}, cancel_after_s=cancel_after_s)
    assert len(service.sick.calls) == 2 * streams_of_sick


def test_readers_that_close_flowing_streams_do_not_count():
    service = Service(hangs)
    for _ in range(10):
        service.call(provider="sick", timeout_ms=60_000, headers={STREAM: "pull id"}, cancel_after_s=1)
    assert "provider_failures_total|sick" not in service.figures()


def test_batches_in_the_middle_of_a_stream_are_no_success():
    turns = itertools.cycle([lambda call: batch(call, more=True), lambda call: RAISED])
    service = Service(streams(then=lambda call, arguments: next(turns)(call)))
    assert read_streams(service, 15, pulls=2) == 3


@each_place
@pytest.mark.parametrize(("more", "streams_until_back"), [(False, 30), (True, 160)], ids=["complete", "endless"])
def test_stream_that_does_not_fail_clears_the_copy(places, more, streams_until_back):
    service = Service(raises, places)
    service.calls(6)
    service.sick.handler = streams(then=lambda call, arguments: batch(call, more=more))
    assert read_streams(service, 10) == 0
    read_streams(service, streams_until_back)
    assert read_streams(service, 10) >= 5


def test_failing_streams_of_a_lone_provider_begin_no_streak():
    service = Service(streams(then=raises))
    service.sound.client.leave()
    read_streams(service, 5)
    assert service.sick.client.switch.calls.outliers.streaks == {}


# --- the key


@pytest.mark.parametrize("is_frozen", [False, True])
def test_key_turns_it_off(is_frozen):
    service = Service(raises, provider_failures=0)
    service.sick.is_frozen = is_frozen
    assert service.calls_of_sick(20, timeout_ms=500) == 20
    assert service.calls_of_sick(10, cancel_after_s=1) == 10
    assert (service.sick.pings, service.held_back()) == (0, {})


def test_key_sets_the_number_of_failures():
    assert Service(raises, provider_failures=7).calls_of_sick(15) == 7


@pytest.mark.parametrize("is_frozen", [False, True])
def test_turning_it_off_releases_the_copies(is_frozen):
    service = Service(raises)
    service.sick.is_frozen = is_frozen
    service.calls(30, timeout_ms=500)
    service.sick.client.switch.limits.provider_failures = 0
    service.wait(1)
    assert service.held_back() == {}
    assert service.calls_of_sick(3, timeout_ms=500) == 3


# --- naming


@each_place
def test_copy_is_listed_as_held_back_at_all_gateways_and_later_has_a_finding(places):
    service = Service(raises, places)
    service.calls(10)
    assert service.held_back() == {}
    service.calls(20)
    assert (service.held_back(), service.findings()) == ({"sick": RAISES}, [])
    service.calls(100)
    (finding,) = service.findings()
    assert finding.startswith(f"the provider 'sick' is held back for 'f', because {RAISES} ('caller'")
    assert service.figures() == {"providers_held_back": 1, "provider_failures_total|sick": len(service.sick.calls)}


def test_reason_says_nothing_of_callers_if_several_have_failed():
    service = Service(raises)
    service.call(caller=service.mesh["a"].client("other"))
    service.calls(130)
    assert service.findings() == ["the provider 'sick' is held back for 'f', because its calls fail with OSError"]


def test_copy_whose_threads_all_hang_has_a_finding():
    service = Service(hangs)
    service.calls(3, timeout_ms=500)
    service.sick.handler = refuses_with("overloaded", BUSY)
    assert service.calls(600) == {"ok": 600}
    assert len(service.findings()) == 1


def test_copy_that_has_had_no_trial_has_no_finding():
    service = Service(raises)
    service.calls(5)
    service.wait(15)
    assert (service.held_back(), service.findings()) == ({"sick": RAISES}, [])


def test_copy_is_not_named_long_after_the_last_call_but_stays_held_back():
    service = Service(raises)
    service.calls(150)
    service.wait(31)
    assert (service.held_back(), service.findings()) == ({}, [])
    assert service.calls_of_sick(5) == 1


def test_one_finding_names_all_functions_of_a_copy():
    service = Service(works)
    for copy, function in itertools.product(service.copies, "gh"):
        copy.client.send(Register(0, function))
    service.sick.client.send(Register(0, "lone"))
    service.sick.is_frozen = True
    service.call(function="lone", timeout_ms=100)
    service.wait(11)
    assert service.findings() == ["the provider 'sick' is held back for 'f' and 2 more, because it does not answer pings"]
    assert service.sick.client.switch.calls.services.get("lone", "sick").failing == ""


def test_table_does_not_change_while_the_reason_stays():
    service = Service(raises)
    service.calls(30)
    services = service.sound.client.switch.calls.services
    version = services.version
    service.calls(200)
    assert services.version == version


def test_function_whose_description_fills_its_entry_stays_listed():
    service = Service(raises)
    service.sick.client.send(Register(0, "f", note="n" * (DESCRIPTION_BYTES - 40)))
    service.calls(30)
    assert service.held_back() == {}
    assert len(service.sound.client.switch.calls.listing.list_services(function="f")) == 2


@pytest.mark.parametrize("is_frozen", [False, True])
def test_successor_with_the_same_id_begins_anew(is_frozen):
    service = Service(raises)
    service.sick.is_frozen = is_frozen
    service.calls(150, timeout_ms=500)
    service.sick.client.leave()
    service.sick = service.copies[0] = Copy(service.mesh, "sick", NEAR, works)
    assert (service.findings(), service.figures()) == ([], {"providers_held_back": 0})
    assert (service.calls_of_sick(20), service.held_back()) == (20, {})
    assert not any(sizes_of(service.sick.client.switch)[f"outliers.Outliers.{name}"] for name in ("streaks", "_silences"))


def test_metrics_have_the_twenty_providers_with_most_failures():
    service = Service(raises)
    for number in range(25):
        service.copies.append(Copy(service.mesh, f"p{number}", NEAR, raises))
        service.calls(1 + number // 5, provider=f"p{number}")
    series = {name.partition("|")[2] for name in service.figures() if "|" in name}
    assert series == {f"p{number}" for number in range(5, 25)}


def test_gateway_remembers_the_declined_calls_of_a_bounded_number_of_callers():
    service = Service(raises, (BESIDE, FAR))
    for number in range(1_100):
        service.call(caller=service.mesh["a"].client(f"c{number}"))
    assert len(service.sick.calls) == 3
    size = sizes_of(service.caller.switch)["ranking.Ranking.declined"]
    service.wait(1.1)
    service.call()
    assert size == 1_024 * sizes_of(service.caller.switch)["ranking.Ranking.declined"]
