"""How the workers of a run share the tests: the order of the files, the work of collecting them, and the garbage collector."""

from __future__ import annotations

import gc
import sys
from collections.abc import Generator

import pytest

if sys.platform != "win32":
    import fcntl

LONG_FILES = (
    "tests/systems/test_main_path.py",
    "tests/cluster/telemetry/test_findings.py",
    "benchmarks/tests/test_routine.py",
    "tests/netns/test_slow_lines.py",
    "tests/netns/test_pods.py",
    "tests/cluster/clients/test_sick_copies.py",
    "tests/documents/test_from_nothing.py",
    "tests/documents/test_groups.py",
    "tests/cluster/machine/test_restart.py",
    "tests/cluster/machine/test_machine.py",
    "tests/cluster/machine/test_update.py",
    "tests/cluster/machine/test_released_status.py",
    "tests/netns/test_server_away.py",
    "tests/netns/test_backup.py",
    "tests/netns/test_stolen_sensor.py",
    "tests/netns/test_sensors.py",
    "tests/cluster/identity/test_clones.py",
    "tests/cluster/node/test_growth.py",
    "tests/security/test_gateway_document.py",
    "tests/cluster/identity/test_removal.py",
    "tests/browser/test_console.py",
    "tests/browser/test_chat.py",
    "tests/cluster/faults/test_stalls.py",
    "benchmarks/tests/test_store_events.py",
    "tests/cluster/store/test_devices.py",
    "tests/cluster/store/test_child_workers.py",
    "tests/cluster/store/test_command_workers.py",
    "tests/unit/sdk/test_children.py",
    "tests/netns/test_machines.py",
    "tests/cluster/raft/test_raft_restore.py",
    "tests/cluster/backup/test_restored_group.py",
    "tests/cluster/backup/test_backup_of_damage.py",
    "tests/cluster/raft/test_raft_faults.py",
    "tests/conformance/clients/test_generated.py",
    "tests/documents/test_guides.py",
    "tests/installed/test_packages.py",
    "tests/cluster/raft/test_raft_changes.py",
    "tests/cluster/tunnel/test_ssh.py",
    "tests/cluster/access/test_lost_logins.py",
    "tests/cluster/mesh/test_mesh_processes.py",
    "tests/cluster/machine/test_moving.py",
    "tests/cluster/identity/test_renewal.py",
    "tests/cluster/access/test_daily_jobs.py",
    "tests/netns/test_linux_nats.py",
    "tests/netns/test_stalls.py",
    "tests/cluster/test_main_path.py",
)
"""These begin first, because one worker runs a whole file, and the others would wait for it at the end."""

SHORT_FOLDERS = ("tests/actors/", "tests/stored/", "tests/surface/")
"""These come last, so that all workers end together."""


def place_of(file: str) -> int:
    """Files begin in this order."""
    return LONG_FILES.index(file) if file in LONG_FILES else len(LONG_FILES) + file.startswith(SHORT_FOLDERS)


class Workers:
    """A pytest plugin, for the main process and for each worker."""

    def pytest_configure(self, config: pytest.Config) -> None:
        config.option.loadscopereorder = False  # xdist would begin with the files that have most tests
        patch = pytest.MonkeyPatch()
        patch.setattr(gc, "unfreeze", lambda: None)  # a Raft group that ends in this process would undo each `freeze` below
        config.add_cleanup(patch.undo)

    @pytest.hookimpl(wrapper=True)
    def pytest_collection(self) -> Generator[None, object, object]:
        """What is collected lives until the end, so the garbage collector need never look at it."""
        gc.disable()
        try:
            return (yield)
        finally:
            gc.freeze()
            gc.enable()

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_teardown(self, item: pytest.Item, nextitem: pytest.Item | None) -> None:
        """Nor at what outlives a file. In each actor that a test forks, a look would copy all those pages."""
        if nextitem is not None and nextitem.path != item.path:
            gc.collect()
            gc.freeze()

    @pytest.hookimpl(wrapper=True)
    def pytest_make_collect_report(self, collector: pytest.Collector) -> Generator[None, object, object]:
        """One worker at a time imports a file. In a new clone the first one compiles it, and the others find its bytecode."""
        if not isinstance(collector, pytest.Module) or sys.platform == "win32":
            return (yield)
        with collector.path.open("rb") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            return (yield)

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        if hasattr(config, "workerinput"):
            items.sort(key=lambda item: place_of(item.nodeid.partition("::")[0]))
