"""What holds for the whole tree: one import root, what is packed, who imports whom, pure cores, documented packages."""

from __future__ import annotations

import ast
import configparser
import functools
import gc
import importlib
import importlib.metadata
import importlib.util
import os
import pkgutil
import re
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest

import majula
import majula.actors
import majula.api
from tests.source_tree import FOLDERS, NOT_SOURCES, ROOT, sources
from tests.systems.linux_only import LINUX_ONLY, is_linux_only

pytestmark = pytest.mark.slow

CODE = (*FOLDERS.values(), ROOT / "tests", ROOT / "benchmarks")

# Packages that may touch the world: the system base, the main process, parts of the client, and what tests run nodes with.
EXEMPT = {
    f"majula.{package}"
    for package in ("actorsystem", "admin", "celery", "channels", "inbound", "otel", "runner", "sync", "system", "testing")
}
LINES = 800


@functools.cache
def syntax(path: Path) -> list[ast.AST]:
    """All nodes of a file's syntax tree, the module first."""
    return list(ast.walk(ast.parse(path.read_text())))


@pytest.fixture(scope="module", autouse=True)
def kept_syntax() -> Iterator[None]:
    """The trees are a million objects without cycles, which the garbage collector would search again and again."""
    gc.disable()
    yield
    syntax.cache_clear()
    gc.enable()


def module_name(path: Path) -> str:
    """The import name of a file of the package."""
    root, folder = next((root, folder) for root, folder in reversed(FOLDERS.items()) if path.is_relative_to(folder))
    inner = path.relative_to(folder).with_suffix("").parts
    return ".".join([root, *(part for part in inner if part != "__init__")])


def packages() -> set[str]:
    return {module_name(path) for path in sources(*FOLDERS.values()) if path.name == "__init__.py"}


def settings() -> dict[str, object]:
    found: dict[str, object] = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["setuptools"]
    return found


@functools.cache
def layers() -> configparser.ConfigParser:
    parser = configparser.ConfigParser()
    parser.read(ROOT / ".importlinter")
    return parser


def listed(contract: str, key: str) -> set[str]:
    return set(layers()[f"importlinter:contract:{contract}"][key].split())


def top_packages() -> set[str]:
    """The direct children of `majula`, single modules such as `majula.errors` too."""
    return {".".join(module_name(path).split(".")[:2]) for path in sources(*FOLDERS.values())} - {"majula"}


# --- one import root


@pytest.mark.parametrize("name", ["actors", "api", "actors.supervisor", "api.sdk"])
def test_folder_cannot_be_imported_by_a_second_name(name: str) -> None:
    with pytest.raises(ImportError, match=r"majula\.(actors|api)"):
        importlib.import_module(name)


def test_no_module_of_the_folders_exists_by_a_second_name() -> None:
    for package in (majula.actors, majula.api):
        for found in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
            if not found.name.endswith("__main__"):
                importlib.import_module(found.name)
    assert [name for name in sys.modules if name.split(".")[0] in ("actors", "api")] == []


@pytest.mark.parametrize("name", ["actors", "api"])
def test_folder_is_linked_into_the_package_by_a_relative_link(name: str) -> None:
    assert os.readlink(ROOT / "majula" / name) == f"../{name}"


# --- what is packed


def test_listed_packages_are_those_of_the_tree() -> None:
    expected = sorted(packages())
    assert settings()["packages"] == expected, f"[tool.setuptools] packages = {expected}"


@pytest.mark.parametrize("has_links", [True, False], ids=["with links", "links lost, as in a zip"])
def test_built_package_holds_every_module_of_the_tree_and_needs_no_warning(tmp_path: Path, has_links: bool) -> None:
    ignore = shutil.ignore_patterns(*NOT_SOURCES)
    for folder in FOLDERS.values():
        shutil.copytree(folder, tmp_path / folder.name, symlinks=True, ignore=ignore, dirs_exist_ok=True)
    if not has_links:
        for name in ("actors", "api"):
            (tmp_path / "majula" / name).unlink()
            (tmp_path / "majula" / name).write_text(f"../{name}")
    for name in ("pyproject.toml", "README.md", "LICENSE"):
        if (ROOT / name).exists():
            shutil.copy(ROOT / name, tmp_path)
    # What the wheel packs is what build_py lays out; tests/installed builds the wheel itself.
    command = [sys.executable, "-c", "import setuptools; setuptools.setup()", "-q", "build_py", "--build-lib", "built"]
    environment = os.environ | {"PYTHONDONTWRITEBYTECODE": ""}  # setuptools would warn that it compiles nothing
    result = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=60)
    assert (result.returncode, result.stdout, result.stderr) == (0, "", "")
    built = {str(path.relative_to(tmp_path / "built")) for path in sources(tmp_path / "built")}
    copies = {root: tmp_path / folder.name for root, folder in FOLDERS.items()}
    tree = {str(Path(root.replace(".", "/"), path.relative_to(copy))) for root, copy in copies.items() for path in sources(copy)}
    assert built == tree


