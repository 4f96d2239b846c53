"""`majula config`: check, show, compare, apply and roll back the configuration."""

from __future__ import annotations

import json
from pathlib import Path
from typing import NoReturn

import click
from msgspec.structs import replace

from majula.api.cli.lazy import LazyGroup
from majula.api.cli.logins import YES, confirm_change
from majula.api.cli.node import given_or_found, run_runner
from majula.api.cli.numbers import Integer
from majula.api.cli.output import print_table, printable
from majula.api.cli.requests import NodeOptions, ask, node_options, print_answer, show
from majula.api.cli.values import read_change
from majula.config import operations as config_operations
from majula.config.operations import TEXT_NAME, with_file_renamed
from majula.errors import ConfigError, InvalidRequest, NotFound

DRY_RUN = click.option("--dry-run", is_flag=True, help="Print what would change, and change nothing.")
"""Option of every command that changes the configuration."""

_MAX_BYTES = 1 << 20
_SHOWN = 120


@click.group(cls=LazyGroup, words="config")
def config() -> None:
    """Check, show, compare, apply and roll back configurations."""


@config.command()
@click.argument("file", required=False, callback=given_or_found, type=click.Path(dir_okay=False, path_type=Path))
@click.option("--json", "as_json", is_flag=True, help="Print the result as one JSON object.")
def check(file: Path, as_json: bool) -> NoReturn:
    """Check FILE without starting a node. Prints errors, warnings, and which ports will be reachable from where.

    Default for FILE: ./majula.yaml, else the file of `majula up`.
    """
    run_runner("check", str(file), *(["--json"] if as_json else []))


@config.command()
@click.argument("kind", type=click.Choice(["node", "signaling"]), default="node", metavar="[node|signaling]")
def template(kind: str) -> NoReturn:
    """Print a configuration file with every key and its default. Comments explain the keys."""
    run_runner("template", kind)


@config.command("show")
@click.option(
    "--revision", type=Integer(0), metavar="REVISION", default=0, help="Show this earlier revision. Default: the newest."
)
@click.option("--given", is_flag=True, help="Only the keys in the file, without the defaults.")
@node_options
def show_config(options: NodeOptions, revision: int, given: bool) -> None:
    """Show the configuration as YAML. A warning names the keys that wait for a restart. Secrets appear as ***."""
    request = config_operations.ConfigShowRequest(defaults=not given, revision=revision)
    show(options, config_operations.SHOW, request, _print_document)


def _print_document(answer: config_operations.ConfigDocument) -> None:
    import yaml  # noqa: PLC0415  # 15 ms, for this command alone

    click.echo(f"# revision {answer.revision}" + (f", {printable(answer.file)}" if answer.file else ""))
    click.echo(yaml.safe_dump(answer.document, sort_keys=False, allow_unicode=False), nl=False)
    print_warnings(answer.warnings)
    if answer.restart:
        print_warnings((f"not in force until the node restarts: {', '.join(answer.restart)}",))


@config.command()
@click.argument("file", required=False, type=click.Path(dir_okay=False, path_type=Path))
@node_options
def diff(options: NodeOptions, file: Path | None) -> None:
    """Show what would change if FILE were applied. It also shows what needs a restart. Default: the node's own file."""
    if file is None:
        show(options, config_operations.RELOAD, config_operations.ReloadRequest(dry_run=True), show_changes)
    else:
        _apply_file(options, file, dry_run=True)


@config.command()
@click.argument("file", required=False, type=click.Path(dir_okay=False, path_type=Path))
@click.option(
    "--set", "-s", "keys", multiple=True, metavar="KEY=VALUE", help="Set one key, such as log.level=debug. May be repeated."
)
@click.option("--revision", type=Integer(0), metavar="REVISION", default=0, help="Apply only if this revision is in force.")
@YES
@DRY_RUN
@node_options
def apply(options: NodeOptions, file: Path | None, keys: tuple[str, ...], revision: int, *, yes: bool, dry_run: bool) -> None:
    """Apply FILE or single keys as one change. Either all of it takes effect, or nothing."""
    if (file is None) == (not keys):
        raise InvalidRequest("give a FILE, or --set KEY=VALUE")
    if file is not None:
        _apply_file(options, file, revision=revision, yes=yes, dry_run=dry_run)
        return
    request = config_operations.ConfigChangeRequest(change=read_change(keys), revision=revision, dry_run=dry_run)
    confirm_change(options, config_operations.CHANGE, request, yes=yes)
    show(options, config_operations.CHANGE, request, show_changes)


