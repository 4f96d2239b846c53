"""Copies to a disk that refuses file times, and files dated after 2038 on a 32-bit system."""

import errno
import os
import stat

import pytest

from majula.errors import Conflict, PermissionDenied
from majula.transfer import attributes, folders, planning
from majula.transfer.operations import NO_TIMES
from majula.transfer.protocol import BLOCK_BYTES, Options
from majula.transfer.settings import Share
from tests.unit.transfer.ends import FILM, errors_of, files_in, make, mode_of, page, picture

set_times = os.utime
PAST_S, FAR_S = 10**9, 2**31 + 5
REFUSALS = [errno.EPERM, errno.EACCES, errno.ENOTSUP, errno.ENOSYS, errno.EINVAL]


def failing(number):
    def fail(*_, **__):
        raise OSError(number, os.strerror(number))

    return fail


@pytest.fixture
def photos(ends):
    """The folder `a` of the source, with times in the past."""
    make(ends.source, "a/one", "a/b/two", "a/b/link>two", "a/empty/")
    (ends.source / "a/film").write_bytes(FILM)
    (ends.source / "a/nothing").touch()
    with (ends.source / "a/sparse").open("wb") as sparse:
        sparse.truncate(2 * BLOCK_BYTES + 1)
    for path in ends.source.rglob("*"):
        set_times(path, (PAST_S, PAST_S), follow_symlinks=False)
    return ends.source / "a"


@pytest.fixture
def refused_times(monkeypatch):
    monkeypatch.setattr(os, "utime", failing(errno.EPERM))


@pytest.fixture
def small_time_t(monkeypatch):
    """As on a 32-bit Python: a time after 2038 can be neither set nor read."""
    status_at = folders.status_at

    def utime(path, *given, ns=None, **options):
        if ns and ns[1] >= 2**31 * 10**9:
            raise OverflowError("timestamp out of range for platform time_t")
        set_times(path, *given, **({"ns": ns} if ns else {}), **options)

    def status(folder, name):
        if name.startswith(b"unreadable"):
            failing(errno.EOVERFLOW)()
        return status_at(folder, name)

    monkeypatch.setattr(os, "utime", utime)
    monkeypatch.setattr(folders, "status_at", status)


def has_one_warning(progress):
    return [(one.reason.startswith(NO_TIMES), one.is_error) for one in progress.omissions] == [(True, False)]


@pytest.mark.parametrize("perms", [False, True])
@pytest.mark.parametrize("number", REFUSALS)
def test_folder_arrives_with_one_warning_and_a_second_copy_replaces_nothing(ends, photos, monkeypatch, number, perms):
    monkeypatch.setattr(os, "utime", failing(number))
    (photos / "b").chmod(0o750)
    ends.copy("a", "a", options=Options(perms=perms))
    assert files_in(ends.target / "a") == files_in(photos) and has_one_warning(ends.sent)
    assert os.readlink(ends.target / "a/b/link") == "two" and mode_of(ends.target / "a/b") == 0o750
    inode = (ends.target / "a/film").stat().st_ino
    ends.copy("a", "a", options=Options(perms=perms))
    assert (ends.sent.files, ends.sent.skipped) == (5, 5) and has_one_warning(ends.sent)
    assert (ends.target / "a/film").stat().st_ino == inode


def test_single_file_arrives_with_one_warning(ends, refused_times):
    assert has_one_warning(ends.copy()) and files_in(ends.target) == {"film": FILM}


def test_error_of_the_disk_is_no_refusal(ends, monkeypatch):
    monkeypatch.setattr(os, "utime", failing(errno.EROFS))
    with pytest.raises(PermissionDenied):
        ends.copy()


@pytest.mark.parametrize("number", REFUSALS)
def test_disk_that_refuses_modes_too_gives_no_further_warning(ends, photos, monkeypatch, number):
    (photos / "empty").chmod(0o555)
    for call in ("utime", "chmod", "fchmod", "fchown"):
        monkeypatch.setattr(os, call, failing(number))
    for overwrite in (False, False, True):
        assert has_one_warning(ends.copy("a", "a", overwrite=overwrite))
        assert files_in(ends.target / "a") == files_in(photos)


@pytest.mark.parametrize("name", ["one", "film", "sparse"])
def test_change_of_the_last_byte_is_named_and_arrives_with_overwrite(ends, photos, refused_times, name):
    ends.copy("a", "a")
    before = files_in(ends.target)
    with (photos / name).open("r+b") as file:
        file.seek(-1, os.SEEK_END)
        file.write(b"!")
    ((path, reason),) = errors_of(ends.copy("a", "a")).items()
    assert path == f"a/{name}" and "overwrite is not given" in reason and files_in(ends.target) == before
    assert not ends.copy("a", "a", overwrite=True).errors and files_in(ends.target / "a") == files_in(photos)


def test_bytes_where_the_source_has_a_hole_are_a_difference(ends, photos, refused_times):
    ends.copy("a", "a")
    with (ends.target / "a/sparse").open("r+b") as file:
        file.write(b"!")
    assert list(errors_of(ends.copy("a", "a"))) == ["a/sparse"]


