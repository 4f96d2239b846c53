"""Raw publications, and the headers that no raw request keeps. Appends: tests/cluster/store/test_store_routes.py."""

import base64
import gzip

import pytest

from tests.local_gateway import RawWebSocket, body_of, exchange, request, serve_http, status_of

PUBLISH = "/majula/v1/topics/alerts/messages"
APPEND = "/majula/v1/stores/hooks/append"
JSON = "Content-Type: application/json"
SIGNED = "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhIn0.c2ln"


async def published(query, body, *headers):
    """The package that a subscriber gets."""
    async with serve_http() as served:
        subscriber = await RawWebSocket.open(served.port, "/majula/ws/s", protocols="majula.v1.json")
        subscriber.send_json({"method": "SUBSCRIBE", "topic": "alerts", "id": 1})
        await subscriber.receive_json()
        answer = await exchange(served.port, request("POST", f"{PUBLISH}?{query}", *headers, body=body))
        assert status_of(answer) == 200, answer
        package = await subscriber.receive_json()
        subscriber.close()
        return package


async def refusal(path, *headers, body=b"x"):
    async with serve_http() as served:
        answer = await exchange(served.port, request("POST", path, *headers, body=body))
    assert status_of(answer) in (400, 415)
    return body_of(answer)["error"]


@pytest.mark.parametrize("kind", ["application/json", "Application/JSON; charset=UTF-8", "application/cloudevents+json"])
async def test_a_json_body_is_published_as_its_value(kind):
    package = await published("raw=true", b'{\r\n "topic": "other",\r\n "retain": 1\r\n}', f"Content-Type: {kind}")
    assert package["args"] == {"topic": "other", "retain": 1}


@pytest.mark.parametrize(("body", "headers"), [(b"{}", ()), (b"{}", ("Content-Type: text/plain",)), (b"{\xff", (JSON,))])
async def test_any_other_body_is_published_as_bytes(body, headers):
    assert (await published("raw=true", body, *headers))["args"] == {"base64": base64.b64encode(body).decode()}


async def test_a_publication_is_unpacked_and_keeps_the_named_headers():
    package = await published("raw=true&header=X-Event", gzip.compress(b"[1]"), JSON, "Content-Encoding: gzip", "X-Event: push")
    assert (package["args"], package["headers"]) == ([1], {"x-event": "push"})


async def test_raw_false_is_the_usual_request():
    assert (await published("raw=false", b'{"message": 1}', JSON))["args"] == 1


@pytest.mark.parametrize(
    ("kind", "body"),
    [("application/json", b'{"alerts": []}'), ("text/xml", b"<a/>"), ("application/x-www-form-urlencoded", b"raw=true")],
)
async def test_a_webhook_without_raw_in_its_url_is_told_of_it(kind, body):
    assert "add ?raw=true to the URL" in await refusal(PUBLISH, f"Content-Type: {kind}", body=body)


@pytest.mark.parametrize(
    "start", [f"{PUBLISH}?raw=true&header=", f"{APPEND}?raw=true&header=a,", f"{APPEND}?raw=true&id_header="]
)
async def test_credentials_cookies_and_our_own_headers_are_never_kept(start):
    for name in ("Authorization", "proxy-authorization", "+COOKIE", "Set-Cookie", "X_Api_Key", "X-Gitlab-Token", "Majula-For"):
        assert "never kept" in await refusal(start + name)
    token = "mjl_" + "a" * 43
    said = await refusal(start + "X-Copy", f"X-Copy: Bearer {token}")
    assert "never kept" in said and token not in said


@pytest.mark.parametrize(("names", "cause"), [("X-*", "not the name of one header"), ("a," * 33, "at most 32")])
async def test_a_wrong_list_of_headers_is_refused(names, cause):
    assert cause in await refusal(f"{APPEND}?raw=true&header={names}")


async def test_the_name_of_a_store_cannot_name_another_function():
    assert "1 to 64 letters" in await refusal("/majula/v1/stores/a.b/append?raw=true")


