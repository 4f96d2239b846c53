"""All errors of Majula. Each class has one code: the same in HTTP, WebSocket, the Python client, the command line and logs.

    MajulaError
    ├── CallerError                    the request is wrong; sending it again does not help
    │   ├── InvalidRequest             invalid_request      400
    │   ├── Unauthorized               unauthorized         401
    │   ├── PermissionDenied           permission_denied    403
    │   ├── CrossSite                  cross_site           403
    │   ├── NotFound                   not_found            404
    │   │   ├── NoProvider             no_provider          404
    │   │   ├── NoSuchNode             no_such_node         404
    │   │   └── NoRoute                no_route             404
    │   ├── MethodNotAllowed           method_not_allowed   405
    │   ├── Conflict                   conflict             409
    │   ├── Compacted                  compacted            410
    │   ├── TooLarge                   too_large            413
    │   ├── UnsupportedMedia           unsupported_media    415
    │   ├── WrongHost                  wrong_host           421
    │   ├── Incomplete                 incomplete           422
    │   ├── LimitReached               limit_reached        429
    │   └── ConfigError                config_invalid       400  (exit code 78 at start)
    ├── PeerError                      the provider, the peer or the connection to it failed
    │   ├── RemoteError                remote_error         502
    │   ├── ProviderLost               provider_lost        502
    │   ├── ProtocolError              protocol_error       400
    │   └── ConnectionLost             connection_lost      503
    ├── OwnError                       the node itself failed; a client gets the trace id only
    │   ├── InternalError              internal             500
    │   └── NotBuilt                   not_built            501
    └── NotNow                         the same request may succeed later
        ├── Overloaded                 overloaded           503  (`retry_after_s`)
        ├── Draining                   draining             503
        ├── Unavailable                unavailable          503
        ├── DiskFull                   disk_full            507
        ├── Cancelled                  cancelled            499
        ├── Expired                    expired              504
        └── DeadlineExceeded           deadline_exceeded    504

The first line of a class's docstring is the text of an error that is raised without one, and its line in the reference of errors.
A code is never reused. Only the transports know HTTP statuses: they translate with `to_dict` and `from_code`.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, ClassVar, NamedTuple


class MajulaError(Exception):
    """The request failed.

    Args:
        message: one sentence: what failed, why, and what to do about it.
        detail: fields for programs, JSON values only. Clients see them.
    """

    code: ClassVar[str] = "error"
    status: ClassVar[int] = 500

    def __init__(self, message: str = "", **detail: object) -> None:
        super().__init__(message or (self.__doc__ or self.code).splitlines()[0])
        self.detail: dict[str, object] = detail

    @property
    def message(self) -> str:
        return str(self.args[0])

    def to_dict(self) -> dict[str, object]:
        """What clients see: the body of every error response."""
        return {"error": self.message, "code": self.code, "detail": self.detail}


class CallerError(MajulaError):
    """The request is wrong; sending it again does not help."""

    code = "caller_error"
    status = 400


class InvalidRequest(CallerError):
    """The request is malformed, or a value in it is out of range."""

    code = "invalid_request"
    status = 400

    @property
    def data(self) -> Any:
        """What the function has attached by `CallRefused`, or the errors of Pydantic's validation; None: nothing."""
        return self.detail.get("data")


class Unauthorized(CallerError):
    """The token is missing, invalid, expired or revoked; connect with a valid one."""

    code = "unauthorized"
    status = 401


class PermissionDenied(CallerError):
    """The token does not allow this; `scope` in the detail names the scope that is missing or denies it."""

    code = "permission_denied"
    status = 403


class CrossSite(CallerError):
    """The request comes from a page of another web site; to allow that site, add its origin to the configuration."""

    code = "cross_site"
    status = 403


class NotFound(CallerError):
    """The name or id in the request does not exist."""

    code = "not_found"
    status = 404


class NoProvider(NotFound):
    """No connected client provides this function; `majula services` lists those that are provided."""

    code = "no_provider"
    status = 404


class NoSuchNode(NotFound):
    """The node is unknown or unreachable; `majula nodes` lists the reachable ones."""

    code = "no_such_node"
    status = 404


class NoRoute(NotFound):
    """No client with this id is connected; `majula clients` lists the connected ones."""

    code = "no_route"
    status = 404


class MethodNotAllowed(CallerError):
    """This HTTP path does not support the method; the header `Allow` lists those that it does."""

    code = "method_not_allowed"
    status = 405


class Conflict(CallerError):
    """The name is in use, or another change came first; read the current state and try again."""

    code = "conflict"
    status = 409


class Compacted(CallerError):
    """The changes after this revision or cursor are no longer kept; read the present state, and continue from there."""

    code = "compacted"
    status = 410


class TooLarge(CallerError):
    """The message is too large; `limit_bytes` in the detail is the limit."""

    code = "too_large"
    status = 413


class UnsupportedMedia(CallerError):
    """The content type of the body is not supported; send `application/json`."""

    code = "unsupported_media"
    status = 415


class WrongHost(CallerError):
    """The Host header names a host that this gateway does not serve; add it to `majula_servers[].hosts`."""

    code = "wrong_host"
    status = 421


class Incomplete(CallerError):
    """A transfer has left something out, and copied the rest; `omissions` in the detail has each path with its reason."""

    code = "incomplete"
    status = 422


