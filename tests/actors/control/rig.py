"""Control actors and gateway probes under one supervisor."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec

from majula.errors import from_code
from majula.messages.base import Role
from majula.messages.operations import Caller, OperationRequest, OperationResponse
from majula.messages.supervision import ChildSpec
from majula.operations import Operation
from tests.actors.probe_rig import ProbeRig
from tests.waiting import TIMEOUT_S

ONE, TWO = GATEWAYS = ("gateway:1", "gateway:2")
GATEWAY_PROBE = f"{__package__}.gateway_probe.GatewayProbe"
ROUTER_PROBE = f"{__package__}.gateway_probe.RouterProbe"
PROBE = "tests.actors.probe.Probe"


class ControlRig(ProbeRig):
    """Use it as an async context manager.

    Args:
        children: the control actors under test, and probes beside the two gateways.
        heard: those of them that are probes.
        gateway: class path of the gateways.
    """

    def __init__(self, run_dir: Path, *children: ChildSpec, heard: tuple[Role, ...] = (), gateway: str = GATEWAY_PROBE) -> None:
        self._all = (*(child.role for child in children), *GATEWAYS)
        gateways = (ChildSpec(role=role, actor=gateway) for role in GATEWAYS)
        super().__init__(run_dir, *children, *gateways, probes=(*GATEWAYS, *heard))

    async def ready(self, *tables: str) -> None:
        """Everybody runs, and every gateway has these tables from the actors that live now."""
        await self.running(*self._all)
        wanted = [(gateway, table) for gateway in GATEWAYS for table in tables]
        await self.until(lambda: all(key in self.holds and self.holds[key].is_current for key in wanted))

    async def perform(self, role: Role, operation: Operation, request: msgspec.Struct, *, who: str = "uid:7") -> Any:
        """The role's answer to an operation.

        Raises:
            MajulaError: what the client would be told.
        """
        question = OperationRequest(7, operation.name, msgspec.msgpack.encode(request), Caller(who, "ann", "10.0.0.9"))
        answer = await self.outside.ask(self.roles[role].address, question, TIMEOUT_S)
        assert isinstance(answer, OperationResponse) and answer.number == 7
        if answer.code:
            raise from_code(answer.code, answer.message, answer.detail)
        return msgspec.msgpack.decode(answer.answer, type=operation.answer) if operation.answer else None