@pytest.mark.parametrize("name", ["X-Webhook-Secret", "X-Password", "X-Api-Token", "X-Telegram-Bot-Api-Secret-Token"])
async def test_the_shared_secret_of_a_sender_is_never_kept(name):
    assert "never kept" in await refusal(f"{PUBLISH}?raw=true&header={name}")


@pytest.mark.parametrize(
    ("authorization", "copy"), [(f"Bearer {SIGNED}", SIGNED), ("Basic aG9vazpzZWNyZXQ=", "basic aG9vazpzZWNyZXQ=")]
)
async def test_a_copy_of_the_credentials_of_the_request_is_never_kept(authorization, copy):
    said = await refusal(f"{PUBLISH}?raw=true&header=X-Copy", f"Authorization: {authorization}", f"X-Copy: {copy}")
    assert "never kept" in said and copy not in said


async def test_a_signature_in_the_form_of_a_signed_token_is_kept():
    package = await published("raw=true&header=X-Signature", b"x", "Authorization: Bearer e", f"X-Signature: {SIGNED}")
    assert package["headers"] == {"x-signature": SIGNED}


@pytest.mark.parametrize(
    "added",
    [
        "raw=false&topic=other&query=false&query=true&node=n2&header=Cookie&retain=maybe",
        "=&&a&a=1&a=2&",
        "a=%zz&b=%ff%&c=%7e+%2F~[]#d?e",
        "page_token=1&secretary=2&next=password&Majula-For=3",
        "a&" * 2_000,
    ],
    ids=lambda added: added[:20],
)
async def test_all_that_follows_query_is_kept_in_its_spelling(added):
    package = await published(f"raw=true&query=true&{added}", b"x")
    assert package["headers"] == {"Majula-Query": added}


@pytest.mark.parametrize(
    ("query", "headers"),
    [
        ("query=true", {"Majula-Query": ""}),
        ("query=true?a=b", {"Majula-Query": "a=b"}),
        ("query=TRUE&a=é", {"Majula-Query": "a=%C3%A9"}),
        ("query=0&%71uery=%31&a", {"Majula-Query": "a"}),
        ("query=false&header=X-A", {"x-a": "1"}),
    ],
)
async def test_query_has_the_spellings_of_raw_and_no_header_forges_it(query, headers):
    assert (await published(f"raw=true&{query}", b"x", "Majula-Query: forged", "X-A: 1"))["headers"] == headers


async def test_credentials_of_a_sender_are_left_out_of_its_query():
    names = ("access_token", "Password", "api_key", "apiKey", "user%5Bpassword%5D", "client.secret", "token", "refresh_token")
    fields = [*(f"{name}=1" for name in names), "c=1?pwd=1", "c=1;token=1", f"copy=Bearer+{SIGNED}"]
    package = await published(f"raw=true&query=true&a=1&{'&'.join(fields)}&b=", b"x", f"Authorization: Bearer {SIGNED}")
    assert package["headers"] == {"Majula-Query": "a=1&b="}


@pytest.mark.parametrize(
    "path",
    [
        f"{PUBLISH}?raw=true&query=true&a=mjl%5F{'a' * 43}",
        f"{PUBLISH}?raw=true&access_token=1&query=true",
        f"{PUBLISH}?query=true&access_token=1",
        "/majula/pub?topic=t&raw=true&query=true&access_token=1",
    ],
)
async def test_our_tokens_stay_refused_in_a_query(path):
    assert "does not belong in a URL" in await refusal(path)


@pytest.mark.parametrize("path", [PUBLISH, APPEND])
@pytest.mark.parametrize("added", ["&bodySHA256=1", "&a=%ff", "?a=b", "&a=1&query=true"])
async def test_the_refusal_of_a_sender_s_parameter_names_the_option(path, added):
    assert "end the URL with &query=true" in await refusal(f"{path}?raw=true{added}")