class LimitReached(CallerError):
    """The client has reached a limit; `limit` in the detail names it."""

    code = "limit_reached"
    status = 429


class ConfigProblem(NamedTuple):
    """One error or warning of a configuration. `str` gives ``file:line:column: message``, or the message if it has no file."""

    message: str
    file: str = ""
    line: int = 1
    column: int = 1

    def __str__(self) -> str:
        if not self.file:
            return self.message
        return f"{self.file}:{self.line}:{self.column}: {self.message}"


class ConfigError(CallerError):
    """The configuration is invalid; `problems` has one line for each error, which begins with its place.

    The place is `file:line:column`, or a key such as `channels[2].remote_addr` if the change came as keys and values.
    """

    code = "config_invalid"
    status = 400

    def __init__(self, message: str = "", *, problems: tuple[str, ...] = (), **detail: object) -> None:
        super().__init__(message or "\n".join(problems), **detail)
        self.problems = problems
        # The same problems with their places as fields. Only the process that has found them knows the places.
        self.located = tuple(map(ConfigProblem, problems))

    @classmethod
    def of(cls, problems: Iterable[ConfigProblem]) -> ConfigError:
        """The error that reports these problems."""
        located = tuple(problems)
        error = cls(problems=tuple(map(str, located)))
        error.located = located
        return error


class PeerError(MajulaError):
    """The provider, the peer or the connection to it failed."""

    code = "peer_error"
    status = 502


class RemoteError(PeerError):
    """The handler of the called function raised an exception; `type` and `message` are those of the exception."""

    code = "remote_error"
    status = 502

    def __init__(self, message: str = "", *, type: str = "Exception", **detail: object) -> None:
        super().__init__(message or type, type=type, **detail)
        self.type = type


class ProviderLost(PeerError):
    """The provider disconnected before it answered; it may have executed the call."""

    code = "provider_lost"
    status = 502


class ProtocolError(PeerError):
    """The peer violated the protocol; the connection is closed."""

    code = "protocol_error"
    status = 400


class ConnectionLost(PeerError):
    """The connection to the node was lost before the answer arrived; the request may have been executed."""

    code = "connection_lost"
    status = 503


class OwnError(MajulaError):
    """The node itself failed."""

    code = "own_error"
    status = 500


class InternalError(OwnError):
    """The node failed to handle the request; its log has the cause under the trace id in the detail."""

    code = "internal"
    status = 500


class NotBuilt(OwnError):
    """This version of Majula does not implement the operation."""

    code = "not_built"
    status = 501


class NotNow(MajulaError):
    """The same request may succeed later.

    Args:
        retry_after_s: seconds to wait before a retry; 0: unknown.
    """

    code = "not_now"
    status = 503

    def __init__(self, message: str = "", *, retry_after_s: float = 0.0, **detail: object) -> None:
        if retry_after_s:
            detail["retry_after_s"] = retry_after_s
        super().__init__(message, **detail)
        self.retry_after_s = retry_after_s


class Overloaded(NotNow):
    """A queue on the path of the request is full; send it again later."""

    code = "overloaded"
    status = 503


class Draining(NotNow):
    """The node is shutting down and accepts no new work; connect again."""

    code = "draining"
    status = 503


class Unavailable(NotNow):
    """The node cannot serve this request now, for example because one of its processes restarts; send it again later."""

    code = "unavailable"
    status = 503


class DiskFull(NotNow):
    """The disk of the node is full; nothing was changed, unless `outcome` in the detail is `unknown`."""

    code = "disk_full"
    status = 507


class Cancelled(NotNow):
    """The call was cancelled before it was answered."""

    code = "cancelled"
    status = 499


class Expired(NotNow):
    """The message was not acknowledged within `ttl_s`; it may have been received."""

    code = "expired"
    status = 504


class DeadlineExceeded(NotNow):
    """The deadline passed before the answer arrived; the request may have been executed."""

    code = "deadline_exceeded"
    status = 504


class CallRefused(Exception):
    """Raised by a function to refuse its call. The caller gets `InvalidRequest` with this message and data.

    It is not a `MajulaError`. Such an error that escapes from a function may be the failure of the function's own call, and
    reaches the caller as `RemoteError`.

    Args:
        message: The reason why the call is refused.
        data: Details for the caller's program. They may be any value with a JSON form of at most 64 KiB.
    """

    def __init__(self, message: str, data: object = None) -> None:
        super().__init__(message)
        self.data = data


def _leaves(cls: type[MajulaError]) -> list[type[MajulaError]]:
    found = [cls]
    for child in cls.__subclasses__():
        found += _leaves(child)
    return found


BY_CODE: dict[str, type[MajulaError]] = {cls.code: cls for cls in _leaves(MajulaError)}


def from_code(code: str, message: str, detail: dict[str, object] | None = None) -> MajulaError:
    """The error that another process has sent as `to_dict`. An unknown code, from a newer peer, becomes a MajulaError."""
    fields = dict(detail or {})
    cls = BY_CODE.get(code, MajulaError)
    if issubclass(cls, RemoteError):
        return cls(message, type=str(fields.pop("type", "Exception")), **fields)
    if issubclass(cls, NotNow):
        after = fields.pop("retry_after_s", 0.0)
        return cls(message, retry_after_s=float(after) if isinstance(after, int | float) else 0.0, **fields)
    if issubclass(cls, ConfigError):
        fields.pop("problems", None)
    return cls(message, **fields)
