"""The section `proxy` of a node's file."""

import pytest

from majula.config.checks.reach import reachable
from majula.config.role_settings import _proxy

NODE = "node_id: a\nmajula_servers: [{port: 18080}]\n"
ACME = "proxy: {http: '127.0.0.1:80', https: '127.0.0.1:443', acme: {%s}}"


@pytest.mark.parametrize(
    ("lines", "problem"),
    [
        ("proxy: {http: 'localhost:80'}", "expected an IP address"),
        ("proxy: {http: '0.0.0.0:18080'}", "gateway 18080 listens on 127.0.0.1:18080 too"),
        ("proxy: {http: '127.0.0.1:80', https: '127.0.0.1:80'}", "proxy.http listens"),
        (ACME % "email: a@b.test", "set agree_tos: true"),
        (ACME % "email: nobody, agree_tos: true", "expected one e-mail address"),
        (ACME % "email: a@b.test, agree_tos: true, directory: 'http://127.0.0.1/dir'", "expected an https:// URL"),
        ("proxy: {acme: {email: a@b.test, agree_tos: true}}", "needs both proxy.http and proxy.https"),
        ("proxy: {challenge_dir: '$WEB_ROOT'}", "set a challenge_dir without"),
        ("proxy: {ca_file: '/a\\b'}", "set a ca_file without"),
        ("proxy: {http: '127.0.0.1:80'}\nrun_dir: '/a\"b'", "set a run_dir without"),
    ],
)
def test_value_that_nginx_cannot_use_is_refused(files, lines, problem):
    files.environment["WEB_ROOT"] = "/www/$uri"
    (found,) = files.problems(NODE + lines)
    assert problem in found


def test_address_is_listed_as_reachable(files):
    lines = reachable(files.load(NODE + "proxy: {https: '0.0.0.0:443'}").config)
    assert lines[-1].startswith("proxy https://0.0.0.0:443: every machine")


def test_disabled_proxy_listens_nowhere_and_orders_no_certificate(files):
    lines = (ACME % "email: a@b.test, agree_tos: true").replace("{http:", "{enabled: false, http:")
    settings = _proxy(files.load(NODE + lines).config)
    assert not settings.sockets and settings.acme is None
