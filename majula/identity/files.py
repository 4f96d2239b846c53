"""The identity files of a node. All functions block.

<data_dir>/
    identity.key            0600, ed25519, PKCS 8 PEM; made once, never replaced
    boot_epoch              the number of the last start (`majula.identity.boot_epoch`)
    identity/               0700
        node.crt            this node's certificate, issued by the mesh's authority
        authority.crt       the authority's own certificate
        known.json          the first key that was seen for each node id
        removed.json        the keys that the authority has removed (`majula.identity.removals`)
        address.json        the newest notice of the public node's address (`majula.identity.addresses`)
        servers.json        the newest list of further public nodes (`majula.identity.servers`)
    authority/              0700; only if this node is the authority
        authority.key       0600
        register.json       invites and certified nodes (`majula.identity.register`)
        stamp-*             an empty file, made anew with each register

The register names its stamp file and that file's ctime, which no program can set. A register whose stamp does not match has come
from a backup, whatever tool copied it.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path

from msgspec.structs import replace

from majula.datadir import Edited, load_file, replace_stored_file, store_file, store_new_file, without_checksum
from majula.errors import ConfigError
from majula.identity.addresses import AddressBook
from majula.identity.certificate import (
    CertificateError,
    check,
    from_pem,
    is_authority,
    issue,
    key_of,
    make_authority,
    read_certificate,
    to_pem,
)
from majula.identity.keys import SEED_BYTES, NodeKeys
from majula.identity.known import KnownKeys
from majula.identity.register import Authority, Register, decode_register, encode_register
from majula.identity.removals import RemovalList
from majula.identity.servers import ServerBook
from majula.identity.settings import AUTHORITY_REGISTER, NODE_CERTIFICATE, IdentitySettings, Mode
from majula.identity.trust import Identity, Trust
from majula.storage import read_file, sync_directory, write_file
from majula.system import files

RandomBytes = Callable[[int], bytes]

KEY = "identity.key"
AUTHORITY_CERTIFICATE = "identity/authority.crt"
KNOWN = "identity/known.json"
REMOVED = "identity/removed.json"
ADDRESS = "identity/address.json"
SERVERS = "identity/servers.json"
AUTHORITY_KEY = "authority/authority.key"
REGISTER = AUTHORITY_REGISTER
STAMP = "authority/stamp-"


def load_identity(settings: IdentitySettings, random_bytes: RandomBytes) -> Identity:
    """Load the identity of this node. Makes its key if there is none; several processes may do so at once.

    Raises:
        ConfigError: a file cannot be used, or the mode needs a certificate and there is none. It names the file.
    """
    data_dir = Path(settings.data_dir)
    keys = load_keys(data_dir, random_bytes)
    certificate, authority = load_certificates(data_dir)
    mode: Mode
    if settings.mode != "auto":
        mode = settings.mode
    elif certificate:
        mode = "authority"
    else:
        mode = "pinned" if settings.pins else "token"
    own = None
    if mode == "authority":
        if not certificate:
            raise ConfigError(
                f"mesh.auth is authority, and {data_dir / NODE_CERTIFICATE} is not there: `majula cluster init` makes this"
                " node the authority, `majula node join` gets a certificate from it"
            )
        own = read_certificate(certificate)
        if own.key != keys.public or own.node_id != settings.node_id:
            raise ConfigError(
                f"{data_dir / NODE_CERTIFICATE} is that of {own.node_id} with another key, or this node is called"
                f" {settings.node_id} now: put the former {KEY} back, or join again"
            )
    trust = Trust(
        node_id=settings.node_id,
        keys=keys,
        mode=mode,
        token=settings.token,
        pins=settings.pins,
        certificate=certificate,
        authority=authority,
    )
    if mode == "authority":
        trust.removed = load_removals(data_dir).keys()
    elif mode == "token":
        trust.forgotten = _load(data_dir / KNOWN, lambda content: KnownKeys("", content).forgotten()) or {}
    return Identity(keys, trust, mode, own)


def load_removals(data_dir: Path) -> RemovalList:
    """Load the list of removed keys. Without an authority it is empty, and stays so.

    Raises:
        ConfigError: a file cannot be used.
    """
    authority = _authority_key(data_dir)
    return _load(data_dir / REMOVED, partial(RemovalList, authority)) or RemovalList(authority)


def load_address_book(data_dir: Path) -> AddressBook:
    """Load what the node knows of the public node's address. A damaged file counts as none: other nodes have the notice too.

    Raises:
        ConfigError: the authority's certificate cannot be used.
    """
    authority = _authority_key(data_dir)
    with suppress(ConfigError):
        return _load(data_dir / ADDRESS, partial(AddressBook, authority)) or AddressBook(authority)
    return AddressBook(authority)


def load_server_book(data_dir: Path) -> ServerBook:
    """Load the list of further public nodes. A damaged file counts as none: other nodes have the list too.

    Raises:
        ConfigError: the authority's certificate cannot be used.
    """
    authority = _authority_key(data_dir)
    with suppress(ConfigError):
        return _load(data_dir / SERVERS, partial(ServerBook, authority)) or ServerBook(authority)
    return ServerBook(authority)


def _authority_key(data_dir: Path) -> bytes:
    """The public key of the node's authority; empty: it has none."""
    root = _certificate(data_dir / AUTHORITY_CERTIFICATE)
    return key_of(root) if root else b""


