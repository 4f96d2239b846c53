"""Cron expressions as people type them, time zones, and summer time."""

from __future__ import annotations

import re
import subprocess
import sys
from contextlib import suppress
from datetime import UTC

import pytest
from hypothesis import given
from hypothesis import strategies as st

from majula.store.cron import Cron, find_zone
from tests.unit.store.rig import at


def times(cron, start, count):
    found = [at(start)]
    for _ in range(count):
        found.append(cron.next_after(found[-1]))
    return [cron.as_text(time) for time in found[1:]]


def test_fixed_time_that_summer_time_skips_is_due_once_after_the_gap():
    found = times(Cron("15,45 2 * * *", "Europe/Oslo"), "2027-03-28T00:00+01:00", 2)
    assert found == ["2027-03-28T03:00:00+02:00", "2027-03-29T02:15:00+02:00"]


def test_fixed_time_that_the_end_of_summer_time_repeats_is_due_once():
    cron = Cron("30 2 * * *", "Europe/Oslo")
    assert times(cron, "2027-10-31T00:00+02:00", 2) == ["2027-10-31T02:30:00+02:00", "2027-11-01T02:30:00+01:00"]
    assert times(cron, "2027-10-31T02:10+01:00", 1) == ["2027-11-01T02:30:00+01:00"]


@pytest.mark.parametrize(
    ("zone", "day"),
    [
        ("Europe/Oslo", "2027-03-27"),
        ("Europe/Oslo", "2027-10-30"),
        ("America/Santiago", "2027-04-03"),  # at midnight
        ("America/Santiago", "2027-09-04"),
        ("Australia/Lord_Howe", "2027-04-03"),  # by half an hour
        ("Australia/Lord_Howe", "2027-10-02"),
    ],
)
def test_steps_go_on_evenly_through_changes_of_summer_time(zone, day):
    found = times(Cron("*/15 * * * *", zone), f"{day}T00:00Z", 200)
    assert found[0][-6:] != found[-1][-6:]
    assert [at(text) - at(found[0]) for text in found] == list(range(0, 200 * 900, 900))


@pytest.mark.parametrize("zone", ["Pacific/Chatham", "Australia/Lord_Howe"])
@pytest.mark.parametrize("day", ["2027-04-03", "2027-09-25", "2027-10-02"])
@pytest.mark.parametrize(
    ("expression", "shown"),
    [("50 */3 * * *", "(0[0369]|1[258]|21):50"), ("*/20 1-3 * * *", "0[123]:[024]0"), ("*/20 2 * * *", "02:[024]0")],
)
def test_times_follow_clocks_that_change_within_an_hour(zone, day, expression, shown):
    cron = Cron(expression, zone)
    moments = range(at(f"{day}T06:00Z"), at(f"{day}T06:00Z") + 2 * 86_400, 300)
    expected = [time for time in moments if re.search(f"T{shown}", cron.as_text(time))]
    for time in moments[:288]:
        assert cron.next_after(time) == next(due for due in expected if due > time)


@pytest.mark.parametrize("expression", ["*/30 2 * * *", "0,30 */2 * * *"])
def test_step_in_either_field_is_due_in_both_passes_of_a_repeated_hour(expression):
    found = times(Cron(expression, "Europe/Oslo"), "2027-10-30T23:59Z", 4)
    assert [text[11:] for text in found] == ["02:00:00+02:00", "02:30:00+02:00", "02:00:00+01:00", "02:30:00+01:00"]


def test_time_that_summer_time_always_skips_never_comes():
    with pytest.raises(ValueError, match="never comes"):
        Cron("*/20 2 * 3 0L", "Europe/Oslo")


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("@daily", "0 0 * * *"),
        (" @Hourly ", "0 * * * *"),
        ("@weekly", "0 0 * * 0"),
        ("0 3 * * MON-FRI", "0 3 * * 1-5"),
        ("0 3 * jan mon", "0 3 * 1 1"),
        ("0 3 * * 7", "0 3 * * 0"),
        ("0 3 * * sat-sun", "0 3 * * 0,6"),
        ("0 3 * * SUN-SUN", "0 3 * * 0"),
        ("0 3 * * 0-SUN", "0 3 * * 0"),
        (" 00  03\t* * *\n", "0 3 * * *"),
        ("0 3 ? * MON", "0 3 * * 1"),
        ("0 3 5 * ?", "0 3 5 * *"),
        ("*/60 * * * *", "0 * * * *"),
    ],
)
def test_other_spellings_have_the_same_times(typed, meant):
    assert times(Cron(typed, "UTC"), "2027-01-01T00:00Z", 9) == times(Cron(meant, "UTC"), "2027-01-01T00:00Z", 9)


