"""`majula restore --check`: verify an archive as a restore and the start after it would, and list what it has.

It works in a private temporary folder, and looks at no file of a node. So the result is the same on every machine.
"""

from __future__ import annotations

import secrets
import shutil
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from zlib import crc32

from majula.admin.backup import archive
from majula.admin.backup.archive import BadArchive, Manifest
from majula.admin.backup.archive_contents import Contents, as_in_archive, unpack_verified
from majula.admin.backup.create import named_files
from majula.admin.backup.restore import with_change
from majula.api.cli.output import print_fields, printable, seconds
from majula.auth.registry import decode_registry
from majula.config import NodeConfig
from majula.config.changes.editing import Change
from majula.config.channels import has_links
from majula.config.files import shown
from majula.config.load import LoadedConfig, Surroundings, read_node_config
from majula.config.plain import given_values
from majula.config.unusable_keys import key_warnings, without_unusable_keys
from majula.datadir import load_file
from majula.errors import ConfigError
from majula.identity.certificate import read_certificate
from majula.identity.files import KEY, load_authority, load_certificates, load_identity, load_keys, load_removals
from majula.identity.keys import fingerprint
from majula.identity.settings import IdentitySettings
from majula.operations import rfc3339
from majula.proxy.entries import decode_entries
from majula.runner.exits import BAD_ARCHIVE, CANNOT_WRITE, INCOMPLETE, USAGE, NodeExit
from majula.runner.stored_files import damaged_files
from majula.system import CAN_FORK_ROLES, HAS_NGINX, files
from majula.system.folders import HAS_SHARES

_Line = tuple[str, str]
"""A label and its text."""


def check_archive(file: str) -> None:
    """Print the contents of the archive. file: `-` for standard input.

    Raises:
        NodeExit: INCOMPLETE if its node would run without a part; BAD_ARCHIVE if it would not run.
    """
    name = "standard input" if file == "-" else shown(Path(file))
    try:
        with _temporary_stage() as stage:
            contents = unpack_verified(file, stage)
            lines, obstacles, unusable_keys = _examine(stage, contents)
    except BadArchive as error:
        raise NodeExit(BAD_ARCHIVE, printable(f"{name} cannot be restored: {error}")) from error
    except OSError as error:
        if error.filename == file:
            raise NodeExit(USAGE, f"{name} cannot be read: {error.strerror}") from error
        reason = f"{name} could not be unpacked in {shown(files.large_temporary_folder())}, so it is not checked"
        raise NodeExit(CANNOT_WRITE, f"{reason}: {error.strerror}. TMPDIR names another folder") from error
    print_fields(lines)
    lacking = [*contents.manifest.missing, *contents.damage, *unusable_keys]
    if obstacles:
        problems = map(printable, (*obstacles, *lacking))
        raise NodeExit(BAD_ARCHIVE, "\n  ".join([f"the node of the archive in {name} would not start:", *problems]))
    if lacking:
        heading = f"the archive in {name} is INCOMPLETE. A restore brings back all but:"
        raise NodeExit(INCOMPLETE, "\n  ".join([heading, *map(printable, lacking)]))
    print(f"the archive in {name} is whole")


@contextmanager
def _temporary_stage() -> Iterator[Path]:
    parent = files.large_temporary_folder().resolve(strict=True)
    stage = parent / f"majula-check-{secrets.token_hex(8)}"
    try:
        files.make_private_folder(stage)
        if files.exposure(stage) or files.exposure_by_folder(stage):
            raise NodeExit(CANNOT_WRITE, f"the disk of {shown(parent)} lets other users read keys: set TMPDIR to another one")
        yield stage
    finally:
        try:
            shutil.rmtree(stage, ignore_errors=True)
        except KeyboardInterrupt:  # also of SIGTERM, which `held_interrupts` does not hold
            shutil.rmtree(stage, ignore_errors=True)
            raise


def _examine(stage: Path, contents: Contents) -> tuple[list[_Line], list[str], list[str]]:
    """The list of the contents, the reasons why the node would not start, and the keys without which it would."""
    manifest = contents.manifest
    data = stage / archive.DATA
    text = (stage / archive.NODE_FILE).read_bytes()
    lines = [*_origin(manifest), *_databases(contents)]
    obstacles = list(damaged_files(data, manifest.node_id, only_fatal=True))
    left_out = list(manifest.left_out)
    unusable_keys: list[str] = []
    try:
        loaded = _load_config(text, stage, manifest)
        obstacles += without_unusable_keys(loaded).refusals
        unusable_keys = [f"a key file: {as_in_archive(warning.message, stage)}" for warning in key_warnings(loaded)]
        given = given_values(text)
        left_out += [f"the shared folder {share['path']}" for share in given.get("files") or ()]
        left_out += [f"the secret {variable}" for variable in archive.secret_variables(given)]
        lines += _identity(data)
        lines += _tokens_and_sites(data, manifest.node_id)
        _load_identity(loaded.config)
    except ConfigError as error:
        obstacles += error.problems or (error.message,)
    lines += [("file", path) for path in sorted({named.path for named in manifest.named_files})]
    lines += [("without", what) for what in left_out]
    return lines, [as_in_archive(obstacle, stage) for obstacle in dict.fromkeys(obstacles)], unusable_keys


