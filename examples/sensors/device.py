"""The program of a device. It stores readings in the outbox, takes the command `blink`, and follows the setting `interval_s`."""

import asyncio
import itertools
import os
import random
from contextlib import suppress
from pathlib import Path

import majula

SETTING = Path("interval_s")  # in a file, so that it also holds after a boot without a network
changed = asyncio.Event()


def read_interval_s() -> float:
    return float(SETTING.read_text()) if SETTING.exists() else 10.0


async def configure(interval_s: float) -> None:
    """Set the time between two readings."""
    if interval_s != read_interval_s():
        with SETTING.with_suffix(".new").open("w") as file:
            print(interval_s, file=file, flush=True)
            os.fsync(file.fileno())
        os.replace(file.name, SETTING)  # a power cut leaves the old value or the new one
        print(f"interval {interval_s:g} s", flush=True)
        changed.set()


async def blink(times: int = 1) -> str:
    """Stands for a command to your hardware."""
    return f"blinked {times} times"


async def main() -> None:
    async with majula.connect(timeout_s=60) as client:
        await client.register("blink", blink)
        await client.register("configure", configure)
        for number in itertools.count(1):
            reading = {"number": number, "celsius": round(random.gauss(20, 1), 1)}  # stands for your thermometer
            try:
                await client.store("outbox").append("temperature", reading)
                print(f"reading {number} is stored", flush=True)
            except majula.MajulaError as error:  # the node has been down for 15 s, or the outbox is full
                print(f"reading {number} may be lost: {error}", flush=True)
            with suppress(TimeoutError):
                await asyncio.wait_for(changed.wait(), read_interval_s())
            changed.clear()


if __name__ == "__main__":
    majula.run(main())
