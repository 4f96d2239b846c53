"""What `config check` says about `files`."""

from majula.config.reach import reachable


def test_only_a_missing_folder_is_warned_of(files):
    (files.directory / "there").mkdir()
    warnings = files.load("node_id: n\nfiles:\n- path: there\n- path: gone\n").warnings
    assert [":4:" in line for line in warnings if "is not a folder" in line] == [True]


def test_shared_folders_are_named_with_who_may_use_them(files):
    loaded = files.load("node_id: n\nfiles: [{path: /srv/a}, {path: /srv/b, write: true, nodes: [x, y]}]")
    assert reachable(loaded.config)[-2:] == (
        "folder /srv/a: read by clients of this node and by nodes *",
        "folder /srv/b: read and written by clients of this node and by nodes x, y",
    )
