"""A client whose session was ended for lack of memory is told why when it comes back."""

from majula.errors import Overloaded
from majula.gateway.session_holdings import SessionHoldings
from tests.unit.gateway.world import Node

SHORTAGE = Overloaded("the node is short of memory", reason="memory")


class Gateway:
    def __init__(self):
        self.node = Node()
        self.holdings = SessionHoldings(self.node.switches[0], lambda session, waiting_bytes: None)

    def connect(self, secret):
        client = self.node.client()
        client.session.secret = secret
        return client

    def cut_off(self, secret):
        self.holdings.cut_off(self.connect(secret).session, SHORTAGE, self.node.now)
        self.node.settle()

    def come_back(self, secret):
        """Return the errors that a new session with this secret gets."""
        client = self.connect(secret)
        self.holdings.tell_if_back(client.session, self.node.now)
        self.node.settle()
        assert client.session.is_open
        return [(error.code, error.method, error.detail["reason"]) for error in client.headers()]


def test_only_the_client_that_was_ended_is_told_and_only_once():
    gateway = Gateway()
    gateway.cut_off("ended")
    gateway.cut_off("")
    assert gateway.come_back("other") == gateway.come_back("") == []
    assert gateway.come_back("ended") == [("overloaded", "SESSION", "memory")]
    assert gateway.come_back("ended") == []


def test_beyond_the_bound_the_oldest_client_is_not_told(monkeypatch):
    monkeypatch.setattr("majula.gateway.session_holdings._REMEMBERED_CLIENTS", 2)
    gateway = Gateway()
    for secret in "abc":
        gateway.cut_off(secret)
    assert [len(gateway.come_back(secret)) for secret in "abc"] == [0, 1, 1]
