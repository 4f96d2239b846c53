"""`majula restore`: make the node of an archive this user's node, as that of `majula up`.

The archive is unpacked and checked in a hidden folder of the empty data directory. Each later step can be undone, and the
node's file comes last. So a failure or Ctrl-C changes nothing. A damaged store or Raft group does not keep the rest back.
"""

from __future__ import annotations

import json
import os
import shutil
import sys
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from majula.admin.backup import archive
from majula.admin.backup.archive import BadArchive, Manifest
from majula.admin.backup.archive_contents import STAGE, Contents, unpack_verified
from majula.admin.backup.create import named_files
from majula.admin.backup.next_steps import left_to_do
from majula.admin.machine import commands
from majula.api import folders
from majula.api.cli.output import printable
from majula.api.local_sockets import LOCK
from majula.config import NodeConfig
from majula.config.changes.editing import Change, edited, merged
from majula.config.files import shown
from majula.config.load import Surroundings, read_node_config
from majula.config.plain import given_values
from majula.errors import ConfigError, Conflict, DiskFull
from majula.identity.files import load_authority, store_register
from majula.operations import rfc3339
from majula.raft.restore import restore as restore_group
from majula.raft.store import RETURNING
from majula.runner.exits import BAD_ARCHIVE, BAD_CONFIG, CANNOT_WRITE, INCOMPLETE, USAGE, NodeExit, unusable
from majula.runner.lock import DirectoryLock
from majula.runner.stored_files import damaged_files, open_to_others, unfit_for_keys
from majula.storage import UNCHANGED, make_file, sync_directory, write_file
from majula.system import CAN_FORK_ROLES, files, lacks_pidfd
from majula.system.terminal import held_interrupts
from majula.wire.backup import read_backup

_NOT_OF_A_NODE: Final = {LOCK, STAGE, "lost+found", ".DS_Store"}  # the Finder leaves the last one in each folder it shows


class RestoreOptions(msgspec.Struct, frozen=True):
    """The options of the command line."""

    file: str
    """The path of the archive; `-` for standard input."""
    port: int | None = None
    """The gateway's port, as for `up`."""
    service: bool = False
    """Whether to install a service, as for `up`."""
    above: int | None = None
    """The value of `--above`, as for `raft restore`."""


def restore(options: RestoreOptions) -> None:
    """Put the files in place, start the node, and say what is left to do.

    Raises:
        NodeExit: INCOMPLETE after the node has started without a part; the codes of `up` if it has not started.
    """
    manifest, config, moved = place_files(options)
    print(f"{manifest.node_id} is restored as it was at {rfc3339(manifest.made_at)}", flush=True)
    lacking = "".join(f"\n  {printable(part)}" for part in manifest.missing)
    has_service = False
    try:
        commands.run(["up", json.dumps({"port": options.port, "service": options.service})])
        has_service = options.service
    except NodeExit as error:
        advice = f"The files are restored: remove that cause, then run `{_up_command(options)}`"
        if lacking:
            advice += f"\nThe archive lacked:{lacking}"
        raise NodeExit(error.code, f"{error.reason}\n{advice}") from error
    finally:
        print("left to do:")
        for step in left_to_do(config, manifest, moved, archive_name=options.file, has_service=has_service):
            print(f"  - {step}", flush=True)
    if lacking:
        raise NodeExit(INCOMPLETE, f"{manifest.node_id} runs, but the archive lacked:{lacking}")


def _up_command(options: RestoreOptions) -> str:
    """The `majula up` that starts the node with these options, which the restored file does not have."""
    port = "" if options.port is None else f" --port {options.port}"
    service = " --service" if options.service else ""
    return f"majula up{port}{service}"


