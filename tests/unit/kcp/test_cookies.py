"""A cookie is valid for one server, address and conversation, for ten seconds."""

import pytest

from majula.kcp.cookies import COOKIE_BYTES, Cookies

ADDRESS = "192.0.2.1:7"
WRAP_S = 2**32 / 1e3
COOKIES = Cookies(b"k" * 32, 0.0)


@pytest.mark.parametrize("made_at", [5.0, WRAP_S - 1])
@pytest.mark.parametrize(("age_s", "is_valid"), [(0, True), (9.99, True), (10.01, False), (-1, False), (WRAP_S + 1, False)])
def test_a_cookie_is_valid_for_ten_seconds(made_at, age_s, is_valid):
    assert COOKIES.is_valid(COOKIES.make(ADDRESS, 1, made_at), ADDRESS, 1, made_at + age_s) is is_valid


def test_a_cookie_is_invalid_for_another_address_conversation_or_server():
    cookie = COOKIES.make(ADDRESS, 1, 5.0)
    assert not COOKIES.is_valid(cookie, "192.0.2.1:8", 1, 5.0)
    assert not COOKIES.is_valid(cookie, ADDRESS, 2, 5.0)
    assert not Cookies(b"o" * 32, 0.0).is_valid(cookie, ADDRESS, 1, 5.0)


def test_a_changed_or_truncated_cookie_is_invalid():
    cookie = COOKIES.make(ADDRESS, 1, 5.0)
    assert len(cookie) == COOKIE_BYTES
    for at in range(COOKIE_BYTES):
        assert not COOKIES.is_valid(cookie[:at] + bytes([cookie[at] ^ 1]) + cookie[at + 1 :], ADDRESS, 1, 6.0)
        assert not COOKIES.is_valid(cookie[:at], ADDRESS, 1, 6.0)
