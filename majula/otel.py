"""OpenTelemetry's spans and durations: `majula.connect(middleware=[majula.otel.Telemetry()])`. It needs the extra `otel`.

Names and attributes follow the semantic conventions for RPC and messaging.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from contextlib import contextmanager

from majula.api.sdk.jobs import RetryLater
from majula.api.sdk.middleware import Step
from majula.errors import MajulaError, NoProvider
from majula.system.extras import advice_to_install

try:
    from opentelemetry import context, metrics, propagate, trace
except ModuleNotFoundError as missing:
    raise ModuleNotFoundError(f"majula.otel needs the extra `otel`: {advice_to_install('otel')}", name=missing.name) from missing

__all__ = ["Telemetry"]

MAX_NAMES = 256
"""The most names of functions, subscriptions and stores in each histogram. Further ones are counted as `_OTHER`."""

_OTHER = "_OTHER"
_SYSTEM = "majula"

# Those of the conventions, and three below them: a call within one machine takes less than a millisecond.
_BUCKETS_S = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1.0, 2.5, 5.0, 7.5, 10.0)

_SPAN_KINDS = {
    "call": trace.SpanKind.CLIENT,
    "handle": trace.SpanKind.SERVER,
    **dict.fromkeys(("publish", "send", "append"), trace.SpanKind.PRODUCER),
    **dict.fromkeys(("receive", "receive_private", "consume"), trace.SpanKind.CONSUMER),
}


class _Durations:
    """A histogram whose attribute `key` has a bounded number of values."""

    def __init__(self, meter: metrics.Meter, name: str, description: str, *, key: str) -> None:
        self._histogram = meter.create_histogram(name, "s", description, explicit_bucket_boundaries_advisory=_BUCKETS_S)
        self._key = key
        self._names: set[str] = set()

    def record(self, duration_s: float, name: str, attributes: dict[str, str]) -> None:
        # A name that nobody offers may be anything, and must not use up the room for real ones.
        if len(self._names) < MAX_NAMES and attributes.get("rpc.status_code") != NoProvider.code:
            self._names.add(name)
        named = {self._key: name if name in self._names else _OTHER} if name else {}
        self._histogram.record(duration_s, attributes | named)


class Telemetry:
    """A middleware that makes a span of each step, carries the trace in headers, and records durations.

    Args:
        tracer_provider, meter_provider: the providers of OpenTelemetry; None: the global ones, also if they are set later.
    """

    def __init__(
        self, *, tracer_provider: trace.TracerProvider | None = None, meter_provider: metrics.MeterProvider | None = None
    ) -> None:
        self._tracer = trace.get_tracer(__name__, tracer_provider=tracer_provider)
        meter = metrics.get_meter(__name__, meter_provider=meter_provider)
        self._durations = {
            trace.SpanKind.CLIENT: _Durations(meter, "rpc.client.call.duration", "Of calls that were made.", key="rpc.method"),
            trace.SpanKind.SERVER: _Durations(meter, "rpc.server.call.duration", "Of handlers.", key="rpc.method"),
            trace.SpanKind.CONSUMER: _Durations(
                meter, "messaging.process.duration", "Of callbacks for messages.", key="messaging.destination.template"
            ),
        }

    @contextmanager
    def __call__(self, step: Step) -> Iterator[None]:
        kind = _SPAN_KINDS[step.kind]
        is_incoming = kind in (trace.SpanKind.SERVER, trace.SpanKind.CONSUMER)
        # The current span of an incoming step is the one in which the program once subscribed, and no parent.
        parent = propagate.extract(step.headers, context.Context()) if is_incoming else context.get_current()
        origin = trace.get_current_span(parent).get_span_context()
        links = [trace.Link(origin)] if kind is trace.SpanKind.CONSUMER and origin.is_valid else []
        name, common, details = _describe(step, kind)
        span = self._tracer.start_span(name, parent, kind, common | details, links)
        token = context.attach(trace.set_span_in_context(span, parent))
        began_at = time.perf_counter()
        outcome: dict[str, str] = {}
        try:
            if not is_incoming:
                propagate.inject(step.headers)
            yield
        except GeneratorExit, RetryLater:  # the reader has left a stream, or a job is postponed: no failure
            raise
        except BaseException as error:
            outcome = _failure(step, error)
            span.set_attributes(outcome)
            if "error.type" in outcome:
                span.set_status(trace.StatusCode.ERROR, outcome["error.type"])
            if not isinstance(error, asyncio.CancelledError):
                span.record_exception(error)
            raise
        finally:
            if kind in self._durations:
                measured = step.store or step.subscription or step.name
                self._durations[kind].record(time.perf_counter() - began_at, measured, common | outcome)
            context.detach(token)
            span.end()


def _describe(step: Step, kind: trace.SpanKind) -> tuple[str, dict[str, str], dict[str, str]]:
    """The name of a span, the attributes that it shares with its histogram, and those with too many values for that."""
    details = {"majula.peer": step.peer, "majula.peer_node": step.peer_node}
    if kind in (trace.SpanKind.CLIENT, trace.SpanKind.SERVER):
        name = step.name
        common = {"rpc.system.name": _SYSTEM}
        details["rpc.method"] = step.name
    else:
        operation, operation_type = (step.kind, "send") if kind is trace.SpanKind.PRODUCER else ("process", "process")
        name = f"{operation} {step.store or step.subscription or step.name}".rstrip()
        common = {
            "messaging.system.name": _SYSTEM,
            "messaging.system": _SYSTEM,  # the earlier name, by which many backends recognize messaging
            "messaging.operation.name": operation,
            "messaging.operation.type": operation_type,
        }
        details |= {
            "messaging.destination.name": step.store or step.name,
            "messaging.destination.template": step.subscription,
            "messaging.consumer.group.name": step.group,
            "majula.topic": step.name if step.store else "",
        }
    return name, common, {key: value for key, value in details.items() if value}


def _failure(step: Step, error: BaseException) -> dict[str, str]:
    if isinstance(error, asyncio.CancelledError):
        # As in gRPC, a handler has not failed because its caller has left.
        return {"rpc.status_code" if step.kind == "handle" else "error.type": "cancelled"}
    if not isinstance(error, MajulaError):
        return {"error.type": type(error).__qualname__}
    # A caller does not get the code of an error that escapes from a handler.
    return {"error.type": error.code} | ({"rpc.status_code": error.code} if step.kind == "call" else {})
