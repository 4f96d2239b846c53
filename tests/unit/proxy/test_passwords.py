"""How the password of a proxy is checked, stored and kept."""

import tomllib
from pathlib import Path

import msgspec
import pytest
from click.testing import CliRunner
from msgspec.structs import replace
from packaging.requirements import Requirement

from majula.actors.proxy.passwords import write_password_files
from majula.api.cli.proxies import set_proxy
from majula.errors import InvalidRequest
from majula.proxy.entries import Entries, checked_proxy, decode_entries
from majula.proxy.operations import ProxyLine, ProxySetRequest, ProxyTarget, ProxyTraffic
from majula.proxy.passwords import hash_password

REQUEST = ProxySetRequest("shop", ("shop.test",), (ProxyTarget("http://127.0.0.1:80"),), password="open sesame")
SHOP = checked_proxy(REQUEST, "a")
HASHED = hash_password(REQUEST.password, bytes(6))
ENTRIES = Entries().with_proxy(SHOP, HASHED)


def test_only_a_salted_hash_is_stored():
    stored = msgspec.json.encode(ENTRIES)
    assert decode_entries(stored, "a") == ENTRIES
    assert "sesame" not in stored.decode() + repr(REQUEST)
    assert hash_password(REQUEST.password, b"123456")[-22:] != HASHED[-22:]


def test_installation_keeps_the_passlib_that_most_users_have():
    project = tomllib.loads((Path(__file__).parents[3] / "pyproject.toml").read_text("utf-8"))["project"]
    (passlib,) = (one for one in map(Requirement, project["dependencies"]) if one.name == "passlib")
    assert "1.7.4" in passlib.specifier


def test_change_with_a_user_keeps_the_password_and_one_without_removes_it():
    assert ENTRIES.with_proxy(replace(SHOP, user="ann")).passwords == {"shop": HASHED}
    assert ENTRIES.without(proxy="other").passwords == {"shop": HASHED}
    assert ENTRIES.with_proxy(replace(SHOP, user="")).passwords == ENTRIES.without(proxy="shop").passwords == {}


def test_user_without_a_password_is_refused_in_a_request_and_in_the_file():
    with pytest.raises(InvalidRequest, match="has none yet"):
        Entries().with_proxy(SHOP)
    with pytest.raises(ValueError, match="has none yet"):
        decode_entries(msgspec.json.encode(replace(ENTRIES, passwords={"shop": "{PLAIN}x"})), "a")


@pytest.mark.parametrize("password", ["", "sesame\n", "sesame\0", "sesame\udc80", "sesame" + "é" * 126])
def test_password_that_no_browser_sends_is_refused_without_being_repeated(password):
    with pytest.raises(InvalidRequest, match=r"^password: (?!.*sesame)"):
        hash_password(password, bytes(6))


@pytest.mark.parametrize("user", ["a:b", "a\nb", "#a", "a b", "a" * 65])
def test_user_that_would_change_the_file_of_nginx_is_refused(user):
    with pytest.raises(InvalidRequest, match=r"^user: "):
        checked_proxy(replace(REQUEST, user=user), "a")


def test_older_node_gets_only_a_dry_run_of_a_proxy_with_a_password(monkeypatch):
    def older_node(options, operation, request):
        asked.append(request.dry_run)
        return ProxyLine("shop", (), (), ProxyTraffic(), "", replace(SHOP, user=""))

    asked = []
    for module in ("proxies", "requests"):
        monkeypatch.setattr(f"majula.api.cli.{module}.ask", older_node)
    result = CliRunner().invoke(set_proxy, "shop --host shop.test --to http://127.0.0.1 --password", input="sesame\n")
    assert asked == [True] and "knows no passwords" in result.output


def test_file_stays_until_nginx_no_longer_serves_its_proxy(tmp_path):
    write_password_files(tmp_path, ENTRIES, Entries())
    assert (tmp_path / "shop.htpasswd").read_text("utf-8") == f"guest:{HASHED}\n"
    write_password_files(tmp_path, Entries())
    assert list(tmp_path.iterdir()) == []