def load_keys(data_dir: Path, random_bytes: RandomBytes) -> NodeKeys:
    """Load the node's keys. Makes them if there are none.

    Raises:
        ConfigError: the file cannot be used, or others may read it.
    """
    path = data_dir / KEY
    try:
        keys = _load_private(path, NodeKeys.from_pem)
        if keys is None:
            made = NodeKeys.from_bytes(random_bytes(SEED_BYTES))
            # Another process may have been faster.
            keys = made if store_new_file(path, made.to_pem()) else _load_private(path, NodeKeys.from_pem)
    except OSError as error:
        raise ConfigError(f"{path} cannot be used: {error.strerror}") from error
    if keys is None:
        raise ConfigError(f"{path} was removed while it was read: start again")
    return keys


def load_certificates(data_dir: Path) -> tuple[bytes, bytes]:
    """Load the certificates of this node and of its authority, DER; empty: it has none.

    Raises:
        ConfigError: a file cannot be used, or one is there without the other.
    """
    found = [_certificate(data_dir / name) for name in (NODE_CERTIFICATE, AUTHORITY_CERTIFICATE)]
    if found[0] and not found[1]:
        raise ConfigError(f"{data_dir / AUTHORITY_CERTIFICATE} is missing beside the node's certificate: join again")
    if found[1] and not is_authority(found[1]):
        raise ConfigError(f"{data_dir / AUTHORITY_CERTIFICATE} is not the certificate of an authority")
    return (found[0], found[1]) if found[0] else (b"", b"")


def store_certificates(data_dir: Path, certificate: bytes, authority: bytes) -> None:
    """Keep what the authority has given, DER.

    Raises:
        OSError: it could not be stored.
    """
    # The authority's first: the node's without it would be refused at the next start.
    store_file(data_dir / AUTHORITY_CERTIFICATE, to_pem(authority))
    store_file(data_dir / NODE_CERTIFICATE, to_pem(certificate))


def load_authority(data_dir: Path) -> Authority | None:
    """Load what this node has as the mesh's authority; None: it is not the authority.

    Raises:
        ConfigError: a file cannot be used.
    """
    path = data_dir / AUTHORITY_KEY
    try:
        keys = _load_private(path, NodeKeys.from_pem)
        if keys is None:
            return None
        certificate = _certificate(data_dir / AUTHORITY_CERTIFICATE)
        if not certificate or key_of(certificate) != keys.public:
            raise ConfigError(f"{data_dir / AUTHORITY_CERTIFICATE} is not the certificate of {path}")
        register = _load_private(data_dir / REGISTER, decode_register) or Register()
        if register.stamp and register.stamp not in map(_stamp, data_dir.glob(f"{STAMP}*")):
            register = register.restored()
        return Authority(keys, certificate, register)
    except OSError as error:
        raise ConfigError(f"{path.parent} cannot be read: {error.strerror}") from error
    except CertificateError as error:
        raise ConfigError(f"{path.parent} is damaged ({error}): restore it from a backup") from error


def store_register(data_dir: Path, register: Register) -> None:
    """Store the authority's register. Raises OSError if it cannot; then the old one is unchanged."""
    former = list(data_dir.glob(f"{STAMP}*"))
    stamp = next(path for number in count() if (path := data_dir / f"{STAMP}{number}") not in former)
    write_file(stamp, b"")
    try:
        replace_stored_file(data_dir / REGISTER, encode_register(replace(register, stamp=_stamp(stamp))))
    except OSError:
        files.remove(stamp)  # an empty file fits on a full disk, so each attempt would leave one
        raise
    sync_directory(stamp.parent)
    # Last, so that a crash at any step leaves a register with its stamp.
    for path in former:
        with suppress(OSError):  # the register is stored, and the next change tries again
            files.remove(path)


