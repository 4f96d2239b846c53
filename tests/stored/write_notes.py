"""`python -P write_notes.py`: write an inventory, the note of a refused configuration and known addresses.

The working directory is an empty folder. PYTHONPATH leads to the commit whose format is wanted.
"""

import asyncio
import secrets
import time
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace

from majula.actors.io.resolving import ServerName
from majula.actors.signaling.remembered import AddressFile
from majula.config.actor import config_settings
from majula.config.changes.live import open_live
from majula.config.load import load_node_config
from majula.datadir import load_file, store_file
from majula.errors import ConfigError
from majula.identity.files import ADDRESS, init_authority, load_address_book
from majula.inventory import group_entry, store_entry
from majula.nat.remembered import with_ways

DATA = Path("data")
ACCEPTED = "node_id: home\ndata_dir: data\ntunnel: {expose: [{address: 127.0.0.1, ports: [22]}]}\n"


def write_fallback() -> None:
    file = Path("majula.yaml").absolute()
    file.write_text(ACCEPTED, "utf-8")
    live = open_live(config_settings(load_node_config(file), is_managed_node=True), "home", lambda *_: "", lambda _: "")
    live.begin(is_first=True, at=time.time())
    file.write_text(ACCEPTED + "log: {levle: info}\n", "utf-8")
    with suppress(ConfigError):
        live.reload(who="file", at=time.time())


def write_inventory() -> None:
    store_entry(DATA, "jobs").add()
    group_entry(DATA, "orders").add()
    lost = DATA / "proxies.json"
    store_file(lost, b'{"version":1,"of":"before"}')
    lost.unlink()
    load_file(lost, bytes)
    store_file(lost, b'{"version":1,"of":"after"}')


async def write_addresses() -> None:
    authority = init_authority(DATA, "home", secrets.token_bytes, time.time())
    book = load_address_book(DATA)
    for address in ("old.test:1000", "vps.test:2000"):
        book.sign(authority.keys, "home", address, ())
    store_file(DATA / ADDRESS, book.encode())

    peers = AddressFile(DATA)
    peers.replace(with_ways({}, {"garage": (b"k" * 32, ("127.0.0.4", 4000))}, 1_800_000_000.0))
    await peers.write()

    actor = SimpleNamespace(loop=asyncio.get_running_loop(), spawn=asyncio.create_task)
    server = await ServerName.load(actor, DATA, "signaling", "vps.test")
    server.proved("127.0.0.5")
    while not (DATA / "server_address.signaling.json").exists():
        await asyncio.sleep(0.1)


if __name__ == "__main__":
    write_fallback()
    write_inventory()
    asyncio.run(write_addresses())
