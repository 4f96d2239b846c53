"""The program of the server. It saves the readings in `sensors.db`, reports which devices are online, and delivers settings."""

import asyncio
import sqlite3
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime

import majula

TABLES = """
CREATE TABLE IF NOT EXISTS readings (device TEXT, id TEXT, measured_at REAL, number INT, celsius REAL, UNIQUE (device, id));
CREATE TABLE IF NOT EXISTS settings (device TEXT PRIMARY KEY, interval_s REAL);
"""


@dataclass
class Reading:
    number: int
    celsius: float


class Fleet:
    """The devices, as the server knows them."""

    def __init__(self, client: majula.Client, database: sqlite3.Connection) -> None:
        self._client = client
        self._database = database
        self._is_online: dict[str, bool] = {}
        self._deliveries: dict[str, asyncio.Task[None]] = {}

    async def save(self, message: majula.StoredMessage) -> None:
        """Save a reading, unless it is a repeat."""
        device = message.source_node
        reading = message.payload
        measured_at = datetime.fromtimestamp(message.source_stored_at, UTC)
        row = (device, message.id, message.source_stored_at, reading.number, reading.celsius)
        with self._database:
            is_new = self._database.execute("INSERT OR IGNORE INTO readings VALUES (?, ?, ?, ?, ?)", row).rowcount
        if is_new:
            print(f"{device} reading {reading.number}: {reading.celsius} C at {measured_at:%F %T}", flush=True)

    async def set_interval(self, device: str, interval_s: float) -> str:
        """Set the time between two readings of a device, which may be offline."""
        if not 0.1 <= interval_s <= 86_400:
            raise ValueError("interval_s must be between 0.1 and 86400")
        with self._database:
            self._database.execute("REPLACE INTO settings VALUES (?, ?)", (device, interval_s))
        self._start_delivery(device)
        return "saved"

    async def watch(self) -> None:
        """Report each device that comes or goes. The server's own node answers, so asking costs the devices no data."""
        while True:
            with suppress(majula.MajulaError):  # the node is restarting
                listed = {line.node: line.is_reachable for line in await self._client.nodes(all=True)}
                for node in sorted({*listed, *self._is_online}):
                    is_online = listed.get(node, False)  # a removed device is not listed
                    if node.startswith("sensor-") and is_online != self._is_online.get(node):
                        self._is_online[node] = is_online
                        print(f"{node} is {'online' if is_online else 'offline'}", flush=True)
                        self._start_delivery(node)
            await asyncio.sleep(1)

    def _start_delivery(self, device: str) -> None:
        """Replace the delivery that is under way. An offline device needs none."""
        if former := self._deliveries.pop(device, None):
            former.cancel()
        row = self._database.execute("SELECT interval_s FROM settings WHERE device = ?", (device,)).fetchone()
        if row and self._is_online.get(device):
            self._deliveries[device] = asyncio.create_task(self._deliver(device, row[0]))

    async def _deliver(self, device: str, interval_s: float) -> None:
        pause_s = 1
        while True:
            with suppress(majula.MajulaError):  # the device's program is not running yet, or its line is cut
                await self._client.call("configure", {"interval_s": interval_s}, node=device)
                print(f"{device} has the interval {interval_s:g} s", flush=True)
                return
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, 300)  # each attempt may cost data


async def main() -> None:
    database = sqlite3.connect("sensors.db")
    database.executescript(TABLES)
    async with majula.connect(timeout_s=60) as client:
        fleet = Fleet(client, database)
        await client.register("sensors.set_interval", fleet.set_interval)
        await client.store("readings").consume("database", fleet.save, type=Reading)
        watching = asyncio.create_task(fleet.watch())
        await client.run_until_stopped()
        watching.cancel()


if __name__ == "__main__":
    majula.run(main())
