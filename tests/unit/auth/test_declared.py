"""Declared tokens: their ids, and what a change of one ends."""

from __future__ import annotations

import pytest

from majula.api.sdk.tokens import NoToken, TokenFunction
from majula.auth.book import encode_entry
from majula.auth.declared import Declared, find_declared
from majula.auth.operations import TokensRequest
from majula.auth.registry import TokenRecord, TokenRegistry
from majula.auth.tokens import digest_of
from majula.auth.withdrawal import Withdrawals
from majula.gateway.accounts import Accounts

SECRET = "5b1e09d3" * 8
APP = Declared("app", digest_of(SECRET), ("tunnel:a", "call:math.*"))


@pytest.mark.parametrize(
    ("name", "scopes", "has_ended"),
    [
        ("app", ("tunnel:a", "call:>", "send:b"), False),
        ("app", ("*:*",), False),
        ("app", ("tunnel:a", "call:math.add"), True),
        ("app", (*APP.scopes, "-call:math.add"), True),
        ("app", ("publish:*",), True),
        ("renamed", APP.scopes, True),
    ],
)
def test_sessions_end_if_the_entry_loses_a_right_or_its_name(name: str, scopes: tuple[str, ...], has_ended: bool) -> None:
    accounts, new = Accounts(is_open=False, wall_clock=lambda: 1.0), Declared(name, APP.digest, scopes)
    accounts.update({APP.digest: encode_entry(APP.entry())}, ())
    identity = accounts.identify(SECRET, "", 0.0)
    ended = accounts.update({new.digest: encode_entry(new.entry())}, ()).ended
    assert (ended, accounts.has_ended(identity)) == ((APP.id,) if has_ended else (), has_ended)
    assert accounts.identify(SECRET, "", 0.0).token == new.entry()


def test_right_is_withdrawn_unless_a_token_with_this_name_and_secret_grants_it() -> None:
    def reason(*tokens: Declared) -> str:
        return Withdrawals((), (), declared={token.id: token.scopes for token in tokens}).reason(APP.id, [("tunnel", "a")])

    assert reason(APP) == Withdrawals((), ()).reason(APP.id, []) == ""
    assert "was removed" in reason()
    assert "another secret" in reason(Declared("app", digest_of("new"), APP.scopes))
    assert "no longer grants tunnel:a" in reason(Declared("app", APP.digest, ("tunnel:b",)))


def test_pages_of_the_list_begin_with_the_declared_tokens() -> None:
    registry = TokenRegistry([TokenRecord("tok-a", digest_of("a"), ("*:*",))])
    pages = [registry.lines(TokensRequest(offset, 1), 1.0, [APP.line(0.0)]) for offset in (0, 1)]
    assert [([line.id for line in page.tokens], page.of) for page in pages] == [([APP.id], 2), (["tok-a"], 2)]


async def test_client_can_change_from_a_stored_token_to_a_declared_one_and_no_error_shows_that() -> None:
    answers = [SECRET]
    source = TokenFunction(lambda: answers.pop() if answers else str(int(SECRET)))
    source.note_accepted("mjl_stored")
    source.note_accepted(await source.fetch())
    with pytest.raises(NoToken, match=r"ValueError: .*'\*\*\*'"):
        await source.fetch()


def test_token_is_found_by_its_name_or_its_id_but_not_by_the_id_of_a_former_secret():
    other = Declared("other", digest_of("other"), ())
    former = Declared("app", digest_of("former"), APP.scopes)
    assert [find_declared([other, APP], wanted) for wanted in ("app", "declared:app", APP.id)] == [APP] * 3
    assert [find_declared([other, APP], wanted) for wanted in ("ap", former.id, "")] == [None] * 3
