"""Real programs send webhooks to a node that demands a token. They give their password only when they are asked."""

import shutil
import subprocess
import urllib.error
import urllib.request

import pytest

from majula.testing import SyncNode
from tests.waiting import TIMEOUT_S

ADDED = "raw=false&topic=other&node=n2&bodySHA256=%7e"
LARGEST = 1 << 20


@pytest.fixture(scope="module")
def node():
    with SyncNode(extra="processes: single", entry="auth: token") as running:
        yield running


@pytest.fixture(scope="module")
def owner(node):
    with node.connect() as client:
        client.create_store("hooks")
        yield client


@pytest.fixture(scope="module")
def token(owner):
    return owner.create_token(["call:@store.hooks.append", "call:@store.missing.append"]).secret


def url_of(node, store="hooks"):
    return f"{node.url()}/majula/v1/stores/{store}/append?raw=true"


def send_by_urllib(url, token, body):
    passwords = urllib.request.HTTPPasswordMgrWithDefaultRealm()
    passwords.add_password(None, url, "hook", token)
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPBasicAuthHandler(passwords))
    try:
        answer = opener.open(url, body, timeout=TIMEOUT_S)
    except urllib.error.HTTPError as refusal:
        answer = refusal
    with answer:
        return answer.status


def take_job(owner):
    store = owner.store("hooks")
    (job,) = store.fetch("reader", limit=2)
    store.settle("reader", [job])
    return job


@pytest.mark.parametrize("size_bytes", [10, LARGEST])
@pytest.mark.parametrize(
    "line",
    [
        "wget -q --no-proxy --tries=1 --user=hook --password={} --post-file=body",
        "curl -fs --noproxy * --anyauth -u hook:{} --data-binary @body",
        "curl -fs --noproxy * --anyauth -u hook:{} --data-binary @body -H Expect:100-continue",
    ],
)
def test_a_command_gets_in_after_the_challenge(node, owner, token, tmp_path, *, line, size_bytes):
    words = line.format(token).split()
    if not shutil.which(words[0]):
        pytest.skip(f"needs {words[0]}")
    (tmp_path / "body").write_bytes(bytes(size_bytes))
    subprocess.run([*words, url_of(node)], cwd=tmp_path, check=True, timeout=TIMEOUT_S)
    assert take_job(owner).payload == bytes(size_bytes)


def test_urllib_gets_in_after_the_challenge_and_its_query_is_kept(node, owner, token):
    assert send_by_urllib(f"{url_of(node)}&query=true&{ADDED}&access_token=1", token, bytes(LARGEST)) == 200
    job = take_job(owner)
    assert (job.topic, job.headers, job.payload) == ("webhook", {"Majula-Query": ADDED}, bytes(LARGEST))


@pytest.mark.parametrize(
    ("store", "added", "status", "code", "cause"),
    [
        (
            "hooks",
            "&a=1&b=2&c=3",
            400,
            "invalid_request",
            "'a', 'b', 'c'; if the sender adds to the URL, end the URL with &query",
        ),
        ("other", "", 403, "permission_denied", "call:@store.other.append"),
        ("missing", "", 503, "no_provider", "missing"),
    ],
)
def test_a_refusal_leaves_an_event_and_its_challenge_none(node, token, *, store, added, status, code, cause):
    logged = len(node.events)
    assert send_by_urllib(url_of(node, store) + added, token, b"x") == status
    event = node.until_said("webhook.refused", after=logged)
    assert (event["level"], event["address"], event["code"]) == ("warning", "127.0.0.1", code)
    assert cause in event["reason"]
