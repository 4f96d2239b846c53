"""Findings in the console, and what depends on an unreachable machine. One real node serves; its answers are altered."""

from __future__ import annotations

import re
from collections import Counter
from itertools import product

import msgspec
import pytest
import pytest_asyncio

from majula import findings, roles
from majula.findings import Finding
from majula.testing import Node
from tests.browser.shown import Console

pytestmark = [pytest.mark.compact, pytest.mark.asyncio(loop_scope="package")]

MARKUP = "<img src=x onerror=alert(1)>"
REFUSAL = {"code": "permission_denied", "error": "not allowed", "detail": {"scope": "file:*"}}


@pytest_asyncio.fixture(scope="module", loop_scope="package")
async def node():
    async with Node(extra="stores: [{name: jobs}]") as started:
        yield started


@pytest_asyncio.fixture(loop_scope="package")
async def console(browser, node):
    page = await browser.new_page()
    made = Console(page, node.url())
    yield made
    await page.unroute_all(behavior="ignoreErrors")
    await page.close()
    assert [text for text in made.complaints if not text.startswith("Failed to load resource")] == []


async def report(console, *found, is_old=False):
    """Let the status and the list of machines have these findings."""
    texts = {"problem": findings.joined(findings.sentences(found, "problem")), "warnings": findings.sentences(found, "warning")}
    await console.alter("status", lambda status: status | texts | {"findings": [] if is_old else msgspec.to_builtins(found)})
    own = {"health": "degraded", "reason": texts["problem"]}
    await console.alter("nodes", lambda answer: {"nodes": [one | own for one in answer["nodes"]]})


async def answer_with(console, path, answer_of):
    """Answer at this path for every node. answer_of: gets the name of the node; None refuses."""

    async def answer(route):
        found = answer_of(route.request.url.partition("node=")[2])
        await route.fulfill(status=403 if found is None else 200, json=REFUSAL if found is None else found)

    await console.page.route(re.compile(rf"/majula/v1/{path}(\?|$)"), answer)


async def call(console, function, values):
    script = "async ([name, values]) => values.map((await import('/majula/console/findings.js'))[name])"
    return await console.page.evaluate(script, [function, values])


@pytest.mark.parametrize("is_old", [False, True])
async def test_text_of_a_finding_stands_once_on_each_screen(console, is_old):
    await report(
        console,
        findings.TUNNEL_FAILING("the tunnel db fails: nobody listens", role="tunnel", subject="db"),
        findings.NGINX_FAILING("nginx is missing", role="proxy_manager"),
        findings.STORE_UNAVAILABLE(f"the file {MARKUP} is locked", role="store:jobs"),
        is_old=is_old,
    )
    await console.alter("tunnels", lambda _: {"tunnels": [{"name": "db", "state": "listening", "error": "nobody listens"}]})
    await console.alter("proxies", lambda _: {"proxies": [], "problem": "nginx is missing"})
    await console.alter("stores", lambda got: {"stores": [got["stores"][0] | {"problem": f"the file {MARKUP} is locked"}]})
    for view, shown in (
        ("machines", console.machine("n1").locator(".state.bad")),
        ("tunnels", console.row("Tunnels", "db").get_by_text("see above")),
        ("proxies", console.panel("Proxies").filter(has_not=console.page.locator(".notice"))),
        ("stores", console.row("Stores", "jobs").get_by_text("see above")),
        ("roles", console.row("Roles", "store:jobs").locator(".state.bad")),
    ):
        await console.open(view)
        await shown.wait_for()
        await console.sees("reverse proxy: nginx is missing", console.problems)
        screen = await console.page.locator("body").inner_text()
        assert [screen.count(text) for text in ("nobody listens", "nginx is missing", MARKUP)] == [1, 1, 1], view
        assert "proxy_manager" not in screen and await console.page.locator("img").count() == 0


async def test_next_step_stands_once_for_a_code_and_an_unknown_code_has_none(console):
    down = [findings.PROXY_DOWN(f"the proxy {name} is down", role="proxy_manager", subject=name) for name in "ab"]
    await report(console, *down, Finding("later", "it is new", "warning", "later_role"))
    await console.open("clients")
    await console.sees("n1: later_role: it is new", console.problems)
    assert await console.problems.locator("small").all_inner_texts() == [findings.PROXY_DOWN.next_step.replace("`", "")]


async def test_node_and_role_with_a_problem_are_not_green_before_the_list_of_machines_knows_it(console):
    found = msgspec.to_builtins([findings.QUEUE_FULL("it is full", role="store:jobs")])
    await console.alter("status", lambda status: status | {"findings": found})
    for view, place in (
        ("machines", console.machine("n1")),
        ("mesh", console.row("Nodes", "n1")),
        ("stores", console.row("Stores", "jobs")),
        ("roles", console.panel("Node")),
        ("roles", console.row("Roles", "store:jobs").filter(has_text="queue_full")),
    ):
        await console.open(view)
        await place.locator(".state.bad", has_text="degraded").wait_for()


async def test_word_for_the_node_is_that_of_the_command(console):
    await console.open("clients")
    codes = (findings.ROLE_DOWN, findings.NODE_NOT_SERVING, findings.DISK_FULL, findings.RESTART_NEEDED)
    lists = [[], *([one("a"), other("b")] for one, other in product(codes, codes))]
    cases = list(product(("starting", "serving", "degraded", "recovering", "draining", "stopping"), lists))
    words = await call(console, "condition", [{"state": state, "findings": msgspec.to_builtins(found)} for state, found in cases])
    assert words == [findings.condition(*case) for case in cases]


