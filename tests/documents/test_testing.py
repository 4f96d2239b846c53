"""The guide to tests and the tests of the example are true."""

from __future__ import annotations

import shutil
from pathlib import Path

from majula.testing import Node
from tests.documents.walking import document, environment_of, said_by
from tests.named import REPOSITORY

GUIDE = document("docs/guides/testing.md")
OWN_FIXTURE = "import pytest\n\n@pytest.mark.asyncio\nasync def test_it(two_gateways):\n    assert len(two_gateways.ports) == 2\n"


async def test_a_node_without_a_folder_answers_while_a_role_restarts_and_logs_its_death() -> None:
    async with Node() as node:
        client = await node.connect()
        await node.kill("rpc_broker")
        assert await client.call("whoami", provider="init") == {"id": "n1"}
        await node.wait_ready()
        assert node.said("child.died")[0]["role"] == "rpc_broker"


async def test_the_tests_of_the_guide_and_of_the_example_pass(tmp_path: Path) -> None:
    for block in GUIDE:
        if block.file_name:
            (tmp_path / block.file_name).write_text(block.text)
    (tmp_path / "test_own_fixture.py").write_text(OWN_FIXTURE)
    shutil.copytree(REPOSITORY / "examples" / "stock", tmp_path / "stock")
    options = ("-p", "majula.testing.plugin", "-p", "no:cacheprovider", "-q", "--rootdir", ".", "-c", "/dev/null", ".")
    code, said = await said_by(tmp_path, environment_of(tmp_path), "-m", "pytest", "-p", "no:schemathesis", *options)
    assert (code, "8 passed" in said) == (0, True), said
