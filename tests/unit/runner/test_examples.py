"""The examples of a clone get their secret at the first start, and no other file does."""

from __future__ import annotations

import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from majula.config import load_node_config
from majula.runner.__main__ import main
from majula.runner.examples import prepare_example
from majula.runner.exits import BAD_CONFIG
from majula.storage import write_file
from majula.system.terminal import command_line
from tests.named import REPOSITORY

WITH_KEYS = ("authority", "pinned-keys")
FOLDERS = {file.parent.name for file in REPOSITORY.glob("cluster_configs/*/*.yaml")}


@pytest.fixture
def clone(tmp_path, monkeypatch):
    """The working directory is outside of it."""
    folder = tmp_path.resolve() / "clone"
    for file in (REPOSITORY / "run_node.py", *REPOSITORY.glob("cluster_configs/*/*.yaml")):
        copy = folder / file.relative_to(REPOSITORY)
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_bytes(file.read_bytes())
    monkeypatch.chdir(tmp_path)
    return folder


def secret_of(file):
    loaded = load_node_config(file, directory=prepare_example(file))
    assert loaded.refusals == ()
    return loaded.config.token


def refusal_of(file, capsys):
    with pytest.raises(SystemExit) as ended:
        main([str(file)])
    assert ended.value.code == BAD_CONFIG
    return capsys.readouterr().err


@pytest.mark.parametrize("name", sorted(FOLDERS - {*WITH_KEYS, "nats", "templates"}))
def test_nodes_that_start_at_the_same_moment_share_one_secret(clone, name):
    with ThreadPoolExecutor(5) as pool:
        (secret,) = set(pool.map(secret_of, clone.glob(f"cluster_configs/{name}/*.yaml")))
    assert len(secret) == 64


def test_secret_stays_for_a_start_from_another_directory_until_it_is_deleted(clone, monkeypatch):
    first = secret_of(Path("clone/cluster_configs/pair/b.yaml"))
    monkeypatch.chdir(clone / "cluster_configs/pair")
    assert secret_of(Path("a.yaml")) == first
    shutil.rmtree(clone / "majula-clusters/pair")
    assert secret_of(Path("a.yaml")) != first


def test_secret_in_the_working_directory_stays_in_use(clone):
    write_file(Path.cwd() / "mesh.token", b"the user's own")
    assert secret_of(clone / "cluster_configs/pair/a.yaml") == "the user's own"


@pytest.mark.parametrize(
    ("folder", "secret"),
    [
        ("clone/cluster_configs/mine", "mesh.token"),
        ("clone/mine/pair", "mesh.token"),
        ("cluster_configs/pair", "mesh.token"),
        ("clone/cluster_configs/pair", "my.token"),
    ],
)
def test_missing_secret_of_a_users_own_file_is_an_error(clone, capsys, folder, secret):
    file = Path(folder, "mine.yaml")
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text((clone / "cluster_configs/pair/a.yaml").read_text().replace("mesh.token", secret))
    assert prepare_example(file) is None
    assert f"{secret} cannot be read" in refusal_of(file, capsys)
    assert list(Path().rglob("*.token")) == []


@pytest.mark.parametrize("name", WITH_KEYS)
@pytest.mark.parametrize("node", "abc")
def test_example_that_needs_cluster_up_gives_that_command(clone, capsys, name, node):
    folder = clone / "cluster_configs" / name
    command = command_line(["majula", "cluster", "up", str(folder), "--data", str(clone / "majula-clusters" / name)])
    assert command in refusal_of(folder / f"{node}.yaml", capsys)


def test_secret_that_cannot_be_written_is_named(clone, capsys):
    (clone / "majula-clusters").touch()
    refusal = refusal_of(clone / "cluster_configs/pair/a.yaml", capsys)
    assert "mesh.token cannot be used" in refusal and "in a directory of yours" in refusal


def test_folder_in_place_of_a_file_leads_to_cluster_up(clone, capsys):
    assert "`majula cluster up FOLDER`" in refusal_of(clone / "cluster_configs/pair", capsys)
