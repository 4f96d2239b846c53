"""The commands of `python -m majula.runner` that need no running node: `check`, `template`, `init`, `authority`, `join`,
`cluster`, `restore`, `machine`, `archive`."""

from __future__ import annotations

import json
import signal
import sys
import time
from collections.abc import Callable, Mapping
from pathlib import Path

from majula.admin.tokens import create_token
from majula.api import folders
from majula.auth.operations import TokenCreateRequest
from majula.config.checks.check import Checked, check_file
from majula.config.files import generated_name, replace_file, shown
from majula.config.load import Surroundings, load_node_config, read_node_config
from majula.config.template import first_node_file, node_template, signaling_template
from majula.errors import ConfigError
from majula.inbound.certificates import why_unusable
from majula.runner.exits import BAD_CONFIG, OK, USAGE, NodeExit
from majula.system.files import quoted
from majula.system.terminal import HANGUP_SIGNALS, command_line
from majula.wire.backup import read_backup

_EVERYTHING = "*:*"


def check(arguments: list[str]) -> int:
    """`check FILE [--json]`: print problems, warnings, and who can reach the node.

    Returns:
        BAD_CONFIG if a node does not start with the file.
    """
    names = [word for word in arguments if word != "--json"]
    if len(names) != 1:
        raise NodeExit(USAGE, "usage: python -m majula.runner check FILE [--json]")
    file = Path(names[0])
    directory = file.parent if file.absolute() == folders.node_file() else None  # `majula up` runs its node there
    found = check_file(file, directory=directory, certificate=why_unusable)
    if "--json" in arguments:
        lines = {"problems": found.problems, "warnings": found.warnings, "inactive": (), "reachable": found.reachable}
        print(json.dumps({"kind": found.kind, "starts": found.starts, **lines}))  # scripts may read `inactive`
    else:
        print("\n".join(_lines(found, names[0])))
    return OK if found.starts else BAD_CONFIG


def template(arguments: list[str]) -> int:
    """`template [node|signaling]`: print a file with every setting and its default."""
    kinds = {"node": node_template, "signaling": signaling_template}
    if len(arguments) > 1 or not set(arguments) <= set(kinds):
        raise NodeExit(USAGE, "usage: python -m majula.runner template [node|signaling]")
    sys.stdout.write(kinds[arguments[0] if arguments else "node"]())
    return OK


def init(arguments: list[str]) -> int:
    """`init FILE [--force] [--port=PORT] [--node-id=ID]`: write a first configuration, and create a token with all permissions.
    Only this command shows it.

    The file contains the node's name and an absolute data directory beside the file, so neither depends on the working directory.
    """
    names = [word for word in arguments if not word.startswith("--")]
    options = _options([word for word in arguments if word.startswith("--")])
    port = options.get("--port", "18080")
    if len(names) != 1 or not options.keys() <= {"--force", "--port", "--node-id"} or not port.isdecimal():
        raise NodeExit(USAGE, "usage: python -m majula.runner init FILE [--force] [--port=PORT] [--node-id=ID]")
    path = Path(names[0]).absolute()
    if path.exists() and "--force" not in options:
        raise NodeExit(USAGE, f"{shown(path)} exists already: use another name, or --force, which renames the old file to *.old")
    name = options.get("--node-id") or generated_name()
    text = first_node_file(node_id=name, data_dir=str(path.parent / "majula-data" / name), port=int(port)).encode()
    read_node_config(text, shown(path), Surroundings.own())  # refuses an invalid name before anything is written
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        if path.exists():
            path.replace(path.with_name(f"{path.name}.old"))
        replace_file(path, text, mode=0o600)
    except OSError as error:
        raise NodeExit(USAGE, f"{shown(path)} cannot be written: {error.strerror}") from error
    loaded = load_node_config(path)
    answer = create_token(Path(loaded.config.data_dir), TokenCreateRequest(scopes=(_EVERYTHING,), note="first token, by init"))
    print(f"wrote {quoted(shown(path))}: node {name}, one gateway on 127.0.0.1:{port}, for clients with a token")
    print(f"token {answer.token.id}, which may do everything, shown this once:")
    print(answer.secret)
    print(f"start the node:  majula node run {quoted(shown(path))}")
    return OK


def authority(arguments: list[str]) -> int:
    """`authority [CONFIG]`: make a node the authority of a new mesh."""
    from majula.admin.joining import init_cluster  # noqa: PLC0415 - few commands need cryptography

    return init_cluster(arguments)


def join(arguments: list[str]) -> int:
    """`join ADDRESS [CONFIG] [--token SOURCE]`: get a certificate with an invite."""
    from majula.admin.joining import join_cluster  # noqa: PLC0415 - likewise

    return join_cluster(arguments)


