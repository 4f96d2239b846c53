"""Stored files: damage is noticed and named, and the copy brings the content back."""

from __future__ import annotations

import errno
import os
import re
import secrets
import shutil
import subprocess
from functools import partial
from pathlib import Path

import msgspec
import pytest

from majula.actors.io.last_seen import LastSeenFile
from majula.auth.operations import AuditRequest, TokenCreateRequest
from majula.auth.registry import AuditNote, Create
from majula.auth.store import TokenStore
from majula.config.changes.revisions import Entry, RevisionStore
from majula.config.files import stored_name
from majula.datadir import CACHES, FILES, copy_of, find_damage, load_file, open_log, remove_unfinished, store_file
from majula.errors import ConfigError
from majula.identity.boot_epoch import count_boot
from majula.identity.certificate import from_pem, to_pem
from majula.identity.files import KNOWN, REMOVED, init_authority, load_certificates, load_removals
from majula.identity.known import KnownKeys
from majula.proxy.entries import Entries, decode_entries
from majula.proxy.operations import Proxy, ProxyTarget
from majula.routing.last_seen import Sighting, encode_sightings
from majula.runner.stored_files import damaged_files, unfit_for_keys
from majula.storage import make_file, write_beside
from majula.telemetry.flight import write_recording

SHOP = Proxy("shop", ("shop.localhost",), (ProxyTarget("http://127.0.0.1:1", "ann"),))
NOW = 1_700_000_000.0
FORMAT_1 = Path(__file__).parents[1] / "stored" / "format1"

CHECKSUM = re.compile(rb'"checksum":"[0-9a-f]{8}",|checksum: [0-9a-f]{8}\n')


