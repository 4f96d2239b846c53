"""`majula restore --check`, and the restore of an archive whose hashes are right although a part is damaged."""

from __future__ import annotations

import gzip
import os
import subprocess
from pathlib import Path

import pytest

from majula.admin.backup import archive_check, restore
from majula.admin.backup.archive import NamedFile
from majula.admin.backup.archive_check import check_archive
from majula.admin.backup.restore import RestoreOptions, place_files
from majula.api import folders
from majula.datadir import with_checksum
from majula.raft.store import RETURNING
from majula.runner.exits import BAD_ARCHIVE, CANNOT_WRITE, INCOMPLETE, OK, USAGE, NodeExit
from tests.named import REPOSITORY
from tests.small_disk import mounted
from tests.unit.admin.backup.archives import ENTRIES, JOBS, STORED, WRONG_ROW, enter, refusal, repacked

__all__ = ["enter"]  # a fixture

pytestmark = pytest.mark.slow

CONFIGURATION = ENTRIES["majula.yaml"]
CHANNEL = b"channels: [{type: server, listen_addr: '127.0.0.1:7001'}]\n"

LOST_PAGES = {JOBS: ENTRIES[JOBS][:8_192].ljust(len(ENTRIES[JOBS]), b"\0")}
CUT_GROUP = {"raft/orders": ENTRIES["raft/orders"][:100]}


@pytest.fixture
def check(enter, tmp_path, monkeypatch, capsys):
    """Returns the exit code and all output, for a user without a node. No check may leave a file."""
    home, temporary = enter("ada"), tmp_path / "tmp"
    temporary.mkdir()
    monkeypatch.setenv("TMPDIR", str(temporary))

    def check(content: bytes) -> tuple[int, str]:
        Path("a.tar").write_bytes(content)
        try:
            check_archive("a.tar")
        except NodeExit as error:
            return error.code, capsys.readouterr().out + error.reason
        finally:
            assert [*home.iterdir(), *temporary.iterdir()] == []
        return OK, capsys.readouterr().out

    return check


def without(*names: str) -> dict[str, bytes]:
    return {name: content for name, content in ENTRIES.items() if name.removesuffix(".bak") not in names}


def test_whole_archive_is_listed(check, monkeypatch):
    monkeypatch.setattr("time.time", lambda: 1_798_690_872 + 3 * 86_400)
    code, said = check(STORED.read_bytes())
    assert (code, said.splitlines()) == (
        OK,
        [
            "node       vps",
            "made       2026-12-31T04:21:12Z, 3 d ago",
            "version    0.3.0",
            "store      jobs: 4 messages",
            "store      jobs-dead: 1 message",
            "store      readings: 3 messages",
            "store      readings-dead: 0 messages",
            "group      orders: 3 keys, revision 8, voters vps",
            "key        875f:2b63:20da:18a0:6e59:84a5:a543:ec3f",
            "authority  2 members",
            "removed    1 node",
            "tokens     1 active of 2",
            "file       /srv/vps/config/majula/mesh.token",
            "the archive in a.tar is whole",
        ],
    )


def test_member_is_listed_with_its_sites_and_the_end_of_its_certificate(check, monkeypatch):
    monkeypatch.setattr("time.time", lambda: 4e9)
    sites = {"data/proxies.json": (REPOSITORY / "tests/stored/mesh1/house/data/proxies.json").read_bytes()}
    code, said = check(repacked(without("data/authority/authority.key") | sites))
    assert (code, "certificate  expired at 2027-" in said, "office.test shop.test" in said) == (OK, True, True), said


def test_archive_that_tar_has_packed_again_is_whole(check):
    Path("x").mkdir()
    subprocess.run(["tar", "-xf", STORED, "-C", "x"], check=True)
    assert check(subprocess.check_output(["tar", "-c", "-C", "x", "."]))[0] == OK


@pytest.mark.parametrize(
    ("damage", "listed"),
    [(WRONG_ROW, "jobs: UNUSABLE"), (LOST_PAGES, "jobs: UNUSABLE"), (CUT_GROUP, "orders: UNUSABLE")],
    ids=["row", "pages", "group"],
)
def test_damage_that_its_backup_has_not_noticed_makes_an_archive_incomplete(check, damage, listed):
    code, said = check(repacked(ENTRIES | damage))
    assert (code, listed in said, "readings: 3 messages" in said, "whole" in said) == (INCOMPLETE, True, True, False), said
    assert "majula-check" not in said


def test_missing_part_makes_an_archive_incomplete_and_one_that_was_left_out_does_not(check):
    code, said = check(repacked(dict(ENTRIES), left_out=["the store films"]))
    assert (code, "without    the store films" in said) == (OK, True)
    code, said = check(repacked(dict(ENTRIES), missing=["the store far: it is on JetStream"]))
    assert (code, said.endswith("\n  the store far: it is on JetStream")) == (INCOMPLETE, True)


def test_unusable_key_file_makes_an_archive_incomplete_as_its_node_starts_without_it(check):
    tokens = b"tokens: [{name: app, secret: 'file:app.token', scopes: ['*:*']}]\n"
    code, said = check(repacked(ENTRIES | {"majula.yaml": CONFIGURATION + tokens}))
    assert (code, "a key file: the token app admits nobody" in said) == (INCOMPLETE, True), said


