"""The folders that people have, and the options and results of a copy, between two nodes."""

import asyncio
import os
import shutil
import subprocess
import venv

import aiohttp
import pytest
import pytest_asyncio
from click.testing import CliRunner

from majula import sync
from majula.api.cli import exits
from majula.api.cli.main import main
from majula.errors import Conflict, Incomplete
from tests.cluster.rigs.mesh_rig import PATIENT, MeshRig

pytestmark = [pytest.mark.compact, pytest.mark.asyncio(loop_scope="module")]


@pytest.fixture(scope="module")
def shares(tmp_path_factory):
    folder = tmp_path_factory.mktemp("shares")
    for name in ("near", "strict", "lenient"):
        (folder / name).mkdir()
    return folder


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def mesh(tmp_path_factory, shares):
    lenient = f"{{path: '{shares}/lenient', write: true, outward_links: true, hard_links: true}}"
    more = {
        "*": PATIENT,
        "a": f"files: [{{path: '{shares}/near', write: true}}]",
        "b": f"files: [{{path: '{shares}/strict', write: true}}, {lenient}]",
    }
    async with MeshRig(tmp_path_factory.mktemp("folders"), more=more) as mesh:
        yield mesh


async def command(mesh, *words):
    return await asyncio.to_thread(CliRunner().invoke, main, [*map(str, words), "--address", mesh.nodes["a"].address()])


def run(*words):
    environment = {"PATH": os.environ["PATH"], "GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_NOSYSTEM": "1"}
    return subprocess.run(words, env=environment, check=True, capture_output=True, text=True).stdout


def make_projects(folder):
    work = folder / "work"
    run("git", "init", work)
    (work / "run.sh").write_text("#!/bin/sh\n")
    (work / "run.sh").chmod(0o775)
    (work / "key").write_text("private")
    (work / "key").chmod(0o600)
    (work / "start").symlink_to("run.sh")
    run("git", "-C", work, "add", ".")
    run("git", "-C", work, "-c", "user.name=A", "-c", "user.email=a@example.org", "commit", "-m", "First")
    run("git", "clone", "--bare", work, folder / "bare.git")  # its objects are hard links, and `refs` has only empty folders
    venv.create(folder / "venv", symlinks=True)
    for path in (folder, *folder.rglob("*")):  # else a time that was not copied could be equal by chance
        os.utime(path, (1e9, 1e9), follow_symlinks=False)


@pytest.mark.skipif(not (shutil.which("git") and shutil.which("rsync")), reason="needs git and rsync")
async def test_repositories_and_a_virtual_environment_arrive_as_by_rsync(mesh, shares, tmp_path):
    source, up, down = tmp_path / "projects", shares / "lenient" / "projects", tmp_path / "down"
    make_projects(source)
    for words in ((source, f"b:{up}"), ("--outward-links", f"b:{up}", down)):
        result = await command(mesh, "cp", "--perms", *words)
        assert (result.exit_code, result.stderr) == (0, "")
    for copy in (up, down):
        assert run("rsync", "-rlptnci", "--delete", f"{source}/", f"{copy}/") == ""
        for repository in ("work/.git", "bare.git"):
            run("git", "--git-dir", copy / repository, "fsck", "--strict")
        assert run(copy / "venv/bin/python", "-c", "import sys; print(sys.prefix)") == f"{copy}/venv\n"


