"""Load a node's file: read, check, and fill in the defaults."""

from __future__ import annotations

import dataclasses
import os
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal

from msgspec.structs import replace

from majula.auth.tokens import Secret
from majula.config import files, rundir
from majula.config.channels import channel_name
from majula.config.checks import rules
from majula.config.checks.file_names import check_file_names
from majula.config.checks.policy_warnings import warn_of_policy
from majula.config.decode import Places, decode, decode_node
from majula.config.document import Located, Mark, Problems, quote, read_document
from majula.config.issuers import check_issuers, check_key, warn_of_issuers
from majula.config.nats import check_nats
from majula.config.plain import plain_values
from majula.config.schema.issuers import TokenIssuer
from majula.config.schema.node import Channel, Gateway, MeshOptions, NodeConfig, Tls
from majula.config.schema.signaling_server import (
    DEFAULT_SERVER_FILE,
    SignalingServerConfig,
    check_server,
    is_server_file,
    node_of,
)
from majula.config.stores import check_stores, warn_of_stores
from majula.config.tokens import check_secret, check_tokens, other_secrets, warn_of_tokens
from majula.config.values import name as checked_name
from majula.config.values import public_key
from majula.errors import ConfigError, ConfigProblem
from majula.system import lacks_pidfd
from majula.system.files import user_id
from majula.wire.saved_text import decode_saved

DEFAULT_NAME = "<default>"
"""The file name of the built-in configuration in messages."""

DEFAULT_NODE_FILE = """\
# The built-in configuration: one node with one gateway, on this machine only.
node_id: node1

majula_servers:
  - port: 18080
    auth: none
"""
"""The built-in configuration, the text of `cluster_configs/single.yaml`."""

_MISSPELLED_REFERENCE = re.compile(r"\s*(?:file|env)\s*:.*|.*\.(?:secret|key|txt|pem)", re.IGNORECASE)

_TEMPLATE_VARIABLE = re.compile(r"\$[{(]?([A-Za-z_][A-Za-z0-9_]*)[})]?")

_NATS_FILES = {"ca_file": False, "cert_file": False, "key_file": True, "credentials_file": True}  # whether each is a secret

KeyPlace = tuple[Literal["token_issuers", "tokens"], int]
"""An entry that has a key or a secret: its section, and its position there."""


