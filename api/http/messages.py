"""Publications and private messages over HTTP: a request sends one, an event stream receives them."""

from __future__ import annotations

import asyncio
from math import isfinite
from typing import Any

import msgspec
from aiohttp import web

from majula.api.http import events
from majula.api.http.parameters import as_text
from majula.api.http.request_session import WARNING, RequestSession, asker_of, attached, label_of, until_relieved
from majula.api.http.responses import json_answer, json_object
from majula.api.packages.recent import RECENT
from majula.errors import InvalidRequest
from majula.flow.operations import (
    BroadcastAnswer,
    BroadcastRequest,
    ReceiveRequest,
    SendAnswer,
    SendRequest,
)
from majula.gateway.transport import GatewayContext
from majula.topics.operations import PublishAnswer, PublishRequest, SubscribeRequest
from majula.wire.frames import encode_run
from majula.wire.headers import JSON, RAW, RETAIN, Encoding, Publish, Request, Subscribe, check_name
from majula.wire.options import without_defaults

_encode = msgspec.json.Encoder().encode
_decode_send = msgspec.json.Decoder(SendAnswer).decode
_decode_broadcast = msgspec.json.Decoder(BroadcastAnswer).decode


async def send(context: GatewayContext, http: web.Request, request: SendRequest) -> web.StreamResponse:
    """Serve `POST /majula/v1/messages`."""
    with attached(context, http) as asker:
        return json_answer(await _send(asker, request))


async def broadcast(context: GatewayContext, http: web.Request, request: BroadcastRequest) -> web.StreamResponse:
    """Serve `POST /majula/v1/broadcast`."""
    with attached(context, http) as asker:
        return json_answer(await _broadcast(asker, request))


async def receive(context: GatewayContext, http: web.Request, request: ReceiveRequest) -> web.StreamResponse:
    """Serve `GET /majula/v1/clients/{client}/messages`, an event stream."""
    return await events.stream(context, http, _reader(request.client), None, only_objects=False)


async def send_inner(context: GatewayContext, http: web.Request, parameters: dict[str, Any]) -> web.StreamResponse:
    """Serve `/majula/send`: an empty `target_client` stands for every client of the node."""
    node = check_name(as_text(parameters, "target_node"), what="node", may_be_empty=True)
    client = check_name(as_text(parameters, "target_client"), what="client", may_be_empty=True)
    message = parameters.get("msg", "")
    wait_s = _seconds(parameters, "wait_s", 2.0)
    ttl_s = _seconds(parameters, "ttl_s", 60.0)
    with attached(context, http, label_of(http)) as asker:
        answer: dict[str, Any] = {"status": "sent", "source_client": asker.client_id}
        answer |= {"target_node": node, "target_client": client, "message": message}
        if client:
            sent = await _send(asker, SendRequest(client, message, node, ttl_s, wait_s))
            answer |= {"message_id": sent.message_id, "state": sent.state}
            if sent.state in ("no_route", "expired"):
                answer["warning"] = "no client has confirmed the message; /majula/v1/clients lists the connected ones"
        else:
            told = await _broadcast(asker, BroadcastRequest(message, node, ttl_s, wait_s))
            answer |= {"message_id": told.message_id, "delivered": told.delivered, "written": told.written, "of": told.of}
    return json_answer(answer)


async def receive_inner(context: GatewayContext, http: web.Request, parameters: dict[str, Any]) -> web.StreamResponse:
    """Serve `/majula/h/{client}`, an event stream."""
    return await events.stream(context, http, _reader(label_of(http)), None, only_objects=True)


async def _send(asker: RequestSession, request: SendRequest) -> SendAnswer:
    _, body = await asker.ask(Request(0, "messages.send", JSON), _encode(without_defaults(request)), wait_s=request.wait_s)
    return _decode_send(body)


async def _broadcast(asker: RequestSession, request: BroadcastRequest) -> BroadcastAnswer:
    _, body = await asker.ask(Request(0, "messages.broadcast", JSON), _encode(without_defaults(request)), wait_s=request.wait_s)
    return _decode_broadcast(body)


def _reader(client_id: str) -> str:
    if not client_id:
        raise InvalidRequest("the path names the client whose messages are read")
    return check_name(client_id, what="client")


def _seconds(parameters: dict[str, Any], name: str, usual: float) -> float:
    if name not in parameters:
        return usual
    try:
        seconds = float(as_text(parameters, name))
    except ValueError:
        seconds = -1.0
    if not isfinite(seconds) or seconds < 0:
        raise InvalidRequest(f"{name} is a number of seconds")
    return seconds


async def publish(context: GatewayContext, http: web.Request, request: PublishRequest) -> web.StreamResponse:
    """Serve `POST /majula/v1/topics/{topic}/messages`."""
    encoding, message = _payload_of(request, nesting=context.settings.limits.nesting)
    head = Publish(request.topic, encoding, RETAIN if request.retain else 0, 0, "", request.headers)
    answer = json_answer(PublishAnswer("published", request.topic))
    # Only a session can wait for the topic manager, or for the stores that capture.
    if request.retain or context.switch.captures.must_wait(request.topic, len(message)):
        with attached(context, http) as asker:
            await asker.ask(head, encode_run([message]))
    else:
        backpressure = context.switch.publish_once(asker_of(context, http), head, message, context.loop.time())
        context.wake()
        # The gateway writes the message first. Then the responses of one turn leave together, which is much cheaper.
        await asyncio.sleep(0)
        if backpressure is not None:
            await until_relieved(backpressure)
    return answer


def _payload_of(request: PublishRequest, *, nesting: int) -> tuple[Encoding, bytes]:
    if isinstance(request.message, bytes):  # the body of a raw request
        return RAW, request.message
    if request.retain and request.message == {"base64": ""}:  # Zero bytes remove the retained value.
        return RAW, b""
    text = _encode(request.message)
    RECENT.add_checked(text, nesting=nesting)
    return JSON, text


async def subscribe(context: GatewayContext, http: web.Request, request: SubscribeRequest) -> web.StreamResponse:
    """Serve `GET /majula/v1/topics/{topic}/messages`, an event stream."""
    head = Subscribe(1, request.topic, request.pattern, request.queue, request.retained, request.sync)
    return await events.stream(context, http, "", head, only_objects=False)


async def pub(context: GatewayContext, http: web.Request, parameters: dict[str, Any]) -> web.StreamResponse:
    """Serve `/majula/pub`: `msg` is text or any JSON. The text of a JSON object is delivered as that object."""
    topic = as_text(parameters, "topic")
    message = parameters.get("msg", "")
    payload = json_object(message, nesting=context.settings.limits.nesting)
    RECENT.add_checked(payload, nesting=context.settings.limits.nesting)
    with attached(context, http, label_of(http)) as asker:
        await asker.ask(Publish(topic, JSON), encode_run([payload]))
        answer = {"status": "published", "topic": topic, "client": asker.client_id, "message": message}
    return json_answer(answer)


async def sub(context: GatewayContext, http: web.Request, parameters: dict[str, Any]) -> web.StreamResponse:
    """Serve `/majula/sub`, an event stream."""
    head = Subscribe(1, as_text(parameters, "topic"))
    if {"*", ">"}.intersection(head.topic.split(".")):
        http[WARNING] = "this topic is literal; for wildcards, use /majula/v1/topics/{topic}/messages?pattern=true"
    return await events.stream(context, http, label_of(http), head, only_objects=True)
