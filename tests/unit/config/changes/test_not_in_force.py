"""The answer to a change says which certificates, and which TLS, are not in force."""

import os

import pytest
import trustme

from majula.config.changes.live import LiveConfiguration
from majula.config.changes.revisions import RevisionStore
from majula.config.checks.check import check_file
from majula.config.load import Surroundings, read_node_config
from majula.config.operations import ConfigChangeRequest
from majula.errors import ConfigError
from majula.inbound.certificates import why_unusable

GOOD = {"cert_file": "good", "key_file": "good"}
DEFECTS = [
    ({"cert_file": "missing"}, "missing cannot be read"),
    ({"key_file": "missing"}, "missing cannot be read"),
    ({"cert_file": "."}, "cannot be read"),
    ({"cert_file": "text"}, "no certificate in PEM"),
    ({"key_file": "other"}, "the key belongs to another certificate"),
]


@pytest.fixture
def live(tmp_path):
    for name in ("good", "other"):
        (tmp_path / name).touch(0o600)
        trustme.CA().issue_cert("a.test").private_key_and_cert_chain_pem.write_to_path(tmp_path / name)
    (tmp_path / "text").write_text("hello")
    (tmp_path / "node.yaml").write_text("node_id: n1\nmajula_servers: [{port: 18080, auth: token}]\n")
    return start(tmp_path)


def start(folder):
    def read(text):
        return read_node_config(text, "node.yaml", Surroundings({}, 1000, folder))

    file, store = folder / "node.yaml", RevisionStore(folder / "config")
    live = LiveConfiguration(file=file, started=read(file.read_bytes()), read=read, store=store, certificate=why_unusable)
    live.begin(is_first=True, at=1.0)
    return live


def change(live, **sections):
    return live.change(ConfigChangeRequest(change=sections), who="", at=2.0).answer


def effects(answer):
    return [item.effect for item in answer.items]


@pytest.mark.parametrize(("defect", "reason"), DEFECTS)
def test_proxy_certificate_with_a_defect_is_stored_and_reported(live, tmp_path, defect, reason):
    answer = change(live, proxy={"https": "127.0.0.1:8443", "certificates": [GOOD, GOOD | defect]})
    assert effects(answer) == ["applied", "applied", "unusable"]
    checked = check_file(tmp_path / "node.yaml", environment={}, uid=1000, directory=tmp_path)
    assert checked.starts
    for report in (answer, live.reload(who="", at=3.0).answer, checked):
        (warning,) = [line for line in report.warnings if "is not in force" in line]
        assert "proxy.certificates[1]" in warning and reason in warning
    assert effects(change(live, proxy={"certificates": [GOOD, GOOD]})) == ["applied"]


def test_proxy_certificate_is_not_in_force_without_an_address_for_https(live):
    assert change(live, proxy={"certificates": [GOOD]}).warnings[-1].endswith("set proxy.https")


@pytest.mark.parametrize(
    ("section", "values"),
    [
        ("proxy", {"ca_file": "missing"}),
        ("nats", {"servers": ["tls://127.0.0.1"], "site": "s", "ca_file": "text"}),
        ("nats", {"servers": ["tls://127.0.0.1"], "site": "s", "cert_file": "good", "key_file": "other"}),
    ],
)
def test_unusable_file_for_outgoing_connections_is_reported(live, section, values):
    assert effects(change(live, **{section: values})) == ["unusable"]


@pytest.mark.parametrize("defect", [defect for defect, _ in DEFECTS])
def test_listener_is_refused_a_certificate_with_a_defect(live, defect):
    with pytest.raises(ConfigError):
        change(live, majula_servers={"18080": {"tls": GOOD | defect}})