@dataclass(frozen=True, slots=True)
class LoadedConfig:
    """A node's configuration, every default filled in, every path absolute."""

    config: NodeConfig
    located_warnings: tuple[ConfigProblem, ...]
    """What the operator should know, although a node starts with it."""
    source: str
    """Name of the file, `DEFAULT_NAME` for the built-in configuration."""
    located_refusals: tuple[ConfigProblem, ...] = ()
    """Reasons why a node must not start with it (exit code 78)."""
    text: bytes = field(default=b"", repr=False)
    """The file, byte for byte. May contain secrets."""
    given: dict[str, Any] = field(default_factory=dict, repr=False)
    """The plain values in the file, without defaults. May contain secrets."""
    secret_variables: tuple[str, ...] = ()
    """Names of the environment variables that secrets were read from."""
    path: Path | None = None
    """The file, absolute; None: the built-in configuration."""
    own_paths: tuple[str, ...] = ()
    """`path`, and the files and folders that it names for secrets, keys and data."""
    unreadable_tls: dict[Tls, tuple[ConfigProblem, ...]] = field(default_factory=dict)
    """Why the files of a listener's certificate cannot be used. That listener stays closed."""
    missing_keys: dict[str, ConfigProblem] = field(default_factory=dict)
    """The warnings about issuers whose key file is missing, by reference (`file:PATH`). Such an entry admits nobody."""
    secret_files: tuple[str, ...] = ()
    """The files that `file:` names for secrets. A start is refused if other users have access to one."""
    token_files: tuple[str, ...] = ()
    """Those of `secret_files` that `tokens` names. A running node follows their changes."""
    issuer_files: tuple[str, ...] = ()
    """The files with the keys of issuers. A running node follows their changes too."""
    unusable_keys: dict[KeyPlace, ConfigProblem] = field(default_factory=dict)
    """The refusals about files with keys of issuers and secrets of tokens. See `majula.config.unusable_keys`."""

    @property
    def warnings(self) -> tuple[str, ...]:
        """A line for each warning, ``file:line:column: message``."""
        return tuple(map(str, self.located_warnings))

    @property
    def refusals(self) -> tuple[str, ...]:
        """A line for each refusal, in the form of `warnings`."""
        return tuple(map(str, self.located_refusals))

    def secrets(self) -> dict[str, str]:
        """The secrets that the file refers to, by reference (`file:PATH`, `env:NAME`)."""
        found = [(self.given.get("token", ""), self.config.token)]
        if self.config.nats is not None:
            found.append((self.given["nats"].get("password", ""), self.config.nats.password))
        found += [(written, entry.key) for written, entry in self.issuer_keys()]
        written_tokens = (entry["secret"] for entry in self.given.get("tokens", ()))
        found += zip(written_tokens, (entry.secret for entry in self.config.tokens), strict=True)
        found.sort(key=lambda pair: bool(pair[1]))  # one file may be fit for an entry, and unfit for another
        return {name: secret for name, secret in found if is_reference(name)}

    def issuer_keys(self) -> list[tuple[str, TokenIssuer]]:
        """The entries of `token_issuers`, each after its `key` as the file has it."""
        written = [entry["key"] for entry in self.given.get("token_issuers", ())]
        return list(zip(written, self.config.token_issuers, strict=True))


@dataclass(frozen=True, slots=True)
class Surroundings:
    """Inputs of a configuration besides its file."""

    environment: Mapping[str, str] = field(repr=False)
    """The environment variables, for `env:NAME` and for the default of `run_dir`."""
    uid: int
    """The user id, for the default of `run_dir`."""
    directory: Path
    """Base of relative paths."""
    secrets: Mapping[str, str] = field(default_factory=dict, repr=False)
    """Secrets that were read before, by reference; they are not read again."""
    node_id: str = ""
    """The id of a running node whose file has none."""
    is_server: bool | None = None
    """Whether the file must be that of a signaling server or of a node; None: its keys decide."""

    @staticmethod
    def own(environment: Mapping[str, str] | None = None, uid: int | None = None, directory: Path | None = None) -> Surroundings:
        """The surroundings of this process, except for the values that are given."""
        return Surroundings(
            os.environ if environment is None else environment,
            user_id() if uid is None else uid,
            (Path.cwd() if directory is None else directory).absolute(),
        )

    def path(self, text: str) -> Path:
        """What a path of the file means: see `files.expanded`."""
        return files.expanded(text, self.directory, self.environment, self.uid)


