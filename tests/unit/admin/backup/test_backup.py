"""`majula backup` of a stopped node, and `majula restore` up to the start. The node is that of the stored archive."""

from __future__ import annotations

import bz2
import errno
import gzip
import io
import lzma
import os
import shutil
import sqlite3
import subprocess
import tarfile
import tracemalloc
from collections.abc import Iterator
from contextlib import closing
from fnmatch import fnmatchcase
from pathlib import Path

import pytest
from msgspec import inspect

from majula.actors.io import proxy_file
from majula.admin.backup import restore
from majula.admin.backup.create import LEFT_OUT, BackupOptions, backup, named_files
from majula.admin.backup.databases import Databases
from majula.admin.backup.next_steps import left_to_do
from majula.admin.backup.restore import RestoreOptions, place_files
from majula.admin.machine import background
from majula.api import folders
from majula.api.node_status import ListenerLine
from majula.config import NodeConfig, load_node_config
from majula.config.changes.editing import edited
from majula.datadir import CACHES, FILES, store_file, with_checksum
from majula.errors import Unavailable
from majula.identity.files import load_authority
from majula.identity.keys import SEED_BYTES, NodeKeys
from majula.raft.effects import Write
from majula.raft.store import RETURNING, Store, read_state
from majula.runner.exits import BAD_ARCHIVE, BAD_CONFIG, CANNOT_WRITE, INCOMPLETE, USAGE, NodeExit
from majula.signaling.forward_proxy import ProxyVariables
from majula.store.lineage import is_backup
from majula.system import files
from majula.topics.retained_file import DAMAGED, FILE, RetainedFile
from tests.named import REPOSITORY
from tests.small_disk import mounted
from tests.statuses import node_status
from tests.unit.admin.backup.archives import Enter, enter, entries_of, refusal, repacked

__all__ = ["enter"]  # a fixture

pytestmark = pytest.mark.slow

STORED = REPOSITORY / "tests/stored/backup1.tar.gz"
WHOLE = gzip.decompress(STORED.read_bytes())
ON_JETSTREAM = {
    "nats": {"servers": ["nats://127.0.0.1:4222"], "site": "x"},
    "stores": {"far": {"name": "far", "kind": "log", "engine": "nats"}},
}


@pytest.fixture
def data(enter: Enter) -> Path:
    """Of the stopped node of the present user."""
    enter("ada")
    place_files(RestoreOptions(str(STORED)))
    return folders.data_dir()


def change(values: dict) -> None:
    folders.node_file().write_bytes(edited(folders.node_file().read_bytes(), values))


def refused_archive(home: Path, content: bytes) -> NodeExit:
    Path("bad.tar").write_bytes(content)
    refused = refusal(place_files, RestoreOptions("bad.tar"))
    assert list(home.iterdir()) == []
    return refused


def messages_in(data: Path) -> int:
    with closing(sqlite3.connect(data / "stores/jobs.sqlite3")) as connection:
        return connection.execute("SELECT count(*) FROM messages").fetchone()[0]


def test_archive_of_format_1_is_restored_with_void_invites_and_revisions_above_all_former(data: Path) -> None:
    config = load_node_config(folders.node_file(), directory=folders.node_file().parent).config
    assert (config.node_id, config.data_dir, len(config.token)) == ("vps", str(data), 32)
    assert b'"node": "home"' in entries_of(WHOLE)["data/authority/register.json"]
    assert load_authority(data).register.invites == {}
    assert messages_in(data) == 1
    with closing(Store(Path(config.raft[0].dbpath))) as store:
        assert (store.summary.rows, read_state(store).revision > 10**12) == (1, True)
    assert not [path for path in Path.home().rglob("*") if path.stat().st_mode & 0o077]