@pytest.fixture(scope="module")
def written(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A data directory with every file that a node stores, written by the code of the node."""
    path = tmp_path_factory.mktemp("data")
    stored_name(path / "node_id", makes=True)
    count_boot(path, wall_s=0, random_bits=lambda _: 0)
    init_authority(path, "ann", secrets.token_bytes, NOW)
    known = KnownKeys("ann")
    known.seen("bob", bytes(32), "127.0.0.1:1", NOW)
    store_file(path / KNOWN, known.encode())
    store_file(path / REMOVED, load_removals(path).encode())
    store_file(path / "proxies.json", msgspec.json.encode(Entries({"shop": SHOP})))
    store = TokenStore(path, secrets.token_bytes)
    store.commit([Create(TokenCreateRequest(scopes=("publish:a",)), "uid:1")], NOW)
    store.note([AuditNote("uid:1", "config.change", {"revision": 1})], NOW)
    RevisionStore(path / "config").put(Entry(revision=1, at=NOW, who="", source="file"), b"drain_s: 5\nnode_id: ann\n")
    store_file(path / "last_seen.json", encode_sightings({"bob": Sighting(bytes(32), NOW)}))
    write_recording(path / "flight", "20260102T150405Z", b'{\n "node": "ann",\n "version": "1.0"\n}')
    return path


@pytest.fixture(params=FILES)
def file(written: Path, tmp_path: Path, request: pytest.FixtureRequest) -> Path:
    """One file of each kind, with its copy, in a data directory of its own."""
    found = next(written.glob(request.param))
    path = tmp_path / found.relative_to(written)
    path.parent.mkdir(exist_ok=True)
    shutil.copy2(found, path)
    shutil.copy2(copy_of(found), copy_of(path))
    return path


def test_all_files_of_a_data_directory_are_checked_and_have_copies(written: Path) -> None:
    checked = {path for pattern in (*FILES, *CACHES) for path in written.glob(pattern)}
    with_content = {path for path in written.rglob("*") if path.is_file() and not path.match("authority/stamp-*")}
    with_content -= set(written.glob("inventory/*"))
    assert with_content == checked | {copy_of(path) for path in checked}
    assert find_damage(written) == ()


def test_zeroed_text_file_does_not_pass_for_an_edited_one(tmp_path: Path) -> None:
    store_file(tmp_path / "boot_epoch", b"7\n")
    (tmp_path / "boot_epoch").write_bytes(bytes(276))
    assert "only zero bytes" in "".join(find_damage(tmp_path))


def test_damaged_cache_does_not_keep_the_node_from_starting(tmp_path: Path) -> None:
    (tmp_path / "last_seen.json").write_bytes(b"{")
    assert damaged_files(tmp_path, "ann") == ()
    assert LastSeenFile(tmp_path).nodes == {}


def test_emptied_file_is_named(file: Path, tmp_path: Path) -> None:
    file.write_bytes(b"")
    assert f"{file} is damaged" in find_damage(tmp_path)[0]


def is_read_as_before(file: Path, data: bytes) -> bool:
    """Whether the node finds the content of `data`. A text may have lost its checksum, which is its end; a log is completed."""
    if file.suffix == ".jsonl":
        open_log(file)
        return file.read_bytes() == data
    return load_file(file, bytes.strip, or_copy=False) == CHECKSUM.sub(b"", data).strip()


@pytest.mark.slow
def test_cut_off_file_is_named(file: Path, tmp_path: Path) -> None:
    data = file.read_bytes()
    for length in range(1, len(data), 5):
        file.write_bytes(data[:length])
        assert find_damage(tmp_path) or is_read_as_before(file, data), length


@pytest.mark.slow
def test_flipped_bit_is_noticed(file: Path, tmp_path: Path) -> None:
    data = file.read_bytes()
    content = bytearray(data)
    for found in CHECKSUM.finditer(data):  # a flipped bit there leaves the content as it is
        content[found.start() : found.end()] = bytes(found.end() - found.start())
    for at in [at for at, byte in enumerate(content) if byte][::5]:
        file.write_bytes(data[:at] + bytes([data[at] ^ 1 << at % 8]) + data[at + 1 :])
        assert find_damage(tmp_path) or is_read_as_before(file, data), at


def test_command_in_the_message_restores_the_file(file: Path, tmp_path: Path) -> None:
    data = file.read_bytes()
    file.write_bytes(b"")
    command = find_damage(tmp_path)[0].split("`")[1]
    subprocess.run(["sh", "-c", command], check=True)
    assert file.read_bytes() == data and find_damage(tmp_path) == ()


def test_without_a_good_copy_the_message_says_what_is_lost(file: Path, tmp_path: Path) -> None:
    file.write_bytes(b"")
    copy_of(file).write_bytes(b"")
    assert "restore it from a backup, or remove it: then" in find_damage(tmp_path)[0]


def test_file_with_a_good_copy_keeps_no_node_from_starting(file: Path, tmp_path: Path) -> None:
    file.write_bytes(file.read_bytes()[:40] + b"\0\n")
    assert find_damage(tmp_path) and not find_damage(tmp_path, only_fatal=True)


def test_without_a_good_copy_only_keys_names_and_rights_keep_a_node_from_starting(file: Path, tmp_path: Path) -> None:
    file.write_bytes(b"")
    copy_of(file).write_bytes(b"")
    is_dispensable = file.name.startswith(("boot_epoch", "audit")) or file.parent.name in ("config", "flight")
    assert bool(find_damage(tmp_path, only_fatal=True)) != is_dispensable


def test_file_of_a_newer_version_keeps_a_node_from_starting_in_spite_of_a_good_copy(tmp_path: Path) -> None:
    file = tmp_path / "auth/tokens.json"
    store_file(file, b'{"version":1}')
    file.write_bytes(b'{"version":2}')
    assert "newer version" in find_damage(tmp_path, only_fatal=True)[0]


def test_copy_of_an_earlier_write_does_not_stand_in(tmp_path: Path) -> None:
    file = tmp_path / "identity/removed.json"
    store_file(file, b'{"removed":[]}')
    earlier = file.read_bytes()
    store_file(file, b'{"removed":["ann"]}')
    file.write_bytes(file.read_bytes()[:-3])
    copy_of(file).write_bytes(earlier)
    assert "restore it from a backup" in find_damage(tmp_path, only_fatal=True)[0]
    with pytest.raises(ConfigError):
        load_file(file, bytes)


def test_files_of_format_1_are_good_and_get_their_checksums_when_they_are_loaded(tmp_path: Path) -> None:
    data_dir = Path(shutil.copytree(FORMAT_1, tmp_path / "data"))
    assert find_damage(data_dir) == ()
    tokens = len(TokenStore(data_dir, secrets.token_bytes).registry)
    assert CHECKSUM.search((data_dir / "auth" / "tokens.json").read_bytes())
    assert len(TokenStore(data_dir, secrets.token_bytes).registry) == tokens > 0


def test_earlier_file_from_a_backup_is_good(tmp_path: Path) -> None:
    path = tmp_path / KNOWN
    store_file(path, b'{"version":1,"nodes":{}}')
    backup = path.read_bytes()
    store_file(path, b'{"version":1,"nodes":{"bob":{}}}')
    path.write_bytes(backup)
    assert find_damage(tmp_path) == ()
    assert load_file(path, bytes) == copy_content(path) == b'{"version":1,"nodes":{}}'


def test_file_changed_by_hand_is_good_without_its_checksum(tmp_path: Path) -> None:
    path = tmp_path / "boot_epoch"
    store_file(path, b"7\n")
    path.write_bytes(path.read_bytes().replace(b"7", b"8"))
    assert "after a change by hand, delete the checksum" in find_damage(tmp_path)[0]
    path.write_bytes(CHECKSUM.sub(b"", path.read_bytes()))
    assert find_damage(tmp_path) == ()
    assert count_boot(tmp_path, wall_s=0, random_bits=lambda _: 0) == 9


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_json_file_saved_with_a_byte_order_mark_is_read(tmp_path: Path, encoding: str) -> None:
    (path := tmp_path / "proxies.json").write_text('{"version":1}', encoding)
    assert find_damage(tmp_path) == ()
    assert load_file(path, bytes) == b'{"version":1}'


@pytest.mark.parametrize("number", [b"1\n", b"12\n", b"13\n"])
def test_file_that_a_former_version_has_replaced_is_good(tmp_path: Path, number: bytes) -> None:
    store_file(tmp_path / "boot_epoch", b"12\n")
    (tmp_path / "boot_epoch").write_bytes(number)
    assert find_damage(tmp_path) == ()


def test_damage_that_comes_while_the_node_runs_does_not_end_its_actors(written: Path, tmp_path: Path) -> None:
    data_dir = Path(shutil.copytree(written, tmp_path / "data"))
    for name in ("tokens.json", "audit.jsonl"):
        (data_dir / "auth" / name).write_bytes(b"")
    store = TokenStore(data_dir, secrets.token_bytes)
    assert len(store.registry) == 1
    assert [entry.number for entry in store.audited(AuditRequest()).entries] == [2, 1]


def test_what_killed_writers_have_left_is_removed(file: Path, tmp_path: Path) -> None:
    for path in (file, copy_of(file)):
        write_beside(path, b"half")
    remove_unfinished(tmp_path)
    assert {path for path in tmp_path.rglob("*") if path.is_file()} == {file, copy_of(file)}


def test_damaged_revision_is_refused(written: Path, tmp_path: Path) -> None:
    store = RevisionStore(Path(shutil.copytree(written / "config", tmp_path / "config")))
    path = tmp_path / "config" / "00000001.revision"
    path.write_bytes(path.read_bytes()[:-14])
    with pytest.raises(ConfigError, match=r"00000001\.revision is damaged"):
        store.read(1)
    assert [entry.revision for entry, _ in store.newest_first()] == [1]


def copy_content(path: Path) -> bytes:
    return CHECKSUM.sub(b"", copy_of(path).read_bytes())


def edit(path: Path, old: bytes = b"", new: bytes = b"") -> None:
    """As the guide says."""
    path.write_bytes(CHECKSUM.sub(b"", path.read_bytes()).replace(old, new))


def test_valid_files_without_checksums_are_accepted(written: Path, tmp_path: Path) -> None:
    data_dir = shutil.copytree(written, tmp_path / "data")
    for pattern in FILES:
        for path in data_dir.glob(pattern):
            edit(path)
    assert damaged_files(data_dir, "ann") == damaged_files(FORMAT_1, "ann") == ()


@pytest.mark.parametrize(
    ("file", "old", "new"),
    [
        ("proxies.json", b"http://", b"htp://"),
        ("proxies.json", b"shop.localhost", b"shop localhost"),
        ("proxies.json", b'"networks"', b'"netwroks"'),
        ("proxies.json", b'"proxies"', b'"proxys"'),
        ("proxies.json", b'"name":"shop"', b'"name":"store"'),
        ("proxies.json", b'"mappings":{}', b'"mappings":{"m":{"entry":{"path":"a b","to":"ann","url":"http://a:1"}}}'),
        ("auth/tokens.json", b"publish:a", b"pubish:a"),
        ("auth/tokens.json", b'"created_at"', b'"expire_at"'),
        ("identity/known.json", b"0000", b"000"),
        ("authority/register.json", b'"key": "', b'"key": "00'),
        ("identity.key", b"MC4C", b"MC4"),
        ("config/*.revision", b"1700000000.0", b"1700000000000"),
    ],
    indirect=["file"],
)
def test_invalid_edit_is_named_and_its_copy_stays(file: Path, tmp_path: Path, old: bytes, new: bytes) -> None:
    good = file.read_bytes()
    edit(file, old, new)
    (damage,) = damaged_files(tmp_path, "ann")
    assert f"{file} is damaged" in damage and "restores its last good copy" in damage
    assert copy_of(file).read_bytes() == good


@pytest.mark.parametrize("file", ["proxies.json"], indirect=True)
def test_role_that_restarts_after_an_invalid_edit_uses_the_copy(file: Path) -> None:
    edit(file, b"http://", b"htp://")
    assert load_file(file, partial(decode_entries, own_node="ann")).proxies == {"shop": SHOP}
    assert b"http://" in copy_of(file).read_bytes()


def test_invalid_copy_is_not_offered(tmp_path: Path) -> None:
    store_file(tmp_path / "proxies.json", msgspec.json.encode(Entries({"other": SHOP})))
    assert "restore it from a backup" in damaged_files(tmp_path, "ann")[0]


@pytest.mark.parametrize("name", ["node.crt", "authority.crt"])
def test_certificate_with_a_wrong_signature_does_not_replace_its_copy(written: Path, tmp_path: Path, name: str) -> None:
    data_dir = shutil.copytree(written, tmp_path / "data")
    path = data_dir / "identity" / name
    good = from_pem(path.read_bytes())
    path.write_bytes(to_pem(good[:-8] + bytes(8)))
    assert good in load_certificates(data_dir)
    assert f"{path} is damaged" in damaged_files(data_dir, "ann")[0]


def test_first_file_stays_on_a_disk_without_hard_links(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def link(*_: object) -> None:
        raise OSError(errno.EPERM, "Operation not permitted")

    monkeypatch.setattr(os, "link", link)
    assert [make_file(tmp_path / "key", data) for data in (b"first", b"second")] == [True, False]
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [b"first"]


def test_disk_that_ignores_modes_is_unfit_for_keys(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert unfit_for_keys(tmp_path) == ""
    monkeypatch.setattr(os, "fsync", lambda descriptor: os.fchmod(descriptor, 0o755))
    assert "umask=077" in unfit_for_keys(tmp_path)
    assert not list(tmp_path.iterdir())


def test_reader_is_told_when_it_gets_the_copy(tmp_path: Path) -> None:
    path = tmp_path / "job.json"
    store_file(path, b'{"bytes":1}')
    path.write_text('{"bytes":one}')
    reasons: list[str] = []
    assert load_file(path, msgspec.json.decode, on_copy=reasons.append) == {"bytes": 1}
    assert "copy of job.json is used" in reasons[0]
