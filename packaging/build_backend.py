"""The build backend: setuptools, with an editable installation that type checkers find.

For `pip install -e .` setuptools installs an import hook. mypy and pyright run no hooks: they search the folders of `sys.path`.
The root of the repository cannot be one of those, because `api`, `actors` and `tests` would become importable. So the
installation adds `build/editable`, which holds only a link to `majula`. It stays empty where links are impossible.

For Python, that entry of `sys.path` finds `majula` at its real path. The hook alone comes too late for a script beside a clone
that is named `majula`: Python would take the clone for an empty package of that name.
"""

from __future__ import annotations

import base64
import hashlib
import shutil
import zipfile
from contextlib import suppress
from pathlib import Path
from typing import Any

from setuptools import build_meta
from setuptools.build_meta import *  # noqa: F403  # all other hooks

_PTH = "__editable__.majula-types.pth"
_SETS_FINDER = (
    "import sys, types, importlib.machinery; sys.path_importer_cache[{folder!a}] = types.SimpleNamespace(find_spec="
    "lambda name, target=None, finder=importlib.machinery.PathFinder: "
    "finder.find_spec(name, [{clone!a}]) if name == 'majula' else None)"
)


def build_wheel(
    wheel_directory: str, config_settings: dict[str, Any] | None = None, metadata_directory: str | None = None
) -> str:
    """The hook of PEP 517. Returns the name of the wheel."""
    shutil.rmtree("build/lib", ignore_errors=True)  # setuptools would pack the modules of earlier builds too
    return build_meta.build_wheel(wheel_directory, config_settings, metadata_directory)


def build_editable(
    wheel_directory: str, config_settings: dict[str, Any] | None = None, metadata_directory: str | None = None
) -> str:
    """The hook of PEP 660. Returns the name of the wheel."""
    name = build_meta.build_editable(wheel_directory, config_settings, metadata_directory)
    folder = Path("build/editable").absolute()
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "majula").unlink(missing_ok=True)
    if Path("majula/api").is_dir():  # else git has written that link as a text file, and type checkers would find half a package
        with suppress(OSError):  # this user or this disk cannot make links
            (folder / "majula").symlink_to(Path("../../majula"), target_is_directory=True)
    lines = f"{folder}\n{_SETS_FINDER.format(folder=str(folder), clone=str(Path.cwd()))}\n"
    _add_file(Path(wheel_directory, name), _PTH, lines.encode())
    return name


def _add_file(wheel: Path, name: str, content: bytes) -> None:
    """Add a file to a wheel and to its record, by which pip removes it again."""
    with zipfile.ZipFile(wheel) as archive:
        files = {one: archive.read(one) for one in archive.namelist()}
    digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
    (record,) = [one for one in files if one.endswith(".dist-info/RECORD")]
    files[record] = f"{name},sha256={digest},{len(content)}\n".encode() + files[record]
    with zipfile.ZipFile(wheel, "w") as archive:
        for one, data in {name: content, **files}.items():
            archive.writestr(one, data)
