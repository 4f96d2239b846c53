"""`python -m tests.documents.pages`: write all that is made from declarations, code and pages (`make docs`)."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from importlib import import_module
from pathlib import Path

from majula.api import generate

REPOSITORY = Path(__file__).parents[2]


def _page(module: str, function: str = "render") -> Callable[[], str]:
    """What writes a page. It is imported when it does: the client that it may tell of is written first."""

    def render() -> str:
        text: str = getattr(import_module(module), function)()
        return text

    return render


PAGES: Mapping[str, Callable[[], str]] = {
    "cluster_configs/templates/node.yaml": _page("majula.config.template", "node_template"),
    "cluster_configs/templates/signaling-server.yaml": _page("majula.config.template", "signaling_template"),
    "docs/operations/faults.md": _page("tests.faults_table", "with_present_rows"),
    "docs/reference/cli.md": _page("majula.api.cli.reference"),
    "docs/reference/configuration.md": _page("majula.config.reference"),
    "docs/reference/errors.md": _page("majula.api.http.reference", "errors"),
    "docs/reference/events.md": _page("majula.telemetry.reference", "events"),
    "docs/reference/exit-codes.md": _page("majula.runner.exits"),
    "docs/reference/findings.md": _page("majula.telemetry.reference", "findings"),
    "docs/reference/http.md": _page("majula.api.http.reference", "paths"),
    "docs/reference/metrics.md": _page("majula.telemetry.reference", "metrics"),
    "docs/reference/sdk.md": _page("majula.api.sdk.reference", "reference"),
    "docs/reference/signaling-server.md": _page("majula.config.reference", "render_server"),
}


def write(folder: Path = REPOSITORY) -> list[str]:
    """Make all pages below `folder`; return the names of those that have changed."""
    changed = []
    for name, render in PAGES.items():
        page, text = folder / name, render()
        if not page.exists() or page.read_text(encoding="utf-8") != text:
            page.parent.mkdir(parents=True, exist_ok=True)
            page.write_text(text, encoding="utf-8")
            changed.append(name)
    return changed


if __name__ == "__main__":
    print("\n".join(generate.write() + write()) or "everything is current")
