"""An archive of one system is restored on another."""

import io
import sys
import tarfile
from contextlib import closing
from pathlib import Path

import pytest

from majula.admin.backup import archive
from majula.admin.backup.archive_check import check_archive
from majula.admin.backup.create import BackupOptions, backup
from majula.admin.backup.restore import RestoreOptions, place_files
from majula.api import folders
from majula.config import load_node_config
from majula.config.files import replace_file
from majula.raft.store import Store, read_state
from majula.runner.exits import NodeExit
from majula.storage import write_file
from majula.system import files
from tests.named import REPOSITORY

IS_WINDOWS = sys.platform == "win32"


def written(path, entries, **manifest):
    with path.open("wb") as out:
        writer = archive.ArchiveWriter(out, archive.Manifest(majula="0", node_id="n", made_at=0, **manifest))
        for name, content in entries.items():
            writer.add(name, io.BytesIO(content))
        writer.finish()
    return path


def test_an_archive_of_linux_is_restored_and_makes_an_archive_again(enter, tmp_path):
    enter("Zoë Müller")
    place_files(RestoreOptions(str(REPOSITORY / "tests/stored/backup1.tar.gz")))
    write_file(secret := tmp_path / "far away" / "token", b"0123456789abcdef" * 2)
    text = folders.node_file().read_bytes().replace(b"file:mesh.token", f"'file:{secret}'".encode())
    replace_file(folders.node_file(), text)
    backup(BackupOptions(str(tmp_path / "again.tar.gz")))
    with tarfile.open(tmp_path / "again.tar.gz") as tar:
        assert not [name for name in tar.getnames() if "\\" in name or ":" in name]
    secret.unlink()

    home = enter("bob")
    place_files(RestoreOptions(str(tmp_path / "again.tar.gz")))
    config = load_node_config(folders.node_file(), directory=folders.node_file().parent).config
    assert config.token == "0123456789abcdef" * 2
    with closing(Store(Path(config.raft[0].dbpath), group="orders")) as store:
        assert (store.summary.rows, read_state(store).revision > 0) == (1, True)
    assert Path(config.data_dir, "stores/jobs.sqlite3").exists()
    assert not [path for path in (tmp_path / "again.tar.gz", *home.rglob("*")) if files.why_not_private(path)]


def test_an_archive_of_linux_is_checked(capsys):
    check_archive(str(REPOSITORY / "tests/stored/backup1.tar.gz"))
    assert "jobs: 1 message" in capsys.readouterr().out


def test_an_archive_of_windows_gets_the_paths_of_this_machine(enter, tmp_path):
    enter("bob")
    text = rb"""
node_id: n
data_dir: 'C:\Users\ada\AppData\Local\majula\data'
run_dir: 'C:\nowhere\run'
token: 'file:\\server\keys\token'
"""
    named = archive.NamedFile(("token",), r"\\server\keys\token", archive.entry_elsewhere(r"\\server\keys\token"))
    if IS_WINDOWS:  # it would ask the network for that server
        text = text.replace(rb"\\server", rb"C:\nowhere")
        named = archive.NamedFile(("token",), r"C:\nowhere\keys\token", archive.entry_elsewhere(r"C:\nowhere\keys\token"))
    entries = {archive.NODE_FILE: text, named.entry: b"0123456789abcdef" * 2}
    path = written(tmp_path / "a.tar", entries, directory=r"C:\Users\ada", named_files=[named])
    _, config, moved = place_files(RestoreOptions(str(path)))
    assert (config.data_dir, config.token) == (str(folders.data_dir()), "0123456789abcdef" * 2)
    assert "nowhere" not in config.run_dir
    assert moved[named.path].is_relative_to(folders.node_file().parent / archive.ELSEWHERE)


@pytest.mark.parametrize("name", [r"data/..\..\out", "data/C:out", "data/key:stream", "data/nul", "data/key.", "data/.. /out"])
def test_no_entry_of_an_archive_leaves_its_folder(tmp_path, name):
    path = written(tmp_path / "a.tar", {archive.NODE_FILE: b"", name: b"x"}, directory="/")
    files.make_private_folder(stage := tmp_path / "stage")
    with path.open("rb") as source:
        if IS_WINDOWS:
            with pytest.raises(archive.BadArchive, match="Windows has no file of such a name"):
                archive.unpack(source, stage)
        else:
            archive.unpack(source, stage)
    assert sorted(tmp_path.iterdir()) == [path, stage]


@pytest.mark.parametrize("text", [b"node_id: n\nno_such_key: 1\n", None], ids=["invalid configuration", "no archive"])
def test_a_refused_restore_leaves_nothing(enter, tmp_path, text):
    home, path = enter("bob"), tmp_path / "a.tar"
    if text is None:
        path.write_bytes(b"no archive")
    else:
        written(path, {archive.NODE_FILE: text}, directory="/")
    with pytest.raises(NodeExit, match="nothing was changed"):
        place_files(RestoreOptions(str(path)))
    assert list(home.rglob("*")) == []