def test_each_kind_of_file_is_taken_or_named_as_left_out(data: Path) -> None:
    page = (REPOSITORY / "docs/reference/data-directory.md").read_text("utf-8")
    table = page.partition("| in `data_dir` |")[2].partition("\n\n")[0]
    documented = [word for row in table.splitlines()[2:] for word in row.split("|")[1].split("`")[1::2]]
    names = {name.replace("*", "x") + "x" * name.endswith("/") for name in (*FILES, *CACHES, *documented)}
    names |= {"of/a/later/feature", "stores/old.sqlite3.damaged-1", ".hidden"}
    with closing(RetainedFile(data / "retained.sqlite3")) as file:
        file.write({}, is_whole=True)
    for name in names:
        if not (data / name).exists():
            (data / name).parent.mkdir(parents=True, exist_ok=True)
            (data / name).write_bytes(with_checksum(b'{"version":1}\n' if name.endswith("l") else b'{"version":1}'))
    (data / "auth/auditx.jsonl").unlink()
    (data / "auth/audit.1.jsonl").write_bytes((data / "auth/audit.jsonl").read_bytes())
    (data / ".proxies.json.123.0a1b2c3d").touch()
    backup(BackupOptions("a.tar"))
    taken = {name.removeprefix("data/") for name in entries_of(Path("a.tar").read_bytes())}
    there = {str(path.relative_to(data)) for path in data.rglob("*") if path.is_file()}
    left = {name.partition("/")[0] for name in there - taken}
    assert left == {"node.lock", "flight", "transfers", "raft", "authority", ".proxies.json.123.0a1b2c3d", DAMAGED}
    for name in there - taken:
        assert any(fnmatchcase(name, pattern) or name.startswith(f"{pattern}/") for pattern in LEFT_OUT), name


def test_archive_has_the_retained_values_of_a_killed_node_and_no_trace_of_removed_ones(data: Path, tmp_path: Path) -> None:
    with closing(RetainedFile(tmp_path / FILE)) as file:
        file.write({"door": b"open", "code": b"the code is 4711" * 1_000}, is_whole=True)
        file.write({"code": None})
        for name in (FILE, f"{FILE}-wal"):
            shutil.copy(tmp_path / name, data)
    backup(BackupOptions("a.tar"))
    assert b"4711the" not in Path("a.tar").read_bytes()
    Path("copy").write_bytes(entries_of(Path("a.tar").read_bytes())[f"data/{FILE}"])
    with closing(RetainedFile(Path("copy"))) as file:
        assert file.read().records == {"door": b"open"}


def test_damaged_file_of_retained_values_makes_the_archive_incomplete(data: Path) -> None:
    (data / FILE).write_bytes(b"garbage" * 1_000)
    refused = refusal(backup, BackupOptions("a.tar"))
    assert refused.code == INCOMPLETE
    assert f"some retained values: {data / FILE} is damaged" in refused.reason


def test_each_path_of_the_configuration_is_a_file_that_is_taken_or_a_known_folder() -> None:
    def paths(kind: inspect.Type, key: str) -> Iterator[tuple[str, str]]:
        if isinstance(kind, inspect.Metadata):
            reader = (kind.extra or {}).get("kind")
            if reader in ("path", "optional_path", "secret", "public_key"):
                yield key, "x" if "path" in reader else "file:x"
            yield from paths(kind.type, key)
        for inner in (*getattr(kind, "types", ()), *filter(None, [getattr(kind, "item_type", None)])):
            yield from paths(inner, key)
        for field in getattr(kind, "fields", ()):
            yield from paths(field.type, field.encode_name)

    others = {key for key, value in paths(inspect.type_info(NodeConfig), "") if not list(named_files({key: value}))}
    assert others == {"data_dir", "run_dir", "dbpath", "path", "challenge_dir", "dir"}


def test_node_of_a_file_moves_to_another_user_with_the_files_that_it_names(data: Path, enter: Enter, monkeypatch) -> None:
    old = Path("old").absolute()
    old.mkdir()
    data.rename(old / "state")
    for name in ("old/etc/a.pem", "old/b/a.pem", "system.pem"):
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text(name)
    (old / "etc/node.yaml").write_text(
        f"""# mine
node_id: vps
token: env:MESH_TOKEN
data_dir: state
run_dir: {old}/run
majula_servers: [{{port: 18080, native: {{unix: {old}/run/s}}}}]
files: [{{path: photos}}]
proxy: {{ca_file: {old.parent}/system.pem, certificates: [{{cert_file: etc/a.pem, key_file: b/a.pem}}]}}
"""
    )
    monkeypatch.chdir(old)
    backup(BackupOptions("../a.tar", config="etc/node.yaml"))
    monkeypatch.chdir(old.parent)
    shutil.rmtree(old)
    home = enter("bob")
    refused = refusal(place_files, RestoreOptions("a.tar"))
    assert (refused.code, "MESH_TOKEN" in refused.reason, list(home.iterdir())) == (BAD_CONFIG, True, [])

    monkeypatch.setenv("MESH_TOKEN", os.urandom(32).hex())
    manifest, config, moved = place_files(RestoreOptions("a.tar"))
    (certificate,) = config.proxy.certificates
    for path, content in ((certificate.cert_file, "old/etc/a.pem"), (certificate.key_file, "old/b/a.pem")):
        assert (Path(path).read_text(), Path(path).is_relative_to(home)) == (content, True)
    assert config.proxy.ca_file == f"{old.parent}/system.pem"
    assert str(old) not in config.data_dir + config.run_dir + config.majula_servers[0].native.unix
    assert folders.node_file().read_text().startswith("# mine")
    steps = "\n".join(left_to_do(config, manifest, moved, archive_name="a.tar", has_service=False))
    assert f"{old}/photos is missing" in steps
    assert f"a copy of {old}/b/a.pem" in steps