def imported_modules(path: Path) -> Iterator[str]:
    for node in syntax(path):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            yield node.module


def test_every_package_that_the_source_imports_is_declared() -> None:
    """One that only comes with another package may go, or change, with any release of that."""

    def names(requirements: list[str]) -> set[str]:
        return {re.sub(r"[-_.]+", "-", re.split(r"[^\w.-]", one)[0]).lower() for one in requirements}

    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    extras, providers = project["optional-dependencies"], importlib.metadata.packages_distributions()
    extra_of = {  # by the beginning of a module's name
        "majula.actors.proxy.acme_order": "acme",
        "majula.actors.io.nats": "nats",
        "majula.actors.nats": "nats",
        "majula.actors.store": "nats",
        "majula.celery": "celery",
        "majula.channels": "channels",
        "majula.otel": "otel",
        "majula.testing.plugin": "test",
    }
    undeclared = set()
    for path in sources(*FOLDERS.values()):
        declared = names(project["dependencies"])
        for beginning, extra in extra_of.items():
            if module_name(path).startswith(beginning):
                declared |= names(extras[extra])
        for module in imported_modules(path):
            top = module.partition(".")[0]
            if top not in {"majula", *sys.stdlib_module_names} and declared.isdisjoint(names(providers.get(top, [top]))):
                undeclared.add(f"{module_name(path)}: {top}")
    assert undeclared == set()


# --- packages explain themselves


def test_every_folder_with_modules_is_a_package() -> None:
    folders = {path.parent for path in sources(*FOLDERS.values())}
    assert sorted(str(folder.relative_to(ROOT)) for folder in folders if not (folder / "__init__.py").exists()) == []


def test_every_module_has_a_docstring() -> None:
    bare = [path for path in sources(*FOLDERS.values()) if not path.read_text().startswith('"""')]
    assert [str(path.relative_to(ROOT)) for path in bare] == []


def test_docstring_of_each_package_names_its_modules() -> None:
    """The two top folders are left out, because the documents have their table."""
    omitted = []
    for path in sources(*FOLDERS.values()):
        entry = path.parent if path.name == "__init__.py" else path
        if entry.parent in (ROOT, ROOT / "majula", ROOT / "actors") or entry.name == "__main__.py":
            continue
        docstring = (entry.parent / "__init__.py").read_text().split('"""')[1]
        # A name counts as code, or at the start of a row. A mere word of the text does not.
        if not re.search(rf"`{entry.stem}(\.py|/)?`|^    {entry.stem}  ", docstring, re.MULTILINE):
            omitted.append(str(entry.relative_to(ROOT)))
    assert omitted == []


def test_no_file_outgrows_its_subject() -> None:
    texts = {str(path.relative_to(ROOT)): path.read_text() for path in sources(*CODE)}
    lines = {name: text.count("\n") for name, text in texts.items() if "\n# Written by `" not in text[:200]}  # not generated
    assert {name: count for name, count in lines.items() if count > LINES} == {}


# --- who imports whom


def test_every_package_has_its_place_in_the_layer_contracts() -> None:
    cores = {package for package in top_packages() if package not in EXEMPT | {"majula.actors", "majula.api"}}
    assert listed("pure-cores", "source_modules") == cores | {"majula.api.packages"}
    allowed = {
        "majula.api",
        "majula.errors",
        "majula.findings",
        "majula.messages",
        "majula.operations",
        "majula.roles",
        "majula.system",
        "majula.wire",
        "majula.flow",
    }
    assert listed("edges", "forbidden_modules") == top_packages() - allowed