def load_node_config(
    path: Path | None = None,
    *,
    text: bytes | None = None,
    environment: Mapping[str, str] | None = None,
    uid: int | None = None,
    directory: Path | None = None,
    keeps_name: bool = True,
    is_server: bool | None = None,
) -> LoadedConfig:
    """Read and check a node's file.

    Args:
        path: the file; None: the built-in configuration, `DEFAULT_NODE_FILE`.
        text: the text to use in place of the file's content.
        environment, uid, directory: see `Surroundings`; None: those of this process.
        keeps_name: if the file has no `node_id`, store the generated one for the next start.
        is_server: see `Surroundings`.
    Raises:
        ConfigError: `problems` has all problems, as ``file:line:column: message``.
    """
    around = dataclasses.replace(Surroundings.own(environment, uid, directory), is_server=is_server)
    if path is None:
        built_in = DEFAULT_SERVER_FILE if is_server else DEFAULT_NODE_FILE
        if not is_server and lacks_pidfd():
            built_in += "processes: single\n"
        return read_node_config(built_in.encode(), DEFAULT_NAME, around, keeps_name=keeps_name)
    name = files.shown(path)
    loaded = read_node_config(read_file(path) if text is None else text, name, around, keeps_name=keeps_name)
    loaded = dataclasses.replace(
        loaded, path=around.directory / path, own_paths=(*loaded.own_paths, str(around.directory / path))
    )
    token = loaded.given.get("token")
    nats = loaded.config.nats
    in_file = {}
    if not is_reference(token) and token and not rules.token_weakness(token):
        in_file["token"] = "the token"  # noqa: S105 - words for the warning
    if nats and nats.password and not is_reference(loaded.given["nats"]["password"]):
        in_file["password"] = "nats.password"  # noqa: S105 - as above
    if any(entry.algorithm == "HS256" and not is_reference(written) for written, entry in loaded.issuer_keys()):
        in_file["key"] = "the secret of an issuer"
    if in_file and (exposure := files.exposure_of(path)):
        command = exposure.command if exposure.command.isprintable() else ascii(exposure.command)
        advice = exposure._replace(command=command).advice
        exposed = [
            ConfigProblem(f"other users can read {secret} in this file: {advice}, or use {key}: file:PATH", name)
            for key, secret in in_file.items()
        ]
        loaded = dataclasses.replace(loaded, located_warnings=(*loaded.located_warnings, *exposed))
    return loaded


def read_node_config(data: bytes, name: str, around: Surroundings, *, keeps_name: bool = False) -> LoadedConfig:
    """Read and check the text of a node's file.

    Args:
        name: the file's name, for messages.
        keeps_name: as in `load_node_config`.
    Raises:
        ConfigError: `problems` has all problems.
    """
    problems = Problems()
    places = Places()
    tree = read_document(data, problems)
    if tree is None and not problems.found:
        tree = Located(None, Mark(1, 1))
    given = (plain_values(tree) or {}) if tree is not None else {}
    config = None if tree is None else _decode(tree, problems, places, around)
    variables: tuple[str, ...] = ()
    public_keys: list[str] = []
    secrets: list[str] = []
    if config is not None:
        secrets = [config.token]
        public_keys = [config.signaling_server.key, *(peer.key for peer in config.mesh.peers)]
        if not config.node_id and not problems.found:
            if keeps_name:
                read_node_config(data, name, around)  # an invalid file must not leave a stored name behind
            config = replace(config, node_id=around.node_id or _name(config, around.directory, keeps_name, problems))
        token, variables = _resolve_secret(config.token, places.mark("token"), around, problems)
        config = replace(config, token=token)
        if (nats := config.nats) is not None:
            check_nats(nats, places, problems)
            if config.majula_servers and all(entry.native.unix == "off" for entry in config.majula_servers):
                problems.add(places.mark("nats"), "the bridge needs a gateway with a Unix socket: remove one 'unix: off'")
            secrets.append(nats.password)
            password, read = _resolve_secret(nats.password, places.mark("nats", "password"), around, problems)
            config = replace(config, nats=replace(nats, password=password))
            variables += read
        check_issuers(config, places, problems)
        secrets += [entry.key for entry in config.token_issuers if entry.algorithm == "HS256"]
        public_keys += [entry.key for entry in config.token_issuers if entry.algorithm != "HS256"]
        check_tokens(config, places, problems)
        variables += _variables_of_entries(config, places, around, problems)
        config = _resolve_keys(config, places, around, problems)
        config = _resolve_rules(config)
        rules.check_node(config, places, problems)
        config = _fill_in(config, around)
        rules.check_raft(config, places, problems)
        check_stores(config, places, problems)
        check_file_names(config, places, problems)
        rules.check_sockets(config, places, problems)
    if config is None or problems.found:
        raise ConfigError.of(problems.in_file(name))
    warned = Problems()
    refused = Problems()
    token_files = _files_of([entry.secret for entry in config.tokens], around)
    issuer_files = _files_of([entry.key for entry in config.token_issuers], around)
    keys = _KeyProblems(config, places, name, refused)
    config = _resolve_tokens(_resolve_issuers(config, around, keys), around, keys)
    rules.warn(config, places, warned)
    warn_of_tokens(config, places, warned)
    warn_of_issuers(config, places, warned)
    _warn_of_folders(config, places, warned)
    warn_of_policy(config, places, warned)
    warn_of_stores(config, places, warned)
    rules.refuse_start(config, places, refused)
    _check_client_files(config, places, warned, refused)
    return LoadedConfig(
        config=config,
        located_warnings=(*warned.in_file(name), *keys.missing.values()),
        source=name,
        located_refusals=(*dict.fromkeys(keys.of_files.values()), *refused.in_file(name)),
        text=data,
        given=given,
        secret_variables=variables,
        own_paths=_own_paths(config, (*_files_of([*secrets, *public_keys], around), *token_files)),
        unreadable_tls=_unreadable_tls(config, places, name),
        missing_keys=keys.missing,
        secret_files=(*_files_of(secrets, around), *token_files),
        token_files=token_files,
        issuer_files=issuer_files,
        unusable_keys=keys.of_files,
    )