def steps_after_a_restore(enter: Enter) -> str:
    backup(BackupOptions("a.tar"))
    enter("bob")
    manifest, config, moved = place_files(RestoreOptions("a.tar"))
    return "\n".join(left_to_do(config, manifest, moved, archive_name="a.tar", has_service=False))


def test_restored_server_is_told_its_former_addresses_and_the_command_that_moves_it(data: Path, enter: Enter) -> None:
    change({"public": {"former": ["localhost:7000"]}})
    steps = steps_after_a_restore(enter)
    for words in ("`majula up --public NEW`", "dial localhost:7000", "TCP 7001", "UDP 7000", "has left 127.0.0.1:12354"):
        assert words in steps


def test_restored_member_is_told_of_its_kept_proxy_and_of_a_moved_server(data: Path, enter: Enter, monkeypatch) -> None:
    for name in ("HTTPS_PROXY", "https_proxy"):
        monkeypatch.delenv(name, raising=False)
    dialing = {"type": "client", "listen_addr": None, "remote_addr": "127.0.0.1:7001"}
    change({"public": None, "channels": {"public": dialing}})
    proxy_file.store_variables(data, ProxyVariables("http://ann:hidden@127.0.0.1:3128"))
    steps = steps_after_a_restore(enter)
    assert ("proxy 127.0.0.1:3128" in steps, "hidden" in steps, "server has moved" in steps) == (True, False, True)


def test_backup_has_what_a_killed_store_left_in_its_log_and_changes_no_file(data: Path, enter: Enter) -> None:
    for path in (REPOSITORY / "tests/stored/store2").glob("jobs.*"):
        shutil.copy(path, data / "stores")
    before = {path: path.read_bytes() for path in data.rglob("*") if path.is_file()}
    backup(BackupOptions("a.tar"))
    assert {path: path.read_bytes() for path in data.rglob("*") if path.is_file()} == before
    assert Path("a.tar").stat().st_mode & 0o777 == 0o600
    enter("bob")
    place_files(RestoreOptions("a.tar"))
    assert messages_in(folders.data_dir()) == messages_in(data) > 1
    assert is_backup((folders.data_dir() / "stores/jobs.sqlite3").read_bytes())


def test_backup_finds_the_log_of_a_linked_store_beside_its_target(data: Path, enter: Enter, tmp_path: Path) -> None:
    for path in (REPOSITORY / "tests/stored/store2").glob("jobs.*"):
        shutil.copy(path, tmp_path)
    (data / "stores/jobs.sqlite3").unlink(missing_ok=True)
    (data / "stores/jobs.sqlite3").symlink_to(tmp_path / "jobs.sqlite3")
    backup(BackupOptions("a.tar"))
    enter("bob")
    place_files(RestoreOptions("a.tar"))
    assert messages_in(folders.data_dir()) == messages_in(data) > 1


def test_large_file_takes_little_memory(data: Path, enter: Enter) -> None:
    with closing(sqlite3.connect(data / "stores/jobs.sqlite3")) as connection:
        connection.executescript("CREATE TABLE ballast AS SELECT zeroblob(16 << 20)")
    (data / "large").write_bytes(bytes(16 << 20))
    tracemalloc.start()
    try:
        backup(BackupOptions("a.tar"))
        enter("bob")
        place_files(RestoreOptions("a.tar"))
        assert tracemalloc.get_traced_memory()[1] < 8 << 20
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize(
    ("harm", "named"),
    [
        (lambda data: change(ON_JETSTREAM), "far: it is on JetStream"),
        (lambda data: (data / "stores/jobs.sqlite3").write_bytes(b"x" * 5_000), "the store jobs: "),
        (lambda data: (data / "stores/jobs.sqlite3").unlink(), "the store jobs: "),
        (lambda data: shutil.rmtree(data / "raft"), "the Raft group orders: "),
        (lambda data: (data / "acme").symlink_to("unmounted"), "acme: No such file"),
        (lambda data: (data / "auth/tokens.json").write_bytes(b""), "tokens.json is damaged"),
        (lambda data: change({"proxy": {"ca_file": "gone.pem"}}), "gone.pem: No such file"),
    ],
)
def test_incomplete_archive_is_no_success_and_replaces_no_former_one(data: Path, enter: Enter, harm, named: str) -> None:
    harm(data)
    Path("a.tar").write_bytes(WHOLE)
    refused = refusal(backup, BackupOptions("a.tar"))
    assert (refused.code, named in refused.reason) == (INCOMPLETE, True), refused.reason
    assert Path("a.tar").read_bytes() == WHOLE
    enter("bob")
    assert named in "".join(place_files(RestoreOptions("a.tar.incomplete"))[0].missing)


