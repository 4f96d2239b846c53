"""Sdist and wheel, built from the files that the Dockerfile copies; and the container files, with an engine and without."""

import json
import os
import re
import secrets
import shutil
import signal
import subprocess
import sys
import sysconfig
import tarfile
import venv
import zipfile
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest
import yaml

import majula
from majula.admin.commands import check
from majula.admin.machine.machine_file import first_text
from tests.cluster.rigs.homes import Home, public_address
from tests.cluster.rigs.node_rig import REPOSITORY, free_ports
from tests.installed.commands import run, status_of, up_and_down
from tests.netns.pods import DOCKERFILE, PACKAGING, instruction
from tests.releases import release_tree
from tests.waiting import block_until

SERVICES = yaml.safe_load((PACKAGING / "compose.yaml").read_text())["services"]

COMMAND, HEALTH_CHECK = json.loads(instruction("CMD")), json.loads(instruction("HEALTHCHECK .* CMD"))
IMAGE_FILE, CONFIG = instruction(r"COPY --chown=\S+").split()
VOLUME, PORT = instruction("VOLUME"), instruction("EXPOSE")


def succeeds(*command, **options):
    return subprocess.run(command, capture_output=True, **options).returncode == 0


def build(kind, source):
    program = f"import sys; sys.path.insert(0, 'packaging'); import build_backend; build_backend.build_{kind}('dist')"
    run(sys.executable, "-BP", "-c", program, cwd=source)
    (built,) = (source / "dist").iterdir()
    return built


@pytest.fixture(scope="module")
def sdist(tmp_path_factory):
    source = tmp_path_factory.mktemp("source")
    ignore = shutil.ignore_patterns("__pycache__", "node_modules")
    for names, target in re.findall(r"^COPY (?!--)(.*) (\S+)$", DOCKERFILE, re.MULTILINE):
        for path in (REPOSITORY / name for name in names.split()):
            if path.is_dir():
                shutil.copytree(path, source / target, symlinks=True, ignore=ignore)
            else:
                (source / target).mkdir(exist_ok=True)
                shutil.copy(path, source / target)
    shutil.copytree(REPOSITORY / "packaging", source / "packaging", dirs_exist_ok=True)
    (source / "packaging/.env").write_text("MESH_TOKEN=secret\n")
    (source / "api/javascript/node_modules/tool").mkdir(parents=True)
    (source / "api/javascript/node_modules/tool/tool.py").touch()
    return build("sdist", source)


@pytest.fixture(scope="module")
def wheel(tmp_path_factory, sdist):
    source = tmp_path_factory.mktemp("sdist")
    run("tar", "-xzf", sdist, "--strip-components=1", cwd=source)
    (source / "build/lib/majula").mkdir(parents=True)
    (source / "build/lib/majula/deleted.py").touch()
    return build("wheel", source)


def install(wheel, environment):
    """Install it by pip, which first removes the files of an earlier installation."""
    (packages,) = environment.glob("lib/*/site-packages")
    pip = [sys.executable, "-I", "-m", "pip", "--python", environment / "bin/python"]
    run(*pip, "install", "--no-index", "--no-deps", "--no-compile", "--force-reinstall", wheel, cwd=environment)
    # The dependencies are those of this run. Python does not read the `.pth` files there, which lead to the checkout.
    (packages / "dependencies.pth").write_text(sysconfig.get_path("purelib"))


@pytest.fixture(scope="module")
def installation(tmp_path_factory, wheel):
    """An environment with the wheel, and with packages `api` and `actors` of somebody else."""
    folder = tmp_path_factory.mktemp("venv")
    venv.create(folder, symlinks=True)
    (packages,) = folder.glob("lib/*/site-packages")
    for name in ("api", "actors"):
        (packages / name).mkdir()
        (packages / name / "__init__.py").write_text("OWNER = 'foreign'\n")
    install(wheel, folder)
    return folder


