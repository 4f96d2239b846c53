"""Load an HTTP server by wrk, with 32 kept connections."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from collections.abc import Collection
from pathlib import Path

from benchmarks import machine
from benchmarks.scope import StartFailed

Figures = dict[str, float]
RATE = "requests/s"


def post_script(body: object, token: str) -> str:
    """The Lua script that makes wrk post this body as JSON."""
    return f"""
        wrk.method = "POST"
        wrk.headers["Content-Type"] = "application/json"
        wrk.headers["Authorization"] = "Bearer {token}"
        wrk.body = [==[{json.dumps(body)}]==]
    """


def measure(url: str, seconds: int, pids: Collection[int], script: Path | None = None) -> Figures:
    """The rate, the p99, and the CPU time of these processes for one request.

    Raises:
        StartFailed: there is no wrk, or a request has failed.
    """
    if not shutil.which("wrk"):
        raise StartFailed("there is no wrk: install the package wrk")
    command = ["wrk", "-t1", "-c32", f"-d{seconds}", "--latency", *(["--script", str(script)] if script else []), url]
    before_s = {pid: machine.cpu_s([pid]) for pid in pids}
    text = subprocess.check_output(command, text=True)
    used_s = sum(max(0.0, machine.cpu_s([pid]) - before_s[pid]) for pid in pids)  # an old worker may have ended
    found = re.search(r" 99%\s+([\d.]+)(\w+)\s+(\d+) requests.*Requests/sec:\s+([\d.]+)", text, re.DOTALL)
    if found is None or "Non-2xx" in text or "Socket errors" in text:
        raise StartFailed(f"requests have failed:\n{text}")
    p99_ms = float(found[1]) * {"us": 1e-3, "ms": 1.0, "s": 1e3}[found[2]]
    return {RATE: float(found[4]), "p99, ms": p99_ms, "CPU a request, us": 1e6 * used_s / int(found[3])}
