"""The file of `npm pack` in an empty project, and its types beside what nodes really answer."""

from __future__ import annotations

import asyncio
import inspect
import os
import shutil
import subprocess
from pathlib import Path

import msgspec
import pytest

from majula import errors
from majula.api.http.javascript_client import join_modules
from tests.javascript import operation_types
from tests.javascript.runtimes import PACKAGE, node_js, runs_in
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="package")

PROGRAM = """\
import { connect } from "majula";

const client = await connect("ws://127.0.0.1:18080", { token: () => fetchToken() });
client.subscribe("sensors.>", (message) => console.log(message.topic, message.payload));
await client.register("dim", ({ percent }) => ({ watts: percent * 0.6 }));
const price = await client.call<Price>("quote", order, { signal });
for await (const word of client.stream("generate", { prompt: "hi" })) show(word);
"""
BEFORE = """\
declare const process: { env: { TOKEN: string } };
interface Price { cents: number }
const fetchToken = async () => process.env.TOKEN;
const order = { pieces: 3 };
const { signal } = new AbortController();
const show = (word: string) => console.log(word);
"""
AFTER = "console.log(price.cents);\n"


def run(program: str, *arguments: object, cwd: Path) -> str:
    """npm finds Node.js by the PATH, and writes only beside the folder in which it runs."""
    variables = {"PATH": f"{Path(node_js()).parent}{os.pathsep}{os.environ['PATH']}", "npm_config_cache": f"{cwd}.cache"}
    done = subprocess.run([program, *map(str, arguments)], cwd=cwd, env=os.environ | variables, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def tools() -> Path:
    folder = PACKAGE / "node_modules"
    return folder if folder.is_dir() else pytest.skip("needs the tools of the client: run `make node`")


@pytest.fixture(scope="module")
def project(tmp_path_factory) -> Path:
    """A project that has only the package. That was packed without its tools, and installed without a registry."""
    folder = tmp_path_factory.mktemp("npm")
    source = shutil.copytree(PACKAGE, folder / "source", ignore=shutil.ignore_patterns("node_modules"))
    (project := folder / "project").mkdir()
    (project / "package.json").write_text('{"type": "module"}')
    offline = ("--offline", "--no-audit", "--no-update-notifier")
    packed = run("npm", "pack", *offline, cwd=source).strip()
    run("npm", "install", *offline, source / packed, cwd=project)
    return project


@pytest.fixture
def tsc(tools, project):
    async def compile_file(name: str, text: str, *options: str) -> None:
        (project / name).write_text(text, encoding="utf-8")
        usual = ("--strict", "--target", "es2022", "--skipDefaultLibCheck")
        await asyncio.to_thread(run, "node", tools / "typescript/bin/tsc", *usual, *options, name, cwd=project)

    return compile_file


async def test_package_holds_sources_types_and_licence_and_brings_no_other(project):
    assert [path.name for path in (project / "node_modules").glob("[!.]*")] == ["majula"]
    assert sorted(os.listdir(project / "node_modules/majula")) == ["LICENSE", "README.md", "package.json", "src", "types"]


async def test_program_compiles_strictly_and_runs(project, tsc, nodes, py):
    async def quote(pieces):
        await py.publish("sensors.hall", {"celsius": 21})
        lamp = await py.call("dim", {"percent": 50})
        return {"cents": pieces * lamp["watts"]}

    async def generate(prompt):
        yield prompt
        yield "there"

    await py.register("quote", quote)
    await py.register("generate", generate)
    await tsc("main.ts", BEFORE + PROGRAM.replace("18080", str(nodes.near.ports[0])) + AFTER, "--module", "nodenext")
    process = await asyncio.create_subprocess_exec(
        node_js(), "main.js", cwd=project, env=os.environ | {"TOKEN": nodes.token}, stdout=subprocess.PIPE
    )
    try:
        async with asyncio.timeout(TIMEOUT_S):
            lines = [(await process.stdout.readline()).decode().strip() for _ in range(4)]
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()
    assert sorted(lines) == ["90", "hi", "sensors.hall { celsius: 21 }", "there"]


async def test_program_compiles_for_a_bundler(tsc):
    await tsc("bundled.ts", BEFORE + PROGRAM + AFTER, "--noEmit", "--module", "esnext", "--moduleResolution", "bundler")


async def test_module_of_the_gateways_exports_what_the_package_does(project):
    (project / "client.js").write_text(join_modules(), encoding="utf-8")
    script = 'for (const name of ["./client.js", "majula"]) console.log(...Object.keys(await import(name)));'
    served, packed = run("node", "--input-type=module", "--eval", script, cwd=project).splitlines()
    assert served == packed and "connect" in served.split()


@runs_in("node")
async def test_errors_have_the_classes_codes_and_bases_of_python(js):
    script = """
        const classes = Object.entries(majula).filter(([, one]) => one.prototype instanceof Error);
        const codeOf = (One) => new One(One === RetryLater ? { delayMs: 0 } : "").code ?? "";
        return Object.fromEntries(classes.map(([key, One]) => [key, [Object.getPrototypeOf(One).name, codeOf(One)]]));
    """
    of_handlers = {"RetryLater": ["Error", ""], "GiveUp": ["Error", ""]}
    assert await js.run(script) == of_handlers | {
        name: [one.__base__.__name__.replace("Exception", "Error"), getattr(one, "code", "")]
        for name, one in inspect.getmembers(errors, inspect.isclass)
        if issubclass(one, Exception)
    }


# --- the types of `ask`


async def test_types_of_operations_are_current(tools):
    rendered = await asyncio.to_thread(operation_types.render, node_js())
    assert operation_types.TYPES.read_text(encoding="utf-8") == rendered, "run: make javascript-types"
    assert operation_types.FIELDS.read_text(encoding="utf-8") == operation_types.render_fields(), "run: make javascript-types"


_ASK_ALL = """
    const literal = (value) => {
        if (value instanceof Uint8Array) return "new Uint8Array()";
        if (typeof value === "bigint") return `${value}n`;
        if (Array.isArray(value)) return `[${value.map(literal)}]`;
        if (value === null || typeof value !== "object") return String(JSON.stringify(value));
        if (value instanceof Date || value instanceof Map) return `new ${value.constructor.name}()`;
        return `{${Object.entries(value).map(([key, inner]) => `${JSON.stringify(key)}: ${literal(inner)}`)}}`;
    };
    const lines = [];
    for (const [operation, request] of requests) {
        const answer = await client.ask(operation, request);
        lines.push(`(${literal(request)}) satisfies Request<"${operation}">;`);
        lines.push(`(${literal(answer)}) satisfies Answer<"${operation}">;`);
    }
    return lines;
"""
_NOT_ASKED = ("signaling.nodes", "mesh.netcheck", "cluster.invites", "files.list", "proxies.config", "nats.show", "servers.list")
"""These need a part that the shared nodes lack."""


@runs_in("node")
async def test_real_requests_and_answers_have_the_generated_types(js, tsc, name):
    """Every read without parameters; and bytes, omitted defaults, nested requests and an operation without an answer."""
    key = {"group": "settings", "key": name}
    requests = [
        ("raft.put", key | {"value": {"any": [1, None]}}),
        ("raft.get", key),
        ("raft.scan", {"group": "settings", "prefix": name}),
        ("raft.write", {"group": "settings", "changes": [{"key": name, "delete": True, "prefix": True}]}),
        ("raft.status", {"group": "settings"}),
        ("raft.backup", {"group": "settings"}),
        ("tokens.create", {"scopes": ["observe:*"], "expires_in_s": 60}),
        ("config.change", {"change": {"drain_s": 9}, "dry_run": True}),
        ("log.level", {"role": "router", "level": "info"}),
        *((f"mesh.{verb}", {"target": "far"}) for verb in ("ping", "trace", "why")),
        *((f"debug.{verb}", {"role": "router"}) for verb in ("stacks", "tasks", "queues")),
    ]
    for operation in operation_types.operations():
        has_parameters = any(field.required for field in msgspec.structs.fields(operation.request))
        if operation.method == "GET" and not has_parameters and operation.name not in _NOT_ASKED:
            requests.append((operation.name, {}))
    await js.connect()
    lines = await js.run(_ASK_ALL, requests=requests)
    await tsc(
        "answers.ts", "\n".join(['import type { Answer, Request } from "majula";', *lines]), "--noEmit", "--module", "nodenext"
    )
