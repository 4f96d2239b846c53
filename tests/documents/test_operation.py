"""The guides to operating the node of `majula up` are true. One node serves them all, in the order of this file."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import signal
import sys
from collections.abc import Iterator, Sequence

import pytest

from tests.cluster.rigs.homes import Home
from tests.documents.blocks import Block, blocks_of
from tests.documents.walking import document, environment_of, put_commands, walk

pytestmark = pytest.mark.skipif(shutil.which("curl") is None, reason="a command of the guides is curl")

AFTER_CONFIGURATION = blocks_of("""
```console
$ majula config apply --set drain_s=5
…
$ grep -e drain_s -e '^#' "$XDG_CONFIG_HOME/majula/majula.yaml"
# The node of `majula up`. …
drain_s: 5
$ majula config apply --revision 1 --set drain_s=6
Error: the configuration is at revision 4, not 1: read it again and repeat the change [conflict]
```
""")
"""What the guide only says in words: a change is written, comments stay, and a former revision is a conflict."""

AFTER_SECURITY = blocks_of("""
```console
$ curl -s -o body -w '%{http_code}' --cacert home.crt https://localhost:18080/majula/v1/services
401
```
""")
"""The gateway still requires tokens."""


@pytest.fixture(scope="module")
def home(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Home]:
    home = Home(tmp_path_factory.mktemp("h"))
    environment = environment_of(put_commands(home.folder / "bin"))
    home.variables = environment | home.variables | {"PATH": environment["PATH"]}
    try:
        home.run("majula up --name home --port $PORT")
        yield home
    finally:
        home.close()


async def follow(home: Home, blocks: Sequence[Block]) -> None:
    await walk(blocks, home.folder, home.variables, {"18080": str(home.port), "~/.config": "$XDG_CONFIG_HOME"})


@pytest.mark.parametrize("guide", ["operations", "insight"])
async def test_the_guide_is_true(home: Home, guide: str) -> None:
    await follow(home, document(f"docs/guides/{guide}.md"))


async def test_the_program_of_the_guide_to_insight_names_the_role_that_dies(home: Home) -> None:
    (program,) = [block.text for block in document("docs/guides/insight.md") if block.file_name]
    roles = json.loads(home.run("majula status --json"))["roles"]
    (router,) = [role for role in roles if role["role"] == "router"]
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", program, stdout=asyncio.subprocess.PIPE, env=home.variables, cwd=home.folder
    )
    assert process.stdout is not None
    try:
        assert await process.stdout.readline() == b"watching\n"
        os.kill(router["pid"], signal.SIGKILL)
        assert await process.stdout.readline() == b"router killed by SIGKILL\n"
        assert await process.wait() == 0
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    home.await_status("node home: serving")


async def test_the_guide_to_configuration_is_true(home: Home) -> None:
    await follow(home, [*document("docs/guides/configuration.md"), *AFTER_CONFIGURATION])


@pytest.mark.skipif(shutil.which("openssl") is None, reason="a command of the guide is openssl")
async def test_the_guide_to_security_is_true(home: Home) -> None:
    """The last: it turns TLS on."""
    await follow(home, [*document("docs/guides/security.md"), *AFTER_SECURITY])