def test_architecture_shows_the_layers_of_the_contract() -> None:
    lines = layers()["importlinter:contract:layers"]["layers"].strip().splitlines()
    section = (ROOT / "ARCHITECTURE.md").read_text().partition("## Layers")[2].partition("\n## ")[0]
    shown = [re.findall(r"`(\w+)`", row.split("|")[1]) for row in section.splitlines() if row.startswith("| `")]
    assert shown == [line.strip("()").split(" | ") for line in lines]


def imported_names(path: Path) -> Iterator[str]:
    """The absolute name of everything that a file imports, also within functions. Each name of a `from` may be a module."""
    for node in syntax(path):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            package = ".".join(path.parent.relative_to(ROOT).parts)
            module = importlib.util.resolve_name("." * node.level + (node.module or ""), package)
            yield from (f"{module}.{alias.name}" for alias in node.names)


def test_no_file_imports_a_test_module_and_no_test_imports_benchmarks() -> None:
    """What several tests share belongs into a rig. Benchmarks use the rigs too, so the reverse would be a cycle."""
    forbidden = []
    for path in sources(ROOT / "tests", ROOT / "benchmarks"):
        for name in imported_names(path):
            top = name.partition(".")[0]
            is_test_module = top in ("tests", "benchmarks") and ".test_" in name
            is_cycle = top == "benchmarks" and path.is_relative_to(ROOT / "tests")
            if is_test_module or is_cycle:
                forbidden.append(f"{path.relative_to(ROOT)}: {name}")
    assert forbidden == []


# --- systems

_ASKS_FOR_THE_SYSTEM = {
    "sys": ("platform", "getwindowsversion"),
    "os": ("name", "uname"),
    "platform": ("system", "uname", "platform", "mac_ver", "win32_ver"),
    "psutil": ("LINUX", "MACOS", "POSIX", "WINDOWS"),
}


def questions_for_the_system(path: Path) -> Iterator[int]:
    """The lines that ask on which system they run."""
    for node in syntax(path):
        match node:
            case ast.Attribute(ast.Name(module), name) if name in _ASKS_FOR_THE_SYSTEM.get(module, ()):
                yield node.lineno
            case ast.alias(module, str()) if module in _ASKS_FOR_THE_SYSTEM:  # another name would hide the question
                yield node.lineno
            case ast.Call(ast.Name("hasattr" | "getattr"), [ast.Name("os" | "signal" | "socket" | "sys"), ast.Constant(), *_]):
                yield node.lineno
            case ast.ImportFrom(module, names) if any(one.name in _ASKS_FOR_THE_SYSTEM.get(module, ()) for one in names):
                yield node.lineno


def test_only_the_package_system_asks_which_system_this_is() -> None:
    files = [
        path for path in (*sources(*FOLDERS.values()), *ROOT.glob("*.py")) if not path.is_relative_to(ROOT / "majula/system")
    ]
    assert [f"{path.relative_to(ROOT)}:{line}" for path in files for line in questions_for_the_system(path)] == []


def test_commands_and_hints_use_the_terminal_of_the_system() -> None:
    """On Windows `isatty` is true for NUL, and cmd does not know the quotes of `shlex`."""
    names = {module_name(path): path for path in sources(*FOLDERS.values())}
    shared = [name for name in names if not (is_linux_only(name) or name.startswith("majula.system"))]
    shared.remove("majula.api.http.examples")  # the API's document is the same on every system, and names the shell that it means
    assert [name for name in shared if re.search(r"isatty\(|\bshlex\b", names[name].read_text())] == []


@pytest.mark.parametrize(
    "text", ["sys.platform", "os.name", "platform.system()", "from sys import platform", "import sys as s", "hasattr(os, 'fork')"]
)
def test_question_for_the_system_is_found(tmp_path: Path, text: str) -> None:
    (path := tmp_path / "module.py").write_text(text)
    assert list(questions_for_the_system(path)) == [1]


def imported_at_once(path: Path) -> Iterator[str]:
    """What a module imports under no condition and outside of functions. Each name of a `from` may be a module."""
    for node in syntax(path)[0].body:
        for inner in node.body if isinstance(node, ast.With) else [node]:
            if isinstance(inner, ast.Import):
                yield from (alias.name for alias in inner.names)
            elif isinstance(inner, ast.ImportFrom):
                yield from (f"{inner.module}.{alias.name}" for alias in inner.names)