def read_file(path: Path) -> bytes:
    """The file; only its beginning if it is too long.

    Raises:
        ConfigError: it cannot be read.
    """
    try:
        return files.read_limited(path)
    except (OSError, ValueError) as error:  # ValueError: a NUL in the path
        reason = error.strerror if isinstance(error, OSError) else str(error)
        raise ConfigError.of([ConfigProblem(f"cannot read the file: {reason}", files.shown(path))]) from error


def read_regular_file(path: Path) -> bytes:
    """Read a file as `read_file` does, but refuse a pipe: reading one would block until somebody writes to it."""
    if os.path.exists(path) and not os.path.isfile(path):
        raise ConfigError.of([ConfigProblem("this is not a regular file", files.shown(path))])
    return read_file(path)


def is_reference(value: object) -> bool:
    """Whether a secret is a reference, `file:PATH` or `env:NAME`."""
    return isinstance(value, str) and value.startswith(("file:", "env:"))


def _decode(tree: Located, problems: Problems, places: Places, around: Surroundings) -> NodeConfig | None:
    def locate(text: str) -> str:
        return str(around.path(text))

    keys = tree.value if isinstance(tree.value, dict) else {}
    if "node_id" in keys:
        keys["node_id"] = _resolve_node_id(keys["node_id"], around.environment, problems)
    if not (is_server_file(keys) if around.is_server is None else around.is_server):
        return decode_node(tree, problems, places, rules.STRUCT_CHECKS, locate)
    if foreign := (keys.keys() & NodeConfig.__struct_encode_fields__).difference(SignalingServerConfig.__struct_encode_fields__):
        for key in sorted(foreign):
            problems.add(
                keys[key].mark, f"only a node has {quote(key)}: `majula config template signaling` shows a server's keys"
            )
        return None
    tree = Located({}, tree.mark) if tree.value is None else tree
    server = decode(SignalingServerConfig, tree, problems, places, {}, locate=locate)
    if server is None:
        return None
    check_server(server, places, problems)
    return node_of(server)


def _resolve_node_id(given: Located, environment: Mapping[str, str], problems: Problems) -> Located:
    """The value of `node_id`, with the name in place of `env:NAME`. The variable stays set, as a name is no secret."""
    text = given.value if isinstance(given.value, str) else ""
    variable = text.removeprefix("env:")
    if found := _TEMPLATE_VARIABLE.search(text):
        problem = f"{quote(found[0])} is not replaced here: `node_id: env:{found[1]}` takes the whole name from the environment"
    elif variable == text:
        return given
    elif not variable:
        problem = "expected env:NAME"
    elif not environment.get(variable):
        problem = f"the environment variable {quote(variable)}, which should have the node's name, is not set or empty"
    else:
        try:
            return Located(checked_name(environment[variable]), given.mark)
        except ValueError as error:
            problem = f"the environment variable {quote(variable)} has no valid name: {error}"
    problems.add(given.mark, problem)
    return Located(None, given.mark, is_broken=True)


