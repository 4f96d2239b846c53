"""What a copy of a folder keeps, and what it leaves out."""

import contextlib
import errno
import os
import random
import stat
import subprocess
import venv

import pytest

from majula.errors import Conflict, ConnectionLost, DiskFull, InvalidRequest, MajulaError, PermissionDenied, ProtocolError
from majula.transfer import planning, writing
from majula.transfer.exclusions import Exclusions
from majula.transfer.folders import Tree, status_of
from majula.transfer.protocol import (
    BLOCK_BYTES,
    MAX_NAMED,
    VERSION,
    Change,
    Entries,
    Entry,
    Offer,
    Options,
    Progress,
    Unchanged,
)
from majula.transfer.settings import Share
from tests.unit.transfer.ends import FILM, MemoryPipe, at_block, errors_of, files_in, make, mode_of, picture

EXACT = Options(perms=True)


@pytest.fixture(autouse=True)
def usual_umask():
    former = os.umask(0o022)
    yield
    os.umask(former)


def test_empty_folders_links_and_times_arrive_and_a_second_copy_changes_nothing(ends):
    make(ends.source, "a/empty/", "a/b/file", "a/b/up>../empty", "a/dangling>nowhere", "a/loop>loop")
    first = ends.copy("a", "a")
    assert (first.folders, first.links, first.left_out) == (3, 3, 0)
    assert picture(ends.target / "a") == picture(ends.source / "a")
    assert ends.copy("a", "a", options=Options(dry_run=True)).changes == ()


@pytest.mark.parametrize(
    ("mode", "usual", "exact"), [(0o600, 0o600, 0o600), (0o666, 0o644, 0o666), (0o6777, 0o755, 0o777), (0o444, 0o444, 0o444)]
)
def test_new_file_gets_its_mode_under_the_umask_and_never_setuid(ends, mode, usual, exact):
    (ends.source / "film").chmod(mode)
    seen = set()
    ends.copy(on_received=lambda *_: seen.update(map(mode_of, ends.target.iterdir())))
    ends.copy("film", "exact", options=EXACT)
    assert (seen, mode_of(ends.target / "film"), mode_of(ends.target / "exact")) == ({0o600}, usual, exact)


@pytest.mark.parametrize(("mode", "copied"), [(0o700, 0o700), (0o2777, 0o755), (0o555, 0o555)])
def test_new_folder_gets_its_mode_under_the_umask_also_after_a_break(ends, mode, copied):
    ends.source.chmod(mode)
    ends.break_off("", "all")
    ends.copy("", "all", is_resumed=True)
    assert mode_of(ends.target / "all") == copied
    for folder in (ends.source, ends.target / "all"):
        folder.chmod(0o700)


def test_only_perms_makes_a_file_less_private_and_it_needs_no_content(ends):
    ends.copy("", "all")
    (ends.target / "all/film").chmod(0o600)
    ends.copy("film", "all/film", overwrite=True)
    assert mode_of(ends.target / "all/film") == 0o600
    assert ends.copy("", "all", options=EXACT).moved_bytes == 0
    assert mode_of(ends.target / "all/film") == 0o644


def test_mode_is_not_set_through_a_hard_link(ends):
    ends.copy("", "all")
    (ends.outside / "twin").hardlink_to(ends.target / "all/film")
    (ends.source / "film").chmod(0o666)
    ends.copy("", "all", options=EXACT)
    assert (mode_of(ends.outside / "twin"), mode_of(ends.target / "all/film")) == (0o644, 0o666)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root gives files away")
def test_replaced_file_keeps_its_owner(ends):
    make(ends.target, "film")
    os.chown(ends.target / "film", 1_234, 5_678)
    ends.copy(overwrite=True)
    assert (ends.target / "film").stat()[4:6] == (1_234, 5_678)


def test_git_repositories_and_a_virtual_environment_arrive_as_by_rsync(ends):
    def run(*command):
        return subprocess.run(command, cwd=ends.source, env={"PATH": os.defpath}, check=True, capture_output=True).stdout

    make(ends.source, "work/readme")
    run("git", "init", "work")
    run("git", "-C", "work", "add", ".")
    run("git", "-C", "work", "-c", "user.name=a", "-c", "user.email=a@example.org", "commit", "-m", "first")
    run("git", "clone", "--bare", "work", "bare.git")
    venv.create(ends.source / "venv", symlinks=True)
    ends.outward_links = ends.hard_links = True
    assert ends.copy("", "all", options=EXACT).left_out == 0
    assert run("rsync", "-rlptnci", "./", ends.target / "all") == b""
    for name in ("work", "bare.git"):
        run("git", "-C", ends.target / "all" / name, "fsck")


