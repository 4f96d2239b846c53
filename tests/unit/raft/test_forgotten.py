"""What a member knows of the changes that it has dropped, when it has space for only a few keys."""

from random import Random

import pytest

from majula.raft import forgotten
from majula.raft.forgotten import ForgottenChanges


@pytest.fixture
def changed(monkeypatch):
    """Makes the memory of these keys, which have changed in this order. It merges them in pairs, and keeps the last pair."""

    def changed(keys, *, ranges):
        monkeypatch.setattr(forgotten, "BATCHES", 2)
        monkeypatch.setattr(forgotten, "BATCH_BYTES", 200)
        monkeypatch.setattr(forgotten, "RANGES", ranges)
        changes = ForgottenChanges(0)
        for revision, key in enumerate(keys, 1):
            changes.add(key, revision)
        return changes

    return changed


def suspects(changes, prefixes, after=0):
    return "".join(prefix for prefix in prefixes if changes.may_have_change(prefix, after))


def test_last_keys_are_known_exactly_and_older_ones_as_a_range(changed):
    changes = changed("bdfh", ranges=1)
    assert suspects(changes, "abcdefghi") == "bcdfh"
    assert suspects(changes, "abcdefghi", after=2) == "fh"


def test_key_that_changes_often_displaces_no_others(changed):
    assert suspects(changed("bd" + 50 * "f", ranges=1), "bcdef") == "bdf"


def test_ranges_end_between_the_least_similar_keys(changed):
    changes = changed(["job/1", "job/1/result", "user/1", "user/2", "y", "z"], ranges=2)
    assert (changes.may_have_change("job/1/a", 0), changes.may_have_change("lock/", 0)) == (True, False)


@pytest.mark.parametrize("ranges", [1, 2, 3, 5])
def test_merged_ranges_hide_no_change(changed, ranges):
    random = Random(ranges)
    for _ in range(40):
        keys = random.choices("abcdefghijklmnop", k=16)
        changes = changed(keys, ranges=ranges)
        assert all(changes.may_have_change(key, before) for before, key in enumerate(keys)), keys


def test_deleted_prefix_concerns_only_earlier_revisions_and_related_prefixes():
    changes = ForgottenChanges(0)
    changes.add_prefix("a/b", 5)
    assert [changes.may_have_change(prefix, 4) for prefix in ("a", "a/b/c", "a/c")] == [True, True, False]
    assert not changes.may_have_change("a/b", 5)
