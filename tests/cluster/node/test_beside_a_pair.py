"""Commands on a machine where two linked nodes run, as in the README."""

import asyncio
import json
import re
import shlex
import tempfile
from pathlib import Path

import pytest
import pytest_asyncio
from click.testing import CliRunner

from majula.api.cli.main import main
from majula.testing import Node
from tests.cluster.rigs.pair import linked
from tests.waiting import POLL_S, TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")


def node_in(folder, name, processes):
    node = Node(node_id=name, extra=f"processes: {processes}\nstores: [{{name: jobs-{name}}}]")
    node.config.write_text(node.config.read_text().replace(str(node.run_dir), str(folder)))
    node.run_dir = folder
    return node


class Machine:
    def __init__(self, root):
        self.root = root
        self.nodes = {"a": node_in(root / "1", "a", "compact"), "b": node_in(root / "2", "b", "single")}

    async def run(self, words, code=0, charset="utf-8"):
        environment = {"MAJULA_RUN_ROOT": str(self.root), "MAJULA_ADDRESS": None}
        done = await asyncio.to_thread(CliRunner(charset).invoke, main, words, env=environment)
        assert code in (None, done.exit_code), done.output
        return done.stderr if code else done.stdout

    async def choices(self, words):
        return [line.strip() for line in (await self.run(words, 6)).splitlines()[2:]]

    async def until_printed(self, words, pattern):
        async with asyncio.timeout(TIMEOUT_S):
            while not re.search(pattern, text := await self.run(words, None)):
                await asyncio.sleep(POLL_S)
        return text


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def machine():
    with tempfile.TemporaryDirectory(prefix="my nodes", dir="/tmp") as root:
        made = Machine(Path(root))
        async with linked(*made.nodes.values()):
            yield made


@pytest.mark.parametrize(
    ("words", "printed"),
    [
        ("status", "node b:"),
        ("actors", "runner of node b"),
        ("config show", "node_id: b"),
        ("console --no-browser", "/majula/console"),
        ("expose 8000 --to a", "tunnels of nodes a"),
        ("share . --dry-run", "files[1]"),
        ("pub x 1", ""),
        ("sub x --for 0.01s", ""),
        ("send --all hi", "delivered"),
        ("call whoami --provider init", '"b"'),
    ],
)
async def test_refusal_names_an_option_with_which_the_command_works(machine, words, printed, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert await machine.choices(words) == ["--node a", "--node b"]
    assert printed in await machine.run(f"{words} --node b")


@pytest.mark.parametrize("words", ["invite a", "cluster invite --node a", "invites --node a", "status --node elsewhere"])
async def test_invites_and_nodes_of_other_machines_need_an_address(machine, words):
    assert await machine.choices(words) == [shlex.join(("--address", node.address())) for node in machine.nodes.values()]


async def test_status_of_a_chosen_node_comes_from_its_control_socket(machine):
    assert re.search(r"node a: .*pid \d+", await machine.run("status --node a"))


async def test_name_never_overrules_an_address(machine):
    at_a = ("--address", machine.nodes["a"].address())
    assert "names the node already" in await machine.run(("pub", "x", "1", "--node", "b", *at_a), 2)
    assert "remote_policy" in await machine.run(("expose", "9000", "--node", "b", *at_a), 4)


async def test_printed_commands_reach_their_node_even_beside_a_later_one_of_its_name(machine):
    first = machine.nodes["a"]
    summary = "\n".join(first.out)
    async with node_in(machine.root / "3", "a", "single"):
        assert f"gateway:{first.ports[0]}" in await machine.run(shlex.split(summary.partition("look with: ")[2])[1:])
        assert f":{first.ports[0]}/" in await machine.run([*shlex.split(summary.split("`")[1])[1:], "--no-browser"])
        assert [line.split()[0] for line in await machine.choices("node stop --node a")] == ["--run-dir", "--node", "--run-dir"]
    assert "node a:" in await machine.run("status --node a")  # the other one was killed


async def test_node_is_stopped_by_its_name(machine):
    async with node_in(machine.root / "4", "c", "single") as third:
        await machine.run("node stop --node c")
        assert await third.ended() == 0


async def test_tree_is_drawn_in_ascii_where_the_output_has_no_utf_8(machine):
    assert "\n`-- supervisor:root" in await machine.run("actors --node a", charset="latin-1")


@pytest.mark.parametrize("name", "ab")
async def test_restart_for_a_setting_is_no_fault(machine, name):
    node = machine.nodes[name]
    role = f"store:jobs-{name}"
    before = len(node.events)
    await machine.run(f"config apply --set 'stores=[{{name: jobs-{name}, ack_s: 77}}]' --node {name}")
    tree = await machine.until_printed(f"actors --node {name}", rf"{role} +running.* 1 \(1 planned\)\n.*ago: a setting changed\n")
    assert "fault" not in tree
    assert re.search(rf"{role} .* a setting changed", await machine.run(f"status --node {name}"))
    metrics = await machine.run(f"metrics --node {name}")
    assert dict(re.findall(rf'majula_role_(\w*)restarts_total.*"{role}".* (\d)', metrics)) == {"": "0", "planned_": "1"}
    assert {event["level"] for event in node.events[before:] if role in json.dumps(event)} == {"info"}


async def test_another_node_learns_why_the_whole_tree_has_restarted(machine):
    await machine.nodes["b"].kill("supervisor:root")
    words = ("actors", "--node", "b", "--address", machine.nodes["a"].address())
    await machine.until_printed(words, r"supervisor:root .* 1\n.*fault, .*SIGKILL")
