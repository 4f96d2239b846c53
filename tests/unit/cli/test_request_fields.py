"""A hand-written command has a parameter for each field of its request, unless this file lists the field."""

import pytest

from majula.operations import all_operations
from tests.unit.cli.rig import COMMANDS

DECLARED = {operation.cli: operation for operation in all_operations() if operation.cli}

RENAMED = {
    "call": {"timeout_s": "timeout_ms"},
    "channels add": {"keys": "options"},
    "channels change": {"keys": "change"},
    "config apply": {"keys": "change", "file": "text"},
    "config show": {"given": "defaults"},
    "cp": {"sources": "direction peer local_path remote_path"},
    "invites revoke": {"given": "invite"},
    "ls": {"place": "peer path"},
    "nodes remove": {"name": "node_id"},
    "raft put": {"ttl": "ttl_s"},
    "send": {"words": "client message"},
    "send --all": {"words": "message"},
    "servers add": {"name": "node_id", "where": "address"},
    "servers remove": {"name": "node_id"},
    "share": {"folder": "path"},
    "sub": {"topics": "topic pattern"},
    "transfers cancel": {"ids": "id"},
    "why": {"names": "target source"},
}
"""Parameters of a command, each with the fields that it fills under another name."""

NOT_OFFERED = {
    # The command chooses its pages and pieces.
    "clients": "after",
    "elect status": "offset limit",
    "events": "after",
    "invites": "limit",
    "ls": "after limit",
    "raft scan": "after limit at",
    "signaling nodes": "offset limit",
    "store backup": "copy position damaged",
    "store retry": "start last",
    "token list": "limit",
    # The command chooses how it waits and checks.
    "call": "wait",
    "cp": "wait_s",
    "nodes": "measure",
    "pub": "ack",
    "send": "wait_s",
    "send --all": "wait_s",
    "store accept-loss": "wait_s",
    "store erase": "dry_run",
    "store purge": "dry_run",
    "sub": "sync",
    "transfers list": "id wait_s",
    "tunnels add": "check",
    # The command or the node derives these.
    "node join": "invite node_id key nonce mac signature",
    "raft delete": "id",
    "raft join": "peers",
    "raft put": "id",
    # These are for programs, or for another command.
    "cluster invite": "uses",
    "elect giveup": "candidate not_begun",
    "elect leave": "not_begun",
}


@pytest.mark.parametrize("words", sorted({*DECLARED, *RENAMED, *NOT_OFFERED}))
def test_command_offers_each_field_of_its_request(words):
    offered = set()
    for parameter in COMMANDS[words.partition(" -")[0]].params:
        offered.add(parameter.name.removeprefix("field_"))  # Generated commands have this prefix.
        offered.update(name.lstrip("-").replace("-", "_") for name in parameter.opts)
        offered.update(RENAMED.get(words, {}).get(parameter.name, "").split())
    assert set(DECLARED[words].request.__struct_fields__) - offered == set(NOT_OFFERED.get(words, "").split())
