"""What `majula node join` says where it cannot begin."""

from __future__ import annotations

import io
import os
import sys
import termios
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TextIO

import pytest

from majula.admin.joining import join_cluster, read_invite
from majula.identity.invites import Invitation, make_invite, write_invitation
from majula.runner.exits import USAGE, NodeExit
from majula.storage import write_file


def test_invite_from_a_variable_that_is_not_set_is_told_so(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("MAJULA_INVITE", raising=False)
    config = tmp_path / "node.yaml"
    config.write_text(f"node_id: n\ndata_dir: {tmp_path}\n")
    with pytest.raises(NodeExit, match="'MAJULA_INVITE' is not set") as refused:
        join_cluster(["127.0.0.1:1", str(config), "--token", "env:MAJULA_INVITE"])
    assert refused.value.code == USAGE


def test_without_a_terminal_the_invite_is_asked_of_nobody(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stdin", None)  # as Python has it where a program is started with `<&-`
    config = tmp_path / "node.yaml"
    config.write_text(f"node_id: n\ndata_dir: {tmp_path}\n")
    with pytest.raises(NodeExit, match="no terminal") as refused:
        join_cluster(["127.0.0.1:1", str(config)])
    assert refused.value.code == USAGE


INVITATION = Invitation(make_invite(bytes(32)), "127.0.0.1:18443", "home", "0123:4567")
WORD = write_invitation(INVITATION)


@pytest.mark.parametrize("source", ["file:invite", "env:INVITE", "-", None])
@pytest.mark.parametrize(
    "text", [f"\ufeff{WORD}\r\n", f"\n  {WORD[:30]} \r\n\t{WORD[30:]}\n", f"invite for home:\n{WORD}\nrun this there\n"]
)
def test_invite_is_read_however_it_was_copied(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, source: str | None, text: str
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("INVITE", text)
    write_file(Path("invite"), text.encode())
    with typed(f"{text}\n") as terminal:
        monkeypatch.setattr(sys, "stdin", io.StringIO(text) if source else terminal)
        assert read_invite(source) == INVITATION


@pytest.mark.parametrize("source", ["file:invite", "-"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_invite_is_read_as_powershell_saves_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, source: str, encoding: str
) -> None:
    monkeypatch.chdir(tmp_path)
    write_file(Path("invite"), f"\ufeffinvite for home:\r\n{WORD[:30]}\r\n{WORD[30:]}\r\n".encode(encoding))
    with open("invite", encoding="utf-8") as saved:
        monkeypatch.setattr(sys, "stdin", saved)
        assert read_invite(source) == INVITATION


@pytest.mark.parametrize(
    "text",
    [
        f"Here it is: {WORD}. See you",
        f"> {WORD[:40]}\r\n> {WORD[40:]}\r\n",
        f'{{"id": "1", "invitation": "{WORD}"}}',
        f"INVITE={WORD[:40]}\\\n{WORD[40:]}",
        f"Invite\n<{WORD.upper()}>",
    ],
)
def test_invite_is_found_in_a_message(monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    monkeypatch.setattr(sys, "stdin", io.StringIO(text))
    assert read_invite("-") == INVITATION


def test_enter_ends_a_cut_invite_and_the_terminal_echoes_again(monkeypatch: pytest.MonkeyPatch) -> None:
    with typed(f"{WORD[:30]}\n\n") as terminal:
        monkeypatch.setattr(sys, "stdin", terminal)
        before = termios.tcgetattr(terminal)
        with pytest.raises(NodeExit, match="cut short"):
            read_invite(None)
        assert termios.tcgetattr(terminal) == before


@contextmanager
def typed(text: str) -> Iterator[TextIO]:
    master, slave = os.openpty()
    with open(master, "wb", buffering=0) as keyboard, open(slave, encoding="utf-8") as terminal:
        keyboard.write(text.encode())
        yield terminal