def test_each_answer_says_that_tls_waits_for_a_restart(live):
    other = {"cert_file": "other", "key_file": "other"}
    answers = [change(live, majula_servers={"18080": {"tls": tls}}) for tls in (GOOD, GOOD, other)]
    answers += [change(live, drain_s=1), live.reload(who="", at=3.0).answer]
    assert [effects(answer) for answer in answers] == [["restart"], [], ["restart", "restart"], ["applied"], []]
    for answer in answers:
        assert answer.reachable[0].startswith("gateway http://") and answer.reachable[0].endswith("not encrypted")
        assert answer.reachable[-1].startswith("only after a restart: gateway https://")
        assert answer.newly_reachable == answer.reachable[-1:]
    for answer in answers[1:]:
        assert answer.warnings == ("not in force until the node restarts: majula_servers[0].tls",)
    assert not change(live, majula_servers={"18080": {"tls": None}}).warnings


def test_warning_of_waiting_keys_names_the_new_one_too(live):
    change(live, majula_servers={"18080": {"tls": GOOD}})
    warning = change(live, majula_servers={"18080": {"auth": "none"}}).warnings[-1]
    assert "majula_servers[0].tls" in warning and "majula_servers[0].auth" in warning


def test_answer_says_that_a_listener_still_lacks_its_certificate(live, tmp_path):
    change(live, majula_servers={"18080": {"tls": GOOD}})
    (tmp_path / "good").unlink()
    restarted = start(tmp_path)
    restarted.validator.closed_roles = ("gateway:18080",)
    assert change(restarted, drain_s=1).warnings[-1].endswith("its listener stays closed")


@pytest.mark.skipif(not hasattr(os, "mkfifo"), reason="needs named pipes")
def test_change_does_not_wait_for_the_writer_of_a_pipe(live, tmp_path):
    os.mkfifo(tmp_path / "fifo")
    assert "is a pipe" in change(live, proxy={"ca_file": "fifo"}).warnings[-1]


@pytest.mark.parametrize(("key", "value"), [("replay_messages", 7), ("replay_bytes", "1 MiB")])
def test_limit_without_effect_gets_one_warning_and_needs_no_restart(live, tmp_path, key, value):
    answer = change(live, limits={key: value})
    assert "restart" not in effects(answer)
    assert [f"limits.{key} has no effect" in warning for warning in answer.warnings] == [True]
    checked = check_file(tmp_path / "node.yaml")
    assert checked.starts
    assert [f"limits.{key} has no effect" in warning for warning in checked.warnings] == [True]


def test_limit_without_effect_is_also_named_at_a_gateway(live, tmp_path):
    (warning,) = change(live, majula_servers={"18080": {"limits": {"replay_messages": 7}}}).warnings
    assert "limits.replay_messages has no effect" in warning

    change(live, limits={"replay_messages": 8})
    at_both_places = check_file(tmp_path / "node.yaml").warnings
    assert len(set(at_both_places)) == 2
    assert all("limits.replay_messages has no effect" in warning for warning in at_both_places)


@pytest.mark.parametrize("dry_run", [False, True])
def test_answer_tells_the_lines_of_its_own_change_from_the_others(live, dry_run):
    change(live, files=[{"path": "/srv/a"}])
    assert change(live, drain_s=1).newly_reachable == ()
    request = ConfigChangeRequest(change={"files": [{"path": "/srv/a"}, {"path": "/srv/b"}]}, dry_run=dry_run)
    answer = live.change(request, who="", at=3.0).answer
    assert [line.partition(":")[0] for line in answer.newly_reachable] == ["folder /srv/b"]
    assert any(line.startswith("folder /srv/a") for line in answer.reachable)


def test_restarted_config_actor_compares_with_the_active_lines_and_not_with_those_of_the_start(tmp_path):
    first, second = {"path": "/srv/a"}, {"path": "/srv/b"}
    (tmp_path / "node.yaml").write_text("node_id: n1\nfiles: [{path: /srv/a}]\n")
    former = start(tmp_path)
    started = former.newest
    change(former, files=[second])
    live = LiveConfiguration(file=former.file.path, started=started, read=former.read, store=former.store)
    live.begin(is_first=False, at=3.0)

    answer = change(live, files=[second, first])
    assert [line.partition(":")[0] for line in answer.newly_reachable] == ["folder /srv/a"]