def flip_a_bit_of_the_job(store: Path) -> None:
    store.write_bytes(store.read_bytes().replace(b"photos.resize", b"photos.resizd"))


def test_archive_with_a_damaged_store_replaces_no_former_one_and_keeps_that_file(data: Path, enter: Enter) -> None:
    Path("a.tar").write_text("former")
    flip_a_bit_of_the_job(data / "stores/jobs.sqlite3")
    refused = refusal(backup, BackupOptions("a.tar"))
    for words in ("row 1 has another checksum", "`majula store accept-loss jobs`", "--without jobs"):
        assert words in refused.reason
    assert (refused.code, Path("a.tar").read_text()) == (INCOMPLETE, "former")
    backup(BackupOptions("a.tar", without=("jobs",)))
    enter("bob")
    assert "accept-loss jobs" in "".join(place_files(RestoreOptions("a.tar.incomplete"))[0].missing)
    assert messages_in(folders.data_dir()) == 1


def test_archive_replaces_no_file_of_another_node(data: Path) -> None:
    other = shutil.copytree(data, "other")
    Path(other, "node.lock").touch()
    assert "among a node's own files" in refusal(backup, BackupOptions("other/auth/tokens.json")).reason


def test_archive_whose_certificate_is_of_another_key_is_incomplete(data: Path) -> None:
    store_file(data / "identity.key", NodeKeys.from_bytes(bytes(SEED_BYTES)).to_pem())
    assert "is of another key" in refusal(backup, BackupOptions("a.tar")).reason


def test_damaged_file_of_a_former_store_can_be_left_out(data: Path) -> None:
    (data / "stores/old.sqlite3").write_bytes(b"x" * 5_000)
    assert "--without old" in refusal(backup, BackupOptions("a.tar")).reason
    backup(BackupOptions("a.tar", without=("old",)))


@pytest.mark.parametrize(("name", "at"), [("jobs.sqlite3-wal", -1), ("jobs.sqlite3", 68)], ids=["last commit", "counter"])
def test_backup_without_the_end_of_a_killed_stores_log_is_incomplete(data: Path, name: str, at: int) -> None:
    for path in (REPOSITORY / "tests/stored/store2").glob("jobs.*"):
        shutil.copy(path, data / "stores")
    content = bytearray((data / "stores" / name).read_bytes())
    content[at] ^= 1
    (data / "stores" / name).write_bytes(content)
    assert f"lacks the end of {data}/stores/jobs.sqlite3-wal" in refusal(backup, BackupOptions("a.tar")).reason


def test_backup_without_the_end_of_a_killed_members_log_is_incomplete(data: Path) -> None:
    with closing(Store(data / "raft/orders")) as member:
        member.commit(Write(1, 9, "", ()))
        killed = {path: path.read_bytes() for path in (data / "raft/orders").iterdir()}
    for path, content in killed.items():
        path.write_bytes(content[:-1] if path.name.endswith("-wal") else content)
    assert "lacks the end of" in refusal(backup, BackupOptions("a.tar")).reason


@pytest.mark.parametrize("name", ["a.tar", "a.tar.gz"])
def test_archive_that_its_disk_has_changed_replaces_no_former_one(data: Path, monkeypatch, name: str) -> None:
    Path("out").mkdir()
    Path("out", name).write_text("former")
    monkeypatch.setattr(files, "sync", lambda descriptor: os.pwrite(descriptor, b"other bytes", 2_000))
    refused = refusal(backup, BackupOptions(f"out/{name}"))
    assert (refused.code, "other bytes than were written" in refused.reason) == (CANNOT_WRITE, True)
    assert [path.read_text() for path in Path("out").iterdir()] == ["former"]