def _name(config: NodeConfig, base: Path, keeps: bool, problems: Problems) -> str:
    """The name is stored in `data_dir`. The default of `data_dir` depends on the name, so then the file is one directory above.
    Two starts without a name in one working directory are therefore the same node, and the second is refused."""
    directory = base / (config.data_dir or "majula-data")
    try:
        return files.stored_name(directory / "node_id", makes=keeps)
    except ValueError as error:
        problems.add(Mark(1, 1), str(error))
        return "node"


def _resolve_secret(given: str, mark: Mark, around: Surroundings, problems: Problems) -> tuple[str, tuple[str, ...]]:
    """The secret in place of its reference, and the environment variables that were read."""
    kind, _, rest = given.partition(":")
    if given in around.secrets:
        return around.secrets[given], ()
    if kind == "file" and rest:
        try:
            return files.read_secret(around.path(rest)), ()
        except ValueError as error:
            problems.add(mark, str(error))
    elif kind == "env" and rest:
        secret = around.environment.get(rest, "")
        if not secret:
            problems.add(mark, f"the environment variable {quote(rest)} is not set or empty")
        return secret, (rest,)
    elif is_reference(given):
        problems.add(mark, "expected file:PATH or env:NAME")
    return given, ()


def _variables_of_entries(config: NodeConfig, places: Places, around: Surroundings, problems: Problems) -> tuple[str, ...]:
    """The environment variables with keys of issuers and secrets of tokens. Reports those that are not set."""
    written = [(entry.key, places.mark("token_issuers", at, "key")) for at, entry in enumerate(config.token_issuers)]
    written += [(entry.secret, places.mark("tokens", at, "secret")) for at, entry in enumerate(config.tokens)]
    variables: tuple[str, ...] = ()
    for reference, mark in written:
        if reference.startswith("env:"):
            variables += _resolve_secret(reference, mark, around, problems)[1]
    return variables


@dataclass(slots=True)
class _KeyProblems:
    """Why keys of issuers and secrets of tokens cannot be used.

    Args:
        written: the configuration with its references. source: the name of its file.
        refused: gets the problems that have nothing to do with a key file.
    """

    written: NodeConfig
    places: Places
    source: str
    refused: Problems
    of_files: dict[KeyPlace, ConfigProblem] = field(default_factory=dict)
    missing: dict[str, ConfigProblem] = field(default_factory=dict)

    def add(self, message: str, *entries: KeyPlace) -> None:
        """Report a problem at the first entry. It makes all of them unusable."""
        if self.has_file(entries[0]):
            self.of_files |= dict.fromkeys(entries, self._problem(message, entries[0]))
        else:
            self.refused.add(self._mark(entries[0]), message)

    def has_file(self, entry: KeyPlace) -> bool:
        return self._reference(entry).startswith("file:")

    def add_missing(self, message: str, entry: KeyPlace) -> None:
        self.missing[self._reference(entry)] = self._problem(message, entry)

    def _problem(self, message: str, entry: KeyPlace) -> ConfigProblem:
        mark = self._mark(entry)
        return ConfigProblem(message, self.source, mark.line, mark.column)

    def _mark(self, entry: KeyPlace) -> Mark:
        return self.places.mark(*entry, "secret" if entry[0] == "tokens" else "key")

    def _reference(self, entry: KeyPlace) -> str:
        section, at = entry
        return self.written.tokens[at].secret if section == "tokens" else self.written.token_issuers[at].key


