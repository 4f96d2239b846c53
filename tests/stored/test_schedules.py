"""A queue with a schedule, as 0.4.0 leaves it."""

import pytest

from tests.stored.directories import unpack
from tests.stored.write_schedules import run_at


@pytest.mark.parametrize(("start", "hours"), [("01:55", ["01"]), ("02:30", ["01", "02"])])
async def test_a_schedule_repeats_no_job_and_adds_the_one_that_it_has_missed(tmp_path, start, hours):
    unpack("schedules1.tar.gz", tmp_path)
    assert await run_at(tmp_path, f"2027-01-01T{start}Z") == [f"report@2027-01-01T{hour}:00:00Z" for hour in hours]