def test_other_user_than_that_of_a_running_node_is_told_so(data: Path, monkeypatch) -> None:
    def refuse(*given: object, **named: object) -> None:
        raise Unavailable("the process belongs to another user")

    monkeypatch.setattr("majula.connect", refuse)
    monkeypatch.setattr(background, "pid_of", lambda _: os.getpid())
    config = load_node_config(folders.node_file(), directory=folders.node_file().parent).config
    monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)
    with pytest.raises(Unavailable, match=f"run this as user {os.getuid()}"):
        Databases(config, node_status(addresses=[ListenerLine("", "", f"unix:{data}/closed")])).copy_group(
            config.raft[0], Path("copy")
        )


def test_store_and_group_can_be_left_out_on_purpose_and_the_group_does_not_begin_empty(data: Path, enter: Enter) -> None:
    change(ON_JETSTREAM)
    assert refusal(backup, BackupOptions("a.tar", without=("typo",))).code == USAGE
    backup(BackupOptions("a.tar", without=("far", "orders")))
    enter("bob")
    place_files(RestoreOptions("a.tar"))
    assert os.listdir(folders.data_dir() / "raft/orders") == [RETURNING]


def test_archive_is_not_written_over_a_file_of_the_node_a_folder_or_a_pipe(data: Path) -> None:
    os.mkfifo("pipe")
    for target in (data / "a.tar", folders.node_file(), folders.node_file().with_name("mesh.token"), "pipe", ".", "new/"):
        assert refusal(backup, BackupOptions(str(target))).code == USAGE


def test_member_with_other_voters_in_its_log_returns_empty_even_if_its_file_is_behind(enter: Enter) -> None:
    enter("ada")
    Path("a.tar").write_bytes(repacked(entries_of(WHOLE), voters={"orders": ("b", "c", "vps")}))
    (group,) = place_files(RestoreOptions("a.tar"))[1].raft
    assert (group.peers, os.listdir(group.dbpath)) == (("b", "c", "vps"), [RETURNING])


def test_cut_or_damaged_archive_changes_nothing(enter: Enter) -> None:
    home = enter("ada")
    with tarfile.open(fileobj=io.BytesIO(WHOLE)) as tar:
        first, *_, last = entries = tar.getmembers()
    places = [at for entry in (first, entries[3], entries[-3], last) for at in (entry.offset, entry.offset_data + 10)]
    for at in (*places, len(WHOLE) - 1):
        assert refused_archive(home, WHOLE[:at]).code == BAD_ARCHIVE, at
        assert refused_archive(home, WHOLE[:at] + bytes([WHOLE[at] ^ 1]) + WHOLE[at + 1 :]).code == BAD_ARCHIVE, at
    assert refused_archive(home, STORED.read_bytes()[:2_000]).code == BAD_ARCHIVE


@pytest.mark.parametrize("compress", [gzip.compress, bz2.compress, lzma.compress])
def test_compressed_archive_may_have_several_streams_and_is_checked_to_its_end(enter: Enter, compress) -> None:
    home = enter("ada")
    whole = compress(WHOLE[:5_000]) + compress(WHOLE[5_000:])  # as pbzip2 and bgzip write it
    for bad in (whole[:3], whole[:-1], whole[:-6] + bytes([whole[-6] ^ 1]) + whole[-5:]):
        assert refused_archive(home, bad).code == BAD_ARCHIVE
    Path("a").write_bytes(whole)
    assert place_files(RestoreOptions("a"))[0].node_id == "vps"


def test_archive_in_another_wrapper_is_not_called_damaged(enter: Enter) -> None:
    assert "packed by zstd" in refused_archive(enter("ada"), bytes.fromhex("28b52ffd") + bytes(1_000)).reason


@pytest.mark.parametrize("names", [".", "manifest.json raft majula.yaml format data config"])
def test_archive_that_tar_has_packed_again_is_restored_only_if_it_is_whole(enter: Enter, names: str) -> None:
    home = enter("ada")
    Path("x").mkdir()
    subprocess.run(["tar", "-xf", STORED, "-C", "x"], check=True)
    subprocess.run(["tar", "-cf", "a.tar", "-C", "x", *names.split()], check=True)
    Path("x/data/identity.key").unlink()
    lacking = subprocess.check_output(["tar", "-c", "-C", "x", *names.split()])
    assert "identity.key" in refused_archive(home, lacking).reason
    assert place_files(RestoreOptions("a.tar"))[0].node_id == "vps"


