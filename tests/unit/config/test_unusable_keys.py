"""A key file that breaks costs at most its own entry, at a start and while the node runs."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from majula.auth.tokens import digest_of
from majula.config.checks.check import check_file
from majula.config.document import MAX_PROBLEMS
from majula.config.fallback import fallback_of
from majula.config.issuers import issuers_of
from majula.config.operations import ConfigChangeRequest
from majula.config.unusable_keys import key_findings, without_unusable_keys
from majula.errors import ConfigError
from tests.unit.config.files import NAME
from tests.unit.config.live_file import admitted, is_noticed, running

HEAD = "node_id: n1\nmajula_servers: [{port: 18080, auth: token}]\n"
SECRET, OTHER, APP, WEB = (hashlib.sha256(bytes(size)).hexdigest() for size in range(4))
PEM = Ed25519PrivateKey.generate().public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()


def entry(key, **changed):
    return {"key": key, "name": "shop", "algorithm": "HS256", "scopes": ["call:cart.*"]} | changed


SHOP = entry("file:shop.pem", algorithm="EdDSA")
BROKEN = {
    "empty": "",
    "page": "<h1>502 Bad Gateway</h1>",
    "cut": '{"keys": [{"kty"',
    "no key": '{"keys": []}',
    "zeros": "\0" * 99,
}


def token(name, scopes=("call:a",)):
    return {"name": name, "secret": f"file:{name}.token", "scopes": list(scopes)}


def text(issuers=(SHOP,), tokens=("app", "web")):
    return HEAD + f"token_issuers: {json.dumps(issuers)}\ntokens: {json.dumps([token(name) for name in tokens])}\n"


def change(live, **keys):
    return live.change(ConfigChangeRequest(change=keys), who="", at=2.0).answer


def keys(live):
    return [issuer.key for issuer in issuers_of(live.config)]


def found(live, *, is_managed_node=True):
    return {(one.code, one.subject): one.text for one in key_findings(live.newest, is_managed_node=is_managed_node)}


@pytest.fixture(autouse=True)
def key_files(files, monkeypatch):
    monkeypatch.chdir(files.directory)
    files.secret("shop.pem", PEM)
    files.secret("app.token", APP)
    files.secret("web.token", WEB)


# --- at a start


@pytest.mark.parametrize("content", BROKEN.values(), ids=BROKEN)
def test_start_goes_without_broken_files_until_they_are_mended(files, content):
    files.secret("shop.pem", content)
    files.secret("app.token", content)
    loaded = files.load(text())
    assert len(loaded.refusals) == 2 and check_file(files.directory / NAME).is_refused
    assert without_unusable_keys(loaded).refusals == ()

    live = running(loaded)
    assert (keys(live), list(admitted(live)), live.condition().refused) == ([], ["web"], ())
    assert list(found(live)) == [("issuer_no_key", "shop"), ("key_unusable", "app")]
    assert change(live, tokens={"web": None}).revision == 2

    files.secret("shop.pem", PEM)
    files.secret("app.token", APP)
    live.reload(who="", at=3.0)
    assert (keys(live), list(admitted(live)), found(live)) == ([PEM], ["app"], {})


def test_secret_that_others_can_read_is_not_loaded_and_the_finding_says_so(files):
    files.secret("shop.secret", SECRET, mode=0o644)
    files.secret("app.token", APP, mode=0o644)
    live = running(files.load(text([entry("file:shop.secret")])))
    assert (keys(live), list(admitted(live))) == ([], ["web"])
    assert ["admits nobody" in one and "other users have access" in one for one in found(live).values()] == [True, True]


def test_start_goes_without_a_whole_folder_of_secrets(files):
    loaded = files.load(text(tokens=[f"t{number}" for number in range(MAX_PROBLEMS + 1)]))
    assert without_unusable_keys(loaded).refusals == ()


@pytest.mark.parametrize("more", [[entry("short")], [entry("env:SHORT")]], ids=["in the file", "in a variable"])
def test_unfit_key_that_is_in_no_file_of_its_own_still_refuses_a_start(files, more):
    files.environment["SHORT"] = "short"
    files.secret("shop.pem", "")
    (refusal,) = without_unusable_keys(files.load(text([SHOP, *more]))).refusals
    assert "at least 32 bytes" in refusal


def test_file_that_is_unfit_for_one_entry_still_serves_another(files):
    live = running(files.load(text([SHOP, entry("file:shop.pem", algorithm="RS256", name="old")])))
    assert (keys(live), list(found(live))) == ([PEM], [("issuer_no_key", "old")])


def test_key_of_a_file_that_is_unfit_for_a_later_entry_is_passed_on_to_the_config_actor(files):
    loaded = files.load(text([SHOP, entry("file:shop.pem", algorithm="RS256", name="old")]))
    assert loaded.secrets()["file:shop.pem"] == PEM.strip()


def test_missing_file_of_an_issuer_is_a_finding(files):
    (files.directory / "shop.pem").unlink()
    assert list(found(running(files.load(text())))) == [("issuer_no_key", "shop")]


def test_finding_names_the_reason_if_only_the_file_of_an_issuer_is_broken(files):
    files.secret("shop.pem", "")
    assert "shop.pem is empty" in found(running(files.load(text())))["issuer_no_key", "shop"]


def test_secret_of_two_entries_admits_nobody(files):
    files.secret("app.token", WEB)
    files.secret("shop.secret", SECRET)
    files.secret("own.token", SECRET)
    live = running(files.load(text([entry("file:shop.secret")], ["app", "web", "own"])))
    assert (keys(live), admitted(live), len(found(live))) == ([], {}, 4)


def test_file_with_the_secret_of_a_variable_costs_only_its_own_token(files):
    files.environment["OPS"] = APP
    tokens = [token("app"), token("ops") | {"secret": "env:OPS"}, token("web")]
    live = running(files.load(HEAD + f"tokens: {json.dumps(tokens)}"))
    change(live, tokens={"web": None})
    assert (admitted(live), list(found(live))) == ({"ops": digest_of(APP)}, [("key_unusable", "app")])


def test_problem_names_the_file_and_knows_an_error_page(files):
    files.secret("shop.pem", BROKEN["page"])
    files.secret("app.token", "short")
    page, short = files.refusals(text())
    assert "shop.pem: this is HTML" in page and "app.token: " in short


# --- while the node runs


def test_removed_issuer_stays_out_if_a_restarted_config_actor_cannot_read_the_revision(files):
    mesh_token = files.secret("mesh.token", OTHER)
    loaded = files.load(text([entry(SECRET, name="old"), SHOP]) + "token: file:mesh.token")
    change(running(loaded), token_issuers={"0": None})
    mesh_token.unlink()
    assert keys(running(loaded, is_first=False)) == [PEM]


@pytest.mark.parametrize("content", BROKEN.values(), ids=BROKEN)
def test_broken_file_is_noticed_and_leaves_the_former_key(files, content):
    live = running(files.load(text()))
    assert is_noticed(live)
    files.secret("shop.pem", content)
    assert is_noticed(live) and not live.reload(who="", at=2.0).is_new
    assert (keys(live), live.condition().refused) == ([PEM], ())
    assert found(live)["key_unusable", "shop"].endswith("after the next start it would admit nobody")
    assert found(live, is_managed_node=False)["key_unusable", "shop"].endswith("the next start would fail")

    files.secret("shop.pem", PEM)
    assert is_noticed(live) and live.reload(who="", at=3.0).answer.warnings == ()
    assert found(live) == {}


def test_broken_files_block_no_withdrawal_also_of_their_own_entries(files):
    live = running(files.load(text([entry(OTHER, name="old"), SHOP])))
    files.secret("shop.pem", "")
    (files.directory / "web.token").unlink()
    answer = change(live, token_issuers={"0": None}, tokens={"app": None})
    assert (keys(live), admitted(live), len(answer.warnings)) == ([PEM], {"web": digest_of(WEB)}, 2)
    change(live, token_issuers={"0": {"scopes": ["call:cart.add"]}})
    assert [(one.key, one.scopes) for one in issuers_of(live.config)] == [(PEM, ("call:cart.add",))]
    assert change(live, token_issuers=None, tokens=None).warnings == ()
    assert (keys(live), admitted(live), found(live)) == ([], {}, {})


@pytest.mark.parametrize(
    "edit",
    [
        {"token_issuers": {"0": {"key": "file:empty.token"}}},
        {"token_issuers": {"0": {"algorithm": "RS256"}}},
        {"tokens": {"app": {"secret": "file:empty.token"}}},
        {"tokens": {"twin": token("app") | {"name": "twin"}}},
    ],
)
def test_change_that_newly_names_an_unusable_file_is_refused(files, edit):
    files.secret("empty.token", "")
    live = running(files.load(text()))
    with pytest.raises(ConfigError):
        change(live, **edit)
    assert (live.revision, found(live)) == (1, {})


def test_dry_run_leaves_no_finding(files):
    live = running(files.load(text()))
    files.secret("shop.pem", "")
    assert len(live.reload(who="", at=2.0, is_dry=True).answer.warnings) == 1
    assert found(live) == {}


def test_secret_that_is_copied_over_another_gives_its_clients_no_new_rights(files):
    live = running(files.load(text()))
    files.secret("app.token", WEB)
    live.reload(who="", at=2.0)
    assert admitted(live) == {"app": digest_of(APP), "web": digest_of(WEB)}


def test_former_secret_is_not_kept_if_another_entry_has_got_it(files):
    live = running(files.load(text()))
    (files.directory / "app.token").replace(files.directory / "web.token")
    live.reload(who="", at=2.0)
    assert admitted(live) == {"web": digest_of(APP)}


def test_former_secret_of_a_token_is_not_kept_if_an_issuer_has_got_it(files):
    files.secret("shop.secret", SECRET)
    live = running(files.load(text([entry("file:shop.secret")])))
    (files.directory / "app.token").replace(files.directory / "shop.secret")
    live.reload(who="", at=2.0)
    assert (keys(live), list(admitted(live))) == ([APP], ["web"])


def test_restarted_actor_that_cannot_read_the_whole_revision_still_names_a_broken_secret(files):
    files.secret("mesh.token", OTHER)
    loaded = files.load(text() + "token: file:mesh.token\n")
    running(loaded)
    (files.directory / "mesh.token").unlink()
    files.secret("app.token", APP, mode=0o644)
    assert "other users have access" in found(running(loaded, is_first=False))["key_unusable", "app"]


def test_deleted_file_of_an_issuer_causes_no_reload(files):
    live = running(files.load(text()))
    assert is_noticed(live)
    (files.directory / "shop.pem").unlink()
    assert not any(live.file.watcher.have_secrets_changed() for _ in range(3))


def test_last_revision_stands_in_for_a_refused_file_although_a_key_file_is_broken(files):
    live = running(files.load(text() + "data_dir: data\n"))
    live.file.is_managed = True
    files.secret("shop.pem", "")
    file = Path(NAME).absolute()
    file.write_text("{ 1")
    with pytest.raises(ConfigError):
        live.reload(who="", at=2.0)
    assert live.file.not_noted == ""
    assert without_unusable_keys(fallback_of(file, lambda last, wanted: ()).loaded).refusals == ()
