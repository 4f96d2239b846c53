"""The API's page as plain text, for curl and for programs that ask for it.

    GET /majula/docs                    the lessons and the subjects
    GET /majula/docs?subject=tunnels    the routes of a subject, with their fields and examples

It needs no token, and says nothing about the node but whether its gateway asks for one.
"""

from __future__ import annotations

import textwrap
from collections.abc import Iterator
from functools import lru_cache

from majula.api.http.examples import THIS_GATEWAY, rest_example
from majula.api.http.lessons import PAIR, SUBJECTS, Lesson, all_lessons, by_subject, lesson_for, needed_scope, prerequisites
from majula.api.http.pages import DOCUMENTATION_PATH
from majula.operations import Operation, read_docstring

_WIDTH = 110


def text_page(subject: str, *, gateway: str, needs_token: bool) -> str:
    """The page of a subject, or the first page if there is no such subject. gateway: the address for the commands."""
    return _page(subject if subject in by_subject() else "", needs_token=needs_token).replace(THIS_GATEWAY, gateway)


@lru_cache(maxsize=128)
def _page(subject: str, *, needs_token: bool) -> str:
    parts = _subject(subject, needs_token=needs_token) if subject else _first_page(needs_token=needs_token)
    return "\n\n".join(parts) + "\n"


def _first_page(*, needs_token: bool) -> Iterator[str]:
    first, *others = all_lessons(needs_token=needs_token)
    yield "# Majula: HTTP API"
    yield from _lesson(first)
    yield _wrapped(PAIR)
    for lesson in others:
        yield from _lesson(lesson)
    yield "## All subjects"
    yield "\n".join(f"{subject:13} {SUBJECTS.get(subject, '')}" for subject in by_subject())
    yield "For the routes of a subject, with their fields and examples:"
    yield f"    curl -s '{THIS_GATEWAY}{DOCUMENTATION_PATH}?subject=tunnels'"
    yield "A browser shows this page with all types and with the Go API. Programs read /majula/openapi.json."


def _subject(subject: str, *, needs_token: bool) -> Iterator[str]:
    lessons = all_lessons(needs_token=needs_token)
    yield f"# {subject}: {SUBJECTS.get(subject, '')}"
    yield _wrapped(PAIR)
    if needs_token:
        yield "This gateway needs a token. On the node's machine: export TOKEN=$(majula token create -s SCOPE)"
    if lesson := lesson_for(subject, lessons):
        yield from _lesson(lesson)
    for operation in by_subject()[subject]:
        yield f"## {operation.method} /majula/v1{operation.path}"
        yield "\n".join([_wrapped(f"{operation.summary} {needed_scope(operation)}"), *_fields(operation)])
        if needed := prerequisites(operation.name, lesson_for(operation.name, lessons)):
            yield needed  # on one line, as it may hold a command
        if example := rest_example(operation):
            yield f"    {example.curl(needs_token=needs_token)}"
    yield f"All lessons and subjects: {THIS_GATEWAY}{DOCUMENTATION_PATH}"


def _lesson(lesson: Lesson) -> Iterator[str]:
    yield f"## {lesson.title}"
    for step in lesson.steps:
        yield f"{_wrapped(step.text)}\n    {step.command}"
    if lesson.undo:
        yield "\n    ".join(["The nodes keep these changes in their files. To undo them:", *lesson.undo])


def _fields(operation: Operation) -> Iterator[str]:
    _, notes = read_docstring(operation.request)
    for name in operation.request.__struct_encode_fields__:
        yield _wrapped(f"- {name}: {notes[name]}" if name in notes else f"- {name}", indent="  ")


def _wrapped(text: str, indent: str = "") -> str:
    return textwrap.fill(text, _WIDTH, subsequent_indent=indent, break_on_hyphens=False)
