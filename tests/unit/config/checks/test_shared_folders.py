"""What `config check` says about `files`."""

from majula.config.checks.reach import reachable


def test_only_a_missing_folder_is_warned_of(files):
    (files.directory / "there").mkdir()
    warnings = files.load("node_id: n\nfiles:\n- path: there\n- path: gone\n").warnings
    assert [":4:" in line for line in warnings if "is not a folder" in line] == [True]


def test_folder_that_contains_the_data_dir_or_lies_in_it_is_warned_of(files):
    warnings = files.load("node_id: n\ndata_dir: var/data\nfiles:\n- path: var\n- path: var/data/x\n- path: var/data2\n").warnings
    assert [line.split(":")[1] for line in warnings if "serves nothing" in line] == ["4", "5"]


def test_shared_folders_are_named_with_who_may_use_them(files):
    loaded = files.load("node_id: n\nfiles: [{path: /srv/a}, {path: /srv/b, write: true, nodes: [x, y]}]")
    assert reachable(loaded.config)[-2:] == (
        "folder /srv/a: read by clients of this node and by nodes *",
        "folder /srv/b: read and written by clients of this node and by nodes x, y",
    )


def test_file_and_all_that_it_names_for_secrets_keys_and_data_are_the_own_paths(files):
    files.secret("token", "x" * 32)
    files.secret("peer", "ab" * 32)
    loaded = files.load("""
node_id: n
token: file:token
data_dir: data
majula_servers: [{port: 18080, tls: {cert_file: c1, key_file: k1}}]
channels: [{type: server, listen_addr: "127.0.0.1:29090", tcp: {tls: {cert_file: c2, key_file: k2}}}]
proxy: {ca_file: ca, certificates: [{cert_file: c3, key_file: k3}]}
mesh: {peers: [{id: b, key: "file:peer"}]}
raft: [{group: g, peers: [n], dbpath: db}]
""")
    names = ("node.yaml", "token", "peer", "data", "db", "ca", "c1", "k1", "c2", "k2", "c3", "k3")
    assert set(loaded.own_paths) == {loaded.config.run_dir, *(str(files.directory / name) for name in names)}
