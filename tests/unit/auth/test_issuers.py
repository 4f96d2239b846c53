"""The scopes that an issuer may have, and when one entry of an issuer includes another."""

import pytest
from msgspec.structs import replace

from majula.auth.issuers import deciding, parse_issuer_scope
from majula.errors import InvalidRequest
from tests.signing import SHOP


@pytest.mark.parametrize(
    ("field", "more", "less"),
    [
        ("scopes", ("call:cart.*",), ("call:cart.add",)),
        ("max_lifetime_s", 600.0, 60.0),
        ("connections", 2, 1),
        ("pending_calls", 2, 1),
        ("messages_per_s", 2.0, 1.0),
        ("messages_per_s", 0.0, 1.0),
        ("bytes_per_s", 2.0, 1.0),
        ("bytes_per_s", 0.0, 1.0),
    ],
)
def test_entry_includes_one_with_fewer_rights_or_a_lower_limit_and_not_the_reverse(field, more, less):
    wide = replace(SHOP, **{field: more})
    narrow = replace(SHOP, **{field: less})
    assert (wide.includes(wide), wide.includes(narrow), narrow.includes(wide)) == (True, True, False)


@pytest.mark.parametrize(
    "change",
    [{"name": "blog"}, {"issuer": "https://other.example"}, {"algorithm": "RS256"}, {"key": "n" * 32}, {"audience": "billing"}],
)
def test_entry_does_not_include_one_with_another_name_or_other_tokens(change):
    provider = replace(SHOP, issuer="https://login.example")
    assert not provider.includes(replace(provider, **change))


def test_only_the_first_of_the_entries_that_accept_the_same_tokens_decides():
    wider = replace(SHOP, scopes=("call:*",))
    blog = replace(SHOP, name="blog")
    provider = replace(SHOP, issuer="https://login.example")
    renamed_provider = replace(provider, name="staff")
    assert deciding([SHOP, wider, blog, provider, renamed_provider]) == [SHOP, blog, provider]


@pytest.mark.parametrize(
    ("scope", "cause"),
    [
        *((f"{verb}:a", "the verbs of signed tokens") for verb in ("*", "admin", "observe", "tunnel", "file")),
        ("publish:{sub}.mail", "cannot be the first level"),
        ("publish:user.{name}", "the only placeholder"),
        ("publish:user.{sub", "the only placeholder"),
        ("publish:user.sub}", "the only placeholder"),
    ],
)
def test_scope_with_a_verb_for_operators_or_a_misplaced_user_is_refused(scope, cause):
    with pytest.raises(InvalidRequest, match=cause):
        parse_issuer_scope(scope)
