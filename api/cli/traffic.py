"""`pub`, `sub`, `call`, `send`, `receive`: messages and calls from a terminal."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator
from contextlib import aclosing, suppress
from time import perf_counter
from typing import Any

import click
from click.core import ParameterSource

from majula.api.cli.exits import unfinished
from majula.api.cli.help_page import Command
from majula.api.cli.local_nodes import NodeChoice
from majula.api.cli.numbers import Integer
from majula.api.cli.output import payload_as_json, payload_as_text, print_json, printable, typed_payload
from majula.api.cli.requests import Ending, NodeOptions, address_options, choose_connection, complete_node, connect, node_options
from majula.api.cli.values import (
    Duration,
    LinesLeftOut,
    Messages,
    naming_line,
    read_arguments,
    read_message,
    read_messages,
    read_pairs,
)
from majula.api.streams import MAX_STREAM_S
from majula.errors import ConnectionLost, DeadlineExceeded, InvalidRequest, MajulaError, NoRoute, Overloaded, PermissionDenied
from majula.system.terminal import command_line, is_terminal
from majula.wire.values import Encoded

HEADER = click.option(
    "--header", "-H", "headers", multiple=True, metavar="NAME=VALUE", help="Header for the application. May be repeated."
)
RAW = click.option("--raw", is_flag=True, help="Send the bytes as they are, without looking for JSON.")
SKIP_BLANK = click.option(
    "--skip-blank",
    is_flag=True,
    help="With --lines, skip lines that are empty or only white space. The others keep their numbers.",
)
_CLIENT_ID = click.option(
    "--client-id", default="", metavar="ID", help="Client id to connect with. Default: made by the gateway."
)


@click.command(cls=Command)
@click.argument("topic")
@click.argument("message", required=False)
@click.option(
    "--lines",
    is_flag=True,
    help="Publish each line of standard input as a message, also a blank one. "
    "With --retain, an empty line deletes the retained value.",
)
@SKIP_BLANK
@click.option("--retain", is_flag=True, help="Keep the message as the topic's last value. An empty message removes that value.")
@RAW
@HEADER
@node_options
def pub(
    options: NodeOptions,
    *,
    topic: str,
    message: str | None,
    lines: bool,
    skip_blank: bool,
    retain: bool,
    raw: bool,
    headers: tuple[str, ...],
) -> None:
    """Publish MESSAGE to TOPIC. Valid JSON is sent as JSON, anything else as text. - reads standard input."""
    messages = read_messages(message, lines=lines, raw=raw, skip_blank=skip_blank, retain=retain)
    asyncio.run(_publish(options, topic, messages, retain=retain, headers=read_pairs(headers)))


async def _publish(options: NodeOptions, topic: str, messages: Messages, *, retain: bool, headers: dict[str, str] | None) -> None:
    sent = 0
    left_out: LinesLeftOut | None = None
    async with connect(options) as client:
        try:
            async for number, message in messages:
                payload = b"" if message == "" and retain else message
                # Only the first waits for an acknowledgement: it reports a missing scope or an invalid topic, which concern all.
                with naming_line(number):
                    await client.publish(topic, payload, retain=retain, ack=sent == 0, headers=headers)
                sent += 1
        except LinesLeftOut as error:  # it says that the others were sent, which is not known yet
            left_out = error
        await client.flush()
        counted = client.statistics()
    if counted.refused:
        raise Overloaded(f"{counted.refused} of {sent} messages were refused")
    if counted.reconnects and sent > 1:
        raise ConnectionLost(f"the connection was lost meanwhile, so some of the {sent} messages may not have been published")
    if options.as_json:
        print_json({"topic": topic, "published": sent}, is_line=True)
    if left_out is not None:
        raise left_out


@click.command(cls=Command)
@click.argument("topics", nargs=-1, required=True)
@click.option("--queue", default="", metavar="GROUP", help="Join this queue group. Each message goes to one of its members.")
@click.option("--retained", is_flag=True, help="Start with the retained values.")
@click.option("--count", type=Integer(1), help="End after this number of messages.")
@click.option("--for", "for_s", type=Duration(), help="End after this time, such as 30s.")
@node_options
def sub(
    options: NodeOptions, *, topics: tuple[str, ...], queue: str, retained: bool, count: int | None, for_s: float | None
) -> None:
    """Print the messages of TOPICS until Ctrl-C. * matches one level, a last > all further ones.

    Lost messages and lost connections are reported on standard error.
    """
    with unfinished(count is not None):
        asyncio.run(_subscribe(options, topics, queue=queue, retained=retained, count=count, for_s=for_s))


async def _subscribe(
    options: NodeOptions, topics: tuple[str, ...], *, queue: str, retained: bool, count: int | None, for_s: float | None
) -> None:
    left = count
    ending = Ending(subscribes=True)
    async with connect(options, on_state=ending.on_state) as client:
        arrived: asyncio.Queue[Any] = asyncio.Queue(maxsize=4_096)
        # All subscriptions share one queue, and wait while it is full.
        feeds = [
            asyncio.ensure_future(_feed(await client.subscribe(topic, queue=queue, retained=retained), arrived))
            for topic in topics
        ]
        feeds.append(asyncio.ensure_future(_feed_loss(ending, arrived)))
        if is_terminal(sys.stderr):
            click.echo(f"subscribed to {' '.join(map(printable, topics))} at {client.node_id}", err=True)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(for_s):
                    while left is None or left > 0:
                        message = await arrived.get()
                        if isinstance(message, MajulaError):
                            raise message
                        _print_message(options, message)
                        left = None if left is None else left - 1
        finally:
            for feed in feeds:
                feed.cancel()
    if left and for_s is not None:
        raise DeadlineExceeded(f"{left} of {count} messages did not arrive within {for_s:g} s")


async def _feed(subscription: AsyncIterator[Any], arrived: asyncio.Queue[Any]) -> None:
    try:
        async for message in subscription:
            await arrived.put(message)
    except MajulaError as error:  # the gateway has withdrawn the subscription
        await arrived.put(error)


async def _feed_loss(ending: Ending, arrived: asyncio.Queue[Any]) -> None:
    try:
        await ending.wait()
    except ConnectionLost as error:
        await arrived.put(error)


def _print_message(options: NodeOptions, message: Any) -> None:
    payload = typed_payload(message.encoding, message.data)
    if options.as_json:
        line = {"topic": message.topic, "payload": payload_as_json(payload), "retained": message.retained}
        if message.headers:
            line["headers"] = message.headers
        print_json(line, is_line=True)
    else:
        click.echo(f"{printable(message.topic)}  {printable(payload_as_text(payload))}")


@click.command(cls=Command)
@click.argument("function")
@click.argument("arguments", nargs=-1)
@click.option("--provider", default="", metavar="ID", help="Client id of the provider; init means the node itself.")
@click.option(
    "--node",
    cls=NodeChoice,
    default="",
    metavar="NODE",
    shell_complete=complete_node,
    help="Node of the provider. Default: a near one.",
)
@click.option("--idempotent", is_flag=True, help="Allow another provider to be tried after a failure.")
@HEADER
@address_options
@unfinished()
def call(options: NodeOptions, *, function: str, arguments: tuple[str, ...], headers: tuple[str, ...], **more: Any) -> None:
    """Call FUNCTION and print its result.

    ARGUMENTS are name=value pairs or one JSON value. A streamed result is printed item by item. It may last an hour after its
    first item, unless --timeout is given.
    """
    options = choose_connection(options, more["node"])
    is_default = click.get_current_context().get_parameter_source("timeout_s") is ParameterSource.DEFAULT
    more |= {"headers": read_pairs(headers), "timeout_s": MAX_STREAM_S if is_default else options.timeout_s}
    asyncio.run(_call(options, function, read_arguments(arguments), more=more))


async def _call(options: NodeOptions, function: str, arguments: object, *, more: dict[str, Any]) -> None:
    async with connect(options) as client:
        began = perf_counter()
        results = client.stream(function, arguments, first_timeout_s=options.timeout_s, type=Encoded, **more)
        async with aclosing(results):
            async for encoded in results:
                result = typed_payload(encoded.encoding, encoded.data)
                if options.as_json:
                    took_ms = round((perf_counter() - began) * 1e3, 3)
                    print_json({"result": payload_as_json(result), "took_ms": took_ms}, is_line=True)
                else:
                    click.echo(printable(payload_as_text(result)))


@click.command(cls=Command)
@click.argument("words", nargs=-1, required=True, metavar="[CLIENT] MESSAGE")
@click.option(
    "--node",
    cls=NodeChoice,
    default="",
    metavar="NODE",
    shell_complete=complete_node,
    help="Node of the receiver. Default: the connected node, else the one that has it.",
)
@click.option("--all", "to_all", is_flag=True, help="Send to every client instead of one.")
@click.option(
    "--ttl",
    "ttl_s",
    type=Duration(lasts=True),
    default=60.0,
    show_default="60s",
    help="Time in which the message may be delivered.",
)
@_CLIENT_ID
@RAW
@HEADER
@address_options
def send(
    options: NodeOptions,
    *,
    words: tuple[str, ...],
    node: str,
    to_all: bool,
    ttl_s: float,
    client_id: str,
    raw: bool,
    headers: tuple[str, ...],
) -> None:
    """Send MESSAGE to CLIENT and print whether it was delivered.

    CLIENT is the client id of a program. Valid JSON is sent as JSON, anything else as text.
    """
    if len(words) != (1 if to_all else 2):
        raise InvalidRequest("give a CLIENT and a MESSAGE, or --all and a MESSAGE")
    options = choose_connection(options, node)
    client = None if to_all else words[0]
    more = {"node": node, "ttl_s": ttl_s, "headers": read_pairs(headers)}
    try:
        asyncio.run(_send(options, client, read_message(words[-1], raw=raw), client_id=client_id, more=more))
    except (NoRoute, PermissionDenied) as error:
        from majula.api.cli.access import send_denials  # noqa: PLC0415  # a delivered message does not need it

        is_explained = "scope" in error.detail or "nodes" in error.detail  # `exits` has a hint for each
        if client is None or is_explained:
            raise
        denials = send_denials(options, client, node)
        if not denials:
            raise
        cause = f"mesh.remote_policy of this node denies {'; '.join(denials)}, and `majula deny` lists the rules"
        raise type(error)(f"there is no client {client!r} that may get the message: {cause}", client=client) from None


async def _send(options: NodeOptions, target: str | None, message: object, *, client_id: str, more: dict[str, Any]) -> None:
    async with connect(options, client_id=client_id) as client:
        if target is None:
            answer = await client.broadcast(message, **more)
            line = {"delivered": answer.delivered, "written": answer.written, "of": answer.of}
        else:
            try:
                line = {"client": target, "state": await client.send(target, message, **more)}
            except PermissionDenied as error:
                if error.detail.get("scope"):
                    raise
                # An acknowledgement has only a code, which does not say whether the token or the other node has refused.
                command = command_line(("majula", "allow", client.node_id, f"send:{target}"))
                step = f"the token needs send:{target}; if the receiver is at another node, run `{command}` there"
                raise PermissionDenied(f"{error.message}: {step}") from None
    if options.as_json:
        print_json(line, is_line=True)
    elif target is None:
        click.echo(" ".join(f"{name} {value}" for name, value in line.items()))
    else:
        click.echo(line["state"])


@click.command(cls=Command)
@_CLIENT_ID
@click.option("--count", type=Integer(1), help="End after this number of messages.")
@node_options
def receive(options: NodeOptions, client_id: str, count: int | None) -> None:
    """Print the private messages to --client-id, until Ctrl-C."""
    with unfinished(count is not None):
        asyncio.run(_receive(options, client_id, count))


async def _receive(options: NodeOptions, client_id: str, count: int | None) -> None:
    left = count
    ending = Ending()
    async with connect(options, client_id=client_id, on_state=ending.on_state) as client:
        if is_terminal(sys.stderr):
            click.echo(f"receiving as {printable(client.client_id)} at {client.node_id}", err=True)
        async for message in client.messages():
            payload = typed_payload(message.encoding, message.data)
            if options.as_json:
                line = {"source": message.source, "node": message.source_node, "payload": payload_as_json(payload)}
                print_json(line, is_line=True)
            else:
                click.echo(f"{printable(message.source)}  {printable(payload_as_text(payload))}")
            if left is not None:
                left -= 1
                if left == 0:
                    return
        await ending.wait()  # raises why the client has closed
