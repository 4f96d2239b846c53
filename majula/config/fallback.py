"""Start a node of `majula up` with its last revision, if the running node has refused the file. All functions block.

The running node leaves a note beside the file, `NAME.refused`: a broken file no longer says where the data directory is. The
note names one text of the file and one revision. It holds only while the file has that text and that revision is the newest, so
it never brings back a right that a later revision has withdrawn.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec

from majula.config.changes.revisions import RevisionStore
from majula.config.checks.check import certificates_of
from majula.config.files import has_members, replace_file, unusable
from majula.config.load import LoadedConfig, client_files, load_node_config, read_regular_file
from majula.config.moving import strands_members
from majula.config.schema.node import NodeConfig
from majula.config.unusable_keys import with_former_keys
from majula.errors import ConfigError, ConfigProblem
from majula.storage import sync_directory
from majula.system import files


class Note(msgspec.Struct, frozen=True):
    """What a running node has refused, and what it has run instead."""

    file_digest: str
    """The digest of the refused text, by `digest_of`."""
    problems: tuple[str, ...]
    data_dir: str
    revision: int
    revision_digest: str


class Fallback(NamedTuple):
    """What a start takes in place of the file."""

    loaded: LoadedConfig
    problems: tuple[str, ...]
    """Why the file is refused."""


def digest_of(text: bytes | None) -> str:
    """The SHA-256 of a file's text, in hexadecimal. It is empty for None, a file that is gone or cannot be read."""
    return "" if text is None else hashlib.sha256(text).hexdigest()


def write_note(file: Path, note: Note) -> None:
    """Write the note for this file. Only the user can read it, as a problem may quote a secret. Raises DiskFull or Conflict."""
    replace_file(_note_path(file), msgspec.json.encode(note) + b"\n", mode=0o600)


def remove_note(file: Path) -> None:
    """Remove the note for this file. This needs no room on the disk."""
    with suppress(OSError):  # the note is missing; or it stays, and ends with the next stored revision
        _note_path(file).unlink()
        sync_directory(file.parent)


def note_of(file: Path) -> Note | None:
    """The note about the file as it is now; None: no note is about this text."""
    try:
        note = msgspec.json.decode(files.read_bytes(_note_path(file)), type=Note)
    except OSError, ValueError:
        return None
    text = None
    with suppress(ConfigError):
        text = read_regular_file(file)
    return note if note.file_digest == digest_of(text) else None


def noted_text(note: Note) -> bytes | None:
    """The text of the note's revision; None: it is lost, or not the newest."""
    store = RevisionStore(Path(note.data_dir, "config"))
    for entry, text in store.newest_first():
        is_newest = entry.revision == note.revision == store.numbers()[-1]
        return text if is_newest and digest_of(text) == note.revision_digest else None
    return None


def fallback_of(
    file: Path,
    unbindable: Callable[[NodeConfig, NodeConfig], Iterable[str]],
    *,
    directory: Path | None = None,
    may_move: bool = False,
) -> Fallback | None:
    """What the node of this file starts with in its place; None: the file itself counts.

    The file is checked again: the cause may be gone, or it may have been refused only because it needs a restart.

    Args:
        unbindable: why sockets cannot be bound that the second configuration adds to the first.
        directory: base of relative paths; None: the working directory.
        may_move: the caller carries out an edit of `public.address`.
    """
    note = note_of(file)
    text = None if note is None else noted_text(note)
    if text is None:
        return None
    try:
        last = load_node_config(file, text=text, directory=directory, keeps_name=False)
    except ConfigError:  # it names a secret that is gone
        return None
    try:
        wanted = load_node_config(file, text=read_regular_file(file), directory=directory, keeps_name=False)
    except ConfigError as error:
        return Fallback(last, error.problems)
    problems = with_former_keys(wanted, last).located_refusals or lost_identity(last, wanted) or new_missing_files(last, wanted)
    problems = problems or _new_unreadable_tls(last, wanted)
    problems = problems or tuple(ConfigProblem(reason, wanted.source) for reason in unbindable(last.config, wanted.config))
    if not may_move and (reason := strands_members(last.config, wanted.config)) and has_members(last.config.data_dir):
        problems += (ConfigProblem(reason, wanted.source),)
    return Fallback(last, tuple(map(str, problems))) if problems else None


def lost_identity(last: LoadedConfig, wanted: LoadedConfig) -> tuple[ConfigProblem, ...]:
    """A file that was cut off, or has a typo in the name or the data directory, may be valid. But it describes another node."""
    old = last.config
    new = wanted.config
    if last.given.get("data_dir") and not wanted.given.get("data_dir"):
        return (ConfigProblem(f"the file is incomplete: it lacks `data_dir: {old.data_dir}`", wanted.source),)
    given_name = wanted.given.get("node_id")  # without one, a running node keeps its name, but a start makes one up
    if (last.given.get("node_id"), old.data_dir) == (given_name, new.data_dir):
        return ()
    name = _certified_name(new.data_dir)
    if not name and _certified_name(old.data_dir):
        advice = "take that edit back, or at the machine itself: `majula down`, move the directory, `majula up`"
        reason = f"the node's certificate is in {old.data_dir}, not in `data_dir: {new.data_dir}`: {advice}"
        return (ConfigProblem(reason, wanted.source),)
    if name and (name != new.node_id or not given_name):
        return (ConfigProblem(f"this machine is {name} in its mesh, so the file needs `node_id: {name}`", wanted.source),)
    return ()


def new_missing_files(last: LoadedConfig, wanted: LoadedConfig) -> tuple[ConfigProblem, ...]:
    """A start does without such a file, but a change that names one is refused."""
    new = set(client_files(wanted.config).values()) - set(client_files(last.config).values())
    reasons = (unusable(Path(path), is_secret=False) for path, _ in sorted(new))
    known = {written for written, _ in last.issuer_keys()}
    keys = (problem for reference, problem in wanted.missing_keys.items() if reference not in known)
    return (*(ConfigProblem(reason, wanted.source) for reason in reasons if reason), *keys)


def _certified_name(data_dir: str) -> str:
    """The node id in the certificate of this data directory; empty: it has no usable certificate."""
    from majula.identity.certificate import read_certificate  # noqa: PLC0415 - cryptography takes 9 MB, and this is rare
    from majula.identity.files import load_certificates  # noqa: PLC0415

    with suppress(ConfigError):
        if certificate := load_certificates(Path(data_dir))[0]:
            return read_certificate(certificate).node_id
    return ""


def _new_unreadable_tls(last: LoadedConfig, wanted: LoadedConfig) -> tuple[ConfigProblem, ...]:
    known = certificates_of(last.config).values()
    return tuple(problem for tls, problems in wanted.unreadable_tls.items() if tls not in known for problem in problems)


def _note_path(file: Path) -> Path:
    return Path(f"{file}.refused")
