"""Tokens and audit on disk: what was answered is there, whatever happens."""

from __future__ import annotations

import errno
import json
import os
import re
import signal
import stat
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random
from typing import NoReturn

import pytest

from majula import datadir, storage
from majula.auth import digest_of, store
from majula.auth.operations import AuditRequest, TokenCreateAnswer, TokenCreateRequest
from majula.auth.registry import KEPT_S, AuditNote, ChangeResult, Create, MarkUsed, Revoke, TokenClaim
from majula.auth.store import USES_WRITTEN_S, AuditFiles, TokenStore
from majula.errors import ConfigError, DiskFull, InvalidRequest, MajulaError, Unauthorized, Unavailable
from majula.storage import write_synced

NOW = 1_700_000_000.0
ROOT = Path(__file__).parents[3]


def token_store(path: Path, seed: int = 1) -> TokenStore:
    return TokenStore(path, Random(seed).randbytes)


def creation(note: str = "", *, single_use: bool = False) -> Create:
    return Create(TokenCreateRequest(scopes=("publish:a",), note=note, single_use=single_use), "uid:1")


def answer(result: ChangeResult | MajulaError) -> TokenCreateAnswer:
    assert isinstance(result, ChangeResult)
    assert isinstance(result.answer, TokenCreateAnswer)
    return result.answer


def numbers(path: Path, **request: int) -> list[int]:
    return [entry.number for entry in token_store(path).audited(AuditRequest(**request)).entries]


def fail(patch: pytest.MonkeyPatch, number: int, flags: int = os.O_EXCL) -> None:
    """Writes with these flags fail from now on, others do not: O_EXCL writes the tokens, O_APPEND the audit."""

    def write(path: Path, data: bytes, wanted: int) -> None:
        if wanted == flags:
            raise OSError(number, os.strerror(number))
        write_synced(path, data, wanted)

    replace_writes(patch, write)


def replace_writes(patch: pytest.MonkeyPatch, write: Callable[[Path, bytes, int], None]) -> None:
    for module in (storage, datadir):
        patch.setattr(module, "write_synced", write)


# --- what is kept


def test_nothing_is_made_before_the_first_change(tmp_path: Path) -> None:
    found = token_store(tmp_path)
    assert found.commit([Revoke("tok-x", "uid:1")], NOW)[0].__class__.__name__ == "NotFound"
    assert list(tmp_path.iterdir()) == []


def test_changes_are_there_after_a_restart(tmp_path: Path) -> None:
    made = [answer(result) for result in token_store(tmp_path).commit([creation("one"), creation("two")], NOW)]
    token_store(tmp_path).commit([Revoke(made[0].token.id, "uid:2")], NOW + 1)
    found = token_store(tmp_path)
    assert [line.note for line in found.registry] == ["one", "two"]
    assert set(found.registry.entries(NOW)) == {digest_of(made[1].secret)}


def test_files_are_private(tmp_path: Path) -> None:
    token_store(tmp_path).commit([creation()], NOW)
    modes = {path.name: stat.S_IMODE(path.stat().st_mode) for path in (tmp_path / "auth", *(tmp_path / "auth").iterdir())}
    assert modes.pop("auth") == 0o700
    assert modes == dict.fromkeys(("tokens.json", "tokens.json.bak", "audit.jsonl", "audit.jsonl.bak"), 0o600)


def test_secret_is_in_no_file(tmp_path: Path) -> None:
    secret = answer(token_store(tmp_path).commit([creation()], NOW)[0]).secret
    assert all(secret[4:].encode() not in path.read_bytes() for path in (tmp_path / "auth").iterdir())


def test_each_change_has_its_entry_in_the_audit(tmp_path: Path) -> None:
    found = token_store(tmp_path)
    made = answer(found.commit([creation(single_use=True)], NOW)[0])
    found.commit(
        [TokenClaim(made.token.id, "s1", "ann"), TokenClaim(made.token.id, "s2", "bob"), Revoke(made.token.id, "uid:2")], NOW
    )
    found.note([AuditNote("uid:3", "clients.disconnect", {"client": "ann"})], NOW)
    entries = token_store(tmp_path).audited(AuditRequest()).entries
    assert [(entry.number, entry.who, entry.what) for entry in entries] == [
        (4, "uid:3", "clients.disconnect"),
        (3, "uid:2", "tokens.revoke"),
        (2, made.token.id, "tokens.spend"),
        (1, "uid:1", "tokens.create"),
    ]


