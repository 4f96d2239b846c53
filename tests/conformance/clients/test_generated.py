"""Python clients that generators write from the node's OpenAPI document."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from majula import sync
from majula.testing import SyncNode
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.compact


@pytest.fixture(scope="module")
def node() -> Iterator[SyncNode]:
    with SyncNode() as started:
        yield started


@pytest.fixture(scope="module")
def client(node: SyncNode) -> sync.Client:
    found = node.connect(client_id="observer")
    found.register("double", lambda number: number * 2, sync=True)
    return found


def generate(folder: Path, tool: str, *arguments: str) -> None:
    """Run a generator, from the folder of this Python or the path. It finds other tools there, too."""
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    found = shutil.which(tool, path=path)
    if found is None:
        pytest.skip(f"{tool} is not installed")
    command = [found, "generate", *arguments]
    # Java's second compiler and its parallel collector cost more than they save in so short a run.
    environment = os.environ | {"PATH": path, "JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"}
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def run(folder: Path, node: SyncNode, program: str) -> str:
    """What a program that uses the generated package prints."""
    command = [sys.executable, "-c", program, node.url()]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


@pytest.mark.skipif(shutil.which("java") is None, reason="openapi-generator needs Java")
def test_client_of_openapi_generator_publishes_and_calls(node: SyncNode, client: sync.Client, tmp_path: Path) -> None:
    pytest.importorskip("dateutil")
    generate(tmp_path, "openapi-generator-cli", "-g", "python", "-i", f"{node.url()}/majula/openapi.json", "-o", ".")
    with client.subscribe("generated") as messages:
        answer = run(
            tmp_path,
            node,
            """
import sys
import openapi_client as made
with made.ApiClient(made.Configuration(host=sys.argv[1])) as client:
    made.TopicsApi(client).topics_publish("generated", made.TopicsPublishRequest(message={"celsius": 21.5}))
    print(made.RpcApi(client).rpc_call(made.RpcCallRequest(function="double", arguments=21)).result)
""",
        )
        assert next(messages).payload == {"celsius": 21.5}
    assert answer == "42"


def test_client_of_openapi_python_client_publishes_and_calls(node: SyncNode, client: sync.Client, tmp_path: Path) -> None:
    pytest.importorskip("httpx")
    url = f"{node.url()}/majula/openapi.json"
    generate(tmp_path, "openapi-python-client", "--url", url, "--output-path", "made", "--meta", "none", "--fail-on-warning")
    with client.subscribe("generated") as messages:
        answer = run(
            tmp_path,
            node,
            """
import sys
from made import Client
from made.api.rpc import rpc_call
from made.api.topics import topics_publish
from made.models import RpcCallBody, TopicsPublishBody
client = Client(base_url=sys.argv[1])
topics_publish.sync("generated", client=client, body=TopicsPublishBody(message={"celsius": 21.5}))
print(rpc_call.sync(client=client, body=RpcCallBody(function="double", arguments=21)).result)
""",
        )
        assert next(messages).payload == {"celsius": 21.5}
    assert answer == "42"
