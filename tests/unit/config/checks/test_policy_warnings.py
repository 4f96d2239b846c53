"""What the operator is told about `mesh.remote_policy`."""

import re

import pytest

NODE = """\
node_id: a
channels: [{type: server, listen_addr: "127.0.0.1:29090"}]
files: [{path: ., nodes: ["NODES"]}]
tunnel: {expose: [{address: 127.0.0.1, ports: [22], nodes: ["NODES"]}]}
mesh: {remote_policy: [RULES]}
"""


def named(files, words, rules, nodes="*"):
    warnings = files.warnings(NODE.replace("NODES", nodes).replace("RULES", rules))
    return [re.search(r"\((.*?)\)", line)[1] for line in warnings if words in line]


@pytest.mark.parametrize(
    ("rules", "nodes", "limited"),
    [
        ("", "*", ""),
        ("{}", "*", ""),
        ("{allow: ['*:*']}", "*", ""),
        ("{nodes: [b], deny: ['*:*']}, {}", "*", ""),
        ("{nodes: [b], deny: ['file:*']}, {}", "*", "b"),
        ("{nodes: [b], allow: []}, {}", "b", "b"),
        ("{nodes: [b], allow: []}, {}", "c", ""),
        ("{nodes: [b]}, {allow: []}", "b", ""),
        ("{nodes: [b]}", "*", "any that no rule names"),
        ("{nodes: [b]}", "a", ""),
        ("{nodes: ['shop-*'], allow: []}, {}", "*-eu", "shop-*-eu"),
        ("{nodes: ['shop-*'], allow: []}, {}", "lab-*", ""),
    ],
)
def test_limited_nodes_that_still_reach_a_share_or_port_are_named(files, rules, nodes, limited):
    assert named(files, "still reach", rules, nodes) == ([limited] * 2 if limited else [])


@pytest.mark.parametrize(
    ("rules", "hidden"),
    [
        ("", []),
        ("{allow: ['elect:*']}", []),
        ("{}", ["any that no rule names"]),
        ("{nodes: [b], allow: ['*:*'], deny: ['elect:jobs']}, {allow: ['elect:*']}", ["b"]),
    ],
)
def test_nodes_whose_candidates_are_hidden_are_named(files, rules, hidden):
    assert named(files, "on duty", rules) == hidden
