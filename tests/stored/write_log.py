"""`python -P write_log.py FOLDER`: kill a node whose log has an index of topics, leave its stores in FOLDER, and print cursors.

PYTHONPATH leads to the commit whose format is wanted.
"""

import asyncio
import shutil
import sys

import majula
from majula.testing import Node

STORES = "stores: [{name: chat, kind: log}]"
# A log indexes no fewer than 256 messages at a time, so the last ten stay outside the index.
INDEXED = range(1, 301)
UNINDEXED = range(301, 311)


def messages(sequences: range) -> list[majula.NewMessage]:
    """Return messages whose payloads are their sequences. The last digit of a sequence is the room in the topic."""
    return [majula.NewMessage(f"room.{sequence % 10}", sequence) for sequence in sequences]


async def write(folder: str) -> None:
    async with Node(extra=STORES) as node:
        client = await node.connect()
        chat = client.store("chat")
        await chat.append_many(messages(INDEXED[:150]))
        await chat.append_many(messages(INDEXED[150:]))

        # The first read starts the index, and the next commit writes it.
        history = await chat.history("room.7", limit=3)
        async with chat.follow("room.7", after=history[0].cursor) as follower:
            message = await anext(aiter(follower))
            print(f"the cursor of message {message.sequence}: {message.cursor}")
            print(f"a follower's cursor behind it: {follower.cursor}")
        print(f"the cursor of a history that begins with message {history[0].sequence}: {history.cursor}")

        await chat.append_many(messages(UNINDEXED))
        await node.stop()
        shutil.copytree(node.data_dir / "stores", folder, ignore=shutil.ignore_patterns("*.reserve"))


if __name__ == "__main__":
    asyncio.run(write(sys.argv[1]))
