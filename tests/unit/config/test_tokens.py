"""The section `tokens`: its checks, the ways of its secrets, and its changes while the node runs."""

from __future__ import annotations

import json
from typing import Any

import pytest

from majula.admin.backup.archive import stand_ins
from majula.admin.backup.create import named_files
from majula.auth.tokens import digest_of
from majula.config.changes.history import show_revision
from majula.config.changes.narrowing import only_withdraws
from majula.config.load import Surroundings, read_node_config
from majula.config.operations import ConfigChangeRequest, ConfigShowRequest
from majula.config.plain import given_values
from majula.config.tokens import MAX_TOKENS, declared_of
from majula.config.unusable_keys import key_warnings
from majula.errors import ConfigError
from tests.unit.config.files import Files
from tests.unit.config.live_file import admitted, is_noticed, running
from tests.unit.system.access import set_mode

HEX, BASE64 = "c4a4e7" + "5b1e09d3" * 7, "c4n4ry+Zt7LmPw2Rb8/YcNf4kV3xq5Jd0GaHq3Vd8Kx="
HEAD = "node_id: n1\nmajula_servers: [{port: 18080, auth: token}]\n"


def entry(name: str = "app", secret: str = "env:APP_TOKEN", **changed: Any) -> dict[str, Any]:
    return {"secret": secret, "name": name, "scopes": ["publish:a.>", "-publish:a.b"]} | changed


def text(*entries: dict[str, Any]) -> str:
    """The first secret is at 4:16."""
    return HEAD + "tokens:\n" + ("".join(f"  - {json.dumps(one)}\n" for one in entries) or "  []\n")


@pytest.fixture(autouse=True)
def variable(files: Files, monkeypatch: pytest.MonkeyPatch) -> None:
    files.environment["APP_TOKEN"] = HEX
    monkeypatch.chdir(files.directory)


@pytest.mark.parametrize("end", ["", "\n", "\r\n"])
def test_secrets_are_read_without_their_line_break_and_their_sources_are_protected(files: Files, end: str) -> None:
    files.environment["APP_TOKEN"] = HEX + end
    path = str(files.secret("web.token", BASE64 + end))
    loaded = files.load(text(entry(), entry("web", "file:web.token")))
    assert [token.digest for token in declared_of(loaded.config)] == [digest_of(HEX), digest_of(BASE64)]
    assert (loaded.refusals, loaded.warnings, loaded.secret_variables, loaded.secret_files) == ((), (), ("APP_TOKEN",), (path,))
    assert path in loaded.own_paths  # no transfer reaches it


@pytest.mark.parametrize(
    ("secret", "reason"),
    [
        (HEX[:31], "at most 124 random bits"),
        ("\n", "at most 0 random bits"),
        ("${A_TEMPLATE_THAT_NOBODY_HAS_FILLED_IN}", "placeholder"),
        (f"{BASE64}\n{BASE64}", "one line of"),
        (f"{HEX}.{HEX}.{HEX}", "one line of"),
        (f'"{HEX}"', "one line of"),
        (HEX * 9, "one line of"),
        (f"mjl_{HEX[:43]}", "a token of `majula token create`"),
    ],
)
def test_unfit_secret_refuses_the_start_and_admits_nobody(files: Files, secret: str, reason: str) -> None:
    files.environment["APP_TOKEN"] = secret
    (refusal,) = files.refusals(text(entry()))
    assert refusal.startswith("4:16: the secret of 'app' cannot be used: ") and reason in refusal and "c4" not in refusal
    assert declared_of(files.load(text(entry())).config) == ()


@pytest.mark.parametrize(
    ("more", "owner"),
    [
        ('  - {name: web, secret: "file:same", scopes: ["*:*"]}', "the secret of 'app'"),
        ("token: file:same", "the token of the mesh"),
        ("nats: {servers: ['nats://127.0.0.1'], site: a, user: u, password: 'file:same'}", "nats.password"),
        ('token_issuers: [{name: shop, algorithm: HS256, key: "file:same", scopes: ["call:a"]}]', "the key of the issuer 'shop'"),
    ],
)
def test_secret_with_another_use_is_refused(files: Files, more: str, owner: str) -> None:
    files.secret("same", HEX)
    (refusal,) = files.refusals(text(entry()) + more)
    assert f"this is also {owner}" in refusal


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        (text(entry(secret=HEX)), "expected file:PATH or env:NAME"),
        (HEAD + f"tokens: [{{name: a, secret: *{HEX}, scopes: ['*:*']}}]", "must be text in quotes"),
        (HEAD + f"tokens: {HEX}", "expected a list, got one value"),
        (HEAD + f"tokens:\n  - {HEX}", "name, secret, scopes, got one value"),
        (text(entry(secret="env:OTHER")), "the environment variable 'OTHER' is not set or empty"),
        (text(entry(), entry(secret="file:other")), "tokens[0] is named 'app' too"),
        (text(entry("a:b")), "the name of a token has"),
        (text(entry(scopes=[])), "a token has 1 to 128 scopes"),
        (text(entry(scopes=["pubish:a"])), "did you mean `publish`"),
        pytest.param(text(*(entry(f"t{n}") for n in range(MAX_TOKENS + 1))), "at most 256 entries", marks=pytest.mark.slow),
    ],
    ids=lambda value: value[-24:],
)
def test_invalid_entry_is_a_problem_that_shows_no_secret(files: Files, content: str, problem: str) -> None:
    (found,) = files.problems(content)
    assert problem in found and "c4a4" not in found


