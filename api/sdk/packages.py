"""Translates frames to JSON packages and back, for the protocol `majula.v1.json`. Pure.

The rest of the client knows only frames. Request numbers are in `id`, call numbers in `invokeid`. Bytes travel as
`{"base64": "..."}`, other values that JSON would change as `{"msgpack": "<base64>"}`, if the gateway knows that.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import groupby
from operator import itemgetter
from typing import Annotated, Any

import msgspec

from majula.api.packages.package import failure_fields
from majula.api.packages.publications import PublicationWriter, TextOf, join_packages, read_delivered
from majula.errors import MajulaError, NotBuilt, ProtocolError, TooLarge
from majula.wire import headers
from majula.wire.frames import (
    CALL_TYPE,
    PUBLISH_TYPE,
    RESULT_TYPE,
    TYPE_AT,
    Span,
    encode_frame,
    encode_run,
    join_frames,
    result_frame,
    split_frame,
    split_run,
)
from majula.wire.headers import JSON, OUTDATED, RETAIN, RETAINED, Encoding, Fault, Header
from majula.wire.values import from_exact_json, refusal_json, to_exact_json, to_json, to_json_or_base64

_EMPTY = msgspec.Raw(b"")
_HELLO = "hello"
_PING = "ping:"
_MAX_BATCH = 1_024
BATCH_BYTES = 1 << 20


class _Welcomed(msgspec.Struct):
    """The `result` of the answer to REGISTER_CLIENT."""

    client_id: str = ""
    secret: str = ""
    node_id: str = ""
    msgpack: bool = False
    limits: dict[str, int] = {}


class _Failure(msgspec.Struct):
    """The `error` of an RPC_RESULT with `ok: false`."""

    code: str = "remote_error"
    message: str = ""
    type: str = ""
    retry_after_s: float = 0.0
    data: msgspec.Raw = _EMPTY


class _Package(msgspec.Struct):
    """A package from the gateway. Payloads stay JSON text."""

    method: str
    topic: str = ""
    fun: str = ""
    args: msgspec.Raw = _EMPTY
    invokeid: Annotated[int, msgspec.Meta(ge=0)] = 0
    result: msgspec.Raw = _EMPTY
    id: int | str = 0
    ok: bool = True
    error: msgspec.Raw = _EMPTY
    code: str = ""
    detail: dict[str, Any] = {}
    refused: str = ""
    guarantee: str = ""
    queue: str = ""
    retained: bool = False
    outdated: bool = False
    version: str = ""
    headers: dict[str, str] | None = None
    dropped_messages: int = 0
    dropped_bytes: int = 0
    between_nodes: bool = False
    count_unknown: bool = False
    after_ms: int = 0
    stay: bool = False
    node: str = ""
    reason: str = ""
    flow: int = 0
    sequence: int = 0
    oldest: int = 0
    ttl_ms: int = 0
    via: str = ""
    source: str = ""
    source_node: str = ""
    timeout_ms: int = 10_000  # older gateways do not send it
    hold_ms: int = 0
    is_for_path: bool = False
    name: str = ""
    slot: int = 0
    packages: list[_Package] | None = None


class _Private(msgspec.Struct):
    """The `args` of PRIVATE_MESSAGE. A package without `message` only reports `oldest`."""

    source_client: str = ""
    source_node: str = ""
    message: msgspec.Raw = _EMPTY


class _Receipt(msgspec.Struct):
    """The `args` of RECEIPT."""

    up_to: int = 0
    received: tuple[int, ...] = ()
    state: str = "delivered"
    code: str = ""
    source_client: str = ""
    source_node: str = ""


_encode = msgspec.json.Encoder().encode
_type_of = itemgetter(TYPE_AT)  # of a frame that this client has built
_decode_package = msgspec.json.Decoder(_Package).decode


class JsonPackages:
    """The translation for one connection.

    Args:
        gateway: name of the gateway for WELCOME, which the JSON package does not have.
        limit_bytes: the largest size of one package; larger ones are refused here. 0: no limit here.
    """

    def __init__(self, *, gateway: str, limit_bytes: int = 0) -> None:
        self.refused: list[bytes] = []
        """Answers to frames that cannot be translated. The connection passes them to the client after each `render`."""
        self.knows_msgpack = False
        """Whether the gateway reads `{"msgpack": "<base64>"}`."""
        self.second_hello = b""
        """A frame that the connection must write after `receive`: a gateway of 0.1.0 wants to hear the id that it has made."""
        self._is_unnamed = False  # the last HELLO had no client id
        self._gateway = gateway
        self.limit_bytes = limit_bytes
        self._serving: dict[int, str] = {}  # function of each call that this client is answering, for RETURN_RESULT

    # --- to the gateway

    def render(self, chunk: bytes, spans: list[Span]) -> list[bytes]:
        """The texts to send for these frames, as few as the limits allow."""
        return [join_packages(packages) for packages in self.batches(chunk, spans)]

    def batches(self, chunk: bytes, spans: list[Span]) -> list[list[bytes]]:
        """The packages to send for these frames, in batches as large as the limits allow."""
        found: list[list[bytes]] = []
        packages: list[bytes] = []
        size = 0
        for rendered, alone in self._translate([chunk[start:end] for start, _, end in spans]):
            rendered_bytes = sum(map(len, rendered))
            if not alone and len(packages) + len(rendered) <= _MAX_BATCH and size + rendered_bytes <= BATCH_BYTES:
                packages += rendered
                size += rendered_bytes
                continue
            for package in rendered:
                if packages and (alone or len(packages) >= _MAX_BATCH or size + len(package) > BATCH_BYTES):
                    found.append(packages)
                    packages = []
                    size = 0
                packages.append(package)
                size += len(package)
            if alone and packages:
                found.append(packages)
                packages = []
                size = 0
        if packages:
            found.append(packages)
        return found

    def _translate(self, frames: list[bytes]) -> Iterator[tuple[list[bytes], bool]]:
        """Packages in order, and whether they need a text of their own."""
        may_refuse = self.limit_bytes or not self.knows_msgpack  # a refusal concerns one frame
        for kind, neighbours in groupby(frames, _type_of):
            if kind == PUBLISH_TYPE and not may_refuse:
                yield _writer.packages(neighbours, to_exact_json, _publications), False
                continue
            if kind in (CALL_TYPE, RESULT_TYPE) and not may_refuse:
                write: Callable[[Any, bytes, TextOf], bytes] = _call if kind == CALL_TYPE else self._result
                yield [write(header, body, to_exact_json) for header, body in map(split_frame, neighbours)], False
                continue
            for header, body in map(split_frame, neighbours):
                try:
                    rendered = self._render(header, body)
                    self._check_sizes(rendered)
                except MajulaError as error:
                    self.refused.append(_refusal(header, error))
                    if not isinstance(header, headers.Result):
                        continue
                    fault = Fault(error.code, error.message, type(error).__name__)  # or the caller would wait for its deadline
                    rendered = self._render(headers.Result(header.call, JSON, fault), b"")
                # The gateway answers HEARTBEAT before the rest of its text. Sent alone, it proves that all before it was read.
                yield rendered, isinstance(header, headers.Ping | headers.Hello)

    def _check_sizes(self, packages: list[bytes]) -> None:
        longest = max(map(len, packages), default=0)
        if self.limit_bytes and longest > self.limit_bytes:
            raise TooLarge(
                f"as JSON this has {longest} bytes, more than the {self.limit_bytes} of a package", limit_bytes=self.limit_bytes
            )

    def _subscription(self, header: headers.Subscribe) -> bytes:
        fields: dict[str, object] = {"method": "SUBSCRIBE", "id": header.request, "topic": header.topic}
        fields |= _used_options(header, "pattern", "queue", "retained", "removals", "sync")
        # A gateway with this limit is older than `held`, and would refuse the subscription for its size.
        if header.held is not None and not self.limit_bytes:
            fields["held"] = header.held
        return _encode(fields)

    def _render(self, header: Header, body: bytes) -> list[bytes]:
        match header:
            case headers.Publish():
                return self._publications(header, body)
            case headers.Call():
                return [_call(header, body, self._text)]
            case headers.Result():
                return [self._result(header, body, self._text)]
            case headers.Subscribe():
                return [self._subscription(header)]
            case headers.Unsubscribe():
                fields = {"method": "UNSUBSCRIBE", "topic": header.topic, **_used_options(header, "pattern", "queue")}
                return [_encode(_with_id(fields, header.request))]
            case headers.Register():
                described = {"parameters": header.parameters, "results": header.results, "note": header.note}
                fields = {"method": "REGISTER_RPC", "id": header.request, "fun": header.function, "args": described}
                return [_encode(fields | _used_options(header, "idempotent", "sync"))]
            case headers.Unregister():
                return [_encode(_with_id({"method": "UNREGISTER_RPC", "fun": header.function}, header.request))]
            case headers.Cancel():
                return [_encode({"method": "CANCEL", "invokeid": header.call})]
            case headers.Send():
                # A flow cannot skip a message, so nothing is refused here.
                text = self._exact_text if self.knows_msgpack else to_json_or_base64
                return _sends(header, [text(header.encoding, message) for message in split_run(body)])
            case headers.Receipt():
                return [_receipt(header)]
            case headers.Request():
                asked = {"method": "REQUEST", "id": header.request, "operation": header.operation}
                asked |= {"node": header.node} if header.node else {}
                asked |= {"timeout_ms": header.timeout_ms} if header.timeout_ms else {}
                return [_encode(asked | {"args": msgspec.Raw(self._text(header.encoding, body))})]
            case headers.Hello():
                self._is_unnamed = not header.client_id
                named = {"client_id": header.client_id, "secret": header.secret, "flows": True, "msgpack": True}
                return [_encode({"method": "REGISTER_CLIENT", "id": _HELLO, "args": named | {"hold": True, "batch": True}})]
            case headers.Ping():
                return [_encode({"method": "HEARTBEAT", "id": f"{_PING}{header.number}"})]
            case headers.Bye():
                return [b'{"method":"QUIT"}']
            case headers.Pong():
                return []
            case _:
                raise NotBuilt(f"{type(header).__name__.upper()} has no JSON package; use msgpack or the native port")

    def _result(self, header: headers.Result, body: bytes, text_of: TextOf) -> bytes:
        function = self._serving.pop(header.call, "")
        if header.fault is None:
            result = text_of(header.encoding, body)
            return b'{"method":"RETURN_RESULT","fun":%b,"invokeid":%d,"result":%b}' % (_encode(function), header.call, result)
        error = failure_fields(header.fault, refusal_json(header.fault, header.encoding, body))
        return _encode({"method": "RETURN_RESULT", "fun": function, "invokeid": header.call, "ok": False, "error": error})

    def _text(self, encoding: Encoding, payload: bytes) -> bytes:
        return self._exact_text(encoding, payload) if self.knows_msgpack else bytes(to_json(encoding, payload))

    def _exact_text(self, encoding: Encoding, payload: bytes) -> bytes:
        return to_exact_json(encoding, payload, avoid_base64=self.limit_bytes > 0)

    def _publications(self, header: headers.Publish, body: bytes) -> list[bytes]:
        start = _publication_start(header)
        return _publications((start, self._text(header.encoding, message)) for message in split_run(body))

    # --- from the gateway

    def receive(self, text: bytes) -> tuple[bytes, list[Span]]:
        """The frames for a received text.

        Raises:
            ProtocolError: the text is not a package.
        """
        frames = read_delivered(text)
        return join_frames(frames) if frames else self.receive_all([text])

    def receive_all(self, texts: list[bytes]) -> tuple[bytes, list[Span]]:
        """The frames for several texts that were received together."""
        packages: list[_Package] = []
        try:
            for text in texts:
                package = _decode_package(text)
                packages += [package] if package.packages is None else package.packages
            return join_frames(self._frames(packages))
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise ProtocolError(f"a package cannot be read: {error}") from None

    def _frames(self, packages: list[_Package]) -> list[bytes]:
        frames: list[bytes] = []
        run: list[bytes] = []
        key: tuple[str, str, Encoding] | None = None
        for one in packages:
            if one.method == "SUB_RESULT" and one.headers is None and not one.retained and not one.version:
                encoding, payload = _payload(one.args)
                own = (one.topic, one.queue, encoding)
                if own != key:
                    if key is not None:
                        frames.append(_delivery(key, run))
                    key = own
                    run = []
                run.append(payload)
                continue
            if key is not None:
                frames.append(_delivery(key, run))
                key = None
            frame = self._receive(one)
            if frame:
                frames.append(frame)
        if key is not None:
            frames.append(_delivery(key, run))
        return frames

    def _receive(self, package: _Package) -> bytes:
        match package.method:
            case "SUB_RESULT":
                encoding, payload = _payload(package.args)
                header = headers.Publish(
                    package.topic, encoding, _flags(package), 0, package.queue, package.headers, package.version
                )
                return encode_frame(header, encode_run([payload]))
            case "RPC_RESULT":
                return self._answer(package)
            case "RPC_CALL_FROM_REMOTE":
                self._serving[package.invokeid] = package.fun
                encoding, payload = _payload(package.args)
                call = headers.Call(
                    package.invokeid,
                    package.fun,
                    encoding,
                    package.timeout_ms,
                    node=package.node,
                    source=package.source,
                    headers=package.headers,
                    source_node=package.source_node,
                )
                return encode_frame(call, payload)
            case "PRIVATE_MESSAGE":
                return _arrival(package)
            case "RECEIPT":
                return _acknowledgement(package)
            case "FOLLOWED":
                _, batch = _payload(package.args)  # It is MessagePack, because this client has registered with `msgpack`.
                return encode_frame(headers.Followed(package.name, package.topic, package.slot), batch)
            case "CANCEL":
                self._serving.pop(package.invokeid, None)
                return encode_frame(headers.Cancel(package.invokeid))
            case "ACK":
                return self._acknowledged(package)
            case "REPLY":
                request = package.id if isinstance(package.id, int) else 0
                encoding, payload = _payload(package.result)
                return encode_frame(headers.Reply(request, encoding), payload)
            case "ERROR" if package.id == _HELLO and self._is_unnamed and package.detail.get("client_id"):
                self.second_hello = encode_frame(headers.Hello(headers.PROTOCOL_VERSION, str(package.detail["client_id"])))
                return b""
            case "ERROR":
                message = msgspec.json.decode(package.error) if package.error else ""
                request = package.id if isinstance(package.id, int) else 0
                method = "" if request else package.refused
                return encode_frame(headers.Error(request, package.code, str(message), package.detail, method))
            case "SLOW":
                flags = (package.between_nodes, package.count_unknown)
                return encode_frame(headers.Slow(package.dropped_messages, package.dropped_bytes, *flags))
            case "HOLD":
                return encode_frame(headers.Hold(package.source, package.source_node, package.hold_ms, package.is_for_path))
            case "RECONNECT":
                return encode_frame(headers.Reconnect(package.after_ms, package.reason, package.stay))
            case _:
                return b""  # from a newer gateway

    def _answer(self, package: _Package) -> bytes:
        if package.ok:
            encoding, payload = _payload(package.result)
            return result_frame(package.invokeid, encoding, payload)
        failure = msgspec.json.decode(package.error, type=_Failure) if package.error else _Failure()
        fault = Fault(failure.code, failure.message, failure.type, failure.retry_after_s)
        return encode_frame(headers.Result(package.invokeid, JSON, fault), bytes(failure.data))

    def _acknowledged(self, package: _Package) -> bytes:
        if isinstance(package.id, int):
            return encode_frame(headers.Ack(package.id, package.guarantee))
        if package.id == _HELLO:
            named = msgspec.json.decode(package.result, type=_Welcomed) if package.result else _Welcomed()
            self.knows_msgpack = named.msgpack
            welcome = headers.Welcome(
                headers.PROTOCOL_VERSION, named.node_id, named.client_id, named.secret, self._gateway, named.limits
            )
            return encode_frame(welcome)
        number = package.id.removeprefix(_PING)
        is_ours = number.isascii() and number.isdigit() and len(number) < 20
        return encode_frame(headers.Pong(int(number))) if is_ours else b""


def _publication_start(header: headers.Publish) -> bytes:
    start = b'{"method":"PUBLISH","topic":' + _encode(header.topic)
    if header.flags & RETAIN:
        start += b',"retain":true'
    if header.request:
        start += b',"ack":true,"id":%d' % header.request
    if header.headers:
        start += b',"headers":' + _encode(header.headers)
    return start


def _publications(parts: Iterable[tuple[bytes, bytes]]) -> list[bytes]:
    return [b'%b,"args":%b}' % start_and_payload for start_and_payload in parts]


_writer = PublicationWriter(_publication_start)


def _refusal(header: Header, error: MajulaError) -> bytes:
    if isinstance(header, headers.Call):
        return encode_frame(headers.Result(header.call, JSON, Fault(error.code, error.message)))
    request = getattr(header, "request", 0)
    method = "" if request else type(header).__name__.upper()
    return encode_frame(headers.Error(request, error.code, error.message, error.detail, method))


def _used_options(header: Header, *names: str) -> dict[str, object]:
    """Those of these options that are set. A gateway refuses an option that it does not know, whatever its value."""
    return {name: value for name in names if (value := getattr(header, name))}


def _with_id(fields: dict[str, Any], request: int) -> dict[str, Any]:
    return fields | {"id": request} if request else fields


def _sends(header: headers.Send, messages: list[bytes]) -> list[bytes]:
    """One SEND for each message; without any, SEND without `content`."""
    args = b'"args":{"target_client":%b,"target_node":%b' % (_encode(header.target), _encode(header.node))
    more = b',"flow":%d,"oldest":%d,"ttl_ms":%d' % (header.flow, header.oldest, header.ttl_ms)
    if header.headers:
        more += b',"headers":' + _encode(header.headers)
    if not messages:
        return [b'{"method":"SEND"%b,"sequence":%d,%b}}' % (more, header.sequence, args)]
    return [
        b'{"method":"SEND"%b,"sequence":%d,%b,"content":%b}}' % (more, sequence, args, message)
        for sequence, message in enumerate(messages, header.sequence)
    ]


def _receipt(header: headers.Receipt) -> bytes:
    args: dict[str, Any] = {"target_client": header.target, "target_node": header.node, "up_to": header.up_to}
    if header.received:
        args["received"] = header.received
    if header.via:
        args["via"] = header.via
    return _encode({"method": "RECEIPT", "flow": header.flow, "args": args})


def _arrival(package: _Package) -> bytes:
    args = msgspec.json.decode(package.args, type=_Private) if package.args else _Private()
    encoding, payload = _payload(args.message)
    header = headers.Send(
        "",
        "",
        package.flow,
        package.sequence,
        package.oldest,
        package.ttl_ms,
        encoding,
        args.source_client,
        args.source_node,
        package.via,
        package.headers,
    )
    return encode_frame(header, encode_run([payload]) if args.message else b"")


def _acknowledgement(package: _Package) -> bytes:
    args = msgspec.json.decode(package.args, type=_Receipt) if package.args else _Receipt()
    header = headers.Receipt(
        "", "", package.flow, args.up_to, args.received, args.state, args.code, args.source_client, args.source_node
    )
    return encode_frame(header)


def _call(header: headers.Call, body: bytes, text_of: TextOf) -> bytes:
    arguments = msgspec.Raw(text_of(header.encoding, body))
    package: dict[str, Any] = {
        "method": "RPC",
        "fun": header.function,
        "invokeid": header.call,
        "timeout_ms": header.timeout_ms,
        "args": arguments,
    }
    if header.node:
        package["node"] = header.node
    if header.provider:
        package["provider"] = header.provider
    if header.idempotent:
        package["idempotent"] = True
    if header.headers:
        package["headers"] = header.headers
    return _encode(package)


def _payload(text: msgspec.Raw) -> tuple[Encoding, bytes]:
    """Encoding and bytes of a received payload."""
    return from_exact_json(bytes(text) or b"null")


def _flags(package: _Package) -> int:
    if package.retained:
        return RETAINED
    if package.outdated:
        return RETAIN | OUTDATED
    return RETAIN if package.version else 0


def _delivery(key: tuple[str, str, Encoding], run: list[bytes]) -> bytes:
    topic, queue, encoding = key
    return encode_frame(headers.Publish(topic, encoding, 0, 0, queue), encode_run(run))
