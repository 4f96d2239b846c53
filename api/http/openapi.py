"""The OpenAPI 3.1 document of a gateway, built from the declarations of the operations.

    GET /majula/openapi.json

It describes this gateway: its kind of authentication and its paths. OpenAPI cannot
describe WebSockets; the description says where they are opened.

The documentation page reads these extensions: `x-lessons`, and at an operation `x-curl` (its example), `x-needs` (what that
example needs) and `x-lesson` (the lesson that provides it). `{gateway}` in a command stands for the address of this gateway.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any

import msgspec

from majula.api.http import mappings, paths
from majula.api.http.examples import Example, go_example, rest_example
from majula.api.http.go_parameters import takes_unknown
from majula.api.http.lessons import PAIR, SUBJECTS, all_lessons, by_subject, lesson_for, needed_scope, prerequisites
from majula.api.http.pages import CLIENT_PATH, DOCUMENTATION_PATH, PAGE_FILES
from majula.api.http.paths import ANSWERS, GO_PATHS, PRINTABLE
from majula.api.http.portable_schemas import portable
from majula.api.http.webhooks import RAW_FORMS
from majula.errors import (
    Conflict,
    CrossSite,
    DeadlineExceeded,
    Draining,
    InternalError,
    InvalidRequest,
    LimitReached,
    MajulaError,
    NoSuchNode,
    NotFound,
    Overloaded,
    PermissionDenied,
    TooLarge,
    Unauthorized,
    Unavailable,
    UnsupportedMedia,
    WrongHost,
)
from majula.findings import CODES
from majula.identity.operations import JOIN, RENEW
from majula.operations import Operation, read_docstring, split_docstring

_REF = "#/components/schemas/{name}"
_SESSION_HEADER = "Majula-Session"
# For the bare media type, openapi-generator writes no class of the form, but its Java client imports that class.
_FORM = "application/x-www-form-urlencoded; charset=utf-8"

_DESCRIPTION = """\
The HTTP API of a Majula node.

The paths below `/majula/v1` are the REST API: GET changes nothing, an unknown parameter is refused, and an error has the status \
of its code. The other paths are the Go API, for programs that were written for Majula for Go: GET and POST do the same there, \
and parameters come by query, form or JSON.

With `?node=NAME` another node of the mesh answers, if it allows that to clients of this node.

Failures are `{"error": "<one sentence>", "code": "<stable code>", "detail": {...}}`. If a later attempt may succeed, \
`Retry-After` is set.

WebSockets are opened at `/majula/ws` and `/majula/ws/{client}`, with the subprotocol `majula.v1.json`, `majula.v1.msgpack` or \
none.

A value of any type is JSON with whole numbers of at most 64 bits and at most 64 levels.

