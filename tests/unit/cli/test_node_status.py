"""Commands find the addresses of a node in its status."""

import pytest

from majula.api.node_status import ListenerLine
from tests.statuses import node_status


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_gateway_is_found_among_other_listeners_with_and_without_tls(scheme):
    addresses = ("majula://127.0.0.1:2", "unix:/r/n.sock", url := f"{scheme}://127.0.0.1:1/majula")
    status = node_status(addresses=tuple(ListenerLine("", "gateway:1", address) for address in addresses))
    assert (status.gateway_url, status.unix_socket) == (url, "unix:/r/n.sock")
