"""`before` runs today's benchmarks on the code of an earlier release."""

import subprocess
import sys

from benchmarks.rows import ROWS
from benchmarks.scope import ROOT
from tests.releases import release_tree


def test_the_store_rows_load_with_a_release_that_cannot_follow_a_log(tmp_path):
    (tmp_path / "benchmarks").symlink_to(ROOT / "benchmarks")
    release = release_tree("0.4.0")
    program = f"import benchmarks.{ROWS['append'].source.question}, majula; print(majula.__file__)"
    ended = subprocess.run(
        [sys.executable, "-c", program],
        cwd=tmp_path,
        env={"PYTHONPATH": str(release)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert ended.stdout.startswith(str(release)), ended.stderr
