"""Which names a store may have, and which delays it takes."""

from __future__ import annotations

import pytest

from majula.errors import InvalidRequest
from majula.store.operations import RetryRequest, name_problem
from majula.store.settings import StoreSettings


@pytest.mark.parametrize("name", ["a", "A_b-9", "n" * 59, "n" * 59 + "-dead"])
def test_name_is_valid_if_it_and_the_name_of_its_dead_letters_fit(name):
    assert name_problem(name) == ""


@pytest.mark.parametrize("name", ["", "a.b", "n" * 60])
def test_other_names_are_invalid(name):
    assert "1 to 59 characters" in name_problem(name)


@pytest.mark.parametrize(("given", "meant"), [("jobs", "jobs"), ("jobs-dead", "jobs"), ("-dead", "-dead")])
def test_retry_takes_the_name_of_a_store_or_of_its_dead_letters(given, meant):
    assert RetryRequest(given).name == meant


@pytest.mark.parametrize("max_age_s", [0, 61])
def test_queue_on_sqlite_takes_a_delay_that_ends_before_its_messages_expire(max_age_s):
    StoreSettings(name="jobs", max_age_s=max_age_s).check_delay(60)


@pytest.mark.parametrize(
    ("settings", "reason"),
    [({"engine": "nats"}, "has no delays"), ({"kind": "log"}, "keeps its order"), ({"max_age_s": 60}, "`max_age_s`")],
)
def test_any_other_delay_is_refused_with_the_reason(settings, reason):
    with pytest.raises(InvalidRequest, match=reason):
        StoreSettings(name="jobs", **settings).check_delay(60)
