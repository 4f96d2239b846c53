"""The list of further servers: which one wins, who offers it, and who has stored it."""

import pytest
from msgspec import msgpack
from msgspec.structs import replace

from majula.errors import LimitReached, NotFound
from majula.identity.files import SERVERS, init_authority, load_server_book
from majula.identity.removals import RemovalExchange, RemovalList
from majula.identity.servers import OFFER, STORED, Server, ServerBook, ServerExchange, need_listed, with_server, without_server

from .people import ANN, BOB, EVE, NOW, OTHER_ROOT, ROOT

SECOND = Server("vps2", ANN.public.hex(), "vps2.test:18443")
THIRD = Server("vps3", BOB.public.hex(), "[2001:db8::3]:18443")


def book_after(*lists, signer=ROOT):
    book = ServerBook(signer.public)
    for servers in lists:
        book.sign(signer, "vps", servers)
    return book


class Node:
    def __init__(self, name, *lists, is_public=True):
        self.name = name
        self.book = book_after(*lists)
        self.exchange = ServerExchange(name, self.book, is_authority=name == "vps", is_public=is_public)

    def hears(self, other):
        rows = dict.fromkeys((OFFER, STORED)) | other.exchange.rows()
        self.exchange.receive([(other.name, row, value) for row, value in rows.items()])

    def store(self):
        self.exchange.stored = self.book.newest


def test_member_learns_the_list_and_has_it_after_a_restart():
    home = Node("home")
    home.hears(Node("vps", (SECOND,)))
    assert ServerBook(ROOT.public, home.book.encode()).servers(()) == (SECOND,)


def test_list_of_a_former_mesh_is_dropped():
    assert ServerBook(OTHER_ROOT.public, book_after((SECOND,)).encode()).servers(()) == ()


def test_replayed_list_does_not_bring_a_server_back():
    book = book_after((SECOND,), ())
    book.add(book_after((SECOND,)).newest)
    assert book.servers(()) == ()


@pytest.mark.parametrize(
    "change",
    [
        {"serial": 9},
        {"authority": "evil"},
        {"signature": None},
        {"servers": (replace(SECOND, address="evil.test:18443"),)},
        {"servers": (replace(SECOND, node="evil"),)},
        {"servers": (replace(SECOND, key=EVE.public.hex()),)},
    ],
)
def test_changed_list_is_ignored(change):
    book = book_after()
    book.add(replace(book_after((SECOND,)).newest, **change))
    assert book.newest.serial == 0


@pytest.mark.parametrize(
    ("servers", "change"),
    [
        ((SECOND,), {"authority": f"vps\nvps2 {SECOND.key} {SECOND.address}", "servers": ()}),
        ((SECOND, THIRD), {"servers": (replace(SECOND, address=f"{SECOND.address}\nvps3 {THIRD.key} {THIRD.address}"),)}),
    ],
)
def test_list_that_divides_the_signed_text_otherwise_is_ignored(servers, change):
    home = Node("home")
    home.exchange.receive([("evil", OFFER, msgpack.encode(replace(book_after(servers).newest, **change)))])
    assert home.book.newest.serial == 0


def test_list_of_another_authority_is_ignored():
    book = book_after()
    book.add(book_after((SECOND,), signer=OTHER_ROOT).newest)
    assert book.servers(()) == ()


def test_nodes_agree_if_a_restored_authority_has_used_a_serial_again():
    one, other = book_after((SECOND,)), book_after((THIRD,))
    offers = (one.newest, other.newest)
    for book in (one, other):
        for offer in offers:
            book.add(offer)
    assert one.newest == other.newest


@pytest.mark.parametrize("row", [b"", b"\xc1", msgpack.encode({"serial": 1, "servers": [SECOND, THIRD, SECOND]})])
def test_malformed_row_is_ignored(row):
    home = Node("home", (SECOND,))
    home.exchange.receive([("vps", OFFER, row)])
    assert home.book.servers(()) == (SECOND,)


