"""Tokens that change: those of a file or a function. `renewal` hands them to the gateway of an open session."""

from __future__ import annotations

import asyncio
import inspect
import logging
import re
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Mapping
from concurrent.futures import Future
from contextvars import copy_context
from pathlib import Path

from majula.api.sdk.callbacks import ends_task, error_text, is_async
from majula.api.sdk.pool import Pool
from majula.api.sdk.trust import TOKEN_ENVIRONMENT, Secret, is_one_word, read_token
from majula.errors import ConnectionLost, InvalidRequest, MajulaError, PermissionDenied, Unauthorized
from majula.wire.signed_tokens import is_signed

_log = logging.getLogger("majula.sdk")

FETCH_S = 10.0
"""The time limit for getting a token from a file or function."""

_SHAPE = re.compile(r"mjl_[\w-]+|e[wy][\w-]{14,}+\.[\w-]+\.[\w-]*")  # a JWT begins with a JSON object in base64
_DECLARED_SHAPE = re.compile(r"[\w+/=-]{22,}")

TokenCallback = Callable[[], str | Awaitable[str]]


class NoToken(ConnectionLost):
    """The file or function gives no token just now."""


class LoggedOut(Unauthorized):
    """The function of a client with a signed token says that nobody is logged in."""


class ChangingToken(Secret, ABC):
    """A token that is fetched for each connection and each renewal. `reveal` gives that of the present connection.

    Args:
        origin: the file or function, for messages.
    """

    def __init__(self, origin: str) -> None:
        super().__init__("")
        self._origin = origin
        self._accepted: str | None = None  # the last token that a gateway has accepted
        self._has_user = False  # that token was a signed one; this outlasts its refusal
        self._is_fallback = False
        self._checks_shape = False  # a gateway without tokens takes any word, so only a real token sets this
        self._is_reported = False
        self._job: Future[object] | None = None  # in a thread; it stays until its result is taken
        self._is_overdue = False

    @property
    def is_renewable(self) -> bool:
        return True

    async def renew(self) -> None:
        """Fetch the token for a connection, or fall back on the last accepted one. Without that, it raises as `fetch` does."""
        self._is_fallback = False
        try:
            self._value = await self.fetch()
        except (NoToken, InvalidRequest) as error:
            if self._accepted is None:
                raise
            if not self._is_reported:
                _log.warning("token.unreadable %s; the last token is used", error)
            self._value = self._accepted
            self._is_fallback = self._is_reported = True

    def note_accepted(self, token: str) -> None:
        self._value = self._accepted = token
        self._checks_shape = _is_token(token)
        self._has_user = is_signed(token)

    def end_of_login(self, error: MajulaError) -> MajulaError | None:
        # A client keeps its id, which names the user. So a gateway refuses the token of any other user for that id.
        if self._has_user and isinstance(error, PermissionDenied) and "client_id" in error.detail:
            return PermissionDenied(f"{self._origin} now names another user; connect again", **error.detail)
        return error if isinstance(error, LoggedOut) else None

    async def fetch(self, *, must_ask_anew: bool = False) -> str:
        """Ask the file or function.

        Args:
            must_ask_anew: Discard the late answer of an earlier call, which counts otherwise.
        Raises:
            NoToken: it has failed, takes too long, or gives something else.
            InvalidRequest: the file is missing, empty or malformed.
            Unauthorized: the function says that the user is logged out.
        """
        try:
            async with asyncio.timeout(FETCH_S):
                if must_ask_anew and self._job is not None:
                    await asyncio.gather(asyncio.wrap_future(self._job), return_exceptions=True)
                    self._job = None
                text = await self._ask()
        except TimeoutError:
            self._is_overdue = True
            raise NoToken(f"{self._origin} has not answered within {FETCH_S:g} s") from None
        if not isinstance(text, str):
            raise NoToken(f"{self._origin} has returned {type(text).__name__} instead of str")
        token = text.strip()
        if token.startswith(('"', "{")):
            raise NoToken(f"{self._origin} gives JSON: return the token alone, without quotation marks")
        # The code of an error can look like a declared secret, which no user's login gives.
        has_shape = _SHAPE.fullmatch(token) if self._has_user else _is_token(token)
        if not is_one_word(token) or (self._checks_shape and not has_shape):
            raise NoToken(f"{self._origin} gives a text that is no token")
        self._is_reported = False
        return token

    @abstractmethod
    async def _ask(self) -> object:
        """The answer of the file or function, unchecked."""

    async def _in_thread(self, function: Callable[[], object]) -> object:
        """Run a function that may block. One that hangs gets one thread, and delays only one attempt."""
        if self._job is None or self._job.cancelled():
            pool = Pool("majula token", threads=1)
            self._job = pool.submit(copy_context().run, function)
            pool.shutdown(wait=False)
            self._is_overdue = False
        elif self._is_overdue and not self._job.done():
            raise NoToken(f"{self._origin} still has not answered")
        result = asyncio.wrap_future(self._job)
        try:
            return await result
        finally:
            if not result.cancelled():
                self._job = None


