"""The WebSocket examples of the guide hear every message of a burst, and the batches of clients behave as it says."""

import json
import re

import aiohttp
import pytest

import majula
from majula.testing import SyncNode
from tests.documents.blocks import blocks_of
from tests.releases import REPOSITORY
from tests.waiting import TIMEOUT_S

GUIDE = REPOSITORY / "docs/guides/websocket.md"
END = "\n\n\nasyncio.run(main())"
BURST = list(range(400))


@pytest.fixture(scope="module")
def node():
    with SyncNode(entry="auth: token", extra="processes: single") as started:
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
        assert (await socket.receive_json(timeout=TIMEOUT_S))["method"] == "ACK"
        async with majula.connect(node.address()) as sensor:
            for number in BURST:
                await sensor.publish(f"room.{number // 3}", number)
        while len(heard) < len(BURST):
            package = await socket.receive_json(timeout=TIMEOUT_S)
            methods.add(package["method"])
            packages = names["unpack"](package) if asks_for_batches else [package]
            heard.extend(one["args"] for one in packages)

    names = {"hear_burst": hear_burst}
    exec(program.replace(END, f"\n        await hear_burst(socket){END}"), names)
    assert heard == BURST
    assert ("BATCH" in methods) == asks_for_batches


def publish(value, topic="house.power", **fields):
    return {"method": "PUBLISH", "topic": topic, "args": value} | fields


def batch(*packages, **fields):
    return json.dumps({"method": "BATCH", "packages": packages} | fields)


@pytest.fixture(scope="module")
def token(node):
    return node.connect().create_token(scopes=["publish:house.>", "subscribe:house.>"]).secret


async def answers_to(node, token, text):
    """What a subscriber of `house.power` gets for its text: payloads, `ACK id` and `code id`, or else the close code."""
    url = f"http://127.0.0.1:{node.ports[0]}/majula/ws"
    async with (
        aiohttp.ClientSession() as http,
        http.ws_connect(url, protocols=["majula.v1.json", f"majula.bearer.{token}"]) as socket,
    ):
        await socket.send_json({"method": "REGISTER_CLIENT", "args": {"batch": False}, "id": 1})
        await socket.receive_json(timeout=TIMEOUT_S)
        await socket.send_json({"method": "SUBSCRIBE", "topic": "house.power"})
        await socket.send_str(text)
        await socket.send_json(publish("end"))
        answers = []
        while (message := await socket.receive(TIMEOUT_S)).type == aiohttp.WSMsgType.TEXT:
            package = message.json()
            if package.get("args") == "end":
                return answers
            answers.append(package.get("args") or f"{package.get('code', 'ACK')} {package.get('id')}")
        return message.data


SENT = {
    "ids": (batch(publish(1, id=5), publish(2), publish(3, id=6), id=7), [1, "ACK 5", 2, 3, "ACK 6"]),
    "malformed package": (
        batch(publish(1, id=5), publish(2, id=6, retian=True), publish(3)),
        ["invalid_request 6", 1, "ACK 5", 3],
    ),
    "refused neighbours": (batch(publish(1, "garden"), publish(2, "garden"), publish(3)), ["permission_denied None", 3]),
    "batch within": (batch(publish(1), {"method": "BATCH", "packages": []}, publish(3)), ["invalid_request None", 1, 3]),
    "syntax error": (batch(publish(1, id=5), publish(2))[:-1], ["invalid_request None"]),
    "NaN": (batch(publish(1, id=5), publish(float("nan"))), ["invalid_request None"]),
    "large number beside an escape": (batch(publish("\n", id=5), publish(1 << 64)), ["invalid_request None"]),
    "4,096 packages": (batch(*[publish(1)] * 4_096), [1] * 4_096),
    "4,097 packages": (batch(*[publish(1)] * 4_097, id=7), ["invalid_request 7"]),
    "large payload": (batch(publish(1), publish("x" * (1 << 20)), publish(3)), [1, "too_large None", 3]),
    "2 MiB": (batch(*[publish("x" * (1 << 19), "house.other")] * 4, publish(3)), [3]),
}


@pytest.mark.parametrize("case", SENT)
async def test_batch_of_a_client_is_answered_as_the_guide_says(node, token, case):
    text, answers = SENT[case]
    assert await answers_to(node, token, text) == answers
