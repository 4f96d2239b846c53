"""Translation between the JSON packages of the WebSocket API and frames, with one `Packages` for each client.

    {"method": "PUBLISH", "topic": "a.b", "args": {...}}   <->   PUBLISH(topic="a.b", encoding=JSON) | run of one message

The gateway itself handles frames only. Payloads are not decoded: `args` and `result` are moved as text. Consecutive publications
to one topic become one run, and a delivered run becomes as many packages. The client's own numbers (`invokeid`, `id`) are kept
here beside the numbers in the frames. So two open calls may have the same invokeid, or none.

`batches=False` is the Go API: one package in a text, `args` is always an object, `_target_node` and `_provider` are among the
arguments of a call. With `batches=True` (subprotocol `majula.v1.json`) payloads are any JSON. If such a client has asked for
BATCH, or has sent one, it gets the packages that are ready at one moment as one BATCH.
`publications` translates many publications at once.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from itertools import groupby
from typing import Any, ClassVar

import msgspec

from majula.api.packages import election, frp, mappings, private, raft, signaling, transfer
from majula.api.packages.envelopes import check_fields, check_misplaced_options, decode_strictly, read_sound_batch
from majula.api.packages.followed import followed_package
from majula.api.packages.package import (
    ABSENT,
    DEFAULT_TIMEOUT_MS,
    REGISTRATION,
    Failure,
    IncomingCall,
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
    slow_package,
    unreadable,
)
from majula.api.packages.publications import (
    MAX_BATCH,
    RUN_BYTES,
    PublicationWriter,
    is_batch,
    is_publication,
    join_packages,
    read_published,
)
from majula.api.packages.recent import RECENT
from majula.api.packages.results import result_json
from majula.errors import Conflict, InvalidRequest, LimitReached, MajulaError, TooLarge
from majula.wire import headers, jsontext
from majula.wire.frames import encode_frame, encode_run, result_frame, split_frame, split_run
from majula.wire.headers import JSON, OUTDATED, RAW, RETAIN, RETAINED, AnyHeader, Encoding, Fault
from majula.wire.outcomes import NOT_APPLIED
from majula.wire.values import from_exact_json, refusal_json, to_exact_json, unwrap_bytes

_encode = msgspec.json.Encoder().encode
_MAX_OPEN_REQUESTS = 4096
_MAX_SUGGESTIONS = 16  # for one text: a search for similar names in each package of a full BATCH would hold up the loop
_NO_BYTES = (RAW, b"")  # retained, they remove the value
_CALLING_METHODS = frozenset({"RPC", *raft.FUNCTIONS})
_UNDERSCORE, _BACKSLASH = b"_\\"


def _as_json(nesting: int, checked: bytes) -> tuple[Encoding, bytes]:
    RECENT.add_checked(checked, nesting=nesting)
    return JSON, checked


def _may_name_target(args: bytes) -> bool:
    """Whether JSON text may have the key `_target_node` or `_provider`, in any spelling."""
    return _UNDERSCORE in args or _BACKSLASH in args


def _check_invokeid(package: Package) -> None:
    if package.invokeid is not None and not -(1 << 63) <= package.invokeid < 1 << 64:
        raise InvalidRequest("invokeid is a whole number of 64 bits")


def _delivery_start(header: headers.Publish) -> bytes:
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


_writer = PublicationWriter(_delivery_start)


class _Open(msgspec.Struct, gc=False):
    """A request or call of this client without an answer."""

    method: str
    id: bytes
    function: str = ""
    invokeid: int | None = None


class Taken(msgspec.Struct):
    """The result of a text: frames for the gateway, packages to answer at once, and whether the client sent QUIT.

    warning: a mistake of the client that was corrected, for the log.
    """

    frames: list[bytes]
    answers: list[bytes]
    quit: bool = False
    warning: str = ""


class Packages:
    """Translates for one client.

    Args:
        batches: the client negotiated `majula.v1.json`, and so may ask for BATCH.
        client_id: the id of its session. REGISTER_CLIENT with another one is refused.
        secret, node_id: values for the answer to REGISTER_CLIENT.
        nesting: the largest depth of JSON. message_bytes: the largest payload, and so the largest run.
        pending_calls: its limit of open calls, which the client is told if that is lower than usual.
        speaks_flows: the client runs flows of private messages itself.
        count_refused_call: gets the code of each call that is refused here, and so never becomes a frame.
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
        self._wants_batches: bool | None = None if batches else False  # None: the client has neither said nor shown it
        self._speaks_flows = speaks_flows
        self._count_refused_call = count_refused_call
        self._client_id = client_id
        self._secret = secret
        self._node_id = node_id
        self._nesting = nesting
        self._announced_limits = {"message_bytes": message_bytes}
        if 0 < pending_calls < _MAX_OPEN_REQUESTS:
            self._announced_limits["pending_calls"] = pending_calls
        self._run_bytes = min(RUN_BYTES, message_bytes)
        self._number = 0
        self._open: dict[int, _Open] = {}  # by the number in the frame
        self._incoming: dict[int, str] = {}  # calls to this client: number -> function
        self._payload_of: Callable[[bytes], tuple[Encoding, bytes]] = partial(_as_json, nesting)
        self._text_of: Callable[[Encoding, bytes], bytes] = RECENT.text_of

    # --- from the client -------------------------------------------------------------------------------------------------

    def receive(self, text: bytes) -> Taken:
        """Translate a text. Errors in it become answers; nothing raises."""
        frames = read_published(text, self._payload_of, nesting=self._nesting, run_bytes=self._run_bytes)
        taken = Taken(frames, [])
        if taken.frames:
            if is_batch(text):
                self._assume_batches()
            return taken
        if packages := read_sound_batch(text, nesting=self._nesting):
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
        """The client has shown that it knows BATCH. Its explicit choice stays."""
        if self._wants_batches is None:
            self._wants_batches = True

    def _read(self, text: bytes | msgspec.Raw, taken: Taken) -> Package | None:
        raw = bytes(text)
        try:
            try:
                package = decode_strictly(raw)
            except msgspec.ValidationError:
                package = decode_package(raw)
                if refusal := self._refuse_unknown_fields(package, raw, suggests=len(taken.answers) < _MAX_SUGGESTIONS):
                    taken.answers.append(refusal)
                    return None
            # A batch repeats its keys in each package, so only single packages are checked as a whole.
            if package.method != "BATCH":
                jsontext.check(raw, nesting=self._nesting)
            return package
        except (InvalidRequest, msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            self._count_refusal(read_bare(raw).method, InvalidRequest.code)
            taken.answers.append(unreadable(raw, error))
            return None

    def _refuse_unknown_fields(self, package: Package, text: bytes, *, suggests: bool) -> bytes:
        """The refusal, in the package that the sender waits for; empty: the package may be served."""
        try:
            check_fields(package, text, suggests=suggests)
        except InvalidRequest as error:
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
        return b""

    def _receive_batch(self, text: bytes, package: Package, taken: Taken) -> None:
        inner = package.packages
        if inner is None or len(inner) > MAX_BATCH:
            error = InvalidRequest(f"`packages` of a BATCH is a list of at most {MAX_BATCH}")
            taken.answers.append(error_package(error, method="BATCH", id=returned_id(bytes(package.id))))
            return
        # The packages are checked one by one below. These counts reveal a duplicate key around them. A text that fails them for
        # another reason is only checked more thoroughly.
        if text.count(b'"packages"') != 1 or text.count(b'"method"') != len(inner) + 1 or b"\\" in text:
            try:
                jsontext.check(text, nesting=self._nesting)
            except InvalidRequest as error:
                taken.answers.append(unreadable(text, error))
                return
        self._assume_batches()
        self._take_all(filter(None, (self._read(raw, taken) for raw in inner)), taken)

    def _take_all(self, packages: Iterable[Package], taken: Taken) -> None:
        topic = ""
        head = None
        size = 0
        run: list[bytes] = []
        for one in packages:
            if one.method == "PUBLISH" and not (one.ack or one.headers or one.id or one.retain):
                encoding, message = self._payload_of(bytes(one.args) or one.aliased() or b"{}")
                if one.topic != topic or head is None or encoding != head.encoding or size + len(message) > self._run_bytes:
                    if head is not None:
                        self._flush_run(head, run, taken)
                    run = []
                    size = 0
                    topic = one.topic
                    head = headers.Publish(one.topic, encoding)
                run.append(message)
                size += 4 + len(message)
                continue
            if head is not None:
                self._flush_run(head, run, taken)
                topic = ""
                head = None
                run = []
            if one.method == "BATCH":
                taken.answers.append(
                    error_package(InvalidRequest("a BATCH cannot contain a BATCH"), method="BATCH", id=returned_id(bytes(one.id)))
                )
                continue
            self._take(one, taken)
        if head is not None:
            self._flush_run(head, run, taken)

    def _flush_run(self, head: headers.Publish, run: list[bytes], taken: Taken) -> None:
        try:
            taken.frames.append(encode_frame(head, encode_run(run)))
        except TooLarge as error:
            taken.answers.append(error_package(error, method="PUBLISH"))

    def _take(self, package: Package, taken: Taken) -> None:
        take = self._METHODS.get(package.method)
        number = self._number
        id = b""
        try:
            if package.id is not ABSENT:
                check_id(bytes(package.id))
                id = bytes(package.id)
            if take is not None:
                take(self, package, taken)
            else:
                raise InvalidRequest(f"there is no method {package.method[:64]!r}; the methods are {', '.join(self._METHODS)}")
        except (MajulaError, msgspec.DecodeError, UnicodeDecodeError) as error:
            self._forget_after(number)
            refusal = error if isinstance(error, MajulaError) else InvalidRequest(f"args of {package.method}: {error}")
            self._count_refusal(package.method, refusal.code)
            taken.answers.append(error_package(refusal, method=package.method, id=id))

    def _count_refusal(self, method: str, code: str) -> None:
        if method in _CALLING_METHODS and self._count_refused_call is not None:
            self._count_refused_call(code)

    def _ask(self, package: Package) -> int:
        """Remember a request or call. Returns the number for its frame, which the answer repeats."""
        if len(self._open) >= _MAX_OPEN_REQUESTS:
            raise LimitReached(f"at most {_MAX_OPEN_REQUESTS} requests may be open at once", limit="pending_calls")
        self._number += 1
        id = b"" if package.id is ABSENT else bytes(package.id)
        self._open[self._number] = _Open(package.method, id, package.fun, package.invokeid)
        return self._number

    def _forget_after(self, number: int) -> None:
        """Forget requests with later numbers: they were refused before they became frames, so no answer comes."""
        if self._number != number:
            self._open.pop(self._number, None)

    def _publish(self, package: Package, taken: Taken) -> None:
        encoding, args = self._payload_of(bytes(package.args) or package.aliased() or b"{}")
        if package.retain and unwrap_bytes(encoding, args) == _NO_BYTES:
            encoding, args = _NO_BYTES
        if package.ack or package.id or package.headers:
            number = self._ask(package) if package.ack or package.id else 0
            head = headers.Publish(package.topic, encoding, RETAIN if package.retain else 0, number, "", package.headers)
        else:
            head = headers.Publish(package.topic, encoding, RETAIN if package.retain else 0)
        taken.frames.append(encode_frame(head, encode_run([args])))

    def _subscribe(self, package: Package, taken: Taken) -> None:
        check_misplaced_options(package)
        held = None if package.held is None else headers.held_within_bounds(package.held)
        head = headers.Subscribe(
            self._ask(package),
            package.topic,
            package.pattern,
            package.queue,
            package.retained,
            package.sync,
            package.removals,
            held,
        )
        taken.frames.append(encode_frame(head))

    def _unsubscribe(self, package: Package, taken: Taken) -> None:
        check_misplaced_options(package)
        taken.frames.append(encode_frame(headers.Unsubscribe(self._ask(package), package.topic, package.pattern, package.queue)))

    def _register(self, package: Package, taken: Taken) -> None:
        args = decode_args(package, REGISTRATION)
        head = headers.Register(
            self._ask(package),
            package.fun,
            tuple(args.parameters or ()),
            tuple(args.results or ()),
            args.note,
            package.idempotent,
            package.sync,
        )
        taken.frames.append(encode_frame(head))

    def _unregister(self, package: Package, taken: Taken) -> None:
        taken.frames.append(encode_frame(headers.Unregister(self._ask(package), package.fun)))

    def _call(self, package: Package, taken: Taken) -> None:
        _check_invokeid(package)
        # A refused call is answered by RPC_RESULT too, because programs of the Go API wait for it.
        before = self._number
        try:
            node = package.node
            provider = package.provider
            arguments = bytes(package.args)
            if not arguments and is_object(package.aliased()):
                arguments = package.aliased()
            if not (self._is_v1 and (provider or node)):
                node, provider, arguments = self._split_arguments(arguments)
            if not node and isinstance(package.target_node, str):
                node = package.target_node
            if package.timeout_ms <= 0:
                raise InvalidRequest("timeout_ms is more than 0")
            encoding, arguments = self._payload_of(arguments)
            head = headers.Call(
                self._ask(package),
                package.fun,
                encoding,
                package.timeout_ms,
                provider,
                node,
                package.idempotent,
                "",
                package.headers,
            )
            frame = encode_frame(head, arguments)
        except (MajulaError, msgspec.DecodeError) as error:
            self._forget_after(before)
            fault = Fault(error.code if isinstance(error, MajulaError) else InvalidRequest.code, str(error))
            self._count_refusal(package.method, fault.code)
            taken.answers.append(result_package(package.fun, package.invokeid, fault, b""))
            return
        taken.frames.append(frame)

    def _split_arguments(self, args: bytes) -> tuple[str, str, bytes]:
        """Split `args` into the node, the provider, and the arguments without these two."""
        if args and self._is_v1 and not (_may_name_target(args) and is_object(args)):
            return "", "", args
        fields = decode_object(args or b"{}")
        node = fields.pop("_target_node", None)
        provider = fields.pop("_provider", None)
        if not self._is_v1 and (node is None or provider is None):
            missing = "_target_node" if node is None else "_provider"
            raise InvalidRequest(f"args.{missing} is missing; empty text lets the gateway choose")
        return (
            decode_text(node) if node is not None else "",
            decode_text(provider) if provider is not None else "",
            args if node is None and provider is None and args else _encode(fields),
        )

    def _request(self, package: Package, taken: Taken) -> None:
        if not package.operation:
            raise InvalidRequest("REQUEST names its `operation`")
        args = bytes(package.args) or b"{}"
        if not is_object(args):
            raise InvalidRequest("args of REQUEST is an object")
        encoding, args = self._payload_of(args)
        timeout_ms = package.timeout_ms
        if timeout_ms == DEFAULT_TIMEOUT_MS:
            timeout_ms = 0  # The default is that of calls, and must not cut short a request that asks to wait.
        header = headers.Request(self._ask(package), package.operation, encoding, package.node, timeout_ms)
        taken.frames.append(encode_frame(header, args))

    def _result(self, package: Package, taken: Taken) -> None:
        # A result without a call is ignored. The caller may have gone, and clients of the Go API expect no error for that.
        if package.invokeid is None or self._incoming.pop(package.invokeid, None) is None:
            return
        if package.ok:
            encoding, body = self._payload_of(bytes(package.result) or b"null")
            taken.frames.append(result_frame(package.invokeid, encoding, body))
            return
        failure = decode_failure(bytes(package.error)) if is_object(package.error) else Failure()
        fault = failure.fault()
        taken.frames.append(
            encode_frame(headers.Result(package.invokeid, JSON, fault), refusal_json(fault, JSON, bytes(failure.data)))
        )

    def _send(self, package: Package, taken: Taken) -> None:
        if package.flow and self._speaks_flows:
            taken.frames.append(private.sent(package, self._payload_of))
        else:
            taken.frames.append(private.request_of_send(package, self._ask(package)))

    def _broadcast(self, package: Package, taken: Taken) -> None:
        taken.frames.append(private.request_of_send(package, self._ask(package)))

    def _forward_port(self, package: Package, taken: Taken) -> None:
        frame, taken.warning = frp.request_of(package, self._ask(package))
        taken.frames.append(frame)

    def _map_path(self, package: Package, taken: Taken) -> None:
        taken.frames.append(mappings.frame_of(package, self._ask(package)))

    def _copy_file(self, package: Package, taken: Taken) -> None:
        taken.frames.append(transfer.frame_of(package, self._ask(package)))

    def _group(self, package: Package, taken: Taken) -> None:
        _check_invokeid(package)
        before = self._number
        try:
            taken.frames.append(raft.frame_of(package, self._ask(package)))
        except (MajulaError, msgspec.DecodeError) as error:
            if package.method not in raft.FUNCTIONS:
                raise
            self._forget_after(before)  # its program waits for the response
            fault = Fault(error.code if isinstance(error, MajulaError) else InvalidRequest.code, str(error), NOT_APPLIED)
            self._count_refusal(package.method, fault.code)
            taken.answers.append(raft.response(package.method, package.invokeid, fault, b""))

    def _election(self, package: Package, taken: Taken) -> None:
        taken.frames.append(election.frame_of(package, self._ask(package)))

    def _election_status(self, package: Package, taken: Taken) -> None:
        package.invokeid = election.invokeid_of(package)
        _check_invokeid(package)
        before = self._number
        try:
            self._election(package, taken)
        except (MajulaError, msgspec.DecodeError) as error:
            self._forget_after(before)
            code = error.code if isinstance(error, MajulaError) else InvalidRequest.code
            taken.answers.append(election.status_refusal(package.invokeid, code, str(error)))

    def _connect(self, package: Package, taken: Taken) -> None:
        package.invokeid = election.invokeid_of(package)
        _check_invokeid(package)
        before = self._number
        try:
            taken.frames.append(signaling.frame_of(package, self._ask(package)))
        except (MajulaError, msgspec.DecodeError) as error:
            self._forget_after(before)
            code = error.code if isinstance(error, MajulaError) else InvalidRequest.code
            taken.answers.append(signaling.response(package.invokeid, Fault(code, str(error))))

    def _receipt(self, package: Package, taken: Taken) -> None:
        if not self._speaks_flows:
            raise InvalidRequest("RECEIPT is for clients that have sent `flows` in REGISTER_CLIENT")
        taken.frames.append(private.receipt(package))

    def _cancel(self, package: Package, taken: Taken) -> None:
        if package.invokeid is None:
            raise InvalidRequest("CANCEL names the call by its invokeid")
        for number, asked in self._open.items():
            if asked.method == "RPC" and asked.invokeid == package.invokeid:
                del self._open[number]
                taken.frames.append(encode_frame(headers.Cancel(number)))
                return

    def _register_client(self, package: Package, taken: Taken) -> None:
        named = decode_named(bytes(package.args) or b"{}")
        if named.client_id not in ("", self._client_id):
            raise Conflict(f"this session has the client id {self._client_id!r} already", client_id=self._client_id)
        if named.batch is not None and self._is_v1:
            self._wants_batches = named.batch
        elif is_from_python_client(package):
            self._assume_batches()
        if named.msgpack and self._is_v1:
            self._payload_of = from_exact_json
            self._text_of = to_exact_json
        if named.hold and self._is_v1:
            taken.frames.append(encode_frame(headers.Hold()))
        if package.id:
            result = {"client_id": self._client_id, "secret": self._secret, "node_id": self._node_id}
            exact = {"msgpack": True, "limits": self._announced_limits}
            more = exact if self._text_of is to_exact_json else {}
            taken.answers.append(_encode({"method": "ACK", "id": package.id, "result": result | more}))

    def _heartbeat(self, package: Package, taken: Taken) -> None:
        if package.id:
            taken.answers.append(_encode({"method": "ACK", "id": package.id}))

    def _quit(self, package: Package, taken: Taken) -> None:
        self._heartbeat(package, taken)
        taken.frames.append(encode_frame(headers.Bye()))
        taken.quit = True

    _METHODS: ClassVar[dict[str, Callable[[Packages, Package, Taken], None]]] = {
        "PUBLISH": _publish,
        "RPC": _call,
        "RETURN_RESULT": _result,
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
        **dict.fromkeys((*raft.FUNCTIONS, *raft.LEARNERS), _group),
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

    # --- to the client ---------------------------------------------------------------------------------------------------

    @property
    def encoding(self) -> tuple[bool, bool]:
        """A value that is equal for clients which get the same packages for a publication."""
        return self._is_v1, self._text_of is to_exact_json

    @property
    def text_encoding(self) -> tuple[bool, bool, bool]:
        """A value that is equal for clients which also get these packages in the same texts."""
        return self._is_v1, self._text_of is to_exact_json, self._wants_batches is True

    def render_frames(self, frames: list[bytes]) -> list[bytes]:
        """The packages for these frames, in order. The payloads of neighbouring publications are checked together."""
        packages: list[bytes] = []
        for are_publications, neighbours in groupby(frames, is_publication):
            if are_publications:
                packages += _writer.packages(neighbours, self._text_of, self._deliveries)
            else:
                for header, body in map(split_frame, neighbours):
                    if type(header) is headers.Result:
                        packages += self._answered_call(header, body)
                    elif type(header) is headers.Call:
                        packages += self._called(header, body)
                    else:
                        packages += self.render(header, body)
        return packages

    def render(self, header: AnyHeader, body: bytes | memoryview) -> list[bytes]:
        """The packages for a frame. Some frames have none."""
        match header:
            case headers.Publish():
                start = _delivery_start(header)
                return self._deliveries((start, self._text_of(header.encoding, message)) for message in split_run(body))
            case headers.Result():
                return self._answered_call(header, bytes(body))
            case headers.Call():
                return self._called(header, bytes(body))
            case headers.Ack():
                return self._acknowledged(header)
            case headers.Reply():
                return self._replied(header, bytes(body))
            case headers.Send():
                return private.packages_of_send(header, bytes(body), with_flow=self._speaks_flows, text_of=self._text_of)
            case headers.Receipt():
                return [private.package_of_receipt(header)] if self._speaks_flows else []
            case headers.Error():
                return self._refused(header)
            case headers.Cancel():
                if self._incoming.pop(header.call, None) is None:
                    return []
                return [b'{"method":"CANCEL","invokeid":%d}' % header.call]
            case headers.Followed():
                return [followed_package(header, bytes(body), is_exact=self._text_of is to_exact_json)]
            case headers.Slow():
                return [slow_package(header)]
            case headers.Hold():
                caller = {"source": header.source, "source_node": header.source_node}
                return [_encode({"method": "HOLD", **caller, "hold_ms": header.hold_ms, "is_for_path": header.is_for_path})]
            case headers.Reconnect():
                advice = {"method": "RECONNECT", "after_ms": header.after_ms, "reason": header.reason}
                return [_encode(advice | {"stay": True} if header.stay else advice)]
            case _:
                return []

    def join(self, packages: list[bytes]) -> list[bytes]:
        """The texts with these packages: one for each, or one BATCH."""
        if not self._wants_batches or len(packages) < 2:
            return packages
        return [join_packages(packages)]

    def _deliveries(self, parts: Iterable[tuple[bytes, bytes]]) -> list[bytes]:
        if not self._is_v1:
            parts = [(start, self._object(text)) for start, text in parts]
        return [b"".join((start, b',"args":', text, b"}")) if text and text != b"{}" else start + b"}" for start, text in parts]

    def _object(self, text: bytes) -> bytes:
        """`args` for the JSON text of a payload. In the Go API it is always an object."""
        if not text:
            return b"{}"
        return text if self._is_v1 or is_object(text) else b'{"message":%b}' % text

    def _called(self, header: headers.Call, body: bytes) -> list[bytes]:
        self._incoming[header.call] = header.function
        package = IncomingCall(header.function, header.call, header.headers or None)
        if self._is_v1:
            package.source = header.source
            package.source_node = header.source_node or self._node_id
            package.timeout_ms = header.timeout_ms
            package.node = header.node
        if (arguments := self._object(self._text_of(header.encoding, body))) != b"{}":
            package.args = msgspec.Raw(arguments)
        return [_encode(package)]

    def _answered_call(self, header: headers.Result, body: bytes) -> list[bytes]:
        asked = self._open.pop(header.call, None)
        if asked is None:
            return []
        if header.fault:
            text = refusal_json(header.fault, header.encoding, body)
        elif self._text_of is to_exact_json:
            text = to_exact_json(header.encoding, body)
        else:
            text = result_json(asked.function, header.encoding, body)
        if asked.method in raft.FUNCTIONS:
            return [raft.response(asked.method, asked.invokeid, header.fault, text)]
        return [result_package(asked.function, asked.invokeid, header.fault, text)]

    def _acknowledged(self, header: headers.Ack) -> list[bytes]:
        asked = self._open.pop(header.request, None)
        if asked is None or not asked.id:
            return []
        fields: dict[str, Any] = {"method": "ACK", "id": msgspec.Raw(asked.id)}
        if header.guarantee:
            fields["guarantee"] = header.guarantee
        return [_encode(fields)]

    def _replied(self, header: headers.Reply, body: bytes) -> list[bytes]:
        asked = self._open.pop(header.request, None)
        if asked is None:
            return []
        text = self._text_of(header.encoding, body) or b"null"
        if asked.method == election.STATUS:
            return [election.status_result(asked.invokeid, text, self._node_id)]
        if asked.method == signaling.METHOD:
            return [signaling.response(asked.invokeid, text)]
        if asked.method in transfer.DIRECTIONS:
            text = _encode(transfer.answer_of(text))
        elif asked.method in frp.FIELDS:
            text = frp.result_of(text)
        if asked.method != "REQUEST":  # the Go API, whose programs expect an answer only if they ask for it
            return [private.package_of_verdict(asked.id, text)] if asked.id else []
        id = b'"id":%b,' % asked.id if asked.id else b""
        return [b'{"method":"REPLY",%b"result":%b}' % (id, text)]

    def _refused(self, header: headers.Error) -> list[bytes]:
        asked = self._open.pop(header.request, None)
        if asked is not None and asked.method == "RPC":
            return [result_package(asked.function, asked.invokeid, Fault(header.code, header.message), b"")]
        if asked is not None and asked.method == election.STATUS:
            return [election.status_refusal(asked.invokeid, header.code, header.message)]
        if asked is not None and asked.method == signaling.METHOD:
            return [signaling.response(asked.invokeid, Fault(header.code, header.message))]
        fields: dict[str, Any] = {"method": "ERROR"}
        if asked is not None and asked.id:
            fields["id"] = msgspec.Raw(asked.id)
        method = asked.method if asked is not None else header.method
        if method:
            fields["refused"] = method
        fields |= {"error": header.message, "code": header.code, "detail": header.detail}
        return [_encode(fields)]
