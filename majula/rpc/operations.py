"""What clients can ask of functions."""

from __future__ import annotations

from typing import Annotated, Any

import msgspec

from majula.errors import (
    Cancelled,
    DeadlineExceeded,
    NoProvider,
    NoSuchNode,
    Overloaded,
    ProviderLost,
    RemoteError,
)
from majula.operations import ClientName, FunctionName, ListOffset, Operation
from majula.wire import headers
from majula.wire.headers import Fault, Parameter


class RegisterRequest(msgspec.Struct, frozen=True):
    """A request for the operation `rpc.register`.

    function: The name of the function.
    parameters, results, note: A description for people and generators.
    idempotent: Declare that running the function twice does no harm.
    sync: Answer only when the function can be called at every gateway of every reachable node.
    """

    function: str
    parameters: tuple[Parameter, ...] = ()
    results: tuple[Parameter, ...] = ()
    note: str = ""
    idempotent: bool = False
    sync: bool = False


class RegisterAnswer(msgspec.Struct, frozen=True):
    """The confirmation that a function is offered.

    guarantee: The reach of the confirmation. With `gateway`, the function can be called at this gateway. With `everywhere`, it
        can be called at all gateways.
    """

    guarantee: str


class UnregisterRequest(msgspec.Struct, frozen=True):
    """A request for the operation `rpc.unregister`.

    function: The name under which this session has registered the function.
    """

    function: str


class CallRequest(msgspec.Struct, frozen=True):
    """A request for the operation `rpc.call`.

    function: The name of the function.
    arguments: The arguments, which may be any value. Most functions take an object.
    provider: The client id of the provider, or `init` for the node's own functions. By default, the gateway chooses a provider.
    node: The node of the provider. By default, it may be at any node.
    headers: Strings that are passed on to the provider.
    timeout_ms: The milliseconds until the deadline, which travels with the call.
    idempotent: Allow the gateway to try another provider after a failure.
    wait: Wait for the result. If it is false, the answer comes at once and has the name of the call, with which `calls.fetch`
        gets the result. Only HTTP supports this.
    """

    function: FunctionName
    arguments: Any = None
    provider: ClientName = ""
    node: ClientName = ""
    timeout_ms: Annotated[int, msgspec.Meta(ge=1, le=3_600_000)] = 10_000
    idempotent: bool = False
    headers: dict[str, str] | None = None
    wait: bool = True


class CallAnswer(msgspec.Struct, frozen=True):
    """The outcome of a call. It is `result`, unless `fault` is set. Exactly one result or one fault comes before the deadline."""

    result: Any = None
    fault: Fault | None = None


class ResultRequest(msgspec.Struct, frozen=True):
    """A provider's answer to a call that it has received."""

    call: int
    result: Any = None
    fault: Fault | None = None


class CancelRequest(msgspec.Struct, frozen=True):
    """A request for the operation `rpc.cancel`.

    call: The number of an open call of this session.
    """

    call: int


class ServicesRequest(msgspec.Struct, frozen=True):
    """A filter for the list of functions. Empty fields match everything.

    offset: The number of functions to skip.
    limit: The maximum number of functions. By default, all are listed.
    """

    provider: ClientName = ""
    node: ClientName = ""
    function: ClientName = ""
    offset: ListOffset = 0
    limit: ListOffset = 0


class Service(msgspec.Struct, frozen=True):
    """One function of one provider.

    held_back: The reason why calls go to the other providers of this function. It is empty if the provider is not held back.
    """

    name: str
    provider: str
    node: str
    note: str = ""
    parameters: tuple[Parameter, ...] = ()
    results: tuple[Parameter, ...] = ()
    idempotent: bool = False
    held_back: str = ""


class ServicesAnswer(msgspec.Struct, frozen=True):
    """The functions that can be called now, ordered by provider and name.

    of: The total number of these functions, regardless of `offset` and `limit`.
    """

    services: tuple[Service, ...]
    of: int = 0


class CallLine(msgspec.Struct, frozen=True):
    """A call that was started over HTTP.

    call: The name of the call in paths.
    state: One of `open`, `done`, `failed` and `cancelled`.
    """

    call: str
    state: str
    result: Any = None
    error: dict[str, Any] | None = None


REGISTER = Operation(
    name="rpc.register",
    summary="Offer a function. Registering it again replaces it.",
    request=RegisterRequest,
    answer=RegisterAnswer,
    scope="register",
    scope_field="function",
    idempotent=True,
    websocket="REGISTER_RPC",
    frame=headers.Register,
    sdk="register",
)

UNREGISTER = Operation(
    name="rpc.unregister",
    summary="Stop offering a function.",
    request=UnregisterRequest,
    answer=None,
    scope="register",
    scope_field="function",
    idempotent=True,
    websocket="UNREGISTER_RPC",
    frame=headers.Unregister,
    sdk="unregister",
)

CALL = Operation(
    name="rpc.call",
    summary="Call a function. Exactly one result or one error comes before the deadline.",
    request=CallRequest,
    example='{"function": "add", "provider": "init", "arguments": {"a": 1, "b": 2}}',
    answer=CallAnswer,
    scope="call",
    scope_field="function",
    go_path="/rpc",
    path="/calls",
    begun=CallLine,
    errors=(NoProvider, NoSuchNode, RemoteError, ProviderLost, DeadlineExceeded, Cancelled, Overloaded),
    websocket="RPC",
    frame=headers.Call,
    sdk="call",
    cli="call",
)

RESULT = Operation(
    name="rpc.result",
    summary="Answer a call that this client received as a provider.",
    request=ResultRequest,
    answer=None,
    scope="register",
    scope_field="call",
    idempotent=True,
    websocket="RETURN_RESULT",
    frame=headers.Result,
)

CANCEL = Operation(
    name="rpc.cancel",
    summary="Cancel an open call. The provider is notified.",
    request=CancelRequest,
    answer=None,
    scope="call",
    scope_field="call",
    idempotent=True,
    websocket="CANCEL",
    frame=headers.Cancel,
)

SERVICES = Operation(
    name="rpc.services",
    summary="List the functions that can be called, with their providers, parameters and results.",
    request=ServicesRequest,
    answer=ServicesAnswer,
    scope_field="provider",
    go_path="/list_rpc",
    path="/services",
    method="GET",
    sdk="services",
    cli="services",
    errors=(NoSuchNode,),
)

OPERATIONS = (REGISTER, UNREGISTER, CALL, RESULT, CANCEL, SERVICES)
