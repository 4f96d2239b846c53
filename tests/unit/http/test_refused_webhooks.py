"""Which refusals become the event `webhook.refused`, what it says, and how often. At a node: test_webhook_senders.py."""

import pytest

from majula.gateway.refused_webhooks import Refusal, RefusedWebhooks
from tests.local_gateway import exchange, request, serve_http, status_of

APPEND = "/majula/v1/stores/hooks/append"
RAW = f"{APPEND}?raw=true"
BASIC = "Authorization: Basic YTpi"
TOO_LARGE = "Content-Length: 99999999"


async def reported(sent, **settings):
    async with serve_http(**settings) as served:
        served.gateway.switch.accounts.update({}, ())
        assert status_of(await exchange(served.port, sent)) >= 400
        return served.gateway.switch.refused_webhooks.take()


@pytest.mark.parametrize(
    ("sent", "auth", "code"),
    [
        (request("POST", RAW, BASIC), "token", "unauthorized"),
        (request("POST", APPEND, BASIC), "token", "unauthorized"),
        (request("POST", RAW, "Origin: http://localhost"), "token", "unauthorized"),
        (request("POST", RAW, host="other.localhost"), "token", "wrong_host"),
        (request("POST", RAW, TOO_LARGE), "token", "too_large"),
        (request("POST", RAW, "Transfer-Encoding: chunked") + b"ffffff\r\n", "none", "too_large"),
        (request("POST", RAW, "malformed"), "none", "invalid_request"),
        (request("POST", f"{RAW}&a=1"), "none", "invalid_request"),
        (request("PUT", RAW), "none", "method_not_allowed"),
    ],
)
async def test_a_refused_webhook_is_reported_once(sent, auth, code):
    (refusal,) = await reported(sent, auth=auth)
    assert (refusal.address, refusal.path, refusal.code) == ("127.0.0.1", APPEND, code)


@pytest.mark.parametrize(
    "sent",
    [
        request("POST", RAW),
        request("POST", APPEND, "Authorization: Bearer wrong"),
        request("POST", APPEND, TOO_LARGE),
        request("GET", "/majula/v1/status", BASIC),
        request("GET", "/picture?raw=true"),
    ],
)
async def test_neither_a_challenge_nor_the_refusal_of_another_request_is_reported(sent):
    assert await reported(sent, auth="token") == []


@pytest.mark.parametrize(
    "target",
    [
        f"{RAW}&key=HIDDEN",
        f"{RAW}&HIDDEN&HIDDEN2==",
        f"{RAW}&header=X?key=HIDDEN",
        f"{APPEND}&key=HIDDEN?raw=true",
        f"/majula/v1/stores/mjl%5FHIDDEN{'a' * 37}/append?raw=true",
        "/majula/v1/stores/eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhIn0.HIDDEN/append?raw=true",
    ],
)
async def test_the_report_has_no_secret_of_the_url(target):
    (refusal,) = await reported(request("POST", target))
    assert "HIDDEN" not in repr(refusal)


def test_a_repeated_refusal_is_reported_once_a_minute_and_hides_no_other():
    webhooks = RefusedWebhooks()
    first = Refusal("127.0.0.1", APPEND, "unauthorized", "")
    others = [first._replace(address="127.0.0.2"), first._replace(path="/other"), first._replace(code="too_large")]
    for refusal in [first] * 50 + others:
        webhooks.note(refusal, 0.0)
    assert webhooks.take() == [first, *others]
    webhooks.note(first, 60.0)
    assert webhooks.take() == [first._replace(repeated=49)]


def test_a_flood_from_many_addresses_leaves_few_reports_and_hides_no_other_code():
    webhooks = RefusedWebhooks()
    for number in range(1_000):
        webhooks.note(Refusal(f"::{number}", APPEND, "unauthorized", ""), 0.0)
    webhooks.note(Refusal("::1", APPEND, "too_large", ""), 0.0)
    assert [refusal.code for refusal in webhooks.take()] == ["unauthorized"] * 11 + ["too_large"]
