"""The section `token_issuers`: its checks, the ways of its keys, and its changes while the node runs."""

from __future__ import annotations

import json
import subprocess
import sys
from typing import Any

import msgspec
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from majula.admin.backup.archive import stand_ins
from majula.admin.backup.create import named_files
from majula.admin.commands import check
from majula.api import folders
from majula.auth.issuers import Issuer
from majula.config.actor import config_settings
from majula.config.changes.history import show_revision
from majula.config.changes.live import open_live
from majula.config.changes.narrowing import only_withdraws
from majula.config.checks.check import check_file
from majula.config.issuers import issuers_of
from majula.config.load import Surroundings, read_node_config
from majula.config.operations import ConfigShowRequest
from majula.config.plain import given_values
from majula.config.unusable_keys import key_warnings
from majula.errors import ConfigError
from majula.gateway.settings import GatewaySettings
from tests.unit.config.files import NAME, Files
from tests.unit.config.live_file import Place

SECRET, OTHER = "c4n4ry-Hq3Vd8Kx5Tn2Wm7Ls4Pz9Rb6Yc1", "c4n4ry-Zt7LmPw2Rb8YcNf4kV3xq5Jd0Ga"
PEM = (
    Ed25519PrivateKey.from_private_bytes(bytes(32))
    .public_key()
    .public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    .decode()
)
HEAD = "node_id: n1\nmajula_servers: [{port: 18080, auth: token}]\n"
GATEWAY = "gateway:18080"
FILE = "file:shop.secret"
SCOPES = ("subscribe:user.{sub}.>", "call:cart.*")


def entry(key: str = SECRET, **changed: Any) -> dict[str, Any]:
    return {"key": key, "name": "shop", "algorithm": "HS256", "scopes": list(SCOPES)} | changed


def text(*entries: dict[str, Any]) -> str:
    """The first key is at 4:13."""
    return HEAD + "token_issuers:\n" + ("".join(f"  - {json.dumps(one)}\n" for one in entries) or "  []\n")


def keys_in(settings: bytes | None) -> list[str]:
    return [issuer.key for issuer in msgspec.msgpack.decode(settings or b"", type=GatewaySettings).token_issuers]


@pytest.fixture
def place(files: Files) -> Place:
    files.secret("shop.secret", SECRET)
    return Place(files.directory, text(entry(FILE)))


# --- reading


@pytest.mark.parametrize(("end", "encoding"), [("", "utf-8"), ("\n", "utf-8"), ("\r\n", "utf-8-sig"), ("\r\n", "utf-16")])
def test_key_files_are_read_as_editors_save_them(files: Files, end: str, encoding: str) -> None:
    files.secret("shop.secret", "").write_bytes((SECRET + end).encode(encoding))
    files.secret("shop.pem", "", mode=0o644).write_bytes(PEM.replace("\n", end or "\n").encode(encoding))
    loaded = files.load(text(entry(FILE), entry("file:shop.pem", algorithm="EdDSA")))
    secret, public = issuers_of(loaded.config)
    assert secret == Issuer(name="shop", algorithm="HS256", key=SECRET, scopes=SCOPES)
    assert (public.key.split(), loaded.warnings, loaded.refusals) == (PEM.split(), (), ())


@pytest.mark.parametrize(
    ("entries", "words"),
    [
        ([entry(name="shop.example")], "1 to 32 characters"),
        ([entry(name="s" * 33)], "1 to 32 characters"),
        ([entry(algorithm="none")], "HS256"),
        ([entry(algorithm="hs256")], "did you mean 'HS256'"),
        ([entry(scopes=[])], "1 to 128 scopes"),
        ([entry(scopes=["call:a"] * 129)], "1 to 128 scopes"),
        ([entry(scopes=["admin:*"])], "the verbs of signed tokens"),
        ([entry(scopes=["call:{sub}.a"])], "the first level"),
        ([entry("env:UNSET")], "is not set"),
        ([entry()] * 5, "at most 4 entries"),
        ([entry(name=f"s{number}") for number in range(65)], "at most 64 entries"),
    ],
)
def test_invalid_entry_is_reported_in_its_line(files: Files, entries: list[dict[str, Any]], words: str) -> None:
    (problem,) = files.problems(text(*entries))
    assert problem.startswith(f"{3 + len(entries)}:") and words in problem


