"""The WebSocket examples of the guide hear every message of a burst."""

import re

import pytest

import majula
from majula.testing import SyncNode
from tests.documents.blocks import blocks_of
from tests.patience import PATIENCE_S
from tests.releases import REPOSITORY

GUIDE = REPOSITORY / "docs/guides/websocket.md"
END = "\n\n\nasyncio.run(main())"
BURST = list(range(400))


@pytest.fixture(scope="module")
def node():
    with SyncNode(extra="processes: single") as started:
        yield started


@pytest.mark.parametrize(("index", "asks_for_batches"), [(0, False), (1, True)])
def test_example_hears_each_message_of_a_burst(node, tmp_path, monkeypatch, *, index, asks_for_batches):
    examples = [block.text for block in blocks_of(GUIDE.read_text()) if "ws_connect" in block.text]
    program = re.sub(r"127\.0\.0\.1:\d+", f"127.0.0.1:{node.ports[0]}", examples[index])
    (tmp_path / "lamp.token").write_text(node.connect().create_token(scopes=["publish:>", "subscribe:>", "call:add"]).secret)
    monkeypatch.chdir(tmp_path)
    heard = []
    methods = set()

    async def hear_burst(socket):
        await socket.send_json({"method": "SUBSCRIBE", "topic": "room.*", "pattern": True, "sync": True, "id": 9})
        assert (await socket.receive_json(timeout=PATIENCE_S))["method"] == "ACK"
        async with majula.connect(node.address()) as sensor:
            for number in BURST:
                await sensor.publish(f"room.{number // 3}", number)
        while len(heard) < len(BURST):
            package = await socket.receive_json(timeout=PATIENCE_S)
            methods.add(package["method"])
            packages = names["unpack"](package) if asks_for_batches else [package]
            heard.extend(one["args"] for one in packages)

    names = {"hear_burst": hear_burst}
    exec(program.replace(END, f"\n        await hear_burst(socket){END}"), names)
    assert heard == BURST
    assert ("BATCH" in methods) == asks_for_batches