def test_no_module_of_all_systems_imports_one_that_runs_only_on_linux() -> None:
    """It may do so under a condition. `tests/systems` shows that none holds on the main path: there these imports fail."""
    modules = {module_name(path): path for path in sources(*FOLDERS.values())}
    assert set(LINUX_ONLY) <= set(modules)
    shared = [name for name in modules if not is_linux_only(name) and not re.fullmatch(r"majula\.system\.\w+\.linux", name)]
    assert [f"{name}: {other}" for name in shared for other in imported_at_once(modules[name]) if is_linux_only(other)] == []


# --- pure cores


def core_files() -> list[Path]:
    return [
        path
        for path in sources(FOLDERS["majula"], ROOT / "api/packages")
        if ".".join(module_name(path).split(".")[:2]) not in EXEMPT
    ]


def impure(path: Path) -> list[str]:
    """What a core does that makes two runs differ or reaches out of the process: ``line: what``."""
    name = module_name(path)
    ignored = {line.split(" -> ")[1] for line in _allowances() if line.split(" -> ")[0] == name}
    banned = listed("pure-cores", "forbidden_modules") - ignored
    found = []
    for node in syntax(path):
        if isinstance(node, ast.Import):
            found += [(node.lineno, alias.name) for alias in node.names if alias.name.split(".")[0] in banned | {"random"}]
        elif isinstance(node, ast.ImportFrom):
            module = node.module or ""
            names = {alias.name for alias in node.names}
            if module.split(".")[0] in banned or (module == "random" and names != {"Random"}) or module == "urllib.request":
                found.append((node.lineno, f"{module}: {', '.join(sorted(names))}"))
        elif isinstance(node, ast.Call):
            called = (
                node.func.id
                if isinstance(node.func, ast.Name)
                else node.func.attr
                if isinstance(node.func, ast.Attribute)
                else ""
            )
            is_bare = isinstance(node.func, ast.Name)
            if called == "open" and "os" in ignored:
                continue  # the module is allowed to use files
            if is_bare and called in ("open", "print", "input", "exec", "eval", "breakpoint"):
                found.append((node.lineno, f"{called}()"))
            elif called in ("utcnow", "today") or (called in ("now", "Random") and not node.args and not node.keywords):
                found.append((node.lineno, f"{called}() without an argument"))
    return [f"{line}: {what}" for line, what in found]


def _allowances() -> list[str]:
    lines = layers()["importlinter:contract:pure-cores"]["ignored_imports"].strip().splitlines()
    return [line.strip() for line in lines if " -> " in line]


def test_every_core_is_pure() -> None:
    assert {module_name(path): found for path in core_files() if (found := impure(path))} == {}


@pytest.mark.parametrize(
    "text",
    [
        "import time",
        "from time import monotonic",
        "import random",
        "from random import choice",
        "open('x')",
        "datetime.now()",
        "Random()",
        "import os.path",
    ],
)
def test_impure_core_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    monkeypatch.setitem(FOLDERS, "majula", tmp_path)
    path = tmp_path / "core.py"
    path.write_text(text)
    assert len(impure(path)) == 1


def test_every_allowance_is_still_needed() -> None:
    for line in _allowances():
        source, target = line.split(" -> ")
        text = (FOLDERS["majula"] / Path(*source.split(".")[1:]).with_suffix(".py")).read_text()
        imported = [node for node in ast.walk(ast.parse(text)) if isinstance(node, ast.Import | ast.ImportFrom)]
        names = {alias.name for node in imported if isinstance(node, ast.Import) for alias in node.names}
        names |= {node.module or "" for node in imported if isinstance(node, ast.ImportFrom)}
        assert target in {name.split(".")[0] for name in names}, f"{line}: not needed any more"


def test_every_folder_of_tests_is_a_package() -> None:
    """Else a module in it is imported by two names, and its messages are two classes with one tag."""
    folders = {path.parent for path in (ROOT / "tests").rglob("*.py")}
    folders |= {parent for folder in folders for parent in folder.parents if parent.is_relative_to(ROOT / "tests")}
    assert sorted(str(folder) for folder in folders if not (folder / "__init__.py").exists()) == []
