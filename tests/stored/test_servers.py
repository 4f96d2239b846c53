"""The list of further servers, in format 1."""

import shutil
from pathlib import Path

from majula.identity.certificate import from_pem, key_of
from majula.identity.files import AUTHORITY_CERTIFICATE, load_server_book
from majula.identity.servers import Server, ServerBook

LISTED = (Server("vps2", "22" * 32, "vps2.test:18443"), Server("vps3", "33" * 32, "[2001:db8::3]:2000"))


def test_list_opens_and_another_node_accepts_its_signature(tmp_path):
    data_dir = shutil.copytree(Path(__file__).with_name("servers1"), tmp_path / "data")
    stored = load_server_book(data_dir)
    assert (stored.newest.authority, stored.servers(())) == ("vps", LISTED)
    other = ServerBook(key_of(from_pem((data_dir / AUTHORITY_CERTIFICATE).read_bytes())))
    other.add(stored.newest)
    assert other.servers(()) == LISTED