def test_changes_that_come_together_are_one_write(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    written: list[str] = []

    def write(path: Path, data: bytes, flags: int) -> None:
        written.append(path.name)
        write_synced(path, data, flags)

    found = token_store(tmp_path)
    found.commit([creation()], NOW)
    replace_writes(monkeypatch, write)
    assert len(found.commit([creation() for _ in range(50)], NOW)) == 50
    assert [re.sub(r"^\.|\.\d+\.[0-9a-f]{8}$", "", name) for name in written] == ["audit.jsonl", "tokens.json.bak", "tokens.json"]


def test_last_use_is_not_worth_a_write_of_its_own_until_some_minutes_have_passed(tmp_path: Path) -> None:
    found = token_store(tmp_path)
    token = answer(found.commit([creation()], NOW)[0]).token.id
    found.commit([MarkUsed({token: NOW + 1})], NOW + 1)
    assert found.registry.get(token).last_used_at == NOW + 1
    assert token_store(tmp_path).registry.get(token).last_used_at == 0
    found.commit([MarkUsed({token: NOW + USES_WRITTEN_S})], NOW + USES_WRITTEN_S)
    assert token_store(tmp_path).registry.get(token).last_used_at == NOW + USES_WRITTEN_S


def test_last_use_is_written_when_the_vault_is_closed(tmp_path: Path) -> None:
    found = token_store(tmp_path)
    token = answer(found.commit([creation()], NOW)[0]).token.id
    found.commit([MarkUsed({token: NOW + 1})], NOW + 1)
    found.close(NOW + 1)
    assert token_store(tmp_path).registry.get(token).last_used_at == NOW + 1


def test_last_use_is_written_once_however_many_commits_and_closes_follow(tmp_path, monkeypatch):
    found = token_store(tmp_path)
    token = answer(found.commit([creation()], NOW)[0]).token.id
    found.commit([MarkUsed({token: NOW + 1})], NOW + 1)
    found.commit([MarkUsed({})], NOW + 2)
    found.close(NOW + 2)
    assert token_store(tmp_path).registry.get(token).last_used_at == NOW + 1
    replace_writes(monkeypatch, lambda path, *_: pytest.fail(f"{path} is written"))
    found.close(NOW + 3)
    found.commit([MarkUsed({})], NOW + 2 * USES_WRITTEN_S)


@pytest.mark.parametrize(("stepped_s", "notes"), [(0.0, ["new"]), (KEPT_S, ["old", "new"])])
def test_change_forgets_tokens_that_ended_a_month_ago_unless_the_clock_has_stepped(tmp_path, stepped_s, notes):
    found = token_store(tmp_path)
    token = answer(found.commit([creation("old")], NOW)[0]).token.id
    found.commit([Revoke(token, "uid:1")], NOW)
    found.commit([creation("new")], NOW + KEPT_S, stepped_s=stepped_s)
    assert [record.note for record in token_store(tmp_path).registry] == notes


def watch_syncs(patch):
    """The folders that the store syncs from now on, each with the names that it has then."""
    synced = []
    patch.setattr(store, "sync_directory", lambda folder: synced.append((folder, {path.name for path in folder.iterdir()})))
    return synced


@pytest.mark.parametrize(
    "write",
    [lambda found: found.commit([creation()], NOW), lambda found: found.note([AuditNote("uid:1", "a.b", {})], NOW)],
    ids=["change", "note"],
)
def test_first_write_makes_the_new_folder_outlast_a_power_cut(tmp_path, monkeypatch, write):
    synced = watch_syncs(monkeypatch)
    found = token_store(tmp_path)
    write(found)
    write(found)
    assert [names for folder, names in synced if folder == tmp_path] == [{"auth"}]


# --- what cannot be stored has not happened


def test_note_that_was_written_but_not_synced_is_refused_and_removed(tmp_path, monkeypatch):
    def write(path, data, flags):
        write_synced(path, data, flags)
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    found = token_store(tmp_path)
    found.note([AuditNote("uid:1", "a.b", {})], NOW)
    with monkeypatch.context() as broken:
        replace_writes(broken, write)
        with pytest.raises(Unavailable):
            found.note([AuditNote("uid:1", "c.d", {})], NOW)
    assert [entry.what for entry in found.audited(AuditRequest()).entries] == ["a.b"]


@pytest.mark.parametrize(
    ("number", "error"), [(errno.ENOSPC, DiskFull), (errno.EDQUOT, DiskFull), (errno.EFBIG, DiskFull), (errno.EIO, Unavailable)]
)
@pytest.mark.parametrize("flags", [os.O_EXCL, os.O_APPEND], ids=["tokens", "audit"])
def test_change_that_cannot_be_stored_is_refused_and_has_no_entry(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int, error: type[MajulaError], flags: int
) -> None:
    found = token_store(tmp_path)
    token = answer(found.commit([creation()], NOW)[0]).token.id
    with monkeypatch.context() as broken:
        fail(broken, number, flags)
        assert isinstance(found.commit([Revoke(token, "uid:1")], NOW)[0], error)
    assert found.registry.get(token).revoked_at == 0
    assert numbers(tmp_path) == [1]
    assert isinstance(found.commit([Revoke(token, "uid:1")], NOW)[0], ChangeResult)
    assert numbers(tmp_path) == [2, 1]


def test_claim_after_one_that_could_not_be_stored_may_win(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    found = token_store(tmp_path)
    token = answer(found.commit([creation(single_use=True)], NOW)[0]).token.id
    claims = [TokenClaim(token, "s1"), TokenClaim(token, "s2"), TokenClaim("tok-none", "s3")]
    with monkeypatch.context() as broken:
        fail(broken, errno.ENOSPC)
        assert [type(result) for result in found.commit(claims, NOW)] == [DiskFull, DiskFull, Unauthorized]
    assert [type(result) for result in found.commit(claims[1:], NOW)] == [ChangeResult, Unauthorized]


def test_what_is_wrong_by_itself_is_told_also_where_nothing_can_be_stored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    found = token_store(tmp_path)
    fail(monkeypatch, errno.ENOSPC)
    wrong = Create(TokenCreateRequest(scopes=()), "uid:1")
    assert [type(result) for result in found.commit([wrong, creation()], NOW)] == [InvalidRequest, DiskFull]


def test_directory_that_cannot_be_synced_leaves_the_vault_to_be_opened_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def broken_sync(path: Path) -> NoReturn:
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    found = token_store(tmp_path)
    found.commit([creation("one")], NOW)
    with monkeypatch.context() as broken:
        broken.setattr(store, "sync_directory", broken_sync)
        with pytest.raises(OSError, match="Input/output"):
            found.commit([creation("two")], NOW)
    assert [record.note for record in token_store(tmp_path).registry] == ["one", "two"]


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """A directory on a disk of 64 KiB."""
    path = tmp_path / "small"
    path.mkdir()
    if os.geteuid() or subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64k", "tmpfs", path], check=False).returncode:
        pytest.skip("needs root, to mount a small tmpfs")
    yield path
    subprocess.run(["umount", path], check=True)


def test_full_disk_refuses_changes_and_reads_go_on(small_disk: Path) -> None:
    found = token_store(small_disk)
    token = answer(found.commit([creation()], NOW)[0]).token.id
    ballast = small_disk / "ballast"
    _fill(ballast)
    results = [found.commit([creation("x" * 200) for _ in range(50)], NOW)[0], found.commit([Revoke(token, "u")], NOW)[0]]
    assert isinstance(results[0], DiskFull)
    assert results[0].status == 507
    assert next(iter(found.registry)).id == token
    assert found.audited(AuditRequest()).entries[-1].number == 1
    assert not list((small_disk / "auth").glob(".*"))
    with pytest.raises(DiskFull):
        found.note([AuditNote("u", "a.b", {"x": "y" * 3_000})] * 3, NOW)
    ballast.unlink()
    assert isinstance(found.commit([Revoke(token, "u")], NOW)[0], ChangeResult)
    assert token_store(small_disk).registry.get(token).state(NOW) == "revoked"
    entries = token_store(small_disk).audited(AuditRequest()).entries
    assert [entry.number for entry in entries] == list(range(len(entries), 0, -1))


def _fill(path: Path) -> None:
    with path.open("wb", buffering=0) as file:
        try:
            while True:
                file.write(bytes(1_024))
        except OSError:
            return


# --- after a crash


_WRITER = """
import os, sys, secrets, time
from pathlib import Path
from majula.auth.registry import Create, Revoke
from majula.auth.operations import TokenCreateRequest
from majula.auth.store import TokenStore
token_store = TokenStore(Path(sys.argv[1]), secrets.token_bytes)
while True:
    (made,) = token_store.commit([Create(TokenCreateRequest(scopes=("publish:a",)), "uid:1")], time.time())
    os.write(1, f"made {made.answer.token.id}\\n".encode())  # one write: `print` may be killed within a line
    if len(token_store.registry) % 3 == 0:
        token_store.commit([Revoke(made.answer.token.id, "uid:1")], time.time())
        os.write(1, f"revoked {made.answer.token.id}\\n".encode())
"""


@pytest.mark.slow
def test_killed_at_any_moment_it_has_everything_that_it_had_answered(tmp_path: Path) -> None:
    random = Random(4)
    said: list[list[str]] = []
    for _ in range(4):
        with subprocess.Popen([sys.executable, "-c", _WRITER, tmp_path], stdout=subprocess.PIPE, text=True, cwd=ROOT) as writer:
            assert writer.stdout is not None
            said.append(writer.stdout.readline().split())
            said += [writer.stdout.readline().split() for _ in range(random.randrange(40))]
            writer.send_signal(signal.SIGKILL)
            said += [line.split() for line in writer.stdout]
        found = token_store(tmp_path)
        state = {record.id: record.state(time.time()) for record in found.registry}
        revoked = {token for what, token in said if what == "revoked"}
        assert {token for what, token in said if what == "made"} <= set(state)
        assert all(state[token] == "revoked" for token in revoked)
        entries = found.audited(AuditRequest(limit=1_024)).entries
        assert [entry.number for entry in entries] == list(range(len(entries), 0, -1))
        assert set(state) <= {entry.detail["token"] for entry in entries}


@pytest.mark.parametrize("torn", [b'{"number":3,"at":"20', b"\xff", b'{"number":3}'])
def test_torn_last_line_is_cut_off(tmp_path: Path, torn: bytes) -> None:
    token_store(tmp_path).commit([creation(), creation()], NOW)
    path = tmp_path / "auth" / "audit.jsonl"
    whole = path.read_bytes()
    path.write_bytes(whole + torn)
    found = token_store(tmp_path)
    assert path.read_bytes() == whole
    found.note([AuditNote("u", "a.b", {})], NOW)
    assert numbers(tmp_path) == [3, 2, 1]


@pytest.mark.parametrize("data", [b"{", b'{"version":1,"tokens":[]}'[:-1], b"\x00" * 100])
def test_damaged_tokens_stop_the_start_and_the_file_is_named(tmp_path: Path, data: bytes) -> None:
    (tmp_path / "auth").mkdir()
    (tmp_path / "auth" / "tokens.json").write_bytes(data)
    with pytest.raises(ConfigError, match=r"tokens\.json is damaged"):
        token_store(tmp_path)


def test_old_copy_of_damaged_tokens_undoes_no_revocation(tmp_path: Path) -> None:
    found, path = token_store(tmp_path), tmp_path / "auth" / "tokens.json"
    revoked, kept = (answer(one).token.id for one in found.commit([creation(), creation()], NOW))
    old = path.read_bytes()
    found.commit([Revoke(revoked, "uid:1")], NOW)
    datadir.copy_of(path).write_bytes(old)
    path.write_bytes(b"")
    assert {one.id: one.state(NOW) for one in token_store(tmp_path).registry} == {revoked: "revoked", kept: "active"}


def test_tokens_of_a_newer_version_stop_the_start(tmp_path: Path) -> None:
    (tmp_path / "auth").mkdir()
    (tmp_path / "auth" / "tokens.json").write_text('{"version":2,"accounts":[]}')
    with pytest.raises(ConfigError, match=r"tokens\.json was written by a newer version of Majula \(it has format 2"):
        token_store(tmp_path)


def test_file_that_cannot_be_read_stops_the_start_and_is_named(tmp_path: Path) -> None:
    (tmp_path / "auth" / "tokens.json").mkdir(parents=True)
    with pytest.raises(ConfigError, match=r"tokens\.json cannot be read"):
        token_store(tmp_path)


# --- the audit's files


def audit_files(path: Path) -> AuditFiles:
    return AuditFiles(path, file_bytes=1_000, files=3)


def test_audit_is_kept_in_files_of_bounded_size_and_number(tmp_path: Path) -> None:
    files = audit_files(tmp_path)
    for _ in range(100):
        files.append([AuditNote("uid:1", "a.b", {})], NOW)
    assert sorted(path.name for path in tmp_path.iterdir()) == [
        name for log in ("audit.1.jsonl", "audit.2.jsonl", "audit.jsonl") for name in (log, f"{log}.bak")
    ]
    assert all(path.stat().st_size < 1_200 for path in tmp_path.iterdir())


def test_audit_is_read_across_its_files(tmp_path: Path) -> None:
    files = audit_files(tmp_path)
    for _ in range(25):
        files.append([AuditNote("uid:1", "a.b", {})], NOW)
    assert [entry.number for entry in files.read(limit=20)] == list(range(25, 5, -1))
    assert [entry.number for entry in files.read(before=20, limit=3)] == [19, 18, 17]


def test_numbers_go_on_after_a_restart_also_where_the_newest_file_is_empty(tmp_path: Path) -> None:
    files = audit_files(tmp_path)
    for _ in range(12):
        files.append([AuditNote("uid:1", "a.b", {})], NOW)
    (tmp_path / "audit.1.jsonl").unlink(missing_ok=True)
    (tmp_path / "audit.jsonl").rename(tmp_path / "audit.1.jsonl")
    assert audit_files(tmp_path).number == 12


def test_entry_that_is_taken_back_is_gone_and_its_number_free(tmp_path: Path) -> None:
    files = audit_files(tmp_path)
    files.append([AuditNote("uid:1", "a.b", {})], NOW)
    files.take_back(files.append([AuditNote("uid:1", "c.d", {})] * 3, NOW))
    files.append([AuditNote("uid:1", "e.f", {})], NOW)
    assert [(entry.number, entry.what) for entry in files.read()] == [(2, "e.f"), (1, "a.b")]


def test_negative_page_of_the_audit_is_refused(tmp_path: Path) -> None:
    with pytest.raises(InvalidRequest):
        token_store(tmp_path).audited(AuditRequest(before=-1))


def test_audit_is_a_json_object_a_line(tmp_path: Path) -> None:
    token_store(tmp_path).commit([creation("ä")], NOW)
    (line,) = (tmp_path / "auth" / "audit.jsonl").read_text().splitlines()
    assert json.loads(line)["what"] == "tokens.create"


def test_busy_election_client_displaces_no_change_of_tokens_or_configuration(tmp_path: Path) -> None:
    files = audit_files(tmp_path)
    changes = files.append([AuditNote("uid:1", "tokens.revoke", {}), AuditNote("uid:1", "tunnels.remove", {"revision": 2})], NOW)
    for _ in range(10):
        files.append([AuditNote("tok-a", "elections.join", {})] * 10, NOW)
    assert audit_files(tmp_path).read(before=50) == changes[::-1]


def test_rotation_of_routine_entries_alone_leaves_no_damaged_file(tmp_path: Path) -> None:
    (tmp_path / "auth").mkdir()
    files = audit_files(tmp_path / "auth")
    for _ in range(5):
        files.append([AuditNote("tok-a", "elections.join", {})] * 10, NOW)
    assert datadir.find_damage(tmp_path) == ()


NOTE = AuditNote("uid:1", "a.b", {})


def test_entry_has_the_time_of_its_note_or_else_that_of_its_writing(tmp_path):
    entries = audit_files(tmp_path).append([NOTE._replace(at=NOW - 20), NOTE], NOW)
    assert [entry.at for entry in entries] == ["2023-11-14T22:13:00.000Z", "2023-11-14T22:13:20.000Z"]


def test_rest_of_a_failed_write_does_not_damage_the_next_entry(tmp_path):
    files = audit_files(tmp_path)
    files.append([NOTE], NOW)
    with (tmp_path / "audit.jsonl").open("ab") as file:
        file.write(b'{"number":2,"at":"20')
    files.append([NOTE], NOW)
    assert [entry.number for entry in files.read()] == [2, 1]


def test_entries_that_a_crash_has_left_in_two_files_are_read_once(tmp_path):
    files = audit_files(tmp_path)
    files.append([NOTE] * 2, NOW)
    (tmp_path / "audit.1.jsonl").write_bytes((tmp_path / "audit.jsonl").read_bytes())
    assert [entry.number for entry in files.read()] == [2, 1]


def test_older_file_that_cannot_be_read_spoils_only_the_pages_that_reach_it(tmp_path):
    found = token_store(tmp_path)
    found.note([NOTE] * 2, NOW)
    (tmp_path / "auth" / "audit.1.jsonl").mkdir()
    assert len(found.audited(AuditRequest(limit=2)).entries) == 2
    with pytest.raises(Unavailable, match="the audit cannot be read"):
        found.audited(AuditRequest(limit=3))


def test_rotation_is_on_disk_before_a_new_file_takes_the_name_of_the_full_one(tmp_path, monkeypatch):
    files = audit_files(tmp_path)
    files.append([NOTE] * 20, NOW)
    synced = watch_syncs(monkeypatch)
    files.append([NOTE], NOW)
    assert synced == [(tmp_path, {"audit.1.jsonl", "audit.1.jsonl.bak"})]


def test_page_of_the_audit_has_0_to_1024_entries(tmp_path):
    found = token_store(tmp_path)
    found.note([NOTE] * 1_025, NOW)
    assert [len(found.audited(AuditRequest(limit=limit)).entries) for limit in (0, 2, 5_000)] == [0, 2, 1_024]
    with pytest.raises(InvalidRequest):
        found.audited(AuditRequest(limit=-1))
