"""The journal of `benchmarks.routine` finds the harm that no program reports by itself."""

import pytest

from benchmarks.machine import describe
from benchmarks.routine.command import Outcome, RoutineRun, forbidden_errors, misses, not_resumed
from benchmarks.routine.features import MACHINES
from benchmarks.routine.journal import Figures, Journal, Told
from benchmarks.routine.routes import Rerouted
from tests.netns.long_run.records import Attempt, Broken, Confirmed, Duty, Found


def steady(feature: str, *, home_is_silent: tuple[float, float] = (0, 0)) -> Journal:
    """Two uses a second at each machine, for 20 s."""
    journal = Journal()
    for machine in MACHINES:
        for now in (step / 2 for step in range(40)):
            if machine != "home" or not home_is_silent[0] < now < home_is_silent[1]:
                journal.add(machine, Attempt(machine, feature, now), now)
                journal.add(machine, Confirmed(feature, f"{machine}/{now}"), now)
                journal.add("laptop", Found(feature, f"{machine}/{now}"), now)
    return journal


def figures(journal: Journal, feature: str) -> Figures:
    return journal.figures(feature, began_at=5, over_at=10, stopped_at=20)


def test_steady_work_has_no_error_and_is_not_late() -> None:
    assert figures(steady("jobs"), "jobs") == Figures(done=120, errors={}, examples={}, pause_s=0.5, late_s=None, resumed_s=0.5)


def test_machines_that_work_do_not_hide_the_pause_of_another() -> None:
    found = figures(steady("calls", home_is_silent=(6, 13)), "calls")
    assert (found.errors, found.pause_s, found.late_s) == ({}, 7, 3)


def test_one_job_that_others_overtake_is_a_pause() -> None:
    journal = steady("jobs")
    journal.add("vps", Confirmed("jobs", "slow"), 6)
    assert not journal.has_all_arrived()
    journal.add("laptop", Found("jobs", "slow"), 36)
    assert journal.has_all_arrived()
    assert figures(journal, "jobs").late_s == 26


@pytest.mark.parametrize(("silence", "code"), [((-1, 99), "no_work"), ((6, 99), "never_resumed")])
def test_no_event_excuses_a_feature_that_stands_still(silence: tuple[float, float], code: str) -> None:
    journal = steady("calls", home_is_silent=silence)
    journal.add("home", Attempt("home", "calls", 7, "no_provider: nobody offers it"), 7)
    outcome = Outcome(5, {"calls": figures(journal, "calls")})
    assert forbidden_errors("restart-home", outcome) == {("calls", code): 1}
    assert forbidden_errors("settings", outcome) == {("calls", code): 1, ("calls", "no_provider"): 1}


def test_lost_repeated_and_wrong_items_are_errors() -> None:
    journal = steady("jobs")
    journal.add("vps", Confirmed("jobs", "gone"), 6)
    journal.add("laptop", Found("jobs", "vps/1.0"), 7)
    journal.add("home", Broken("jobs: got 1 instead of 2"), 8)
    assert figures(journal, "jobs").errors == {"lost": 1, "repeated": 1, "wrong": 1}


def test_two_holders_of_the_lock_are_an_error() -> None:
    journal = steady("lock")
    journal.add("vps", Duty("1", 6, 8), 8)
    journal.add("home", Duty("2", 7, 9), 9)
    assert figures(journal, "lock").errors == {"wrong": 1}


def failing(**errors: int) -> Figures:
    return Figures(done=9, errors=errors, examples=dict.fromkeys(errors, ""), pause_s=5, late_s=None)


@pytest.mark.parametrize(("of_ssh", "forbidden"), [(1, {("tcp", "reset"): 2}), (2, {})])
def test_a_stall_may_cost_visitors_as_many_errors_as_through_ssh(of_ssh: int, forbidden: dict[tuple[str, str], int]) -> None:
    outcome = Outcome(5, {"tcp": failing(reset=2)}, ssh={"tcp": failing(closed=of_ssh), "proxy": failing(closed=9)})
    assert forbidden_errors("stall", outcome) == forbidden


def test_a_cut_may_cost_errors_but_no_login_and_no_confirmed_job() -> None:
    features = {"proxy": failing(timeout=3), "login": failing(closed=1), "jobs": failing(timeout=3, lost=1)}
    assert forbidden_errors("cut", Outcome(45, features)) == {("login", "closed"): 1, ("jobs", "lost"): 1}


def test_only_a_cut_may_repeat_a_job() -> None:
    outcome = Outcome(5, {"jobs": failing(repeated=1)})
    assert (forbidden_errors("cut", outcome), forbidden_errors("stall", outcome)) == ({}, {("jobs", "repeated"): 1})


@pytest.mark.parametrize("event", ["stall", "queue", "loss"])
def test_a_weak_line_excuses_a_deadline_but_no_lost_publication_or_provider(event: str) -> None:
    features = {"calls": failing(deadline_exceeded=3), "streams": failing(provider_lost=2), "publications": failing(lost=1)}
    outcome = Outcome(5, features, nats={"publications": failing(lost=9)})
    assert forbidden_errors(event, outcome) == {("streams", "provider_lost"): 2, ("publications", "lost"): 1}


@pytest.mark.parametrize(("feature", "code"), [("keys", "unavailable"), ("lock", "lock_lost")])
def test_a_weak_line_excuses_only_the_voter_that_it_cuts_off(feature: str, code: str) -> None:
    journal = steady(feature)
    for machine in ("home", "home", "laptop"):
        journal.add(machine, Attempt(machine, feature, 7, code), 8)
    outcome = Outcome(5, {feature: figures(journal, feature)})
    assert forbidden_errors("stall", outcome) == {(feature, code): 1}
    assert forbidden_errors("settings", outcome) == {(feature, code): 3}


