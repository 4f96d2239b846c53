"""The JSON packages that a client gets for the gateway's frames. `packages` translates in the other direction.

A delivered run becomes one package for each message. An answer gets back the `id` or `invokeid` of the client's request.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import groupby
from typing import Any

import msgspec

from majula.api.packages import election, frp, private, raft, signaling, transfer
from majula.api.packages.followed import followed_package
from majula.api.packages.package import IncomingCall, is_object, result_package, slow_package
from majula.api.packages.publications import PublicationWriter, TextOf, is_publication
from majula.api.packages.recent import RECENT
from majula.api.packages.results import result_json
from majula.wire import headers
from majula.wire.frames import split_frame, split_run
from majula.wire.headers import OUTDATED, RETAINED, AnyHeader, Fault
from majula.wire.values import refusal_json, to_exact_json

_encode = msgspec.json.Encoder().encode


class OpenRequest(msgspec.Struct, gc=False):
    """A request or call of the client that has no answer yet.

    id: The `id` of its package, as JSON text. It is empty if the package had none.
    """

    method: str
    id: bytes
    function: str = ""
    invokeid: int | None = None


def _delivery_start(header: headers.Publish) -> bytes:
    """Return the text of a SUB_RESULT before its `args`. All messages of a run share it."""
    start = b'{"method":"SUB_RESULT","topic":' + _encode(header.topic)
    if header.flags & RETAINED:
        start += b',"retained":true'
    if header.flags & OUTDATED:
        start += b',"outdated":true'
    if header.version:
        start += b',"version":' + _encode(header.version)
    if header.queue:
        start += b',"queue":' + _encode(header.queue)
    if header.headers:
        start += b',"headers":' + _encode(header.headers)
    return start


_publications = PublicationWriter(_delivery_start)


class PackageWriter:
    """Translates frames into packages for one client.

    Args:
        is_v1: whether the client has negotiated `majula.v1.json`. If not, it speaks the Go API.
        speaks_flows: whether the client runs the flows of private messages itself.
        open_requests: the client's requests, by the numbers in their frames. The writer removes each one that it answers.
        incoming_calls: the functions of the calls that wait for the client's result, by their numbers. The writer adds each call
            that it passes on, and removes a cancelled one.
    """

    def __init__(
        self,
        *,
        is_v1: bool,
        speaks_flows: bool,
        node_id: str,
        open_requests: dict[int, OpenRequest],
        incoming_calls: dict[int, str],
    ) -> None:
        self._is_v1 = is_v1
        self._speaks_flows = speaks_flows
        self._node_id = node_id
        self._open_requests = open_requests
        self._incoming_calls = incoming_calls
        self.is_exact = False
        """Whether the client has registered with `msgpack`; see `write_exact_payloads`."""
        self._text_of: TextOf = RECENT.text_of
        """The function that turns a payload into the JSON text that this client gets."""

    def write_exact_payloads(self) -> None:
        """From now on, pass MessagePack payloads on in base64, instead of translating them to JSON."""
        self.is_exact = True
        self._text_of = to_exact_json

    def render_frames(self, frames: list[bytes]) -> list[bytes]:
        """Return the packages for these frames, in order. The payloads of neighbouring publications are checked together."""
        packages: list[bytes] = []
        for are_publications, neighbours in groupby(frames, is_publication):
            if are_publications:
                packages += _publications.packages(neighbours, self._text_of, self._deliveries)
                continue
            for header, body in map(split_frame, neighbours):
                # `render` knows these two as well, but they are frequent enough to be spared its `match`.
                if type(header) is headers.Result:
                    packages += self._result(header, body)
                elif type(header) is headers.Call:
                    packages += self._call(header, body)
                else:
                    packages += self.render(header, body)
        return packages

    def render(self, header: AnyHeader, body: bytes | memoryview) -> list[bytes]:
        """Return the packages for one frame. The list is empty if the client is not told of such a frame."""
        match header:
            case headers.Publish():
                start = _delivery_start(header)
                return self._deliveries((start, self._text_of(header.encoding, message)) for message in split_run(body))
            case headers.Result():
                return self._result(header, bytes(body))
            case headers.Call():
                return self._call(header, bytes(body))
            case headers.Ack():
                return self._ack(header)
            case headers.Pong():
                return self._pong(header)
            case headers.Reply():
                return self._reply(header, bytes(body))
            case headers.Send():
                return private.packages_of_send(header, bytes(body), with_flow=self._speaks_flows, text_of=self._text_of)
            case headers.Receipt() if self._speaks_flows:
                return [private.package_of_receipt(header)]
            case headers.Error():
                return [self._error(header)]
            case headers.Cancel():
                return self._cancel(header)
            case headers.Followed():
                return [followed_package(header, bytes(body), is_exact=self.is_exact)]
            case headers.Slow():
                return [slow_package(header)]
            case headers.Hold():
                return [_hold_package(header)]
            case headers.Reconnect():
                return [_reconnect_package(header)]
            case _:
                return []

    # --- messages and calls for the client

    def _deliveries(self, parts: Iterable[tuple[bytes, bytes]]) -> list[bytes]:
        """Return a SUB_RESULT for each pair of a `_delivery_start` and a payload's JSON text. Empty `args` are left out."""
        if not self._is_v1:
            parts = [(start, self._as_args(text)) for start, text in parts]
        # This runs for each message, so it is one expression without a call of a Python function.
        return [b"".join((start, b',"args":', text, b"}")) if text and text != b"{}" else start + b"}" for start, text in parts]

    def _as_args(self, text: bytes) -> bytes:
        """Return the `args` for the JSON text of a payload. In the Go API, they are always an object."""
        if not text:
            return b"{}"
        if self._is_v1 or is_object(text):
            return text
        return b'{"message":%b}' % text

    def _call(self, header: headers.Call, body: bytes) -> list[bytes]:
        self._incoming_calls[header.call] = header.function
        package = IncomingCall(header.function, header.call, header.headers or None)
        if self._is_v1:
            package.source = header.source
            package.source_node = header.source_node or self._node_id
            package.timeout_ms = header.timeout_ms
            package.node = header.node
        args = self._as_args(self._text_of(header.encoding, body))
        if args != b"{}":
            package.args = msgspec.Raw(args)
        return [_encode(package)]

    def _cancel(self, header: headers.Cancel) -> list[bytes]:
        function = self._incoming_calls.pop(header.call, None)
        # The client's result may have crossed the CANCEL.
        if function is None:
            return []
        return [b'{"method":"CANCEL","invokeid":%d}' % header.call]

    # --- answers to the client's requests

    def _result(self, header: headers.Result, body: bytes) -> list[bytes]:
        request = self._open_requests.pop(header.call, None)
        # The client may have cancelled the call while its result was on the way.
        if request is None:
            return []

        if header.fault:
            text = refusal_json(header.fault, header.encoding, body)
        elif self.is_exact:
            text = to_exact_json(header.encoding, body)
        else:
            text = result_json(request.function, header.encoding, body)

        if request.method in raft.FUNCTIONS:
            return [raft.response(request.method, request.invokeid, header.fault, text)]
        return [result_package(request.function, request.invokeid, header.fault, text)]

    def _pong(self, header: headers.Pong) -> list[bytes]:
        """Return the answer to a HEARTBEAT that has waited for retained values."""
        request = self._open_requests.pop(header.number, None)
        if request is None:
            return []
        return [_encode({"method": "ACK", "id": msgspec.Raw(request.id)})]

    def _ack(self, header: headers.Ack) -> list[bytes]:
        request = self._open_requests.pop(header.request, None)
        # A client asks for an ACK by giving its package an `id`.
        if request is None or not request.id:
            return []
        fields: dict[str, Any] = {"method": "ACK", "id": msgspec.Raw(request.id)}
        if header.guarantee:
            fields["guarantee"] = header.guarantee
        return [_encode(fields)]

    def _reply(self, header: headers.Reply, body: bytes) -> list[bytes]:
        request = self._open_requests.pop(header.request, None)
        if request is None:
            return []
        text = self._text_of(header.encoding, body) or b"null"
        if request.method == "REQUEST":
            id_field = b'"id":%b,' % request.id if request.id else b""
            return [b'{"method":"REPLY",%b"result":%b}' % (id_field, text)]

        # The other methods belong to the Go API. Two of them have a response of their own.
        if request.method == election.STATUS:
            return [election.status_result(request.invokeid, text, self._node_id)]
        if request.method == signaling.METHOD:
            return [signaling.response(request.invokeid, text)]

        if request.method in transfer.DIRECTIONS:
            text = _encode(transfer.answer_of(text))
        elif request.method in frp.FIELDS:
            text = frp.result_of(text)
        # For the rest, programs expect an answer only if they have asked for it with an `id`.
        if not request.id:
            return []
        return [private.package_of_verdict(request.id, text)]

    def _error(self, header: headers.Error) -> bytes:
        request = self._open_requests.pop(header.request, None)
        if request is None:
            return _error_package(header, header.method, b"")

        # After these methods, programs of the Go API wait for a certain package, and not for ERROR.
        if request.method == "RPC":
            return result_package(request.function, request.invokeid, Fault(header.code, header.message), b"")
        if request.method == election.STATUS:
            return election.status_refusal(request.invokeid, header.code, header.message)
        if request.method == signaling.METHOD:
            return signaling.response(request.invokeid, Fault(header.code, header.message))
        return _error_package(header, request.method, request.id)


def _error_package(header: headers.Error, method: str, id: bytes) -> bytes:
    fields: dict[str, Any] = {"method": "ERROR"}
    if id:
        fields["id"] = msgspec.Raw(id)
    if method:
        fields["refused"] = method
    fields |= {"error": header.message, "code": header.code, "detail": header.detail}
    return _encode(fields)


def _hold_package(header: headers.Hold) -> bytes:
    caller = {"source": header.source, "source_node": header.source_node}
    return _encode({"method": "HOLD", **caller, "hold_ms": header.hold_ms, "is_for_path": header.is_for_path})


def _reconnect_package(header: headers.Reconnect) -> bytes:
    fields = {"method": "RECONNECT", "after_ms": header.after_ms, "reason": header.reason}
    if header.stay:
        fields["stay"] = True
    return _encode(fields)