Event streams are `text/event-stream`; a comment `: ping` comes each 15 s.
"""

_ANY: tuple[type[MajulaError], ...] = (
    InvalidRequest,
    Unauthorized,
    PermissionDenied,
    CrossSite,
    TooLarge,
    UnsupportedMedia,
    WrongHost,
    LimitReached,
    InternalError,
    Overloaded,
    Draining,
    Unavailable,
)
"""Errors that any request may get."""

_STREAMED_RESULT = (
    " With `Accept: text/event-stream`, each item of a streamed result is an event. The last event is `end` or `error`."
)
_STREAMED = {
    "topics.subscribe": 'Each event is `data: {"method": "PUBLISH", "topic": ..., "args": ...}`.',
    "messages.receive": 'Each event is `data: {"method": "PRIVATE_MESSAGE", "args": ...}`.',
    "stores.follow": "An event is a message with its cursor as `id:`, or is named `cursor`, `gap`, `problem` or `error`.",
    "sessions.events": "Each event has a number (`id:`) and as `data:` one package, as a WebSocket of `majula.v1.json` gets it.",
}


_LABEL = {"type": "string", "maxLength": 128, "pattern": PRINTABLE, "description": "A label for answers and logs."}

_NODE = _LABEL | {"description": "The node of the mesh that answers. By default, this node."}

# These describe the header of a session.
_OWN_SECRET = "The secret of the session, from the response that opened it."  # noqa: S105
_SECRET_TO_TAKE_OVER = "The secret of the session that has this client id now."  # noqa: S105


def build(*, version: str, auth: str, placed: Iterable[str], short_paths: Mapping[str, str]) -> dict[str, Any]:
    """Build the OpenAPI document.

    Args:
        version: the version of Majula.
        auth: the gateway's authentication, `none` or `token`.
        placed: names of the operations that another node can answer, by the parameter `node`.
        short_paths: paths outside `/majula/v1` that serve an operation.
    """
    return _Document(version=version, auth=auth, placed=frozenset(placed)).build(short_paths)


class _Document:
    def __init__(self, *, version: str, auth: str, placed: frozenset[str]) -> None:
        self._version = version
        self._auth = auth
        self._placed = placed
        self._lessons = all_lessons(needs_token=auth == "token")
        self._subjects = by_subject()
        self._operations = [operation for operations in self._subjects.values() for operation in operations]
        types: list[type] = [operation.request for operation in self._operations]
        types += [one for o in self._operations for one in (o.answer, o.begun) if one is not None]
        types += ANSWERS.values()
        for inner in GO_PATHS.values():
            types += [inner.parameters, *([inner.answer] if inner.answer is not None else [])]
        refs, self._schemas = msgspec.json.schema_components(types, ref_template=_REF)
        for name, schema in self._schemas.items():
            _describe_fields(schema)
            if "." in name:  # two features have a type of this name, and generators name their classes by the title
                *_, feature, _, title = name.split(".")
                schema["title"] = feature.title() + title
        self._refs = dict(zip(types, refs, strict=True))
        self._paths: dict[str, dict[str, Any]] = {}
        self._refusals: dict[str, tuple[int, frozenset[str]]] = {}

    def build(self, short_paths: Mapping[str, str]) -> dict[str, Any]:
        named = {operation.name: operation for operation in self._operations}
        for operation in self._operations:
            found = self._outer(operation, operation.name)
            self._add("/majula/v1" + operation.path, operation.method, found, rest_example(operation))
        for path, name in short_paths.items():
            self._add(path, "GET", self._outer(named[name], "short." + name), Example("GET", path, {}))
        self._plain()
        for operation in self._operations:
            if operation.go_path:
                self._inner(operation)
        self._map()
        used = self._used()
        schemas = {name: portable(schema) for name, schema in sorted(self._schemas.items()) if name in used}
        return {
            "openapi": "3.1.0",
            "info": {
                "title": "Majula",
                "version": self._version or "0",
                "summary": "Publish, subscribe, call functions and send messages through a node.",
                "description": _DESCRIPTION,
                "license": {"name": "MIT", "identifier": "MIT"},
            },
            "servers": [{"url": "/"}],
            "security": self._security(),
            "tags": [{"name": subject, "description": SUBJECTS.get(subject, "")} for subject in self._subjects],
            "x-lessons": {"description": PAIR, "lessons": msgspec.to_builtins(self._lessons)},
            "x-findings": [
                {"code": code.name, "level": code.level, "meaning": code.meaning, "next_step": code.next_step}
                for code in CODES.values()
            ],
            "paths": self._paths,
            "components": {
                "schemas": schemas | _ERROR_SCHEMA,
                "responses": {name: self._refused(*what) for name, what in sorted(self._refusals.items())},
                "securitySchemes": {
                    "token": {
                        "type": "http",
                        "scheme": "bearer",
                        "description": "A stored token, `mjl_...`, or a signed one (JWT).",
                    },
                },
            },
        }

    # --- one operation

    def _outer(self, operation: Operation, operation_id: str) -> dict[str, Any]:
        fields, required = self._fields(operation.request)
        in_path = re.findall(r"\{(\w+)\}", operation.path)
        found = self._start(operation, operation_id)
        if operation.name in RAW_FORMS:
            found["description"] += " " + _raw_description(RAW_FORMS[operation.name].request, in_path)
        parameters = [_parameter(name, "path", fields.pop(name)) for name in in_path]
        if operation.name.startswith("sessions."):
            is_opening = operation.name == "sessions.open"
            secret = {"type": "string", "description": _SECRET_TO_TAKE_OVER if is_opening else _OWN_SECRET}
            parameters.append(_parameter(_SESSION_HEADER, "header", secret, required=not is_opening))
        if operation.name == "sessions.events":
            last = {
                "type": "integer",
                "minimum": 0,
                "description": "The `id` of the last received event. The stream continues after it.",
            }
            parameters.append(_parameter("Last-Event-ID", "header", last))
        if operation.name == "stores.follow":
            cursor = fields["after"] | {"description": "The `id` of the last received event. It replaces `after`."}
            parameters.append(_parameter("Last-Event-ID", "header", cursor))
        if operation.name in self._placed and "node" not in fields:
            parameters.append(_parameter("node", "query", _NODE))
        if operation.method in {"GET", "DELETE"}:
            parameters += [_parameter(name, "query", schema, required=name in required) for name, schema in fields.items()]
        elif fields:
            still = [name for name in required if name in fields]
            body = _object(fields, still)
            if operation.one_of:
                body |= _exactly_one(fields, operation.one_of)
            found["requestBody"] = _body(body, required=bool(still or operation.one_of))
        if parameters:
            found["parameters"] = parameters
        found["responses"] = self._responses(operation, in_path)
        return found

    def _responses(self, operation: Operation, in_path: list[str]) -> dict[str, Any]:
        found: dict[str, Any] = {}
        if operation.streams:
            found["200"] = _stream(_STREAMED.get(operation.name, ""))
        elif operation.answer is None:
            found["204"] = {"description": "Done."}
        else:
            answer = ANSWERS.get(operation.name, operation.answer)
            found[str(operation.success)] = self._answer(answer, made=bool(operation.made))
            if links := self._links(operation.made):
                found[str(operation.success)]["links"] = links
        if operation.name == "rpc.call":
            found["200"]["content"] |= _stream("")["content"]
            found["200"]["description"] += _STREAMED_RESULT
        if operation.begun is not None:
            found["202"] = self._answer(operation.begun, made=True) | {"links": self._links("/calls/{call}")}
        errors = [*_ANY, *operation.errors]
        if in_path:
            errors.append(NotFound)
        if operation.role:
            errors.append(DeadlineExceeded)
        if operation.name in self._placed:
            errors += [NoSuchNode, DeadlineExceeded]
        return found | self._errors(errors)

    def _links(self, made: str) -> dict[str, Any]:
        """The operations on a created object, whose name is in the response."""
        if not made:
            return {}
        start, _, field = made.removesuffix("}").partition("{")
        found: dict[str, Any] = {}
        for operation in self._operations:
            name = re.match(rf"{re.escape(start)}\{{(\w+)\}}", operation.path)
            if name is not None:
                value = f"$response.body#/{field.replace('.', '/')}"
                given = {name[1]: value}
                if start == "/sessions/":
                    given[f"header.{_SESSION_HEADER}"] = "$response.body#/secret"
                found[operation.name] = {"operationId": operation.name, "parameters": given}
        return found

    def _answer(self, answer: type, *, made: bool) -> dict[str, Any]:
        found: dict[str, Any] = {"description": "The answer.", "content": {"application/json": {"schema": self._refs[answer]}}}
        if made:
            found["headers"] = {"Location": {"description": "The path of the created object.", "schema": {"type": "string"}}}
        return found

    def _inner(self, operation: Operation) -> None:
        taken = GO_PATHS[operation.name]
        fields, required = self._fields(taken.parameters)
        for path in paths.go_paths(operation):
            is_labelled = path.endswith("/{client}")
            label = [_parameter("client", "path", _LABEL)] if is_labelled else []
            errors = [*_ANY, *taken.errors]
            if is_labelled:
                errors.append(Conflict)  # The label may be the id of a client that has another token.
            alias = "" if path.removesuffix("/{client}") == f"/majula{operation.go_path}" else ".alias"
            for method in ("GET", "POST"):
                name = f"inner.{operation.name}{alias}.{method.lower()}{'.labelled' if is_labelled else ''}"
                found = self._start(operation, name)
                parameters = list(label)
                if method == "GET":
                    texts = {one: _as_text(schema) for one, schema in fields.items()}
                    parameters += [_parameter(one, "query", schema, required=one in required) for one, schema in texts.items()]
                elif fields:
                    body = _object(fields, required, more=takes_unknown(operation))
                    found["requestBody"] = _body(body, required=bool(required), form=True)
                if parameters:
                    found["parameters"] = parameters
                ok = _stream(_STREAMED[operation.name]) if taken.answer is None else self._answer(taken.answer, made=False)
                found["responses"] = {"200": ok} | self._errors(errors)
                self._add(path, method, found, go_example(method, path, streams=operation.streams))

    def _start(self, operation: Operation, operation_id: str) -> dict[str, Any]:
        found: dict[str, Any] = {"operationId": operation_id, "summary": operation.summary}
        found["tags"] = [operation.name.partition(".")[0]]
        if operation.name in (JOIN.name, RENEW.name):
            found["security"] = [{}]  # an invite or a signature authenticates it
        if operation.scope:
            found["description"] = needed_scope(operation)
        if operation.websocket:
            found["x-websocket-method"] = operation.websocket
        if operation.cli:
            found["x-command"] = f"majula {operation.cli}"
        return found | self._needs(operation.name)

    def _needs(self, name: str) -> dict[str, str]:
        """What the example of an operation needs."""
        lesson = lesson_for(name, self._lessons)
        found = {"x-needs": prerequisites(name, lesson), "x-lesson": lesson.name if lesson else ""}
        return {key: text for key, text in found.items() if text}

    def _add_probe(self, name: str, summary: str, fields: tuple[str, ...], unready: str, **details: dict[str, Any]) -> None:
        properties = {field: {"type": "boolean"} for field in fields}
        for field, detail in details.items():
            properties[field] = detail | {"description": "Only a token with the scope `observe:status` gets it."}
        schema = {"type": "object", "properties": properties, "required": list(fields)}
        content = {"application/json": {"schema": schema}}
        answers = {"200": {"description": "It serves.", "content": content}, "503": {"description": unready, "content": content}}
        errors = {status: one for status, one in self._errors(_ANY).items() if status != "503"}
        probe = {"operationId": name, "summary": f"{summary} Needs no token.", "security": [{}], "responses": answers | errors}
        self._add(f"/majula/{name}", "GET", probe, Example("GET", f"/majula/{name}", {}))

    def _plain(self) -> None:
        """Paths without an operation."""
        self._add_probe(
            "health",
            "Show whether this gateway is live and ready.",
            ("live", "ready"),
            "It is starting or stopping.",
            roles={"type": "object", "additionalProperties": {"type": "string"}},
        )
        self._add_probe(
            "ready",
            "Show whether the node has started, linked and caught up in its Raft groups.",
            ("ready",),
            "It has not yet, or it is stopping.",
            waits_for={"type": "array", "items": {"type": "string"}},
        )
        for path, kind, what in (
            ("/metrics", "text/plain", "The node's figures in the Prometheus text format."),
            ("/majula/openapi.json", "application/json", "This document."),
            (DOCUMENTATION_PATH, "text/html", "This API's page. It is plain text for curl, or on request. Needs no token."),
            ("/majula/console", "text/html", "The web console. Its files need no token."),
            (CLIENT_PATH, "text/javascript", "The JavaScript client, as one ES module. Needs no token."),
        ):
            content = {kind: {"schema": {"type": "object" if kind.endswith("json") else "string"}}}
            found: dict[str, Any] = {"operationId": path.rpartition("/")[2].replace(".", "-"), "summary": what}
            if path in PAGE_FILES:
                found["security"] = [{}]
            if path == DOCUMENTATION_PATH:
                content["text/plain"] = content[kind]
            found["responses"] = {"200": {"description": what, "content": content}} | self._errors(_ANY)
            self._add(path, "GET", found, Example("GET", path, {}))

    def _map(self) -> None:
        """One path of the Go API for three operations."""
        url = {"type": "string", "description": "The URL of the service. Its path is the one that is mapped."}
        parameters = [
            _parameter("action", "path", {"type": "string", "enum": list(mappings.ACTIONS)}),
            _parameter("remote_node", "query", {"type": "string", "description": "The node of the service."}),
            _parameter("url", "query", url),
        ]
        answers = {
            "200": "The answer is `{ok, local}` for start, `{ok}` for stop, "
            "and `[{schema, host_addr, local_addr, mapped_addr, args}]` for list.",
            "400": "The reason, as a JSON string. If the parameters cannot be read, it is the usual error object.",
        }
        responses = {
            status: {"description": text, "content": {"application/json": {"schema": {}}}} for status, text in answers.items()
        }
        for method in ("GET", "POST"):
            found = {
                "operationId": f"inner.mappings.{method.lower()}",
                "summary": "Start, stop or list mapped paths. Further parameters must be in the query of a mapped request.",
                "description": "Needs the scope `admin:mappings`, or `observe:proxies` to list.",
                "tags": ["mappings"],
                "parameters": parameters,
                "responses": dict(sorted((self._errors([*_ANY, NotFound, DeadlineExceeded]) | responses).items())),
            }
            self._add(mappings.PATH, method, found | self._needs("mappings"), go_example(method, mappings.PATH))

    # --- parts

    def _add(self, path: str, method: str, operation: dict[str, Any], example: Example | None) -> None:
        if example is not None:
            needs_token = operation.get("security", self._security()) != [{}]
            operation["x-curl"] = example.curl(needs_token=needs_token)
            _place_example(operation, example)
        self._paths.setdefault(path, {})[method.lower()] = operation

    def _fields(self, request: type[msgspec.Struct]) -> tuple[dict[str, Any], list[str]]:
        """(schemas by field, with descriptions from the docstring; names of required fields)."""
        schema = self._schemas[self._refs[request]["$ref"].rpartition("/")[2]]
        fields = {name: _with_types(one) for name, one in schema.get("properties", {}).items()}
        return fields, list(schema.get("required", ()))

    def _errors(self, errors: Iterable[type[MajulaError]]) -> dict[str, Any]:
        codes: dict[int, set[str]] = {}
        for error in errors:
            codes.setdefault(error.status, set()).add(error.code)
        found: dict[str, Any] = {}
        usual = {error.code for error in _ANY}
        for status, named in sorted(codes.items()):
            name = ".".join([f"Refused{status}", *sorted(named - usual)])
            self._refusals[name] = (status, frozenset(named))
            found[str(status)] = {"$ref": f"#/components/responses/{name}"}
        return found

    def _refused(self, status: int, named: frozenset[str]) -> dict[str, Any]:
        codes = ", ".join(f"`{code}`" for code in sorted(named))
        found: dict[str, Any] = {
            "description": f"Refused: {codes}.",
            "content": {"application/json": {"schema": {"$ref": "#/components/schemas/Refusal"}}},
        }
        if status in {429, 503, 504}:
            seconds = portable({"type": "integer", "minimum": 1})
            found["headers"] = {"Retry-After": {"description": "The seconds to wait before another attempt.", "schema": seconds}}
        return found

    def _security(self) -> list[dict[str, list[str]]]:
        return [{"token": []}] if self._auth == "token" else [{}]

    def _used(self) -> set[str]:
        """Names of the schemas that the paths use."""
        used: set[str] = set()
        text = [msgspec.json.encode(self._paths).decode()]
        while text:
            for name in set(re.findall(r'"#/components/schemas/([^"]+)"', text.pop())) - used:
                used.add(name)
                if name in self._schemas:
                    text.append(msgspec.json.encode(self._schemas[name]).decode())
        return used


_ERROR_SCHEMA: dict[str, Any] = {
    "Refusal": {
        "title": "Refusal",
        "type": "object",
        "properties": {
            "error": {"type": "string", "description": "One sentence about the cause, and the next step if there is one."},
            "code": {"type": "string", "description": "A stable code, which is the same in every API."},
            "detail": {"type": "object", "description": "Further details, for programs."},
        },
        "required": ["error", "code", "detail"],
    },
}


def field_notes(struct: type[msgspec.Struct]) -> dict[str, str]:
    """The descriptions of the fields in a struct's docstring, as sentences."""
    return {name: _capitalized(note) for name, note in read_docstring(struct)[1].items()}


