"""The modules of the JavaScript client are joined into one, which each gateway serves to anybody."""

from __future__ import annotations

import json
import re
from pathlib import Path

import aiohttp
import pytest

import majula
from majula.api.http.javascript_client import SOURCES, join_modules
from majula.api.http.pages import CLIENT_PATH
from majula.errors import InvalidRequest
from majula.proxy.entries import checked_mapping
from majula.proxy.operations import MappedPath
from tests.local_gateway import serve_http
from tests.named import REPOSITORY

ALLOWED = "https://app.example.org"
CLIENT = join_modules()


def joined(folder: Path, **modules: str) -> list[str]:
    for name, text in modules.items():
        (folder / f"{name}.js").write_text(text, encoding="utf-8")
    return [line for line in join_modules(folder).splitlines() if line]


def test_each_module_stands_once_after_its_imports_and_only_the_entry_exports(tmp_path: Path) -> None:
    assert joined(
        tmp_path,
        index='import { b } from "./b.js";\nexport { A, a } from "./a.js";\nexport const c = b;\n',
        b='import {\n  A,\n  a,\n} from "./a.js";\nexport async function b() {}\n',
        a="export class A {}\nexport function* a() {}\n",
        unused="export const d = 1;\n",
    ) == [
        *("// a.js", "class A {}", "function* a() {}"),
        *("// b.js", "async function b() {}"),
        *("// index.js", "export { A, a };", "export const c = b;"),
    ]


@pytest.mark.parametrize(
    "statement",
    [
        'import { a as b } from "./a.js";',
        'import a from "./a.js";',
        'import * as a from "./a.js";',
        'import "./a.js";',
        'import { a } from "ws";',
        'import { a } from "../a.js";',
        'export * from "./a.js";',
        "export default 1;",
        "export { a };",
    ],
)
def test_statement_that_cannot_be_joined_is_named(tmp_path: Path, statement: str) -> None:
    with pytest.raises(ValueError, match=rf"^index\.js .*: {re.escape(statement)}$"):
        joined(tmp_path, index=statement, a="export const a = 1;")


def test_cycle_of_imports_is_named(tmp_path: Path) -> None:
    with pytest.raises(ValueError, match=r"index\.js -> a\.js -> index\.js"):
        joined(tmp_path, index='export { a } from "./a.js";', a='import { b } from "./index.js";')


def test_every_module_of_the_client_is_joined() -> None:
    assert set(re.findall(r"^// (\S+\.js)$", CLIENT, re.MULTILINE)) == {path.name for path in SOURCES.iterdir()}


async def test_page_of_an_allowed_origin_may_import_the_client_without_a_token_and_no_other_page() -> None:
    async with serve_http(auth="token", origins=(ALLOWED,)) as served, aiohttp.ClientSession(served.url) as web:
        async with web.get(CLIENT_PATH, headers={"Origin": ALLOWED}) as response:
            assert (response.status, response.content_type, await response.text()) == (200, "text/javascript", CLIENT)
            assert response.headers["Access-Control-Allow-Origin"] == ALLOWED
        async with web.get(CLIENT_PATH, headers={"Origin": "https://other.example.org"}) as response:
            assert (response.status, (await response.json())["code"]) == (403, "cross_site")
            assert "Access-Control-Allow-Origin" not in response.headers


def test_no_mapped_path_can_hide_the_client() -> None:
    with pytest.raises(InvalidRequest, match="the gateway serves"):
        checked_mapping(MappedPath(CLIENT_PATH, to="", url="http://127.0.0.1:8000"), "node1")


def test_npm_package_has_the_version_and_the_licence_of_majula() -> None:
    package = SOURCES.parent
    versions = {json.loads((package / name).read_bytes())["version"] for name in ("package.json", "package-lock.json")}
    assert versions | set(re.findall(r'"majula-js/(.*?)"', CLIENT)) == {majula.__version__}
    assert (package / "LICENSE").read_bytes() == (REPOSITORY / "LICENSE").read_bytes()
