"""The translation between the JSON packages of the WebSocket API and frames. Each client has one `Packages`.

    {"method": "PUBLISH", "topic": "a.b", "args": {...}}   <->   PUBLISH(topic="a.b", encoding=JSON) | run of one message

The gateway itself handles only frames. This module makes them from a client's packages, and `writer` translates back. Neither
decodes payloads: `args` and `result` are moved as text. `publications` translates many publications at once.

Each request gets a new number for its frame, and the client's own `invokeid` and `id` are kept beside that number. So two open
calls may have the same `invokeid`, or none.

A client speaks one of two dialects:

- In the Go API (`batches=False`), a text has one package, and `args` is always an object. A call names its target by
  `_target_node` and `_provider` among its arguments.
- In v1 (`batches=True`, the subprotocol `majula.v1.json`), a payload is any JSON. A client that has asked for BATCH, or has sent
  one, gets the packages that are ready at the same moment as one BATCH.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import ClassVar

import msgspec

from majula.api.packages import election, frp, mappings, private, raft, signaling, transfer
from majula.api.packages.envelopes import check_fields, check_misplaced_options, decode_strictly, read_sound_batch
from majula.api.packages.package import (
    ABSENT,
    DEFAULT_TIMEOUT_MS,
    REGISTRATION,
    Failure,
    Package,
    check_id,
    decode_args,
    decode_failure,
    decode_named,
    decode_object,
    decode_package,
    decode_text,
    error_package,
    is_from_python_client,
    is_object,
    read_bare,
    result_package,
    returned_id,
    unreadable,
)
from majula.api.packages.publications import MAX_BATCH, RUN_BYTES, PayloadOf, is_batch, join_packages, read_published
from majula.api.packages.recent import RECENT
from majula.api.packages.writer import OpenRequest, PackageWriter
from majula.errors import Conflict, InvalidRequest, LimitReached, MajulaError, TooLarge
from majula.wire import headers, jsontext
from majula.wire.frames import MESSAGE_PREFIX_BYTES, encode_frame, encode_run, result_frame
from majula.wire.headers import JSON, RAW, RETAIN, Encoding, Fault
from majula.wire.outcomes import NOT_APPLIED
from majula.wire.values import from_exact_json, refusal_json, unwrap_bytes

_encode = msgspec.json.Encoder().encode

_MAX_OPEN_REQUESTS = 4_096
# Only the first refusals of one text suggest a similar name. A search for each package of a full BATCH would hold up the loop.
_MAX_SUGGESTIONS = 16
# A retained publication with this payload removes the topic's value.
_NO_BYTES = (RAW, b"")
# These methods become CALL frames, so their refusals count as failed calls.
_CALLING_METHODS = frozenset({"RPC", *raft.FUNCTIONS})
_UNDERSCORE = ord("_")
_BACKSLASH = ord("\\")


def _as_json(nesting: int, checked_text: bytes) -> tuple[Encoding, bytes]:
    """Return the encoding and the payload for a JSON text, and remember that it needs no second check on its way out."""
    RECENT.add_checked(checked_text, nesting=nesting)
    return JSON, checked_text


def _may_name_target(args: bytes) -> bool:
    """Whether JSON text may have the key `_target_node` or `_provider`. An escape could hide the underscore."""
    return _UNDERSCORE in args or _BACKSLASH in args


def _check_invokeid(package: Package) -> None:
    """Raise InvalidRequest unless the `invokeid` is absent, or fits into 64 bits with or without a sign."""
    if package.invokeid is not None and not -(1 << 63) <= package.invokeid < 1 << 64:
        raise InvalidRequest("invokeid is a whole number of 64 bits")


def _code_of(error: MajulaError | msgspec.DecodeError) -> str:
    return error.code if isinstance(error, MajulaError) else InvalidRequest.code


class Taken(msgspec.Struct):
    """What one text of the client has led to.

    frames: The frames for the gateway.
    answers: The packages that the client gets at once.
    quit: Whether the client has sent QUIT.
    warning: A mistake of the client that was corrected, for the log.
    """

    frames: list[bytes]
    answers: list[bytes]
    quit: bool = False
    warning: str = ""


class Packages:
    """Translates for one client: `receive` turns its texts into frames, and `render_frames` turns frames into packages.

    Args:
        batches: whether the client has negotiated `majula.v1.json`, and so may ask for BATCH.
        client_id: the id of its session. A REGISTER_CLIENT with another id is refused.
        secret, node_id: the values for the answer to REGISTER_CLIENT.
        nesting: the largest depth of JSON.
        message_bytes: the largest payload, which bounds a run too.
        pending_calls: the client's limit of open calls. The client is told of it if it is lower than usual.
        speaks_flows: whether the client runs the flows of private messages itself.
        count_refused_call: gets the error code of each call that is refused here, because the gateway never sees such a call.
    """

    def __init__(
        self,
        *,
        batches: bool,
        client_id: str,
        secret: str = "",
        node_id: str = "",
        nesting: int = 64,
        message_bytes: int = 1 << 20,
        pending_calls: int = 0,
        speaks_flows: bool = False,
        count_refused_call: Callable[[str], None] | None = None,
    ) -> None:
        self._is_v1 = batches
        self._speaks_flows = speaks_flows
        self._count_refused_call = count_refused_call
        self._client_id = client_id
        self._secret = secret
        self._node_id = node_id
        self._nesting = nesting
        self._run_bytes = min(RUN_BYTES, message_bytes)
        self._announced_limits = {"message_bytes": message_bytes}
        if 0 < pending_calls < _MAX_OPEN_REQUESTS:
            self._announced_limits["pending_calls"] = pending_calls

        self._wants_batches: bool | None = None if batches else False
        """Whether the client gets BATCH. It is None while the client has neither said nor shown that."""
        self._payload_of: PayloadOf = partial(_as_json, nesting)
        """The function that turns a JSON text of this client into an encoding and a payload."""

        self._has_retained = False
        """Whether the client has published a retained value."""

        self._last_number = 0
        self._open_requests: dict[int, OpenRequest] = {}
        self._incoming_calls: dict[int, str] = {}
        self._writer = PackageWriter(
            is_v1=batches,
            speaks_flows=speaks_flows,
            node_id=node_id,
            open_requests=self._open_requests,
            incoming_calls=self._incoming_calls,
        )
        # These are bound instead of wrapped, which saves a call in each write to the client.
        self.render_frames = self._writer.render_frames
        self.render = self._writer.render

    # --- to the client

    @property
    def encoding(self) -> tuple[bool, bool]:
        """A value that is equal for clients which get the same packages for a publication."""
        return self._is_v1, self._writer.is_exact

    @property
    def text_encoding(self) -> tuple[bool, bool, bool]:
        """A value that is equal for clients which also get these packages in the same texts."""
        return self._is_v1, self._writer.is_exact, self._wants_batches is True

    def join(self, packages: list[bytes]) -> list[bytes]:
        """Return the texts that carry these packages: one BATCH if the client wants that, else a text for each package."""
        if not self._wants_batches or len(packages) < 2:
            return packages
        return [join_packages(packages)]

    # --- from the client: texts and batches

    def receive(self, text: bytes) -> Taken:
        """Translate a text of the client. This never raises: each error in the text becomes an answer."""
        # The first two ways are shortcuts, for plain publications and for a BATCH without mistakes. In doubt they yield nothing.
        frames = read_published(text, self._payload_of, nesting=self._nesting, run_bytes=self._run_bytes)
        taken = Taken(frames, [])
        if frames:
            if is_batch(text):
                self._assume_batches()
            return taken

        packages = read_sound_batch(text, nesting=self._nesting)
        if packages:
            self._assume_batches()
            self._take_all(packages, taken)
            return taken

        package = self._read(text, taken)
        if package is None:
            return taken
        if package.method == "BATCH":
            self._receive_batch(text, package, taken)
        else:
            self._take(package, taken)
        return taken

    def _assume_batches(self) -> None:
        """Note that the client has shown that it knows BATCH. A choice that it has stated stays in force."""
        if self._wants_batches is None:
            self._wants_batches = True

    def _read(self, text: bytes | msgspec.Raw, taken: Taken) -> Package | None:
        """Decode and check one package. Returns None if it is refused; `taken` then has the answer."""
        raw = bytes(text)
        try:
            try:
                package = decode_strictly(raw)
            except msgspec.ValidationError:
                # Some methods tolerate unknown fields, and the others name the field in their refusal.
                package = decode_package(raw)
                suggests = len(taken.answers) < _MAX_SUGGESTIONS
                try:
                    check_fields(package, raw, suggests=suggests)
                except InvalidRequest as error:
                    taken.answers.append(self._refuse_unknown_field(package, raw, error))
                    return None
            # A BATCH is checked package by package, so that one mistake does not refuse the others.
            if package.method != "BATCH":
                jsontext.check(raw, nesting=self._nesting)
            return package
        except (InvalidRequest, msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            self._count_refusal(read_bare(raw).method, InvalidRequest.code)
            taken.answers.append(unreadable(raw, error))
            return None

    def _refuse_unknown_field(self, package: Package, text: bytes, error: InvalidRequest) -> bytes:
        """Count the refusal, and return it in the package that the sender waits for. It raises if the `invokeid` is invalid."""
        if package.method == signaling.METHOD:
            package.invokeid = election.invokeid_of(package)
        _check_invokeid(package)
        self._count_refusal(package.method, error.code)

        if package.method == "RPC":
            return result_package(package.fun, package.invokeid, Fault(error.code, error.message), b"")
        if package.method in raft.FUNCTIONS:
            return raft.response(package.method, package.invokeid, Fault(error.code, error.message, NOT_APPLIED), b"")
        if package.method == signaling.METHOD:
            return signaling.response(package.invokeid, Fault(error.code, error.message))
        return unreadable(text, error)

    def _receive_batch(self, text: bytes, batch: Package, taken: Taken) -> None:
        """Translate a BATCH that the shortcuts have not accepted."""
        texts = batch.packages
        if texts is None or len(texts) > MAX_BATCH:
            error = InvalidRequest(f"`packages` of a BATCH is a list of at most {MAX_BATCH}")
            taken.answers.append(error_package(error, method="BATCH", id=returned_id(bytes(batch.id))))
            return

        # `_read` checks each package, but not the keys around them. These counts reveal a repeated key there, unless an escape
        # hides it. A text that fails them for another reason is only checked more thoroughly.
        has_usual_keys = text.count(b'"packages"') == 1 and text.count(b'"method"') == len(texts) + 1
        if not has_usual_keys or b"\\" in text:
            try:
                jsontext.check(text, nesting=self._nesting)
            except InvalidRequest as error:
                taken.answers.append(unreadable(text, error))
                return

        self._assume_batches()
        # Each package is read only when its turn has come, so that the answers keep the order of the packages.
        packages = (self._read(package_text, taken) for package_text in texts)
        self._take_all(filter(None, packages), taken)

    def _take_all(self, packages: Iterable[Package], taken: Taken) -> None:
        """Translate the packages of a BATCH in order. Neighbouring publications to one topic become one run."""
        header: headers.Publish | None = None  # that of the run which is being gathered
        topic = ""
        run: list[bytes] = []
        run_bytes = 0
        for package in packages:
            # The options of a publication would apply to its whole run.
            if package.method == "PUBLISH" and not (package.ack or package.headers or package.id or package.retain):
                text = bytes(package.args)
                if not text:
                    text = package.aliased() or b"{}"
                encoding, message = self._payload_of(text)
                is_full = run_bytes + len(message) > self._run_bytes
                if header is None or package.topic != topic or encoding != header.encoding or is_full:
                    if header is not None:
                        self._flush_run(header, run, taken)
                    topic = package.topic
                    header = headers.Publish(topic, encoding)
                    run = []
                    run_bytes = 0
                run.append(message)
                run_bytes += MESSAGE_PREFIX_BYTES + len(message)
                continue

            # Any other package ends the run, so that it does not overtake those publications.
            if header is not None:
                self._flush_run(header, run, taken)
                header = None
            if package.method == "BATCH":
                error = InvalidRequest("a BATCH cannot contain a BATCH")
                taken.answers.append(error_package(error, method="BATCH", id=returned_id(bytes(package.id))))
            else:
                self._take(package, taken)

        if header is not None:
            self._flush_run(header, run, taken)

    def _flush_run(self, header: headers.Publish, run: list[bytes], taken: Taken) -> None:
        try:
            taken.frames.append(encode_frame(header, encode_run(run)))
        except TooLarge as error:
            taken.answers.append(error_package(error, method="PUBLISH"))

    def _take(self, package: Package, taken: Taken) -> None:
        """Translate one package by its method. An error that the method raises is answered with ERROR."""
        translate = self._METHODS.get(package.method)
        number_before = self._last_number
        id = b""  # an invalid `id` is not returned in the ERROR
        try:
            if package.id is not ABSENT:
                check_id(bytes(package.id))
                id = bytes(package.id)
            if translate is None:
                raise InvalidRequest(f"there is no method {package.method[:64]!r}; the methods are {', '.join(self._METHODS)}")
            translate(self, package, taken)
        except (MajulaError, msgspec.DecodeError, UnicodeDecodeError) as error:
            self._forget_request_after(number_before)
            if isinstance(error, MajulaError):
                refusal = error
            else:
                refusal = InvalidRequest(f"args of {package.method}: {error}")
            self._count_refusal(package.method, refusal.code)
            taken.answers.append(error_package(refusal, method=package.method, id=id))

    def _count_refusal(self, method: str, code: str) -> None:
        if method in _CALLING_METHODS and self._count_refused_call is not None:
            self._count_refused_call(code)

    def _open_request(self, package: Package) -> int:
        """Remember a request or call until its answer comes. Returns the number for its frame, which the answer repeats."""
        if len(self._open_requests) >= _MAX_OPEN_REQUESTS:
            raise LimitReached(f"at most {_MAX_OPEN_REQUESTS} requests may be open at once", limit="pending_calls")
        self._last_number += 1
        id = b"" if package.id is ABSENT else bytes(package.id)
        self._open_requests[self._last_number] = OpenRequest(package.method, id, package.fun, package.invokeid)
        return self._last_number

    def _forget_request_after(self, number: int) -> None:
        """Forget the request that a refused package may have opened after this number. It has no frame, so no answer comes."""
        if self._last_number != number:
            self._open_requests.pop(self._last_number, None)

    # --- topics

    def _publish(self, package: Package, taken: Taken) -> None:
        text = bytes(package.args)
        if not text:
            text = package.aliased() or b"{}"
        encoding, message = self._payload_of(text)

        flags = 0
        if package.retain:
            flags = RETAIN
            self._has_retained = True
            # JSON can carry empty bytes only in base64, but a removal needs an empty message.
            if unwrap_bytes(encoding, message) == _NO_BYTES:
                encoding, message = _NO_BYTES
        number = 0
        if package.ack or package.id:
            number = self._open_request(package)
        if number or package.headers:
            header = headers.Publish(package.topic, encoding, flags, number, "", package.headers)
        else:
            header = headers.Publish(package.topic, encoding, flags)
        taken.frames.append(encode_frame(header, encode_run([message])))

    def _subscribe(self, package: Package, taken: Taken) -> None:
        check_misplaced_options(package)
        held = None
        if package.held is not None:
            held = headers.held_within_bounds(package.held)
        number = self._open_request(package)
        header = headers.Subscribe(
            number, package.topic, package.pattern, package.queue, package.retained, package.sync, package.removals, held
        )
        taken.frames.append(encode_frame(header))

    def _unsubscribe(self, package: Package, taken: Taken) -> None:
        check_misplaced_options(package)
        header = headers.Unsubscribe(self._open_request(package), package.topic, package.pattern, package.queue)
        taken.frames.append(encode_frame(header))

    # --- calls and requests

    def _register(self, package: Package, taken: Taken) -> None:
        args = decode_args(package, REGISTRATION)
        parameters = tuple(args.parameters or ())
        results = tuple(args.results or ())
        number = self._open_request(package)
        header = headers.Register(number, package.fun, parameters, results, args.note, package.idempotent, package.sync)
        taken.frames.append(encode_frame(header))

    def _unregister(self, package: Package, taken: Taken) -> None:
        header = headers.Unregister(self._open_request(package), package.fun)
        taken.frames.append(encode_frame(header))

    def _call(self, package: Package, taken: Taken) -> None:
        _check_invokeid(package)
        number_before = self._last_number
        try:
            args = bytes(package.args)
            if not args and is_object(package.aliased()):
                args = package.aliased()

            # A client of v1 may name the target beside `args`, which then stay untouched.
            node = package.node
            provider = package.provider
            if not (self._is_v1 and (provider or node)):
                node, provider, args = self._split_target(args)
            if not node and isinstance(package.target_node, str):
                node = package.target_node

            if package.timeout_ms <= 0:
                raise InvalidRequest("timeout_ms is more than 0")
            encoding, body = self._payload_of(args)
            number = self._open_request(package)
            header = headers.Call(
                number, package.fun, encoding, package.timeout_ms, provider, node, package.idempotent, "", package.headers
            )
            taken.frames.append(encode_frame(header, body))
        except (MajulaError, msgspec.DecodeError) as error:
            # A refused call is answered by RPC_RESULT too, because programs of the Go API wait for it.
            self._forget_request_after(number_before)
            fault = Fault(_code_of(error), str(error))
            self._count_refusal(package.method, fault.code)
            taken.answers.append(result_package(package.fun, package.invokeid, fault, b""))

    def _split_target(self, args: bytes) -> tuple[str, str, bytes]:
        """Return the `_target_node` and the `_provider` among the `args` of a call, and the arguments without these two."""
        # In v1 both are optional, so arguments that cannot have them are not decoded.
        if args and self._is_v1 and not (_may_name_target(args) and is_object(args)):
            return "", "", args

        fields = decode_object(args or b"{}")
        node_text = fields.pop("_target_node", None)
        provider_text = fields.pop("_provider", None)
        if not self._is_v1 and (node_text is None or provider_text is None):
            missing = "_target_node" if node_text is None else "_provider"
            raise InvalidRequest(f"args.{missing} is missing; empty text lets the gateway choose")
        if args and node_text is None and provider_text is None:
            return "", "", args

        node = "" if node_text is None else decode_text(node_text)
        provider = "" if provider_text is None else decode_text(provider_text)
        return node, provider, _encode(fields)

    def _cancel(self, package: Package, taken: Taken) -> None:
        if package.invokeid is None:
            raise InvalidRequest("CANCEL names the call by its invokeid")
        # Several open calls may have this invokeid. The oldest one is cancelled.
        for number, request in self._open_requests.items():
            if request.method == "RPC" and request.invokeid == package.invokeid:
                del self._open_requests[number]
                taken.frames.append(encode_frame(headers.Cancel(number)))
                return

    def _return_result(self, package: Package, taken: Taken) -> None:
        # A result without a call is ignored. The caller may have gone, and clients of the Go API expect no error for that.
        number = package.invokeid
        if number is None or self._incoming_calls.pop(number, None) is None:
            return
        if package.ok:
            encoding, body = self._payload_of(bytes(package.result) or b"null")
            taken.frames.append(result_frame(number, encoding, body))
            return

        if is_object(package.error):
            failure = decode_failure(bytes(package.error))
        else:
            failure = Failure()
        fault = failure.fault()
        body = refusal_json(fault, JSON, bytes(failure.data))
        taken.frames.append(encode_frame(headers.Result(number, JSON, fault), body))

    def _request(self, package: Package, taken: Taken) -> None:
        if not package.operation:
            raise InvalidRequest("REQUEST names its `operation`")
        args = bytes(package.args) or b"{}"
        if not is_object(args):
            raise InvalidRequest("args of REQUEST is an object")
        encoding, body = self._payload_of(args)

        timeout_ms = package.timeout_ms
        # The default is that of calls, and must not cut short a request that asks to wait.
        if timeout_ms == DEFAULT_TIMEOUT_MS:
            timeout_ms = 0
        header = headers.Request(self._open_request(package), package.operation, encoding, package.node, timeout_ms)
        taken.frames.append(encode_frame(header, body))

    # --- private messages

    def _send(self, package: Package, taken: Taken) -> None:
        if package.flow and self._speaks_flows:
            taken.frames.append(private.sent(package, self._payload_of))
        else:
            taken.frames.append(private.request_of_send(package, self._open_request(package)))

    def _broadcast(self, package: Package, taken: Taken) -> None:
        taken.frames.append(private.request_of_send(package, self._open_request(package)))

    def _receipt(self, package: Package, taken: Taken) -> None:
        if not self._speaks_flows:
            raise InvalidRequest("RECEIPT is for clients that have sent `flows` in REGISTER_CLIENT")
        taken.frames.append(private.receipt(package))

    # --- methods of the Go API that become operations

    def _forward_port(self, package: Package, taken: Taken) -> None:
        frame, warning = frp.request_of(package, self._open_request(package))
        taken.frames.append(frame)
        taken.warning = warning

    def _map_path(self, package: Package, taken: Taken) -> None:
        taken.frames.append(mappings.frame_of(package, self._open_request(package)))

    def _copy_file(self, package: Package, taken: Taken) -> None:
        taken.frames.append(transfer.frame_of(package, self._open_request(package)))

    def _election(self, package: Package, taken: Taken) -> None:
        taken.frames.append(election.frame_of(package, self._open_request(package)))

    def _raft_learner(self, package: Package, taken: Taken) -> None:
        _check_invokeid(package)
        taken.frames.append(raft.frame_of(package, self._open_request(package)))

    # After the next three, a program waits for the method's own response. So a refusal comes in that package, and not as ERROR.

    def _raft_key(self, package: Package, taken: Taken) -> None:
        _check_invokeid(package)
        number_before = self._last_number
        try:
            taken.frames.append(raft.frame_of(package, self._open_request(package)))
        except (MajulaError, msgspec.DecodeError) as error:
            self._forget_request_after(number_before)
            fault = Fault(_code_of(error), str(error), NOT_APPLIED)
            self._count_refusal(package.method, fault.code)
            taken.answers.append(raft.response(package.method, package.invokeid, fault, b""))

    def _election_status(self, package: Package, taken: Taken) -> None:
        package.invokeid = election.invokeid_of(package)
        _check_invokeid(package)
        number_before = self._last_number
        try:
            self._election(package, taken)
        except (MajulaError, msgspec.DecodeError) as error:
            self._forget_request_after(number_before)
            taken.answers.append(election.status_refusal(package.invokeid, _code_of(error), str(error)))

    def _connect(self, package: Package, taken: Taken) -> None:
        package.invokeid = election.invokeid_of(package)
        _check_invokeid(package)
        number_before = self._last_number
        try:
            taken.frames.append(signaling.frame_of(package, self._open_request(package)))
        except (MajulaError, msgspec.DecodeError) as error:
            self._forget_request_after(number_before)
            fault = Fault(_code_of(error), str(error))
            taken.answers.append(signaling.response(package.invokeid, fault))

    # --- the session

    def _register_client(self, package: Package, taken: Taken) -> None:
        args = decode_named(bytes(package.args) or b"{}")
        if args.client_id not in ("", self._client_id):
            raise Conflict(f"this session has the client id {self._client_id!r} already", client_id=self._client_id)

        # The Go API has none of these three options.
        if args.batch is not None and self._is_v1:
            self._wants_batches = args.batch
        elif is_from_python_client(package):
            self._assume_batches()
        if args.msgpack and self._is_v1:
            self._payload_of = from_exact_json
            self._writer.write_exact_payloads()
        if args.hold and self._is_v1:
            taken.frames.append(encode_frame(headers.Hold()))

        if package.id:
            result: dict[str, object] = {"client_id": self._client_id, "secret": self._secret, "node_id": self._node_id}
            if self._writer.is_exact:
                result |= {"msgpack": True, "limits": self._announced_limits}
            taken.answers.append(_encode({"method": "ACK", "id": package.id, "result": result}))

    def _acknowledge(self, package: Package, taken: Taken) -> None:
        if package.id:
            taken.answers.append(_encode({"method": "ACK", "id": package.id}))

    def _heartbeat(self, package: Package, taken: Taken) -> None:
        if package.id and self._has_retained:
            # Only the switch knows when the retained values are settled.
            taken.frames.append(encode_frame(headers.Ping(self._open_request(package))))
        else:
            self._acknowledge(package, taken)

    def _quit(self, package: Package, taken: Taken) -> None:
        self._acknowledge(package, taken)
        taken.frames.append(encode_frame(headers.Bye()))
        taken.quit = True

    _METHODS: ClassVar[dict[str, Callable[[Packages, Package, Taken], None]]] = {
        "PUBLISH": _publish,
        "RPC": _call,
        "RETURN_RESULT": _return_result,
        "SUBSCRIBE": _subscribe,
        "UNSUBSCRIBE": _unsubscribe,
        "REGISTER_RPC": _register,
        "UNREGISTER_RPC": _unregister,
        "CANCEL": _cancel,
        "SEND": _send,
        "BROADCAST": _broadcast,
        "RECEIPT": _receipt,
        "REQUEST": _request,
        "REGISTER_FRP": _forward_port,
        "REGISTER_FRP_WITH_ADDR": _forward_port,
        "START_FRP_LISTENER_WITH_REGISTRATION": _forward_port,
        "START_FRP_LISTENER_WITHOUT_REGISTRATION": _forward_port,
        "START_FRP_LISTENER_WITH_LOCAL_ADDR": _forward_port,
        "REGISTER_NGINX_FRP_AND_RUN": _map_path,
        "UNREGISTER_NGINX_FRP": _map_path,
        **dict.fromkeys(raft.FUNCTIONS, _raft_key),
        **dict.fromkeys(raft.LEARNERS, _raft_learner),
        "JOIN_ELECTION": _election,
        "GIVEUP_ELECTION": _election,
        "LEAVE_ELECTION": _election,
        "GET_ELECTION_STATUS": _election_status,
        "UPLOAD_FILE": _copy_file,
        "DOWNLOAD_FILE": _copy_file,
        "CONNECT_TO_NODE": _connect,
        "REGISTER_CLIENT": _register_client,
        "HEARTBEAT": _heartbeat,
        "QUIT": _quit,
    }
