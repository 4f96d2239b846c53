"""A damaged file of a real node: the status names it, and the node runs and starts with its copy."""

from __future__ import annotations

import asyncio
import signal
from pathlib import Path

from majula.datadir import FILES, copy_of
from majula.runner.exits import BAD_CONFIG
from majula.testing import Node
from tests.waiting import TIMEOUT_S


async def test_damaged_file_stops_no_traffic_and_only_without_a_copy_the_next_start(tmp_path: Path) -> None:
    async with Node(tmp_path, entry="auth: token") as node:
        client = await node.connect()
        token = (await client.create_token(["publish:a"])).token.id
        await client.revoke_token(token)
        await client.change_config({"drain_s": 1})
        stored = {path for path in node.data_dir.rglob("*") if path.is_file()} - {node.data_dir / "node.lock"}
        stored -= set(node.data_dir.glob("inventory/*"))
        listed = {path for pattern in FILES for path in node.data_dir.glob(pattern)}
        assert stored == listed | {copy_of(path) for path in listed}, "a new kind of file must be in FILES"
        assert not (await node.status())["damaged"]

        tokens = node.data_dir / "auth" / "tokens.json"
        tokens.write_bytes(b"")
        assert f"{tokens} is damaged" in (await node.status())["damaged"][0]
        async with asyncio.timeout(TIMEOUT_S):
            while "a stored file is damaged" not in str(await client.nodes()):
                await asyncio.sleep(0.05)
        await node.kill("config")  # it reads the file again
        await node.wait_ready()
        assert (await client.token(token)).state == "revoked"

        node.process.send_signal(signal.SIGTERM)
        await node.ended()
        for path in (tokens, *node.data_dir.glob("config/*"), *node.data_dir.glob("boot_epoch*"), *node.data_dir.glob("auth/a*")):
            path.write_bytes(b"")
        await node.start()
        await node.wait_ready()
        assert (await (await node.connect()).token(token)).state == "revoked"

        node.process.send_signal(signal.SIGTERM)
        await node.ended()
        for path in (tokens, copy_of(tokens)):
            path.write_bytes(b"")
        await node.start()
        assert await node.ended() == BAD_CONFIG
        assert f"{tokens} is damaged" in node.errors[-1]