async def test_every_role_has_words_and_the_names_of_users_stay(console):
    await console.open("clients")
    terse = ["config", "telemetry", "router", "identity", "signaling", "tunnel", "transfer", "stores", "nats"]
    names = [*terse, roles.SUPERVISORS, *(name for name in roles.KINDS if not name.isalpha())]
    names += sorted({kind.supervisor for kind in roles.KINDS.values()})
    down = [f"{name}x is waiting" if name.endswith(":") else f"{name} is waiting" for name in names]
    assert [text for text in await call(console, "reasonInWords", down) if text in down or re.search("[_:]", text)] == []
    reasons = {
        "gateway:80 is waiting; raft_group:a b has no leader": "gateway on port 80 is waiting; Raft group a b has no leader",
        "store:my_jobs: it is full; and 2 more": "store my_jobs: it is full; and 2 more",
        "store:jobs has lost a message": "store jobs has lost a message",
        "proxy_manager: the proxy proxy_manager: down": "reverse proxy: the proxy proxy_manager: down",
        "the shared folder /srv/nats: a; config b is gone": "the shared folder /srv/nats: a; config b is gone",
    }
    assert await call(console, "reasonInWords", list(reasons)) == list(reasons.values())
    own = [{"role": "runner", "text": "/a; nats: b is gone"}, {"role": "raft_group:g", "text": "raft_group:g cannot reach nats"}]
    assert await call(console, "findingInWords", own) == ["/a; nats: b is gone", "Raft group g cannot reach nats"]


async def add_machines(console, reachable):
    others = [{"node": name, "is_self": False, "is_reachable": True, "health": "healthy"} for name in reachable]
    gone = {"node": "gone", "is_self": False, "is_reachable": False, "health": "unreachable", "reason": "no path leads to it"}
    await console.alter("nodes", lambda answer: {"nodes": [*answer["nodes"], gone, *others]})


async def test_unreachable_machine_is_shown_with_what_depends_on_it_and_with_what_was_not_checked(console):
    await add_machines(console, ["home"])
    await console.alter("status", lambda status: status | {"roles": [*status["roles"], {"role": "identity"}]})
    await answer_with(console, "cluster/identity", lambda _: {"mode": "authority", "authority": "gone"})
    tunnels = {
        "n1": [{"name": MARKUP, "node": "gone", "target": "127.0.0.1:22"}, {"name": "unrelated", "node": "home"}],
        "home": [{"name": "back", "node": "home", "at": "gone", "listen": "127.0.0.1:80"}],
    }
    site = {"urls": ["http://127.0.0.1/shop"], "targets": [{"node": "gone", "state": "down"}, {"node": "", "state": "up"}]}
    copies = [{"peer": "gone", "state": state, "direction": "upload", "local_path": f"/{state}"} for state in ("waiting", "done")]
    groups = [
        {"group": "orders", "leader": "", "members": ["n1", "gone"], "missing": ["gone"]},
        {"group": "unrelated", "leader": "n1", "members": ["n1"], "learners": ["gone"]},
    ]
    await answer_with(console, "tunnels", lambda node: {"tunnels": tunnels[node]})
    await answer_with(console, "proxies", lambda node: {"proxies": [site] if node == "home" else []})
    await answer_with(console, "transfers", lambda node: {"transfers": copies} if node == "n1" else None)
    await answer_with(console, "raft", lambda _: {"groups": groups})
    await console.page.clock.install()
    await console.open("machines")
    gone = console.machine("gone")
    await gone.get_by_text("Not checked: transfers of home", exact=True).wait_for()
    assert await gone.locator("li").all_inner_texts() == [
        "joins, removals and renewals of certificates wait",
        f"{MARKUP} of n1, to 127.0.0.1:22",
        "back of home, listens here at 127.0.0.1:80",
        "http://127.0.0.1/shop at home, has another target",
        "orders 1 of 2 voters left, no leader",
        "/waiting upload at n1",
    ]
    tunnels["home"].clear()
    await console.page.clock.fast_forward(11_000)
    await gone.get_by_text("back of home").wait_for(state="detached")
    assert sum(url.endswith("/transfers?node=home") for url in console.asked) == 1  # a refusal is not provoked again


async def test_only_an_unreachable_machine_makes_the_console_ask_for_dependents_and_of_26_machines_at_most(console):
    def asked():
        return Counter(url.partition("/v1/")[2].partition("?")[0] for url in set(console.asked))

    await console.open("machines")
    await console.sees("Stores", console.machine("n1"))
    assert asked().keys().isdisjoint({"tunnels", "transfers", "raft"})
    for path in ("offers", "proxies", "tunnels", "transfers"):
        await answer_with(console, path, lambda _: {})
    await add_machines(console, [f"m{number}" for number in range(99)])
    await console.refresh()
    await console.machine("gone").get_by_text("Not checked: anything of 74 machines", exact=True).wait_for()
    assert (asked()["tunnels"], asked()["raft"]) == (26, 1)


async def test_provider_that_is_held_back_is_shown_with_its_reason(console):
    reason = f"its calls fail with {MARKUP}"
    services = [{"name": "price", "provider": "sick", "node": "n1", "held_back": reason}]
    await console.alter("services", lambda answer: {"services": services, "of": 1})
    await console.open("functions")
    await console.sees(reason, console.row("Functions", "price").locator(".bad"))