def test_holes_stay_holes(ends):
    with (ends.source / "film").open("wb") as file:
        file.seek(3 * BLOCK_BYTES + 9)
        file.write(b"data")
        file.truncate(9 * BLOCK_BYTES + 1)
    ends.copy()
    assert files_in(ends.target) == files_in(ends.source)
    assert (ends.target / "film").stat().st_blocks <= (ends.source / "film").stat().st_blocks + 16


@pytest.mark.parametrize("link", ["/etc", "../..", "../../a/b", "x/../y", ".//.././../x"])
def test_outward_link_needs_the_receivers_share_and_not_the_senders_flag(ends, link):
    make(ends.source, f"a/b/link>{link}", "a/b/inward>./../b")
    assert list(errors_of(ends.copy("a", "a", options=Options(outward_links=True)))) == ["a/b/link"]
    assert os.listdir(ends.target / "a/b") == ["inward"]
    ends.outward_links = True
    assert ends.copy("a", "a").errors == 0
    assert os.readlink(ends.target / "a/b/link") == link


@pytest.mark.parametrize("flag", [False, True])
@pytest.mark.parametrize("share", [False, True])
def test_download_into_a_share_makes_an_outward_link_only_if_flag_and_share_allow_it(ends, flag, share):
    make(ends.source, "a/link>../x")
    ends.outward_links = share
    received = ends.copy("a", "a", action="send", options=Options(outward_links=flag))
    assert (ends.target / "a/link").is_symlink() == (flag and share) == (not received.errors)


def test_file_that_is_swapped_for_one_from_outside_during_the_copy_gets_no_mode(ends):
    make(ends.source, "a/same")
    ends.copy("a", "a")
    (ends.source / "a/same").chmod(0o666)
    (ends.source / "film").rename(ends.source / "a/film")

    def swap():
        (ends.target / "a/same").unlink()
        (ends.target / "a/same").hardlink_to(ends.outside / "secret")

    before = picture(ends.outside)
    assert list(errors_of(ends.copy("a", "a", options=EXACT, on_received=at_block(1, swap)))) == ["a/same"]
    assert picture(ends.outside) == before


def test_replaced_file_whose_group_cannot_be_kept_gives_the_new_group_nothing(ends, monkeypatch):
    make(ends.target, "film")
    (ends.target / "film").chmod(0o660)
    monkeypatch.setattr(writing.PartialFile, "take_owner", lambda *_: False)
    ends.copy(overwrite=True)
    assert mode_of(ends.target / "film") == 0o600


def test_exact_mode_that_the_disk_does_not_keep_is_an_error(ends, monkeypatch):
    (ends.source / "film").chmod(0o640)
    monkeypatch.setattr(os, "fchmod", lambda *_: None)  # as on FAT with `quiet`
    assert list(errors_of(ends.copy(options=EXACT))) == ["film"]


def test_partial_file_of_an_older_node_becomes_private(ends):
    ends.break_off()
    (partial,) = ends.target.glob("*.majula-part")
    partial.chmod(0o644)
    ends.break_off(after_blocks=0)
    assert mode_of(partial) == 0o600


def test_dry_run_does_not_cut_the_partial_file_of_another_source(ends):
    ends.break_off()
    os.utime(ends.source / "film", (1, 1))
    before = picture(ends.target)
    ends.copy(owner="a.2", options=Options(dry_run=True))
    assert picture(ends.target) == before


