"""A user's home, on every system."""

import pytest

from majula.system import files


@pytest.fixture
def enter(tmp_path, monkeypatch):
    """Become the user with this home."""
    for name in ("CONFIG", "DATA", "STATE"):
        monkeypatch.delenv(f"XDG_{name}_HOME", raising=False)

    def enter(name):
        files.make_private_folder(tmp_path / name)
        monkeypatch.setenv("HOME", str(tmp_path / name))
        monkeypatch.setenv("USERPROFILE", str(tmp_path / name))
        monkeypatch.setenv("LOCALAPPDATA", str(tmp_path / name / "AppData/Local"))
        return tmp_path / name

    return enter
