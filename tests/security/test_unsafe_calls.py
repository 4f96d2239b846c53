"""A65: what a program should not call, it does not call; each exception is argued here.

Two looks at the sources: bandit with all its tests but those in `SKIPPED`, and a search of our own for the words of `GATE`, which
also finds what bandit takes for harmless.
"""

from __future__ import annotations

import ast
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.source_tree import ROOT, product_sources

SKIPPED = {
    "B101": "assert: states what holds by construction; what a peer sends is never asserted",
    "B105": "a text that is called token or secret: names of headers, variables and events; A62 looks for real ones",
    "B106": "the same as an argument: an empty text, for none",
    "B107": "the same as a default",
    "B404": "that subprocess is imported says nothing; B602 to B607 look at each call",
}

ARGUED = {
    # All addresses.
    ("actors/io/loopback.py", "B104"): "the remote address of a listener, in a question to the kernel",
    ("actors/io/resolving.py", "B104"): "compared with, not bound to",
    ("api/cli/control.py", "B104"): "compared with, not bound to",
    ("api/console_address.py", "B104"): "compared with, not bound to",
    ("majula/config/families.py", "B104"): "only where the configuration asks for all addresses",
    ("majula/config/moving.py", "B104"): "compared with, not bound to",
    ("majula/config/checks/reach.py", "B104"): "compared with, not bound to",
    ("majula/config/checks/rules.py", "B104"): "compared with, not bound to",
    ("majula/config/schema/signaling.py", "B104"): "a public node, unless its address is loopback or it has `bind`",
    (
        "majula/config/schema/signaling_server.py",
        "B104",
    ): "the default of a server for other machines; refused without authentication",
    (
        "majula/config/changes/tunnels.py",
        "B104",
    ): "the user has written `:PORT` or `*:PORT`, which needs `tunnel.listen` or `admin`",
    ("majula/proxy/settings.py", "B104"): "the IPv4 half of a configured `[::]`",
    ("majula/signaling/settings.py", "B104"): "the IPv4 half of a configured `::`",
    ("majula/system/sockets/other.py", "B104"): "a probe whether a port is free; it never listens",
    # Folders for temporary files.
    ("api/local_sockets.py", "B108"): "the user's directory below /tmp; its owner is checked before use",
    ("api/sdk/address.py", "B108"): "as above",
    ("majula/system/files/linux.py", "B108"): "as above",
    ("majula/system/files/macos.py", "B108"): "as above",
    ("majula/system/files/posix.py", "B108"): "a directory made by mkdtemp in it",
    ("majula/testing/node.py", "B108"): "a directory made by mkdtemp in it",
    ("majula/system/linux.py", "B108"): "a file without a name, by O_TMPFILE",
    # Pickles.
    ("majula/actorsystem/thespian/pickling.py", "B403"): "the one place that reads pickles of others: by an allow-list, see A59",
    ("majula/actorsystem/thespian/pickling.py", "B301"): "a system with the capability `plain_messages`, which a node never has",
    ("majula/system/programs/worker.py", "B403"): "between a command and its own child, through private pipes",
    ("majula/system/programs/worker.py", "B301"): "the same",
    ("api/sdk/children.py", "B403"): "a worker pickles its handler, and jobs that it has decoded, for its own children",
    ("api/sdk/child.py", "B403"): "between a worker and its own child, by private pipes; no payload is read as a pickle",
    ("api/sdk/child.py", "B301"): "the same",
    # Numbers that can be predicted.
    ("actors/io/nats.py", "B311"): "the order of the configured servers, and jitter",
    ("actors/link/actor.py", "B311"): "jitter of dialing",
    ("actors/raft/member.py", "B311"): "jitter of elections, and the identity of a group, which it shows to all",
    ("actors/router/actor.py", "B311"): "numbers of sessions between routers, and jitter: they only have to differ",
    ("actors/signaling/client.py", "B311"): "jitter",
    ("actors/transfer/actor.py", "B311"): "jitter",
    ("api/sdk/raft_group.py", "B311"): "jitter",
    ("api/sdk/renewal.py", "B311"): "jitter",
    ("api/sdk/retries.py", "B311"): "jitter",
    ("api/sdk/session.py", "B311"): "jitter, and numbers of flows as below",
    ("majula/gateway/raft/requests.py", "B311"): "its argument `random`, which in a node is the system's",
    ("majula/gateway/switch.py", "B311"): "numbers of flows: they have to differ, whoever knows one can do nothing with it (A15)",
    ("majula/testing/processes.py", "B311"): "a free port for a test",
    # Programs. None is started by a shell.
    ("actors/proxy/acme.py", "B603"): "our own interpreter with fixed arguments; the order goes by a pipe",
    ("actors/proxy/authorities.py", "B603"): "`openssl rehash` of a folder that the node has made",
    ("actors/proxy/authorities.py", "B607"): "from the node's PATH, as nginx is",
    ("actors/proxy/nginx.py", "B603"): "nginx, with files that the node has written",
    ("api/cli/demo.py", "B603"): "our own interpreter and a path of our own",
    ("api/cli/ssh_config.py", "B603"): "the user's ssh with the user's options; the name of the node is checked, and follows --",
    ("majula/admin/machine/restart.py", "B603"): "our own interpreter with fixed code; the folders are its arguments",
    ("majula/runner/next_start.py", "B603"): "our own interpreter with fixed code",
    ("majula/runner/watchdog.py", "B603"): "our own interpreter",
    ("majula/system/process/linux.py", "B606"): "our own interpreter",
    ("majula/system/programs/job.py", "B603"): "the command that the user has given to `elect join` or `raft lock`",
    ("majula/system/programs/posix.py", "B603"): "our own interpreter",
    ("majula/system/programs/posix.py", "B606"): "our own interpreter",
    ("majula/system/programs/windows.py", "B603"): "our own interpreter",
    ("majula/system/services/shared.py", "B603"): "programs of systemd, launchctl, or schtasks by an absolute path",
    # SQL from text.
    ("majula/raft/sqlite.py", "B608"): "only names of tables, which are constants; values are parameters",
}