def _resolve_tokens(config: NodeConfig, around: Surroundings, problems: _KeyProblems) -> NodeConfig:
    """The configuration with the secrets of tokens in place of references. An unusable one is a refusal and becomes empty, for
    the same reason as in `_resolve_issuers`.

    A secret that two files have is unusable in both, as either may be the wrong one. Otherwise the clients of one entry would get
    the rights of the other. Variables go first, so a file cannot take the secret of one.
    """
    taken = other_secrets(config)
    secrets: dict[KeyPlace, str] = {("token_issuers", at): entry.key for at, entry in enumerate(config.token_issuers)}
    for at, entry in sorted(enumerate(config.tokens), key=lambda pair: problems.has_file(("tokens", pair[0]))):
        secret = ""
        try:
            secret = _token_secret(entry.secret, around)
            with _naming_file(entry.secret, around):
                check_secret(secret, taken)
        except ValueError as error:
            sharing = [place for place, other in secrets.items() if secret and Secret(other) == Secret(secret)]
            sharing = list(filter(problems.has_file, sharing))
            problems.add(f"the secret of {quote(entry.name)} cannot be used: {error}", ("tokens", at), *sharing)
            secrets |= dict.fromkeys(sharing, "")
        else:
            taken[secret] = f"the secret of {quote(entry.name)}"
            secrets["tokens", at] = secret
    return replace(
        config,
        token_issuers=tuple(replace(entry, key=secrets["token_issuers", at]) for at, entry in enumerate(config.token_issuers)),
        tokens=tuple(replace(entry, secret=secrets.get(("tokens", at), "")) for at, entry in enumerate(config.tokens)),
    )


def _token_secret(reference: str, around: Surroundings) -> str:
    """The secret as clients read it: the whole text, without white space around it. Raises ValueError with the problem."""
    kind, _, place = reference.partition(":")
    if reference in around.secrets:
        return around.secrets[reference].strip()
    return (around.environment[place] if kind == "env" else files.read_secret(around.path(place), is_wrapped=True)).strip()


def _resolve_issuers(config: NodeConfig, around: Surroundings, problems: _KeyProblems) -> NodeConfig:
    """The configuration with the keys of issuers in place of references.

    An unusable key becomes empty, and leaves the file readable: a config actor that could not read the newest revision after its
    restart would go back to the issuers of the node's start.
    """
    entries = []
    for at, entry in enumerate(config.token_issuers):
        key = ""
        try:
            key = _issuer_key(entry, around)
        except FileNotFoundError as error:
            effect = f"this entry of {quote(entry.name)} admits nobody: put the key there"
            problems.add_missing(f"{error} is missing, so {effect}", ("token_issuers", at))
        except ValueError as error:
            problems.add(str(error), ("token_issuers", at))
        entries.append(replace(entry, key=key))
    return replace(config, token_issuers=tuple(entries))


def _issuer_key(entry: TokenIssuer, around: Surroundings) -> str:
    """The checked key. Raises FileNotFoundError with the name of the file, and ValueError with the text of another problem."""
    key = entry.key
    if key.startswith("file:"):
        path = around.path(key.removeprefix("file:"))
        if key in around.secrets:
            key = around.secrets[key]
        else:
            key = _read_key(path, is_secret=entry.algorithm == "HS256") if os.path.exists(path) else ""
        if not key:
            raise FileNotFoundError(files.shown(path))
    elif key.startswith("env:"):
        key = around.secrets.get(key, around.environment.get(key.removeprefix("env:"), ""))
        if not key:  # the stand-in of a backup, which does not have the node's environment
            return ""
    elif _MISSPELLED_REFERENCE.fullmatch(key) or os.path.isfile(around.directory / key):
        raise ValueError("this looks like the place of a key, and would itself be the secret: write file:PATH or env:NAME")
    with _naming_file(entry.key, around):
        check_key(entry.algorithm, key)
    return key


