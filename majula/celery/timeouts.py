"""How long a send or a check may wait for the node, by the settings of Celery.

kombu tells a transport neither why it opens a connection, nor whether it will repeat a send. Both decide how long to wait, so
this module reads the arguments of the public methods that are calling it.
"""

from __future__ import annotations

import inspect
import time
from collections.abc import Mapping, MutableMapping
from dataclasses import dataclass, field
from math import inf
from typing import Any

from celery._state import get_current_worker_task
from celery.app.defaults import DEFAULTS

from majula.errors import InvalidRequest

ATTEMPT_S = 15.0
_DEFAULT_RETRY_S = 30.0  # a node restarts in less
_MAX_RETRY_S = 120.0  # later, a store would not recognize a repeated task by its id
_MIN_QUESTION_S = 1.0  # a busy node must not count as away because its workers get little time to reply
_DEFAULT_TIMEOUT_S: float = DEFAULTS["broker_connection_timeout"]
_DEFAULT_POLICY: dict[str, Any] = DEFAULTS["task_publish_retry_policy"]
_ENDLESS_RETRIES = 1_000  # some programs write "for ever" as a large number
_KEPT = "majula_timeouts"
TIMEOUT_OPTIONS = ("socket_timeout", "socket_connect_timeout", "connect_retries_timeout")


@dataclass(frozen=True)
class Timeouts:
    """The seconds for which a failed send is repeated, and those that it may take in all. Both count from its first step."""

    retry_s: float
    total_s: float
    began_at: float = field(default_factory=time.monotonic)

    @property
    def is_default(self) -> bool:
        """Whether no setting has changed the wait."""
        return self.retry_s == _DEFAULT_RETRY_S

    @property
    def is_endless(self) -> bool:
        """Whether the send is made within a task. An error would make Celery drop the task's retry, or the rest of its chain."""
        return self.total_s == inf


def of_send(connection: Any) -> Timeouts | None:
    """Return the timeouts of the send that this thread is making on a connection of kombu, or None if it makes none."""
    for method, read in (("Control.broadcast", _of_command), ("Celery.send_task", _of_task), ("Producer.publish", _of_message)):
        if call := variables_of(method):
            # A send connects, declares and publishes. Its frame keeps the timeouts, so that these steps share one deadline.
            if _KEPT not in call:
                call[_KEPT] = read(connection, call)
            kept: Timeouts = call[_KEPT]
            return kept
    return None


def of_other_use(connection: Any) -> Timeouts:
    """Return the timeouts of a request that is neither a send nor a check."""
    return _unless_within_task(_DEFAULT_RETRY_S, _stated_timeouts(connection, {}))


def of_check(connection: Any) -> float:
    """Return the seconds in which the node must answer a check of the connection."""
    options = variables_of("Connection.ensure_connection").get("kwargs", {})
    return _combine(0.0, _stated_timeouts(connection, options)).total_s


def is_implicit_check() -> bool:
    """Return whether kombu opens or checks a connection only because it is about to use it."""
    return bool(variables_of("Connection.connection") or variables_of("Connection.default_channel"))


def _of_task(connection: Any, call: Mapping[str, Any]) -> Timeouts:
    retry_s = _retry_s_of_task(call["self"].conf, call["options"])
    return _unless_within_task(retry_s, _stated_timeouts(connection, call["options"]))


def _of_message(connection: Any, call: Mapping[str, Any]) -> Timeouts:
    retry_s = _retry_s(call["retry_policy"]) if call["retry"] else 0.0
    return _unless_within_task(retry_s, _stated_timeouts(connection, call))


def _of_command(connection: Any, call: Mapping[str, Any]) -> Timeouts:
    # A worker that starts would end at the error of its greeting.
    if variables_of("Mingle.sync"):
        return _combine(_DEFAULT_RETRY_S, [])
    # Only a command that waits for replies, such as `ping`, has a timeout of its own.
    if call["reply"] and call["timeout"] is not None:
        return _combine(0.0, _stated_timeouts(connection, {"timeout": max(call["timeout"], _MIN_QUESTION_S)}))
    return _combine(0.0, _stated_timeouts(connection, {}) or [ATTEMPT_S])


def _unless_within_task(retry_s: float, stated: list[float]) -> Timeouts:
    task = get_current_worker_task()
    if task is not None and not task.request.is_eager:
        return Timeouts(inf, inf)
    return _combine(retry_s, stated)


def _combine(retry_s: float, stated: list[float]) -> Timeouts:
    # An attempt needs some time even without retries. A long timeout does not prolong the default wait.
    answer_s = min(min(stated, default=_DEFAULT_TIMEOUT_S), ATTEMPT_S)
    total_s = min([max(retry_s, answer_s), *stated])
    return Timeouts(min(retry_s, total_s), total_s)


def _stated_timeouts(connection: Any, options: Mapping[str, Any]) -> list[float]:
    stated = {name: connection.transport_options.get(name) for name in TIMEOUT_OPTIONS}
    stated |= {name: options.get(name) for name in ("timeout", "confirm_timeout")}
    if connection.connect_timeout != _DEFAULT_TIMEOUT_S:
        stated["broker_connection_timeout"] = connection.connect_timeout
    timeouts = [_number(name, value) for name, value in stated.items() if value]
    return [timeout for timeout in timeouts if timeout > 0]


def _number(name: str, value: Any) -> float:
    """Return the value of a setting, which may be text from an environment variable. None means that there is no limit."""
    try:
        return inf if value is None else float(value)
    except TypeError, ValueError:
        raise InvalidRequest(f"Celery's setting `{name}` must be a number, not {value!r}") from None


def _retry_s_of_task(conf: Any, options: Mapping[str, Any]) -> float:
    retry = options.get("retry")
    if retry is None:
        retry = conf.task_publish_retry
    if not retry:
        return 0.0
    policy = dict(conf.broker_transport_options)  # not those of the connection, into which kombu copies each policy
    if conf.task_publish_retry_policy != _DEFAULT_POLICY:
        policy.update(conf.task_publish_retry_policy)
    policy.update(options.get("retry_policy") or {})
    return _retry_s(policy)


def _retry_s(stated: Mapping[str, Any]) -> float:
    """Return the sum of the pauses of a retry policy."""
    if stated.keys().isdisjoint(_DEFAULT_POLICY):
        return _DEFAULT_RETRY_S
    policy = {name: _number(name, stated.get(name, default)) for name, default in _DEFAULT_POLICY.items()}
    if policy["max_retries"] >= _ENDLESS_RETRIES:
        return _MAX_RETRY_S
    retries = range(int(policy["max_retries"]))
    pauses = [min(policy["interval_start"] + retry * policy["interval_step"], policy["interval_max"]) for retry in retries]
    return min(sum(pauses), _MAX_RETRY_S)


def variables_of(method: str) -> MutableMapping[str, Any]:
    """Return the variables of the innermost call of a method in this thread. They are empty if there is no such call."""
    frame = inspect.currentframe()
    while frame is not None:
        if frame.f_code.co_qualname == method:
            return frame.f_locals
        frame = frame.f_back
    return {}
