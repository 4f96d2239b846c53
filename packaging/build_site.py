"""Builds the manual into a site with search, in build/site: `make site`.

The pages are written for a forge: they lie all over the repository, and link to folders and source files. Zensical wants one
folder of pages, in the dialect of Python-Markdown. So this script copies and adapts them, and then runs Zensical, which checks
the links and anchors between pages. Zensical does not check the navigation, nor links to other files; this script does.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

PACKAGING = Path(__file__).resolve().parent
REPOSITORY = PACKAGING.parent
SITE = REPOSITORY / "build" / "site"
PAGES = ("*.md", "docs/**/*.md", "examples/**/*.md", "cluster_configs/**/*.md")
IMAGES = (".png", ".svg", ".jpg")

_FENCED_BLOCK = re.compile(r"(^```.*?^```$)", re.DOTALL | re.MULTILINE)
_FENCE_OPTIONS = re.compile(r"\A(```\w+) .*")
_CODE_OR_LINK = re.compile(r"`[^`\n]*`|\]\((?P<path>[^)\s#:]+)(?=[)\s#])")  # an address with a scheme does not match
_CODE = re.compile(r"`[^`\n]*`")
_LIST_START = ("- ", "1. ")
_NAVIGATION_ENTRY = re.compile(r"[\w*/.-]+\.md\b")


class SiteSources:
    """The folder that Zensical reads. Its files have the same paths as in the repository."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.problems: list[str] = []

    def add_page(self, page: Path) -> None:
        parts = []
        for part in _FENCED_BLOCK.split(page.read_text(encoding="utf-8")):
            if part.startswith("```"):
                parts.append(_FENCE_OPTIONS.sub(r"\1", part))  # `terminal=home` is for the tests
            else:
                prose = _CODE_OR_LINK.sub(lambda match: self._adapt_link(page, match), part)
                parts.append(as_python_markdown(prose))
        self._place(page).write_text("".join(parts), encoding="utf-8")

    def _adapt_link(self, page: Path, match: re.Match[str]) -> str:
        path = match["path"]
        if path is None or path.endswith(".md"):
            return match[0]
        target = (page.parent / path).resolve()
        if not (target.exists() and target.is_relative_to(REPOSITORY)):
            self.problems.append(f"{name_of(page)} links to {path}, which is not in the repository")
            return match[0]
        if target.is_dir():
            if not (target / "README.md").exists():
                self._add_listing(target)
            return f"]({path.rstrip('/')}/README.md"
        if target.suffix in IMAGES:
            shutil.copy(target, self._place(target))
            return match[0]
        # A browser shows a `.txt` instead of saving it, and takes the encoding from the byte order mark.
        self._place(Path(f"{target}.txt")).write_text(target.read_text(encoding="utf-8"), encoding="utf-8-sig")
        return f"]({path}.txt"

    def _add_listing(self, folder: Path) -> None:
        """A page in place of the list of files that a forge shows."""
        lines = [f"# {folder.name.capitalize()}", ""]
        for file in sorted(folder.iterdir()):
            if file.suffix == ".md":
                title = file.read_text(encoding="utf-8").partition("\n")[0].removeprefix("# ")
                lines.append(f"- [{title}]({file.name})")
            else:
                lines.append(f"- `{file.name}`")
        self._place(folder / "README.md").write_text("\n".join(lines), encoding="utf-8")

    def _place(self, file: Path) -> Path:
        place = self.folder / name_of(file)
        place.parent.mkdir(parents=True, exist_ok=True)
        return place


def as_python_markdown(prose: str) -> str:
    """Rewrites the three forms of GitHub's Markdown that Python-Markdown reads differently."""
    lines: list[str] = []
    is_in_list = False
    for line in prose.split("\n"):
        if line.startswith(_LIST_START):
            if not is_in_list:
                lines.append("")  # else the list would continue the paragraph above it
            is_in_list = True
        elif not line:
            is_in_list = False

        if line.startswith("|"):
            lines.append(_CODE.sub(lambda code: code[0].replace(r"\|", "|"), line))  # else a cell would show the backslash
        elif line.startswith("<details>"):
            lines.append(line.replace("<details>", "<details markdown>"))  # else its content would stay as it is written
        else:
            lines.append(line)
    return "\n".join(lines)


def name_of(file: Path) -> str:
    return file.relative_to(REPOSITORY).as_posix()


def navigation_problems(configuration: str, pages: list[Path]) -> list[str]:
    listed = set(_NAVIGATION_ENTRY.findall(configuration.partition("\nnav:")[2]))
    names = {name_of(page) for page in pages}
    problems = [f"{name} is missing from `nav` in packaging/site.yml" for name in sorted(names - listed)]
    problems += [f"`nav` in packaging/site.yml lists {name}, which is no page" for name in sorted(listed - names)]
    return problems


def with_patterns_expanded(configuration: str) -> str:
    """A pattern stands in a list in brackets, and becomes the pages that it matches."""

    def expand(entry: re.Match[str]) -> str:
        matching = sorted(name_of(page) for page in REPOSITORY.glob(entry[0]))
        return ", ".join(matching) or entry[0]

    return _NAVIGATION_ENTRY.sub(expand, configuration)


def build(project: Path) -> list[str]:
    """Builds the site in an empty folder, and returns the problems."""
    pages = sorted(page for pattern in PAGES for page in REPOSITORY.glob(pattern))
    sources = SiteSources(project / "pages")
    for page in pages:
        sources.add_page(page)
    shutil.copy(PACKAGING / "site.css", sources.folder)

    configuration = with_patterns_expanded((PACKAGING / "site.yml").read_text(encoding="utf-8"))
    (project / "mkdocs.yml").write_text(configuration, encoding="utf-8")
    problems = [*sources.problems, *navigation_problems(configuration, pages)]

    zensical = subprocess.run([sys.executable, "-m", "zensical", "build", "--strict"], cwd=project, check=False)
    if zensical.returncode != 0:
        problems.append("Zensical has failed: see above")
    return problems


def main() -> None:
    with tempfile.TemporaryDirectory() as project:
        if problems := build(Path(project)):
            sys.exit("\n".join(problems))
        shutil.rmtree(SITE, ignore_errors=True)
        shutil.copytree(Path(project, "html"), SITE)
    print(f"to read it: python3 -m http.server --bind 127.0.0.1 --directory {name_of(SITE)}")


if __name__ == "__main__":
    main()
