"""A signaling server as a real process, and nodes that use it."""

import asyncio
import secrets
from hashlib import sha256

from majula.actors.signaling.websocket import SignalingSocket
from majula.identity.keys import NodeKeys
from majula.identity.trust import Trust
from majula.signaling.protocol import Refusal, decode
from tests.cluster.rigs.node_rig import NodeRig, free_ports
from tests.waiting import POLL_S, TIMEOUT_S


class SignalingRig(NodeRig):
    """more: further lines of its file. For `options` see `majula.testing.Node`."""

    def __init__(self, folder, *, host="127.0.0.1", more="", **options):
        self.host, self.token, self._more = host, secrets.token_hex(32), more
        super().__init__(folder, module="majula.runner", node_id="signaling", **options)

    def _choose_ports(self):
        super()._choose_ports()
        self.http_port, self.udp_port = free_ports(2)
        self.websocket_url = f"ws://{self.host}:{self.http_port}/ws"
        self.config.write_text(
            f"token: '{self.token}'\ndata_dir: '{self.data_dir}'\nrun_dir: '{self.run_dir}'\n"
            f"network: {{host: '{self.host}', http_port: {self.http_port}, udp_port: {self.udp_port}}}\n"
            f"monitoring: {{metrics_port: {self.ports[0]}}}\nlogging: {{output: stderr}}\n{self._more}\n"
        )

    def trust(self, name, *, seed="", **options):
        """Of a simulated node. Its key follows from the seed, or from the name."""
        keys = NodeKeys(sha256((seed or name).encode()).digest())
        return Trust(node_id=name, keys=keys, **{"mode": "token", "token": self.token, **options})

    async def register(self, session, trust):
        """The WebSocket of a simulated node. Raises ConnectionRefusedError."""
        websocket = await session.ws_connect(self.websocket_url)
        await SignalingSocket(websocket).handshake(trust, is_node=True)
        if isinstance(answer := decode(await websocket.receive_bytes()), Refusal):
            raise ConnectionRefusedError(answer.message)
        return websocket

    def node(self, name, more="", *, local_port=0, **options):
        """A node of this server, not started yet."""
        ports = f"udp_port: {self.udp_port}, local_port: {local_port}"
        server = f"signaling_server: {{enabled: true, url: '{self.websocket_url}', {ports}}}"
        extra = f"token: '{self.token}'\n{server}\n{more}"
        return NodeRig(self.folder.parent / name, module="majula.runner", node_id=name, extra=extra, **options)


async def until_way(client, peer, way):
    """The link to a peer, once it takes this way."""
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            for line in await client.links(peer):
                if line.way == way:
                    return line
            await asyncio.sleep(POLL_S)
