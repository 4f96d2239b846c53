"""The section `public`, and what a node's file says of its signaling server."""

import pytest

from majula.config.role_settings import listening_of
from majula.errors import ConfigError


@pytest.mark.slow
@pytest.mark.parametrize(
    ("section", "host", "port"),
    [
        ("address: vps.example.org", "::", 18443),
        ("address: '192.0.2.1:443'", "0.0.0.0", 443),
        ("address: '2001:db8::1'", "::", 18443),
        ("address: '[::1]'", "::1", 18443),
        ("address: localhost", "127.0.0.1", 18443),
        ("address: vps.example.org, bind: 192.0.2.1", "192.0.2.1", 18443),
    ],
)
def test_public_node_listens_on_three_ports(files, monkeypatch, section, host, port):
    monkeypatch.setattr("majula.config.families.has_ipv6", lambda: True)
    found = {(one.protocol, one.host, one.port) for one in listening_of(files.load(f"public: {{{section}}}").config)}
    hosts = {host, "0.0.0.0"} if host == "::" else {host}
    assert found == {(kind, one, number) for one in hosts for kind, number in (("tcp", port), ("udp", port), ("udp", port + 1))}


@pytest.mark.slow
@pytest.mark.parametrize("address", ["vps.example.org.", "vps.example.org.:18443"])
def test_name_may_end_with_a_dot(files, address):
    assert files.load(f"public: {{address: '{address}'}}").config.public.address == "vps.example.org:18443"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("public: {address: 0.0.0.0}", "cannot dial"),
        ("public: {address: 'https://vps.example.org'}", "expected HOST or HOST:PORT"),
        ("public: {address: 'vps:65535'}", "the next port"),
        ("public: {address: 'vps:18080'}\nmajula_servers: [{port: 18080}]", "gateway 18080 listens on TCP port 18080"),
        ("public: {address: vps}\nchannels: [{type: server, protocol: kcp, listen_addr: '0.0.0.0:18444'}]", "UDP port 18444"),
        ("signaling_server: {ca_file: ca.pem}", "use a wss:// url"),
        ("signaling_server: {key: 'file:missing'}", "cannot read"),
    ],
)
def test_unusable_setting_is_named(files, text, problem):
    with pytest.raises(ConfigError, match=problem):
        files.load(text)


def test_public_node_does_not_start_without_authentication(files):
    (refusal,) = files.load("public: {address: vps.example.org}").refusals
    assert "nodes must authenticate" in refusal
