"""When the name of a server counts as moved, and what the lookups cost. No address here is dialed or resolved."""

from itertools import cycle

import pytest

from majula import findings
from majula.link.name_watch import ANSWERS, CHANGING_ANSWERS, CONFIRM_S, NameWatch

OLD, NEW, THIRD = "198.51.100.2", "203.0.113.2", "192.0.2.2"
OLD_V6, NEW_V6 = "2001:db8::1", "2001:db8::2"
PUBLIC, PRIVATE = "192.0.0.9", "10.0.0.2"  # `ipaddress` counts the ranges for documentation as private
LOOKUP_BYTES = 350
DAY_S = 86_400


def watching(*dialed, is_metered=False):
    """The watch of a connection to the first of these addresses."""
    return NameWatch("vps.test", dialed[0], dialed, is_metered=is_metered)


def warns_after(watch, *answers):
    for found in answers:
        watch.answered(found)
    return bool(list(watch.findings()))


def lookups_within(seconds, watch, *answers):
    """An empty answer is a failure. The answers repeat."""
    lookups = 0
    for found in cycle(answers):
        seconds -= watch.pause_s
        if seconds < 0:
            break
        lookups += 1
        if found:
            watch.answered(found)
        else:
            watch.failed()
    return lookups


def test_move_soon_after_a_connection_is_reported_within_a_minute_with_both_addresses():
    watch = watching(OLD)
    assert lookups_within(60, watch, [NEW]) == ANSWERS
    (finding,) = watch.findings()
    assert (finding.code, finding.subject) == ("server_replaced", "vps.test")
    assert f"vps.test at {OLD}, but that name now leads to {NEW}." in finding.text
    assert "`majula down --disable` on the former machine" in finding.text


def test_warning_needs_several_answers_and_ends_when_the_name_returns():
    watch = watching(OLD)
    assert not warns_after(watch, *[[NEW]] * (ANSWERS - 1))
    assert warns_after(watch, [NEW])
    assert not warns_after(watch, [OLD])


@pytest.mark.parametrize(
    ("dialed", "found"),
    [
        ((OLD, OLD_V6), [NEW, OLD_V6]),  # the owner has forgotten the AAAA record
        ((OLD_V6, OLD), [NEW]),  # the new machine has no IPv6
        ((OLD, NEW), [NEW]),  # the name has had both machines for a while
        ((OLD_V6,), [NEW_V6]),
    ],
)
def test_name_that_has_other_addresses_in_place_of_the_used_one_has_moved(dialed, found):
    assert warns_after(watching(*dialed), *[found] * ANSWERS)


@pytest.mark.parametrize(
    ("dialed", "found"),
    [
        ((OLD,), [NEW, OLD]),
        ((OLD_V6, OLD), [OLD]),
        ((OLD, OLD_V6), [OLD_V6]),
        ((OLD, OLD_V6), [OLD, NEW_V6]),
        ((OLD,), [NEW_V6]),
        ((PUBLIC,), [PRIVATE]),
        ((PRIVATE,), [PUBLIC]),
    ],
)
def test_further_address_lost_family_and_split_dns_are_no_move(dialed, found):
    assert not warns_after(watching(*dialed), *[found] * 100)


@pytest.mark.parametrize("turns", [[[NEW], [OLD]], [[NEW], [THIRD]], [[NEW], [OLD], *[[NEW]] * (CHANGING_ANSWERS - 1), [OLD]]])
def test_round_robin_is_no_move(turns):
    watch = watching(OLD)
    assert not any(warns_after(watch, found) for found in turns * 20)


def test_move_is_reported_also_if_caches_disagree_at_first():
    assert warns_after(watching(OLD), [NEW], [OLD], *[[NEW]] * CHANGING_ANSWERS)


def test_failed_lookup_is_not_repeated_soon_and_neither_begins_nor_ends_a_warning():
    watch = watching(OLD)
    watch.answered([NEW])
    for _ in range(CHANGING_ANSWERS):
        watch.failed()
        assert watch.pause_s > CONFIRM_S
    assert not warns_after(watch)
    assert warns_after(watch, *[[NEW]] * ANSWERS)
    watch.failed()
    assert warns_after(watch)


def test_names_of_a_member_with_two_servers_cost_under_2500_bytes_in_its_first_300_s():
    assert 3 * LOOKUP_BYTES * lookups_within(300, watching(OLD), [OLD]) < 2_500


@pytest.mark.parametrize("answers", [[[OLD]], [[NEW]], [[NEW], [OLD]], [[]]])
def test_lookups_stay_cheap_whatever_dns_answers(answers):
    def bytes_in_300_s(watch):
        return LOOKUP_BYTES * lookups_within(30 * DAY_S, watch, *answers) * 300 / (30 * DAY_S)

    assert 4 * bytes_in_300_s(watching(OLD)) < 2_500
    assert 2 * bytes_in_300_s(watching(OLD, is_metered=True)) < 0.01 * 3_200


def test_roles_that_notice_the_same_move_report_one_finding():
    watch = watching(OLD)
    assert warns_after(watch, *[[NEW]] * ANSWERS)
    assert findings.of_role("link:public", watch.findings()) == findings.of_role("link:signaling", watch.findings())