@pytest.fixture
def installed(installation, tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", f"{installation}/bin:{os.defpath}")
    monkeypatch.delenv("PYTHONPATH", raising=False)
    monkeypatch.chdir(tmp_path)
    return installation


def test_wheel_and_sdist_hold_every_file_of_the_pages(sdist, wheel):
    files = [path for path in (REPOSITORY / "api/http").rglob("*") if path.is_file() and "__pycache__" not in path.parts]
    wanted = {str(path.relative_to(REPOSITORY)) for path in files if path.suffix != ".py"}
    assert wanted
    with tarfile.open(sdist) as tar, zipfile.ZipFile(wheel) as archive:
        for names in (tar.getnames(), archive.namelist()):
            assert wanted - {name.partition("/")[2] for name in names} == set()


def test_wheel_and_sdist_hold_no_package_of_npm(sdist, wheel):
    with tarfile.open(sdist) as tar, zipfile.ZipFile(wheel) as archive:
        assert [name for name in (*tar.getnames(), *archive.namelist()) if "node_modules" in name] == []


def test_wheel_holds_no_module_that_only_an_earlier_build_had(wheel):
    with zipfile.ZipFile(wheel) as archive:
        assert "majula/deleted.py" not in archive.namelist()


def test_sdist_holds_the_container_files_without_their_secret(sdist):
    with tarfile.open(sdist) as tar:
        names = {name.partition("/")[2] for name in tar.getnames()}
    assert "packaging/compose.yaml" in names and "packaging/.env" not in names


def test_sdist_holds_the_alert_rules(sdist):
    with tarfile.open(sdist) as tar:
        assert "packaging/alerts.yml" in {name.partition("/")[2] for name in tar.getnames()}


def test_demo_runs_from_the_wheel_beside_a_foreign_package_api(installed):
    found = run("python", "-c", "import majula.api, api, actors; print(api.OWNER, actors.OWNER, majula.api.__file__)")
    assert found.startswith(f"foreign foreign {installed}/")
    out = run("majula", "demo")
    assert "convert(celsius=28) -> {'fahrenheit': 82.4}" in out and "stopped (exit code 0)" in out


def test_node_of_the_machine_runs_from_the_wheel(installed, wheel):
    assert wheel.name.startswith(f"majula-{majula.__version__}-")
    up_and_down()


@pytest.fixture(scope="module")
def released_wheel(tmp_path_factory):
    source = tmp_path_factory.mktemp("release")  # a copy, because the build writes into it
    shutil.copytree(
        release_tree("0.3.0"), source, symlinks=True, ignore=shutil.ignore_patterns("__pycache__"), dirs_exist_ok=True
    )
    return build("wheel", source)


@pytest.mark.parametrize("layout", ["separate", "compact", "single"])
def test_released_node_outlasts_an_update_by_pip_and_comes_back_by_restart(layout, released_wheel, wheel, tmp_path_factory):
    venv.create(environment := tmp_path_factory.mktemp("venv"), symlinks=True)
    install(released_wheel, environment)
    (moved,) = environment.glob("lib/*/site-packages/majula/actorsystem/forking.py")
    with closing(Home(tmp_path_factory.mktemp("h"))) as home:
        home.variables = {name: value for name, value in home.variables.items() if name.startswith(("XDG_", "MAJULA_RUN"))}
        home.variables["PATH"] = f"{environment}/bin:{os.defpath}"
        home.file.parent.mkdir(parents=True)
        more = f"processes: {layout}\nstores: [{{name: jobs}}]\nraft: [{{group: g, peers: [vps]}}]\n"
        home.file.write_bytes(first_text("vps", home.data_dir) + more.encode())
        home.run(f"majula up --port {home.port} --public {public_address()}")
        home.run("majula raft put g key before")
        former = home.pid

        def gateway_pid():
            """None unless the node is ready."""
            said = subprocess.run(["majula", "status", "--json"], env=home.variables, capture_output=True).stdout
            status = json.loads(said or "{}")
            if status.get("state") != "serving":
                return None
            return next(role["pid"] for role in status["roles"] if role["role"].startswith("gateway:"))

        install(wheel, environment)
        assert not moved.exists()
        if layout != "single":  # a single process refuses to go on as another version
            os.kill(killed := gateway_pid(), signal.SIGKILL)  # its successor must not need a module that has gone
            block_until(lambda: gateway_pid() not in (None, killed))
        assert home.pid == former

        home.run("majula restart")
        assert home.pid not in (None, former)
        assert "before" in home.run("majula raft get g key")
        assert json.loads(home.run("majula status --json"))["problem"] == ""


@pytest.mark.long
@pytest.mark.parametrize("source", ["wheel", "git"])
def test_fresh_environment_runs_the_demo_and_a_node(source, request, tmp_path, monkeypatch):
    """With dependencies from the package index, and without extras. The git URL has the last commit."""
    venv.create(tmp_path / "venv", symlinks=True, with_pip=True)
    monkeypatch.setenv("PATH", f"{tmp_path}/venv/bin:{os.defpath}")
    monkeypatch.delenv("PYTHONPATH", raising=False)
    monkeypatch.chdir(tmp_path)
    run("pip", "install", request.getfixturevalue("wheel") if source == "wheel" else f"git+{REPOSITORY.as_uri()}")
    assert run("python", "-c", "import majula; print(majula.__file__)").startswith(f"{tmp_path}/venv/")
    assert "stopped (exit code 0)" in run("majula", "demo")
    up_and_down()


# --- containers


def file_of(service):
    mounts = {target: source for source, target, *_ in (volume.split(":") for volume in SERVICES[service]["volumes"])}
    assert VOLUME in mounts
    return PACKAGING / mounts[CONFIG]


@pytest.fixture
def mesh_token(monkeypatch):
    monkeypatch.setenv("MESH_TOKEN", secrets.token_hex(32))


@contextmanager
def like_a_container(file, port, link_port=0):
    """Run the image's command, with a folder as its volume and loopback as its network. Yields its environment."""
    root = Path(file.stem).absolute()
    root.mkdir()
    local = {VOLUME: root, "0.0.0.0": "127.0.0.1", " a:": " 127.0.0.1:", PORT: port, "29001": link_port}
    config = root / "node.yaml"
    config.write_text(re.sub("|".join(map(re.escape, local)), lambda found: str(local[found[0]]), file.read_text()))
    environment = os.environ | {"MAJULA_RUN_ROOT": f"{os.environ['MAJULA_RUN_ROOT']}{file.stem[0]}"}
    assert CONFIG in COMMAND
    with subprocess.Popen([config if word == CONFIG else word for word in COMMAND], cwd=root, env=environment) as process:
        try:
            yield environment
        finally:
            process.terminate()
    assert process.returncode == 0


def test_command_of_the_image_serves_is_healthy_and_drains(installed, capfd):
    (port,) = free_ports(1)
    with like_a_container(REPOSITORY / IMAGE_FILE, port) as environment:
        block_until(lambda: succeeds(*HEALTH_CHECK, env=environment))
        assert [status_of(port, path) for path in ("/majula/health", "/majula/v1/services")] == [200, 401]
    assert "node.draining" in capfd.readouterr().err
    assert not succeeds(*HEALTH_CHECK, env=environment)


@pytest.mark.parametrize("service", SERVICES)
def test_file_of_a_compose_node_passes_the_check_and_holds_no_secret(service, mesh_token):
    assert check([str(file_of(service))]) == 0
    assert yaml.safe_load(file_of(service).read_text())["token"] == "env:MESH_TOKEN"
    assert SERVICES[service]["environment"]["MESH_TOKEN"].startswith("${MESH_TOKEN:?")


@pytest.mark.long
def test_compose_nodes_link(installed, mesh_token):
    port_a, port_b, link_port = free_ports(3)
    with like_a_container(file_of("a"), port_a, link_port), like_a_container(file_of("b"), port_b, link_port) as environment:
        block_until(lambda: succeeds("majula", "status", "--node", "a", env=environment))


@pytest.mark.long
def test_image_is_built_and_serves():
    engine = next((name for name in ("docker", "podman") if shutil.which(name) and succeeds(name, "info")), None)
    if engine is None:
        pytest.skip("needs Docker or Podman")
    name, (port,) = f"majula-test-{secrets.token_hex(4)}", free_ports(1)
    with ExitStack() as stack:
        run(engine, "build", "-f", PACKAGING / "Dockerfile", "-t", name, REPOSITORY)
        stack.callback(run, engine, "rmi", name)
        run(engine, "create", "--name", name, "-p", f"127.0.0.1:{port}:{PORT}", name)
        stack.callback(run, engine, "rm", "--force", "--volumes", name)
        run(engine, "start", name)
        block_until(lambda: succeeds(engine, "exec", name, *HEALTH_CHECK))
        assert status_of(port, "/majula/health") == 200
        assert run(engine, "exec", name, "id", "-un") == "majula\n"
        run(engine, "exec", name, "nginx", "-v")
        run(engine, "stop", "-t", "30", name)
        assert run(engine, "wait", name) == "0\n"


def test_type_checkers_find_an_editable_installation_that_has_one_top_level_name(sdist, tmp_path):
    source, folder = tmp_path / "a clone", tmp_path / "venv"
    source.mkdir()
    run("tar", "-xzf", sdist, "--strip-components=1", cwd=source)
    for name in ("actors", "api"):
        (source / "majula" / name).symlink_to(f"../{name}")
    venv.create(folder, symlinks=True)
    (packages,) = folder.glob("lib/*/site-packages")
    shutil.unpack_archive(build("editable", source), packages, "zip")
    program = """
import json, pkgutil, sys, majula
from importlib.util import find_spec
others = ["api", "actors", "tests", "benchmarks", "run_node", "build_backend", "packaging", "build"]
print(json.dumps([majula.__file__, [name for name in others if find_spec(name)], sys.path]))
"""
    file, others, search_path = json.loads(run(folder / "bin/python", "-I", "-c", program))
    assert (file, others) == (str(source / "majula/__init__.py"), [])
    # mypy and pyright search these folders for a package with the mark of PEP 561.
    (found,) = [Path(one, "majula") for one in search_path if Path(one, "majula/py.typed").exists()]
    assert (found / "api/sdk/client.py").is_file() and (found / "actors/router/actor.py").is_file()
    assert os.listdir(found.parent) == ["majula"]
