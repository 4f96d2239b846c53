"""The level `debug` on a real node."""

import aiohttp
import pytest

import majula
from majula.testing import Node


async def line(node, event, **fields):
    await node.until(lambda: any(fields.items() <= said.items() for said in node.said(event)))


async def test_level_of_the_file_logs_the_traffic_of_each_transport_without_secrets():
    node = Node()
    node.config.write_text(node.config.read_text().replace("log: {", "log: {level: debug, "))
    async with node, aiohttp.ClientSession(f"http://127.0.0.1:{node.ports[0]}") as http:
        for name, address in (("native", node.address()), ("ws", f"ws://127.0.0.1:{node.ports[0]}")):
            async with majula.connect(address, client_id=name) as client:
                await client.publish("t", b"hush")
                with pytest.raises(majula.errors.NoProvider, match="name the provider 'init'"):
                    await client.call("echo", {"word": "hush"})
            await line(node, "traffic.publication", topic="t", client_id=name, bytes=4)
            await line(node, "traffic.call", function="echo", caller=name, outcome="no_provider", level="debug")
        await http.get("/majula/pub?topic=go&msg=hush")
        await line(node, "traffic.publication", topic="go")
        await http.post("/majula/v1/topics/rest/messages", json={"message": "hush"})
        await line(node, "traffic.publication", topic="rest")
        await http.get("/majula/rpc?target_node=n1&provider=init&fun=whoami")
        await line(node, "traffic.call", function="whoami", provider="init", outcome="ok")
        assert "name the provider 'init'" in await (await http.post("/majula/v1/calls", json={"function": "add"})).text()
        await line(node, "traffic.call", function="add")
        await http.get("/no%0Awhere?word=hush")
        await line(node, "traffic.not_found", method="GET", path="/no%0Awhere")
        assert "hush" not in node.log_text(1_000)


@pytest.mark.parametrize("layout", ["", "processes: single"])
async def test_level_is_switched_while_the_node_runs(layout):
    async with Node(extra=layout) as node:
        client = await node.connect()
        await client.publish("before", 1, ack=True)
        for topic, level in (("on", "debug"), ("off", "info"), ("again", "debug")):
            await client.log_level("gateway", level)
            await client.publish(topic, 1, ack=True)
        await line(node, "traffic.publication", topic="again", role=f"gateway:{node.ports[0]}")
        assert [said["topic"] for said in node.said("traffic.publication")] == ["on", "again"]
        for _ in range(100):
            await client.call("whoami", provider="init")
        await line(node, "traffic.omitted", kind="traffic.call")
