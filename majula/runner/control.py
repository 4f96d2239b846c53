"""The control socket: each request and each answer is one line of JSON. It works in every state of the tree.

{"command": "status"}               -> {"ok": true, "status": {...}}
{"command": "stop", "now": false}   -> {"ok": true}, then the node drains and stops (`now`: without draining)
anything else                       -> {"ok": false, "code": "invalid_request", "error": "..."}
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from pathlib import Path

import msgspec

from majula.api.node_status import NodeStatus
from majula.system.files import user_id
from majula.system.sockets import Server, bind_local, peer_uid, serve_local

NAME = "control.sock"
_LINE_BYTES = 4_096
_MAX_CONNECTIONS = 16
_BACKLOG = 100
_IDLE_S = 30.0

StatusSource = Callable[[], Awaitable[NodeStatus]]


class ControlSocket:
    """Serves `<run_dir>/control.sock`, mode 0600.

    Args:
        run_dir: private to this user.
        status: returns the answer to `status`.
        stop: called with `now` for each request to stop the node.
    """

    def __init__(self, run_dir: Path, *, status: StatusSource, stop: Callable[[bool], None]) -> None:
        self._path = run_dir / NAME
        self._status = status
        self._stop = stop
        self._server: Server | None = None
        self._tasks: set[asyncio.Task[None]] = set()

    async def start(self) -> None:
        self._path.unlink(missing_ok=True)
        loop = asyncio.get_running_loop()

        def make() -> asyncio.Protocol:
            return asyncio.StreamReaderProtocol(asyncio.StreamReader(_LINE_BYTES), self._connected)

        self._server = await serve_local(loop, make, bind_local(self._path, _BACKLOG), _BACKLOG)

    async def close(self) -> None:
        if self._server is not None:
            self._server.close()
        for task in list(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._path.unlink(missing_ok=True)

    def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if len(self._tasks) >= _MAX_CONNECTIONS or peer_uid(writer.get_extra_info("socket")) not in (0, user_id()):
            writer.close()
            return
        task = asyncio.ensure_future(self._serve(reader, writer))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while True:
                async with asyncio.timeout(_IDLE_S):
                    line = await reader.readline()
                if not line.endswith(b"\n"):
                    return
                answer = await self._answer(line)
                if writer.is_closing():  # reset meanwhile; uvloop would raise RuntimeError
                    return
                writer.write(json.dumps(answer, default=str).encode() + b"\n")
                async with asyncio.timeout(_IDLE_S):
                    await writer.drain()
        except OSError, ValueError, TimeoutError:
            return  # the peer has gone or is too slow, or its line is too long: only its connection ends
        finally:
            writer.close()

    async def _answer(self, line: bytes) -> dict[str, object]:
        try:
            request = json.loads(line)
        except ValueError, RecursionError:
            request = None
        match request:
            case {"command": "status"}:
                return {"ok": True, "status": msgspec.to_builtins(await self._status())}
            case {"command": "stop"}:
                self._stop(request.get("now") is True)
                return {"ok": True}
            case _:
                return {"ok": False, "code": "invalid_request", "error": "expected one JSON object with command: status or stop"}