class TokenFile(ChangingToken):
    """The token in a file. A pipe is read once."""

    def __init__(self, path: str) -> None:
        super().__init__(f"the file {path}")
        self._path = path
        self._is_pipe = False

    @property
    def is_renewable(self) -> bool:
        return not self._is_pipe

    async def _ask(self) -> object:
        if self._is_pipe and self._value:
            return self._value
        return await self._in_thread(self._read)

    def _read(self) -> str:
        token = read_token(f"file:{self._path}", {})
        if not self._value:
            path = Path(self._path).expanduser().absolute()  # the program may change its directory; links may be redirected
            self._path = str(path)
            self._is_pipe = path.is_fifo() or path.is_char_device()
        return token


class TokenFunction(ChangingToken):
    """The token that a function of the program returns."""

    def __init__(self, function: TokenCallback) -> None:
        super().__init__("the token function")
        self._function = function

    def forget_fallback(self) -> bool:
        if self._is_fallback:
            self._accepted = None
        return self._is_fallback

    async def _ask(self) -> object:
        task = asyncio.current_task()
        try:
            result = self._function() if is_async(self._function) else await self._in_thread(self._call)
            return await result if inspect.isawaitable(result) else result
        except Unauthorized as error:
            self._accepted = None
            if self._has_user:
                raise LoggedOut(error.message or "nobody is logged in", **error.detail) from error
            raise
        except BaseException as error:
            if ends_task(error, task) or isinstance(error, NoToken):
                raise
            raise self._failure(error) from None
        finally:
            if task is not None and task.cancelling():  # the function may have swallowed that, or raised another error
                raise asyncio.CancelledError

    def _call(self) -> object:
        try:
            return self._function()
        except StopIteration as error:  # a future of asyncio cannot carry it
            raise self._failure(error) from None

    def _failure(self, error: BaseException) -> MajulaError:
        text = error_text(error)
        if _DECLARED_SHAPE.fullmatch(self._value):  # other texts have this shape too, so only the present secret is hidden
            text = text.replace(self._value, "***")
        return NoToken(f"{self._origin} has raised {type(error).__name__}: {_SHAPE.sub('***', text)[:200]}")


def _is_token(text: str) -> bool:
    return bool(_SHAPE.fullmatch(text) or _DECLARED_SHAPE.fullmatch(text))


def token_source(given: str | TokenCallback | None, environment: Mapping[str, str]) -> Secret:
    """The argument `token` of `connect` as a secret. No file is read yet, and no function called.

    Raises:
        InvalidRequest: it is malformed, or names a variable that is not set.
    """
    if callable(given):
        return TokenFunction(given)
    text = environment.get(TOKEN_ENVIRONMENT, "") if given is None else given
    if not isinstance(text, str):
        raise InvalidRequest(f"token is a text or a function that returns one, not {type(text).__name__}")
    return TokenFile(text.removeprefix("file:")) if text.startswith("file:") else Secret(read_token(given, environment))
