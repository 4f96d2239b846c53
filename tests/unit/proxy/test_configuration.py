"""Which entries are accepted, and what they become in nginx's file."""

import contextlib

import crossplane
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from majula.errors import Conflict, InvalidRequest, LimitReached
from majula.proxy.certificates import Certificate, covering
from majula.proxy.directives import Machine
from majula.proxy.entries import MAX_ENTRIES, Entries, checked_proxy
from majula.proxy.nginx import configuration
from majula.proxy.operations import Proxy, ProxyTarget
from majula.proxy.settings import ProxySettings

SHOP = Proxy("shop", ("shop.test",), (ProxyTarget("https://inner.test"),))
PAYLOADS = [";}", "\n", "\r\nX: y", "$request_uri", "#", '"', "'", "\\", "\0", " ", "\u212a", "\uff1b"]
FIELDS = {
    "hosts": lambda text: (f"shop{text}",),
    "targets": lambda text: (ProxyTarget(f"https://inner{text}"),),
    "path": lambda text: f"/shop{text}",
    "check": lambda text: f"/health{text}",
    "networks": lambda text: (f"fe80::1%x{text}" if text else "::1",),
    "tls_name": lambda text: f"inner{text}",
}
TEXTS = st.text("aZ0.-_/~@+", max_size=4) | st.sampled_from(PAYLOADS) | st.text(max_size=3)


@pytest.mark.parametrize("field", FIELDS)
def test_a38_syntax_of_nginx_and_look_alikes_are_refused_naming_the_field(field):
    checked_proxy(replace(SHOP, **{field: FIELDS[field]("")}), "a")
    for payload in PAYLOADS:
        with pytest.raises(InvalidRequest, match=f"^{field}: "):
            checked_proxy(replace(SHOP, **{field: FIELDS[field](payload)}), "a")


def shape(tree):
    return [(one["directive"], one["args"], shape(one.get("block", ()))) for one in tree]


@pytest.mark.slow
@given(st.fixed_dictionaries(dict.fromkeys(FIELDS, TEXTS)), st.booleans(), st.text("a ;{}#é", max_size=5))
def test_a38_parsed_configuration_equals_the_tree(tmp_path_factory, texts, strip, folder):
    proxy = replace(SHOP, name="other", strip=strip)
    for field, text in texts.items():
        with contextlib.suppress(InvalidRequest):
            proxy = checked_proxy(replace(proxy, **{field: FIELDS[field](text)}), "a")
    settings = ProxySettings(data_dir="", http="127.0.0.1:80", https="[::1]:443", challenge_dir=f"/{folder}")
    tree = configuration([SHOP, proxy], [Certificate("c.pem", SHOP.hosts, 1)], settings, Machine(f"/{folder}", True, "/ca"), "1")
    file = tmp_path_factory.getbasetemp() / "nginx.conf"
    file.write_text(crossplane.build(tree))
    parsed = crossplane.parse(str(file))
    assert parsed["errors"] == []
    assert shape(parsed["config"][0]["parsed"]) == shape(tree)


def test_same_host_and_path_conflict_in_any_spelling():
    entries = Entries().with_proxy(replace(SHOP, path="/a"))
    with pytest.raises(Conflict, match="the proxy shop has"):
        entries.with_proxy(checked_proxy(replace(SHOP, name="other", hosts=("SHOP.test.",), path="/a/"), "a"))


def test_number_of_proxies_is_bounded():
    with pytest.raises(LimitReached):
        Entries(dict.fromkeys(map(str, range(MAX_ENTRIES)), SHOP)).with_proxy(SHOP)


def test_host_gets_its_exact_name_before_a_wildcard_that_lasts_longer():
    exact, wild = Certificate("", ("a.shop.test", "shop.test"), 1), Certificate("", ("*.shop.test",), 2)
    assert [covering(host, (exact, wild)) for host in ("shop.test", "a.shop.test", "b.a.shop.test")] == [exact, exact, None]
    assert covering("b.shop.test", (exact, wild)) == wild


@pytest.mark.parametrize("closed", [(), ("[::]:80",), ("[::1]:443",), ("[::]:80", "0.0.0.0:80", "[::1]:443")])
def test_closed_address_is_in_no_server_and_a_host_with_a_certificate_never_falls_back_to_http(closed):
    settings, machine = (
        ProxySettings(data_dir="", http="[::]:80", https="[::1]:443"),
        Machine("/run", False, "/ca", closed=closed),
    )
    http = configuration([SHOP], [Certificate("c.pem", SHOP.hosts, 1)], settings, machine, "1")[-1]["block"]
    servers = [one["block"] for one in http if one["directive"] == "server"][:-1]  # the last one tells the revision
    listens = [[one["args"] for one in server if one["directive"] == "listen"] for server in servers]
    assert all(listens)
    assert {args[0] for its in listens for args in its} == set(settings.sockets.values()) - set(closed)
    assert all("ssl" in its[0] for server, its in zip(servers, listens, strict=True) if "proxy_pass" in str(server))


@pytest.mark.parametrize(
    ("hosts", "certified", "expected"),
    [
        (("shop.test",), "shop.test", [(["vps.a.test"], "envelope.crt")]),
        (("vps.a.test",), "shop.test", [(["vps.a.test"], "envelope.crt")]),
        (("vps.a.test", "b.a.test"), "*.a.test", [(["vps.a.test"], "own.pem")]),
        (("*.a.test",), "*.a.test", [(["*.a.test"], "own.pem")]),
        (("shop.test",), "vps.a.test", [(["vps.a.test"], "own.pem")]),
    ],
)
def test_route_to_the_signaling_server_is_in_the_one_server_that_gets_the_public_host(hosts, certified, expected):
    settings = ProxySettings(data_dir="", http="[::]:80", https="[::]:443", public_hosts=("vps.a.test",))
    proxy, certificate = checked_proxy(replace(SHOP, hosts=hosts), "a"), Certificate("own.pem", (certified,), 0.0)
    http = configuration([proxy], [certificate], settings, Machine("/run", False, "ca"), "")[-1]["block"]
    servers = [{line["directive"]: line["args"] for line in one["block"]} for one in http if one["directive"] == "server"]
    assert [(one["server_name"], *one["ssl_certificate"]) for one in servers if "rewrite" in one] == expected


def test_strategy_load_is_stored_under_the_name_that_older_releases_know():
    assert checked_proxy(replace(SHOP, strategy="load"), "a").strategy == "least_connections"
