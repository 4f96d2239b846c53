"""Prometheus' own tool, and the rules of packaging/alerts.yml evaluated by it."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import yaml

RULES = Path(__file__).parents[1] / "packaging/alerts.yml"
TARGET = {"job": "majula", "instance": "n1"}
"""The labels that Prometheus adds to what it scrapes."""

needs_promtool = pytest.mark.skipif(not shutil.which("promtool"), reason="needs promtool, of Debian's prometheus")


def rules() -> dict[str, dict[str, Any]]:
    """By the name of the alert."""
    return {rule["alert"]: rule for group in yaml.safe_load(RULES.read_text())["groups"] for rule in group["rules"]}


def promtool(*arguments: str | Path, given: str = "") -> tuple[int, str]:
    """Its exit code and output."""
    done = subprocess.run(["promtool", *arguments], input=given, capture_output=True, text=True, check=False)
    return done.returncode, done.stdout + done.stderr


class Alert(NamedTuple):
    """labels: beside those of the target and the rule."""

    name: str
    labels: Mapping[str, str]
    summary: str


def check_alerts(folder: Path, series: Mapping[str, str], *, minutes: int, firing: Alert | None) -> None:
    """Assert that this alert fires after the minutes, and that no other has fired until then.

    Args:
        series: as named on the page `/metrics` -> a value for each minute, in promtool's notation: `0+2x30` rises by 2, 30 times.
    """
    ever_fired = {
        "expr": f'count by (alertname) (count_over_time(ALERTS{{alertstate="firing"}}[{minutes}m]))',
        "eval_time": f"{minutes}m",
        "exp_samples": [{"labels": f'{{alertname="{firing.name}"}}', "value": 1}] if firing else [],
    }
    test = {
        "interval": "1m",
        "input_series": [{"series": _with_target(name), "values": values} for name, values in series.items()],
        "promql_expr_test": [ever_fired],
        "alert_rule_test": [_expected(firing, minutes)] if firing else [],
    }
    file = folder / "rules_test.yml"
    file.write_text(yaml.safe_dump({"rule_files": [str(RULES)], "evaluation_interval": "1m", "tests": [test]}))
    code, output = promtool("test", "rules", file)
    assert code == 0, output


def _expected(alert: Alert, minutes: int) -> dict[str, Any]:
    rule = rules()[alert.name]
    expected = {
        "exp_labels": {**TARGET, **rule["labels"], **alert.labels},
        "exp_annotations": rule["annotations"] | {"summary": alert.summary},
    }
    return {"alertname": alert.name, "eval_time": f"{minutes}m", "exp_alerts": [expected]}


def _with_target(series: str) -> str:
    name, _, labels = series.partition("{")
    target = "".join(f'{label}="{value}",' for label, value in TARGET.items())
    return f"{name}{{{target}{labels or '}'}"
