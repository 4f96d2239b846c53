"""`reply`: a function that a command answers."""

from __future__ import annotations

import asyncio
import logging
import os
from asyncio.subprocess import PIPE, Process
from collections.abc import Sequence
from contextlib import suppress

import click

from majula.api.cli.help_page import Command
from majula.api.cli.numbers import Integer
from majula.api.cli.output import payload_as_text, printable, typed_payload
from majula.api.cli.requests import Ending, NodeOptions, connect, node_options, run_stoppable
from majula.api.cli.user_command import CLIENT_ID, MAX_ERROR_BYTES, CommandFailed, end_command, find_command, why_failed
from majula.api.cli.values import read_typed_json
from majula.errors import TooLarge
from majula.wire.values import Encoded

_ANSWER_BYTES = 64 << 20
"""The largest message that a gateway can be configured to accept."""


@click.command(cls=Command)
@click.argument("function")
@click.argument("command", nargs=-1, required=True, metavar="-- COMMAND...")
@click.option(
    "--concurrency", type=Integer(1, 1_024), default=8, show_default=True, help="How many commands may run at one time."
)
@click.option("--note", default="", help="Description of the function, for `majula services`.")
@click.option("--raw", is_flag=True, help="Answer with the bytes as they are, without looking for JSON.")
@CLIENT_ID
@node_options
def reply(
    options: NodeOptions, function: str, command: tuple[str, ...], *, concurrency: int, note: str, raw: bool, client_id: str
) -> None:
    """Offer FUNCTION and answer each call with COMMAND, until Ctrl-C.

    The command gets the arguments of the call on standard input, as JSON or plain text. What it prints is the answer. If its exit
    code is not 0, the caller gets an error with the last line of standard error. A command whose caller no longer waits is ended.
    There is no shell, unless COMMAND starts one: `-- sh -c '...'`.
    """
    find_command(command[0])
    offering = _offer(options, function, command, concurrency=concurrency, note=note, raw=raw, client_id=client_id)
    run_stoppable(offering, is_endless=True)  # or the commands in progress would outlive it


async def _offer(
    options: NodeOptions, function: str, command: Sequence[str], *, concurrency: int, note: str, raw: bool, client_id: str
) -> None:
    turns = asyncio.Semaphore(concurrency)  # further calls wait; the client refuses those beyond 1,024
    ending = Ending()
    # A command that fails is reported below, in one line.
    logging.getLogger("majula.sdk").addFilter(lambda record: not str(record.msg).startswith("handler.failed"))

    async def answer(arguments: Encoded, /) -> object:
        value = typed_payload(arguments.encoding, arguments.data)
        given = value if isinstance(value, bytes) else payload_as_text(value).encode()
        async with turns:
            try:
                output = await run_command(command, given)
            except (CommandFailed, OSError, TooLarge) as error:
                click.echo(f"{printable(function)}: {printable(str(error))}", err=True)
                raise
        return output if raw else _read_answer(output)

    async with connect(options, client_id=client_id, on_state=ending.on_state) as client:
        await client.register(function, answer, note=note)
        click.echo(f"offering {printable(function)} at {client.node_id}", err=True)
        await ending.wait()


async def run_command(command: Sequence[str], given: bytes) -> bytes:
    """Run a command with `given` on its standard input; return what it prints. If this is cancelled, the command is ended.

    Raises:
        CommandFailed: its exit code is not 0.
        TooLarge: it prints more than a message may have.
        OSError: it cannot be started.
    """
    # A session of its own, so that the processes that it starts can be ended, too. Only a started process has one to end.
    starting = asyncio.ensure_future(
        asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE, stderr=PIPE, start_new_session=True)
    )
    try:
        process = await asyncio.shield(starting)
        assert process.stdout is not None
        assert process.stderr is not None
        output, errors, _ = await asyncio.gather(
            _read_end(process.stdout, _ANSWER_BYTES + 1), _read_end(process.stderr, MAX_ERROR_BYTES), _write(process, given)
        )
        code = await process.wait()
    except BaseException:
        await end_command(await starting)
        raise
    if code:
        raise CommandFailed(why_failed(code, errors))
    if len(output) > _ANSWER_BYTES:
        raise TooLarge(f"the command printed more than {_ANSWER_BYTES} bytes", limit_bytes=_ANSWER_BYTES)
    return output


async def _read_end(stream: asyncio.StreamReader, limit_bytes: int) -> bytes:
    """The last bytes of a stream. All of it is read, so that the command can go on."""
    tail = bytearray()
    while chunk := await stream.read(1 << 16):
        tail += chunk
        del tail[:-limit_bytes]
    return bytes(tail)


async def _write(process: Process, given: bytes) -> None:
    assert process.stdin is not None
    with suppress(BrokenPipeError, ConnectionResetError):  # the command does not read all of it
        process.stdin.write(given)
        await process.stdin.drain()
    process.stdin.close()


def _read_answer(output: bytes) -> object:
    """JSON where it is JSON, else the text without its last line break; bytes where it is no text."""
    try:
        text = output.decode()
        return read_typed_json(text)
    except UnicodeDecodeError:
        return output
    except ValueError:
        return text.removesuffix(os.linesep if text.endswith(os.linesep) else "\n")
