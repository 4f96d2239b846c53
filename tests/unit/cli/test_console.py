"""The address that `majula console` prints, and when it opens a browser."""

from __future__ import annotations

import shlex

import pytest

from majula.api.cli.console import has_display, how_to_forward, url_of
from majula.api.cli.ssh import read_login

TLS = {"cert_file": "a", "key_file": "b"}


@pytest.mark.parametrize(
    ("gateway", "address", "origin"),
    [
        ({}, "", "http://127.0.0.1:18080"),
        ({}, "unix:/run/native-18080.sock", "http://127.0.0.1:18080"),
        ({"bind": "0.0.0.0"}, "", "http://127.0.0.1:18080"),
        ({"bind": "::", "tls": TLS}, "", "https://[::1]:18080"),
        ({"bind": "::", "tls": TLS, "hosts": ["garage.example.org"]}, "", "https://garage.example.org:18080"),
        ({"hosts": ["behind-a-proxy.example.org"]}, "", "http://127.0.0.1:18080"),
        ({"tls": TLS}, "majulas://[2001:db8::1]:19000", "https://[2001:db8::1]:18080"),
        ({}, "wss://proxy.example.org/majula/ws", "https://proxy.example.org"),
        ({}, "http://localhost:28080/majula", "http://localhost:28080"),
    ],
)
def test_address_is_one_that_a_browser_can_open(gateway, address, origin):
    entry = {"port": 18080, "bind": "127.0.0.1", "tls": None, "hosts": []} | gateway
    assert url_of(entry, address) == f"{origin}/majula/console"


@pytest.mark.parametrize(
    ("environment", "platform", "is_seen"),
    [
        ({"TERM": "xterm", "DISPLAY": ""}, "linux", False),
        ({"WAYLAND_DISPLAY": "wayland-0"}, "linux", True),
        ({"SSH_CONNECTION": "…", "DISPLAY": "localhost:10"}, "linux", True),
        ({"BROWSER": "firefox"}, "linux", True),
        ({}, "darwin", True),
        ({"SSH_CONNECTION": "…"}, "darwin", False),
    ],
)
def test_browser_is_opened_only_where_the_user_sees_it(environment, platform, is_seen):
    assert has_display(environment, has_own_desktop=platform == "darwin") is is_seen


def test_advice_for_the_mesh_is_a_command_of_majula_ssh():
    words = shlex.split(how_to_forward("http://[::1]:18080/majula/console", "home")[-1], comments=True)
    login = read_login(words[2:])
    assert (words[:2], login.node) == (["majula", "ssh"], "home")
    assert ("-L", "28080:[::1]:18080") in login.options


def test_console_that_other_machines_reach_needs_no_forwarded_port():
    assert how_to_forward("https://garage.example.org:18080/majula/console", "garage") == []