# --- what a start reads


@dataclass(frozen=True, slots=True)
class _ArchiveSurroundings(Surroundings):
    """Surroundings in which a path of the configuration leads to an unpacked entry, or to nothing."""

    entries: Mapping[str, Path] = field(default_factory=dict)
    """The unpacked file for each path, as the configuration writes it."""

    def path(self, text: str) -> Path:
        # Short enough for a socket, and equal only for equal paths.
        return self.entries.get(text) or Path(self.directory.anchor, "nonexistent", f"{crc32(ascii(text).encode()):x}")


def _load_config(text: bytes, stage: Path, manifest: Manifest) -> LoadedConfig:
    """Read the node's file without this machine's files and variables, and without the parts that this system cannot run."""
    given = given_values(text)
    data = stage / archive.DATA
    change: Change = {"node_id": manifest.node_id, "data_dir": str(data), "run_dir": "run"}
    if not CAN_FORK_ROLES:
        change["processes"] = "single"
    if not HAS_NGINX:
        change["proxy"] = None
    if not HAS_SHARES:
        change["files"] = None
    written = dict(named_files(given))
    entries = {written[named.place]: stage / named.entry for named in manifest.named_files} | {str(data): data}
    stand_ins = archive.stand_ins(given)
    around = _ArchiveSurroundings({}, files.user_id(), stage, secrets=stand_ins, is_server=False, entries=entries)
    return read_node_config(with_change(text, change), archive.NODE_FILE, around)


def _load_identity(config: NodeConfig) -> None:
    """Raise ConfigError if the node lacks the certificate that it needs, or that is of another key."""
    if has_links(config):
        settings = IdentitySettings(node_id=config.node_id, data_dir=config.data_dir, mode=config.mesh.auth)
        load_identity(settings, secrets.token_bytes)


# --- the list


def _origin(manifest: Manifest) -> Iterator[_Line]:
    age_s = time.time() - manifest.made_at
    age = f"{seconds(age_s)} ago" if age_s >= 0 else f"{seconds(-age_s)} ahead of this machine's clock"
    yield "node", manifest.node_id
    yield "made", f"{rfc3339(manifest.made_at)}, {age}"
    yield "version", manifest.majula


def _databases(contents: Contents) -> Iterator[_Line]:
    for name, messages in contents.stores.items():
        yield "store", f"{name}: {'UNUSABLE' if messages is None else _counted(messages, 'message')}"
    for name, summary in contents.groups.items():
        state = "UNUSABLE" if summary is None else f"{_counted(summary.rows, 'key')}, revision {summary.revision}"
        yield "group", f"{name}: {state}, voters {' '.join(contents.manifest.voters[name])}"


def _identity(data: Path) -> Iterator[_Line]:
    if (data / KEY).exists():
        yield "key", fingerprint(load_keys(data, secrets.token_bytes).public)
    if (authority := load_authority(data)) is not None:
        yield "authority", _counted(len(authority.register.members), "member")
    elif certificate := load_certificates(data)[0]:
        expires_at = read_certificate(certificate).expires_at
        state = "valid until" if time.time() < expires_at else "expired at"
        yield "certificate", f"{state} {rfc3339(expires_at)}"
    if removals := load_removals(data).entries:
        yield "removed", _counted(len(removals), "node")


def _tokens_and_sites(data: Path, node_id: str) -> Iterator[_Line]:
    if tokens := load_file(data / "auth/tokens.json", decode_registry):
        active = sum(1 for token in tokens if token.state(time.time()) == "active")
        yield "tokens", f"{active} active of {len(tokens)}"
    entries = load_file(data / "proxies.json", lambda content: decode_entries(content, node_id))
    if entries is not None and entries.proxies:
        yield "sites", " ".join(sorted({host for proxy in entries.proxies.values() for host in proxy.hosts}))


def _counted(number: int, noun: str) -> str:
    return f"{number} {noun}" if number == 1 else f"{number} {noun}s"