@pytest.mark.slow
def test_no_list_of_a_sender_changes_anything_outside(ends):
    chance, before, accepted = random.Random(1), picture(ends.outside), 0
    names = [b"a", b"b"] * 6 + [b"secret", b"..", b".", b"", b"\0"]
    links = [bytes(ends.outside), bytes(ends.outside / "secret"), b"../../outside", b"a"]
    ends.outward_links = True
    for number in range(150):
        paths = [b"/".join(chance.choices(names, k=chance.randint(1, 3))) for _ in range(3)]
        file, folder = Entry(paths[0], 0, 1, False, 0o777), Entry(paths[1], 0, 1, False, 0o777, "folder")
        link = Entry(paths[2], 0, 1, False, 0o777, "link", chance.choice(links))
        said = Offer(b"a", b"", True, 1, 0, VERSION, 2), Entries([file]), Entries([link, folder]), Progress().report()
        with contextlib.suppress(MajulaError):  # several lists share a target, and so meet the links of those before
            accepted += ends.say(*said, Unchanged(), target=str(number // 10), overwrite=True, options=EXACT).links
    assert accepted and picture(ends.outside) == before


def test_link_at_the_target_is_not_followed_for_content_mode_or_time(ends):
    make(ends.source, "a/way/secret", "a/file", "a/good")
    (ends.source / "a/way").chmod(0o777)
    make(ends.target, f"a/way>{ends.outside}", f"a/file>{ends.outside}/secret")
    before = picture(ends.outside)
    assert list(errors_of(ends.copy("a", "a", overwrite=True, options=EXACT))) == ["a/way"]
    assert picture(ends.outside) == before
    assert ((ends.target / "a/file").read_text(), (ends.target / "a/good").exists()) == ("a/file", True)


def test_list_with_a_file_below_its_own_link_is_refused(ends):
    ends.outward_links = True
    link = Entry(b"way", 0, 0, False, kind="link", link=bytes(ends.outside))
    offer = Offer(b"a", b"", True, 1, 0, VERSION, 1)
    with pytest.raises(ProtocolError, match="below a link"):
        ends.say(offer, Entries([Entry(b"way/x", 0, 0, False)]), Entries([link]), Progress().report(), Unchanged())
    assert not list(ends.target.iterdir())


def test_way_to_the_nodes_own_files_gets_no_link_and_no_mode(ends):
    make(ends.source, "a/current>other", "a/v1/readme")
    (ends.source / "a/v1").chmod(0o777)
    make(ends.target, "a/current>v1", "a/v1/key")
    ends.own_paths = [str(ends.target / "a/current/key")]
    assert set(errors_of(ends.copy("a", "a", overwrite=True, options=EXACT))) == {"a/current", "a/v1"}
    assert (os.readlink(ends.target / "a/current"), mode_of(ends.target / "a/v1")) == ("v1", 0o755)


def test_link_within_a_link_to_the_nodes_own_files_is_not_replaced(ends):
    make(ends.target, "a/first/token", "a/data>first", "a/token>data/token")  # as Kubernetes mounts a secret
    ends.own_paths = [str(ends.target / "a/token")]
    make(ends.source, "a/second/token", "a/data>second")
    assert list(errors_of(ends.copy("a", "a", overwrite=True))) == ["a/data"]
    assert (ends.target / "a/token").read_text() == "a/first/token"


@pytest.mark.parametrize("share", ["a/current", "a/CURRENT", "a/current/public", "a/latest"])
@pytest.mark.parametrize("there", [(), ("a/first/public/", "a/current>first")])
def test_link_does_not_move_another_share(ends, share, there):
    make(ends.target, "a/latest>current", *there)
    ends.other_shares, ends.outward_links = [Share(str(ends.target / share))], True
    make(ends.source, f"a/current>{ends.outside}", "a/latest>current")
    assert list(errors_of(ends.copy("a", "a", overwrite=True))) == ["a/current"]
    assert (ends.target / share).resolve().is_relative_to(ends.target)


def test_hard_links_are_copied_where_the_share_allows_it(ends):
    (ends.source / "twin").hardlink_to(ends.source / "film")
    assert set(errors_of(ends.copy("", "all"))) == {"source/film", "source/twin"}
    ends.hard_links = True
    assert ends.copy("", "all").files == 2


@pytest.mark.parametrize("block", [0, 2])
@pytest.mark.parametrize("change", [lambda path: os.utime(path, (1, 1)), lambda path: os.truncate(path, 9)])
def test_file_that_changes_or_vanishes_is_named_at_both_ends_and_the_rest_arrives(ends, block, change):
    make(ends.source, "deep/gone", "deep/quiet")

    def disturb():
        change(ends.source / "film")
        (ends.source / "deep/gone").unlink()

    received = ends.copy("", "all", on_sent=at_block(block, disturb))
    assert errors_of(received) == errors_of(ends.sent)
    assert errors_of(received) == {
        "source/film": "it has changed during the copy",
        "source/deep/gone": "it was removed during the copy",
    }
    assert (list(files_in(ends.target)), ends.sent.files, ends.sent.errors) == (["all/deep/quiet"], 1, 2)


def test_unreadable_file_and_folder_are_named(ends, monkeypatch):
    make(ends.source, "a/shut/x", "a/b/shut", "a/b/open")
    real = os.open

    def refusing(path, *arguments, **options):
        if path == b"shut":
            raise PermissionError(errno.EACCES, "Permission denied")
        return real(path, *arguments, **options)

    monkeypatch.setattr(os, "open", refusing)
    assert errors_of(ends.copy("a", "a")) == dict.fromkeys(["a/shut", "a/b/shut"], "it cannot be read: Permission denied")
    assert list(files_in(ends.target)) == ["a/b/open"]
    with pytest.raises(PermissionDenied):  # a node of 0.1.0 would not show the omission
        ends.copy("a", "b", options=None)


def test_file_that_has_changed_since_it_arrived_does_not_stop_a_resumed_copy(ends):
    make(ends.source, "a/log", "a/link>log")
    ends.copy("a", "a")
    (ends.source / "a/log").write_text("longer now")
    (ends.source / "a/link").unlink()
    make(ends.source, "a/rest", "a/link>rest")
    with pytest.raises(Conflict):
        ends.copy("a", "a")
    assert sorted(errors_of(ends.copy("a", "a", is_resumed=True))) == ["a/link", "a/log"]
    assert files_in(ends.target / "a") == {"log": b"a/log", "link": b"a/log", "rest": b"a/rest"}


def test_time_that_the_list_cannot_carry_does_not_stop_the_folder(ends):
    make(ends.source, "a/far", "a/near")
    os.utime(ends.source / "a/far", ns=(0, 1 << 63))
    is_kept = (ends.source / "a/far").stat().st_mtime_ns == 1 << 63  # some file systems end in 2038
    assert list(errors_of(ends.copy("a", "a"))) == (["a/far"] if is_kept else [])
    assert (ends.target / "a/near").exists()


def test_folder_that_can_be_read_only_in_part_stays_private(ends, monkeypatch):
    make(ends.source, "a/private/key")
    (ends.source / "a/private").chmod(0o700)
    children = Tree.children

    def failing(tree, names):
        yield from children(tree, names)
        if names[-1] == b"private":
            raise OSError(errno.EIO, os.strerror(errno.EIO))

    monkeypatch.setattr(Tree, "children", failing)
    assert list(errors_of(ends.copy("a", "a"))) == ["a/private"]
    assert mode_of(ends.target / "a/private") == 0o700


def test_report_is_bounded_and_errors_go_first():
    progress = Progress()
    for number in range(2 * MAX_NAMED):
        progress.leave_out(str(number), "socket", is_error=False)
    progress.leave_out("log", "changed")
    assert (len(progress.omissions), progress.omissions[0].path, progress.left_out) == (MAX_NAMED, "log", 2 * MAX_NAMED + 1)


@pytest.mark.parametrize("tick", [100, 10**7, 10**9, 2 * 10**9])
def test_second_copy_to_a_coarser_clock_skips_equal_files_only(ends, tick):
    at = 1_700_000_001_123_456_789
    os.utime(ends.source / "film", ns=(at, at))
    ends.copy("", "all")
    os.utime(ends.target / "all/film", ns=(at, at - at % tick))
    assert ends.copy("", "all").skipped == 1
    os.utime(ends.source / "film", ns=(at, at + tick))
    with pytest.raises(Conflict):
        ends.copy("", "all")


@pytest.mark.parametrize("overwrite", [False, True])
def test_names_that_collide_where_case_is_ignored_are_named_each_time(ends, monkeypatch, overwrite):
    make(ends.source, "a/readme", "a/README", "a/lib/x", "a/LIB/y")
    assert ends.copy("a", "exact").files == 4

    def ignoring_case(folder, name):
        path = os.readlink(b"/proc/self/fd/%d" % folder)
        listed = os.listdir(path) if path.startswith(bytes(ends.target)) else []
        return status_of(folder, next((one for one in listed if one.lower() == name.lower()), name))

    monkeypatch.setattr(writing, "status_of", ignoring_case)
    monkeypatch.setattr("majula.transfer.folders.status_of", ignoring_case)
    for _ in range(2):
        errors = errors_of(ends.copy("a", "a", overwrite=overwrite))
        assert sorted(path.lower() for path, reason in errors.items() if "collides" in reason) == ["a/lib", "a/readme"]
        assert all(content == b"a/" + path.encode() for path, content in files_in(ends.target / "a").items())


def test_overwrite_needs_room_only_for_the_file_under_way(ends):
    for share, content in ((ends.target, b"o"), (ends.source, b"n")):
        (share / "a").mkdir()
        for number in range(10):
            (share / f"a/{number}").write_bytes(content * 100_000)
            os.utime(share / f"a/{number}", (0, content[0]))
    ends.limit_bytes = 1_100_000 + planning.LEAST_BYTES - 1
    with pytest.raises(DiskFull):
        ends.copy("a", "a", overwrite=True)
    ends.limit_bytes += 1
    assert ends.copy("a", "a", overwrite=True).moved_bytes == 1_000_000


def test_many_files_are_synced_before_their_names_and_their_folders_after(ends, monkeypatch):
    make(ends.source, *(f"a/{number}/file" for number in range(20)))
    named = []
    monkeypatch.setattr(writing.BulkSync, "sync", lambda *_: not named.append(len(list(ends.target.rglob("file")))))
    ends.copy("a", "a")
    assert named == [0, 20]


PATHS = ["x.log", "b/x.log", "b/c/x.log", "b/c/d/é.txt", "build/o", "b/build", "c/build/o", "b/[x]", "b/7", ".git/HEAD"]


PATTERNS = r"""*.log /x.log build build/ /build c/x.log b/*.log b/**.log **/x.log b/**/x.log b/c/*** b/* ?.log [a-c] [!b]x
[^b]uild [[:digit:]] \[x] .* é.* uild"""


@pytest.mark.slow
@pytest.mark.parametrize("pattern", PATTERNS.split())
def test_pattern_excludes_what_rsync_excludes(ends, pattern):
    make(ends.source / "a", *PATHS)
    subprocess.run(["rsync", "-r", f"--exclude={pattern}", f"{ends.source}/a/", ends.outside / "a"], check=True)
    (ends.source / "a").rename(ends.source / "source")
    ends.copy("source", "a", options=Options(exclude=(pattern,)))
    assert set(picture(ends.target / "a")) == set(picture(ends.outside / "a"))


@pytest.mark.parametrize(
    ("pattern", "paths", "copied"),
    [
        *((pattern, ("x/f", "b/x/f"), ["b/x/f"]) for pattern in ("a/x", "/a/x/", "./a/x", "a/x/*")),
        ("a/x", ("x", "a/x", "y"), ["y"]),
        ("/a/x", ("x", "a/x"), ["x"]),
    ],
)
def test_pattern_may_begin_with_the_name_of_the_source(ends, pattern, paths, copied):
    make(ends.source / "a", *paths)
    ends.copy("a", "a", options=Options(exclude=(pattern,)))
    assert list(files_in(ends.target / "a")) == copied


def test_pattern_that_matches_the_source_itself_is_named(ends):
    offer = Offer(b"a.log", b"", False, 1, 0, VERSION), Entries([Entry(b"", 0, 0, False)])
    assert ends.say(*offer, options=Options(exclude=("*.log",))).left_out == 1
    assert not list(ends.target.iterdir())


def test_excluded_folder_is_not_entered(ends):
    make(ends.source, "cache/")
    os.mkfifo(ends.source / "cache/fifo")
    assert ends.copy("", "all", options=Options(exclude=("cache",))).left_out == 0


def test_pattern_with_many_stars_ends():
    assert not Exclusions(["*a" * 100 + "*b"]).excludes((b"a" * 255,), is_folder=False)


def test_patterns_with_too_many_different_wildcards_are_refused():
    with pytest.raises(InvalidRequest, match="256 different wildcards"):
        Exclusions([f"*[{number}]" for number in range(256)])


def test_dry_run_names_the_changes_and_makes_none(ends):
    make(ends.source, "a/same", "a/mode", "a/old")
    ends.copy("a", "a")
    make(ends.source, "a/new/link>x")
    (ends.source / "a/old").write_text("longer now")
    (ends.source / "a/mode").chmod(0o600)
    os.utime(ends.source / "a", (1, 1))
    ends.break_off()
    before = picture(ends.target)
    ends.copy("a", "a", overwrite=True, owner="a.2", options=Options(perms=True, dry_run=True))
    assert set(ends.sent.changes) == {
        Change("a", "folder", "update"),
        Change("a/new", "folder", "create"),
        Change("a/new/link", "link", "create"),
        Change("a/old", "file", "replace", 10),
        Change("a/mode", "file", "update"),
    }
    ends.copy("film", "x/y/", owner="a.3", options=Options(dry_run=True))
    assert picture(ends.target) == before


def test_list_of_an_older_sender_is_filtered_here_and_exact_modes_are_an_error(ends):
    older = Offer(b"a", b"", True, 2, 0), Entries([Entry(path, 0, 0, False) for path in (b"cache/x", b"b/y")])
    assert ends.say(*older, options=Options(dry_run=True)).total_files == 2
    assert not list(ends.target.iterdir())
    received = ends.say(*older, Unchanged(), options=Options(exclude=("cache/",), perms=True))
    assert (list(files_in(ends.target)), list(errors_of(received))) == (["new/b/y"], ["a"])


def test_older_sender_that_has_asked_is_not_told_done_after_an_omission(ends):
    make(ends.target, "new/x/")
    with pytest.raises(Conflict, match="1 left out"):
        ends.say(Offer(b"a", b"", True, 1, 0), Entries([Entry(b"x", 0, 0, False)]))


def random_tree(chance, top, outside):
    folders = [top]
    top.mkdir(exist_ok=True)
    for number in range(chance.randrange(5, 40)):
        path = chance.choice(folders) / chance.choice(["a", "A", "é", "b c", f"n{number}", f"\udcff{number}"])
        if os.path.lexists(path):
            continue
        kind = chance.choice(["folder", "link", "file", "file"])
        if kind == "folder":
            path.mkdir()
            folders.append(path)
        elif kind == "link":
            path.symlink_to(chance.choice([outside, outside / "secret", "../../outside", "a", "a/../b"]))
        else:
            with path.open("wb") as file:
                file.seek(chance.choice([0] * 5 + [2 * BLOCK_BYTES]))
                file.write(FILM[number : number + chance.choice([0, 1, 5_000] * 3 + [2 * BLOCK_BYTES + 1])])
            path.chmod(chance.choice([0o400, 0o600, 0o666, 0o755]))
        os.utime(path, ns=(0, chance.randrange(1 << 60)), follow_symlinks=False)
    for folder in folders:
        folder.chmod(chance.choice([0o700, 0o755, 0o1777]))


@pytest.mark.slow
@pytest.mark.parametrize("seed", [*range(12), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(12, 300))])
def test_random_tree_with_random_interruptions_arrives_equal_and_nothing_outside_changes(ends, monkeypatch, seed):
    chance, reads_left, real = random.Random(seed), [0], MemoryPipe.read
    ends.outward_links = True

    def read(pipe, count):
        if pipe.is_receivers:
            reads_left[0] -= 1
        if pipe.is_receivers and reads_left[0] == 0:
            raise ConnectionLost("cut")
        return real(pipe, count)

    monkeypatch.setattr(MemoryPipe, "read", read)
    random_tree(chance, ends.source / "tree", ends.outside)
    for path in (ends.source / "tree").iterdir():  # links in the way, which lead out of the share
        if not stat.S_ISDIR(path.lstat().st_mode) and chance.random() < 0.5:
            make(ends.target, f"tree/{path.name}>{ends.outside}/secret")
    before = picture(ends.outside), picture(ends.source)
    for attempt in range(6):
        reads_left[0] = chance.randrange(1, 150) if attempt < 5 else 0
        try:
            assert ends.copy("tree", "tree", overwrite=True, is_resumed=attempt > 0, options=EXACT).left_out == 0
            break
        except ConnectionLost:
            continue
    assert picture(ends.target / "tree") == picture(ends.source / "tree")
    assert (picture(ends.outside), picture(ends.source)) == before
