"""When a member answers `local` reads, and which age it gives them."""

from majula.raft.freshness import Freshness


def test_empty_member_has_a_copy_when_it_reaches_the_first_commit_that_it_heard_of() -> None:
    freshness = Freshness(has_copy=False)
    freshness.committed(0, now=0.0)
    freshness.applied(0)
    freshness.committed(40, now=1.0)
    freshness.committed(50, now=2.0)
    freshness.applied(39)
    assert not freshness.has_copy
    freshness.applied(40)
    assert (freshness.has_copy, freshness.age_s(now=5.0)) == (True, 4.0)


def test_heartbeats_do_not_make_a_copy_younger_that_is_behind() -> None:
    freshness = Freshness(has_copy=True)
    freshness.committed(7, now=1.0)
    freshness.applied(7)
    freshness.committed(900, now=60.0)
    freshness.applied(8)
    assert freshness.age_s(now=61.0) == 60.0


def test_copy_gets_younger_with_each_commit_that_it_reaches() -> None:
    freshness = Freshness(has_copy=True)
    for index, now in ((7, 1.0), (9, 60.0)):
        freshness.committed(index, now)
        freshness.applied(index)
    assert freshness.age_s(now=61.0) == 1.0