def _capitalized(text: str) -> str:
    return text[:1].upper() + text[1:]


def _describe_fields(schema: dict[str, Any]) -> None:
    """Move the texts of the fields from the description of a struct, which is its docstring, to these fields."""
    fields = schema.get("properties", {})
    schema["description"], notes = split_docstring(schema.get("description", ""), fields)
    for name, note in notes.items():
        fields[name] = fields[name] | {"description": _capitalized(note)}


def _raw_description(request: type[msgspec.Struct], in_path: list[str]) -> str:
    """The sentences about an operation's raw form.

    OpenAPI cannot say that a parameter is valid only with another one. As declared parameters, these would also shift the
    arguments of generated methods, which cannot send a raw body anyway.
    """
    sentences = ["With `?raw=true`, the whole body is the message, of any media type. The query then takes these parameters."]
    notes = read_docstring(request)[1]
    for field in msgspec.structs.fields(request):
        if field.name not in in_path:
            default = f" (default `{field.default}`)" if field.default else ""
            sentences.append(f"`{field.name}`{default}: {notes.get(field.name, 'As in the usual body.')}")
    return " ".join(sentences)


def _place_example(operation: dict[str, Any], example: Example) -> None:
    """Put the values of an example where OpenAPI's tools look for them."""
    fields = dict(example.fields)
    for parameter in operation.get("parameters", ()):
        if parameter["name"] in fields:
            parameter["example"] = fields.pop(parameter["name"])
    if "requestBody" in operation:
        operation["requestBody"]["content"]["application/json"]["example"] = fields