BAD = {
    "cut or damaged": STORED.read_bytes()[:-20],
    "differs from its manifest": gzip.decompress(STORED.read_bytes()).replace(b"no such photo", b"no such phot0"),
    "its manifest is damaged": repacked(dict(ENTRIES), made_at=1 << 60),
    "newer version": repacked(ENTRIES | {"data/auth/tokens.json": with_checksum(b'{"version":2}')}),
    "data/identity.key is damaged": repacked(without("data/identity.key") | {"data/identity.key": b""}, missing=["x"]),
    "tokens.json is damaged": repacked(without("data/auth/tokens.json") | {"data/auth/tokens.json": with_checksum(b'{"a":1}')}),
    "with another key": repacked(without("data/identity.key") | {"majula.yaml": CONFIGURATION + CHANNEL}),
    "majula.yaml:13:1: unknown key": repacked(ENTRIES | {"majula.yaml": CONFIGURATION + b"of_a_later_version: 1\n"}),
    "clients must authenticate": repacked(ENTRIES | {"majula.yaml": CONFIGURATION.replace(b"auth: token", b"bind: 0.0.0.0")}),
    "config/mesh.token is empty": repacked(ENTRIES | {"config/mesh.token": b""}),
    "does not fit": repacked(dict(ENTRIES), named_files=[NamedFile(("nats", "password"), "/a", "config/mesh.token")]),
}


@pytest.mark.parametrize("reason", BAD)
def test_archive_whose_node_would_not_run_is_bad(check, reason):
    code, said = check(BAD[reason])
    assert (code, reason in said, "majula-check" in said) == (BAD_ARCHIVE, True, False), said


def test_variables_users_and_folders_of_the_other_machine_are_not_needed(check):
    text = CONFIGURATION.replace(b"file:mesh.token", b"env:NOT_SET") + b"run_dir: $NOT_SET/run\nfiles: [{path: ~nobody-here/a}]\n"
    code, said = check(repacked(ENTRIES | {"majula.yaml": text}, named_files=[]))
    assert (code, "the secret env:NOT_SET" in said, "the shared folder ~nobody-here/a" in said) == (OK, True, True), said


def test_archive_of_a_linux_server_is_whole_on_a_system_without_its_parts(check, monkeypatch):
    for module in ("majula.config.checks.rules", archive_check.__name__):
        monkeypatch.setattr(f"{module}.CAN_FORK_ROLES", False)
        monkeypatch.setattr(f"{module}.HAS_NGINX", False)
        monkeypatch.setattr(f"{module}.HAS_SHARES", False)
    text = CONFIGURATION.replace(b'"single"', b"compact") + b"proxy: {http: '127.0.0.1:7002'}\nfiles: [{path: /srv/photos}]\n"
    code, said = check(repacked(ENTRIES | {"majula.yaml": text}))
    assert (code, "the shared folder /srv/photos" in said) == (OK, True), said


@pytest.mark.parametrize("more", [{}, {"data/auth/tokens.json": with_checksum(b'{"version":2}')}], ids=["listed", "refused"])
@pytest.mark.parametrize("field", ["node_id", "majula", "missing", "left_out"])
def test_text_of_an_archive_neither_controls_the_terminal_nor_forges_a_line(check, field, more):
    text = "\x1b]0;title\x07\x9b2J\r\nforged"
    said = check(repacked(ENTRIES | more, **{field: text if field in ("node_id", "majula") else [text]}))[1]
    assert all(line.isprintable() and not line.startswith("forged") for line in said.split("\n")), said


def test_check_that_cannot_unpack_does_not_call_the_archive_bad(check, tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path / "missing"))
    assert (check(STORED.read_bytes())[0], (tmp_path / "missing").exists()) == (CANNOT_WRITE, False)
    with mounted(tmp_path / "small", kib=64) as disk:
        monkeypatch.setenv("TMPDIR", str(disk))
        assert (check(STORED.read_bytes())[0], list(disk.iterdir())) == (CANNOT_WRITE, [])


@pytest.mark.parametrize("starts", [True, False])
def test_restore_keeps_a_damaged_store_with_the_rest_and_names_its_repair(enter, monkeypatch, starts):
    def start(arguments: list[str]) -> None:
        if not starts:
            raise NodeExit(USAGE, "systemd does not answer")

    enter("ada")
    monkeypatch.setattr(restore.commands, "run", start)
    Path("a.tar").write_bytes(repacked(ENTRIES | WRONG_ROW))
    refused = refusal(restore.restore, RestoreOptions("a.tar"))
    assert (refused.code, "`majula store accept-loss jobs`" in refused.reason) == (INCOMPLETE if starts else USAGE, True)
    assert (folders.data_dir() / "stores/jobs.sqlite3").read_bytes() == WRONG_ROW[JOBS]


def test_restore_of_a_damaged_group_keeps_the_rest_and_founds_no_empty_group(enter):
    enter("ada")
    Path("a.tar").write_bytes(repacked(ENTRIES | CUT_GROUP))
    (missing,) = place_files(RestoreOptions("a.tar"))[0].missing
    assert missing.startswith("the Raft group orders: ")
    assert os.listdir(folders.data_dir() / "raft/orders") == [RETURNING]
    assert (folders.data_dir() / "identity.key").exists()


def test_keys_are_not_unpacked_where_others_could_read_them(check, monkeypatch):
    monkeypatch.setattr("majula.system.files.exposure", lambda *_: "(mode 755)")
    code, said = check(STORED.read_bytes())
    assert (code, "lets other users read keys" in said) == (CANNOT_WRITE, True)