@contextmanager
def _naming_file(reference: str, around: Surroundings) -> Iterator[None]:
    """Put the path of `file:PATH` before the text of a ValueError about the file's content."""
    try:
        yield
    except ValueError as error:
        if not reference.startswith("file:"):
            raise
        raise ValueError(f"{files.shown(around.path(reference.removeprefix('file:')))}: {error}") from None


def _read_key(path: Path, *, is_secret: bool) -> str:
    """The file without its last line breaks. Raises ValueError with the text of the problem."""
    try:
        # All lines of a secret too: the first line of a misplaced key in PEM would be a secret that everybody knows.
        text = files.read_secret(path, is_wrapped=True) if is_secret else decode_saved(read_regular_file(path), "replace")
    except ConfigError as error:
        problem = error.located[0]
        raise ValueError(f"{problem.file}: {problem.message}") from None
    if not text.strip():
        raise ValueError(f"{files.shown(path)} is empty")
    return text.rstrip("\r\n")


def _resolve_keys(config: NodeConfig, places: Places, around: Surroundings, problems: Problems) -> NodeConfig:
    """The configuration with the public keys in place of references to files."""

    def resolved(key: str, *place: str | int) -> str:
        if not key.startswith("file:"):
            return key
        try:
            path = around.path(key.removeprefix("file:"))
            key = public_key(decode_saved(read_file(path), "replace").strip())
            if key.startswith("file:"):
                raise ValueError(f"{quote(str(path))} contains no public key")
        except ConfigError as error:
            problems.add(places.mark(*place, "key"), error.located[0].message)
        except ValueError as error:
            problems.add(places.mark(*place, "key"), str(error))
        return key

    peers = tuple(replace(peer, key=resolved(peer.key, "mesh", "peers", at)) for at, peer in enumerate(config.mesh.peers))
    server = replace(config.signaling_server, key=resolved(config.signaling_server.key, "signaling_server"))
    return replace(config, mesh=replace(config.mesh, peers=peers), signaling_server=server)


def _resolve_rules(config: NodeConfig) -> NodeConfig:
    """The configuration in which only tunnels of other nodes' ports have `at`."""
    rules = tuple(replace(rule, at="") if rule.at == config.node_id else rule for rule in config.tunnel.rules)
    return replace(config, tunnel=replace(config.tunnel, rules=rules))


def _unreadable_tls(config: NodeConfig, places: Places, source: str) -> dict[Tls, tuple[ConfigProblem, ...]]:
    """The certificates of listeners that cannot be read, or whose private keys other users can read."""
    problems: dict[Tls, Problems] = {}
    found: list[tuple[Tls | str | None, tuple[str | int, ...]]] = [
        (gateway.tls, ("majula_servers", at, "tls")) for at, gateway in enumerate(config.majula_servers)
    ]
    found += [(channel.tcp.tls, ("channels", at, "tcp", "tls")) for at, channel in enumerate(config.channels)]
    for tls, place in found:
        if not isinstance(tls, Tls):
            continue
        for name, path, is_secret in (("cert_file", tls.cert_file, False), ("key_file", tls.key_file, True)):
            reason = files.unusable(Path(path), is_secret=is_secret)
            if reason:
                problems.setdefault(tls, Problems()).add(places.mark(*place, name), reason)
    return {tls: its.in_file(source) for tls, its in problems.items()}


def _check_client_files(config: NodeConfig, places: Places, warned: Problems, refused: Problems) -> None:
    """Refuse private files that other users can read. A missing one costs only its feature, whose role keeps trying."""
    for place, (path, is_secret) in client_files(config).items():
        if reason := files.unusable(Path(path), is_secret=False):
            warned.add(places.mark(*place), reason)
        elif reason := files.unusable(Path(path), is_secret=is_secret):
            refused.add(places.mark(*place), reason)


