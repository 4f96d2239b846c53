"""The file of a signaling server: at its start, and while it runs."""

import pytest

from majula.config import load_node_config
from majula.config.actor import config_settings
from majula.config.changes.live import open_live
from majula.config.operations import ConfigChangeRequest
from majula.errors import ConfigError
from majula.runner.__main__ import main

TOKEN = "token: hG7wKq2ZpL9xVbN4mT1cRd\n"
HERE = "network: {host: 127.0.0.1}\n"


@pytest.fixture
def file(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return tmp_path / "server.yaml"


def test_server_without_a_file_listens_on_loopback(file):
    loaded = load_node_config(None, is_server=True)
    assert (loaded.config.signaling.network.host, loaded.refusals) == ("127.0.0.1", ())


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("", "network.host '0.0.0.0' connects other machines, so nodes must authenticate: set a token"),
        ("token: default_token", "from a public template"),
        ("majula_servers: [{port: 1}]", "only a node has 'majula_servers'"),
        (HERE + "mesh: {auth: authority}", "majula node join"),
        (HERE + "monitoring: {enable_metrics: false, metrics_port: 8080}", "are both 8080"),
        (HERE + "logging: {output: file, file_path: no/log}", "no/log: No such file"),
    ],
)
def test_unusable_file_ends_the_start_with_its_reason(file, capsys, text, reason):
    file.write_text(text)
    with pytest.raises(SystemExit) as ended:
        main(["signaling", str(file)])
    assert ended.value.code == 78 and reason in capsys.readouterr().err


def test_logging_and_metrics_reach_the_node(file):
    file.write_text(TOKEN + "logging: {format: text, output: file, file_path: log}\nmonitoring: {enable_metrics: false}")
    config = load_node_config(file).config
    assert (config.log.format, config.majula_servers[0].auth) == ("console", "token")
    assert config.signaling.logging.file_path == str(file.parent / "log")


def test_changes_are_named_by_the_keys_of_the_file_and_a_server_stays_one(file):
    file.write_text(TOKEN)
    live = open_live(config_settings(load_node_config(file, is_server=True)), "signaling", lambda *files: "")
    live.begin(is_first=True, at=0.0)
    with pytest.raises(ConfigError) as refused:
        live.change(ConfigChangeRequest(change={"drain_s": 1}), who="", at=1.0)
    assert "only a node has 'drain_s'" in refused.value.problems[0]
    file.write_text(TOKEN + "logging: {level: debug}\nmonitoring: {metrics_port: 9}")
    items = live.reload(who="", at=2.0).answer.items
    assert {item.path: item.effect for item in items} == {"logging.level": "applied", "monitoring.metrics_port": "restart"}
