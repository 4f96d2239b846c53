"""`python -m majula.runner [CONFIG]`: run a node in the foreground, or one of `majula.admin.commands`."""

from __future__ import annotations

import io
import os
import signal
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, redirect_stderr

from majula.api.cli.start import begin, output_errors, paused_collector, raise_interrupts
from majula.system import NAME, RUNS_NODES

_COMMANDS = ("check", "template", "init", "authority", "join", "cluster", "restore", "machine", "archive")

if __name__ == "__main__":  # before the imports below, which take half a second
    begin(runs_node=len(sys.argv) < 2 or sys.argv[1] not in _COMMANDS or '"foreground": true' in sys.argv[-1])

if not RUNS_NODES:  # before the imports below, which fail on other systems
    from majula.runner.exits import WRONG_SYSTEM

    print(f"majula: a node needs Linux, macOS or Windows, and this is {NAME}; give clients a node's address", file=sys.stderr)
    sys.exit(WRONG_SYSTEM)

with paused_collector():
    import dataclasses
    import secrets
    from pathlib import Path

    from majula.actorsystem.rundir import needs_spare_root
    from majula.api.local_sockets import spare_root
    from majula.config import LoadedConfig, NodeConfig, load_node_config
    from majula.config.channels import has_links
    from majula.config.fallback import fallback_of
    from majula.config.load import read_regular_file
    from majula.config.plain import given_values
    from majula.config.schema.signaling_server import ServerNode
    from majula.config.unusable_keys import key_warnings, without_unusable_keys
    from majula.errors import ConfigError, ConfigProblem, DiskFull, MajulaError
    from majula.identity.boot_epoch import count_boot
    from majula.identity.settings import NODE_CERTIFICATE
    from majula.runner import plain_lines
    from majula.runner.examples import prepare_example
    from majula.runner.exits import BAD_CONFIG, CANNOT_WRITE, USAGE, WRONG_SYSTEM, NodeExit
    from majula.runner.first_listeners import unbindable
    from majula.runner.plan import Plan, is_managed_node, make_plan
    from majula.runner.process import forget_variables
    from majula.runner.stored_files import damaged_files, open_to_others, refuse_vanished_certificate, unfit_for_keys
    from majula.runner.volume import take_over
    from majula.system import files, memory, pidfd_problem, process, terminal

_USAGE = """\
usage: python -m majula.runner [CONFIG]
       python -m majula.runner signaling [FILE]
       python -m majula.runner check FILE [--json] | template [node|signaling] | init FILE [--force] [--port=PORT] [--node-id=ID]
       python -m majula.runner authority [CONFIG] | join ADDRESS [CONFIG] [--token SOURCE]
       python -m majula.runner cluster FOLDER [--data FOLDER]
       python -m majula.runner restore GROUP SOURCE CONFIG

Runs a node by the YAML file CONFIG; without it: node1 with one gateway on 127.0.0.1:18080. SIGHUP reads the file again.
Or runs a signaling server, as run_signaling.py does; without FILE on 127.0.0.1:8080.
Or checks FILE; prints a file with every setting; writes a first FILE and makes the first token;
makes the node of CONFIG a mesh's authority, or gets its certificate from one; runs every node of a folder on this machine;
founds a Raft group anew from a backup.
exit codes: 0 stopped, 64 usage, 69 no gateway, 70 a vital part crashed, 71 unfit system, 73 disk full,
75 already running, 78 bad configuration
"""


def main(arguments: list[str] | None = None) -> None:
    """Run, and end the process with the exit code. For any but 0, the last line on standard error is the reason."""
    given = sys.argv[1:] if arguments is None else arguments
    if any(argument in ("-h", "--help") for argument in given):
        print(_USAGE, end="")
        sys.exit(0)
    is_server = given[:1] == ["signaling"]
    given = given[1:] if is_server else given
    is_command = bool(given) and not is_server and given[0] in _COMMANDS
    if not is_command and (len(given) > 1 or any(argument.startswith("-") for argument in given)):
        print(_USAGE, end="", file=sys.stderr)
        sys.exit(USAGE)
    try:
        if is_command:
            from majula.admin.commands import COMMANDS  # noqa: PLC0415 - a running node does not need it

            raise_interrupts()
            with output_errors():
                sys.exit(COMMANDS[given[0]](given[1:]))
        if needs_spare_root() and os.access(spare_root(files.user_id()).parent, os.W_OK):
            os.environ["MAJULA_RUN_ROOT"] = str(spare_root(files.user_id()))
        file = Path(given[0]) if given else None
        if file is not None and os.path.isdir(file):
            raise NodeExit(BAD_CONFIG, f"{file} is a folder: name one of its files, or run all by `majula cluster up FOLDER`")
        if file is not None and (directory := prepare_example(file)):
            file = file.resolve()
            os.chdir(directory)
        loaded = _load(file, is_server=is_server)
        if is_managed_node(loaded):  # its owner may have no other way to this machine
            loaded = without_unusable_keys(loaded)
        if loaded.refusals:
            raise ConfigError(problems=loaded.refusals)
        run = _runner_of(loaded.config)
        forget_variables(loaded.secret_variables)
        repairs = take_over(loaded)
        if damaged := damaged_files(Path(loaded.config.data_dir), loaded.config.node_id, only_fatal=True):
            raise NodeExit(BAD_CONFIG, "\n".join(damaged))
        plan = make_plan(loaded.config, loaded=loaded, boot_epoch=_count_start(loaded.config))
        with _log_output(loaded.config):
            notes = (*repairs, *memory.variable_warnings())
            warnings = (*loaded.located_warnings, *key_warnings(loaded), *map(ConfigProblem, notes))
            code = run(dataclasses.replace(loaded, located_warnings=warnings), plan)
    except ConfigError as error:
        print("\n".join(error.problems) or error.message, file=sys.stderr)
        print("majula: the configuration cannot be used", file=sys.stderr)
        sys.exit(BAD_CONFIG)
    except MajulaError as error:
        print(f"majula: {error.message}", file=sys.stderr)
        sys.exit(CANNOT_WRITE if isinstance(error, DiskFull) else USAGE)
    except NodeExit as error:
        print(f"majula: {error.reason}", file=sys.stderr)
        sys.exit(error.code)
    except KeyboardInterrupt:
        sys.exit(128 + signal.SIGINT)
    sys.exit(code)


