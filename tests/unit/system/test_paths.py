"""Paths in the node's file as a user of Windows writes them."""

from pathlib import Path

import pytest

from majula.config import files
from majula.config.load import Surroundings, read_node_config
from majula.errors import ConfigError


@pytest.fixture(autouse=True)
def windows_paths(monkeypatch) -> None:
    monkeypatch.setattr(files, "HAS_WINDOWS_PATHS", True)


def problem_of(line: str, folder: Path) -> str:
    with pytest.raises(ConfigError) as refused:
        read_node_config(f"node_id: n\n{line}".encode(), "f", Surroundings.own({"USERNAME": "ada"}, directory=folder))
    return refused.value.problems[0]


@pytest.mark.parametrize("key", ['data_dir: "', 'token: "file:'])
@pytest.mark.parametrize("path", [r"D:\new\table", r"D:\temp", r"D:\backup", r"D:\Logs", r"D:\data", r"keys\token"])
def test_path_in_double_quotes_is_refused_with_its_cause(tmp_path: Path, key: str, path: str) -> None:
    assert problem_of(f'{key}{path}"', tmp_path).endswith("write a path with \\ in single quotes")


@pytest.mark.parametrize(
    ("line", "name"), [(r"data_dir: '%APPDATA%\majula'", "APPDATA"), (r"token: 'file:C:\Users\%UserName%\token'", "UserName")]
)
def test_variable_of_cmd_is_refused_with_its_spelling(tmp_path: Path, line: str, name: str) -> None:
    assert problem_of(line, tmp_path).endswith(f"'%{name}%' is not replaced in this file: write '${{{name}}}'")


def test_percent_signs_of_a_name_stay(tmp_path: Path) -> None:
    (tmp_path / "%A%").mkdir()
    for name in ("caf%C3%A9", "100%", "%A%"):
        assert files.expanded(name, tmp_path, {}, 0) == tmp_path / name