@pytest.mark.parametrize(
    ("algorithm", "content", "mode", "words"),
    [
        ("HS256", SECRET[:31] + "\n", 0o600, "at least 32 bytes"),
        ("HS256", "\n", 0o600, "is empty"),
        ("HS256", SECRET, 0o644, "other users have access"),
        ("HS256", f"{SECRET}\n{OTHER}\n", 0o600, "one line"),
        ("HS256", "${THE_SECRET_OF_THE_SHOP_FOR_MAJULA}", 0o600, "placeholder"),
        ("HS256", f"{SECRET} \n", 0o600, "white space"),
        ("HS256", PEM, 0o600, "a key of a pair"),
        ("ES256", PEM, 0o644, "P-256"),
        ("RS256", SECRET, 0o600, "a public key in PEM"),
    ],
)
def test_unfit_key_is_refused_without_being_shown(files: Files, algorithm: str, content: str, mode: int, words: str) -> None:
    files.secret("shop.secret", content, mode=mode)
    (refusal,) = files.refusals(text(entry(FILE, algorithm=algorithm)))
    assert refusal.startswith("4:13: ") and words in refusal and "c4n4ry" not in refusal


@pytest.mark.parametrize("form", ["{}", "File:{}", "/etc/{}.secret"])
def test_place_of_a_key_does_not_become_the_secret(files: Files, form: str) -> None:
    files.secret("k" * 32, SECRET)
    (refusal,) = files.refusals(text(entry(form.format("k" * 32))))
    assert "write file:PATH" in refusal


@pytest.mark.parametrize("written", [f"*{SECRET}", f"!{SECRET}", f"&{SECRET}", "1234567890" * 4])
def test_secret_that_lacks_its_quotes_is_not_shown(files: Files, written: str) -> None:
    problems = files.problems(text(entry()).replace(f'"{SECRET}"', f"{written} "))
    assert "4:13: this value must be text in quotes" in problems and written[1:20] not in str(problems)


@pytest.mark.parametrize(
    ("content", "mode", "words"),
    [
        (text(entry()).replace("auth: token", "auth: none"), 0o600, "can take the id of a user"),
        (text(entry(scopes=["-call:a,call:b"])), 0o600, "write each scope by itself"),
        (text(entry()) + f"token: {SECRET}", 0o600, "can link as a node"),
        (text(entry()), 0o644, "other users can read the secret of an issuer"),
    ],
)
def test_risky_entry_gets_a_warning(files: Files, content: str, mode: int, words: str) -> None:
    assert words in str(files.warnings(content, mode=mode))


@pytest.mark.slow
def test_only_a_node_with_an_issuer_loads_pyjwt() -> None:
    program = f"""
import sys, majula.actors.config.actor, majula.actors.gateway.actor, majula.runner.plan
from majula.config.derive import settings_of
from majula.config.load import Surroundings, read_node_config
for text in {[HEAD, text(entry())]!r}:
    settings_of(read_node_config(text.encode(), "node.yaml", Surroundings.own()).config)
    print("jwt" in sys.modules)
"""
    assert subprocess.check_output([sys.executable, "-c", program], text=True).split() == ["False", "True"]


def test_key_file_is_kept_from_shares_and_named_for_backups(place: Place) -> None:
    assert str(place.directory / "shop.secret") in place.started.own_paths
    assert dict(named_files(place.started.given)) == {("token_issuers", "0", "key"): "shop.secret"}