def client_files(config: NodeConfig) -> dict[tuple[str, str], tuple[str, bool]]:
    """The files for connections to NATS and to the signaling server, by section and key: the path, and whether it is secret."""
    found = {("nats", name): (getattr(config.nats, name, ""), is_secret) for name, is_secret in _NATS_FILES.items()}
    if config.signaling_server.enabled:
        found["signaling_server", "ca_file"] = (config.signaling_server.ca_file, False)
    return {place: file for place, file in found.items() if file[0]}


def _files_of(values: list[str], around: Surroundings) -> tuple[str, ...]:
    """The paths of those values that are `file:PATH`."""
    found = []
    for value in values:
        if value.startswith("file:"):
            with suppress(ValueError):  # `refusals` has the invalid path of an issuer's key
                found.append(str(around.path(value.removeprefix("file:"))))
    return tuple(found)


def _own_paths(config: NodeConfig, referenced: tuple[str, ...]) -> tuple[str, ...]:
    found = [config.data_dir, config.run_dir, config.proxy.ca_file, config.signaling_server.ca_file]
    found += [getattr(config.nats, name, "") for name in _NATS_FILES]
    found += [group.dbpath for group in config.raft]
    found += referenced
    for tls in (*(one.tls for one in config.majula_servers), *(one.tcp.tls for one in config.channels)):
        if isinstance(tls, Tls):
            found += (tls.cert_file, tls.key_file)
    found += [config.proxy.acme.ca_file] if config.proxy.acme else []
    for certificate in config.proxy.certificates:
        found += (certificate.cert_file, certificate.key_file)
    return tuple(path for path in found if path)


def _warn_of_folders(config: NodeConfig, places: Places, warned: Problems) -> None:
    """Warn of shared folders that are missing, or overlap the node's own.

    It is only a warning, because a disk may be mounted later.
    """
    for at, shared in enumerate(config.files):
        if not os.path.isdir(shared.path):
            warned.add(
                places.mark("files", at, "path"), f"{quote(shared.path)} is not a folder: create it, or its transfers fail"
            )
        root = Path(os.path.realpath(shared.path))
        for key, folder in (("data_dir", config.data_dir), ("run_dir", config.run_dir)):
            own = Path(os.path.realpath(folder))
            if own.is_relative_to(root) or root.is_relative_to(own):
                advice = f"it overlaps the node's {key} {quote(folder)}; share another folder"
                warned.add(places.mark("files", at, "path"), f"{quote(shared.path)} serves nothing: {advice}")


def _fill_in(config: NodeConfig, around: Surroundings) -> NodeConfig:
    """Fill in defaults that depend on other values or on the surroundings."""
    data_dir = config.data_dir or str(around.directory / f"majula-data/{config.node_id}")
    # The real path: a data directory with two names has one run directory, so that a second start is refused.
    run_dir = config.run_dir or rundir.default_run_dir(config.node_id, os.path.realpath(data_dir), around.environment, around.uid)
    gateways = config.majula_servers or (Gateway(port=18080, limits=config.limits),)
    if config.mesh.auth == "auto" and files.has_certificate(data_dir):
        config = replace(config, mesh=replace(config.mesh, auth="authority"))
    return replace(
        config,
        data_dir=data_dir,
        run_dir=run_dir,
        majula_servers=tuple(_fill_in_gateway(entry, run_dir) for entry in gateways),
        channels=tuple(_fill_in_channel(channel, config.mesh) for channel in config.channels),
        raft=tuple(replace(group, dbpath=group.dbpath or group.default_dbpath(data_dir)) for group in config.raft),
    )


def _fill_in_channel(channel: Channel, mesh: MeshOptions) -> Channel:
    return replace(
        channel,
        name=channel_name(channel),
        heartbeat_s=channel.heartbeat_s or mesh.heartbeat_s,
        dead_after_s=channel.dead_after_s or mesh.dead_after_s,
    )


def _fill_in_gateway(gateway: Gateway, run_dir: str) -> Gateway:
    unix = gateway.native.unix or rundir.native_socket(run_dir, gateway.port)
    return replace(gateway, native=replace(gateway.native, unix=unix))
