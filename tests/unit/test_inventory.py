"""A stored file that has vanished is a loss, until it is back or its owner gives it up."""

import asyncio
import shutil
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from majula.actors.config.losses import Losses
from majula.actors.raft.disk import RaftDisk
from majula.datadir import FILES, copy_of, load_file, store_file, store_new_file, with_checksum
from majula.errors import InvalidRequest
from majula.inventory import FOLDER, KEPT, FileEntry, Loss, find_losses, forget_removed, group_entry, store_entry
from majula.raft.settings import RaftGroupSettings
from majula.runner.stored_files import missing_files
from tests.small_disk import fill, mounted

TOKENS = "auth/tokens.json"
LOST = [Loss(TOKENS, is_back=False)]


@pytest.fixture
def tokens(tmp_path: Path) -> Path:
    store_file(tmp_path / TOKENS, b'{"version":1,"of":"before"}')
    return tmp_path / TOKENS


def begin_anew(path: Path) -> None:
    """As a node that starts without the file, and writes another."""
    shutil.rmtree(path.parent)
    assert load_file(path, bytes) is None
    store_file(path, b'{"version":1,"of":"after"}')


@pytest.mark.parametrize("name", KEPT)
def test_file_is_missed_only_if_the_node_has_had_it(tmp_path, name):
    assert any(Path(name).match(pattern) for pattern in FILES)
    assert load_file(tmp_path / name, bytes) is None
    assert not missing_files(tmp_path)
    store_new_file(tmp_path / name, b'{"version":1}')
    assert not missing_files(tmp_path)
    (tmp_path / name).unlink()
    (text,) = missing_files(tmp_path)
    assert str(copy_of(tmp_path / name)) in text and f"`majula node accept-loss {name}`" in text


@pytest.mark.parametrize("is_accepted", [False, True])
def test_last_copy_outlasts_the_new_file_until_the_loss_ends(tmp_path, tokens, is_accepted):
    saved, entry = tokens.read_bytes(), FileEntry(tmp_path, TOKENS)
    tokens.unlink()
    assert load_file(tokens, bytes) is None
    store_file(tokens, b'{"version":1,"of":"after"}')
    assert entry.rescued.read_bytes() == saved and str(entry.rescued) in "".join(missing_files(tmp_path))
    if is_accepted:
        entry.accept()
    else:
        shutil.copy(entry.rescued, tokens)
        load_file(tokens, bytes)
    assert not entry.rescued.exists() and not list(find_losses(tmp_path))


def test_command_of_another_user_makes_no_entry(tmp_path, tokens, monkeypatch):
    shutil.rmtree(tmp_path / "inventory")
    monkeypatch.setattr("majula.system.files.user_id", object)
    load_file(tokens, bytes)
    assert not FileEntry(tmp_path, TOKENS).exists()


def test_loss_outlasts_new_files_and_restarts(tmp_path, tokens, monkeypatch):
    monkeypatch.setattr("majula.inventory._MAX_MARKS", 3)
    begin_anew(tokens)
    for number in range(5):
        load_file(tokens, bytes)
        assert list(find_losses(tmp_path)) == LOST
        store_file(tokens, b'{"version":1,"of":%d}' % number)


def test_loss_outlasts_processes_that_make_a_new_key_at_once(tmp_path):
    key = tmp_path / "identity.key"
    store_new_file(key, b"old")
    key.unlink()
    load_file(key, bytes)
    for made in (b"winner", b"loser"):
        FileEntry(tmp_path, key.name).note_writing(with_checksum(made))
    key.write_bytes(with_checksum(b"winner"))
    load_file(key, bytes)
    assert list(find_losses(tmp_path)) == [Loss(key.name, is_back=False)]


def test_loss_ends_when_the_node_has_read_a_backup(tmp_path, tokens):
    saved = tokens.read_bytes()
    begin_anew(tokens)
    tokens.write_bytes(saved)
    assert (list(find_losses(tmp_path)), missing_files(tmp_path)) == ([Loss(TOKENS, is_back=True)], ())
    load_file(tokens, bytes)
    assert not list(find_losses(tmp_path))


def test_backup_that_the_node_overwrites_unread_is_no_repair(tmp_path, tokens):
    saved = tokens.read_bytes()
    begin_anew(tokens)
    tokens.write_bytes(saved)
    store_file(tokens, b'{"version":1,"of":"memory"}')
    assert list(find_losses(tmp_path)) == LOST


def test_file_that_a_running_node_writes_again_from_memory_is_no_loss(tmp_path, tokens):
    tokens.unlink()
    assert list(find_losses(tmp_path)) == LOST
    store_file(tokens, b'{"version":1,"of":"memory"}')
    assert not list(find_losses(tmp_path))


def test_removals_that_the_mesh_gives_again_end_their_loss(tmp_path):
    store_file(tmp_path / "identity/removed.json", b'{"version":1}')
    begin_anew(tmp_path / "identity/removed.json")
    assert not list(find_losses(tmp_path))


def test_accepted_loss_ends_and_the_next_one_is_noticed(tmp_path, tokens):
    begin_anew(tokens)
    for _ in range(2):
        assert list(find_losses(tmp_path)) == LOST
        assert FileEntry(tmp_path, TOKENS).accept()
        assert not FileEntry(tmp_path, TOKENS).accept()
        tokens.unlink(missing_ok=True)
    assert not list(find_losses(tmp_path))


def test_file_of_a_former_version_is_protected_from_its_first_reading(tmp_path, tokens):
    shutil.rmtree(tmp_path / FOLDER)
    load_file(tokens, bytes)
    assert not list(find_losses(tmp_path))
    tokens.unlink()
    assert list(find_losses(tmp_path)) == LOST


@pytest.mark.slow
def test_full_disk_stops_no_reader(tmp_path):
    with mounted(tmp_path / "disk", kib=256) as disk:
        store_file(disk / TOKENS, b'{"version":1}')
        (disk / TOKENS).unlink()
        fill(disk / "filler")
        assert load_file(disk / TOKENS, bytes) is None
        assert list(find_losses(disk)) == LOST


def test_only_removed_stores_and_groups_are_forgotten(tmp_path, tokens):
    entries = [entry(tmp_path, name) for entry in (store_entry, group_entry) for name in ("a", "b")]
    for entry in entries:
        entry.add()
    forget_removed(tmp_path, stores={"a"}, groups={"b"})
    assert [entry.exists() for entry in (*entries, FileEntry(tmp_path, TOKENS))] == [True, False, False, True, True]


async def test_only_the_loss_of_a_listed_file_can_be_accepted(tmp_path):
    with pytest.raises(InvalidRequest, match="give one of"):
        await Losses(tmp_path).accept("store-jobs")


async def test_group_is_in_the_inventory_only_while_no_other_voter_has_a_copy(tmp_path):
    entry = group_entry(tmp_path, "g")
    settings = RaftGroupSettings(node_id="a", boot_epoch=1, group="g", peers=("a",), path=str(tmp_path / "g"))
    actor = SimpleNamespace(role="raft_group:g", loop=asyncio.get_running_loop())
    with closing(RaftDisk(actor, settings, entry)) as disk:
        for voters in (("a",), ("a", "b")):
            disk.note_voters(voters)
            await disk._thread.submit(lambda: None)  # its jobs run in order
            assert entry.exists() == (voters == ("a",))
