"""The requests that make a tunnel, a proxy or a transfer.

Each of these needs settings at two nodes, and a node can only refuse what it finds first. So a refusal has all steps in
`detail.example`, where the JSON needs no escapes and can be pasted. The steps do not depend on the node's settings.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from majula.config.operations import CHANGE, SHARE
from majula.errors import MajulaError
from majula.operations import Operation
from majula.proxy import operations as proxy
from majula.transfer import operations as transfer
from majula.tunnel import operations as tunnel

Step = dict[str, object]

_PEER = "OTHER_NODE"


def _step(node: str, operation: Operation, **body: object) -> Step:
    request = f"{operation.method} /majula/v1{operation.path.format(name='web')}"
    return {"at_gateway_of": node, "request": request, "content_type": "application/json", "body": body}


def _tunnel(node: str) -> list[Step]:
    return [
        _step(_PEER, tunnel.EXPOSE, target="8000", to=[node]),
        _step(node, tunnel.ADD, listen="9000", target=f"{_PEER}:8000"),
    ]


def _proxy(node: str) -> list[Step]:
    return [
        _step(_PEER, tunnel.EXPOSE, target="8000", to=[node]),
        _step(node, CHANGE, change={"proxy": {"enabled": True, "http": "127.0.0.1:8080"}}),
        _step(node, proxy.SET, hosts=["localhost"], targets=[{"node": _PEER, "url": "http://127.0.0.1:8000"}]),
    ]


def _transfer(node: str) -> list[Step]:
    return [
        _step(node, SHARE, path="/srv/out", to=[node]),
        _step(_PEER, SHARE, path="/srv/in", to=[node], write=True),
        _step(node, transfer.START, direction="upload", peer=_PEER, local_path="/srv/out/report.pdf", remote_path="/srv/in/"),
    ]


RECIPES: Mapping[str, Callable[[str], list[Step]]] = {
    tunnel.ADD.name: _tunnel,
    tunnel.OPEN.name: _tunnel,
    proxy.SET.name: _proxy,
    proxy.CONFIG.name: _proxy,
    transfer.START.name: _transfer,
    transfer.FILES.name: _transfer,
}
"""By the name of an operation: returns the steps at the node with this id."""


def add_recipe(error: MajulaError, operation: str, node: str) -> None:
    """Give a refusal the steps of its operation, if that has any."""
    if operation in RECIPES:
        error.detail["example"] = RECIPES[operation](node)