def run_cluster(arguments: list[str]) -> int:
    """`cluster FOLDER [--data FOLDER]`: run all nodes of a folder on this machine."""
    from majula.admin.local_cluster import cluster  # noqa: PLC0415 - likewise

    return cluster(arguments)


def machine(arguments: list[str]) -> int:
    """`machine up|join|restart|down OPTIONS`: start or stop the node of this machine."""
    from majula.admin.machine.commands import run  # noqa: PLC0415 - it needs cryptography

    return run(arguments)


def archive(arguments: list[str]) -> int:
    """`archive backup|restore OPTIONS`, with the options of these modules as JSON; or `archive check FILE`, also JSON."""
    from majula.admin.backup import archive_check, create, restore  # noqa: PLC0415 - they need SQLite and cryptography

    for number in (signal.SIGTERM, *HANGUP_SIGNALS):
        if signal.getsignal(number) == signal.SIG_DFL:  # not under nohup
            signal.signal(number, signal.default_int_handler)  # so that no unfinished file with keys stays
    match arguments:
        case ["backup", options]:
            create.backup(create.BackupOptions(**json.loads(options)))
        case ["restore", options]:
            restore.restore(restore.RestoreOptions(**json.loads(options)))
        case ["check", file]:
            archive_check.check_archive(json.loads(file))
        case _:
            raise NodeExit(USAGE, "use `majula backup` or `majula restore`")
    return OK


def restore(arguments: list[str]) -> int:
    """`restore GROUP SOURCE CONFIG [--above=REVISION] [--from-group=NAME]`: found a Raft group anew from a backup, or from the
    directory of a stopped member."""
    options = _options(arguments[3:])
    if len(arguments) < 3 or not options.keys() <= {"--above", "--from-group"} or not options.get("--above", "0").isdecimal():
        raise NodeExit(USAGE, "usage: python -m majula.runner restore GROUP SOURCE CONFIG [--above=REVISION] [--from-group=NAME]")
    above = int(options["--above"]) if "--above" in options else None
    from majula.raft.restore import read_member, restore  # noqa: PLC0415 - only this command needs SQLite

    name = arguments[0]
    source = Path(arguments[1])
    config = load_node_config(Path(arguments[2])).config
    group = next((raft for raft in config.raft if raft.group == name), None)
    if group is None:
        raise NodeExit(USAGE, f"{arguments[2]} has no Raft group {name!r}")
    if group.learner:
        raise NodeExit(USAGE, f"{config.node_id} is only a learner of {name!r}: use the file of a node that votes")
    target = Path(group.dbpath).absolute()
    try:
        origin, parts = read_member(source) if source.is_dir() else read_backup(source.read_bytes())
        expected = options.get("--from-group", name)
        if origin not in ("", expected):
            raise ConfigError(
                f"{source} has the group {origin!r}, not {expected!r}: give another source, or --from-group"
                f" {command_line([origin])} to restore its keys as {name!r}"
            )
        summary = restore(parts, target, group=name, wall_clock_s=time.time(), above=above)
    except ConfigError as error:  # of the source or the target, not of the configuration
        raise NodeExit(BAD_CONFIG, error.message) from error
    if not origin:
        print(f"warning: {source} is of an older version and names no group: make sure that it is of {name!r}", file=sys.stderr)
    print(f"restored {name!r} to {target}: {summary.rows} keys, revision {summary.revision}; now start all its nodes")
    print(f"the group begins when {', '.join(group.peers)} run with these `peers`, and none has files of the former group")
    return OK


def _options(words: list[str]) -> dict[str, str]:
    """The value of each `--name=value`, by its name."""
    options = {}
    for word in words:
        name, _, value = word.partition("=")
        options[name] = value
    return options


COMMANDS: Mapping[str, Callable[[list[str]], int]] = {
    "check": check,
    "template": template,
    "init": init,
    "authority": authority,
    "join": join,
    "cluster": run_cluster,
    "restore": restore,
    "machine": machine,
    "archive": archive,
}
"""The commands by their names, which stand in place of a configuration file.

A file with such a name must be given as `./check`.
"""


def _lines(checked: Checked, name: str) -> list[str]:
    lines = [f"problem: {line}" for line in checked.problems]
    lines += [f"warning: {line}" for line in checked.warnings]
    lines += [f"reachable: {line}" for line in checked.reachable]
    return [*lines, f"{name}: {_verdict(checked)}"]


def _verdict(checked: Checked) -> str:
    if checked.starts:
        return "can be used"
    if checked.problems:
        return "cannot be used"
    if checked.is_refused:
        return "is refused at start"
    if checked.has_closed_listener:
        return "leaves a listener closed"
    return "leaves an issuer without its key"
