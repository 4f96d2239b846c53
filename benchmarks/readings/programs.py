"""`python -m benchmarks.readings.programs VERB [TOPIC]`: the senders and receivers of a mesh, as `site` describes them."""

from __future__ import annotations

import asyncio
import sys

import majula
from benchmarks.readings.cases import DEVICE_STORE, OTHERS_TOPIC, SERVER_STORE, TOPIC

READY = "the program is ready"


async def _send(topic: str, *, is_stored: bool) -> None:
    async with majula.connect() as client:
        print(READY, file=sys.stderr, flush=True)
        while line := await asyncio.to_thread(sys.stdin.readline):
            if is_stored:
                await client.store(DEVICE_STORE).append(topic, float(line))
            else:
                await client.publish(topic, float(line))


async def _receive(*, is_stored: bool) -> None:
    def write(message: majula.Message | majula.StoredMessage) -> None:
        print(message.topic, message.payload, flush=True)

    async with majula.connect() as client:
        await client.subscribe(OTHERS_TOPIC, write, sync=True)
        if is_stored:
            await client.store(SERVER_STORE).consume("receiver", write)
        else:
            await client.subscribe(TOPIC, write, sync=True)
        print(READY, file=sys.stderr, flush=True)
        await client.run_until_stopped()


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["publish" | "append" as verb, topic]:
            asyncio.run(_send(topic, is_stored=verb == "append"))
        case ["subscribe" | "consume" as verb]:
            asyncio.run(_receive(is_stored=verb == "consume"))
        case _:
            sys.exit(__doc__)