GATE = {
    "import": {"pickle", "cPickle", "dill", "marshal", "shelve", "cloudpickle", "xml", "telnetlib", "ftplib"},
    "call": {
        "eval", "exec", "compile", "__import__", "loads:pickle", "loads:marshal", "system", "popen", "getoutput", "md5", "sha1",
        "load:yaml", "full_load", "unsafe_load", "mktemp", "tempnam", "_create_unverified_context", "wrap_socket:ssl",
        "import_string",
    },
    "keyword": {"shell", "ssl", "verify", "verify_ssl"},
    "name": {"CERT_NONE", "check_hostname", "PROTOCOL_TLSv1", "PROTOCOL_TLSv1_1", "PROTOCOL_SSLv3", "UnsafeLoader", "FullLoader"},
}  # fmt: skip

PASSED = {
    ("actors/identity/probe.py", "ssl=False"): "the server proves its key inside, and the node sends no proof",
    ("actors/io/approaching.py", "ssl=False"): "joins and renewals have no secret, and their answers prove themselves",
    ("actors/io/approaching.py", "check_hostname"): "the same, and the envelope of port 443, through a proxy",
    ("actors/io/approaching.py", "CERT_NONE"): "as above",
    ("actors/proxy/targets.py", "CERT_NONE"): "health checks of targets with `verify: false`; they send no secret",
    ("actors/proxy/targets.py", "check_hostname"): "the same",
    ("majula/actorsystem/thespian/pickling.py", "import pickle"): "see above",
    ("majula/system/programs/worker.py", "import pickle"): "between a command and its own child, through private pipes",
    ("majula/system/programs/worker.py", "pickle.loads"): "the same",
    ("api/sdk/children.py", "import pickle"): "see above",
    ("api/sdk/child.py", "import pickle"): "see above",
    ("api/sdk/child.py", "pickle.loads"): "see above",
    ("majula/wire/models.py", "import marshal"): "only `dumps`, as a test for built-in types; `loads` would be found too",
    ("majula/system/services/macos.py", "import xml.parsers.expat"): "only the error of plistlib, for the user's own file",
    ("majula/actorsystem/thespian/pickling.py", "pickle.loads"): "see above",
    ("api/websocket/handshake.py", "hashlib.sha1"): "RFC 6455 wants it; it protects nothing there",
    (
        "majula/config/changes/editing.py",
        "yaml.load",
    ): "ruamel's round-trip reader, which builds no objects, behind the strict one",
    ("api/sdk/trust.py", "check_hostname"): "a pinned certificate is compared by its SHA-256 in place of a chain of names",
    ("api/sdk/trust.py", "CERT_NONE"): "as above; the comparison is made before a byte is sent",
    ("actors/link/tls.py", "check_hostname"): "the handshake inside proves both nodes, over the hash of this very certificate",
    ("actors/link/tls.py", "CERT_NONE"): "as above; nothing but the handshake is sent before",
}


