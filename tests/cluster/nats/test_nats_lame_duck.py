"""A NATS server announces its end, and closes its connections later."""

import asyncio

import nats
import pytest

from majula.errors import Unavailable
from majula.testing import Node
from tests.cluster.rigs.nats_rig import on_duty, section, take, until_bridge
from tests.nats_servers import NatsServers
from tests.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.compact

UNTIL_KILLED = {"lame_duck_grace_period": "10m", "lame_duck_duration": "20m"}


def subjects_at(server):
    return {subject for one in server.monitor("/connz?subs=1")["connections"] for subject in one.get("subscriptions_list", ())}


async def test_bridge_moves_and_its_calls_in_both_directions_outlast_the_old_server(tmp_path):
    has_begun, may_answer = asyncio.Event(), asyncio.Event()

    async def slow():
        has_begun.set()
        await may_answer.wait()
        return 1

    with NatsServers(tmp_path, 2, more=UNTIL_KILLED) as servers:
        async with Node(extra=section(servers.urls, "a", functions=["slow"])) as node, asyncio.timeout(TIMEOUT_S):
            client = await node.connect()
            await client.register("slow", slow)
            imports = await client.subscribe("both.in")
            url = (await on_duty(client)).server
            old, new = sorted(servers, key=lambda server: server.url != url)
            async with await nats.connect(new.url) as plain:
                prices, exports = await plain.subscribe("price"), await plain.subscribe("both.out")
                await until(lambda: "price" in str(old.monitor("/routez?subs=1")))
                incoming = asyncio.create_task(plain.request("call.a.slow", timeout=TIMEOUT_S))
                outgoing = client.start_call("@nats.price", timeout_s=TIMEOUT_S)
                request = await prices.next_msg(TIMEOUT_S)
                await has_begun.wait()
                old.announce_end()
                await until(lambda: not subjects_at(old) & {"call.a.slow", "both.>"})
                assert subjects_at(new) >= {"call.a.slow", "both.>"}
                old.kill()
                await plain.publish(request.reply, b"7")
                assert await outgoing == 7
                may_answer.set()
                assert (await incoming).data == b"1"
                await plain.publish("both.in", b"2")
                await client.publish("both.out", 3)
                assert ((await take(imports)).topic, (await exports.next_msg(TIMEOUT_S)).data) == ("both.in", b"3")
                assert not node.said("nats.disconnected")


async def test_lone_server_is_used_until_it_closes_and_again_when_it_is_back(tmp_path):
    with NatsServers(tmp_path, more=UNTIL_KILLED) as servers:
        async with Node(extra=section(servers.urls, "a", functions=["one"])) as node, asyncio.timeout(TIMEOUT_S):
            client = await node.connect()
            await client.register("one", lambda: 1)
            await on_duty(client)
            is_announced = asyncio.Event()

            async def note():
                is_announced.set()

            async with await nats.connect(servers.urls, lame_duck_mode_cb=note) as plain:
                servers[0].announce_end()
                await is_announced.wait()
                for _ in range(200):
                    assert (await plain.request("call.a.one", timeout=TIMEOUT_S)).data == b"1"
            assert not (await client.nats()).problem
            servers[0].kill()
            await until_bridge(client, lambda shown: shown.problem)
            with pytest.raises(Unavailable):
                await client.call("@nats.price")
            servers[0].start()
            await on_duty(client)


async def test_store_moves_with_its_waiting_fetch(tmp_path):
    with NatsServers(tmp_path / "hub", jetstream=True, domain="hub", is_hub=True) as hub:
        first, second = (
            NatsServers(tmp_path / name, hub_port=hub[0].leaf_port, more={**UNTIL_KILLED, "server_name": name}) for name in "ab"
        )
        extra = f"nats: {{servers: {first.urls + second.urls}, site: a, domain: hub}}\n"
        extra += "stores: [{name: jobs, engine: nats, replicas: 1}]"
        with first, second:
            async with asyncio.timeout(TIMEOUT_S):
                await until(lambda: hub[0].monitor("/leafz")["leafnodes"] == 2)
                async with Node(extra=extra) as node:
                    client = await node.connect()
                    store = client.store("jobs")
                    await store.append("n", 1)
                    await store.fetch("c")
                    waiting = client.start_call("@store.jobs.fetch", {"consumer": "c", "wait_s": 20}, timeout_s=TIMEOUT_S)
                    await until(lambda: "'num_waiting': 1" in str(hub[0].monitor("/jsz?consumers=1")))
                    new, old = sorted((first[0], second[0]), key=has_store)
                    old.announce_end()
                    await until(lambda: has_store(new))
                    old.kill()
                    await store.append("second", 2)
                    assert "second" in str(await waiting)


def has_store(server):
    """Whether the store has made a request there."""
    return any(one.get("name") == "n1 store:jobs" and one["in_msgs"] for one in server.monitor("/connz")["connections"])
