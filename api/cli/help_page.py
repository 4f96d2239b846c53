"""The form of `--help`: a command's own options, then those of the connection; ranges and defaults as sentences."""

from __future__ import annotations

import sys

import click

from majula.api.cli.numbers import Bounded

CONNECTION_HEADING = "Connection and output"


class ConnectionOption(click.Option):
    """One of the options that every command has which connects to a node. They have a section of their own."""


class Command(click.Command):
    """The class of every command."""

    def get_short_help_str(self, limit: int = 0) -> str:
        """The whole first sentence. A narrow terminal folds it, where click would cut it."""
        return super().get_short_help_str(sys.maxsize)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        _write_options(ctx, formatter, "Options", own_options(self.get_params(ctx)))

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """The options of the connection come last, so that they do not hide the commands of a group."""
        _write_options(ctx, formatter, CONNECTION_HEADING, connection_options(self.params))
        super().format_epilog(ctx, formatter)


class Group(click.Group, Command):
    """The class of every group of commands."""

    command_class = Command


def own_options(parameters: list[click.Parameter]) -> list[click.Option]:
    """The options that help shows, without those of the connection."""
    shown = [parameter for parameter in parameters if isinstance(parameter, click.Option) and not parameter.hidden]
    return [option for option in shown if not isinstance(option, ConnectionOption)]


def connection_options(parameters: list[click.Parameter]) -> list[click.Option]:
    """The options of the connection; none for a command that connects to no node."""
    return [parameter for parameter in parameters if isinstance(parameter, ConnectionOption)]


def option_row(option: click.Option, context: click.Context) -> tuple[str, str]:
    """The names of an option with its value, and what it means."""
    meaning, _, default = (option.help or "").partition(" Default: ")
    sentences = [meaning]
    # That a count is not negative goes without saying.
    if isinstance(option.type, Bounded) and option.type.maximum is not None:
        sentences.append(f"{option.type.describe_range().capitalize()}.")
    if default:
        sentences.append(f"Default: {default}")
    elif declared := option.get_help_extra(context).get("default"):
        # click puts a default that is given as text in brackets, and writes 10 seconds as 10.0.
        sentences.append(f"Default: {declared.strip('()').removesuffix('.0')}.")
    if option.required:
        sentences.append("Required.")
    record = option.get_help_record(context)
    assert record is not None, "a hidden option has no row"
    return record[0], " ".join(sentences)


def _write_options(context: click.Context, formatter: click.HelpFormatter, heading: str, options: list[click.Option]) -> None:
    if options:
        with formatter.section(heading):
            formatter.write_dl([option_row(option, context) for option in options])
