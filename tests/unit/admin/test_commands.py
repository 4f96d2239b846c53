"""What the runner's module does beside running a node: checking a file, printing a template, writing a first file."""

from __future__ import annotations

import json
import re
import shlex
import shutil
from pathlib import Path

import pytest

from majula.auth.store import TokenStore
from majula.auth.tokens import digest_of
from majula.config import load_node_config
from majula.runner.__main__ import main
from majula.runner.exits import BAD_CONFIG, OK, USAGE


def run(*arguments: str) -> int:
    with pytest.raises(SystemExit) as ended:
        main(list(arguments))
    code = ended.value.code
    assert isinstance(code, int)
    return code


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    return tmp_path


def test_check_of_a_good_file_ends_with_zero_and_says_what_is_reachable(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (folder / "n.yaml").write_text("node_id: n\nmajula_servers: [{port: 1, auth: token, native: {unix: off}}]")
    assert run("check", "n.yaml") == OK
    assert capsys.readouterr().out.splitlines() == [
        "reachable: gateway http://127.0.0.1:1: programs on this machine only, with a token, not encrypted",
        "n.yaml: can be used",
    ]


def test_check_of_a_wrong_file_ends_like_the_start_would(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (folder / "n.yaml").write_text("node_id: n\ndrain: 1")
    assert run("check", "n.yaml", "--json") == BAD_CONFIG
    found = json.loads(capsys.readouterr().out)
    assert found["starts"] is False and found["problems"][0].startswith("n.yaml:2:1: unknown key 'drain'")


def test_check_of_a_file_that_is_refused_at_the_start_says_so(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (folder / "n.yaml").write_text("node_id: n\nmajula_servers: [{port: 1, bind: '0.0.0.0'}]")
    assert run("check", "n.yaml") == BAD_CONFIG
    assert "warning: n.yaml:2:34: refused at start: other machines can reach '0.0.0.0'" in capsys.readouterr().out


def test_check_tells_of_a_certificate_that_is_none(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    for name in ("c.pem", "k.pem"):
        (folder / name).write_text("nothing")
        (folder / name).chmod(0o600)
    (folder / "n.yaml").write_text(
        "node_id: n\nmajula_servers: [{port: 1, auth: token, tls: {cert_file: c.pem, key_file: k.pem}}]"
    )
    assert run("check", "n.yaml") == BAD_CONFIG
    assert "its listener stays closed: " in capsys.readouterr().out


def test_check_leaves_nothing_behind(folder: Path) -> None:
    (folder / "n.yaml").write_text("majula_servers: [{port: 1}]")
    assert run("check", "n.yaml") == OK
    assert [path.name for path in folder.iterdir()] == ["n.yaml"]


@pytest.mark.slow
def test_first_file_starts_a_node_of_the_same_name_from_anywhere(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert run("init", "sub/majula.yaml") == OK
    path = folder / "sub" / "majula.yaml"
    here = load_node_config(path).config
    monkeypatch.chdir("/")
    there = load_node_config(path).config
    assert (here.node_id, here.data_dir) == (there.node_id, there.data_dir)
    assert Path(here.data_dir).parent == folder / "sub" / "majula-data"
    assert path.stat().st_mode & 0o777 == 0o600


@pytest.mark.slow
def test_first_token_is_shown_once_and_may_do_everything(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run("init", "majula.yaml") == OK
    secret = next(line for line in capsys.readouterr().out.splitlines() if line.startswith("mjl_"))
    data_dir = Path(load_node_config(folder / "majula.yaml").config.data_dir)
    entries = TokenStore(data_dir, lambda size: b"\0" * size).registry.entries(0.0)
    assert [entry.scopes for digest, entry in entries.items() if digest == digest_of(secret)] == [("*:*",)]
    assert not any(secret.encode() in path.read_bytes() for path in folder.rglob("*") if path.is_file())


@pytest.mark.slow
def test_first_file_has_the_port_and_the_name_that_are_given(folder: Path) -> None:
    assert run("init", "majula.yaml", "--port=18099", "--node-id=garage") == OK
    config = load_node_config(folder / "majula.yaml").config
    assert (config.node_id, [entry.port for entry in config.majula_servers]) == ("garage", [18099])


@pytest.mark.parametrize("option", ["--port=65536", "--node-id=a/b"])
def test_first_file_is_not_written_with_values_that_no_node_takes(folder: Path, option: str) -> None:
    (folder / "majula.yaml").write_text("mine")
    assert run("init", "majula.yaml", "--force", option) == BAD_CONFIG
    assert [path.name for path in folder.iterdir()] == ["majula.yaml"]


def test_first_start_can_be_pasted_from_a_folder_with_spaces(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run("init", "my node/majula.yaml") == OK
    last = capsys.readouterr().out.splitlines()[-1].partition(":")[2]
    assert shlex.split(last) == ["majula", "node", "run", str(folder / "my node" / "majula.yaml")]


def test_first_file_replaces_none_unless_it_is_told_to(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (folder / "majula.yaml").write_text("mine")
    assert run("init", "majula.yaml") == USAGE
    assert (folder / "majula.yaml").read_text() == "mine"
    assert run("init", "majula.yaml", "--force") == OK
    assert (folder / "majula.yaml.old").read_text() == "mine"


def test_template_is_printed(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run("template", "signaling") == OK
    assert "  udp_port: 8081" in capsys.readouterr().out


@pytest.mark.parametrize("words", [("check",), ("check", "a", "b"), ("template", "other"), ("init",), ("run", "x")])
def test_words_that_make_no_sense_are_told_how_to_be_used(folder: Path, words: tuple[str, ...]) -> None:
    assert run(*words) == USAGE


def test_restore_names_its_target_and_does_not_blame_the_configuration(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    shutil.copytree(Path(__file__).parents[2] / "stored" / "raft1", "old")
    (folder / "n.yaml").write_text("node_id: n\nraft: [{group: orders, peers: [n], dbpath: new}]")
    assert run("restore", "orders", "old", "n.yaml") == OK
    assert re.match(rf"restored 'orders' to {folder}/new: [1-9]\d* keys", capsys.readouterr().out)
    assert run("restore", "orders", "old", "n.yaml") == BAD_CONFIG
    assert "exists already" in capsys.readouterr().err.splitlines()[-1]
