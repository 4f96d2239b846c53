"""`Rpc` of the synchronous client."""

# Written by `make docs` from majula/api/sdk/rpc.py: change that one.

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future
from typing import Any, overload

from majula.api.sdk.calls import REQUEST_S
from majula.api.sdk.retries import Retry
from majula.api.sdk.subscription import DRAIN_S
from majula.api.sync.session import Session


class Rpc(Session):
    """Call functions, and offer them."""

    @overload
    def call[T](
        self,
        function: str,
        arguments: object = None,
        *,
        timeout_s: float = 10.0,
        provider: str = "",
        node: str = "",
        idempotent: bool = False,
        headers: dict[str, str] | None = None,
        type: type[T],
        retry: Retry | None = None,
    ) -> T: ...

    @overload
    def call(
        self,
        function: str,
        arguments: object = None,
        *,
        timeout_s: float = 10.0,
        provider: str = "",
        node: str = "",
        idempotent: bool = False,
        headers: dict[str, str] | None = None,
        type: Any = None,
        retry: Retry | None = None,
    ) -> Any: ...

    def call(
        self,
        function: str,
        arguments: object = None,
        *,
        timeout_s: float = 10.0,
        provider: str = "",
        node: str = "",
        idempotent: bool = False,
        headers: dict[str, str] | None = None,
        type: Any = None,
        retry: Retry | None = None,
    ) -> Any:
        """Call a function and return its result. The deadline travels with the call, which is dropped wherever it is when the
        deadline passes. Ctrl-C cancels the handler, which may have finished by then.

        Args:
            function: The registered name of the function.
            arguments: A map becomes keyword arguments. Any other value becomes the only argument.
            timeout_s: The seconds until the deadline, more than 0 and at most 3,600. They include the wait for a connection.
            provider: The client id of the provider, or `init` for the node's own functions. By default, the gateway chooses.
            node: The node of the provider. By default, it may be at any node.
            idempotent: Declare that running the function twice does no harm. Another provider is then tried when one is lost.
            headers: Strings for the application. The handler reads them from `majula.current_call()`.
            type: Convert the result to this type. By default, nothing is converted.
            retry: The rule for repeating an idempotent call after a temporary failure. With None, it is never repeated.
        Raises:
            DeadlineExceeded: no answer came in `timeout_s`; whether the handler ran is unknown.
            NoProvider: no client offers `function`. This is reported at once, except around a restart.
            InvalidRequest: the arguments do not fit; the message names the place, as `$.order.price`. Or the handler raised
                `CallRefused`. `data` has what it attached, or the errors of Pydantic.
            RemoteError: the handler raised an exception, whose type and message the error has; or the result does not fit `type`.
            ProviderLost: the provider disconnected before it answered.
            ConnectionLost: the connection broke before the answer; whether the handler ran is unknown.
            Overloaded: every provider is full.
            LimitReached: too many calls of this client are open or wait for buffer space.
            TooLarge: the arguments or the result are over the node's `message_bytes`.
        Promise: docs/promises.md, P9 to P11. Wire: docs/protocol.md, frames CALL, RESULT, CANCEL.
        """
        return self._thread.wait(
            self._async.call(
                function,
                arguments,
                timeout_s=timeout_s,
                provider=provider,
                node=node,
                idempotent=idempotent,
                headers=headers,
                type=type,
                retry=retry,
            )
        )

    def start_call(
        self,
        function: str,
        arguments: object = None,
        *,
        timeout_s: float = 10.0,
        provider: str = "",
        node: str = "",
        idempotent: bool = False,
        headers: dict[str, str] | None = None,
    ) -> Future[Any]:
        """Start a call, and return a future, as those of `concurrent.futures`."""
        return self._thread.future(
            self._async.start_call,
            function,
            arguments,
            timeout_s=timeout_s,
            provider=provider,
            node=node,
            idempotent=idempotent,
            headers=headers,
        )

    def register(
        self,
        name: str,
        function: Callable[..., Any],
        *,
        note: str = "",
        idempotent: bool = False,
        sync: bool = False,
        timeout_s: float = REQUEST_S,
    ) -> None:
        """Offer a function. It replaces an earlier one with that name. Returns when it can be called at this client's gateway.

        Args:
            name: The name of the function, of 1-128 bytes without control characters.
            function: A plain function. It runs in a callback thread.
            note: A description for people. By default, the first line of the docstring.
            idempotent: Declare that running it twice does no harm.
            sync: Return only when it can be called at every gateway of every reachable node.
            timeout_s: The seconds to wait, including the wait for a connection.
        Raises:
            DeadlineExceeded: the function was not active in time, and is withdrawn.
            InvalidRequest, PermissionDenied, LimitReached, Unavailable: the gateway has refused the request.
        """
        self._thread.wait(
            self._async.register(
                name, self._in_thread(function), note=note, idempotent=idempotent, sync=sync, timeout_s=timeout_s
            )
        )

    def unregister(self, name: str, *, timeout_s: float = REQUEST_S) -> None:
        """Stop offering a function. Running calls and streams go on. An unknown name is ignored."""
        self._thread.wait(self._async.unregister(name, timeout_s=timeout_s))

    def drain_function(self, name: str, *, timeout_s: float = DRAIN_S) -> None:
        """Stop offering a function, and return when its running calls are answered. An unknown name is ignored.

        Args:
            name: The name under which it was registered.
            timeout_s: The seconds to wait for the calls.
        Raises:
            DeadlineExceeded: some still run, and go on.
        """
        self._thread.wait(self._async.drain_function(name, timeout_s=timeout_s))
