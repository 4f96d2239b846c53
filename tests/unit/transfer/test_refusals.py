"""Bad paths, bad peers, and too little room. Every link leads to something that the test has made."""

import contextlib
import os
import stat
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from majula.errors import Conflict, ConnectionLost, DiskFull, InvalidRequest, LimitReached, NotFound, ProtocolError
from majula.transfer.folders import is_plain, shared_place
from majula.transfer.partial import hidden_names
from majula.transfer.protocol import BLOCK_BYTES, PIECE_BYTES, Block, Done, Entries, Entry, Offer, Progress, WrongDigest
from majula.transfer.settings import Place, Share
from majula.transfer.targets import Target
from tests.unit.transfer.ends import FILM, at_block, files_in, settings

UNTOUCHED = {"secret": b"secret"}
PART = hidden_names(b"film")[0].decode()


def folder_of(*paths, size=1):
    return Offer(b"folder", b"", True, len(paths), 0), Entries([Entry(path, size, 0, False) for path in paths])


def test_missing_source_is_not_found(ends):
    with pytest.raises(NotFound, match="no/film"):
        ends.copy("no/film")


@pytest.mark.parametrize(("options", "text"), [({}, "write: true"), ({"write": True, "nodes": ("c*",)}, "shares no folder")])
def test_share_is_written_only_if_it_allows_that_to_the_node(tmp_path, options, text):
    with pytest.raises(InvalidRequest, match=text):
        settings(Share(str(tmp_path), **options)).place("film", node="a", is_target=True)


def test_path_of_a_share_may_have_two_dots_and_links(ends):
    (ends.outside / "link").symlink_to(ends.target)
    place = settings(Share(f"{ends.source}/../outside/link")).place("film", node="a", is_target=False)
    assert shared_place(place, ends.source) == Place(str(ends.target), (b"film",))


@pytest.mark.parametrize("share", ["", "outside", "link"])
def test_share_that_contains_the_data_directory_is_refused(ends, tmp_path, share):
    (tmp_path / "link").symlink_to(tmp_path)
    with pytest.raises(InvalidRequest, match="data_dir"):
        shared_place(Place(str(tmp_path / share), ()), ends.outside)


@pytest.mark.parametrize(
    "path",
    [
        "../outside/secret",
        "a/../../outside/x",
        "{}/outside/secret",
        "{}/target2/x",
        "~/x",
        "a\0b",
        "C:\\x",
        "x" * 256,
        "x/" * 65,
        PART,
    ],
)
def test_a43_path_that_is_malformed_or_outside_the_share_is_refused(ends, tmp_path, path):
    for side in ("source", "target"):
        with pytest.raises(InvalidRequest):
            ends.copy(**{side: path.format(tmp_path)}, overwrite=True)
    assert (files_in(ends.target), files_in(ends.outside)) == ({}, UNTOUCHED)


@pytest.mark.parametrize("path", ["../outside/x", "{}/outside/x", "..", ".", "a//b", "a\0", PART])
def test_a43_names_from_the_sender_are_checked_too(ends, tmp_path, path):
    name = path.format(tmp_path).encode()
    for messages in (folder_of(name), (Offer(name, b"", False, 1, 0), folder_of(b"")[1])):
        with pytest.raises(InvalidRequest):
            ends.say(*messages, target="")
    assert not list(ends.target.iterdir())


@pytest.mark.parametrize("name", ["été", "映画", "فيلم", "a b\n", "-rf", "..a", "~a", "x" * 255, "\udcff"], ids=ascii)
def test_a43_ordinary_names_in_any_script_are_copied(ends, name):
    (ends.source / "film").rename(ends.source / name)
    ends.copy(name, "")
    assert files_in(ends.target) == {name: FILM}


@pytest.mark.parametrize("side", ["source", "target"])
@pytest.mark.parametrize("path", ["link", "way/secret", "way/new/", "fifo"])
def test_a44_links_and_pipes_are_neither_read_nor_written(ends, side, path):
    share = getattr(ends, side)
    (share / "link").symlink_to(ends.outside / "secret")
    (share / "way").symlink_to(ends.outside)
    os.mkfifo(share / "fifo")
    with pytest.raises(InvalidRequest):
        ends.copy(**{side: path}, overwrite=True)
    assert files_in(ends.outside) == UNTOUCHED


@pytest.mark.parametrize("kind", [stat.S_IFCHR, stat.S_IFBLK, stat.S_IFSOCK])
def test_a44_device_is_no_file_to_copy(kind):
    assert not is_plain(os.stat_result((kind | 0o666, 1, 1, 1, 0, 0, 0, 0, 0, 0)), may_be_linked=True)


def test_a44_hard_link_is_not_read_and_not_written_through(ends):
    for share in (ends.source, ends.target):
        (share / "hard").hardlink_to(ends.outside / "secret")
    with pytest.raises(InvalidRequest):
        ends.copy("hard")
    ends.copy("film", "hard", overwrite=True)
    assert files_in(ends.outside) == UNTOUCHED


def test_a44_links_and_pipes_in_a_folder_are_left_out_and_counted(ends):
    (ends.source / "way").symlink_to(ends.outside)
    (ends.source / "hard").hardlink_to(ends.outside / "secret")
    os.mkfifo(ends.source / "fifo")
    assert ends.copy("", "all").left_out == 3
    assert os.listdir(ends.target / "all") == ["film"]


@pytest.mark.parametrize("link", [os.symlink, os.link])
def test_a44_link_in_place_of_the_partial_file_is_neither_renamed_nor_resumed(ends, link):
    def swap():
        (ends.target / PART).unlink()
        link(ends.outside / "secret", ends.target / PART)

    with pytest.raises(Conflict, match="partial file"):
        ends.copy(on_received=at_block(1, swap))
    with pytest.raises(InvalidRequest):
        ends.copy()
    assert not (ends.target / "film").exists()
    assert files_in(ends.outside) == UNTOUCHED