def test_tokens_that_no_gateway_asks_for_are_a_warning(files: Files) -> None:
    assert any("no gateway asks for these tokens" in line for line in files.warnings(text(entry()).replace(", auth: token", "")))


def test_entries_change_by_name_and_answers_hide_their_secrets(files: Files) -> None:
    files.secret("web.token", BASE64)
    live = running(files.load(text(entry())))
    outcome = live.change(
        ConfigChangeRequest(change={"tokens": {"app": None, "web": entry("web", "file:web.token")}}), who="", at=2
    )
    assert admitted(live) == {"web": digest_of(BASE64)}
    given, whole = (show_revision(live, ConfigShowRequest(defaults=defaults)).document for defaults in (False, True))
    assert (given["tokens"][0]["secret"], whole["tokens"][0]["secret"]) == ("file:web.token", "***")
    assert "c4n4ry" not in repr((outcome, live.config.tokens)) and "c4a4e7" not in repr(outcome)


def test_replaced_secret_is_noticed_and_an_unfit_one_leaves_the_former(files: Files) -> None:
    files.secret("app.token", HEX)
    live = running(files.load(text(entry(secret="file:app.token"))))
    assert is_noticed(live)  # it may have been replaced during the start
    files.secret("app.token", "short")
    assert is_noticed(live)
    assert "random bits" in live.reload(who="", at=2.0).answer.warnings[0]
    assert admitted(live) == {"app": digest_of(HEX)}
    files.secret("app.token", BASE64)
    assert is_noticed(live) and live.reload(who="", at=3.0).is_new
    assert (admitted(live), live.condition().refused) == ({"app": digest_of(BASE64)}, ())


def test_exposed_secret_is_noticed_again_when_it_is_made_private(files: Files) -> None:
    files.secret("app.token", HEX)
    live = running(files.load(text(entry(secret="file:app.token"))))
    path = files.secret("app.token", BASE64, mode=0o644)
    assert is_noticed(live)
    assert "other users have access" in live.reload(who="", at=2.0).answer.warnings[0]
    assert admitted(live) == {"app": digest_of(HEX)}
    set_mode(path, 0o600)
    assert is_noticed(live)


def test_secret_that_arrives_after_its_entry_is_noticed(files: Files) -> None:
    live = running(files.load(text()))
    files.load(text(entry(secret="file:late.token")))
    with pytest.raises(ConfigError, match="cannot be read"):
        live.reload(who="", at=2.0)
    assert is_noticed(live)
    files.secret("late.token", HEX)
    assert is_noticed(live)


@pytest.mark.parametrize("lost", ["mesh.token", "web.token"])
def test_restarted_config_actor_brings_no_removed_token_back_if_a_secret_is_lost(files: Files, lost: str) -> None:
    for name in ("mesh", "web", "old"):
        files.secret(f"{name}.token", name + BASE64)
    loaded = files.load(text(entry(), entry("web", "file:web.token"), entry("old", "file:old.token")) + "token: file:mesh.token")
    running(loaded).change(ConfigChangeRequest(change={"tokens": {"old": None}}), who="", at=2.0)
    (files.directory / lost).unlink()
    live = running(loaded, is_first=False)
    assert set(admitted(live)) == {"app", "web"} - {lost.removesuffix(".token")}
    (problem,) = [*live.condition().refused, *key_warnings(live.newest)]
    assert lost in str(problem)


def test_restarted_config_actor_admits_nobody_if_it_cannot_read_the_section(
    files: Files, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("WEB_TOKEN", BASE64)
    loaded = files.load(text(entry()))
    running(loaded).change(ConfigChangeRequest(text=text(entry("web", "env:WEB_TOKEN"))), who="", at=2.0)
    monkeypatch.delenv("WEB_TOKEN")
    assert admitted(running(loaded, is_first=False)) == {}


@pytest.mark.parametrize(
    ("entries", "is_withdrawal"),
    [
        ((), True),
        ((entry(scopes=["publish:a.c", "-publish:a.b"]),), True),
        ((entry(scopes=["publish:a.>"]),), False),
        ((entry(secret="file:new.token"),), False),
        ((entry(), entry("web", "file:new.token")), False),
    ],
)
def test_only_a_removal_or_narrowing_holds_on_a_full_disk(files: Files, entries: tuple[Any, ...], is_withdrawal: bool) -> None:
    files.secret("new.token", BASE64)
    assert only_withdraws(files.load(text(entry())).config, files.load(text(*entries)).config) == is_withdrawal


def test_backup_takes_the_files_of_secrets_and_needs_no_variable(files: Files) -> None:
    files.secret("web.token", BASE64)
    content = text(entry(), entry("web", "file:web.token")).encode()
    given = given_values(content)
    assert list(named_files(given)) == [(("tokens", "web", "secret"), "web.token")]
    assert read_node_config(content, "n", Surroundings({}, 1000, files.directory, secrets=stand_ins(given))).refusals == ()