def test_check_finds_the_key_beside_the_file_of_majula_up(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    assert check([str(place.file)]) == 78
    monkeypatch.setattr(folders, "node_file", lambda: place.file)
    assert check([str(place.file)]) == 0


def test_backup_needs_no_variable_with_a_key(files: Files) -> None:
    content = text(entry("env:A"), entry("env:B", algorithm="RS256")).encode()
    around = Surroundings({}, 1000, files.directory, secrets=stand_ins(given_values(content)))
    assert read_node_config(content, NAME, around).refusals == ()


# --- showing


def test_answers_hide_secrets_and_show_public_keys(files: Files) -> None:
    peer_key = "ab" * 32
    place = Place(files.directory, HEAD + f"mesh: {{peers: [{{id: n2, key: {peer_key}}}]}}\n")
    changes = ([entry(PEM, algorithm="EdDSA"), entry()], {"1": {"key": OTHER}}, {"0": None}, None)
    answers = [place.change({"token_issuers": change}).answer for change in changes]
    shown = [show_revision(place.live, ConfigShowRequest(revision=2, defaults=defaults)).document for defaults in (True, False)]
    assert all(answer.items for answer in answers) and "c4n4ry" not in repr((answers, shown))
    for document in shown:
        assert [one["key"] for one in (*document["token_issuers"], *document["mesh"]["peers"])] == [PEM, "***", peer_key]


def test_shown_document_applies_with_references_and_never_with_a_hidden_key(place: Place) -> None:
    place.change({"token_issuers": [entry(OTHER), entry(FILE)]})
    hidden, named = show_revision(place.live, ConfigShowRequest(defaults=False)).document["token_issuers"]
    with pytest.raises(ConfigError, match="hides a key"):
        place.change(text=text(hidden))
    assert keys_in(place.change(text=text(named)).settings[GATEWAY]) == [SECRET]


# --- changing


def test_first_issuer_applies_at_once(files: Files) -> None:
    outcome = Place(files.directory, HEAD).change({"token_issuers": [entry()]})
    assert ([item.effect for item in outcome.answer.items], keys_in(outcome.settings[GATEWAY])) == (["applied"], [SECRET])


def test_gateway_without_tokens_gets_no_key(files: Files) -> None:
    place = Place(files.directory, text(entry()).replace("auth: token", "auth: none"))
    assert keys_in(place.change({"limits": {"connections": 70}}).settings[GATEWAY]) == []


def test_files_of_secrets_are_watched_and_those_of_public_keys_are_not(files: Files) -> None:
    token, secret, public = files.secret("mesh.token", OTHER), files.secret("shop.secret", SECRET), files.secret("shop.pem", PEM)
    live = open_live(config_settings(files.load(HEAD)), "n1", lambda cert_file, key_file: "")
    live.begin(is_first=True, at=1.0)
    files.load(text(entry(f"file:{secret}"), entry(f"file:{public}", algorithm="EdDSA")) + f"token: file:{token}")
    settings = msgspec.msgpack.decode(live.reload(who="", at=2.0).settings["runner"])
    assert settings["watched"]["keys"] == [str(token), str(secret)]


def test_restarted_config_actor_keeps_variables_and_reloads_files(files: Files) -> None:
    files.environment["SHOP_SECRET"] = SECRET
    path = files.secret("shop.secret", SECRET)
    loaded = files.load(text(entry("env:SHOP_SECRET"), entry(f"file:{path}")))
    for is_first in (True, False):
        live = open_live(config_settings(loaded), "n1", lambda cert_file, key_file: "")
        live.begin(is_first=is_first, at=1.0)
    files.secret("shop.secret", OTHER)
    outcome = live.reload(who="", at=2.0)
    assert [(item.path, item.new) for item in outcome.answer.items] == [("token_issuers[1].key", "***")]
    assert (loaded.secret_variables, keys_in(outcome.settings[GATEWAY])) == (("SHOP_SECRET",), [SECRET, OTHER])


def test_reload_replaces_the_key_that_a_former_config_actor_has_sent(files: Files, place: Place) -> None:
    files.secret("shop.secret", OTHER)
    place.live.reload(who="", at=2.0)
    files.secret("shop.secret", SECRET)
    assert keys_in(place.begin(is_first=False).reload(who="", at=3.0).settings[GATEWAY]) == [SECRET]


def test_unfit_key_leaves_the_former_until_its_entry_is_removed(files: Files, place: Place) -> None:
    files.secret("shop.secret", "short")
    (warning,) = place.live.reload(who="", at=2.0).answer.warnings
    assert "keeps its former key" in warning and "at least 32 bytes" in warning
    assert keys_in(place.live.settings(GATEWAY)) == [SECRET]
    assert keys_in(place.change({"token_issuers": {"0": None}}).settings[GATEWAY]) == []


def test_unfit_key_brings_no_replaced_one_back_when_the_config_actor_restarts(files: Files, place: Place) -> None:
    files.secret("shop.secret", OTHER)
    place.live.reload(who="", at=2.0)
    files.secret("shop.secret", "short")
    live = place.begin(is_first=False)
    assert keys_in(live.changed()[GATEWAY]) == [] and "at least 32 bytes" in key_warnings(live.newest)[0].message


def test_vanished_key_file_costs_only_its_entry_until_it_is_back(files: Files, place: Place) -> None:
    (files.directory / "shop.secret").unlink()
    for drain_s in (1, 2):
        assert "admits nobody" in place.change({"drain_s": drain_s}).answer.warnings[0]
        assert keys_in(place.live.settings(GATEWAY)) == []
    live = place.restarted()
    assert place.started.refusals == () and not check_file(place.file, directory=files.directory).starts
    files.secret("shop.secret", SECRET)
    assert keys_in(live.reload(who="", at=3.0).settings[GATEWAY]) == [SECRET]


def test_change_that_names_a_missing_key_file_is_refused(place: Place) -> None:
    with pytest.raises(ConfigError, match=r"token_issuers\[0\].key: .*typo is missing"):
        place.change({"token_issuers": {"0": {"key": "file:typo"}}})


@pytest.mark.parametrize(
    ("wider", "narrower"),
    [
        ([entry()], []),
        ([entry(), entry(OTHER)], [entry(OTHER)]),
        ([entry()], [entry(scopes=["call:cart.add"])]),
        ([entry()], [entry(scopes=[*SCOPES, "-call:cart.pay"])]),
        ([entry()], [entry(connections=1)]),
        ([entry()], [entry(connections=1), entry()]),  # the first entry decides
    ],
)
def test_narrowing_is_a_withdrawal_and_its_reverse_is_none(files: Files, wider: list[Any], narrower: list[Any]) -> None:
    wide, narrow = files.load(text(*wider)).config, files.load(text(*narrower)).config
    assert only_withdraws(wide, narrow) and not only_withdraws(narrow, wide)
