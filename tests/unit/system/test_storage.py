"""What a node stores works on every system: keys, configurations, stores and Raft groups."""

import os
import ssl
import sys
import tempfile
from contextlib import closing
from pathlib import Path

import pytest

from majula.actors.link.tls import Certificate
from majula.api import folders
from majula.config.files import read_secret, replace_file
from majula.config.load import Surroundings, read_node_config
from majula.errors import ConfigError, Unavailable
from majula.identity.certificate import self_signed, to_pem
from majula.identity.files import load_keys
from majula.raft.store import Store
from majula.runner.stored_files import open_to_others
from majula.storage import write_file
from majula.store.file import StoreFile
from majula.system import files
from majula.system.files import encrypted_key
from tests.unit.system.access import open_to_all

IS_WINDOWS = sys.platform == "win32"
IGNORES_CASE = sys.platform != "linux"


def problems_of(text, folder):
    try:
        read_node_config(text.encode(), "n.yaml", Surroundings.own(directory=folder))
    except ConfigError as error:
        return " ".join(error.problems)
    return ""


# --- places


def test_the_files_of_a_user_lie_in_the_usual_folders_unless_xdg_names_others(enter, monkeypatch):
    home = enter("Zoë Müller")
    usual = {
        "linux": (".config/majula", ".local/share/majula", ".local/state/majula"),
        "darwin": ("Library/Application Support/majula/config", "Library/Application Support/majula/data", "Library/Logs/majula"),
        "win32": ("AppData/Local/majula/config", "AppData/Local/majula/data", "AppData/Local/majula/log"),
    }[sys.platform]
    assert [folders.node_file().parent, folders.data_dir(), folders.log_file().parent] == [home / name for name in usual]
    monkeypatch.setenv("XDG_DATA_HOME", str(home / "other"))
    assert folders.data_dir() == home / "other/majula"


def test_a_secret_is_found_by_each_kind_of_path_and_refused_when_others_can_read_it(enter):
    home = enter("Zoë Müller")
    path = home / "secrets" / "token"
    write_file(path, b"0123456789abcdef" * 2 + b"\r\n")
    for given in (path, os.path.join("~", "secrets", "token"), "~/secrets/token", os.path.join("secrets", "token")):
        assert problems_of(f"node_id: n\ntoken: 'file:{given}'", home) == ""
    with pytest.raises(ValueError, match="other users have access"):
        read_secret(open_to_all(path))


def test_backslashes_in_double_quotes_get_advice(tmp_path):
    assert "in single quotes" in problems_of('data_dir: "C:\\Users\\ada"', tmp_path)


def test_a_drive_without_a_root_is_refused_on_windows(tmp_path):
    assert ("after its drive" in problems_of("node_id: n\ndata_dir: 'D:data'", tmp_path)) == IS_WINDOWS


def test_a_replaced_configuration_keeps_its_bytes_and_stays_private(tmp_path):
    replace_file(tmp_path / "n.yaml", b"a: 1\n", mode=0o600)
    replace_file(tmp_path / "n.yaml", b"a: 2\r\nb: 3\n")
    assert [(path.read_bytes(), files.exposure(path)) for path in tmp_path.iterdir()] == [(b"a: 2\r\nb: 3\n", None)]


def test_folders_that_would_open_new_files_to_others_are_refused_on_windows(tmp_path):
    folder = tmp_path / "data"
    files.make_private_folder(folder)
    assert open_to_others(open_to_all(folder)) == ""
    if IS_WINDOWS:
        with pytest.raises(ConfigError, match="icacls"):
            Store(folder, group="g")
        with pytest.raises(Unavailable, match="icacls"):
            StoreFile(folder / "jobs.sqlite3").open()
    assert ("icacls" in open_to_others(open_to_all(folder, to_write=True))) == IS_WINDOWS


# --- names


@pytest.mark.parametrize(
    ("text", "is_refused"),
    [
        ("node_id: con", IS_WINDOWS),
        ("node_id: con.x\ndata_dir: d", False),
        ("node_id: n\nstores: [{name: NUL, kind: log}]", IS_WINDOWS),
        ("node_id: n\nraft: [{group: g., peers: [n]}]", IS_WINDOWS),
        ("node_id: n\nraft: [{group: aux, peers: [n], dbpath: d}]", False),
        ("node_id: n\nraft: [{group: g, peers: [n]}, {group: G, peers: [n]}]", IGNORES_CASE),
        ("node_id: n\nstores: [{name: jobs, kind: log}, {name: Jobs, kind: log}]", IGNORES_CASE),
    ],
)
def test_names_that_the_system_cannot_keep_apart_or_store_are_refused(tmp_path, text, is_refused):
    assert bool(problems_of(text, tmp_path)) == is_refused


def test_a_name_in_another_case_never_gets_the_files_of_a_former_one(tmp_path):
    write_file(tmp_path / "majula-data/A/identity.key", b"x")
    write_file(tmp_path / "stores/Jobs.sqlite3", b"x")
    is_shared = (tmp_path / "majula-data/a").exists()
    assert ("keys of node 'A'" in problems_of("node_id: a", tmp_path)) == is_shared
    with pytest.raises(Unavailable if is_shared else FileNotFoundError):
        StoreFile(tmp_path / "stores/jobs.sqlite3").open()


# --- keys


def test_the_key_of_a_link_reaches_no_disk_in_plain_text(tmp_path, monkeypatch):
    keys = load_keys(tmp_path / "data", os.urandom)
    own = to_pem(self_signed(keys)), keys.to_pem()
    files.make_private_folder(temporary := tmp_path / "Zoë 数据")
    monkeypatch.setattr(tempfile, "tempdir", str(temporary))
    certificate = Certificate("", "", own)
    assert (certificate.reload(), certificate.problem) == (True, "")

    class Watched(ssl.SSLContext):
        def load_cert_chain(self, path, password):
            assert b"ENCRYPTED PRIVATE KEY" in Path(path).read_bytes()
            super().load_cert_chain(path, password=password)

    encrypted_key.load_key(Watched(ssl.PROTOCOL_TLS_SERVER), *own)
    assert not list(temporary.iterdir())


def test_a_link_notices_that_others_can_read_its_key(tmp_path):
    keys = load_keys(tmp_path / "data", os.urandom)
    write_file(tmp_path / "crt", to_pem(self_signed(keys)))
    write_file(tmp_path / "key", keys.to_pem())
    certificate = Certificate(str(tmp_path / "crt"), str(tmp_path / "key"), (b"", b""))
    assert (certificate.reload(), certificate.problem) == (True, "")
    open_to_all(tmp_path / "key")
    assert certificate.reload()
    assert "can be read by others" in certificate.problem


# --- stores


def test_the_copy_of_a_large_store_passes_the_bytes_that_sqlite_locks(tmp_path):
    file = StoreFile(tmp_path / "stores/jobs.sqlite3")
    with file.building():
        pass
    file.install()
    with closing(file):
        assert file.open().execute("PRAGMA fullfsync").fetchone() == (1,)
        file.freeze()
        descriptor = files.open_private(file.path, os.O_WRONLY)
        try:
            files.write_at(descriptor, b"<", (1 << 30) - 1)
            files.write_at(descriptor, b">", (1 << 30) + 512)
            assert file.read((1 << 30) - 1, 4_096) == b"<" + bytes(512) + b">"
        finally:
            os.close(descriptor)
