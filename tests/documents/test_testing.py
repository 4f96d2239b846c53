"""The guide to tests and the tests of the example are true."""

from __future__ import annotations

import shutil
from pathlib import Path

from tests.documents.walking import document, environment_of, said_by
from tests.named import REPOSITORY

GUIDE = document("docs/guides/testing.md")
OWN_FIXTURE = "import pytest\n\n@pytest.mark.asyncio\nasync def test_it(two_gateways):\n    assert len(two_gateways.ports) == 2\n"


async def test_the_program_prints_what_the_guide_says(tmp_path: Path) -> None:
    program, said = (block.text for block in GUIDE if not block.file_name)
    assert await said_by(tmp_path, environment_of(tmp_path), "-c", program) == (0, said)


async def test_the_tests_of_the_guide_and_of_the_example_pass(tmp_path: Path) -> None:
    for block in GUIDE:
        if block.file_name:
            (tmp_path / block.file_name).write_text(block.text)
    (tmp_path / "test_own_fixture.py").write_text(OWN_FIXTURE)
    shutil.copytree(REPOSITORY / "examples" / "stock", tmp_path / "stock")
    options = ("-p", "majula.testing.plugin", "-p", "no:cacheprovider", "-q", "--rootdir", ".", "-c", "/dev/null", ".")
    code, said = await said_by(tmp_path, environment_of(tmp_path), "-m", "pytest", "-p", "no:schemathesis", *options)
    assert (code, "7 passed" in said) == (0, True), said
