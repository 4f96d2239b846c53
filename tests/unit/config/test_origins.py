"""The origins that a gateway can list."""

from __future__ import annotations

import pytest

from majula.api.http.rules import make_rules
from tests.unit.config.files import Files


def listing(origin: str) -> str:
    return f'node_id: n1\nmajula_servers: [{{port: 18080, auth: token, origins: ["{origin}"]}}]\n'


@pytest.mark.parametrize(
    "origin",
    [
        "capacitor://localhost",
        "tauri://localhost",
        "http://tauri.localhost",
        "ionic://localhost",
        "my-app://bundle:8100",
        "chrome-extension://" + "a" * 32,
        "moz-extension://0d5e7c1a-93b4-4f6e-8a21-5c7d9e0f1b23",
        "safari-web-extension://0D5E7C1A-93B4-4F6E-8A21-5C7D9E0F1B23",
    ],
)
def test_listed_origin_of_an_app_is_the_only_one_that_matches(files: Files, origin: str) -> None:
    loaded = files.load(listing(origin))
    rules = make_rules(bind="127.0.0.1", origins=loaded.config.majula_servers[0].origins)
    sent = (origin, f"{origin}0", f"x{origin}", "https://localhost", "null")
    assert ([one for one in sent if rules.allows_origin(one)], loaded.warnings) == ([origin], ())


@pytest.mark.parametrize(
    ("origin", "cause"),
    [
        ("null", "every site can send"),
        ("file://", "every site can send"),
        ("file://localhost", "every site can send"),
        ("wss://app.example.org", "the address of the page"),
        ("htps://app.example.org", "such as https://"),
        ("capacitor://localhost/", "remove the last slash"),
        ("HTTP://localhost", "lower case"),
        ("*", "matches nothing"),
        ("*.example.org", "matches nothing"),
        ("http://localhost:*", "matches nothing"),
        ("moz-extension://*", "matches nothing"),
    ],
)
def test_unfit_origin_is_refused_with_its_cause(files: Files, origin: str, cause: str) -> None:
    (problem,) = files.problems(listing(origin))
    assert problem.startswith("2:55: ") and cause in problem


@pytest.mark.parametrize(("host", "cause"), [("*.example.org", "matches nothing"), ("b\\u00fccher.example", "Punycode")])
def test_host_that_no_browser_sends_gets_a_warning(files: Files, host: str, cause: str) -> None:
    (warning,) = files.warnings(listing(f"https://{host}"))
    assert warning.startswith("2:55: ") and cause in warning
