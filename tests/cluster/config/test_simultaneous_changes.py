"""Another change of the configuration comes between a command's read and its write."""

import asyncio
from itertools import count

import pytest
import pytest_asyncio
from click.testing import CliRunner

import majula
from majula.api.cli.exits import CONFLICT, OK
from majula.api.cli.main import main
from majula.config.operations import CHANGE, SHOW, ConfigChangeRequest, ConfigShowRequest
from majula.testing import Node
from tests.cluster.rigs.node_rig import free_ports

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def node():
    async with Node(extra="processes: single") as started:
        yield started


@pytest.fixture
def overtaken(node, monkeypatch):
    """Runs a command, and makes one of `changes` just before each change of the command."""
    ask = majula.Client.ask

    async def run(line, changes):
        changes = iter(changes)

        async def ask_later(client, operation, request, **options):
            if operation is CHANGE and (change := next(changes, None)):
                await ask(client, CHANGE, ConfigChangeRequest(change))
            return await ask(client, operation, request, **options)

        monkeypatch.setattr(majula.Client, "ask", ask_later)
        words = [*line.split(), "--address", node.address()]
        done = await asyncio.to_thread(CliRunner().invoke, main, words, catch_exceptions=False)
        return done.exit_code, done.output

    return run


async def section(node, name):
    async with majula.connect(node.address()) as client:
        return (await client.ask(SHOW, ConfigShowRequest(defaults=False))).document[name]


async def test_both_new_stores_exist(node, overtaken):
    code, said = await overtaken("store create jobs --timeout 60", [{"stores": [{"name": "mail"}]}])
    assert code == OK, said
    assert await section(node, "stores") == [{"name": "mail"}, {"name": "jobs", "kind": "queue"}]


async def test_first_of_two_stores_with_one_name_stays(node, overtaken):
    first = [{"name": "events", "kind": "log"}]
    code, said = await overtaken("store create events --timeout 60", [{"stores": first}])
    assert code == CONFLICT and "exists with other settings" in said
    assert await section(node, "stores") == first


async def test_proxy_keeps_the_address_that_was_set_meanwhile(node, overtaken):
    http, https = (f"127.0.0.1:{port}" for port in free_ports(2))
    code, said = await overtaken(f"proxies enable --http {http} --timeout 60", [{"proxy": {"https": https}}])
    assert (f"{https} for HTTPS" if code == OK else "The settings are stored") in said  # the latter without nginx
    assert (await section(node, "proxy")).items() >= {"http": http, "https": https}.items()


async def test_command_that_is_always_overtaken_ends_at_its_timeout(overtaken, monkeypatch):
    monkeypatch.setattr("majula.api.sdk.config_changes.monotonic", count(0, 25).__next__)
    code, said = await overtaken("store create late --timeout 60", [{"drain_s": seconds} for seconds in (11, 12, 13)])
    assert code == CONFLICT and "is at revision" in said
