"""What is said of a change of the configuration."""

from __future__ import annotations

import msgspec
import pytest

from majula.api.cli.config import show_changes
from majula.config.schema.node import Channel
from majula.operations import ConfigChangeAnswer, ConfigItem


def test_new_channel_is_told_by_what_its_entry_says(capsys: pytest.CaptureFixture[str]) -> None:
    channel = msgspec.to_builtins(Channel(type="client", name="house", remote_addr="127.0.0.1:29090", weight=5.0))
    show_changes(ConfigChangeAnswer(revision=2, items=(ConfigItem("channels[0]", None, channel, "applied"),)))
    shown = capsys.readouterr().out
    assert '"remote_addr": "127.0.0.1:29090", "weight": 5.0' in shown
    assert "listen_addr" not in shown


LISTENERS = ("tunnel db 127.0.0.1:5432: programs on this machine", "tunnel db-2 0.0.0.0:5433: other machines, too")


@pytest.mark.parametrize(("new", "printed"), [(LISTENERS[:1], LISTENERS[:1]), ((), ()), (None, LISTENERS)])
def test_only_new_listeners_are_printed_if_the_node_names_them(capsys, new, printed) -> None:
    show_changes(ConfigChangeAnswer(revision=2, items=(), reachable=LISTENERS, newly_reachable=new))
    assert capsys.readouterr().out.splitlines() == ["nothing changes", *(f"reachable: {line}" for line in printed), "revision 2"]