def test_removed_key_takes_its_server_off_the_list():
    assert book_after((SECOND, THIRD)).servers({SECOND.key}) == (THIRD,)


def test_member_of_a_mesh_with_one_server_announces_nothing():
    home = Node("home")
    home.hears(Node("vps"))
    assert home.exchange.rows() == {}


def test_only_servers_offer_the_list():
    offers = {name: OFFER in Node(name, (SECOND,)).exchange.rows() for name in ("vps", "vps2", "home")}
    assert offers == {"vps": True, "vps2": True, "home": False}


def test_restored_authority_adopts_the_newer_list_of_a_member():
    restored, home = Node("vps", (SECOND,)), Node("home", (SECOND,), (THIRD,))
    home.hears(restored)
    restored.hears(home)
    assert restored.book.servers(()) == (THIRD,)
    home.hears(restored)
    assert OFFER not in home.exchange.rows()


def test_server_that_lags_behind_makes_no_member_offer():
    home = Node("home", (SECOND,), (SECOND, THIRD))
    home.hears(Node("vps2", (SECOND,)))
    assert OFFER not in home.exchange.rows()


def test_node_confirms_a_list_when_it_is_on_its_disk():
    vps, home = Node("vps", (SECOND,)), Node("home")
    home.hears(vps)
    vps.hears(home)
    assert vps.exchange.unconfirmed(["vps", "home"]) == ["home"]
    home.store()
    vps.hears(home)
    assert vps.exchange.unconfirmed(["vps", "home"]) == []
    vps.book.sign(ROOT, "vps", ())
    assert vps.exchange.unconfirmed(["vps", "home"]) == ["home", "vps"]


def test_confirmation_ends_with_its_row():
    vps = Node("vps", (SECOND,))
    vps.hears(Node("home", (SECOND,)))
    vps.hears(Node("home"))
    assert vps.exchange.unconfirmed(["home"]) == ["home"]


def test_removals_ignore_the_rows_as_former_versions_do():
    removals = RemovalList(ROOT.public)
    rows = Node("vps", (SECOND,)).exchange.rows()
    RemovalExchange("old", removals).receive([("vps", row, value) for row, value in rows.items()])
    assert removals.entries == {}


def test_server_with_a_new_address_keeps_its_place():
    moved = replace(SECOND, address="new.test:1000")
    assert with_server((SECOND, THIRD), moved) == (moved, THIRD)


def test_same_servers_have_the_same_order():
    assert with_server((THIRD,), SECOND) == with_server((SECOND,), THIRD)


def test_third_further_server_is_refused():
    with pytest.raises(LimitReached, match="has vps2 and vps3: first run `majula servers remove"):
        with_server((SECOND, THIRD), replace(SECOND, node="vps4"))


def test_only_a_listed_server_is_taken_off():
    need_listed((SECOND, THIRD), "vps2")
    assert without_server((SECOND, THIRD), "vps2") == (THIRD,)
    with pytest.raises(NotFound, match="home is not a further server"):
        need_listed((SECOND,), "home")


def test_damaged_file_counts_as_none(tmp_path):
    init_authority(tmp_path, "vps", lambda size: bytes([7]) * size, NOW)
    (tmp_path / SERVERS).write_bytes(b"{")
    assert load_server_book(tmp_path).newest.serial == 0


@pytest.mark.parametrize("is_public", [True, False])
def test_listed_node_that_is_not_public_is_recognized(is_public):
    vps, vps2 = Node("vps", (SECOND,)), Node("vps2", (SECOND,), is_public=is_public)
    assert not vps.exchange.is_private("vps2")
    vps.hears(Node("vps2", (SECOND,)))
    vps.hears(vps2)
    assert vps.exchange.is_private("vps2") == vps2.exchange.is_private("vps2") == (not is_public)
