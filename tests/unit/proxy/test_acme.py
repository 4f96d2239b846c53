"""When certificates are ordered."""

import msgspec
import pytest
from msgspec.structs import replace

from majula.proxy.acme import (
    OrderHistory,
    OrderResult,
    Unfinished,
    limits_of,
    order_timeout_s,
    read_retry_after,
    renewal_at,
    usual_spelling,
    why_unobtainable,
)
from majula.proxy.certificates import Certificate

HOUR, DAY, START = 3_600, 86_400, 1e9
FAILED, ISSUED = OrderResult(error="no"), OrderResult(pem="pem", life_s=90 * DAY)
LETS_ENCRYPT = "https://acme-v02.api.letsencrypt.org/directory"
PUBLIC, PRIVATE = limits_of(LETS_ENCRYPT), limits_of("https://ca.test/directory")
LIVES = [60, 300, HOUR, DAY, 6 * DAY, 90 * DAY]


def after(history, host, result, now, *, limits=PUBLIC, certificate=None):
    """The history after an order and a restart. result: None is a crash."""
    history = history.begun(host, limits, now)
    history = history.ended(host, result, certificate, now) if result else history
    return msgspec.json.decode(msgspec.json.encode(history), type=OrderHistory).not_after(now)


def orders(result, count, *, hosts=("a",), is_hurried=False, limits=PUBLIC, certificate=None):
    """The times of orders that are made as early as allowed."""
    history, now, times = OrderHistory(), START, []
    for number in range(count):
        host = hosts[number % len(hosts)]
        now = max(now, history.next_order(host, limits, certificate, is_hurried=is_hurried).at)
        history = after(history, host, result, now, limits=limits, certificate=certificate)
        times.append(now - START)
    return times


def lasting(life_s, now=START, backdated_s=0):
    return Certificate("", (), now + life_s, now - backdated_s, obtained_at=now)


def most_within(times, window):
    return max(sum(first <= at < first + window for at in times) for first in times)


@pytest.mark.parametrize("result", [FAILED, None])
def test_failures_and_crashes_back_off_up_to_a_day(result):
    times = orders(result, 40)
    assert (times[:4], most_within(times, HOUR), times[-1] - times[-2]) == ([0, 60, 360, 1_260], 4, DAY)


def test_user_who_asks_again_waits_only_for_the_limit():
    assert orders(FAILED, 6, is_hurried=True) == [0, 0, 0, 0, HOUR, HOUR]


@pytest.mark.parametrize("result", [ISSUED, OrderResult(pem="pem", error="the disk is full")])
def test_host_whose_certificates_get_lost_has_five_a_week(result):
    assert most_within(orders(result, 12, is_hurried=True), 7 * DAY) == 5


@pytest.mark.slow
def test_many_hosts_stay_below_the_limit_of_an_account():
    assert most_within(orders(ISSUED, 310, hosts=[str(number) for number in range(310)]), 3 * HOUR) == 290


def test_pause_that_the_authority_demands_cannot_be_hurried():
    assert orders(OrderResult(error="rateLimited", retry_after_s=2 * DAY), 2, is_hurried=True) == [0, 2 * DAY]


def test_success_ends_the_back_off_and_one_host_delays_no_other():
    history = after(OrderHistory(), "a", FAILED, START)
    assert history.next_order("b", PUBLIC, None).at <= START < history.next_order("a", PUBLIC, None).at
    history = after(history, "a", ISSUED, START + 60)
    assert (history.next_order("a", PUBLIC, None).at, history.of("a").error) == (START + 60, "")


def test_clock_that_was_years_ahead_stops_no_order():
    history = after(OrderHistory(), "a", replace(FAILED, is_for_all=True), START + 3_000 * DAY)
    assert history.not_after(START).next_order("a", PUBLIC, None).at == START + 60


@pytest.mark.parametrize(
    "directory",
    [
        "https://ACME-V02.api.LetsEncrypt.org/directory",
        "https://acme-v02.api.letsencrypt.org./directory",
        "https://acme-v02.api.letsencrypt.org.:443/directory/",
    ],
)
def test_lets_encrypt_is_known_in_any_spelling(directory):
    assert (limits_of(directory), usual_spelling(directory)) == (PUBLIC, LETS_ENCRYPT)
    assert why_unobtainable("nas.local", directory)


@pytest.mark.parametrize(
    "directory",
    [
        "https://acme-staging-v02.api.letsencrypt.org/directory",
        "https://acme-v02.api.letsencrypt.org.ca.test/directory",
        "https://notletsencrypt.org/directory",
        "https://[::1]:9000/acme.letsencrypt.org/directory",
    ],
)
def test_other_authorities_do_not_have_its_limits(directory):
    limits = limits_of(directory)
    assert orders(ISSUED, 8, limits=limits) == orders(FAILED, 8, limits=limits, is_hurried=True) == 8 * [0]
    assert (limits != PRIVATE) == ("staging" in directory)


@pytest.mark.parametrize("result", [ISSUED, FAILED])
def test_user_cannot_flood_an_authority_without_limits(result):
    assert most_within(orders(result, 40, limits=PRIVATE, is_hurried=True), 60) == 10


