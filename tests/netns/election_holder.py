"""`python -m tests.netns.election_holder ADDRESS OVERTIME_MS RECORD`: a candidate that records each `valid_until`."""

import asyncio
import sys
import time

import majula


async def main(address, overtime_ms, record):
    async with majula.connect(address) as client:
        while True:
            async with client.election("backed", base_overtime_ms=overtime_ms, backed_by="orders") as duty:
                began, is_valid = time.monotonic(), True
                while is_valid:
                    is_valid = duty.is_valid
                    record.write(f"{duty.token} {began} {duty.valid_until}\n")
                    await asyncio.sleep(0.05)


if __name__ == "__main__":
    with open(sys.argv[3], "a", buffering=1) as file:
        asyncio.run(main(sys.argv[1], int(sys.argv[2]), file))