async def test_copy_that_lacks_a_link_fails_and_names_it_at_every_surface(mesh, shares):
    source, client = shares / "near" / "site", await mesh.client("a")
    (source / "deep").mkdir(parents=True)
    (source / "deep" / "out\x1b").symlink_to("/nowhere")
    (source / "page").write_text("page")
    result = await command(mesh, "cp", source, "b:by-command")
    assert result.exit_code == exits.INCOMPLETE
    assert "left out: site/deep/out\\x1b: " in result.stderr
    assert (shares / "strict" / "by-command" / "page").read_text() == "page"

    with pytest.raises(Incomplete, match="site/deep/out") as raised:
        await client.download("b", str(shutil.copytree(source, shares / "lenient" / "site", symlinks=True)), "by-program")
    assert [one["path"] for one in raised.value.detail["omissions"]] == ["site/deep/out\x1b"]

    parameters = {"remote_node": "b", "local_path": "site", "remote_path": "by-go", "transfer_id": "go"}
    async with aiohttp.ClientSession(mesh.nodes["a"].url(), raise_for_status=True) as http:
        await http.post("/majula/upload", json=parameters)
        line = {"state": "queued"}
        while line["state"] in ("queued", "running"):
            (line,) = (await (await http.get("/majula/v1/transfers?id=go&wait_s=5")).json())["transfers"]
    assert (line["state"], line["code"], line["omissions"][0]["path"]) == ("failed", "incomplete", "site/deep/out\x1b")
    assert any(one.what == "transfers.incomplete" and one.detail["id"] == "go" for one in await client.audit())


async def test_dry_run_names_what_the_copy_then_makes_without_what_is_excluded(mesh, shares, tmp_path):
    for name in ("keep", "drop.log"):
        (tmp_path / name).write_text("text")
    words, target = ("cp", "--exclude", "*.log", tmp_path, "b:chosen/copy"), shares / "strict" / "chosen"
    result = await command(mesh, *words, "--dry-run")
    assert result.stdout.splitlines()[:-1] == [f"create {tmp_path.name}/", f"create {tmp_path.name}/keep (4 B)"]
    assert not target.exists()
    assert (await command(mesh, *words)).exit_code == 0
    assert os.listdir(target / "copy") == ["keep"]


async def test_options_are_taken_by_http_and_by_the_synchronous_client(mesh, shares):
    source = shares / "strict" / "offered"
    source.mkdir()
    for name in ("keep", "drop"):
        (source / name).touch()
    paths = {"local_path": "offered", "remote_path": "offered", "dry_run": "true", "exclude": "drop"}
    rest = paths | {"direction": "download", "peer": "b", "dry_run": True, "exclude": ["drop"], "id": "rest"}
    async with aiohttp.ClientSession(mesh.nodes["a"].url(), raise_for_status=True) as http:
        await http.post("/majula/v1/transfers", json=rest)
        await http.get("/majula/download", params=paths | {"remote_node": "b", "transfer_id": "query"})
        page = await (await http.get("/majula/v1/files?peer=b&path=offered&limit=1")).json()
    assert ([one["name"] for one in page["files"]], bool(page["next"])) == (["drop"], True)

    def results():
        with sync.connect(mesh.nodes["a"].address()) as client:
            own = client.download("b", "offered", "offered", exclude="drop", dry_run=True)
            return own, client.watch_transfer("rest"), client.watch_transfer("query")

    for line in await asyncio.to_thread(results):
        assert [change.path for change in line.changes] == ["offered", "offered/keep"]
    assert not (shares / "near" / "offered").exists()


async def test_ls_shows_shares_and_escapes_names(mesh, shares):
    (shares / "strict" / "listed").mkdir()
    (shares / "strict" / "listed" / "a\x1b[2J\n").symlink_to("b\x07")
    assert f"{shares}/lenient" in (await command(mesh, "ls", "b:")).stdout
    assert (await command(mesh, "ls", "b:listed")).stdout.endswith(" a\\x1b[2J\\n -> b\\x07\n")


async def test_requests_with_one_id_start_one_transfer_also_across_a_restart(mesh, shares, tmp_path):
    source, copy, client = tmp_path / "report", shares / "strict" / "report", await mesh.client("a")
    source.write_text("first")
    lines = await asyncio.gather(*(client.upload("b", source, "report", id="../night 1") for _ in range(3)))
    assert {(line.id, line.state) for line in lines} == {("../night 1", "done")}
    copy.unlink()
    await client.upload("b", source, "later")  # records are stored in order, so that of the first is on disk
    await mesh.stop("a")
    await mesh.restart("a")
    client = await mesh.client("a")
    assert await client.upload("b", source, "report", id="../night 1") == lines[0]
    assert not copy.exists()
    with pytest.raises(Conflict, match="other parameters"):
        await client.upload("b", source, "report", id="../night 1", overwrite=True)
    await mesh.until_linked()