def _apply_file(options: NodeOptions, file: Path, *, revision: int = 0, yes: bool = False, dry_run: bool) -> None:
    """The node gets only the text, so this puts the file's name into its problems and warnings."""
    request = config_operations.ConfigChangeRequest(text=_text(file), revision=revision, dry_run=dry_run)
    try:
        confirm_change(options, config_operations.CHANGE, request, yes=yes)
        answer = ask(options, config_operations.CHANGE, request)
    except ConfigError as error:
        raise ConfigError(problems=with_file_renamed(error.message.splitlines(), TEXT_NAME, str(file))) from None
    warnings = with_file_renamed(answer.warnings, TEXT_NAME, str(file))
    print_answer(options, replace(answer, warnings=warnings), show_changes)


@config.command("reload")
@DRY_RUN
@node_options
def reload_file(options: NodeOptions, dry_run: bool) -> None:
    """Read the node's file again and apply its changes."""
    show(options, config_operations.RELOAD, config_operations.ReloadRequest(dry_run=dry_run), show_changes)


@config.command()
@click.argument("revision", type=Integer(0), default=0)
@YES
@DRY_RUN
@node_options
def rollback(options: NodeOptions, revision: int, *, yes: bool, dry_run: bool) -> None:
    """Restore REVISION. Default: the revision before the one in force."""
    request = config_operations.RollbackRequest(revision=revision, dry_run=dry_run)
    confirm_change(options, config_operations.ROLLBACK, request, yes=yes)
    show(options, config_operations.ROLLBACK, request, show_changes)


@config.command()
@node_options
def revisions(options: NodeOptions) -> None:
    """List the stored revisions."""
    show(options, config_operations.REVISIONS, config_operations.RevisionsRequest(), _print_revisions)


def _print_revisions(answer: config_operations.RevisionsAnswer) -> None:
    rows = ((line.revision, line.at, line.who, line.source) for line in answer.revisions)
    print_table(("revision", "at", "who", "source"), rows)


def show_changes(answer: config_operations.ConfigChangeAnswer) -> None:
    """Print the changes that were made, or with --dry-run would be, and what they make reachable."""
    if not answer.items:
        click.echo("nothing changes")
    else:
        words = {"applied": "would be applied"} if answer.dry_run else {}
        rows = ((item.path, _short(item.old), _short(item.new), words.get(item.effect, item.effect)) for item in answer.items)
        print_table(("key", "old", "new", "effect"), rows)
    listeners = answer.newly_reachable
    if listeners is None:  # a node before 0.6.0 does not say which lines are new
        listeners = answer.reachable
    for line in listeners:
        click.echo(f"reachable: {printable(line)}")
    print_warnings(answer.warnings)
    click.echo(f"revision {answer.revision}" + (" stays: nothing was changed" if answer.dry_run else ""))


def _short(value: object) -> str:
    """A value as JSON, at most 120 characters: first without empty fields, then cut. `--json` prints all of it."""
    text = json.dumps(value)
    if len(text) > _SHOWN and isinstance(value, dict):
        text = json.dumps({key: part for key, part in value.items() if part or part == 0})
    return text if len(text) <= _SHOWN else text[: _SHOWN - 4] + " ..."


def print_warnings(warnings: tuple[str, ...]) -> None:
    for warning in warnings:
        click.echo(f"warning: {printable(warning)}", err=True)


def _text(file: Path) -> str:
    try:
        with file.open(encoding="utf-8") as opened:
            text = opened.read(_MAX_BYTES + 1)
    except OSError as error:
        raise NotFound(f"{file} cannot be read: {error.strerror or error}") from None
    except UnicodeDecodeError:
        raise ConfigError(f"{file} is not UTF-8: save it in that encoding") from None
    if not text:
        raise InvalidRequest(f"{file} is empty")
    if len(text) > _MAX_BYTES:
        raise InvalidRequest(f"{file} is larger than 1 MiB, the limit for a configuration")
    return text
