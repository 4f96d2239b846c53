"""`Rpc`: call functions, and offer them to other clients."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import AsyncExitStack, aclosing, suppress
from math import inf
from typing import Any, overload

from msgspec.structs import replace

from majula.api.sdk import events
from majula.api.sdk.calls import REQUEST_S, SWEEP_S, Call, EncodedResult, check_timeout
from majula.api.sdk.desired import desired_key
from majula.api.sdk.functions import Function, describe
from majula.api.sdk.middleware import OpenStep, Passed
from majula.api.sdk.payloads import PayloadType, decode_payload
from majula.api.sdk.retries import Retry
from majula.api.sdk.session import Session
from majula.api.sdk.session_core import Phase
from majula.api.sdk.subscription import DRAIN_S
from majula.api.streams import HEADER as STREAM
from majula.api.streams import MAX_STREAM_S, Batch, read_parts
from majula.errors import ConnectionLost, DeadlineExceeded, InvalidRequest, LimitReached, MajulaError, RemoteError
from majula.wire import headers as wire
from majula.wire.calls import HOLD
from majula.wire.values import Encoded, encode_value

_ONCE = Retry(attempts=1)


def _after_middleware(sent: Call, opened: OpenStep) -> Call:
    """A call that ends when the middleware has seen the end of `sent`, because a middleware may still raise."""

    def give_up(*_: object) -> None:
        sent.cancel()

    def end(_: object) -> None:
        try:
            with opened:
                result = sent.result()
        except asyncio.CancelledError:
            call.cancel()
        except BaseException as error:
            if not call.done():
                call.set_exception(error)
        else:
            if not call.done():
                call.set_result(result)

    call = Call(give_up, loop=sent.get_loop())
    call.number = sent.number
    sent.add_done_callback(end)
    return call


def _registration(function: Function, *, sync: bool = False) -> wire.Register:
    return wire.Register(0, function.name, function.parameters, function.results, function.note, function.idempotent, sync)


class Rpc(Session):
    """Call functions, and offer them."""

    @overload
    async def call[T](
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
    async def call(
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

    async def call(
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
        deadline passes. Cancelling the task cancels the handler, which may have finished by then.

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
        loop = self._running_loop()
        # Middleware, a type and retries wrap the plain call below, so they enter this method again. Headers of the class
        # `Passed` show that the middleware has seen the call.
        if self._middleware and not isinstance(headers, Passed):
            with self._middleware.begin("call", function, headers, provider, node) as passed:
                options: dict[str, Any] = {"provider": provider, "node": node, "idempotent": idempotent, "headers": passed}
                return await self.call(function, arguments, timeout_s=timeout_s, type=type, retry=retry, **options)
        if (type is not None and type is not Encoded) or retry is not None:
            options = {"provider": provider, "node": node, "idempotent": idempotent, "headers": headers}
            retry = retry or _ONCE
            return await self._call_again(function, arguments, timeout_s=timeout_s, type=type, retry=retry, options=options)

        if not self._writer.is_open:
            self._check_not_closed()
        # A client that drains has withdrawn its functions, but its running handlers may still call them.
        if self._provider.retired:
            self._offer_to_itself(function)
        future: asyncio.Future[Any] = loop.create_future() if type is None else EncodedResult(loop=loop)
        number = self._caller.start(
            future,
            function,
            arguments,
            loop.time(),
            timeout_s=timeout_s,
            provider=provider,
            node=node,
            idempotent=idempotent,
            headers=headers,
        )
        try:
            return await future
        except asyncio.CancelledError:
            self._give_up(future, number)
            raise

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
    ) -> Call:
        """Start a call, and return a future to await, to pass to `asyncio.wait`, or to cancel."""
        loop = self._running_loop()
        if self._middleware and not isinstance(headers, Passed):
            opened = self._middleware.begin("call", function, headers, provider, node)
            with opened.starting() as passed:
                options: dict[str, Any] = {"provider": provider, "node": node, "idempotent": idempotent, "headers": passed}
                return _after_middleware(self.start_call(function, arguments, timeout_s=timeout_s, **options), opened)
        self._check_not_closed()
        if self._provider.retired:
            self._offer_to_itself(function)
        call = Call(self._give_up, loop=loop)
        call.number = self._caller.start(
            call,
            function,
            arguments,
            loop.time(),
            timeout_s=timeout_s,
            provider=provider,
            node=node,
            idempotent=idempotent,
            headers=headers,
        )
        return call

    @overload
    def stream[T](
        self,
        function: str,
        arguments: object = None,
        *,
        timeout_s: float = MAX_STREAM_S,
        first_timeout_s: float | None = None,
        provider: str = "",
        node: str = "",
        idempotent: bool = False,
        headers: dict[str, str] | None = None,
        type: type[T],
    ) -> AsyncGenerator[T]: ...

    @overload
    def stream(
        self,
        function: str,
        arguments: object = None,
        *,
        timeout_s: float = MAX_STREAM_S,
        first_timeout_s: float | None = None,
        provider: str = "",
        node: str = "",
        idempotent: bool = False,
        headers: dict[str, str] | None = None,
        type: Any = None,
    ) -> AsyncGenerator[Any]: ...

    async def stream(
        self,
        function: str,
        arguments: object = None,
        *,
        timeout_s: float = MAX_STREAM_S,
        first_timeout_s: float | None = None,
        provider: str = "",
        node: str = "",
        idempotent: bool = False,
        headers: dict[str, str] | None = None,
        type: Any = None,
    ) -> AsyncGenerator[Any]:
        """Call a generator function, and yield its items. Leaving the loop closes the generator. The result of an ordinary
        function is the only item.

        The loop ends only if the generator has ended. Otherwise it raises, after the items that have come.

        Args:
            function: The registered name of the function.
            arguments: A map becomes keyword arguments. Any other value becomes the only argument.
            timeout_s: The seconds for the whole stream, at most 3,600.
            first_timeout_s: The seconds for its first item. By default, `timeout_s`.
            provider: The client id of the provider. By default, the gateway chooses.
            node: The node of the provider. By default, it may be at any node.
            idempotent: Try another provider if one is lost before the first item.
            headers: Strings for the application. The handler reads them from `majula.current_call()`.
            type: Convert each item to this type. By default, nothing is converted.
        Raises:
            MajulaError: see `call`. Promise: docs/promises.md, P77. Wire: docs/protocol.md, "Streamed results".
        """
        batches = self._stream_batches(function, arguments, timeout_s, first_timeout_s, provider, node, idempotent, headers, type)
        async with aclosing(batches):
            async for batch in batches:
                for item in batch:
                    yield item

    @overload
    def rpc[F: Callable[..., Any]](self, function: F, /) -> F: ...

    @overload
    def rpc[F: Callable[..., Any]](self, /, *, name: str = "", note: str = "", idempotent: bool = False) -> Callable[[F], F]: ...

    def rpc[F: Callable[..., Any]](
        self, function: F | None = None, /, *, name: str = "", note: str = "", idempotent: bool = False
    ) -> Any:
        """Offer a plain or async function, as a decorator. Its signature becomes the metadata that `services` lists.

        It can be called when the gateway has read it: after `await client.flush()`. `register` also reports a refusal.
        """

        def offer(callable_: F) -> F:
            described = self._describe(callable_, name=name, note=note, idempotent=idempotent)
            self._step(events.AddDesired(self._offer(described), None, inf, again=True))
            return callable_

        return offer if function is None else offer(function)

    async def register(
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
            function: A plain function, which must not block the loop, or an async one.
            note: A description for people. By default, the first line of the docstring.
            idempotent: Declare that running it twice does no harm.
            sync: Return only when it can be called at every gateway of every reachable node.
            timeout_s: The seconds to wait, including the wait for a connection.
        Raises:
            DeadlineExceeded: the function was not active in time, and is withdrawn.
            InvalidRequest, PermissionDenied, LimitReached, Unavailable: the gateway has refused the request.
        """
        deadline = self._running_loop().time() + check_timeout(timeout_s)
        described = self._describe(function, name=name, note=note, idempotent=idempotent)
        template = self._offer(described, sync=sync)
        try:
            await self._request(lambda ticket: events.AddDesired(template, ticket, deadline, again=True))
        except BaseException:
            if self._provider.functions.get(described.name) is described:
                del self._provider.functions[described.name]
                self._step(events.RemoveDesired(desired_key(template)))
            raise

    async def unregister(self, name: str, *, timeout_s: float = REQUEST_S) -> None:
        """Stop offering a function. Running calls and streams go on. An unknown name is ignored."""
        loop = self._running_loop()
        offered = self._provider.functions.get(name)
        if offered is not None and self._provider.is_needed(name):
            del self._provider.functions[name]
            self.spawn(self._unregister_after_streams(name), name="majula unregister")
        elif offered is not None:
            deadline = loop.time() + check_timeout(timeout_s)
            self._provider.leaving[name] = offered
            try:
                await self._request(lambda ticket: events.RemoveDesired(("function", name), ticket, deadline))
            finally:  # calls that were under way came before the answer
                for table in (self._provider.functions, self._provider.leaving):
                    if table.get(name) is offered:
                        del table[name]

    async def drain_function(self, name: str, *, timeout_s: float = DRAIN_S) -> None:
        """Stop offering a function, and return when its running calls are answered. An unknown name is ignored.

        Args:
            name: The name under which it was registered.
            timeout_s: The seconds to wait for the calls.
        Raises:
            DeadlineExceeded: some still run, and go on.
        """
        offered = self._provider.functions.get(name)
        if offered is not None:
            had_streams = self._provider.is_needed(name)
            try:
                async with asyncio.timeout(timeout_s):
                    with suppress(ConnectionLost):  # then no calls come or run any more
                        await self.unregister(name)
                    await self._finish_calls(offered)
                    if had_streams and name not in self._provider.functions and not self._provider.is_needed(name):
                        # It may have stayed registered for its streams. Calls under way must get their refusal before a close.
                        self._step(events.RemoveDesired(("function", name)))
                        with suppress(ConnectionLost):
                            await self._ping()
            except TimeoutError:
                raise DeadlineExceeded(f"calls of {name} still run after {timeout_s:g} s") from None

    async def _unregister_after_streams(self, name: str) -> None:
        while self._provider.is_needed(name):
            await self._provider.next_end()
        if name not in self._provider.functions:
            self._step(events.RemoveDesired(("function", name)))

    async def _stream_batches(  # noqa: PLR0917
        self,
        function: str,
        arguments: object,
        timeout_s: float,
        first_timeout_s: float | None,
        provider: str,
        node: str,
        idempotent: bool,
        headers: dict[str, str] | None,
        type: Any,
    ) -> AsyncGenerator[list[Any]]:
        """The items of `stream`, as they come together. The synchronous client changes threads once for each list."""
        if self._middleware and not isinstance(headers, Passed):
            with self._middleware.begin("call", function, headers, provider, node) as passed:
                options = (timeout_s, first_timeout_s, provider, node, idempotent, passed, type)
                async with aclosing(self._stream_batches(function, arguments, *options)) as batches:
                    async for batch in batches:
                        yield batch
            return
        loop = self._running_loop()
        payload_type = None if type is None or type is Encoded else PayloadType(type)

        numbers: dict[asyncio.Future[Encoded], int] = {}  # of its calls without an answer

        def give_up() -> None:
            for future, number in numbers.items():
                self._give_up(future, number)

        def start(word: str, left_s: float, first: Batch | None) -> asyncio.Future[Encoded]:
            self._check_not_closed()
            if first is not None and not (self._writer.is_open or self._caller.is_leaving):
                raise ConnectionLost("the connection to the node ended before the stream")
            is_hold = word.startswith(HOLD)
            if is_hold and 2 * len(self._held) >= self._caller.limit:  # the others are for their pulls
                raise LimitReached(f"{len(self._held)} streams of this client are open", limit="pending_calls")
            self._offer_to_itself(function)
            future = EncodedResult(loop=loop)
            number = self._caller.start(
                future,
                function,
                arguments if first is None else None,
                loop.time(),
                timeout_s=left_s,
                provider=provider if first is None else first.provider,
                node=node if first is None else first.node,
                idempotent=idempotent and first is None,
                headers={**(headers or {}), STREAM: word} if first is None else {STREAM: word},
            )
            numbers[future] = number
            future.add_done_callback(lambda _: future.cancelled() or numbers.pop(future, None))
            if is_hold:
                self._held.add(future)
                future.add_done_callback(self._held.discard)
            self._writer.flush()  # the reader may now compute, or die
            return future

        first_s = check_timeout(timeout_s if first_timeout_s is None else first_timeout_s)
        if self._held:
            # A loop that was just left closes its stream in the second turn from now. That frees its place at the provider.
            await asyncio.sleep(0)
            await asyncio.sleep(0)
        async with AsyncExitStack() as stack:
            stack.callback(give_up)
            parts = read_parts(start, timeout_s=check_timeout(timeout_s), first_timeout_s=first_s)
            stack.push_async_callback(parts.aclose)
            async for payload, is_array in parts:
                value = decode_payload(payload.encoding, payload.data)
                if is_array and not isinstance(value, list):
                    raise RemoteError(f"{function}: the items of a batch are no array", type="ValidationError")
                items = value if is_array else [value]
                if type is Encoded:  # as in `call`
                    items = [Encoded(*encode_value(item)) for item in value] if is_array else [payload]
                if payload_type is not None:
                    for at, item in enumerate(items):
                        try:
                            items[at] = payload_type.convert(item)
                        except InvalidRequest as error:
                            yield items[:at]
                            raise RemoteError(f"{function}: {error}", type="ValidationError") from None
                yield items

    async def _call_again(
        self, function: str, arguments: object, *, timeout_s: float, type: Any, retry: Retry, options: dict[str, Any]
    ) -> Any:
        """`call` with a type or with more than one attempt."""
        # A number is refused, because it counts the attempts in some libraries and the repetitions in others.
        if not isinstance(retry, Retry):
            example = "`idempotent=True, retry=majula.Retry(attempts=3)`"
            raise InvalidRequest(f"`retry` takes a `majula.Retry`, as in {example}, not {retry!r}")
        if retry.attempts > 1 and not options["idempotent"]:
            raise InvalidRequest("`retry` needs `idempotent=True`: the function may run twice")
        if type is Encoded:
            type = None
            options = options | {"type": Encoded}
        payload_type = None if type is None else PayloadType(type)
        loop = self._running_loop()
        deadline = loop.time() + check_timeout(timeout_s)
        attempt = 0
        while True:
            try:
                result = await self.call(function, arguments, timeout_s=max(deadline - loop.time(), 1e-3), **options)
                break
            except MajulaError as error:
                if retry.attempts > 1 and self._expectations.is_away(function, error, loop.time()):
                    pause_s: float | None = SWEEP_S * self._random.uniform(0.5, 1.0)
                else:
                    attempt += 1
                    pause_s = retry.pause_s(attempt, error, self._random)
                if pause_s is None or loop.time() + pause_s >= deadline or self._core.phase is Phase.CLOSED:
                    raise
            await asyncio.sleep(pause_s)
        if retry.attempts > 1:
            self._expectations.answered(function)
        try:
            return result if payload_type is None else payload_type.convert(result)
        except InvalidRequest as error:
            raise RemoteError(f"{function}: {error}", type="ValidationError") from None

    def _describe(self, function: Callable[..., Any], **options: Any) -> Function:
        described = describe(function, **options)
        return replace(described, call=self._middleware.around_handler(described.call))

    def _offer(self, described: Function, *, sync: bool = False) -> wire.Register:
        wire.check_name(described.name)
        self._provider.functions[described.name] = described
        return _registration(described, sync=sync)

    def _offer_to_itself(self, name: str) -> None:
        """A draining client calls a function that it has withdrawn: register that again, in front of the call."""
        if (function := self._provider.retired.get(name)) is not None:
            self._step(events.AddDesired(_registration(function), None, inf, again=False))
