"""A program at the laptop's node. It does what the test asks of it by calls, until its standard input ends."""

import asyncio
import sys

import majula

HOUR_MS = 3_600_000  # no duty ends because the machine is busy


async def main() -> None:
    async with majula.connect(client_id="program") as client:

        async def echo(message: majula.Message) -> None:
            await client.publish("answers", message.payload)

        async def ask(function: str) -> object:
            return await client.call(function, 21)

        async def take_over(group: str) -> str:
            async with client.election(group, base_overtime_ms=HOUR_MS) as duty:
                return duty.token

        async def link_to(node: str, timeout_s: float) -> str:
            return (await client.connect_to_node(node, timeout_s=timeout_s)).protocol

        async def reverse(content: bytes) -> bytes:
            return content[::-1]

        await client.subscribe("questions", echo, sync=True)
        for function in (ask, take_over, link_to, reverse):
            await client.register(function.__name__, function, sync=True)
        print("ready", flush=True)
        await asyncio.to_thread(sys.stdin.read)


if __name__ == "__main__":
    majula.run(main())
