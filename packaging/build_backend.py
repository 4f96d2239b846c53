"""The build backend: setuptools, with an editable installation that type checkers find.

For `pip install -e .` setuptools installs an import hook. mypy and pyright run no hooks: they search the folders of `sys.path`.
The root of the repository cannot be one of those, because `api`, `actors` and `tests` would become importable. So the
installation adds `build/editable`, which holds only a link to `majula`. Python skips that folder: modules keep their real paths.
Where links are impossible, as for an ordinary user of Windows, the installation has only the hook.
"""

from __future__ import annotations

import base64
import hashlib
import zipfile
from pathlib import Path
from typing import Any

from setuptools import build_meta
from setuptools.build_meta import *  # noqa: F403  # all other hooks

_PTH = "__editable__.majula-types.pth"


def build_editable(
    wheel_directory: str, config_settings: dict[str, Any] | None = None, metadata_directory: str | None = None
) -> str:
    """The hook of PEP 660. Returns the name of the wheel."""
    name = build_meta.build_editable(wheel_directory, config_settings, metadata_directory)
    if not Path("majula/api").is_dir():  # git has written the link as a text file, so type checkers would find half a package
        return name
    folder = Path("build/editable").absolute()
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "majula").unlink(missing_ok=True)
    try:
        (folder / "majula").symlink_to(Path("../../majula"), target_is_directory=True)
    except OSError:  # this user or this disk cannot make links
        return name
    # Python 3.11 reads the file in the encoding of the locale, and does not start if that fails.
    adds_folder = str(folder) if str(folder).isascii() else f"import sys; sys.path.append({str(folder)!a})"
    finds_nothing = f"importlib.machinery.FileFinder({str(folder / 'nothing')!a})"
    lines = f"{adds_folder}\nimport sys, importlib.machinery; sys.path_importer_cache[{str(folder)!a}] = {finds_nothing}\n"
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
