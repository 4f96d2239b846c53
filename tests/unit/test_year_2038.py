"""Dates after 2038, where the system's `time_t` has 32 bits."""

import errno
import os
import re
import subprocess
import sys
from datetime import UTC, datetime
from zoneinfo import ZoneInfo

import pytest

from majula.config import load_node_config
from majula.operations import datetime_at
from majula.runner.volume import take_over
from tests.named import REPOSITORY

IN_2040 = 2_208_988_800

DATES = f"""
from majula.operations import rfc3339
from majula.store.cron import Cron
from majula.telemetry.clients import wall_time

print(rfc3339({IN_2040}), rfc3339(253_402_300_799), wall_time({IN_2040}.5))
for expression in ("30 4 1 7 *", "*/30 * 1 7 *"):
    cron = Cron(expression, "Europe/Oslo")
    print(cron.as_text(cron.next_after({IN_2040})))
"""


@pytest.mark.parametrize("zone", [UTC, ZoneInfo("Europe/Oslo")], ids=str)
@pytest.mark.parametrize("wall", [0, 1_700_000_000.1234565, 1_824_942_600, 1_824_946_200])  # the last two: 02:30 twice
def test_date_is_that_of_the_standard_library(wall, zone):
    assert datetime_at(wall, zone).isoformat() == datetime.fromtimestamp(wall, zone).isoformat()


@pytest.mark.slow
def test_times_and_schedules_reach_beyond_2038():
    narrow = os.environ | {"PYTHONPATH": str(REPOSITORY / "tests/cluster/rigs/narrow")}
    assert subprocess.check_output([sys.executable, "-c", DATES], env=narrow, text=True).split() == [
        *("2040-01-01T00:00:00Z", "9999-12-31T23:59:59Z", "2040-01-01T00:00:00.500Z"),
        *("2040-07-01T04:30:00+02:00", "2040-07-01T00:00:00+02:00"),
    ]


def test_no_module_converts_a_date_by_the_system():
    """`time.gmtime` remains for the present time, which always fits."""
    conversion = re.compile(r"fromtimestamp\(|\b(?:localtime|ctime|mktime|formatdate)\(")
    paths = [path for folder in ("majula", "actors", "api") for path in (REPOSITORY / folder).rglob("*.py")]
    assert [path for path in paths if conversion.search(path.read_text(encoding="utf-8"))] == []


def test_start_repairs_the_dates_of_the_nodes_own_files(tmp_path, monkeypatch):
    file, data_dir = tmp_path / "node.yaml", tmp_path / "data"
    file.write_text(f"node_id: a\ndata_dir: {data_dir}\n")
    (data_dir / "auth").mkdir(parents=True)
    own = [file, data_dir / "boot_epoch", data_dir / "auth/tokens.json", data_dir / "auth"]
    foreign = data_dir / "photo.jpg"
    for path in (*own, foreign):
        path.touch(0o600)
    loaded = load_node_config(file)
    for path in (*own, foreign):
        os.utime(path, (IN_2040, IN_2040))

    def narrow_stat(path, wide=os.stat, **options):
        if (found := wide(path, **options)).st_mtime >= 1 << 31:
            raise OSError(errno.EOVERFLOW, os.strerror(errno.EOVERFLOW), os.fspath(path))
        return found

    assert take_over(loaded) == ()  # a 64-bit system leaves the dates alone
    with monkeypatch.context() as patch:
        patch.setattr(os, "stat", narrow_stat)
        (line,) = take_over(loaded)
    assert "4 of the node's files" in line
    assert [path for path in (*own, foreign) if path.stat().st_mtime == IN_2040] == [foreign]
