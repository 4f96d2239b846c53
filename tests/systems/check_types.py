"""`python -m tests.systems.check_types [PLATFORM...]`: mypy for each system, with the settings of pyproject.toml."""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.systems.linux_only import LINUX_ONLY

PLATFORMS = ("linux", "darwin", "win32")


def check(platform: str) -> int:
    """mypy's exit code. Its settings cannot depend on the platform, so other systems get a copy with one more."""
    settings = Path("pyproject.toml").read_text(encoding="utf-8")
    if platform != "linux":
        modules = json.dumps([f"{module}.*" for module in LINUX_ONLY])
        settings += f"\n[[tool.mypy.overrides]]\nmodule = {modules}\nignore_errors = true\n"
    cache = os.environ.get("MYPY_CACHE_DIR", f".mypy_cache/{platform}")
    print(f"mypy --platform {platform}", flush=True)
    with tempfile.TemporaryDirectory() as folder:
        (file := Path(folder, "pyproject.toml")).write_text(settings, encoding="utf-8")
        return subprocess.call(
            [sys.executable, "-m", "mypy", "--config-file", file, "--platform", platform, "--cache-dir", cache]
        )


if __name__ == "__main__":
    sys.exit(any(list(map(check, sys.argv[1:] or PLATFORMS))))
