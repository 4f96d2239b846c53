"""`HTTPS_PROXY`, `NO_PROXY`, and the order of the approaches to a server."""

import pytest
from requests.utils import get_environ_proxies, select_proxy

from majula.actors.io import proxy_file
from majula.signaling.approaches import approaches
from majula.signaling.forward_proxy import ForwardProxy, ProxyVariables, read_proxy, variables_of

URL, ENVELOPE = "ws://vps.example.org:18443/ws", "wss://vps.example.org:443/majula/signaling/ws"
AT_443 = "ws://vps.example.org:443/ws"


@pytest.mark.parametrize(
    ("text", "proxy"),
    [
        ("proxy:3128", ForwardProxy("proxy", 3128)),
        ("HTTP://Proxy/", ForwardProxy("proxy", 80)),
        ("https://[2001:db8::1]", ForwardProxy("2001:db8::1", 443, has_tls=True)),
        ("corp%5Cada:p%40ss%3A%C3%A4@proxy:1", ForwardProxy("proxy", 1, credentials="corp\\ada:p@ss:ä".encode())),
        ("http://ada:p@s/s#?@proxy:1/", ForwardProxy("proxy", 1, credentials=b"ada:p@s/s#?")),
    ],
)
def test_proxy_is_read_in_its_usual_spellings(text, proxy):
    assert read_proxy(text) == proxy == read_proxy(proxy.url)


@pytest.mark.parametrize(
    ("text", "cause"),
    [("socks5h://ada:secret@proxy:1", "socks5h://"), ("ada:secret", "invalid"), ("ada:secret@", "invalid"), ("a b:1", "invalid")],
)
def test_unusable_proxy_is_refused_without_its_password(text, cause):
    with pytest.raises(ValueError, match=cause) as refused:
        read_proxy(text)
    assert "secret" not in str(refused.value)


def test_variables_count_in_both_cases_and_an_empty_one_says_that_there_is_no_proxy():
    assert variables_of({"HTTPS_PROXY": "", "https_proxy": ' "a:1"\r', "no_proxy": "b"}) == ProxyVariables("a:1", "b")
    assert (variables_of({"https_proxy": ""}), variables_of({"NO_PROXY": "b"})) == (ProxyVariables(), None)


@pytest.mark.parametrize(
    ("no_proxy", "exempt", "proxied"),
    [
        ("", ["localhost", "LOCALHOST.", "a.localhost", "127.8.0.1", "127.1", "::1", "::ffff:127.0.0.1"], ["localhost.org"]),
        ("x, Example.org", ["example.org", "a.example.org."], ["badexample.org"]),
        (".example.org *.example.com", ["example.org", "a.example.org", "a.example.com"], ["org"]),
        ('a;"b", c', ["a", "b", "c"], ["d"]),
        ("*", ["a", "192.0.2.1"], []),
        ("192.0.2.0/24,2001:db8::/32,0.1", ["192.0.2.9", "2001:db8::5"], ["192.0.0.1", "2001:db9::5", "a"]),
        ("a:443,b:80,[2001:db8::1]:443,[2001:db8::2],2001:db8::3", ["a", "2001:db8::1", "2001:db8::2", "2001:db8:0::3"], ["b"]),
    ],
)
def test_no_proxy_exempts_what_it_lists_and_loopback(no_proxy, exempt, proxied):
    variables = ProxyVariables("proxy:1", no_proxy)
    assert [host for host in exempt + proxied if variables.proxy_for(host, 443) is None] == exempt


@pytest.mark.parametrize(
    ("url", "proxy", "expected"),
    [
        (URL, "", [URL, ENVELOPE]),
        (URL, "p:1", [f"{ENVELOPE} through the proxy p:1", f"{URL} through the proxy p:1", URL, ENVELOPE]),
        ("http://[2001:db8::1]:1/a", "", ["http://[2001:db8::1]:1/a", "https://[2001:db8::1]:443/majula/signaling/a"]),
        ("wss://own:8443/ws", "p:1", ["wss://own:8443/ws through the proxy p:1", "wss://own:8443/ws"]),
        (AT_443, "", [AT_443, ENVELOPE]),
        (AT_443, "p:1", [f"{AT_443} through the proxy p:1", f"{ENVELOPE} through the proxy p:1", AT_443, ENVELOPE]),
        ("ws://127.0.0.1:1/ws", "socks5://p:1", ["ws://127.0.0.1:1/ws"]),
    ],
)
def test_proxy_comes_first_and_only_a_plain_port_gets_an_envelope(url, proxy, expected):
    assert list(map(str, approaches(url, ProxyVariables(proxy), tries_443=True))) == expected


def test_kept_variables_count_before_those_of_the_process(tmp_path, monkeypatch):
    monkeypatch.setenv("HTTPS_PROXY", "old:1")
    assert proxy_file.read_variables(tmp_path).https_proxy == "old:1"
    proxy_file.store_variables(tmp_path, ProxyVariables())
    assert proxy_file.read_variables(tmp_path) == ProxyVariables()
    (tmp_path / proxy_file.FILE).write_text('{"https_proxy": "ada:secret')
    with pytest.raises(ValueError, match="it is damaged"):
        proxy_file.read_variables(tmp_path)


@pytest.mark.parametrize(
    ("url", "proxy"), [("https://127.0.0.1:1/", None), ("https://[::1]/", None), ("https://ca.test/", "http://a:%2F@kept:1")]
)
def test_order_of_a_certificate_takes_the_kept_proxy_but_none_for_loopback(tmp_path, monkeypatch, url, proxy):
    for name, value in {"HTTPS_PROXY": "old:1", "ALL_PROXY": "all:1", "no_proxy": "other"}.items():
        monkeypatch.setenv(name, value)
    proxy_file.store_variables(tmp_path, ProxyVariables("a:/@kept:1"))
    for name, value in proxy_file.environment_for(url, tmp_path).items():
        monkeypatch.setenv(name, value)
    assert select_proxy(url, get_environ_proxies(url)) == proxy
