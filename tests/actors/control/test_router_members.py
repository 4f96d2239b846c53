"""The keys that the router remembers until the identity actor has published them."""

from unittest.mock import MagicMock

from majula.actors.router.members import Members
from majula.identity.verdicts import Introduction


def test_only_the_newest_unpublished_keys_are_kept():
    trust = MagicMock()
    members = Members(trust, last_seen=MagicMock())
    for node in "abc":
        trust.recognise.return_value = MagicMock(spec=Introduction, node_id=node, key=node.encode(), is_new=True)
        members.recognise(b"", max_nodes=2)
    _, keys, _ = trust.recognise.call_args.args
    assert dict(keys) == {"b": b"b", "c": b"c"}
