"""`::` on machines with and without IPv6."""

import pytest

from majula import roles
from majula.admin.machine.machine_file import as_public
from majula.config.derive import settings_of
from majula.config.role_settings import listening_of
from majula.errors import ConfigError

PROXY = "proxy: {http: '[::]:80', https: '[0::0]:443'}"


@pytest.fixture(params=[{"::", "0.0.0.0"}, {"0.0.0.0"}], ids=["with IPv6", "without IPv6"])
def hosts(request, monkeypatch):
    monkeypatch.setattr("majula.config.families.has_ipv6", lambda: "::" in request.param)
    return request.param


def tcp_ports(config):
    return {(one.host, one.port) for one in listening_of(config) if one.protocol == "tcp"}


def test_proxy_listens_on_each_family_of_the_machine(files, hosts):
    found = {(one.host, one.port, one.has_tls) for one in listening_of(files.load(PROXY).config)}
    assert found == {(host, port, port == 443) for host in hosts for port in (80, 443)}


def test_tunnels_reach_the_proxy_by_no_family(files, hosts):
    own = settings_of(files.load(PROXY).config, boot_epoch=1, version="")[roles.TUNNEL].own_ports
    assert {one.host for one in own if one.port == 80} == hosts


def test_public_node_joins_and_links_by_each_family_of_the_machine(files, hosts):
    config = files.load(as_public(b"node_id: vps\n", "vps.example.org:18443").decode()).config
    assert tcp_ports(config) == {(host, port) for host in hosts for port in (18443, 18444)}
    assert {one.host for one in listening_of(config)} == hosts


def test_channels_that_have_a_family_each_keep_it(files):
    channels = "channels: [{name: a, type: server, listen_addr: '[::]:9'}, {name: b, type: server, listen_addr: '0.0.0.0:9'}]"
    found = listening_of(files.load(f"public: {{address: localhost}}\n{channels}").config)
    assert [one.host for one in found if one.port == 9] == ["::", "0.0.0.0"]


def test_port_that_is_taken_for_ipv4_is_named(files, hosts):
    with pytest.raises(ConfigError, match="gateway 18080 listens"):
        files.load("majula_servers: [{port: 18080}]\nproxy: {http: '[::]:18080'}")
