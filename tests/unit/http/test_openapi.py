"""The API document says what is served, and nothing else."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import msgspec
import pytest

from majula.api.http.openapi import build, field_notes
from majula.api.http.paths import GO_PATHS
from majula.api.http.routes import SHORT_PATHS, is_remote
from majula.api.http.webhooks import RAW_FORMS
from majula.errors import BY_CODE
from majula.operations import all_operations
from tests.local_gateway import body_of, exchange, request, serve_http, status_of

pytestmark = pytest.mark.slow

OPERATIONS = [operation for operation in all_operations() if operation.path]


def document(*, auth: str = "token") -> dict[str, Any]:
    placed = [operation.name for operation in OPERATIONS if is_remote(operation)]
    found = build(version="1.2.3", auth=auth, placed=placed, short_paths=SHORT_PATHS)
    as_sent: dict[str, Any] = json.loads(msgspec.json.encode(found))
    return as_sent


DOCUMENT = document()
BY_ID = {operation["operationId"]: operation for methods in DOCUMENT["paths"].values() for operation in methods.values()}


def resolved(value: dict[str, Any]) -> dict[str, Any]:
    while "$ref" in value:
        found: Any = DOCUMENT
        for key in value["$ref"][2:].split("/"):
            found = found[key]
        value = found
    return value


def test_the_document_is_valid_openapi() -> None:
    from openapi_spec_validator import validate  # noqa: PLC0415 - other tests are not to wait for it

    validate(DOCUMENT)


def test_every_operation_stands_at_its_path() -> None:
    for operation in OPERATIONS:
        found = DOCUMENT["paths"]["/majula/v1" + operation.path][operation.method.lower()]
        assert found["summary"] == operation.summary and found["operationId"] == operation.name


def test_every_parameter_of_an_operation_is_told_once() -> None:
    for operation in OPERATIONS:
        found = DOCUMENT["paths"]["/majula/v1" + operation.path][operation.method.lower()]
        told = [one["name"] for one in found.get("parameters", ()) if one["in"] != "header"]
        body = found.get("requestBody", {}).get("content", {}).get("application/json", {}).get("schema", {})
        told += body.get("properties", {})
        place = {"node"} if is_remote(operation) else set()
        assert sorted(told) == sorted({*operation.request.__struct_encode_fields__, *place})


def test_every_success_has_the_status_that_is_declared() -> None:
    for operation in OPERATIONS:
        responses = DOCUMENT["paths"]["/majula/v1" + operation.path][operation.method.lower()]["responses"]
        good = {status for status in responses if status.startswith("2")}
        assert good == {str(operation.success)} | ({"202"} if operation.begun else set())


def test_every_path_of_the_go_api_has_get_and_post_with_and_without_a_label() -> None:
    paths = {operation.go_path for operation in all_operations() if operation.go_path}
    assert set(GO_PATHS) == {operation.name for operation in all_operations() if operation.go_path}
    for path in paths:
        for ending in ("", "/{client}"):
            assert set(DOCUMENT["paths"][f"/majula{path}{ending}"]) == {"get", "post"}


def test_path_with_a_label_may_be_refused_because_another_client_has_that_id() -> None:
    assert "`conflict`" in resolved(BY_ID["inner.transfers.start.get.labelled"]["responses"]["409"])["description"]
    assert "409" not in BY_ID["inner.transfers.start.get"]["responses"]


def test_every_refusal_names_codes_that_there_are() -> None:
    for name, response in DOCUMENT["components"]["responses"].items():
        codes = response["description"].removeprefix("Refused: ").removesuffix(".").replace("`", "").split(", ")
        assert {BY_CODE[code].status for code in codes} == {int(name.removeprefix("Refused").partition(".")[0])}


def test_no_schema_stands_there_for_nothing() -> None:
    text = json.dumps(DOCUMENT)
    assert [name for name in DOCUMENT["components"]["schemas"] if f"#/components/schemas/{name}" not in text] == []


def test_operations_have_names_of_their_own() -> None:
    names = [one["operationId"] for methods in DOCUMENT["paths"].values() for one in methods.values()]
    assert len(names) == len(set(names))


def test_a_gateway_without_authentication_asks_for_none() -> None:
    assert document(auth="none")["security"] == [{}] and DOCUMENT["security"] == [{"token": []}]


def test_what_a_docstring_says_of_a_field_is_told() -> None:
    class Example(msgspec.Struct):
        """first: one thing; more of it. second, third: two
        things. Something else (a note). fourth: the last."""

        first: int
        second: int
        third: int
        fourth: int
        fifth: int

    assert field_notes(Example) == {
        "first": "One thing; more of it.",
        "second": "Two things. Something else (a note).",
        "third": "Two things. Something else (a note).",
        "fourth": "The last.",
    }


async def test_a_gateway_serves_its_document() -> None:
    async with serve_http() as served:
        answer = await exchange(served.port, request("GET", "/majula/openapi.json"))
        assert status_of(answer) == 200
        found = body_of(answer)
        assert found["openapi"] == "3.1.0" and "/majula/v1/calls" in found["paths"]


def test_the_parameters_of_a_raw_request_are_described() -> None:
    for name, form in RAW_FORMS.items():
        found = BY_ID[name]
        in_path = {parameter["name"] for parameter in found["parameters"] if parameter["in"] == "path"}
        for word in {"?raw=true", *form.request.__struct_fields__} - in_path:
            assert f"`{word}`" in found["description"]


# --- what the clients of openapi-generator for Go and Java need


def schemas_in(part: Any, place: str) -> Iterator[tuple[str, dict[str, Any]]]:
    """Every object of the document that may be a schema, with its place. Generators ignore examples and conditions."""
    if isinstance(part, list):
        for index, inner in enumerate(part):
            yield from schemas_in(inner, f"{place}/{index}")
    elif isinstance(part, dict):
        if not place.endswith("/properties"):
            yield place, part
        for key in part.keys() - {"example", "then"}:
            yield from schemas_in(part[key], f"{place}/{key}")


SCHEMAS = dict(schemas_in(DOCUMENT, ""))


def body_schema(name: str) -> dict[str, Any]:
    return resolved(BY_ID[name]["requestBody"]["content"]["application/json"]["schema"])


@pytest.mark.parametrize(("kind", "size"), [("integer", "int64"), ("number", "double")])
def test_every_number_has_64_bits(kind: str, size: str) -> None:
    assert {schema.get("format") for schema in SCHEMAS.values() if schema.get("type") in (kind, [kind, "null"])} == {size}


def test_no_integer_is_declared_beyond_the_signed_range() -> None:
    assert max(schema.get("maximum", 0) for schema in SCHEMAS.values() if schema.get("format") == "int64") < 1 << 63


def test_bytes_have_their_format() -> None:
    assert {schema.get("format") for schema in SCHEMAS.values() if "contentEncoding" in schema} == {"byte"}


def test_a_default_is_not_null_and_has_a_single_type() -> None:
    for place, schema in SCHEMAS.items():
        if "default" in schema:
            first, *others = [one for one in schema.get("anyOf", [schema]) if one != {"type": "null"}]
            assert schema["default"] is not None, place
            assert not others, place
            assert "enum" in first or isinstance(first.get("type"), str), place


def test_other_defaults_are_in_the_description() -> None:
    assert body_schema("stores.fetch")["properties"]["start"]["description"].endswith('Default: `"first"`.')


@pytest.mark.parametrize(("name", "field"), [("tokens.create", "clients"), ("tunnels.expose", "to"), ("config.share", "to")])
def test_a_generated_list_of_rights_starts_neither_with_the_wildcard_nor_empty(name: str, field: str) -> None:
    schema = body_schema(name)["properties"][field]
    assert "default" not in schema
    assert schema["x-nullable"]
    assert schema["description"].endswith('Default: `["*"]`.')


def test_no_schema_has_alternatives_beside_a_type() -> None:
    assert [place for place, schema in SCHEMAS.items() if "type" in schema and schema.keys() & {"anyOf", "oneOf"}] == []


def test_no_alternative_would_cut_the_fraction_off_a_number() -> None:
    for place, schema in SCHEMAS.items():
        assert not {"integer", "number"} <= {one.get("type") for one in schema.get("anyOf", ())}, place


def test_every_body_is_json_first_and_no_form_has_the_bare_media_type() -> None:
    found = {tuple(operation["requestBody"]["content"]) for operation in BY_ID.values() if "requestBody" in operation}
    assert found == {("application/json",), ("application/json", "application/x-www-form-urlencoded; charset=utf-8")}


def test_the_first_answer_of_a_call_is_json_and_can_hold_a_started_call() -> None:
    first, *_ = BY_ID["rpc.call"]["responses"]["200"]["content"].values()
    assert resolved(first["schema"])["properties"].keys() >= DOCUMENT["components"]["schemas"]["CallLine"]["properties"].keys()


@pytest.mark.parametrize(
    ("name", "body", "is_valid"),
    [
        ("config.change", {"change": {}, "text": ""}, True),
        ("config.change", {"text": "node_id: a"}, True),
        ("config.change", {"change": {}, "text": "node_id: a"}, False),
        ("config.change", {}, False),
        ("tokens.create", {"scopes": ["*:*"], "expires_in_s": 0}, True),
        ("tokens.create", {"scopes": ["*:*"], "expires_in_s": 0.5}, False),
        ("tokens.create", {"scopes": ["*:*"], "expires_in_s": 1}, True),
    ],
)
def test_rules_that_generators_ignore_hold_for_validators(name: str, body: dict[str, Any], *, is_valid: bool) -> None:
    from jsonschema import Draft202012Validator  # noqa: PLC0415 - other tests are not to wait for it

    assert Draft202012Validator(body_schema(name)).is_valid(body) == is_valid
