"""A user as one level of a name."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from majula.errors import InvalidRequest
from majula.wire.users import decode_user, encode_user, user_of


@given(st.text(min_size=1) | st.text("a_2E5F.*>", min_size=1))
def test_every_user_is_one_literal_level_and_comes_back(user):
    level = encode_user(user)
    assert re.fullmatch(r"[A-Za-z0-9_-]+", level)
    assert decode_user(level) == user_of(f"shop.{level}.1", "shop") == user


def test_encoding_is_the_documented_one():
    assert [encode_user(user) for user in ("Ann-7", "a@b.c", "a_b", "é*")] == ["Ann-7", "a_40b_2Ec", "a_5Fb", "_C3_A9_2A"]


@pytest.mark.parametrize("level", ["", "_61nn", "a_2eb", "a_b", "_FF", "é", "a@b"])
def test_user_has_no_second_spelling(level):
    with pytest.raises(InvalidRequest):
        decode_user(level)
    assert user_of(f"shop.{level}.1", "shop") is None


@pytest.mark.parametrize("client_id", ["blog.ann.1", "shop.ann", "shop.ann.1.2", "client-1"])
def test_other_client_is_no_user_of_the_issuer(client_id):
    assert user_of(client_id, "shop") is None
