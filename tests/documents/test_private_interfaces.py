"""The table of private interfaces in the documents agrees with the source and with pyproject.toml."""

import ast
import re
import tomllib

import pytest

from tests.named import REPOSITORY

DOCUMENTED = {"_Pointer", "_asdict", "_current_frames", "_exit", "_fields", "_getframe", "_replace"}
"""Python's manual describes these in spite of their underscore."""


def column(heading):
    """The code spans in one column of the table."""
    page = (REPOSITORY / "docs/internals/private-interfaces.md").read_text()
    headings, *rows = (line.strip("| ").split(" | ") for line in page.splitlines() if line.startswith("| "))
    return {span for row in rows for span in re.findall(r"`([^`]+)`", row[headings.index(heading)])}


def defined_names(tree):
    for node in ast.walk(tree):
        match node:
            case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.ClassDef(name):
                yield name
            case ast.Name(name, ast.Store()) | ast.Attribute(ast.Name("self"), name, ast.Store()):
                yield name


def used_names(tree):
    for node in ast.walk(tree):
        match node:
            case ast.Attribute(_, name) | ast.alias(name) | ast.ImportFrom(str(name)):
                yield from name.split(".")
            case ast.Call(ast.Name("getattr" | "hasattr" | "setattr"), [_, ast.Constant(name), *_]):
                yield name
            case ast.Subscript(ast.Call(ast.Name("vars")), ast.Constant(name)):
                yield name


def foreign_private_names(tree, own_names):
    """This misses an overridden method, and a name that we use for something of our own too."""
    return {name for name in used_names(tree) if re.match(r"_[^_]", name)} - own_names - DOCUMENTED


def test_each_module_that_uses_a_private_name_of_a_library_has_a_row():
    paths = {path.resolve() for folder in ("majula", "actors", "api") for path in (REPOSITORY / folder).rglob("*.py")}
    trees = {path: ast.parse(path.read_text()) for path in paths if "node_modules" not in path.parts}
    own_names = {name for tree in trees.values() for name in defined_names(tree)}
    listed = [(REPOSITORY / place).resolve() for place in column("used in")]
    unlisted = {}
    for path, tree in trees.items():
        names = foreign_private_names(tree, own_names)
        if names and not any(map(path.is_relative_to, listed)):
            unlisted[path] = names
    assert unlisted == {}


@pytest.mark.parametrize("text", ["a._x", "import _x", "from a._x import b", "getattr(a, '_x')", "vars(a)['_x']"])
def test_private_name_is_found(text):
    assert foreign_private_names(ast.parse(text), set()) == {"_x"}


def test_modules_and_tests_of_the_table_exist():
    assert [path for path in column("used in") | column("test") if not (REPOSITORY / path).exists()] == []


def test_bounds_of_the_table_are_those_of_the_package():
    project = tomllib.loads((REPOSITORY / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]
    requirements = [*project["dependencies"], *extras["acme"], *extras["celery"], *extras["nats"]]
    assert column("library and bound") <= {requirement.partition(";")[0] for requirement in requirements}
