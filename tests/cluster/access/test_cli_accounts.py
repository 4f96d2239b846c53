"""`token`, `clients`, `config`, `log`, `events` and `debug` as an operator types them, against a node with accounts."""

from __future__ import annotations

import json
import re
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

import majula
from majula.testing import SyncNode
from tests.cluster.rigs.terminal import MAJULA, Terminal
from tests.waiting import POLL_S, TIMEOUT_S


@pytest.fixture(scope="module")
def shell() -> Iterator[Terminal]:
    """One node for all tests here."""
    with SyncNode(entry="auth: token") as started:
        yield Terminal(started)


def web(shell: Terminal) -> str:
    """The address at which a token is needed."""
    return f"ws://127.0.0.1:{shell.node.ports[0]}"


def test_new_token_is_alone_on_standard_output(shell: Terminal) -> None:
    code, out, error = shell.run("token", "create", "--scope", "publish:a.>", "--note", "n")
    assert code == 0
    assert re.fullmatch(r"mjl_[A-Za-z0-9_-]{43}\n", out)
    assert "publish:a.>" in error
    assert out.strip() not in error


def test_new_token_is_written_to_a_private_file_and_nowhere_else(shell: Terminal, tmp_path: Path) -> None:
    file = tmp_path / "secret"
    code, out, error = shell.run("token", "create", "--scope", "publish:a", "--output", str(file))
    assert (code, out) == (0, "")
    secret = file.read_text().strip()
    assert re.fullmatch(r"mjl_[A-Za-z0-9_-]{43}", secret) and secret not in error
    assert file.stat().st_mode & 0o777 == 0o600


def test_file_that_is_there_is_kept_and_no_token_is_made(shell: Terminal, tmp_path: Path) -> None:
    file = tmp_path / "secret"
    file.write_text("mine")
    before = shell.run("token", "list", "--json")[1]
    assert shell.run("token", "create", "--scope", "publish:a", "--output", str(file))[0] == 6
    assert file.read_text() == "mine"
    assert shell.run("token", "list", "--json")[1] == before


def test_file_of_a_token_that_was_refused_is_gone(shell: Terminal, tmp_path: Path) -> None:
    file = tmp_path / "secret"
    assert shell.run("token", "create", "--scope", "nosuch:a", "--output", str(file))[0] == 2
    assert not file.exists()


def test_token_gives_what_its_scopes_say_until_it_is_revoked(shell: Terminal) -> None:
    token = shell.run("token", "create", "--scope", "publish:a.>", "--note", "lost")[1].strip()
    environment = {"MAJULA_TOKEN": token, "MAJULA_ADDRESS": web(shell)}
    assert shell.run("pub", "a.b", "x", environment=environment) == (0, "", "")
    code, _, error = shell.run("pub", "b.c", "x", environment=environment)
    assert code == 4
    assert "publish:b.c" in error
    (line,) = [line for line in json.loads(shell.run("token", "list", "--json")[1])["tokens"] if line["note"] == "lost"]
    assert shell.run("token", "revoke", line["id"])[0] == 0
    assert shell.run("pub", "a.b", "x", environment=environment)[0] == 4
    assert re.search(r"^state +revoked$", shell.run("token", "show", line["id"])[1], re.MULTILINE)


def test_command_without_a_token_says_where_to_get_one(shell: Terminal) -> None:
    code, _, error = shell.run("pub", "a", "x", environment={"MAJULA_ADDRESS": web(shell)})
    assert code == 4
    assert "majula token create" in error


def test_audit_tells_who_made_which_token(shell: Terminal) -> None:
    token = shell.run("token", "create", "--scope", "publish:>")[1].strip()
    out = shell.run("audit", "--json")[1]
    assert "tokens.create" in {entry["what"] for entry in json.loads(out)["entries"]}
    assert token not in out


def test_clients_are_listed_and_can_be_disconnected(shell: Terminal) -> None:
    gone = threading.Event()

    def on_state(state: majula.State) -> None:
        if state.name == "disconnected":
            gone.set()

    with majula.sync.connect(shell.address, client_id="bob", on_state=on_state):
        # Telemetry hears of him a moment later; each turn is a question and its answer.
        while "bob" not in {line["client"] for line in json.loads(shell.run("clients", "--json")[1])["clients"]}:
            time.sleep(POLL_S)
        while "bob" not in {
            line["fields"].get("client_id") for line in json.loads(shell.run("events", "client.*", "--json")[1])["events"]
        }:
            pass
        assert shell.run("clients", "disconnect", "bob")[0] == 0
        assert gone.wait(TIMEOUT_S)
    assert shell.run("clients", "disconnect", "nobody")[0] == 5