def found_in(text: str) -> Iterator[str]:
    """What of `GATE` stands in a source."""
    for node in ast.walk(ast.parse(text)):
        match node:
            case ast.Import(names=names):
                yield from (f"import {name.name}" for name in names if name.name.split(".")[0] in GATE["import"])
            case ast.ImportFrom(module=str(module)) if module.split(".")[0] in GATE["import"]:
                yield f"import {module}"
            case ast.Call(func=func, keywords=keywords):
                owner = func.value.id if isinstance(func, ast.Attribute) and isinstance(func.value, ast.Name) else ""
                name = func.attr if isinstance(func, ast.Attribute) else func.id if isinstance(func, ast.Name) else ""
                is_method = name in ("eval", "exec", "compile", "__import__") and owner
                if (name in GATE["call"] and not is_method) or f"{name}:{owner}" in GATE["call"]:
                    yield f"{owner}.{name}" if owner else name
                for keyword in keywords:
                    wanted = keyword.arg == "shell"
                    if (
                        keyword.arg in GATE["keyword"]
                        and isinstance(keyword.value, ast.Constant)
                        and keyword.value.value is wanted
                    ):
                        yield f"{keyword.arg}={wanted}"
            case ast.Attribute(attr=name) if name in GATE["name"]:
                yield name


def test_a65_nothing_that_is_unsafe_is_called() -> None:
    found = {(str(path.relative_to(ROOT)), what) for path in product_sources() for what in found_in(path.read_text())}
    assert found == set(PASSED)


@pytest.mark.parametrize(
    ("text", "what"),
    [
        ("import pickle", "import pickle"),
        ("from xml.etree import ElementTree", "import xml.etree"),
        ("eval(x)", "eval"),
        ("builtins.print(exec(y))", "exec"),
        ("run(a, shell=True)", "shell=True"),
        ("yaml.load(text)", "yaml.load"),
        ("get(url, verify=False)", "verify=False"),
        ("context.verify_mode = ssl.CERT_NONE", "CERT_NONE"),
        ("hashlib.md5(b'')", "hashlib.md5"),
        ("os.system('ls')", "os.system"),
    ],
)
def test_unsafe_call_is_found(text: str, what: str) -> None:
    assert list(found_in(text)) == [what]


@pytest.mark.parametrize(
    "text", ["re.compile(x)", "run(a, shell=False)", "yaml.safe_load(x)", "json.loads(x)", "get(u, verify=True)"]
)
def test_what_is_safe_is_passed(text: str) -> None:
    assert list(found_in(text)) == []


@pytest.mark.long  # ruff has its rules (S) and looks at every change
def test_a65_bandit_finds_only_what_is_argued() -> None:
    pytest.importorskip("bandit", reason="bandit is of the extra `test`")
    folders = [str(ROOT / name) for name in ("majula", "actors", "api")]
    others = f"{ROOT}/majula/actors,{ROOT}/majula/api,{ROOT}/api/javascript/node_modules"
    command = [sys.executable, "-m", "bandit", "-q", "-r", *folders, "-x", others, "-f", "json", "-s", ",".join(SKIPPED)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    report = json.loads(done.stdout)
    assert report["errors"] == [] and report["metrics"]["_totals"]["loc"] > 20_000
    found = {(str(Path(one["filename"]).relative_to(ROOT)), one["test_id"]) for one in report["results"]}
    assert found == set(ARGUED)


def test_random_numbers_of_secrets_come_from_the_system() -> None:
    """Who draws from `random` draws no secret: no name like one stands in the same statement."""
    words = ("secret", "token", "password", "nonce", "salt", "key")
    for path in product_sources():
        text = path.read_text()
        if "random." in text:
            for node in ast.walk(ast.parse(text)):
                if isinstance(node, ast.Assign) and "random." in (drawn := ast.unparse(node.value)):
                    targets = " ".join(map(ast.unparse, node.targets)).lower()
                    is_secret = any(word in targets for word in words)
                    assert not is_secret, f"{path}: {targets} = {drawn}"
