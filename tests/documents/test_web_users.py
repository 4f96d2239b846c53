"""The guide to web applications with users and the README of the chat, after `majula up`, with their pages in Chromium."""

from __future__ import annotations

import asyncio
import json
import runpy
import time
from contextlib import chdir

import jwt
import pytest
import yaml
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from cryptography.hazmat.primitives.asymmetric import rsa

import majula
from majula.testing import free_ports
from tests.browser.chat import add_user, copy_chat, log_in, new_profile, say, until_shown
from tests.browser.conftest import browser  # noqa: F401  # a fixture
from tests.cluster.rigs.homes import Home
from tests.documents.blocks import replaced
from tests.documents.walking import document, environment_of, put_commands, walk

pytestmark = pytest.mark.asyncio(loop_scope="package")


@pytest.fixture(scope="module")
def home(tmp_path_factory):
    home = Home(tmp_path_factory.mktemp("h"))
    try:
        home.run("majula up --port $PORT")
        yield home
    finally:
        home.close()


@pytest.fixture
def environment(home, tmp_path):
    variables = {name: value for name, value in home.variables.items() if name != "PATH"}
    return environment_of(put_commands(tmp_path / "bin"), CHAT_GATEWAY=f"http://127.0.0.1:{home.port}", **variables)


@pytest.fixture
def chromium(browser):  # noqa: F811
    return browser


def own_ports(home, web_port):
    return {f"{before}{old}": f"{before}{new}" for old, new in {18080: home.port, 8000: web_port}.items() for before in ":. "}


async def test_the_guide_to_web_applications_with_users_is_true(home, environment, here, chromium, monkeypatch):
    blocks = document("docs/guides/web-users.md")
    (page,) = [block.text for block in blocks if block.language == "html"]
    (recipe,) = [block.text for block in blocks if block.language == "js"]
    page = page.replace("</script>", f"{recipe}Object.assign(window, {{ join, leave }});</script>")
    rooms = set()
    monkeypatch.syspath_prepend(here)

    def token_of_ann():
        with chdir(here):
            return runpy.run_path("room_tokens.py")["token_for"]("ann@example.org", list(rooms))

    async def web_service(request):
        if request.path == "/rooms/7/join":
            rooms.update(range(10_000, 10_100), [7])  # as many as the guide promises
        if request.path == "/rooms/7/leave":
            rooms.remove(7)
        if request.path == "/token":
            return web.Response(text=token_of_ann())
        return web.Response(text=replaced(page, replace), content_type="text/html")

    async def use_page_and_public_key():
        async with await new_profile(chromium) as profile:
            for additions in (1, 2):
                await (await profile.new_page()).goto(str(site.make_url("/")))
                await profile.pages[0].get_by_text("ann@example.org has added a bolt" * additions).wait_for()
            tab = profile.pages[0]
            await tab.evaluate("void join(7)")
            await tab.get_by_text("welcome").wait_for()
            await tab.evaluate("leave(7)")
            await tab.get_by_text("You are not in room 7.").wait_for()
        change = f"--set token_issuers.0.algorithm=EdDSA --set token_issuers.0.key=file:{here}/shop.pem"
        await asyncio.to_thread(home.run, f"majula config apply {change}")
        claims = jwt.decode(token_of_ann(), options={"verify_signature": False})
        token = jwt.encode(claims, jwt.Key.load((here / "shop.key").read_text(), "EdDSA"))
        async with majula.connect(f"ws://127.0.0.1:{home.port}", token=token) as client:
            await client.call("cart.add", {"item": "nut"})

    async with RawTestServer(web_service) as site:
        replace = own_ports(home, site.port)
        await walk(blocks, here, environment, replace, then=use_page_and_public_key)


async def test_the_entry_for_an_identity_provider_admits_its_users_through_renewals_by_the_timer(home, tmp_path):
    block, script, crontab = [
        block for block in document("docs/guides/web-users.md") if block.language in ("yaml", "sh", "crontab")
    ]
    (entry,) = yaml.safe_load(block.text)["token_issuers"]
    old, new = (rsa.generate_private_key(65_537, 2_048) for _ in range(2))

    saved = home.file.with_name("shop.jwks")

    def set_of(*keys):
        return json.dumps({"keys": [jwt.get_algorithm_by_name("RS256").to_jwk(key.public_key(), as_dict=True) for key in keys]})

    async def renew(response, *, code):
        async def provider(request):
            return response

        async with RawTestServer(provider) as server:
            text = script.text.replace("https://login.example.org", f"http://127.0.0.1:{server.port}")
            saved.with_name("renew-keys.sh").write_text(text)
            line = crontab.text.split(maxsplit=5)[5].replace("~/.config/majula", str(saved.parent))
            return await asyncio.to_thread(home.run, line, code=code)

    def tab(key, **options):
        claims = {"iss": entry["issuer"], "aud": ["majula", "account"], "sub": "1", "exp": time.time() + 300, "scope": "openid"}
        return majula.connect(f"ws://127.0.0.1:{home.port}", token=jwt.encode(claims, jwt.Key.load(key, "RS256")), **options)

    saved.write_text(set_of(old))
    await asyncio.to_thread(home.run, f"majula config apply --set token_issuers='{json.dumps([entry])}'")
    states = []
    async with tab(old, on_state=states.append) as first:
        assert "503" in await renew(web.Response(status=503), code=22)
        assert "not a JWK set" in await renew(web.Response(text="<h1>Log in to this network</h1>"), code=1)
        assert saved.read_text() == set_of(old)
        await renew(web.Response(text=set_of(new, old)), code=0)
        async with tab(new) as second:
            for client in (first, second):
                await client.subscribe("user.1.cart", sync=True)
        assert [state.name for state in states] == ["connecting", "connected"]


async def test_the_chat_works_as_its_readme_says(home, environment, tmp_path, chromium):
    folder = copy_chat(tmp_path)
    (port,) = free_ports(1)

    async def chat():
        async with await new_profile(chromium) as profile:
            tab = await profile.new_page()
            await log_in(tab, f"http://127.0.0.1:{port}", "bob", await asyncio.to_thread(add_user, folder, "bob"))
            await say(tab, "hello")
            await until_shown(tab, ["bob: hello"])

    replace = own_ports(home, port) | {"uvicorn ": "python -m uvicorn "}
    await walk(document("examples/chat/README.md"), folder, environment, replace, then=chat)
