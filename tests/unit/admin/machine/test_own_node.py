"""What a restart of the node of `majula up` decides before it stops anything."""

import pytest

from majula import findings
from majula.admin.machine import background, machine_file, restart
from majula.admin.machine.own_node import Options, OwnNode
from majula.api import folders
from majula.api.node_status import ConfigState
from majula.config.changes.revisions import Entry, RevisionStore
from majula.runner.exits import USAGE, NodeExit
from tests.statuses import node_status


@pytest.fixture
def first_text(tmp_path, monkeypatch):
    """Of the file of a node that seems to run with its first revision."""
    for name in ("CONFIG", "DATA", "STATE"):
        monkeypatch.setenv(f"XDG_{name}_HOME", str(tmp_path / name))
    monkeypatch.setattr("majula.system.services.linux.SYSTEM_UNITS", tmp_path)
    monkeypatch.setattr(background, "pid_of", lambda data_dir: 2)
    monkeypatch.setattr(
        background, "status_of", lambda config: node_status(configuration=ConfigState(3, in_force=1), run_dir=config.run_dir)
    )
    monkeypatch.setattr(restart, "run_detached", lambda work, log: pytest.fail("the node would be stopped"))
    text = machine_file.first_text("home", folders.data_dir())
    for folder in (folders.node_file().parent, folders.data_dir()):
        folder.mkdir(parents=True)
    folders.node_file().write_bytes(text)
    return text


@pytest.mark.parametrize(
    ("later", "kept"), [(b"# a comment\n", 0), (b"tunnel: {expose: [{address: 127.0.0.1, ports: [22]}]}\n", 2)]
)
def test_way_back_undoes_only_edits_that_wait_for_the_restart(first_text, later, kept):
    texts = [first_text, first_text + b"processes: compact\n", first_text + b"processes: compact\n" + later]
    store = RevisionStore(folders.data_dir() / "config")
    for number, text in enumerate(texts, 1):
        store.put(Entry(revision=number, at=1.0, who="", source="file"), text)
    folders.node_file().write_bytes(texts[-1])
    node = OwnNode(Options())
    assert node._text_in_force(background.status_of(node.config)) == texts[kept]


@pytest.mark.slow
@pytest.mark.parametrize(
    "finding",
    [findings.AUDIT_NOT_STORED("it waits", subject=findings.REVOCATIONS), findings.REMOVALS_NOT_STORED("it waits")],
    ids=["revocation", "removal"],
)
def test_node_with_a_revocation_in_memory_is_not_stopped(first_text, monkeypatch, finding):
    monkeypatch.setattr(background, "status_of", lambda config: node_status(findings=(finding,)))
    with pytest.raises(NodeExit, match="keeps running, as it waits"):
        OwnNode(Options()).apply(first_text, restarts=True)


def test_emptied_file_that_no_node_has_refused_names_its_last_text(first_text):
    RevisionStore(folders.data_dir() / "config").put(Entry(revision=1, at=1.0, who="", source="file"), first_text)
    folders.node_file().write_bytes(b"")
    with pytest.raises(NodeExit, match="is empty; the newest file in"):
        OwnNode(Options())


def test_node_is_not_stopped_while_its_disk_stalls(first_text, monkeypatch):
    monkeypatch.setattr(restart, "_TRY_WRITING", "import signal; signal.pause()")
    monkeypatch.setattr(restart, "_STALLED_S", 0)
    with pytest.raises(NodeExit, match="does not answer"):
        OwnNode(Options()).apply(first_text, restarts=True)


def test_node_that_is_the_command_of_a_container_is_not_stopped(first_text, monkeypatch):
    monkeypatch.setattr("majula.system.programs.is_run_by_init", lambda pid: True)
    with pytest.raises(NodeExit, match="restart it there") as refused:
        OwnNode(Options()).apply(first_text, restarts=True)
    assert refused.value.code == USAGE