def _stamp(path: Path) -> str:
    return f"{path.name} {files.mark_of(path)}"


def init_authority(data_dir: Path, node_id: str, random_bytes: RandomBytes, now_wall_s: float) -> Authority:
    """Make this node the authority of a new mesh and issue its own certificate. It finishes an interrupted call.

    Raises:
        ConfigError: this node is an authority already, or a file cannot be used.
    """
    path = data_dir / AUTHORITY_KEY
    node = load_keys(data_dir, random_bytes)
    begun = unfinished_authority(data_dir)
    keys = begun or NodeKeys.from_bytes(random_bytes(SEED_BYTES))
    root = make_authority(keys, serial=random_bytes(16), now_wall_s=now_wall_s)
    own = issue(root, keys, node_id=node_id, key=node.public, serial=random_bytes(16), now_wall_s=now_wall_s)
    register = Register().certified(node_id, node.public.hex(), read_certificate(own).expires_at)
    try:
        if begun is None and not store_new_file(path, keys.to_pem()):
            raise ConfigError(f"{path} exists already: this node is an authority")
        store_register(data_dir, register)
        store_certificates(data_dir, own, root)
    except OSError as error:
        raise ConfigError(f"{path.parent} cannot be written: {error.strerror}") from error
    return Authority(keys, root, register)


def unfinished_authority(data_dir: Path) -> NodeKeys | None:
    """The key that an interrupted `init_authority` has left: its last file is missing, and the register was never used.

    Raises:
        ConfigError: a file cannot be used.
    """
    if _certificate(data_dir / NODE_CERTIFICATE):
        return None
    register = _load(data_dir / REGISTER, decode_register) or Register()
    if len(register.members) > 1 or register != Register(members=register.members, stamp=register.stamp):
        return None
    return _load(data_dir / AUTHORITY_KEY, NodeKeys.from_pem)


def check_identity_file(path: Path, content: bytes) -> None:
    """Raise ValueError if the content of one of these files is invalid."""
    if path.suffix == ".key":
        NodeKeys.from_pem(content)
    elif path.match(NODE_CERTIFICATE) or path.match(AUTHORITY_CERTIFICATE):
        _decode_certificate(path, content)
    elif path.match(KNOWN):
        KnownKeys("", content)
    elif path.match(REMOVED):
        RemovalList(b"", content)
    elif path.match(REGISTER):
        decode_register(content)


def has_foreign_certificate(data_dir: Path) -> bool:
    """Whether the node's certificate is of another key than its own. Changes nothing; other checks name damaged files."""
    try:
        key, stored = (without_checksum(read_file(data_dir / name))[0] for name in (KEY, NODE_CERTIFICATE))
        certificate = read_certificate(_decode_certificate(data_dir / NODE_CERTIFICATE, stored))
        return certificate.key != NodeKeys.from_pem(key).public
    except OSError, ValueError:
        return False


def _certificate(path: Path) -> bytes:
    return _load(path, partial(_decode_certificate, path)) or b""


def _load[T](path: Path, decode: Callable[[bytes], T]) -> T | None:
    try:
        return load_file(path, decode)
    except OSError as error:
        raise ConfigError(f"{path} cannot be read: {error.strerror}") from error


def _decode_certificate(path: Path, content: bytes) -> bytes:
    """A typo in PEM may leave a well-formed certificate: only its signature shows it."""
    try:
        found = from_pem(content)
        if not isinstance(content, Edited):
            return found
        if path.match(AUTHORITY_CERTIFICATE):
            if not is_authority(found):
                raise ValueError("it is not the certificate of an authority")
        elif authority := read_file(path.parents[1] / AUTHORITY_CERTIFICATE):
            own = read_certificate(found)
            check(found, from_pem(authority), node_id=own.node_id, key=own.key, now_wall_s=own.not_before)
    except CertificateError as error:
        raise ValueError(error.message) from None
    return found


def _load_private[T](path: Path, decode: Callable[[bytes], T]) -> T | None:
    if path.exists() and (exposure := files.exposure_of_secret(path)):
        raise ConfigError(f"{path} can be read or written by others {exposure}, and consider who may have read it")
    return load_file(path, decode)
