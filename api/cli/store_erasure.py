"""The requests of `majula store erase`."""

from __future__ import annotations

import asyncio

import click
from msgspec.structs import replace

from majula.api.cli.output import can_ask, printable
from majula.api.cli.requests import NodeOptions, connect
from majula.errors import DeadlineExceeded, InvalidRequest, NotFound
from majula.store.operations import EraseAnswer, EraseRequest


def erase_carefully(options: NodeOptions, request: EraseRequest, *, is_confirmed: bool) -> EraseAnswer:
    """Erase messages. A pattern needs a confirmation, and a sequence without a message is an error."""
    topic = request.topic or ""
    is_pattern = "*" in topic or ">" in topic
    if is_pattern and not is_confirmed:
        planned = _ask(options, replace(request, dry_run=True))
        found = f"{printable(topic)} matches {planned.messages} of the messages in {request.name}"
        if not can_ask():
            raise InvalidRequest(f"{found}; without a terminal to ask at, only --yes erases them")
        click.confirm(f"{found}. Erase them for good?", abort=True, err=True)
    try:
        answer = _ask(options, request)
    except DeadlineExceeded as error:
        raise DeadlineExceeded(
            f"{error.message}: the log may be large, or a backup may be reading it; repeat the command"
        ) from None
    if request.sequence is not None and not answer.messages:
        with_id = "" if request.id is None else f" with the id {request.id!r:.140}"
        raise NotFound(f"{request.name} has no message {request.sequence}{with_id}; nothing was erased now")
    return answer


def _ask(options: NodeOptions, request: EraseRequest) -> EraseAnswer:
    from majula.api.sdk.job_deletion import erase_messages  # noqa: PLC0415  # the help needs no client

    async def run() -> EraseAnswer:
        async with connect(options) as client:
            return await erase_messages(client.ask, request, node=options.node, timeout_s=options.timeout_s + request.wait_s)

    return asyncio.run(run())
