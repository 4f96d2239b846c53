"""A sender at one node, and real workers at another."""

import asyncio
import secrets
import time
from asyncio import to_thread

import pytest

from majula.errors import NoProvider
from majula.identity.files import init_authority
from majula.testing import Node
from tests.cluster.adapters.celery_rig import Application
from tests.cluster.rigs.identity_rig import Machines, join, until_reached
from tests.cluster.rigs.mesh_rig import PAIR, PATIENT, MeshRig
from tests.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.compact


@pytest.fixture
def application(tmp_path):
    with Application(tmp_path) as made:
        made.prefix = ""
        yield made


async def test_each_of_500_tasks_runs_once_through_restarts_and_a_late_one_returns_after_a_kill(application, tmp_path):
    async with MeshRig(tmp_path, more={"*": PATIENT}) as mesh:
        server, home = mesh.nodes["a"], mesh.nodes["b"]
        worker = await to_thread(application.worker, home, "--loglevel=DEBUG", node="a")
        app = application.sender(server, node="a")
        lines = [str(number) for number in range(500)]

        async def send(part):
            for line in part:
                await to_thread(app.send_task, "note_late" if int(line) % 2 else "note", [line, 0.02])

        async def restart(node):
            node.process.terminate()
            await node.ended()
            await node.stop()
            await node.start()

        for first, node in ((0, server), (200, home)):
            await send(lines[first : first + 150])
            await until(application.ledger, lambda ledger, first=first: len(ledger) > first)
            await asyncio.gather(restart(node), send(lines[first + 150 : first + 200]))

        # Both children are in a task at the signal: on any broker, Celery repeats one that a child is just taking.
        for gate in ("left", "right"):
            await to_thread(app.send_task, "hold", [gate])
        await send(lines[400:])
        await to_thread(application.until_noted, "left begun", "right begun")
        inspect = app.control.inspect(["one@test"], timeout=TIMEOUT_S)
        await until(lambda: to_thread(inspect.active), lambda answer: len(answer["one@test"]) == 2)
        await until(lambda: to_thread(inspect.reserved), lambda answer: answer["one@test"])
        worker.process.terminate()
        await to_thread(worker.until_said, "Canceling task consumer")
        for gate in ("left", "right"):
            (tmp_path / gate).touch()
        assert await to_thread(worker.process.wait, TIMEOUT_S) == 0
        successor = await to_thread(application.worker, home, node="a")

        client = await server.connect()
        await until(client.store("celery").peek, lambda jobs: not jobs)  # sooner than a lease would end
        await to_thread(application.until_noted, *lines)
        assert sorted(application.ledger()) == sorted([*lines, "left begun", "left ended", "right begun", "right ended"])
        assert not (await (await home.connect()).stores()).stores

        await client.change_config({"stores": {"celery": {"ack_s": 2}}})
        await to_thread(app.send_task, "hold", ["gate"])
        await to_thread(application.until_noted, "gate begun")
        await to_thread(successor.kill)
        await to_thread(application.worker, home, node="a")
        await to_thread(application.until_noted, "gate again")


async def test_a_task_and_a_warm_shutdown_wait_for_a_node_that_is_down(application, tmp_path):
    async with Node(tmp_path / "node") as node:
        worker = await to_thread(application.worker, node)
        app = application.sender(node)

        async def finish_without_the_node(gate, **options):
            await to_thread(app.send_task, "hold", [gate], **options)
            await to_thread(application.until_noted, f"{gate} begun")
            await node.stop()
            (tmp_path / gate).touch()

        await finish_without_the_node("linked", link=app.signature("note", ["successor"], immutable=True))
        await to_thread(worker.until_said, "send.waiting")
        await node.start()
        await to_thread(application.until_noted, "successor")

        await finish_without_the_node("last")
        worker.process.terminate()
        await to_thread(worker.until_said, "settle.waiting")
        await node.start()
        assert await to_thread(worker.process.wait, TIMEOUT_S) == 0
        assert not await (await node.connect()).store("celery").peek()


@pytest.mark.long
async def test_a_cut_of_a_minute_loses_and_repeats_no_task_and_breaks_no_chain(application, tmp_path):
    async with MeshRig(tmp_path, relays=PAIR) as mesh:
        server, home = mesh.nodes["a"], mesh.nodes["b"]
        await to_thread(application.worker, home, node="a")
        app, client = application.sender(server, node="a"), await server.connect()
        await to_thread(app.send_task, "hold", ["gate"], link=app.signature("note", ["linked"], immutable=True))
        await to_thread(application.until_noted, "gate begun")
        lines = [str(number) for number in range(100)]
        for line in lines:
            await to_thread(app.send_task, "note_late" if int(line) % 2 else "note", [line, 0.1])
        mesh.relays[PAIR[0]].cut()
        (tmp_path / "gate").touch()
        await asyncio.sleep(60)  # the length of the cut
        mesh.relays[PAIR[0]].mend()
        await to_thread(application.until_noted, "linked", *lines)
        await until(client.store("celery").peek, lambda jobs: not jobs)
        assert sorted(application.ledger()) == sorted([*lines, "gate begun", "gate ended", "linked"])


async def test_only_the_authority_creates_a_queue_and_a_worker_elsewhere_waits_and_logs_the_command(application, tmp_path):
    machines = Machines(tmp_path)
    async with machines.stack:
        vps = machines.make("vps", [], mesh={"auth": "authority"})
        home = machines.make("home", ["vps"], mesh={"auth": "authority"})
        vps.data_dir.mkdir(mode=0o700)
        init_authority(vps.data_dir, "vps", secrets.token_bytes, time.time())
        await machines.start(vps)
        await join(vps, home)
        await machines.start(home)
        await until_reached(home, "vps")
        worker = await to_thread(application.worker, home, "--pool=solo")
        await to_thread(worker.until_said, "run `majula store create celery --ack 300s` at the node vps")
        app = application.sender(vps)
        await to_thread(app.send_task, "note", ["first"])
        await to_thread(application.until_noted, "first")
        assert not (await home.client.stores()).stores


async def test_a_node_whose_link_is_down_is_not_alone_and_creates_nothing(application, tmp_path):
    async with MeshRig(tmp_path, more={"*": PATIENT}) as mesh:
        broker = application.sender(mesh.nodes["a"]).connection().transport.broker
        for name in "ab":
            if name == "b":
                await mesh.stop("a")
                await mesh.nodes["b"].stop()
                await mesh.nodes["b"].start()
                await mesh.client("b")  # it waits for the gateway
                broker = application.sender(mesh.nodes["b"]).connection().transport.broker
            store = await to_thread(broker.store, "celery")
            with pytest.raises(NoProvider, match=r"at one node, or name that node in the broker URL with \?node="):
                await to_thread(broker.use, store, store.peek, 1)
            assert not (await (await mesh.client(name)).stores()).stores
