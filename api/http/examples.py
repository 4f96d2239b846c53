"""Examples of requests, as lines for curl. Those of the REST API come from `Operation.example`."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Mapping
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

import msgspec

from majula.operations import Operation

THIS_GATEWAY = "{gateway}"
"""Stands in a command for the address at which the reader has reached the gateway."""

GATEWAY_A = "http://127.0.0.1:18111"
GATEWAY_B = "http://127.0.0.1:18112"
"""The gateways of `cluster_configs/pair`. They need no token."""

# Not MAJULA_TOKEN: that would limit the commands `majula` in the same terminal to its scopes.
_AUTHORIZATION = "Authorization: Bearer $TOKEN"

_AT_B = frozenset({"tunnels.expose", "tunnels.origins", "raft.configure"})
"""Operations whose examples are the other end of those at `a`."""

_GO_EXAMPLES: Mapping[str, Mapping[str, str]] = {
    "/majula/pub": {"topic": "news", "msg": "hello"},
    "/majula/sub": {"topic": "news"},
    "/majula/rpc": {"fun": "whoami", "target_node": "b", "provider": "init"},
    "/majula/list_rpc": {"target_node": "b", "provider": "init"},
    "/majula/send": {"target_node": "a", "target_client": "ada", "msg": "hello"},
    "/majula/connect_to_node": {"target_node_id": "b"},
    "/majula/frp": {"local_addr": "127.0.0.1:18004", "remote_node": "b", "remote_addr": "127.0.0.1:18000"},
    "/majula/upload": {"remote_node": "b", "local_path": "hello.txt", "remote_path": "uploaded.txt"},
    "/majula/download": {"remote_node": "b", "remote_path": "hello.txt", "local_path": "downloaded.txt"},
    "/majula/map/{action}": {"action": "start", "remote_node": "b", "url": "http://127.0.0.1:18000/index.html"},
    "/majula/raft/get": {"group": "demo", "key": "colour"},
    "/majula/raft/put": {"group": "demo", "key": "colour", "value": "blue"},
    "/majula/raft/delete": {"group": "demo", "key": "colour"},
    "/majula/join_raft_learner": {"group": "demo", "dbpath": "raft/demo"},
    "/majula/join_raft_learner_with_fast_sync": {"group": "demo", "dbpath": "raft/demo"},
    "/majula/leave_raft_learner": {"group": "demo"},
    "/majula/elect/join": {"group": "demo"},
    "/majula/elect/giveup": {"group": "demo"},
    "/majula/elect/leave": {"group": "demo"},
}


class Example(NamedTuple):
    """One request. path: it may name some of the `fields`, as `{topic}`. headers: the shell expands variables in them."""

    method: str
    path: str
    fields: Mapping[str, Any]
    gateway: str = THIS_GATEWAY
    headers: tuple[str, ...] = ()
    streams: bool = False

    def curl(self, *, needs_token: bool = False) -> str:
        """The command for a POSIX shell. needs_token: `THIS_GATEWAY` asks for one."""
        fields = dict(self.fields)
        url = self.gateway + re.sub(r"\{(\w+)\}", lambda name: quote(fields.pop(name[1]), safe=""), self.path)
        has_body = bool(fields) and self.method not in {"GET", "DELETE"}
        if fields and not has_body:
            texts = {name: value if isinstance(value, str) else json.dumps(value) for name, value in fields.items()}
            url += "?" + urlencode(texts, safe=":/")
        words = ["curl", "-sN" if self.streams else "-s"]
        if needs_token and self.gateway == THIS_GATEWAY:
            words += ["-H", f'"{_AUTHORIZATION}"']
        for header in self.headers:
            words += ["-H", f'"{header}"']
        if self.method != ("POST" if has_body else "GET"):
            words += ["-X", self.method]
        words.append(shlex.quote(url))
        if has_body:
            words += ["--json", shlex.quote(json.dumps(fields))]
        return " ".join(words)


def rest_example(operation: Operation) -> Example | None:
    """The example of an operation below `/majula/v1`. None: it declares none, such as a request that must be signed."""
    fields = json.loads(operation.example)
    if not fields and any(field.required for field in msgspec.structs.fields(operation.request)):
        return None
    gateway = GATEWAY_B if operation.name in _AT_B else THIS_GATEWAY
    headers = ("Majula-Session: $SECRET",) if "{session}" in operation.path else ()
    return Example(operation.method, f"/majula/v1{operation.path}", fields, gateway, headers, operation.streams)


def go_example(method: str, path: str, *, streams: bool = False) -> Example:
    """The example of a path outside `/majula/v1`."""
    label = {"client": "ada"} if path.endswith("/{client}") else {}
    fields = _GO_EXAMPLES.get(path.removesuffix("/{client}"), {})
    return Example(method, path, {**fields, **label}, streams=streams)
