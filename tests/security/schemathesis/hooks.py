"""Generated requests, changed where they would hold up the tests or take the node away. Loaded by the tool itself."""

from __future__ import annotations

import os
from typing import Any

import schemathesis

MAX_WAIT_S = 0.05
WAITS = ("wait_s", "for_s", "ttl_s")


@schemathesis.hook
def before_call(context: Any, case: Any, kwargs: dict[str, Any]) -> None:
    """A valid time to wait is cut; a valid change of the configuration is only tried, as its ports would be others."""
    carried = case.body if case.method == "POST" else case.query
    if isinstance(carried, dict):
        # A message waits for its receiver until its time is over, and few may wait for all clients.
        usual = {"ttl_s": 60} if case.path.startswith(("/majula/send", "/majula/v1/broadcast")) else {}
        for name, value in (usual | carried).items():
            if name in WAITS and is_time(value):
                carried[name] = MAX_WAIT_S
        # Unknown parameters need a message beside them. The document cannot say so, as its name has many spellings.
        if case.path.startswith(("/majula/pub", "/majula/send")):
            carried.setdefault("msg", "")
    # A learner of members that do not exist would rightly answer 503 to all later requests for its group.
    is_change = "/config" in case.path or "/channels" in case.path or case.path.endswith("/learner")
    is_change = is_change or ("/tunnels" in case.path and not case.path.endswith(("/open", "/check")))
    if is_change and isinstance(case.body, dict) and isinstance(case.body.get("dry_run", False), bool):
        case.body["dry_run"] = True
    if is_change and case.method == "DELETE":
        given = case.query if isinstance(case.query, dict) else {}
        if str(given.get("dry_run", "false")).lower() in ("false", "0"):
            case.query = {**given, "dry_run": "true"}

    if case.method == "DELETE" and (case.path_parameters or {}).get("token") == os.environ["OWN_TOKEN_ID"]:
        case.path_parameters["token"] = "0" * len(os.environ["OWN_TOKEN_ID"])  # else all later requests would get 401

    if case.media_type == "application/json" and isinstance(case.body, dict | list):
        case.body = within_64_bits(case.body)
    if case.media_type == "application/json" and isinstance(case.body, dict):
        write_numbers_as_text(case)


def write_numbers_as_text(case: Any) -> None:
    """The Go API takes a number for its text. The document asks for text, so that generated clients have one type."""
    operation = case.operation.definition.raw
    if not operation["operationId"].startswith("inner."):
        return
    fields = operation["requestBody"]["content"]["application/json"]["schema"]["properties"]
    for name, value in case.body.items():
        if isinstance(value, int | float) and fields.get(name, {}).get("type") == "string":
            case.body[name] = str(value)


def within_64_bits(value: Any) -> Any:
    """Larger whole numbers are refused, and a schema has no word that parts them from floats of that size."""
    if isinstance(value, dict):
        return {key: within_64_bits(one) for key, one in value.items()}
    if isinstance(value, list):
        return [within_64_bits(one) for one in value]
    if isinstance(value, int) and not isinstance(value, bool):
        return max(-(1 << 63), min(value, (1 << 64) - 1))
    return value


def is_time(value: object) -> bool:
    """Something that the node would wait for."""
    try:
        return 0 < float(value) <= 60  # type: ignore[arg-type] # what is no number is no time
    except TypeError, ValueError:
        return False