def place_files(options: RestoreOptions) -> tuple[Manifest, NodeConfig, dict[str, Path]]:
    """Put the files in place.

    Returns the manifest, the configuration, and the new place of each file that it names, by the old one.
    """
    file = folders.node_file()
    data_dir = folders.data_dir()
    _refuse_a_node(file, data_dir)
    try:
        # Windows removes no folder with an open file, so the folders go after the lock.
        with ExitStack() as made, ExitStack() as held, ExitStack() as undo:
            _make_folder(data_dir, made)
            held.callback(DirectoryLock(data_dir).release)
            _refuse_a_node(file, data_dir)  # another command may have had the lock first
            undo.callback(_empty, data_dir)
            stage = data_dir / STAGE
            _make_stage(stage)
            contents = unpack_verified(options.file, stage)
            manifest = _without_damage(contents)
            _prepare_authority(stage / archive.DATA, manifest.node_id)
            text, moved = _relocate(stage, contents.manifest, undo)
            config = read_node_config(text, shown(file), Surroundings.own(directory=file.parent)).config
            _prepare_groups(stage, manifest, config, options.above)
            with held_interrupts():
                for path in (stage / archive.DATA).iterdir():
                    files.replace(path, data_dir / path.name)
                shutil.rmtree(stage)
                sync_directory(data_dir)
                _put(file, text, undo)
                undo.pop_all()
                made.pop_all()
    except KeyboardInterrupt:
        outcome = f"; the files are restored, and `{_up_command(options)}` starts the node" if file.exists() else UNCHANGED
        print(f"\nmajula: interrupted{outcome}", file=sys.stderr)
        raise
    except BadArchive as error:
        raise NodeExit(BAD_ARCHIVE, f"{shown(Path(options.file))} cannot be restored: {error}{UNCHANGED}") from error
    except ConfigError as error:
        problems = error.problems or (error.message,)
        raise NodeExit(BAD_CONFIG, "\n  ".join([f"the node of this archive cannot run here{UNCHANGED}:", *problems])) from error
    except DiskFull as error:
        raise NodeExit(CANNOT_WRITE, error.message) from error
    except OSError as error:
        failure = unusable(error.filename or data_dir, error)
        raise NodeExit(failure.code, failure.reason + UNCHANGED) from error
    return manifest, config, moved


def _refuse_a_node(file: Path, data_dir: Path) -> None:
    found = [file] if os.path.lexists(file) else []
    with suppress(OSError):  # the lock says why the folder cannot be used
        if set(os.listdir(data_dir)) - _NOT_OF_A_NODE:
            found.append(data_dir)
    if found:
        suffix = time.strftime("%Y%m%d-%H%M%S")
        moves = [files.command_for("move", path, Path(f"{path}.{suffix}")) for path in found]
        advice = f"To replace it, put its files aside, and restore again:\n  {files.AND_THEN.join(['majula down', *moves])}"
        raise NodeExit(USAGE, f"this user has a node already{UNCHANGED}. {advice}")


def _make_stage(stage: Path) -> None:
    shutil.rmtree(stage, ignore_errors=True)  # of a restore that was killed
    files.make_private_folder(stage)
    if reason := open_to_others(stage.parent) or unfit_for_keys(stage):
        raise NodeExit(BAD_CONFIG, reason + UNCHANGED)


def _prepare_authority(data: Path, node_id: str) -> None:
    if damaged_files(data, node_id, only_fatal=True):  # the backup has said so, and the start names the repair
        return
    if (authority := load_authority(data)) is not None:
        store_register(data, authority.register.restored())  # also one without a stamp, which shows no restore by itself


def _without_damage(contents: Contents) -> Manifest:
    """A manifest that lists damaged parts as missing. A damaged store is put in place all the same, for its repair."""
    manifest = contents.manifest
    voters = {name: voters for name, voters in manifest.voters.items() if contents.groups[name] is not None}
    return msgspec.structs.replace(manifest, voters=voters, missing=[*manifest.missing, *contents.damage])


# --- the configuration


def _relocate(stage: Path, manifest: Manifest, undo: ExitStack) -> tuple[bytes, dict[str, Path]]:
    """Store the files that the configuration names. Returns its text for this user, and the files that have moved."""
    text = (stage / archive.NODE_FILE).read_bytes()
    given = given_values(text)
    folder = folders.node_file().parent
    change = _change_of_folders(given, manifest)
    written = dict(named_files(given))
    moved: dict[str, Path] = {}
    for named in manifest.named_files:
        content = (stage / named.entry).read_bytes()
        target = folder / named.entry.removeprefix(f"{archive.CONFIG}/")
        prefix = "" if named.place[-1].endswith("_file") else "file:"
        meant = _meaning(written[named.place])
        is_of_machine = named.entry == archive.entry_elsewhere(named.path)
        if is_of_machine and meant is not None and _has(meant, content) and files.owner_of(meant) in (0, files.user_id()):
            continue  # such as a certificate that a tool renews
        if not _has(target, content):
            _put(target, content, undo)
        if meant != target:
            _set(change, named.place, f"{prefix}{target}")
            moved[named.path] = target
    if merged(given, change) == given:
        return text, moved
    # A rollback to one of these would bring back paths that this machine does not have.
    shutil.rmtree(stage / archive.DATA / "config", ignore_errors=True)
    return with_change(text, change), moved


def with_change(text: bytes, change: Change) -> bytes:
    """Apply a change to a configuration. One that cannot be edited in place becomes JSON, and loses its comments."""
    try:
        return edited(text, change)
    except Conflict:
        return json.dumps(merged(given_values(text), change), indent=2, ensure_ascii=False).encode() + b"\n"


