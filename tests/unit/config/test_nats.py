"""The section `nats`."""

from __future__ import annotations

import json

import pytest

from majula.config.derive import settings_of
from majula.config.plain import with_defaults, without_secrets
from majula.errors import ConfigError


def load(files, **keys):
    return files.load("node_id: n\nnats: " + json.dumps({"servers": ["nats://127.0.0.1"], "site": "a", **keys}))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("keys", "problem"),
    [
        ({"servers": []}, "at least one server"),
        ({"servers": ["127.0.0.1:4222"]}, "such as nats://"),
        ({"servers": ["nats://me:hidden@127.0.0.1"]}, "under 'user' and 'password'"),
        ({"site": "a.b"}, "one level"),
        *(({"domain": domain}, "one level") for domain in ("a.b", "*", ">", "a b", "a\n")),
        ({"user": "a"}, "go together"),
        ({"import": ["a.*.c", "a.b.>"]}, "cross twice"),
        ({"export": ["a.b", "a.b"]}, "cross twice"),
        *(({key: [one]}, "reserved") for key in ("import", "export") for one in (">", "*.a", "call.a", "store.>", "$JS.>")),
        ({"export": ["a b"]}, "no NATS subject"),
        ({"import": ["a..b"]}, "no NATS subject"),
        ({"functions": ["@store.>"]}, "never served"),
    ],
)
def test_mistake_is_named(files, keys, problem):
    with pytest.raises(ConfigError) as raised:
        load(files, **keys)
    (line,) = raised.value.problems
    assert problem in line and "hidden" not in line


@pytest.mark.parametrize(
    ("url", "keys", "used"),
    [
        ("nats://127.0.0.1", {}, "nats://127.0.0.1:4222"),
        ("NATS://[::1]:1/", {}, "nats://[::1]:1"),
        ("nats://127.0.0.1:1", {"ca_file": "ca.pem"}, "tls://127.0.0.1:1"),
        ("nats://192.0.2.1:1", {}, "tls://192.0.2.1:1"),
        ("nats://192.0.2.1:1", {"tls": "off"}, "nats://192.0.2.1:1"),
        ("tls://192.0.2.1:1", {"tls": "off"}, "tls://192.0.2.1:1"),
    ],
)
def test_tls_is_required_off_loopback(files, url, keys, used):
    assert settings_of(load(files, servers=[url], **keys).config)["nats"].connection.servers == (used,)


def test_password_is_read_from_its_file_and_never_shown(files):
    secret = files.directory / "password"
    secret.touch(mode=0o600)
    secret.write_text("hidden\r\n")
    loaded = load(files, user="a", password="file:password")
    settings = settings_of(loaded.config)["nats"]
    assert settings.connection.password == "hidden" and str(secret) in loaded.own_paths
    assert "hidden" not in f"{loaded.config.nats} {settings} {without_secrets(with_defaults(loaded.config))}"


def test_node_without_the_section_has_no_bridge(files):
    assert "nats" not in settings_of(files.load("node_id: n").config)
