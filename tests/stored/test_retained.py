"""The file of the retained values, in format 1."""

import tarfile
from contextlib import closing
from pathlib import Path

from majula.testing import Node
from majula.topics.retained import REMOVAL
from majula.topics.retained_file import FILE, RetainedFile
from tests.waiting import TIMEOUT_S


async def test_node_starts_with_the_values_and_the_removal_of_a_killed_one(tmp_path):
    node = Node(tmp_path, node_id="house", extra="processes: single")
    node.data_dir.mkdir(mode=0o700)
    with tarfile.open(Path(__file__).with_name("retained1.tar.gz")) as archive:
        archive.extractall(node.data_dir, filter="data")
    async with node:
        client = await node.connect()
        subscription = await client.subscribe(">", retained=True)
        messages = [await subscription.receive(timeout_s=TIMEOUT_S) for _ in range(3)]
        assert {message.topic: (message.payload, message.headers) for message in messages} == {
            "door.state": ("open", {"by": "ada"}),
            "küche.temperature": ({"celsius": 21.5}, None),
            "camera.still": (bytes(range(256)) * 40, None),
        }
        assert {line.topic for line in (await client.topics()).topics if line.retained_bytes} == {m.topic for m in messages}
        assert not [finding for finding in (await node.status())["findings"] if finding["role"] == "topic_manager"]
    with closing(RetainedFile(node.data_dir / FILE)) as file:
        assert REMOVAL + "alarm" in file.read().records
