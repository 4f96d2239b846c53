"""Exchange proofs for ACME with the mesh's other servers. Part of the proxy manager; see `majula.proxy.challenges`."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

from majula.actors.io.node_requests import NodeRequests
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.serving import Bound, serves
from majula.actorsystem.sockets import RETRY_S
from majula.errors import MajulaError, NotFound
from majula.messages.operations import Caller
from majula.proxy.acme import CHALLENGE_PATH, CHALLENGE_ROOT
from majula.proxy.challenges import ASKING_S, CHALLENGE_SOCKET, is_proof, token_of
from majula.proxy.operations import CHALLENGE, ChallengeAnswer, ChallengeRequest
from majula.proxy.settings import ProxySettings
from majula.system.sockets import bind_local, remove_stale, serve_local

_BACKLOG: Final = 128
_MAX_ASKING: Final = 128
_READING: Final = Bound(64, "too many challenges are being looked up")
_OK: Final = "HTTP/1.0 200 OK\r\nContent-Type: text/plain\r\n\r\n"


class Challenges:
    """Fetches the proofs that nginx lacks, and gives this node's proofs to the other servers."""

    def __init__(self, actor: MajulaActor, nginx_folder: Path, settings: Callable[[], ProxySettings]) -> None:
        self._actor = actor
        self._own_root = nginx_folder / CHALLENGE_ROOT
        self._settings = settings
        self._requests = NodeRequests(actor)
        self._others: tuple[str, ...] = ()
        self._asking: set[asyncio.Task[str]] = set()
        self._listening: asyncio.Task[None] | None = None

    def use_servers(self, others: tuple[str, ...]) -> None:
        """Ask these nodes from now on."""
        self._others = others
        if others and self._listening is None:
            self._listening = self._actor.spawn(self._listen(), name="proxy.challenges")

    @serves(CHALLENGE, bound=_READING)
    async def show_proof(self, request: ChallengeRequest, caller: Caller) -> ChallengeAnswer:
        for root in filter(None, (self._own_root, self._settings().challenge_dir)):
            file = Path(f"{root}{CHALLENGE_PATH}{request.token}")
            with suppress(OSError, UnicodeError):
                text = await asyncio.to_thread(file.read_text, "ascii")
                if is_proof(text.strip(), request.token):
                    return ChallengeAnswer(text.strip())
        raise NotFound("no order of this node has that challenge")

    async def _listen(self) -> None:
        path = Path(self._actor.run_dir, CHALLENGE_SOCKET)
        while True:
            with suppress(OSError):  # a full disk, on which the orders fail too
                remove_stale(path)
                server = await serve_local(self._actor.loop, self._new_connection, bind_local(path, _BACKLOG), _BACKLOG)
                await server.serve_forever()
            await asyncio.sleep(RETRY_S)

    def _new_connection(self) -> asyncio.Protocol:
        return asyncio.StreamReaderProtocol(asyncio.StreamReader(), self._answer)

    async def _answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Answer one request of nginx. Without an answer, nginx says 404."""
        with closing(writer), suppress(OSError, EOFError, asyncio.LimitOverrunError):  # TimeoutError is an OSError
            async with asyncio.timeout(ASKING_S):
                token = token_of(await reader.readuntil(b"\r\n\r\n"))
                if token and (proof := await self._first_proof(token)):
                    writer.write(f"{_OK}{proof}".encode())

    async def _first_proof(self, token: str) -> str:
        """Ask all other servers at once, so that a dead one delays no proof. Empty: none has it."""
        if len(self._asking) >= _MAX_ASKING:  # any stranger can cause these requests
            return ""
        asking = {self._actor.spawn(self._ask(node, token), name="proxy.challenge") for node in self._others}
        self._asking |= asking
        try:
            for answered in asyncio.as_completed(asking):
                proof: str = await answered
                if is_proof(proof, token):
                    return proof
            return ""
        finally:
            self._asking -= asking
            for task in asking:
                task.cancel()

    async def _ask(self, node: str, token: str) -> str:
        try:
            answer: ChallengeAnswer = await self._requests.ask(node, CHALLENGE, ChallengeRequest(token))
        except MajulaError:  # it lacks the proof, serves no proxies, or is away
            return ""
        return answer.proof
