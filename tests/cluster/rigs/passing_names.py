"""One use of each feature under a name of its own, which is gone when the use returns."""

import asyncio
import contextlib
import socket
import time
from dataclasses import dataclass

import aiohttp
import pytest

import majula
from majula.errors import MajulaError
from majula.gateway.operations import RENEW, SessionRenewRequest
from majula.proxy.entries import ProxyTarget
from majula.proxy.operations import MAP, UNMAP, MappedPath
from majula.testing import Node, free_ports
from tests.cluster.rigs.proxy_rig import Service
from tests.signing import signed
from tests.waiting import until

GROUP, STORE = "orders", "journal"
GROUPS = [{"group": GROUP, "peers": ["hub"]}]
STORES = [{"name": STORE, "kind": "log", "capture": ["t.>"]}]


@dataclass
class Pair:
    """A client that uses features, and one that answers, each with its node. Both may have the same node."""

    near_node: Node
    near: majula.Client
    far_node: Node
    far: majula.Client
    web: aiohttp.ClientSession
    service: Service
    udp_port: int

    @property
    def to(self):
        return self.far_node.node_id


async def topics(pair, name):
    """Two members, because the last one to leave a queue group is the usual leak."""
    wanted = [(f"t.{name}", ""), (f"p.{name}.*", ""), (f"w.{name}.>", ""), (f"q.{name}", name), (f"q.{name}", name)]
    held = [await pair.far.subscribe(topic, queue=queue, sync=True) for topic, queue in wanted]
    for topic in (f"t.{name}", f"p.{name}.{name}", f"w.{name}.a.b", f"q.{name}", f"unheard.{name}"):
        await pair.near.publish(topic, name, headers={name: name}, ack=True)
    for subscription in held[:3]:
        await subscription.receive()
    for subscription in held:
        await subscription.unsubscribe()


async def retained_values(pair, name):
    await pair.near.publish(f"r.{name}", name, retain=True, ack=True)
    subscription = await pair.far.subscribe(f"r.{name}", retained=True, sync=True)
    await subscription.receive()
    await pair.near.publish(f"r.{name}", b"", retain=True, ack=True)
    await subscription.unsubscribe()
    # If the near node ends before it has announced the removal, the far one rightly keeps the value.
    await until(lambda: pair.far.topics(f"r.{name}"), lambda answer: not answer.topics)


def double(number: int) -> int:
    return 2 * number


async def functions(pair, name):
    await pair.far.register(f"f.{name}", double, sync=True)
    assert await pair.near.call(f"f.{name}", {"number": 2}) == 4
    await pair.far.unregister(f"f.{name}")


async def _client(pair, name, address):
    """It leaves without ending its subscription and its function."""
    async with majula.connect(address, client_id=name) as client:
        client.on_message(lambda message: None)
        subscription = await client.subscribe(f"c.{name}.*", queue=name, sync=True)
        await client.register(f"c.{name}", double, sync=True)
        await pair.far.publish(f"c.{name}.x", name)
        await subscription.receive()
        assert await pair.far.call(f"c.{name}", {"number": 2}) == 4
        await client.publish(f"from.{name}", name)
        assert await client.send(pair.far.client_id, name, node=pair.to) == "delivered"
        assert await pair.far.send(name, name, node=pair.near_node.node_id) == "delivered"


async def native_clients(pair, name):
    await _client(pair, name, pair.near_node.address())


async def websocket_clients(pair, name):
    await _client(pair, name, pair.near_node.url().replace("http", "ws"))


async def http_clients(pair, name):
    await _client(pair, name, pair.near_node.url())


async def go_clients(pair, name):
    async with pair.web.get(f"{pair.near_node.url()}/majula/sub/{name}", params={"topic": name}) as events:
        assert events.status == 200
        async with pair.web.get(f"{pair.near_node.url()}/majula/pub/to-{name}", params={"topic": name, "msg": name}) as answer:
            assert answer.status == 200


async def lasting_names(pair, name):
    """A client passes through a topic, a queue group, a function and an election whose names stay."""
    async with majula.connect(pair.far_node.address(), client_id=name) as client:
        subscription = await client.subscribe("lasting", sync=True)
        await client.subscribe("lasting", lambda message: None, queue="lasting", sync=True)
        await client.register("lasting", double, sync=True)
        await pair.near.publish("lasting", name, retain=True)
        await subscription.receive()
        assert await pair.near.call("lasting", {"number": 2}, provider=name) == 4
        async with client.election("lasting"):
            pass