def published(*arrivals: str) -> Journal:
    """`home` publishes `first` and `second` amid steady work. Only at `vps`, they arrive as given."""
    journal = Journal()
    for sender in MACHINES:
        for now in (step / 2 for step in range(40)):
            journal.add(sender, Attempt(sender, "publications", now), now)
            journal.add(sender, Confirmed("publications", f"{sender}/{now}"), now)
            for receiver in MACHINES:
                journal.add(receiver, Found("publications", f"{sender}/{now}"), now)
    for item in ("first", "second"):
        journal.add("home", Confirmed("publications", item), 20)
    for receiver in MACHINES:
        for item in arrivals if receiver == "vps" else ("first", "second"):
            journal.add(receiver, Found("publications", item), 20)
    return journal


def missed(event: str, journal: Journal) -> list[str]:
    outcome = Outcome(5, {"publications": figures(journal, "publications")})
    return misses(RoutineRun(machine=describe(), began="now", events={event: outcome}))


@pytest.mark.parametrize("event", ["reset", "cut"])
def test_a_notice_excuses_no_lost_publication_in_a_short_outage(event: str) -> None:
    assert missed(event, published("first", "second")) == []
    journal = published("second")
    journal.add("vps", Told(1), 20)
    assert missed(event, journal) == [f"{event}: errors that the event must not cause"]


@pytest.mark.parametrize(("arrivals", "code"), [("first second second", "repeated"), ("second first", "reordered")])
def test_no_event_excuses_a_repeated_or_reordered_publication(arrivals: str, code: str) -> None:
    outcome = Outcome(5, {"publications": figures(published(*arrivals.split()), "publications")})
    assert forbidden_errors("outage", outcome) == {("publications", code): 1}


def test_after_an_outage_the_subscriber_itself_must_be_told_of_each_loss() -> None:
    journal = published()
    journal.add("laptop", Told(2), 20)
    journal.add("vps", Told(1), 20)
    assert missed("outage", journal) == ["outage: lost publications that were not told"]
    journal.add("vps", Told(1), 20)
    assert missed("outage", journal) == []


def test_one_notice_does_not_cover_the_losses_of_two_senders() -> None:
    journal = published()
    journal.add("laptop", Confirmed("publications", "third"), 20)
    for receiver in MACHINES:
        journal.add(receiver, Told(9), 20)
    assert figures(journal, "publications").untold == 1


def test_the_journal_waits_for_the_last_publication_and_for_no_earlier_one() -> None:
    journal = Journal()
    for item in ("lost", "last"):
        journal.add("home", Confirmed("publications", item), 1)
    for machine in MACHINES:
        assert not journal.has_all_arrived()
        journal.add(machine, Found("publications", "last"), 2)
    assert journal.has_all_arrived()


@pytest.mark.parametrize(("silent_until", "late"), [(17, []), (18, ["calls"]), (99, ["calls"])])
def test_after_an_outage_a_feature_must_work_at_every_machine_within_15_s(silent_until: float, late: list[str]) -> None:
    journal = steady("calls", home_is_silent=(1, silent_until))
    calls = journal.figures("calls", began_at=1, over_at=2, stopped_at=20)
    assert not_resumed(Outcome(1, {"calls": calls})) == late


@pytest.mark.parametrize("relapse", [Attempt("vps", "jobs", 18, "no_provider"), Confirmed("jobs", "gone")])
def test_a_feature_works_again_only_after_its_last_failure(relapse: Attempt | Confirmed) -> None:
    journal = steady("jobs")
    journal.add("vps", relapse, 18)
    assert figures(journal, "jobs").resumed_s == 8


@pytest.mark.parametrize(
    ("feature", "code"), [("copies", "other_copy"), ("copies", "deadline_exceeded"), ("status", "held_back")]
)
@pytest.mark.parametrize(("failed_at", "is_missed"), [(39, False), (41, True)])
def test_a_copy_may_be_held_back_for_30_s_after_an_event(feature: str, code: str, failed_at: float, is_missed: bool) -> None:
    journal = steady(feature, home_is_silent=(6, 19))
    journal.add("vps", Attempt("vps", feature, failed_at, code), failed_at)
    outcome = Outcome(5, {feature: figures(journal, feature)})
    found = misses(RoutineRun(machine=describe(), began="now", events={"freeze": outcome}))
    assert found == (["freeze: both copies are in use, and none is reported"] if is_missed else [])


def test_a_deploy_may_not_lose_a_call_to_a_copy() -> None:
    outcome = Outcome(5, {"copies": failing(other_copy=2, provider_lost=1)})
    assert forbidden_errors("workers", outcome) == {("copies", "provider_lost"): 1}


def test_a_feature_that_works_briefly_after_an_event_and_then_stops_has_not_resumed() -> None:
    journal = steady("copies", home_is_silent=(11, 99))
    assert journal.figures("copies", began_at=5, over_at=10, stopped_at=20, after_s=2).errors == {"never_resumed": 1}


def test_route_changes_count_from_the_event_until_the_load_stops() -> None:
    journal = Journal()
    for now in (4, 6, 12, 21):
        journal.add("laptop", Rerouted("home"), now)
    assert journal.route_changes(5, 20) == {"vps to home": 0, "home to vps": 0, "home to laptop": 0, "laptop to home": 2}