@pytest.mark.parametrize("backdated_s", [0, 60, HOUR, 365 * DAY])
@pytest.mark.parametrize("life_s", LIVES)
def test_certificate_of_any_life_is_renewed_in_time_although_orders_fail(life_s, backdated_s):
    failures = 1 if life_s == 60 else 5 if life_s == 300 else 9
    history, certificate = OrderHistory(), lasting(life_s, START, backdated_s)
    for _ in range(20):
        assert certificate.state(certificate.obtained_at + 0.8 * life_s) == "valid"
        for result in [*failures * [FAILED], replace(ISSUED, life_s=life_s)]:
            now = history.next_order("a", PRIVATE, certificate).at
            assert certificate.obtained_at + 0.66 * life_s < now < certificate.expires_at
            history = after(history, "a", result, now, limits=PRIVATE, certificate=certificate)
        certificate = lasting(life_s, now, backdated_s)


@pytest.mark.parametrize("result", [FAILED, None, OrderResult(pem="pem", error="it has expired")])
@pytest.mark.parametrize("life_s", LIVES)
def test_broken_authority_is_tried_until_the_last_seconds_and_then_ever_more_seldom(life_s, result):
    times = orders(result, 100, limits=PRIVATE, certificate=lasting(life_s))
    assert any(life_s - 10 <= at < life_s for at in times)
    assert most_within(times, 60) <= 6
    assert most_within(times, HOUR) <= 30
    assert times[-1] - times[-2] == pytest.approx(min(max(life_s, HOUR), DAY))


def test_limit_of_lets_encrypt_holds_also_near_the_expiry():
    assert most_within(orders(FAILED, 60, certificate=lasting(6 * DAY)), HOUR) == 4


def test_stuck_order_leaves_time_for_the_shortest_certificate():
    assert order_timeout_s([None, lasting(DAY), lasting(-5)], START) == 90
    assert order_timeout_s([lasting(DAY), lasting(120)], START) == 40


@pytest.mark.parametrize(("demanded_s", "obeyed_s"), [(6 * DAY, 6 * DAY), (365 * DAY, DAY)])
def test_demanded_pause_has_a_bound_and_may_concern_all_hosts(demanded_s, obeyed_s):
    history = after(OrderHistory(), "a", OrderResult(error="503", retry_after_s=demanded_s, is_for_all=True), START)
    assert history.next_order("b", PRIVATE, lasting(HOUR)) == (START + obeyed_s, "the authority demands a pause (Retry-After)")


def test_order_that_the_authority_works_on_is_no_failure_until_it_takes_too_long():
    result = OrderResult(retry_after_s=30, unfinished=Unfinished("url", START))
    history = after(after(OrderHistory(), "a", result, START), "b", ISSUED, START)
    assert history.next_order("a", PUBLIC, None) == (START + 30, "the authority is working on the order (Retry-After)")
    assert (history.of("a").error, history.of("a").unfinished) == ("", result.unfinished)
    slow = after(history, "a", result, START + HOUR).of("a")
    assert (slow.error, slow.unfinished) == ("the authority has not completed the order yet", result.unfinished)
    for now, certificate in ((START + 2 * DAY, None), (START + HOUR, lasting(2 * HOUR))):
        given_up = after(history, "a", result, now, certificate=certificate).of("a")
        assert (given_up.failures, given_up.unfinished, given_up.refused_until) == (1, None, now + 30)


@pytest.mark.parametrize(
    ("value", "date", "seconds"),
    [
        (" 120 ", "", 120),
        ("120, 120", "", 120),
        (5_000 * "9", "", START),
        ("Sun, 09 Sep 2001 01:48:40 GMT", "", 120),
        ("Sunday, 09-Sep-01 01:48:40 GMT", "", 120),
        ("Sun Sep  9 01:48:40 2001", "", 120),
        ("sun, 09 sep 2001 03:48:40 +0200", "nonsense", 120),
        ("Sun, 09 Sep 2001 00:02:00 GMT", "Sun, 09 Sep 2001 00:00:00 GMT", 120),
        *((value, "", 0) for value in ("", "-5", "nan", "soon", "Sat, 08 Sep 2001 00:00:00 GMT", "Sun, 99 Sep 2001 0:0:0 GMT")),
    ],
    ids=lambda one: str(one)[:32],
)
def test_retry_after_is_read_as_seconds_and_as_a_date(value, date, seconds):
    assert read_retry_after(value, date, START) == seconds


@pytest.mark.parametrize(("days", "renewed", "warned"), [(90, 60, 76), (6, 4, 5)])
def test_renewal_comes_before_the_warning(days, renewed, warned):
    one = Certificate("", (), expires_at=days * DAY, begins_at=0)
    assert renewal_at(one) == renewed * DAY
    assert [one.state(at) for at in (warned * DAY, warned * DAY + 1, days * DAY + 1)] == ["valid", "expiring", "expired"]


def test_nothing_is_ordered_that_cannot_be_issued():
    public, private = "https://acme-v02.api.letsencrypt.org/directory", "https://127.0.0.1/dir"
    assert all(why_unobtainable(host, private) for host in ("*.shop.test", "127.0.0.1"))
    for host in ("nas", "nas.local", "shop.localhost", "shop.test", "photos.example.org"):
        assert (bool(why_unobtainable(host, public)), why_unobtainable(host, private)) == (True, "")
    assert why_unobtainable("letsencrypt.org", public) == ""