async def unknown_names(pair, name):
    near = pair.near
    asked = (near.call(name), near.call(name, node=name), near.ping(name), near.raft(name).get(name), near.disconnect(name))
    for request in asked:
        with pytest.raises(MajulaError):
            await request
    with contextlib.suppress(MajulaError):
        await near.send(name, name, node=pair.to, ttl_s=0.05)
    async with pair.web.get(f"{pair.near_node.url()}/majula/v1/{name}") as answer:
        assert answer.status == 404


async def tokens(pair, name):
    created = await pair.near.create_token([f"publish:{name}"], messages_per_s=100)
    async with majula.connect(pair.near_node.address(1), client_id=name, token=created.secret) as client:
        await client.publish(name, name, ack=True)
    await pair.near.revoke_token(created.token.id)


async def users(pair, name):
    token = signed(name, exp=time.time() + 600)
    async with majula.connect(pair.near_node.url(1).replace("http", "ws"), token=token) as client:
        await client.subscribe(f"user.{majula.encode_user(name)}")
        await client.ask(RENEW, SessionRenewRequest(token))


async def elections(pair, name):
    async with pair.near.election(name, candidate=name):
        pass
    async with pair.far.election(f"backed-{name}", candidate=name, backed_by=GROUP):
        pass


async def raft_keys(pair, name):
    group = pair.near.raft(GROUP)
    await group.put(name, name, ttl_s=600)
    async with contextlib.aclosing(group.watch(name)) as changes:
        await anext(changes)
    assert [entry async for entry in group.scan(name)]
    await group.delete(name)


async def store_consumers(pair, name):
    store = pair.near.store(STORE)
    await store.append(name, name, id=name)
    await store.settle(name, await store.fetch(name))
    await store.forget(name)


async def bridged_topics(pair, name):
    await pair.near.publish(f"up.{name}", name, ack=True)
    with pytest.raises(MajulaError):
        await pair.near.call(f"@nats.{name}")


async def tunnels(pair, name):
    async with pair.near.tunnel(pair.to, pair.service.port, name=name) as address, pair.web.get(f"http://{address}/") as answer:
        assert answer.status == 200
    async with pair.near.tunnel(pair.to, pair.udp_port, name=name, protocol="udp") as address:
        with socket.socket(type=socket.SOCK_DGRAM) as sock:
            sock.setblocking(False)
            sock.sendto(b"?", ("127.0.0.1", int(address.rpartition(":")[2])))
            await asyncio.get_running_loop().sock_recv(sock, 1)


async def transfers(pair, name):
    source = pair.near_node.folder / "files" / name
    source.write_text(name)
    await pair.near.upload(pair.to, source, f"{name}.copy")
    await pair.near.list_files(pair.to, f"{name}.copy")


async def proxies(pair, name):
    host = f"{name}.test"
    await pair.near.set_proxy(name, [host], [ProxyTarget(url=pair.service.url, node=pair.to)], check="/health")
    async with pair.web.get(f"http://127.0.0.1:{pair.near_node.proxy_port}/", headers={"Host": host}) as answer:
        await answer.read()
    await pair.near.remove_proxy(name)


async def mapped_paths(pair, name):
    mapped = MappedPath(f"/{name}", pair.to, pair.service.url)
    await pair.near.ask(MAP, mapped)
    async with pair.web.get(f"{pair.near_node.url()}/{name}") as answer:
        await answer.read()
    await pair.near.ask(UNMAP, mapped)


async def configured_roles(pair, name):
    (port,) = free_ports(1)
    await pair.near.add_channel("server", f"127.0.0.1:{port}", name)
    await pair.near.remove_channel(name)
    await pair.near.change_config({"stores": [*STORES, {"name": name}], "raft": [*GROUPS, {"group": name, "peers": ["hub"]}]})
    await pair.near.change_config({"stores": STORES, "raft": GROUPS})


async def connections(pair, name):
    """To each port, without a word."""
    node = pair.near_node
    for address in (node.joining_address, *(("127.0.0.1", port) for port in (*node.ports, node.link_port, node.proxy_port))):
        _, writer = await asyncio.open_connection(*address)
        writer.close()
        await writer.wait_closed()


OF_CLIENTS = (topics, retained_values, functions, native_clients, websocket_clients, http_clients, go_clients, lasting_names)
OF_SERVICES = (tokens, users, elections, raft_keys, store_consumers, bridged_topics, tunnels, proxies, mapped_paths)
USES = (*OF_CLIENTS, *OF_SERVICES, unknown_names, connections)
"""All that a node can do alone."""