@pytest.mark.parametrize("seconds", [0.5, pytest.param(60, marks=pytest.mark.long)])
def test_a44_folder_that_is_swapped_with_a_link_all_the_time_lets_no_byte_in_or_out(ends, seconds):
    share = ends.source = ends.target
    (share / "real").mkdir()
    (share / "real" / "secret").write_bytes(b"public")
    (share / "link").symlink_to(ends.outside)
    copies, end_at = 0, time.monotonic() + seconds

    def swap():
        while end_at:
            for name in ("real", "link"):
                try:
                    (share / name).rename(share / "way")
                except OSError:  # the receiver has made a folder in the gap
                    (share / "way").rename(share / f"made-{time.monotonic_ns()}")
                else:
                    time.sleep(0.001)  # long enough for some copies to succeed
                    (share / "way").rename(share / name)

    with ThreadPoolExecutor(1) as pool:
        swapping = pool.submit(swap)
        try:
            while not swapping.done() and (time.monotonic() < end_at or not copies):
                with contextlib.suppress(InvalidRequest, NotFound, Conflict):
                    ends.copy("way/secret", "read", overwrite=True)
                    assert (share / "read").read_bytes() == b"public"
                with contextlib.suppress(InvalidRequest, NotFound, Conflict):
                    copies += ends.copy("read", "way/written", overwrite=True).files
        finally:
            end_at = 0
    swapping.result()
    assert files_in(ends.outside) == UNTOUCHED


def test_a45_existing_target_needs_overwrite(ends):
    (ends.target / "film").write_bytes(b"old")
    with pytest.raises(Conflict, match="overwrite"):
        ends.copy()
    assert files_in(ends.target) == {"film": b"old"}


@pytest.mark.parametrize(
    ("source", "target", "error"), [("film", "a/film", Conflict), ("", "a", Conflict), ("film", "b", DiskFull)]
)
def test_a45_second_transfer_gets_neither_the_target_nor_the_quota_of_the_first(ends, source, target, error):
    def second():
        with pytest.raises(error):
            ends.copy(source, target, owner="c.2", overwrite=True)

    ends.limit_bytes = 2 * len(FILM) - 1
    ends.copy("film", "a/film", on_received=at_block(0, second))
    assert files_in(ends.target) == {"a/film": FILM}


def test_a45_bytes_that_arrive_while_the_share_is_measured_count(ends):
    targets, first = ends.targets, Progress()

    def measure():
        first.move(60)  # after its file was seen empty
        return 100

    one, two = (Target(str(ends.target), (name,), False) for name in (b"one", b"two"))
    with targets.claim("a.1", one, first), targets.claim("a.2", two, Progress()):
        targets.reserve("a.1", 60, lambda: 100)
        with pytest.raises(DiskFull, match="leaves 40"):
            targets.reserve("a.2", 60, measure)


@pytest.mark.parametrize(("size", "blocks"), [(len(FILM), 2), (BLOCK_BYTES, 0)])
def test_a45_partial_file_does_not_count_against_its_own_transfer(ends, size, blocks):
    os.truncate(ends.source / "film", size)
    ends.limit_bytes = size + (4_096 if blocks else 0)  # the journal
    ends.break_off(after_blocks=blocks)
    assert ends.copy(is_resumed=True).files == 1


@pytest.mark.parametrize("start", [0, 2 * BLOCK_BYTES, BLOCK_BYTES + 1], ids=["duplicated", "reordered", "shifted"])
def test_a46_wrong_block_leaves_the_old_file_and_no_partial_one(ends, start):
    (ends.target / "film").write_bytes(b"old")
    with pytest.raises(WrongDigest, match="block 1 "):
        ends.copy(overwrite=True, on_sent=at_block(1, lambda: FILM[start : start + PIECE_BYTES]))
    ends.targets.discard("a.1")
    assert files_in(ends.target) == {"film": b"old"}


@pytest.mark.parametrize(
    ("messages", "error"),
    [
        ((*folder_of(b"a", size=9), Block(bytes(32)), b"short"), ConnectionLost),
        ((*folder_of(b"a", size=0), Block(bytes(32))), ProtocolError),
        ((*folder_of(b"a"), Done()), ProtocolError),
        (folder_of(b"a", b"a"), ProtocolError),
        (folder_of(b""), ProtocolError),
        (folder_of(b"a", size=-1), ProtocolError),
        ((b"\xff\xff\xff\xff",), ProtocolError),
    ],
)
def test_a46_truncated_or_malformed_stream_leaves_no_file(ends, messages, error):
    with pytest.raises(error):
        ends.say(*messages)
    ends.targets.discard("a.1")
    assert files_in(ends.target) == {}


@pytest.mark.parametrize(
    ("messages", "limit_bytes", "error"),
    [
        (folder_of(b"a", size=1 << 40), 1 << 30, DiskFull),
        (folder_of(b"a", size=1 << 60), 0, DiskFull),
        (folder_of(*(b"%d" % number for number in range(1_000)), size=0), 1 << 20, DiskFull),
        (folder_of(*(b"%d" % number + b"/a" * 60 for number in range(10)), size=0), 1 << 20, DiskFull),
        ((Offer(b"many", b"", True, 10_000_000, 0),), 0, LimitReached),
    ],
)
def test_a47_huge_size_or_number_of_files_is_refused_before_anything_is_written(ends, messages, limit_bytes, error):
    ends.limit_bytes = limit_bytes
    with pytest.raises(error):
        ends.say(*messages)
    assert not list(ends.target.iterdir())
