"""The inventory, the note of a refused configuration and the known addresses, as the second 0.3.0 writes them."""

import json
import shutil

import pytest

from majula.actors.io.resolving import look_up_or_recall
from majula.actors.signaling.remembered import AddressFile
from majula.config.fallback import fallback_of
from majula.identity.files import load_address_book
from majula.inventory import FileEntry, Loss, find_losses, group_entry, store_entry
from majula.nat.remembered import RememberedPeer, UsedAddress
from tests.actors.resolver_rig import dns
from tests.stored.directories import unpack

__all__ = ["dns"]  # a fixture


@pytest.fixture
def data(tmp_path):
    unpack("notes1.tar.gz", tmp_path)
    return tmp_path / "data"


def test_the_inventory_knows_what_the_node_has_had(data):
    assert store_entry(data, "jobs").exists() and group_entry(data, "orders").exists()
    (data / "authority/authority.key").unlink()
    assert Loss("authority/authority.key", is_back=False) in find_losses(data)


def test_a_loss_lasts_until_the_file_is_back(data):
    assert list(find_losses(data)) == [Loss("proxies.json", is_back=False)]
    shutil.copy(FileEntry(data, "proxies.json").rescued, data / "proxies.json")
    assert list(find_losses(data)) == [Loss("proxies.json", is_back=True)]


def test_a_refused_configuration_falls_back_to_its_last_revision(data, tmp_path):
    note = tmp_path / "majula.yaml.refused"
    note.write_text(json.dumps(json.loads(note.read_bytes()) | {"data_dir": str(data)}))  # it has an absolute path
    fallback = fallback_of(tmp_path / "majula.yaml", lambda *_: (), directory=tmp_path)
    assert fallback.loaded.config.tunnel.expose and "levle" in fallback.problems[0]


def test_the_address_of_a_peer_is_known(data):
    assert AddressFile(data).peers == {"garage": RememberedPeer(b"k" * 32, (UsedAddress("127.0.0.4", 4000, 1_800_000_000.0),))}


def test_the_addresses_of_the_public_node_are_known(data):
    book = load_address_book(data)
    assert (book.notice.address, book.notice.former) == ("vps.test:2000", ("old.test:1000",))


async def test_the_address_of_the_server_is_used_when_dns_fails(data, dns):
    dns.addresses = []
    assert await look_up_or_recall(data, "vps.test") == ("127.0.0.5",)
