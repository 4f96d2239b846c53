"""Which challenges go to the mesh's other servers, and which of their answers count."""

import pytest
from msgspec.structs import replace

from majula.proxy.challenges import is_proof, token_of
from majula.proxy.directives import Machine
from majula.proxy.nginx import configuration
from majula.proxy.operations import Proxy, ProxyTarget
from majula.proxy.settings import AcmeSettings, ProxySettings

TOKEN = "evaGxfADs6pSRb2LAv9IZf17Dt3juxGJ-PCt92wr_oA"
PROOF = f"{TOKEN}.{'t' * 43}"
ACME = AcmeSettings("a@mail.test", "https://acme.test/dir")
PUBLIC = ProxySettings(data_dir="", http="127.0.0.1:80", public_hosts=("vps.test",))


def fallbacks(settings):
    """Where each location of each host goes without a file. Unknown hosts are ``."""
    shop = Proxy("shop", ("shop.test",), (ProxyTarget("http://127.0.0.1:3000"),))
    http = configuration([shop], [], settings, Machine("/run", False, "ca"), "")[-1]["block"]
    found = {}
    for server in named(http, "server"):
        host = "".join(one["args"][0] for one in named(server["block"], "server_name"))
        for location in named(server["block"], "location"):
            for tried in named(location["block"], "try_files"):
                found.setdefault(host, set()).add(tried["args"][-1])
    return found


def named(directives, name):
    return [one for one in directives if one["directive"] == name]


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        (replace(PUBLIC, acme=ACME), {"": {"=404"}, "shop.test": {"@other_servers"}}),
        (replace(PUBLIC, challenge_dir="/web"), {"shop.test": {"@other_servers"}}),
        (replace(PUBLIC, acme=ACME, public_hosts=()), {"": {"=404"}, "shop.test": {"=404"}}),
        (PUBLIC, {}),  # the service gets these paths
    ],
)
def test_only_a_public_node_that_takes_challenges_passes_them_on_and_only_for_its_own_hosts(settings, expected):
    assert fallbacks(settings) == expected


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        (f"GET /.well-known/acme-challenge/{TOKEN} HTTP/1.1", TOKEN),
        (f"POST /.well-known/acme-challenge/{TOKEN} HTTP/1.1", ""),
        (f"GET /.well-known/acme-challenge/{TOKEN}/../x HTTP/1.1", ""),
        ("GET /.well-known/acme-challenge/short HTTP/1.1", ""),
    ],
)
def test_only_a_get_of_a_token_is_a_challenge(line, expected):
    assert token_of(f"{line}\r\n\r\n".encode()) == expected


def test_only_a_key_authorization_of_the_token_is_a_proof():
    assert is_proof(PROOF, TOKEN)
    assert not any(is_proof(text, TOKEN) for text in ("", TOKEN, f"x{PROOF}", f"{PROOF}\n", f"{PROOF}<script>"))
