"""`python -m majula.api.cli.reference`: docs/reference/cli.md, from the commands themselves."""

from __future__ import annotations

from collections.abc import Iterator

import click

from majula.api.cli.exits import MEANINGS
from majula.api.cli.main import main

_HEAD = """\
# The command line

Generated from the commands by `python -m majula.api.cli.reference`.

A command uses the only node that you run on this machine; `--address` or `MAJULA_ADDRESS` names another. The token comes from
`MAJULA_TOKEN`, or from where `--token` points (`file:PATH`, `env:NAME`, `-` for standard input). It is never an argument, because
everybody on the machine can read those. The owner of a node needs no token on its Unix socket. `--json` prints JSON for programs.
Control characters in texts of others are escaped.

"""

_CUT_OFF = """\
**A command that is cut off is no success.** If it has a job, a count, a file or an answer to finish, then a signal, a timeout, a
lost connection or a closed pipe ends it with another code than 0. It tidies up and then dies of the signal, so Ctrl-C also ends
the script around it. A file gets its name when it is whole.

The code is 0 where being stopped is the normal end:

| commands | stopped by |
|---|---|
| `reply`, `tunnels open`; `elect join` and `raft lock` without a command; a lock or `--wait` only once on duty | SIGTERM |
| `top`, `ping --count 0` | Ctrl-C |
| those that only print, such as `status`, or `sub` without `--count` | a closed pipe, as with `head` |

`majula node run`, `up`, `join`, `restart`, `down`, `backup` and `restore` end with a node's own codes:
[exit codes](exit-codes.md).
"""


def render() -> str:
    """The whole page, Markdown."""
    lines = [_HEAD, "## Exit codes", "", "| code | when |", "|---|---|"]
    lines += [f"| {code} | {meaning} |" for code, meaning in MEANINGS.items()]
    lines += ["", _CUT_OFF, "## Commands", ""]
    for words, command in _commands(main, "majula"):
        lines += _section(words, command)
    return "\n".join(lines).rstrip() + "\n"


def _commands(group: click.Group, *names: str) -> Iterator[tuple[str, click.Command]]:
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        assert command is not None, name
        yield " ".join((*names, name)), command
        if isinstance(command, click.Group):
            yield from _commands(command, *names, name)


def _section(words: str, command: click.Command) -> list[str]:
    usage = " ".join(command.collect_usage_pieces(click.Context(command, info_name=words)))
    lines = [f"### {words}", "", f"`{words} {usage}`", "", *map(str.strip, (command.help or "").strip().splitlines()), ""]
    options = [option for option in command.params if isinstance(option, click.Option) and not option.hidden]
    if options:
        lines += ["| option | meaning |", "|---|---|"]
        context = click.Context(command)
        for option in options:
            record = option.get_help_record(context)
            assert record is not None, option.name
            lines.append("| `{}` | {} |".format(*(text.replace("|", "\\|") for text in record)))
        lines.append("")
    return lines


if __name__ == "__main__":
    print(render(), end="")
