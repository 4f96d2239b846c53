"""What a client says of a node that runs, but that it has not found. `tests/installed/test_systemd.py` tries the remedies."""

from __future__ import annotations

import socket
from pathlib import Path

import pytest

from majula.api import unseen_nodes
from majula.api.unseen_nodes import check_unseen, why_hidden
from majula.errors import NoSuchNode
from majula.system.run_dirs import listening_run_dirs

UID = 4_000_000_000  # No real user has folders under this number.
ROOT = Path(f"/tmp/majula-{UID}")


def list_nodes(monkeypatch: pytest.MonkeyPatch, *run_dirs: str | Path) -> None:
    """Let the kernel list these run directories, whatever runs on this machine."""
    monkeypatch.setattr(unseen_nodes, "listening_run_dirs", lambda: set(map(Path, run_dirs)))


def test_kernel_lists_the_folder_of_a_native_socket_while_it_is_open(tmp_path: Path) -> None:
    run_dir = tmp_path / "a b"
    run_dir.mkdir()
    with socket.socket(socket.AF_UNIX) as native, socket.socket(socket.AF_UNIX) as other:
        native.bind(str(run_dir / "native-1.sock"))
        other.bind(str(tmp_path / "other.sock"))
        assert listening_run_dirs() & {run_dir, tmp_path} == {run_dir}
    assert run_dir not in listening_run_dirs()


def test_remedy_repeats_no_name_that_another_user_may_have_chosen(monkeypatch: pytest.MonkeyPatch) -> None:
    list_nodes(monkeypatch, ROOT / "chosen")
    reason = why_hidden([ROOT], UID)
    assert f"`BindReadOnlyPaths={ROOT}`" in reason
    assert "chosen" not in reason


def test_node_is_not_hidden_from_a_client_that_looks_elsewhere(monkeypatch: pytest.MonkeyPatch) -> None:
    list_nodes(monkeypatch, ROOT / "n1")
    assert why_hidden([Path("/elsewhere")], UID) == ""


def test_node_whose_run_directory_is_visible_is_not_hidden(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(unseen_nodes, "login_run_root", lambda _: tmp_path)
    list_nodes(monkeypatch, tmp_path / "n1")
    assert "ProtectHome" in why_hidden([tmp_path], UID)
    (tmp_path / "n1").mkdir()
    assert why_hidden([tmp_path], UID) == ""


def test_process_without_the_variable_of_a_login_is_told_its_value(monkeypatch: pytest.MonkeyPatch) -> None:
    list_nodes(monkeypatch, f"/run/user/{UID}/majula/n1")
    with pytest.raises(NoSuchNode, match=f"set XDG_RUNTIME_DIR=/run/user/{UID},"):
        check_unseen([ROOT], {}, UID)


@pytest.mark.parametrize("run_dir", ["/tmp/majula-7/n1", "/run/user/7/majula/n1", "/run/majula-b/majula/n1"])
def test_node_of_another_user_is_mentioned(monkeypatch: pytest.MonkeyPatch, run_dir: str) -> None:
    list_nodes(monkeypatch, run_dir)
    with pytest.raises(NoSuchNode, match="probably as another user"):
        check_unseen([ROOT], {}, UID)


@pytest.mark.parametrize("run_dir", [ROOT / "n1", "/srv/run/n1"])
def test_node_that_may_be_the_users_own_is_not_called_that_of_another(monkeypatch: pytest.MonkeyPatch, run_dir: str) -> None:
    list_nodes(monkeypatch, run_dir)
    check_unseen([], {}, UID)


@pytest.mark.parametrize("variable", ["MAJULA_RUN_ROOT", "XDG_RUNTIME_DIR"])
def test_other_nodes_are_not_mentioned_if_a_variable_names_the_place(monkeypatch: pytest.MonkeyPatch, variable: str) -> None:
    list_nodes(monkeypatch, f"/run/user/{UID}/majula/n1", "/tmp/majula-7/n1")
    check_unseen([Path("/chosen")], {variable: "/chosen"}, UID)