def _parameter(name: str, place: str, schema: dict[str, Any], *, required: bool = False) -> dict[str, Any]:
    schema = portable(schema)
    said = schema.pop("description", "")
    found: dict[str, Any] = {"name": name, "in": place, "required": required or place == "path", "schema": schema}
    if place == "path" and schema.get("type") == "string":
        schema.pop("default", None)
        schema["minLength"] = max(1, schema.get("minLength", 1))
    if said:
        found["description"] = said
    return found


def _as_text(schema: dict[str, Any]) -> dict[str, Any]:
    """The schema of a parameter in a query, where everything is text."""
    kept = {name: schema[name] for name in ("description", "minLength", "maxLength", "pattern") if name in schema}
    return {"type": "string"} | kept


def _with_types(schema: dict[str, Any]) -> dict[str, Any]:
    """`schema` with a list of types in place of alternatives that are only types. A field of any type has none: generators of
    clients take that for any value, and nothing else."""
    found = dict(schema)
    if "anyOf" in found and all(one.keys() == {"type"} and one["type"] != "object" for one in found["anyOf"]):
        found["type"] = [one["type"] for one in found.pop("anyOf")]
    return found


def _exactly_one(fields: dict[str, Any], names: tuple[str, ...]) -> dict[str, Any]:
    """The rule that exactly one of these parameters is given.

    Generators ignore a condition. For a plain `oneOf` they write a class for each alternative, without the fields of the body.
    """
    return {"if": {"type": "object"}, "then": {"oneOf": [_one_given(fields, name, names) for name in names]}}


def _one_given(fields: dict[str, Any], given: str, names: tuple[str, ...]) -> dict[str, Any]:
    """The alternative in which only `given` differs from its default."""
    found: dict[str, Any] = {"required": [given], "properties": {name: {"const": fields[name]["default"]} for name in names}}
    found["properties"][given] = {"not": {"const": fields[given]["default"]}}
    return found


def _object(fields: dict[str, Any], required: list[str], *, more: bool = False) -> dict[str, Any]:
    found: dict[str, Any] = {"type": "object", "properties": fields, "additionalProperties": more}
    return found | ({"required": required} if required else {})


def _body(schema: dict[str, Any], *, required: bool, form: bool = False) -> dict[str, Any]:
    content = {"application/json": {"schema": portable(schema)}}
    if form:
        texts = {name: _as_text(one) for name, one in schema["properties"].items()}
        more = {"type": "string"} if schema.get("additionalProperties", True) else False
        content[_FORM] = {"schema": schema | {"properties": texts, "additionalProperties": more}}
    return {"required": required, "content": content}


def _stream(said: str) -> dict[str, Any]:
    return {
        "description": f"An event stream that stays open. {said}".strip(),
        "content": {"text/event-stream": {"schema": {"type": "string"}}},
    }
