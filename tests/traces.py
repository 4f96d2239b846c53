"""`majula.otel.Telemetry` with its spans and durations in memory."""

from __future__ import annotations

from collections import Counter

from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from majula.otel import Telemetry


class Traces:
    """`spans()` returns the ended spans, in the order of their ends."""

    def __init__(self) -> None:
        exporter, self._reader = InMemorySpanExporter(), InMemoryMetricReader()
        provider = TracerProvider(shutdown_on_exit=False)
        provider.add_span_processor(SimpleSpanProcessor(exporter))
        self.spans = exporter.get_finished_spans
        self.tracer = provider.get_tracer("test")
        self.telemetry = Telemetry(tracer_provider=provider, meter_provider=MeterProvider([self._reader], shutdown_on_exit=False))

    def counts(self, histogram: str, attribute: str) -> Counter[str]:
        """How many durations a histogram has for each value of an attribute."""
        (scope,) = self._reader.get_metrics_data().resource_metrics[0].scope_metrics
        (metric,) = [one for one in scope.metrics if one.name == histogram]
        counts: Counter[str] = Counter()
        for point in metric.data.data_points:
            counts[point.attributes.get(attribute)] += point.count
        return counts

    def path(self, span) -> list[str]:
        """The names of a span's ancestors, the root first, and its own."""
        by_id = {one.context.span_id: one for one in self.spans()}
        return [*(self.path(by_id[span.parent.span_id]) if span.parent else []), span.name]