def _change_of_folders(given: dict[str, Any], manifest: Manifest) -> Change:
    change: Change = {"node_id": manifest.node_id}
    origin = archive.path_of_origin(manifest.directory)
    has_other_paths = not Path(manifest.directory).is_absolute()  # one of the two machines has Windows
    if "processes" in given and not CAN_FORK_ROLES:
        change["processes"] = None
    if lacks_pidfd():
        change["processes"] = "single"
    if _meaning(str(given.get("data_dir", ""))) != folders.data_dir():
        change["data_dir"] = str(folders.data_dir())
    if "run_dir" in given and (has_other_paths or not _can_be_made(given["run_dir"])):
        change["run_dir"] = None
    for gateway in given.get("majula_servers", ()):
        socket = gateway.get("native", {}).get("unix", "off")
        if socket not in ("off", False) and (has_other_paths or not _can_be_made(socket)):
            _set(change, ("majula_servers", str(gateway["port"]), "native", "unix"), None)
    for group in given.get("raft", ()):
        name = str(group["group"])
        if "dbpath" in group:
            _set(change, ("raft", name, "dbpath"), None)
        # An empty member goes by its file. With `peers` that are behind, it could found a second group.
        voters = manifest.voters.get(name, ())
        if manifest.node_id in voters and set(voters) != set(map(str, group["peers"])):
            _set(change, ("raft", name, "peers"), list(voters))
    if Path(manifest.directory) != folders.node_file().parent:
        # A share stays the folder that it was: here the same relative path may lead to keys.
        for at, share in enumerate(given.get("files", ())):
            path = str(share["path"])
            if not (path.startswith(("/", "~", "$")) or type(origin)(path).is_absolute()):
                _set(change, ("files", str(at), "path"), str(origin / path))
    return change


def _meaning(path: str) -> Path | None:
    """What a path in this user's file means. None: its variable is not set."""
    try:
        return Surroundings.own(directory=folders.node_file().parent).path(path)
    except ValueError:
        return None


def _can_be_made(path: str) -> bool:
    meant = _meaning(path)
    return meant is not None and os.access(meant.parent, os.W_OK) and (os.access(meant, os.W_OK) or not os.path.lexists(meant))


def _has(path: Path, content: bytes) -> bool:
    try:
        return path.is_file() and path.stat().st_size == len(content) and path.read_bytes() == content
    except OSError:
        return False


def _set(change: Change, place: tuple[str, ...], value: object) -> None:
    for key in place[:-1]:
        change = change.setdefault(key, {})
    change[place[-1]] = value


# --- Raft


def _prepare_groups(stage: Path, manifest: Manifest, config: NodeConfig, above: int | None) -> None:
    """Prepare the files of the Raft groups.

    Only a group without another voter gets the keys of the archive, and it first looks for a successor.

    Any other member begins with a new file, and so with a new id: its votes count again when it has the whole log.
    """
    for group in config.raft:
        folder = Path(group.default_dbpath(str(stage / archive.DATA)))
        files.make_private_folder(folder.parent)
        files.make_private_folder(folder)
        if manifest.voters.get(group.group) == (config.node_id,):
            parts = read_backup((stage / archive.RAFT / group.group).read_bytes())[1]
            restore_group(parts, folder, group=group.group, wall_clock_s=time.time(), above=above, may_live_on=True)
        elif not group.learner:
            write_file(folder / RETURNING, b"")
        sync_directory(folder.parent)


# --- steps that can be undone


def _make_folder(folder: Path, undo: ExitStack) -> None:
    for path in (*reversed(folder.parents), folder):
        if not path.is_dir():
            files.make_private_folder(path)
            undo.callback(_remove_if_empty, path)
            sync_directory(path.parent)


def _put(path: Path, content: bytes, undo: ExitStack) -> None:
    with held_interrupts():
        _make_folder(path.parent, undo)
        if not make_file(path, content):
            raise NodeExit(USAGE, f"{shown(path)} exists, and the archive has another one: move it away{UNCHANGED}")
        undo.callback(files.remove, path)


def _remove_if_empty(folder: Path) -> None:
    with suppress(OSError):
        folder.rmdir()


def _empty(data_dir: Path) -> None:
    """Empty a data directory, which had no file of a node when it was locked."""
    with held_interrupts():
        for path in data_dir.iterdir():
            if path.name == "lost+found":
                continue
            if path.is_dir():
                shutil.rmtree(path)
            else:
                files.remove(path)