@pytest.mark.parametrize(
    ("expression", "first"),
    [("0 0 L * *", "01-31T00"), ("0 9 * * MON#1", "01-04T09"), ("0 9 13 * FRI", "01-08T09"), ("0 0 29 2 *", "02-29T00")],
)
def test_special_days_are_found(expression, first):
    assert times(Cron(expression, "UTC"), "2027-01-02T00:00Z", 1)[0][5:] == f"{first}:00:00Z"


@pytest.mark.parametrize(("typed", "meant"), [("utc", "UTC"), ("europe/oslo", "Europe/Oslo")])
def test_zones_have_any_case(typed, meant):
    assert times(Cron("@daily", typed), "2027-01-01T00:00Z", 1) == times(Cron("@daily", meant), "2027-01-01T00:00Z", 1)


@pytest.mark.parametrize(
    ("expression", "cause"),
    [
        ("0 3 * *", "five fields .* not 4"),
        ("0 0 3 * * ?", "not 6: leave out seconds"),
        ("0 0 3 * * ? 2027", "not 7: leave out seconds, years"),
        ("CRON_TZ=Europe/Oslo 0 3 * * *", "under 'timezone'"),
        ("@reboot", "one of @hourly"),
        ("@every 5m", "one of @hourly"),
        ("60 * * * *", "the minute is invalid: it takes 0 to 59"),
        ("0 22-2 * * *", "the hour is invalid: .* rising ranges"),
        ("0 0 * * monday", "the day of the week is invalid: .* SUN to SAT"),
        ("*/90 * * * *", "step of the minute is at most 60"),
        ("0 0 30 2 *", "never comes"),
        ("0 0 */20 * MON#2", "never comes"),
        ("1," * 200 + "1 * * * *", "at most 256 characters"),
    ],
)
def test_refusal_of_an_expression_names_the_cause(expression, cause):
    with pytest.raises(ValueError, match=cause):
        Cron(expression, "UTC")


@pytest.mark.parametrize("zone", ["Europe", "UTC+2", "/Europe/Oslo", "../zoneinfo/UTC", "zone.tab", "leapseconds", "Mars/Base"])
def test_names_that_are_no_zones_are_refused(zone):
    with pytest.raises(ValueError, match="expected a time zone"):
        Cron("@daily", zone)


@pytest.mark.parametrize("zone", ["UTC+2", "gmt -5", "+01:00"])
def test_offset_is_refused_with_the_advice_to_name_a_place(zone):
    with pytest.raises(ValueError, match=r"by the name of a place, .* its summer time"):
        Cron("@daily", zone)


def test_utc_needs_no_files_of_zones():
    assert find_zone("utc") is UTC


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("berlin", "Europe/Berlin"),
        ("New York", "America/New_York"),
        ("America/New York", "America/New_York"),
        ("Europe / Oslo", "Europe/Oslo"),
        ("US / Eastern", "US/Eastern"),
        ("America/La Rioja", "America/Argentina/La_Rioja"),
    ],
)
def test_zone_of_the_same_city_is_suggested(typed, meant):
    with pytest.raises(ValueError, match=f"did you mean '{meant}'"):
        Cron("@daily", typed)


@pytest.mark.parametrize("zone", ["Asia/Mumbai", "Europe/Olso", "Europe/Cordoba", "America/London", "Central", "North"])
def test_no_zone_is_suggested_for_a_name_that_only_looks_alike(zone):
    with pytest.raises(ValueError, match=r"an area and its largest city$"):
        Cron("@daily", zone)


@pytest.mark.parametrize("zone", ["CEST", "AEST", "ET", "ist", "PDT", "ACT", "MSK"])
def test_abbreviation_is_refused_with_the_advice_to_name_a_place(zone):
    with pytest.raises(ValueError, match=r"by the name of a place, .* an abbreviation may stand for several zones"):
        Cron("@daily", zone)


@given(st.integers(0, 4), st.lists(st.sampled_from([*"0135*/,-#LW?²", "31", "SUN", "FEB"]), min_size=1, max_size=6))
def test_any_field_is_valid_or_refused_with_a_reason(position, parts):
    fields = ["*"] * 5
    fields[position] = "".join(parts)
    with suppress(ValueError):
        Cron(" ".join(fields), "UTC")


def test_zones_come_from_tzdata_where_the_system_has_none():
    program = (
        "import zoneinfo; zoneinfo.reset_tzpath([]); from majula.store.cron import Cron;"
        "print(Cron('@daily', 'europe/oslo').as_text(1_800_000_000))"
    )
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "2027-01-15T09:00:00+01:00\n"
