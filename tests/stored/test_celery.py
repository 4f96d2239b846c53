"""A queue with tasks of Celery, as a killed node of 0.5.0 leaves it."""

from pathlib import Path

import pytest

from majula.testing import SyncNode
from tests.cluster.adapters.celery_rig import Application
from tests.stored.directories import unpack
from tests.stored.write_celery import PREFIX, STORES

pytestmark = pytest.mark.compact


def test_a_worker_runs_the_tasks_that_have_waited_during_the_upgrade(tmp_path: Path) -> None:
    data_dir = tmp_path / "node/data"
    data_dir.mkdir(mode=0o700, parents=True)
    unpack("celery1.tar.gz", data_dir / "stores")

    with SyncNode(data_dir.parent, extra=STORES) as node, Application(tmp_path) as application:
        application.worker(node, prefix=PREFIX)
        application.until_noted("plain", "2027-01-04", "compressed", "42")