def test_repeated_copy_to_an_ordinary_disk_sets_no_time(ends, photos, monkeypatch):
    ends.copy("a", "a")
    given = []
    monkeypatch.setattr(os, "utime", lambda *arguments, **_: given.append(arguments))
    assert (ends.copy("a", "a").skipped, given) == (5, [])


def test_refused_mode_of_a_folder_is_an_error_with_perms(ends, photos, monkeypatch):
    ends.copy("a", "a")
    (photos / "empty").chmod(0o500)
    for call in ("chmod", "fchmod"):
        monkeypatch.setattr(os, call, failing(errno.EPERM))
    assert list(errors_of(ends.copy("a", "a", options=Options(perms=True)))) == ["a/empty"]


def test_other_size_still_refuses_the_whole_copy(ends, photos, refused_times):
    ends.copy("a", "a")
    (photos / "one").write_text("longer now")
    with pytest.raises(Conflict):
        ends.copy("a", "a")


def test_change_within_the_tick_of_the_arrival_is_delivered(ends, photos, refused_times, monkeypatch):
    ends.copy("a", "a")
    (photos / "one").write_text("A/ONE")
    for file in (photos / "one", ends.target / "a/one"):
        set_times(file, (PAST_S + 1, PAST_S + 1))
    monkeypatch.setattr(planning, "may_be_time_of_arrival", lambda found: True)  # no call sets the time of the last change
    ends.copy("a", "a", overwrite=True)
    assert (ends.target / "a/one").read_text() == "A/ONE"


@pytest.mark.parametrize(
    ("modified_ns", "changed_ns", "is_doubted"), [(4e9, 4e9, True), (4e9, 9e9, False), (4e9 + 1, 4e9, False)]
)
def test_only_a_coarse_time_near_the_last_change_is_doubted(modified_ns, changed_ns, is_doubted):
    found = os.stat_result((stat.S_IFREG, *[0] * 9), {"st_mtime_ns": int(modified_ns), "st_ctime_ns": int(changed_ns)})
    assert attributes.may_be_time_of_arrival(found) == is_doubted


@pytest.mark.parametrize("path", ["a", "film"])
def test_resumed_transfer_recognises_what_it_has_brought(ends, photos, refused_times, path):
    ends.copy(path, path)
    resumed = ends.copy(path, path, is_resumed=True)
    assert not resumed.errors and resumed.skipped == resumed.total_files


def test_comparison_needs_no_room_and_sets_exact_modes(ends, photos, refused_times):
    ends.copy("a", "a")
    ends.limit_bytes = 1
    (photos / "one").chmod(0o600)
    assert not ends.copy("a", "a", options=Options(perms=True)).errors
    assert mode_of(ends.target / "a/one") == 0o600


def test_dry_run_finds_no_conflict(ends, photos, refused_times):
    ends.copy("a", "a")
    before = picture(ends.target)
    dry = ends.copy("a", "a", options=Options(dry_run=True))
    assert {change.action for change in dry.changes} == {"update"} and has_one_warning(dry) and picture(ends.target) == before


def test_hard_link_from_outside_the_share_is_not_compared(ends, refused_times):
    (ends.source / "a").mkdir()
    (ends.source / "a/guess").write_bytes(b"secret")
    set_times(ends.source / "a/guess", (PAST_S, PAST_S))
    (ends.target / "a").mkdir()
    os.link(ends.outside / "secret", ends.target / "a/guess")
    with pytest.raises(Conflict):
        ends.copy("a", "a")


def test_disk_that_silently_ignores_times_gives_no_false_conflict(ends, photos, monkeypatch):
    monkeypatch.setattr(os, "utime", lambda *_, **__: None)
    ends.copy("a", "a")
    assert ends.copy("a", "a").skipped == 5


def test_disk_that_keeps_times_refuses_a_touched_file_at_once_and_stays_as_it_was(ends, photos):
    ends.copy("a", "a")
    before = picture(ends.target)
    set_times(photos / "one", (1, 1))
    with pytest.raises(Conflict):
        ends.copy("a", "a")
    assert picture(ends.target) == before


def test_time_after_2038_costs_only_that_time(ends, photos, small_time_t):
    for path in ("one", "b", "b/link"):
        set_times(photos / path, (FAR_S, FAR_S), follow_symlinks=False)
    for _ in range(2):
        assert has_one_warning(ends.copy("a", "a")) and files_in(ends.target / "a") == files_in(photos)
    assert (ends.target / "a/film").stat().st_mtime == PAST_S


def test_source_whose_time_cannot_be_read_fails_alone(ends, photos, small_time_t):
    others = files_in(photos)
    make(ends.source, "a/unreadable", "a/b/unreadable/file", "a/unreadable.log")
    errors = errors_of(ends.copy("a", "a", options=Options(exclude=("*.log",))))
    assert set(errors) == {"a/unreadable", "a/b/unreadable"} and "2038" in errors["a/unreadable"]
    assert files_in(ends.target / "a") == others


def test_file_of_the_share_whose_time_cannot_be_read_stops_neither_copies_nor_listings(ends, small_time_t):
    make(ends.target, "unreadable")
    ends.limit_bytes = 1 << 30
    assert not ends.copy().left_out
    assert [(line.name, line.kind) for line in page([Share(str(ends.target))], ".").files] == [
        ("film", "file"),
        ("unreadable", "other"),
    ]
