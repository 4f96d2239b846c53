"""What the scope `serve:HOST` may do."""

import re

import msgspec
import pytest

from majula.actors.proxy.sites import Sites
from majula.actors.proxy.store import EntryStore
from majula.auth.grants import grants_of
from majula.auth.remote_policy import RemotePolicy, RemoteRule
from majula.auth.scopes import VERBS
from majula.auth.withdrawal import Withdrawals
from majula.errors import Conflict, LimitReached, NotFound, PermissionDenied
from majula.messages.operations import Caller
from majula.proxy.entries import Entries, checked_proxy, decode_entries
from majula.proxy.operations import NAME, Proxy, ProxyTarget, ServeRequest
from majula.proxy.sites import MAX_OF_OWNER, claimed, own_site, proxy_request, site_name, unused_service

HOST, HOME, EMPTY = "photos.example.org", "node:home", Entries()


def served(entries=EMPTY, host=HOST, who=HOME, port=3000, **more):
    request = ServeRequest(host, f"http://127.0.0.1:{port}", **more)
    proxy = checked_proxy(proxy_request(request, who, entries), "vps")
    return claimed(entries, entries.with_proxy(proxy), request, who)


def with_proxy(entries, name, host, path="/", node="vps"):
    return entries.with_proxy(Proxy(name, (host,), (ProxyTarget("http://127.0.0.1:3000", node),), path))


@pytest.mark.parametrize(("who", "node"), [(HOME, "home"), ("uid:1000", "vps"), ("token1", "vps"), ("", "vps")])
def test_service_is_at_the_node_of_the_caller(who, node):
    assert own_site(served(who=who), HOST, who).targets == (ProxyTarget("http://127.0.0.1:3000", node),)


@pytest.mark.parametrize(
    "other",
    [("shop", HOST), ("shop", HOST, "/api"), ("shop", "*.example.org"), ("shop", "*.org", "/api"), (HOST, "other.example.org")],
)
def test_site_neither_replaces_nor_hides_another_proxy(other):
    entries = with_proxy(EMPTY, *other)
    with pytest.raises(Conflict):
        served(entries)
    with pytest.raises(NotFound):
        own_site(entries, HOST, HOME)


@pytest.mark.parametrize("host", ["example.org", f"*.{HOST}", "*.ample.org"])
def test_proxy_of_other_hosts_is_no_obstacle(host):
    assert len(served(with_proxy(EMPTY, "shop", host)).proxies) == 2


def test_site_belongs_to_its_owner_also_after_a_restart():
    entries = decode_entries(msgspec.json.encode(served()), "vps")
    with pytest.raises(Conflict):
        served(entries, who="node:laptop")
    with pytest.raises(NotFound):
        own_site(entries, HOST, "node:laptop")
    assert own_site(served(entries, port=4000), HOST, HOME).targets[0].url.endswith(":4000")


def test_site_that_the_operator_has_replaced_is_the_operators():
    with pytest.raises(Conflict):
        served(with_proxy(served(), HOST, HOST))


def test_owner_can_change_its_site_after_the_operator_has_added_a_path():
    assert len(served(with_proxy(served(), "api", HOST, "/api"), port=4000).proxies) == 2


async def test_site_is_refused_if_its_right_ends_while_its_service_is_tried(tmp_path):
    async def set_proxy(request, caller, claim):
        await sites.withdraw(Withdrawals(["token1"], ()))
        claim(EMPTY, EMPTY.with_proxy(checked_proxy(request, "vps")))

    sites = Sites(None, EntryStore(None, tmp_path, None), set_proxy, None)
    with pytest.raises(PermissionDenied, match="revoked"):
        await sites.serve(ServeRequest(HOST, "http://127.0.0.1:3000"), Caller("token1", "cli"))


def test_one_caller_cannot_take_all_proxies():
    entries = EMPTY
    for number in range(MAX_OF_OWNER):
        entries = served(entries, f"{number}.example.org")
    with pytest.raises(LimitReached):
        served(entries)
    assert served(entries, who="node:laptop")


@pytest.mark.parametrize("host", ["_a.example.org", ".".join(["a" * 60] * 4)])
def test_every_host_has_a_name(host):
    assert re.fullmatch(NAME, site_name(host))
    assert own_site(served(host=host), host, HOME).hosts == (host,)


def test_port_is_withdrawn_with_its_last_site_and_only_if_it_was_exposed_for_one():
    two = served(served(has_exposed=True), "www.example.org")
    one = two.without(proxy=HOST)
    assert unused_service(two, one, HOST) == ""
    assert unused_service(one, EMPTY, "www.example.org") == "127.0.0.1:3000"
    assert unused_service(one, served(one, "www.example.org", port=4000), "www.example.org") == "127.0.0.1:3000"
    assert unused_service(served(), EMPTY, HOST) == ""


@pytest.mark.parametrize("host", ["Photos.example.org", f"{HOST}.", "*.example.org", f"{HOST}\n", f"{HOST}:80", ""])
def test_no_other_spelling_gets_past_a_scope(host):
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert({"host": host, "url": "http://127.0.0.1:3000"}, ServeRequest)


def test_scope_allows_its_host_in_any_case_and_no_proxy():
    grants = grants_of(("serve:Photos.Example.org",))
    assert grants.allows("serve", HOST)
    assert not any([grants.allows("serve", f"a.{HOST}"), grants.allows("serve", "example.org"), grants.allows("proxy", HOST)])


def test_rules_that_do_not_know_the_scope_gain_nothing():
    assert not RemotePolicy().rights("home").grants.allows("serve", HOST)
    assert not grants_of(("*:*", "-proxy:*")).allows("serve", HOST)
    every_other = tuple(f"{verb}:*" for verb in VERBS if verb != "serve")
    assert RemotePolicy([RemoteRule(("*",), deny=every_other)]).rights("home").is_shut_out
