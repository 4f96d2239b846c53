"""The steps of "How an actor is added" in CONTRIBUTING.md, carried out on a copy of the source."""

import os
import re
import shutil
import subprocess
import sys
import textwrap

from tests.named import REPOSITORY


def read_section():
    return (REPOSITORY / "CONTRIBUTING.md").read_text().partition("## How an actor is added")[2].partition("\n## ")[0]


def add_actor(tree):
    steps = re.findall(r"^\d\. [^`]*`([^`]+)`.*\n\n((?: {8}.*\n|\n)+)", read_section(), re.MULTILINE)
    assert len(steps) == 4  # the fifth has no code
    for name, block in steps:
        code = textwrap.dedent(block).strip() + "\n"
        if name == "majula/roles.py":
            code = code.replace("\n\n", "\nKINDS.update({") + "})\n"
        elif name.endswith("operations.py"):
            code += "OPERATIONS += (CLOCK,)\n"
        with (tree / name).open("a") as file:
            file.write(code)


def test_actor_of_the_page_passes_its_fault_test(tmp_path):
    for name in ("majula", "actors", "api", "tests", "benchmarks"):
        shutil.copytree(REPOSITORY / name, tmp_path / name, symlinks=True, ignore=shutil.ignore_patterns("node_modules"))
    shutil.copy(REPOSITORY / "pyproject.toml", tmp_path)
    add_actor(tmp_path)
    environment = {"PATH": os.environ["PATH"], "PYTHONPATH": str(tmp_path)}
    generate = "from tests.documents import pages; pages.write(files=pages.CODE)"
    for words in (["-c", generate], ["-m", "tests.faults", "clock", "-n0"]):
        done = subprocess.run([sys.executable, *words], cwd=tmp_path, env=environment, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr
    assert "2 passed" in done.stdout


def test_example_that_talks_to_one_actor_passes(tmp_path):
    (block,) = re.findall(r"\n\n( {4}from (?:.*\n)(?: {4}.*\n|\n)+)", read_section().partition("### Talk to one actor")[2])
    (example := tmp_path / "test_example.py").write_text(textwrap.dedent(block))
    command = [sys.executable, "-m", "pytest", "-c", os.devnull, "-p", "tests.actors.conftest", "-p", "no:cacheprovider", example]
    done = subprocess.run(command, cwd=REPOSITORY, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
