"""Groups whose commands are loaded when they are used: `majula status` does not import what `majula sub` needs.

A command that has no module is made from the declaration of its operation (`operations`).
"""

from __future__ import annotations

import signal
from collections.abc import Mapping
from importlib import import_module
from typing import Any

import click

from majula.api.cli.commands import DECLARED
from majula.api.cli.exits import Stopped
from majula.api.cli.help_page import Group

_GUESSES = {
    "start": "majula up",
    "stop": "majula down",
    "shutdown": "majula down",
    "run": "majula node run",
    "node start": "majula node run",
    "node status": "majula status",
    "node restart": "majula restart",
    "signaling start": "majula signaling run",
    "signaling stop": "majula node stop",
    "reload": "majula config reload",
    "publish": "majula pub",
    "subscribe": "majula sub",
    "rpc": "majula call",
    "functions": "majula services",
    "peers": "majula nodes",
    "ps": "majula actors",
    "tree": "majula actors",
    "roles": "majula actors",
    "health": "majula status",
    "logs": "majula events",
    "frp": "majula tunnels",
    "forward": "majula tunnels",
    "help": "majula --help",
    "version": "majula --version",
}
"""Words that other programs have taught, and the command for each. By its spelling, `stop` would lead to `top`."""


class LazyGroup(Group):
    """A group of commands.

    Args:
        modules: the module of `majula.api.cli` for each command; it has a function of the command's name.
        words: the words of the command line that lead to this group; empty for `majula` itself.
    """

    def __init__(self, *args: Any, modules: Mapping[str, str] | None = None, words: str = "", **more: Any) -> None:
        super().__init__(*args, **more)
        self._modules = dict(modules or {})
        self._words = words

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command. Ctrl-C while a command is being loaded has the same exit code as Ctrl-C in the command."""
        try:
            return super().invoke(ctx)
        except KeyboardInterrupt:
            raise Stopped(signal.SIGINT) from None
        except click.NoSuchOption as error:
            is_negative_number = error.option_name[1:].isdigit()
            if not is_negative_number:
                raise
            raise click.UsageError(f"{error.format_message()} Write -- before a value that begins with -.", error.ctx) from None

    def list_commands(self, ctx: click.Context) -> list[str]:
        return sorted({*super().list_commands(ctx), *self._modules, *next_words(self._words)})

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        module = self._modules.get(cmd_name)
        if module is None:
            return super().get_command(ctx, cmd_name) or self._declared(cmd_name)
        command: click.Command = getattr(import_module(f"majula.api.cli.{module}"), cmd_name)
        return command

    def _declared(self, name: str) -> click.Command | None:
        words = f"{self._words} {name}".strip()
        below = next_words(words)
        if words in DECLARED:
            from majula.api.cli.operations import make_command  # noqa: PLC0415  # only for commands without a module

            return make_command(words, is_group=bool(below))
        return LazyGroup(name, words=words, help=f"Commands: {', '.join(sorted(below))}.") if below else None

    def resolve_command(self, ctx: click.Context, args: list[str]) -> tuple[str | None, click.Command | None, list[str]]:
        try:
            return super().resolve_command(ctx, args)
        except click.UsageError as error:
            nearest = self._meant_by(ctx, args[0]) if args else ""
            if not nearest:
                raise
            raise click.UsageError(f"{error.message} Did you mean `{nearest}`?", ctx) from None

    def _meant_by(self, ctx: click.Context, word: str) -> str:
        return _GUESSES.get(f"{self._words} {word}".strip().lower()) or _nearest(word, self.list_commands(ctx))


def next_words(words: str) -> set[str]:
    """The words that may follow `words` in declared commands."""
    start = f"{words} " if words else ""
    rests = [command.removeprefix(start) for command in DECLARED if command.startswith(start)]
    return {rest.partition(" ")[0] for rest in rests}


def _nearest(word: str, words: list[str]) -> str:
    from difflib import get_close_matches  # noqa: PLC0415  # only for a misspelled command

    return next(iter(get_close_matches(word, words, 1)), "")
