"""The size of the device's program in examples/sensors."""

from __future__ import annotations

import ast

from tests.named import REPOSITORY

SOURCE = (REPOSITORY / "examples/sensors/device.py").read_text()


def test_device_has_at_most_15_lines_of_majula() -> None:
    """Counts the import, and every line of a call or attribute that begins with `majula` or `client`."""
    lines: set[int] = set()
    for node in ast.walk(ast.parse(SOURCE)):
        if isinstance(node, ast.Import | ast.ImportFrom) and "majula" in ast.unparse(node):
            assert ast.unparse(node) == "import majula", "other names would escape the count"
            lines.add(node.lineno)
        elif isinstance(node, ast.Call | ast.Attribute) and ast.unparse(node).startswith(("majula.", "client.")):
            lines.update(range(node.lineno, node.end_lineno + 1))
    assert 1 < len(lines) <= 15


def test_device_is_short_as_a_whole() -> None:
    assert len(SOURCE.splitlines()) <= 60