def test_commands_have_presence_and_leave_no_events(shell: Terminal) -> None:
    """The command stays until it is reported: a client that leaves at once may never be."""
    with majula.sync.connect(shell.address) as watcher:
        presence = watcher.subscribe("$SYS.client.*", sync=True)
        fields = (one.payload["fields"] for one in iter(lambda: presence.receive(timeout_s=TIMEOUT_S), None))
        with subprocess.Popen([*MAJULA, "sub", "nothing", "--address", shell.address]) as command:
            try:
                came = next(one for one in fields if one["agent"].startswith("majula-cli/") and "reason" not in one)
            finally:
                command.kill()
        listed = {line.fields["client_id"] for line in watcher.events("client.*")}
        assert watcher.client_id in listed and came["client_id"] not in listed


def test_change_of_the_configuration_is_tried_then_made_then_taken_back(shell: Terminal) -> None:
    tried = json.loads(shell.run("config", "apply", "--set", "drain_s=3", "--dry-run", "--json")[1])
    assert [item["path"] for item in tried["items"]] == ["drain_s"]
    assert shell.run("config", "apply", "--set", "drain_s=3")[0] == 0
    assert "drain_s: 3" in shell.run("config", "show", "--given")[1]
    assert shell.run("config", "rollback")[0] == 0
    assert "drain_s: 3" not in shell.run("config", "show", "--given")[1]


@pytest.mark.parametrize("command", ["apply", "diff"])
def test_each_error_in_a_given_file_names_that_file(shell, tmp_path, command):
    file = tmp_path / "my: draft.yaml"
    file.write_text("drain: 3\nlog: {level: loud}\n")
    code, _, error = shell.run("config", command, str(file))
    assert code != 0
    assert f"{file}:1:1: unknown key 'drain'" in error
    assert f"{file}:2:14: " in error


def test_config_show_names_the_keys_that_wait_for_a_restart(shell):
    shell.run("config", "apply", "--set", "token=changeme")
    error = shell.run("config", "show")[2]
    shell.run("config", "rollback")
    assert "not in force until the node restarts: token" in error


def test_warning_about_a_given_file_names_that_file(shell, tmp_path):
    file = tmp_path / "draft.yaml"
    file.write_text("token: changeme\n" + shell.run("config", "show", "--given")[1])
    assert f"warning: {file}:1:8: " in shell.run("config", "diff", str(file))[2]


@pytest.mark.parametrize(("content", "cause"), [(b"", "is empty"), ("drain_s: 3".encode("utf-16"), "is not UTF-8")])
def test_file_without_usable_text_is_named_with_the_cause(shell, tmp_path, content, cause):
    file = tmp_path / "draft.yaml"
    file.write_bytes(content)
    assert f"{file} {cause}" in shell.run("config", "apply", str(file))[2]


def test_given_file_is_compared_and_then_applied_to_its_revision(shell, tmp_path):
    file = tmp_path / "draft.yaml"
    before = shell.run("config", "show", "--given")[1]
    file.write_text(before + "drain_s: 4\n")
    assert "would be applied" in shell.run("config", "diff", str(file))[1]
    assert "would be applied" in shell.run("config", "apply", str(file), "--dry-run")[1]
    assert shell.run("config", "apply", str(file), "--revision", "77")[0] == 6
    assert shell.run("config", "show", "--given")[1] == before
    assert shell.run("config", "apply", str(file))[0] == 0
    assert "drain_s: 4" in shell.run("config", "show", "--given")[1]
    assert shell.run("config", "rollback")[0] == 0


def test_change_for_another_revision_is_a_conflict(shell: Terminal) -> None:
    code, _, error = shell.run("config", "apply", "--set", "drain_s=3", "--revision", "77")
    assert code == 6
    assert error.endswith("[conflict]\n")


def test_level_of_a_role_is_set_at_run_time(shell: Terminal) -> None:
    assert shell.run("log", "level", "router", "debug") == (0, "", "")
    assert shell.run("log", "level", "nosuch", "debug")[0] == 5


@pytest.mark.parametrize("what", ["stacks", "tasks", "queues"])
def test_role_can_be_looked_into(shell: Terminal, what: str) -> None:
    code, out, _ = shell.run("debug", what, "router", "--json")
    assert code == 0
    assert json.loads(out)["role"] == "router"


def test_tap_shows_names_of_messages_between_roles(shell: Terminal) -> None:
    code, out, _ = shell.run("debug", "tap", "telemetry", "--for", "1.5s", "--limit", "5", "--json")
    assert code == 0
    assert json.loads(out)["lines"]


def test_flight_recorder_is_written_to_a_private_file(shell: Terminal) -> None:
    code, out, _ = shell.run("debug", "flight", "--json")
    assert code == 0
    file = Path(json.loads(out)["file"])
    assert file.stat().st_mode & 0o777 == 0o600
    assert json.loads(file.read_text())["reason"] == "asked for"
