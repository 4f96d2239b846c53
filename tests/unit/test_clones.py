"""A clone works for a user who cannot make links. `tests/systems` installs a whole one on each system."""

import os
import runpy
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest
import yaml

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]


@pytest.fixture
def clone(tmp_path, monkeypatch):
    """The three folders of the package, without their links."""
    folder = tmp_path / "Ádám's clone"
    for name in ("majula", "actors", "api"):
        (folder / name).mkdir(parents=True)
        shutil.copy(ROOT / name / "__init__.py", folder / name)
    monkeypatch.chdir(folder)
    return folder


@pytest.fixture
def added_files(clone, monkeypatch):
    """A function that builds the editable wheel, and returns what the backend has added to that of setuptools."""

    def build():
        with zipfile.ZipFile("majula.whl", "w") as wheel:
            wheel.writestr("majula.dist-info/RECORD", "")
        backend = runpy.run_path(str(ROOT / "packaging/build_backend.py"))
        monkeypatch.setattr(backend["build_meta"], "build_editable", lambda *_: "majula.whl")
        with zipfile.ZipFile(backend["build_editable"](".")) as wheel:
            return [wheel.read(name) for name in wheel.namelist() if not name.endswith("RECORD")]

    return build


def test_clone_without_links_imports_its_own_folders_beside_another_installation(clone):
    for name in ("actors", "api"):
        (clone / "majula" / name).write_text(f"../{name}")
    code = "from majula import actors, api; print(ascii(actors.__path__ + api.__path__))"
    found = subprocess.check_output([sys.executable, "-c", code], text=True)
    assert found.strip() == ascii([str(clone / "actors"), str(clone / "api")])


def test_type_checkers_are_not_led_to_half_a_package(clone, added_files):
    (clone / "majula/api").write_text("../api")
    added_files()
    assert list((clone / "build/editable").iterdir()) == []


def test_editable_wheel_is_built_although_its_link_is_refused(clone, added_files, monkeypatch):
    def refuse(*_):
        raise PermissionError

    (clone / "majula/api").mkdir()
    monkeypatch.setattr(os, "symlink", refuse)
    added_files()
    assert list((clone / "build/editable").iterdir()) == []


def test_folder_for_type_checkers_is_found_with_letters_beyond_ascii(clone, added_files):
    (clone / "majula/api").mkdir()
    (content,) = added_files()
    (clone / "types.pth").write_bytes(content)
    code = "import site, sys; site.addsitedir('.'); print(ascii(sys.path[-1]))"
    found = subprocess.check_output([sys.executable, "-S", "-c", code], text=True)
    assert found.strip() == ascii(str(clone / "build/editable"))


def test_script_beside_a_folder_majula_imports_the_package_and_nothing_else_of_the_clone(clone, added_files, tmp_path):
    (content,) = added_files()
    (tmp_path / "added.pth").write_bytes(content)
    (tmp_path / "majula").mkdir()
    shown = "ascii(majula.__path__), importlib.util.find_spec('api')"
    code = f"import importlib.util, site; site.addsitedir('.'); importlib.invalidate_caches(); import majula; print({shown})"
    found = subprocess.check_output([sys.executable, "-ES", "-c", code], cwd=tmp_path, text=True)
    assert found.strip() == f"{[str(clone / 'majula')]!a} None"


def test_hosted_workflow_runs_the_lines_of_the_readme():
    (job,) = yaml.safe_load((ROOT / ".github/workflows/systems.yml").read_bytes())["jobs"].values()
    pages = (ROOT / "README.md").read_text("utf-8") + (ROOT / "docs/guides/install.md").read_text("utf-8")
    lines = [line for line in pages.splitlines() if line.startswith(("python -m venv ", "python3 -m venv "))]
    assert len(lines) == 4
    assert [step["run"] for step in job["steps"] if "if" in step] == lines
