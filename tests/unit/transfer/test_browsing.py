"""What a node shows of its shares."""

import os
from functools import partial
from queue import SimpleQueue

import pytest

from majula.errors import InvalidRequest, NotBuilt, NotFound, ProtocolError
from majula.transfer.browsing import ask_for_page
from majula.transfer.operations import FilesRequest
from majula.transfer.partial import hidden_names
from majula.transfer.protocol import reason_of
from majula.transfer.settings import Share
from tests.unit.transfer.ends import MemoryPipe, page


def all_names(shares, path, limit):
    names, after = [], ""
    while True:
        answer = page(shares, path, after=after, limit=limit)
        assert 0 < len(answer.files) <= limit
        names += [line.name for line in answer.files]
        if not (after := answer.next):
            return names


def test_node_sees_only_its_usable_shares_each_once(ends):
    source, target = str(ends.source), str(ends.target)
    shares = [Share(target), Share(str(ends.outside), nodes=("c",)), Share(source), Share(target, True), Share(source + "-gone")]
    assert [(line.name, line.write) for line in page(shares).files] == [(target, True), (source, False)]
    assert all_names(shares, "", 1) == [target, source]
    with pytest.raises(InvalidRequest, match="outside of `files`"):
        page(shares, str(ends.outside))
    with pytest.raises(InvalidRequest, match="shares no folder with node a"):
        page(shares[1:2])


@pytest.mark.parametrize("limit", [1, 2, 4])
def test_pages_have_each_name_once_also_those_that_are_not_utf_8(ends, limit):
    for name in (b"\xff", b"a\nb", b"\xfe", b"z"):
        (ends.target / os.fsdecode(name)).touch()
    assert all_names([Share(str(ends.target))], ".", limit) == ["a\nb", "z", "\\xfe", "\\xff"]


def test_link_is_shown_and_not_followed(ends):
    (ends.target / "out").symlink_to(ends.outside)
    shares = [Share(str(ends.target))]
    for path in (".", "out", "out/"):
        assert [(line.name, line.kind, line.target) for line in page(shares, path).files] == [("out", "link", str(ends.outside))]
    with pytest.raises(InvalidRequest):
        page(shares, "out/secret")
    with pytest.raises(NotFound):
        page(shares, "missing")


@pytest.mark.parametrize(("hard_links", "shown"), [(False, ("other", 0)), (True, ("file", 6))])
def test_hard_link_is_a_file_only_where_the_share_allows_it(ends, hard_links, shown):
    (ends.target / "second").hardlink_to(ends.outside / "secret")
    assert [(line.kind, line.size) for line in page([Share(str(ends.target), hard_links=hard_links)], ".").files] == [shown]


def test_own_and_partial_files_are_not_shown(ends):
    for name in ("node.yaml", "node.yaml.bak", *map(os.fsdecode, hidden_names(b"film"))):
        (ends.source / name).touch()
    listed = partial(page, [Share(str(ends.source))], own_paths=[str(ends.source / "node.yaml")])
    assert [line.name for line in listed(".").files] == ["film"]
    for path in ("node.yaml", "node.yaml.old"):
        with pytest.raises(InvalidRequest, match="own configuration"):
            listed(path)


def test_node_that_knows_no_listing_is_named_as_too_old():
    back = SimpleQueue()
    back.put(reason_of(ProtocolError("a malformed Request: Invalid enum value 'list' - at `$[2]`")))
    with pytest.raises(NotBuilt, match="node b runs a version of Majula that cannot list files"):
        ask_for_page(MemoryPipe(back, SimpleQueue()), FilesRequest("b"))
