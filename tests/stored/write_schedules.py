"""`python -P write_schedules.py`: leave a queue in the working directory, whose hourly schedule has added one job.

PYTHONPATH leads to the commit whose format is wanted.
"""

import asyncio
from datetime import datetime
from pathlib import Path
from unittest.mock import patch

from majula.actors.store.scheduler import Scheduler
from majula.actors.store.sqlite import SqliteEngine
from majula.store.settings import Schedule, StoreSettings

SCHEDULES = (Schedule(name="report", cron="@hourly", topic="t"),)


async def run_at(folder: Path, moment: str) -> list[str]:
    """Start and stop the queue at this time of the wall clock. Returns the ids of its jobs."""
    with patch("time.time", datetime.fromisoformat(moment).timestamp):
        engine = SqliteEngine(folder / "jobs.sqlite3", StoreSettings(name="jobs", schedules=SCHEDULES))
        tidying = asyncio.create_task(engine.run())
        try:
            scheduler = Scheduler(engine, node="n1", record_bytes=4_096)
            await scheduler.load(SCHEDULES)
            await scheduler.look()
            return [job.record.id for job in await engine.peek(1, limit=10, limit_bytes=1 << 20)]
        finally:
            await engine.close()
            await tidying


if __name__ == "__main__":
    asyncio.run(run_at(Path.cwd(), "2027-01-01T00:30Z"))
    asyncio.run(run_at(Path.cwd(), "2027-01-01T01:05Z"))
