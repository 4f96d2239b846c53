"""The pauses and trials of a provider that keeps failing."""

from majula.rpc.streaks import MAX_PAUSE_S, SHOWN_S, UNANSWERED_S, Streak


def streak_of(*callers, now=0.0):
    """A streak with one failure for each of these callers."""
    streak = Streak()
    for call, caller in enumerate(callers):
        streak.add_failure(call, "f", caller, "why", now, limit=3)
    return streak


def times_of_failing_trials(streak, times):
    """Offer a call at each of these times. Those that the provider gets fail at once."""
    trials = []
    for call, now in enumerate(times, 100):
        if not streak.passes_over("f", "a", now):
            streak.begin_call(call, "f", "a", now)
            streak.add_failure(call, "f", "a", "why", now, limit=3)
            trials.append(now)
    return trials


def test_provider_is_held_back_from_the_third_failure_on():
    assert not streak_of("a", "a").passes_over("f", "a", 0)
    assert streak_of("a", "a", "a").passes_over("f", "a", 0)


def test_failures_of_one_caller_hold_the_provider_back_only_from_that_caller():
    assert not streak_of(*"aaaaa").passes_over("f", "b", 0)


def test_failures_of_two_callers_hold_the_provider_back_from_all():
    assert streak_of(*"abb").passes_over("f", "c", 0)
    assert streak_of(*"aaaba").passes_over("f", "c", 0)


def test_pauses_double_up_to_their_limit():
    times = [tenth / 10 for tenth in range(400)]
    assert times_of_failing_trials(streak_of(*"aaa"), times) == [2, 6, 14, 26, 38]


def test_failures_of_calls_that_were_under_way_do_not_move_the_trial():
    streak = streak_of(*"aaa")
    for call in range(10, 50):
        streak.add_failure(call, "f", "a", "why", 1.5, limit=3)
    assert (streak.held_at, streak.passes_over("f", "a", 2)) == (0, False)


def test_one_in_nine_rare_calls_is_a_trial():
    minutes = [60 * minute for minute in range(1, 30)]
    assert times_of_failing_trials(streak_of(*"aaa"), minutes) == [60 * minute for minute in (1, 2, 11, 20, 29)]


def test_trial_that_hangs_keeps_other_calls_away_for_the_longest_pause():
    streak = streak_of(*"aaa")
    streak.begin_call(10, "f", "a", 2)
    assert streak.passes_over("f", "a", 2 + MAX_PAUSE_S - 0.1)
    assert not streak.passes_over("f", "a", 2 + MAX_PAUSE_S)


def test_pause_after_a_trial_begins_with_its_failure():
    streak = streak_of(*"aaa")
    streak.begin_call(10, "f", "a", 2)
    streak.add_failure(10, "f", "a", "why", 60, limit=3)
    assert (streak.passes_over("f", "a", 63.9), streak.passes_over("f", "a", 64)) == (True, False)


def test_calls_before_the_end_of_the_pause_and_those_of_other_callers_are_no_trials():
    streak = streak_of(*"aaa")
    streak.begin_call(10, "f", "a", 1)
    streak.begin_call(11, "f", "b", 2)
    streak.begin_call(12, "g", "a", 2)
    assert not streak.passes_over("f", "a", 2)


def test_undecided_trial_is_repeated_at_once_and_costs_nothing():
    streak = streak_of(*"aaa")
    for call in range(10, 20):
        assert not streak.passes_over("f", "a", 2)
        streak.begin_call(call, "f", "a", 2)
        streak.add_undecided(call, 2)
    assert not streak.is_confirmed


def test_trial_that_fails_or_finds_the_provider_full_confirms_the_streak():
    failing = streak_of(*"aaaa")
    full = streak_of(*"aaaa")
    for streak in (failing, full):
        streak.begin_call(10, "f", "a", 2)
        assert not streak.is_confirmed
    failing.add_failure(10, "f", "a", "why", 3, limit=3)
    full.add_undecided(10, 3, was_full=True)
    assert failing.is_confirmed and full.is_confirmed and full.was_passed_over(3)


def test_other_undecided_call_does_not_end_the_pause():
    streak = streak_of(*"aaa")
    streak.add_undecided(10, 1)
    assert streak.passes_over("f", "a", 1)


def test_cancel_counts_when_calls_have_had_no_answer_for_seconds():
    streak = Streak()
    assert not streak.note_cancel("f", began_at=10, now=11)
    assert not streak.note_cancel("f", began_at=12, now=10 + UNANSWERED_S - 0.1)
    assert streak.note_cancel("f", began_at=12, now=10 + UNANSWERED_S)
    streak.note_answer("f", 15)
    assert not streak.note_cancel("f", began_at=20, now=21)


def test_stream_ends_the_streak_if_no_failure_follows_its_first_batch():
    streak = streak_of(*"aaa")
    streak.add_first_batch("f", 5)
    streak.add_first_batch("f", 6)
    assert (streak.is_over(4.9 + MAX_PAUSE_S), streak.is_over(5 + MAX_PAUSE_S)) == (False, True)
    streak.add_failure(10, "f", "a", "why", 7, limit=3)
    streak.add_first_batch("g", 8)
    assert not streak.is_over(1_000)


def test_functions_share_a_streak_and_only_those_that_have_failed_are_held_back():
    streak = Streak()
    for call, function in enumerate("fgf"):
        streak.add_failure(call, function, "a", "why", 0, limit=3)
    assert [streak.passes_over(function, "a", 0) for function in "fgh"] == [True, True, False]


def test_streak_is_over_when_its_functions_are_withdrawn():
    streak = streak_of("a")
    streak.note_cancel("g", began_at=0, now=1)
    for offered, is_over in (("fg", False), ("g", False), ("", True)):
        streak.keep_only(set(offered))
        assert streak.is_over(1) == is_over
    assert streak.functions == set()


def test_cancel_of_an_old_call_does_not_count_if_the_provider_has_just_answered_another():
    streak = Streak()
    streak.note_answer("f", 9)
    assert not streak.note_cancel("f", began_at=0, now=10)


def test_answers_of_other_functions_do_not_hide_one_that_hangs_but_its_own_first_batch_does():
    streak = Streak()
    streak.note_cancel("f", began_at=0, now=1)
    streak.note_answer("g", 4)
    assert streak.note_cancel("f", began_at=4, now=5)
    streak.add_first_batch("f", 6)
    assert not streak.note_cancel("f", began_at=6, now=7)


def test_provider_counts_as_passed_over_for_a_while():
    streak = streak_of(*"aaa")
    assert not streak.was_passed_over(0)
    streak.passes_over("f", "a", 1)
    assert (streak.was_passed_over(SHOWN_S), streak.was_passed_over(1 + SHOWN_S)) == (True, False)
