"""`SyncNode.redirect`: tests of a program whose client stands at the top of a module."""

import os

import pytest

import majula
from majula.errors import ConnectionLost, InvalidRequest
from majula.testing import SyncNode

SINGLE = "processes: single"


@pytest.fixture(scope="module")
def own():
    with SyncNode(node_id="own", extra=SINGLE) as node:
        yield node


def test_client_follows_each_node_also_after_a_test_has_closed_it_and_then_has_its_own_session_again(own):
    with majula.sync.connect(own.address(), per_process=True) as client:
        session = client.client_id
        for name in ("first", "second"):
            with SyncNode(node_id=name, extra=SINGLE) as node:
                node.redirect(client)
                assert client.node_id == name
                client.close()
        assert (client.call("whoami", provider="init"), client.client_id) == ({"id": "own"}, session)


@pytest.mark.parametrize("former", [None, "unix:/former"])
def test_token_is_not_read_and_neither_session_nor_address_outlasts_the_node(former, monkeypatch, tmp_path):
    monkeypatch.delenv("MAJULA_ADDRESS", raising=False)
    if former:
        monkeypatch.setenv("MAJULA_ADDRESS", former)
    client = majula.sync.connect(token=f"file:{tmp_path}/missing", per_process=True)
    with SyncNode(extra=SINGLE) as node:
        node.redirect(client)
        store = client.store("jobs")
        assert os.environ["MAJULA_ADDRESS"] == node.address()
    assert os.environ.get("MAJULA_ADDRESS") == former
    with pytest.raises(ConnectionLost, match="closed"):
        store.peek()


def test_client_that_is_connected_for_good_is_refused(own):
    with pytest.raises(InvalidRequest, match="per_process"):
        own.redirect(own.connect())