def test_archive_is_what_its_name_says(data: Path) -> None:
    backup(BackupOptions("a.tar.gz"))
    assert "manifest.json" in entries_of(gzip.decompress(Path("a.tar.gz").read_bytes()))
    assert "majula backup -" in refusal(backup, BackupOptions("a.tar.gpg")).reason


def test_pipe_of_the_shell_is_refused_with_the_way_to_use_one(data: Path) -> None:
    reader, writer = os.pipe()
    with open(reader), open(writer, "w"):
        assert "- for a pipe" in refusal(backup, BackupOptions(f"/dev/fd/{writer}")).reason


def test_archive_or_file_of_a_later_format_is_refused(enter: Enter) -> None:
    home = enter("ada")
    assert "update Majula" in refused_archive(home, WHOLE.replace(b"majula backup 1\n", b"majula backup 2\n")).reason
    later = entries_of(WHOLE) | {"data/auth/tokens.json": with_checksum(b'{"version":2}')}
    assert "newer version" in refused_archive(home, repacked(later)).reason


@pytest.mark.parametrize("name", ["../out", "data/../../../../out", "config/../../out", "{}/out", "data/identity.key/out", "out"])
def test_entry_with_a_place_outside_the_node_is_refused(enter: Enter, tmp_path: Path, name: str) -> None:
    assert refused_archive(enter("ada"), repacked(entries_of(WHOLE) | {name.format(tmp_path): b"x"})).code == BAD_ARCHIVE
    assert not list(tmp_path.rglob("out"))


def test_link_in_an_archive_is_refused(enter: Enter, tmp_path: Path) -> None:
    link = tarfile.TarInfo("data/acme")
    link.type, link.linkname = tarfile.SYMTYPE, str(tmp_path)
    assert "not a regular file" in refused_archive(enter("ada"), WHOLE[:1_024] + link.tobuf() + WHOLE[1_024:]).reason


def test_home_with_a_node_or_its_keys_is_refused_and_told_what_to_do(data: Path) -> None:
    for _ in range(2):
        before = {path: path.stat().st_mtime_ns for path in Path.home().rglob("*")}
        refused = refusal(place_files, RestoreOptions(str(STORED)))
        assert (refused.code, f"mv {data} " in refused.reason) == (USAGE, True)
        assert {path: path.stat().st_mtime_ns for path in Path.home().rglob("*")} == before
        folders.node_file().unlink(missing_ok=True)


@pytest.mark.parametrize("failure", [KeyboardInterrupt(), OSError(errno.ENOSPC, "full")])
@pytest.mark.parametrize("step", ["store_register", "restore_group", "read_node_config"])
def test_interrupted_or_failed_restore_changes_nothing(enter: Enter, monkeypatch, step: str, failure: BaseException) -> None:
    def fail(*given: object, **named: object) -> None:
        raise failure

    home = enter("ada")
    monkeypatch.setattr(restore, step, fail)
    with pytest.raises((KeyboardInterrupt, NodeExit)):
        place_files(RestoreOptions(str(STORED)))
    assert list(home.iterdir()) == []


def test_restore_whose_start_fails_names_its_options_and_the_missing_unit(enter: Enter, monkeypatch, capsys) -> None:
    def fail(arguments: list[str]) -> None:
        raise NodeExit(USAGE, "systemd does not answer")

    enter("ada")
    monkeypatch.setattr(restore.commands, "run", fail)
    refused = refusal(restore.restore, RestoreOptions(str(STORED), port=7_000, service=True))
    assert "`majula up --port 7000 --service`" in refused.reason
    assert "to start the node at boot" in capsys.readouterr().out


def test_restore_that_was_killed_can_be_repeated(enter: Enter) -> None:
    enter("ada")
    (folders.data_dir() / ".restore/data").mkdir(parents=True)
    (folders.data_dir() / "node.lock").touch()
    assert place_files(RestoreOptions(str(STORED)))[0].node_id == "vps"


def test_full_disk_keeps_the_former_archive_and_the_empty_home(data: Path, enter: Enter, tmp_path: Path) -> None:
    with mounted(tmp_path / "small", kib=64) as disk:
        (disk / "a.tar").write_text("former")
        assert refusal(backup, BackupOptions(str(disk / "a.tar"))).code == CANNOT_WRITE
        assert [path.read_text() for path in disk.iterdir()] == ["former"]
        (disk / "a.tar").unlink()
        assert refused_archive(enter("small"), WHOLE).code == CANNOT_WRITE