def _load(file: Path | None, *, is_server: bool) -> LoadedConfig:
    """Read the configuration. From then on standard error has the format of its log, also if it is refused.

    Raises:
        ConfigError: it is refused.
    """
    early = io.StringIO()  # what is printed before the format is known
    try:
        with redirect_stderr(early):
            fallback = None if file is None or is_server else fallback_of(file, unbindable)
            loaded = load_node_config(file, is_server=is_server or None) if fallback is None else fallback.loaded
    except ConfigError:
        _set_format(_format_of_refused(file), node="")
        raise
    else:
        _set_format(loaded.config.log.format, node=loaded.config.node_id)
    finally:
        print(early.getvalue(), end="", file=sys.stderr)
    return loaded


def _format_of_refused(file: Path | None) -> object:
    """The log's format as a refused file gives it; None: it cannot be read as a map."""
    try:
        given = given_values(read_regular_file(file)) if file is not None else {}
    except ConfigError:
        return None
    section = given.get("log", given.get("logging", {}))  # of a node, of a signaling server
    return section.get("format", "auto") if given and isinstance(section, dict) else None


def _set_format(format: object, *, node: str) -> None:
    if format in ("auto", "json") and sys.stderr is not None and not terminal.is_terminal(sys.stderr):
        plain_lines.write_as_json(node)


def _runner_of(config: NodeConfig) -> Callable[[LoadedConfig, Plan], int]:
    """What runs a node of this layout until it stops. Imported here, because the commands need neither.

    Raises:
        NodeExit: the kernel is too old for it (WRONG_SYSTEM).
    """
    with paused_collector():
        if config.processes == "single":
            from majula.runner.single import run_watched  # noqa: PLC0415

            return run_watched
        from majula.runner.forked_node import run_forked  # noqa: PLC0415
    if problem := pidfd_problem():
        raise NodeExit(WRONG_SYSTEM, f"{problem}; or set `processes: single`")
    return run_forked


@contextmanager
def _log_output(config: NodeConfig) -> Iterator[None]:
    """Apply `logging.output` of a signaling server. All processes log to descriptor 2, so that is redirected."""
    if not isinstance(config, ServerNode) or config.signaling.logging.output == "stderr":
        yield
        return
    logging = config.signaling.logging
    flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | process.O_NONBLOCK
    try:
        target = os.open(logging.file_path, flags, 0o600) if logging.output == "file" else os.dup(1)
        former = os.dup(2)
    except OSError as error:
        raise NodeExit(BAD_CONFIG, f"logging: cannot write to {error.filename or 'stdout'}: {error.strerror}") from error
    os.dup2(target, 2)
    os.close(target)
    try:
        yield
    finally:
        os.dup2(former, 2)  # the reason of the exit belongs on standard error
        os.close(former)


def _count_start(config: NodeConfig) -> int:
    """The number of this start (the boot epoch), by which other nodes tell the node's processes apart.

    A node without channels starts even if the number cannot be stored: then the lock reports the reason, or the disk is full.

    Raises:
        NodeExit: a node with channels cannot store it, or has no certificate although `mesh.auth` requires one (BAD_CONFIG).
    """
    if reason := open_to_others(Path(config.data_dir)):
        raise NodeExit(BAD_CONFIG, reason)
    has_key = has_links(config) or isinstance(config, ServerNode)
    if has_key and (reason := unfit_for_keys(Path(config.data_dir))):
        raise NodeExit(BAD_CONFIG, reason)
    certificate = Path(config.data_dir) / NODE_CERTIFICATE
    if config.mesh.auth == "authority" and has_key and not certificate.exists():
        refuse_vanished_certificate(Path(config.data_dir))
        raise NodeExit(
            BAD_CONFIG,
            f"mesh.auth is authority, but there is no {certificate}: `majula cluster init` makes this node the authority of a"
            " new mesh, `majula node join` gets a certificate from one",
        )
    try:
        return count_boot(Path(config.data_dir), wall_s=time.time(), random_bits=secrets.randbits)
    except (ConfigError, OSError) as error:
        if has_links(config):
            reason = error.message if isinstance(error, ConfigError) else str(error)
            raise NodeExit(BAD_CONFIG, f"a node with channels must count its starts, and cannot: {reason}") from error
        return 0


if __name__ == "__main__":
    main()
