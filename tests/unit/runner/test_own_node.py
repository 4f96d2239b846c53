"""What a restart of the node of `majula up` decides before it stops anything."""

import pytest

from majula.api import folders
from majula.config.revisions import Entry, RevisionStore
from majula.runner import background, machine_file, own_node
from majula.runner.exits import USAGE, NodeExit
from majula.runner.own_node import Options, OwnNode


@pytest.fixture
def first_text(tmp_path, monkeypatch):
    """Of the file of a node that seems to run with its first revision."""
    for name in ("CONFIG", "DATA", "STATE"):
        monkeypatch.setenv(f"XDG_{name}_HOME", str(tmp_path / name))
    monkeypatch.setattr("majula.runner.service.SYSTEM_UNITS", tmp_path)
    monkeypatch.setattr(background, "pid_of", lambda data_dir: 2)
    monkeypatch.setattr(background, "status_of", lambda config: {"configuration": {"in_force": 1}})
    monkeypatch.setattr(own_node, "run_detached", lambda work, log: pytest.fail("the node would be stopped"))
    text = machine_file.first_text("home", folders.data_dir())
    for folder in (folders.node_file().parent, folders.data_dir()):
        folder.mkdir(parents=True)
    folders.node_file().write_bytes(text)
    return text


@pytest.mark.parametrize(("source", "kept"), [("file", 0), ("api", 2)])
def test_way_back_undoes_edits_by_hand_but_no_operation(first_text, source, kept):
    texts = [first_text + b"# edit\n" * count for count in range(3)]
    store = RevisionStore(folders.data_dir() / "config")
    for number, (text, its_source) in enumerate(zip(texts, ("file", "file", source), strict=True), 1):
        store.put(Entry(revision=number, at=1.0, who="", source=its_source), text)
    folders.node_file().write_bytes(texts[-1])
    node = OwnNode(Options())
    assert node._text_in_force(background.status_of(node.config)) == texts[kept]


def test_node_that_is_the_command_of_a_container_is_not_stopped(first_text, monkeypatch):
    monkeypatch.setattr(background, "is_of_process_one", lambda pid: True)
    with pytest.raises(NodeExit, match="restart it there") as refused:
        OwnNode(Options()).apply(first_text, restarts=True)
    assert refused.value.code == USAGE
