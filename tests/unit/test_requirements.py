"""What Majula requires on each system, and how it tells users to add an extra."""

from __future__ import annotations

import re
import subprocess
import sys
import tomllib
from importlib import metadata
from pathlib import Path
from types import SimpleNamespace

import pytest
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet

from majula.proxy.installation import find_obstacle
from majula.system import extras
from majula.system.terminal import command_line
from tests.named import REPOSITORY

pytestmark = pytest.mark.slow

PROJECT = tomllib.loads((REPOSITORY / "pyproject.toml").read_text(encoding="utf-8"))["project"]

FROM_A_REGISTRY = re.compile(
    r"(?<![\w/.-])majula\[[\w,]+\](?! @ )"
    r"|\b(?:(?:pip[3x]?|uv|tool|npm|pnpm|yarn|poetry) (?:install|add|i)|uvx|npx)(?: -\S+| 3\.\d+)* ['\"]?majula(?![\w/\[-]| @ )"
)


def allowed(system: str = "linux", machine: str = "x86_64") -> dict[str, SpecifierSet]:
    versions: dict[str, SpecifierSet] = {}
    for required in map(Requirement, PROJECT["dependencies"]):
        if not required.marker or required.marker.evaluate({"sys_platform": system, "platform_machine": machine}):
            versions[required.name] = required.specifier & versions.get(required.name, "")
    return versions


def test_application_keeps_an_older_click_and_cryptography() -> None:
    assert "8.2.0" in allowed()["click"] and "43.0.0" in allowed()["cryptography"]


def test_only_intel_macs_stay_at_the_last_cryptography_with_a_wheel_for_them() -> None:
    assert list(allowed("darwin", "x86_64")["cryptography"].filter(["48.0.1", "49.0.0"])) == ["48.0.1"]
    assert "49.0.0" in allowed("darwin", "arm64")["cryptography"] and "49.0.0" in allowed()["cryptography"]


def test_windows_on_arm_needs_no_setproctitle() -> None:
    assert "setproctitle" in allowed().keys() - allowed("win32", "ARM64").keys()


@pytest.mark.parametrize("machine", ["i686", "i386", "x86", "armv6l", "armv7l", "armv8l", "arm", "s390x", "mips", ""])
def test_uvloop_and_setproctitle_are_not_required_where_they_have_no_wheel(machine: str) -> None:
    assert allowed().keys() - allowed("linux", machine).keys() == {"uvloop", "setproctitle"}


@pytest.mark.parametrize("where", ["linux x86_64", "linux aarch64", "darwin x86_64", "darwin arm64"])
def test_uvloop_and_setproctitle_are_required_where_they_have_wheels(where: str) -> None:
    assert {"uvloop", "setproctitle"} <= allowed(*where.split()).keys()


def test_each_line_that_installs_with_uv_compiles_bytecode() -> None:
    pages = [REPOSITORY / "README.md", *REPOSITORY.glob("docs/**/*.md")]
    lines = [line for page in pages for line in re.findall(r"uv tool install [^`\n]+", page.read_text(encoding="utf-8"))]
    assert lines and [line for line in lines if "--compile-bytecode" not in line] == []


def test_thespian_is_capped_at_the_minor_version_that_is_tested() -> None:
    major, minor = map(int, metadata.version("thespian").split(".")[:2])
    assert f"{major}.{minor + 1}.0" not in allowed()["thespian"]


def test_aiohttp_is_capped_at_the_minor_version_that_is_tested() -> None:
    major, minor = map(int, metadata.version("aiohttp").split(".")[:2])
    assert f"{major}.{minor + 1}.0" not in allowed()["aiohttp"]


def test_only_a_library_whose_private_interfaces_we_use_is_capped() -> None:
    page = (REPOSITORY / "docs/internals/private-interfaces.md").read_text(encoding="utf-8")
    extra = [line for name in extras.REQUIREMENTS for line in PROJECT["optional-dependencies"][name]]
    # The cap for Intel Macs has another reason.
    bounds = [line.partition(";")[0] for line in PROJECT["dependencies"] + extra if not line.startswith("cryptography")]
    assert [bound for bound in bounds if "<" in bound and f"`{bound}`" not in page] == []


def test_advice_names_the_requirements_of_each_extra() -> None:
    assert {extra: PROJECT["optional-dependencies"][extra] for extra in extras.REQUIREMENTS} == extras.REQUIREMENTS


PYTHON = "/my tools/bin/python"
MADE_BY_UV = {"pyvenv.cfg": "home = /usr/bin\nuv = 0.9.0\n"}


@pytest.mark.parametrize(
    ("files", "has_pip", "installer"),
    [
        pytest.param({}, True, [PYTHON, "-m", "pip", "install"], id="pip"),
        pytest.param({"pyvenv.cfg": "home = /usr/bin\n"}, False, ["pip", "--python", PYTHON, "install"], id="no pip"),
        pytest.param(MADE_BY_UV, False, ["uv", "pip", "install", "--python", PYTHON], id="uv venv"),
        pytest.param({**MADE_BY_UV, "uv-receipt.toml": ""}, False, ["uv", "pip", "install", "--python", PYTHON], id="uv tool"),
        pytest.param({"pipx_metadata.json": ""}, True, ["pipx", "runpip", "majula-suffix", "install"], id="pipx"),
    ],
)
def test_advice_fits_the_environment(
    files: dict[str, str], has_pip: bool, installer: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    environment = tmp_path / "majula-suffix"
    environment.mkdir()
    for name, text in files.items():
        (environment / name).write_text(text)
    monkeypatch.setattr(sys, "prefix", str(environment))
    monkeypatch.setattr(sys, "executable", PYTHON)
    monkeypatch.setattr(extras, "PathFinder", SimpleNamespace(find_spec={"pip": object() if has_pip else None}.get))
    advice = extras.advice_to_install("nats")
    assert advice.split("`")[1] == command_line([*installer, *extras.REQUIREMENTS["nats"]])
    assert ("an update removes it" in advice) == ("uv-receipt.toml" in files)


def test_program_can_import_setuptools_after_an_advice() -> None:
    code = "from majula.system import extras; extras.advice_to_install('otel'); import setuptools"
    assert subprocess.call([sys.executable, "-c", code]) == 0


def test_advice_for_acme_keeps_the_cryptography_that_the_node_has_loaded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "acme", None)
    assert f" cryptography=={metadata.version('cryptography')}`" in find_obstacle()


@pytest.mark.parametrize("text", ["needs `majula[nats]`", "pip install -U majula", "npm i majula", "uv tool install 'majula>=1'"])
def test_name_from_a_registry_is_found(text: str) -> None:
    assert FROM_A_REGISTRY.search(text)


def test_no_message_page_or_example_advises_the_name_from_a_registry() -> None:
    """Anybody can publish a package of that name."""
    folders = ("majula", "actors", "api", "docs", "examples", "cluster_configs", "packaging", "benchmarks")
    paths = [*REPOSITORY.glob("*.md"), *(path for folder in folders for path in (REPOSITORY / folder).rglob("*"))]
    found = [
        f"{path.relative_to(REPOSITORY)}: {line}"
        for path in paths
        if {"node_modules", "__pycache__", ".venv"}.isdisjoint(path.parts) and path.is_file()
        for line in path.read_text(encoding="utf-8", errors="replace").splitlines()
        if "majula" in line and FROM_A_REGISTRY.search(line)
    ]
    assert found == []
