"""A node asks the server for its address."""

import pytest

from majula.nat.netcheck import NONCE_BYTES, Netcheck, answer

SERVERS = [("192.0.2.1", 1), ("192.0.2.1", 2)]
LOCAL, PUBLIC, OTHER = ("10.0.0.2", 61_000), ("198.51.100.1", 7), ("198.51.100.1", 8)
NONCE = bytes(NONCE_BYTES)


@pytest.mark.parametrize(
    ("seen", "nat"),
    [([], "blocked"), ([LOCAL] * 2, "none"), ([PUBLIC], "unknown"), ([PUBLIC] * 2, "stable"), ([PUBLIC, OTHER], "changing")],
)
def test_answers_show_the_kind_of_nat(seen, nat):
    check = Netcheck(SERVERS)
    for (server, request), source in zip(check.requests(NONCE, 0), seen, strict=False):
        check.receive(answer(request, source), server, 0.1)
    assert check.result((LOCAL,)).nat == nat


def test_answer_needs_the_nonce_and_the_address_of_the_server():
    check = Netcheck(SERVERS)
    server, request = check.requests(NONCE, 0)[0]
    check.receive(answer(request, PUBLIC), OTHER, 0)
    check.receive(answer(Netcheck(SERVERS).requests(b"another", 0)[0][1], PUBLIC), server, 0)
    assert check.result((LOCAL,)).public is None


@pytest.mark.parametrize("sender", [PUBLIC, ("2001:db8::1", 7)])
def test_a48_server_answers_with_no_more_than_it_got_and_never_an_answer(sender):
    requests = [bytes([command]) * size for command in range(256) for size in range(64)]
    ((request, reply),) = [(request, reply) for request in requests if (reply := answer(request, sender))]
    assert len(reply) <= len(request)
    assert answer(reply, sender) is None
