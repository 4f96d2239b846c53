"""By which addresses a target names a gateway of its node. With a real nginx: tests/cluster/proxy/test_gateway.py."""

import pytest

from majula.proxy.gateways import find_gateway, own_gateway
from majula.proxy.operations import ProxyTarget
from majula.tunnel.settings import Exposed, TunnelSettings

HOSTS = ("127.0.0.1", "[::1]", "localhost", "192.0.2.7")


def gateway_on(bind, exposed="127.0.0.1", to="n1"):
    entry = Exposed(address=exposed, ports=((18080, 18080),), nodes=(to,))
    tunnel = TunnelSettings(node_id="n1", boot_epoch=0, expose=(entry,))
    return own_gateway(bind, 18080, "/run/visitors.sock", tunnel, needs_token=True)


@pytest.mark.parametrize(
    ("bind", "hosts"),
    [
        ("127.0.0.1", ["127.0.0.1", "localhost"]),
        ("0.0.0.0", ["127.0.0.1", "localhost"]),
        ("::", ["[::1]", "localhost"]),
        ("192.0.2.7", ["192.0.2.7"]),
    ],
)
def test_target_names_a_gateway_only_by_an_address_at_which_it_listens(bind, hosts):
    gateways = [gateway_on(bind)]
    assert [host for host in HOSTS if find_gateway(gateways, ProxyTarget(f"http://{host}:18080"))] == hosts


def test_gateway_must_be_exposed_with_its_own_address_and_to_its_own_node():
    assert not gateway_on("0.0.0.0").refusal
    assert not gateway_on("192.0.2.7", exposed="192.0.2.7").refusal
    assert "does not expose" in gateway_on("192.0.2.7").refusal
    assert "does not expose" in gateway_on("127.0.0.1", to="n2").refusal
