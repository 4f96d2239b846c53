"""The console in a browser, at two linked nodes."""

from __future__ import annotations

import asyncio
import json
import re
import secrets
import shutil
from types import SimpleNamespace

import pytest
import pytest_asyncio

import majula
from majula.testing import Node
from majula.testing.processes import free_ports
from tests.browser.shown import Console
from tests.cluster.rigs.mesh_rig import PATIENT
from tests.waiting import POLL_S, TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="package")

MARKUP = "<img src=x onerror=alert(1)>"
HAS_NGINX = bool(shutil.which("nginx") or shutil.which("nginx", path="/usr/sbin"))


def label(text: str, copies: int = 1, framed: bool = False) -> list:
    """Print a label."""
    return [text, copies, framed]


@pytest_asyncio.fixture(scope="module", loop_scope="package")
async def pair(tmp_path_factory):
    """`house` serves the console and asks for tokens; `garage` lets it observe only."""
    shelf = tmp_path_factory.mktemp("shelf")
    link, proxy = free_ports(2)
    both = f"token: '{secrets.token_hex(32)}'\nfiles: [{{path: {shelf}, write: true, nodes: ['*']}}]\n{PATIENT}\n"
    house = both + f"channels: [{{name: in, type: server, listen_addr: '127.0.0.1:{link}'}}]\n"
    house += f"raft: [{{group: orders, peers: [house], dbpath: {tmp_path_factory.mktemp('raft')}/orders}}]\n"
    house += f"proxy: {{http: '127.0.0.1:{proxy}'}}\n" if HAS_NGINX else ""
    garage = both + f"channels: [{{type: client, remote_addr: '127.0.0.1:{link}'}}]\n"
    async with (
        Node(node_id="house", entry="auth: token", extra=house) as house,
        Node(node_id="garage", extra=garage, module="tests.cluster.rigs.bad_disk_node") as garage,
    ):
        client, far = await house.connect(client_id="printer"), await garage.connect(client_id="door")
        await linked(client, far)
        await client.register("label", label, sync=True)
        await client.publish("sensors.cellar", bytes(2000), retain=True, ack=True)
        scopes = [f"{verb}:*" for verb in ("observe", "admin", "publish", "subscribe", "call", "proxy", "file", "raft", "elect")]
        token = (await client.create_token(scopes, note="operator")).secret
        yield SimpleNamespace(house=house, garage=garage, client=client, far=far, token=token, shelf=shelf)


async def linked(*clients):
    async with asyncio.timeout(30):
        for client in clients:
            while not await client.routes():
                await asyncio.sleep(POLL_S)


@pytest_asyncio.fixture(scope="module", loop_scope="package")
async def tab(browser, pair):
    page = await browser.new_page(viewport={"width": 1180, "height": 640})
    yield Console(page, pair.house.url())
    await page.close()


@pytest_asyncio.fixture(loop_scope="package")
async def console(tab, pair):
    """Loaded anew and signed in. The browser may report failed requests, and nothing else."""
    await tab.page.goto(f"{tab.url}/page.css")
    await tab.page.evaluate("(token) => sessionStorage.setItem('majula.token', token)", pair.token)
    tab.complaints.clear()
    yield tab
    await tab.page.unroute_all(behavior="wait")
    assert [text for text in tab.complaints if not text.startswith("Failed to load resource")] == []
    assert [url for url in tab.asked if not url.startswith(f"{pair.house.url()}/") or "mjl_" in url] == []


@pytest_asyncio.fixture(loop_scope="package")
async def target(pair):
    """The address of a service behind the garage."""
    async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0) as server:
        address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        await pair.far.expose(address)
        yield address


# --- views


async def test_every_view_opens_without_a_complaint_and_fits_a_phone(console):
    await console.open("roles")
    views = await console.page.locator("nav a").all_inner_texts()
    assert len(views) == 16
    wide = console.page.viewport_size
    await console.page.set_viewport_size({"width": 375, "height": 640})
    for view in views:
        await console.open(view.lower())
        assert await console.page.locator("[role=alert], .notice:has-text('this console')").all_inner_texts() == [], view
        assert await console.page.evaluate("document.documentElement.scrollWidth") <= 375, view
    await console.page.set_viewport_size(wide)
    assert console.complaints == []


def below(supervisor, roles):
    for role in roles:
        if role.supervisor == supervisor:
            yield role
            yield from below(role.role, roles)


async def test_roles_are_a_tree_in_which_only_faults_are_red(console):
    changes = {
        "router": {"restarts": 1, "planned_restarts": 1, "planned_stops": [{"ago_s": 3, "reason": "a setting changed"}]},
        "identity": {"restarts": 1},  # as an older node reports the same
        "tunnel": {"restarts": 3, "planned_restarts": 1, "deaths": [{"ago_s": 5, "reason": MARKUP}]},
    }
    await console.alter(
        "status", lambda status: status | {"roles": [one | changes.get(one["role"], {}) for one in status["roles"]]}
    )
    await console.open("roles")
    await console.sees("3 s ago: a setting changed", console.row("Roles", "router"))
    await console.sees(MARKUP, console.row("Roles", "tunnel"))
    assert [await console.row("Roles", role).locator(".bad").all_inner_texts() for role in changes] == [[], [], ["2"]]
    cells = [console.row("Roles", role).locator("td").first for role in ("supervisor:root", "supervisor:control", "router")]
    root, control, router = [await cell.evaluate("(td) => parseFloat(getComputedStyle(td).paddingLeft)") for cell in cells]
    assert root < control < router


async def test_figures_are_those_of_the_api(console, pair):
    client = pair.client
    async with client.election("door", base_overtime_ms=60_000) as duty:
        for view, title, column, expected in (
            ("roles", "Roles", "pid", [role.pid for role in below("runner", (await client.status()).roles)]),
            ("mesh", "Nodes", "hops", [node.hops for node in await client.nodes()]),
            ("mesh", "Links", "state", [link.state for link in await client.links()]),
            ("mesh", "Routes", "path", [" → ".join(route.path) for route in await client.routes()]),
            ("clients", "Clients", "surface", [line.surface for line in (await client.clients()).clients]),
            ("functions", "Functions", "name", [service.name for service in await client.services()]),
            ("raft", "Raft groups", "members", [", ".join(group.members) for group in (await client.raft_groups()).groups]),
            ("elections", "Candidates", "token", [duty.token]),
            ("access", "Tokens", "id", [token.id for token in (await client.tokens()).tokens]),
            ("access", "Audit", "what", [entry.what for entry in await client.audit()]),
            ("configuration", "Channels", "address", [channel.address for channel in await client.channels()]),
        ):
            await console.open(view)
            assert expected and await console.cells(title, column).all_inner_texts() == list(map(str, expected)), title
    await console.sees("token", console.row("Settings", f"majula_servers.{pair.house.ports[0]}.auth"))
    await console.open("topics")
    await console.sees("2 KiB", console.row("Topics", "sensors.cellar"))


async def test_topic_names_the_nodes_with_subscribers(console, pair):
    async with majula.connect(pair.house.address()) as near, majula.connect(pair.garage.address()) as far:
        for client, topic in ((near, "at.both"), (far, "at.both"), (far, "at.far")):
            await client.subscribe(topic, sync=True)
        await console.open("topics")
        for topic, nodes in (("at.both", "house, garage"), ("at.far", "garage")):
            await console.sees(re.compile(f"^{nodes}$"), console.row("Topics", topic).locator(".column-subscribed_at_nodes"))


async def test_messages_come_from_a_publisher_and_go_to_a_subscriber(console, pair):
    async def is_busy(client, column):
        return await console.row("Clients", client).locator(f".column-{column}").inner_text() != "0"

    address = pair.house.address()
    async with majula.connect(address, client_id="speaker") as speaker, majula.connect(address, client_id="hearer") as hearer:
        await hearer.subscribe("news", sync=True)
        await console.open("clients")
        async with asyncio.timeout(TIMEOUT_S):
            while not (await is_busy("speaker", "from_client_per_s") and await is_busy("hearer", "to_client_per_s")):
                await speaker.publish("news", 1)
                await asyncio.sleep(POLL_S)
        assert not await is_busy("hearer", "from_client_per_s")


async def test_bytes_of_links_and_tunnels_name_their_direction(console):
    await console.alter("links", lambda _: {"links": [{"peer": "garage", "sent_bytes_per_s": 1, "received_bytes_per_s": 2}]})
    await console.alter("tunnels", lambda _: {"tunnels": [{"name": "db", "sent_bytes": 1, "received_bytes": 2}]})
    for view, title, column in (("mesh", "Links", "peer_bytes_per_s"), ("tunnels", "Tunnels", "target_bytes")):
        await console.open(view)
        await console.sees("1 B", console.cells(title, f"to_{column}"))
        await console.sees("2 B", console.cells(title, f"from_{column}"))


async def test_selector_lets_another_node_answer_and_an_error_names_the_missing_scope(console):
    await console.open("clients")
    await console.page.get_by_label("Answering node").select_option("garage")
    await console.row("Clients", "door").wait_for()
    await console.page.get_by_role("link", name="Access").click()
    await console.sees(re.compile("permission_denied.*Missing scope: admin:tokens"))


async def test_sorting_scrolling_and_typing_survive_a_refresh_and_a_list_may_shrink_while_it_is_paged(console, pair):
    async with majula.connect(pair.house.address()) as reader:
        await asyncio.gather(*(reader.subscribe(f"many.{number:03}", sync=True) for number in range(1, 151)))
        await console.open("topics")
        panel = console.panel("Topics")
        await console.press(panel, "Topic")
        await console.press(panel, "Topic")
        await panel.locator("input").fill("many.* ")
        await console.sees("1–100 of 150")
        await panel.locator(".scroll").evaluate("(list) => { list.scrollTop = 300; }")
        await reader.subscribe("many.151", sync=True)
        await console.refresh()
        await console.sees("1–100 of 151")
        assert await console.cells("Topics", "topic").all_inner_texts() == [f"many.{number:03}" for number in range(100, 0, -1)]
        assert await panel.locator(".scroll").evaluate("(list) => list.scrollTop") == 300
        assert await panel.locator("input:focus").input_value() == "many.* "
        await console.press(panel, "Next")
        await console.row("Topics", "many.151").wait_for()
    await pair.client.subscribe("many.last", sync=True)
    await console.refresh()
    await console.sees("The list has become shorter")
    await console.row("Topics", "many.last").wait_for()


async def test_hidden_tab_asks_for_nothing(console):
    await console.open("clients")
    count = """async (hidden) => {
        const { refresh } = await import('/majula/console/api.js'), real = fetch;
        let requests = 0;
        await refresh();
        Object.defineProperty(document, 'hidden', { value: hidden, configurable: true });
        window.fetch = (...given) => (requests++, real(...given));
        await refresh();
        return requests;
    }"""
    assert await console.page.evaluate(count, True) == 0
    assert await console.page.evaluate(count, False) > 0


async def test_tail_warns_of_a_loss_between_nodes_and_does_not_count_it(console):
    events = (
        'event: slow\ndata: {"method":"SLOW","dropped_messages":30,"between_nodes":true}\n\n'
        'event: slow\ndata: {"method":"SLOW","dropped_messages":7}\n\n'
    )
    await console.page.route(re.compile("/topics/gap/messages"), lambda route: route.fulfill(body=events), times=1)
    await console.follow("gap")
    await console.sees("Messages may have been lost between nodes")
    await console.sees("0 shown, 7 left out")


async def test_tail_keeps_200_messages_and_shows_bytes_by_size_and_beginning(console, pair):
    await console.follow(" tail.> ")
    for number in range(248):
        pair.client.publish_nowait("tail.a", number)
    await pair.client.publish("tail.a", 2**63 - 1)
    await pair.client.publish("tail.b", b"\xff\x00" * 50)
    await console.sees("200 shown, 50 left out")
    expected = [f"100 B: {'ff 00 ' * 8}…", str(2**63 - 1), *map(str, range(247, 49, -1))]
    assert await console.cells("Tail", "payload").all_inner_texts() == expected


async def test_all_links_of_60_nodes_are_drawn_and_61_nodes_are_not(console):
    names = [f"n{number}" for number in range(59)]
    ring = [{"node": name, "is_self": False, "neighbours": [names[(at + 1) % 58]]} for at, name in enumerate(names)]
    await console.alter("nodes", lambda answer: {"nodes": answer["nodes"] + ring})
    await console.open("mesh")
    await console.sees("is not drawn")
    ring.pop()
    await console.refresh()
    await console.page.locator("svg line.used").wait_for(state="attached")
    assert [await console.page.locator(f"svg {part}").count() for part in ("circle", "line", "line.used")] == [60, 59, 1]


# --- actions


async def test_log_level_is_changed_and_the_command_is_named(console, pair):
    await console.open("roles")
    await console.begin(console.panel("Roles"), "Set log level", {"Role": "router", "Level": "debug"})
    await console.refresh()
    assert "majula log level" in await console.finish("Set log level")
    (event,) = await pair.client.events(name="log.level_changed")
    assert (event.fields["changed_role"], event.fields["level"]) == ("router", "debug")


async def test_node_is_pinged_traced_and_explained(console, pair):
    await console.open("mesh")
    for button, said in (("Ping", r"\d ms\s+Hops\s+1"), ("Trace", r"garage\s+[\d.,]+ ms"), ("Why", "house → garage")):
        await console.begin(console.row("Nodes", "garage"), button)
        assert re.search(said, await console.finish())


async def test_message_is_published(console, pair):
    subscription = await pair.client.subscribe("lamp/1?", sync=True)
    cells = {"Name 1": "id", "Value 1": "9007199254740993", "Name 2": "room", "Value 2": "hall"}
    named = {f"Named values: {cell}": typed for cell, typed in cells.items()}
    await console.open("topics")
    await console.begin(console.panel("Topics"), "Publish", {"Topic": " lamp/1? ", **named})
    await console.finish("Publish")
    assert (await anext(aiter(subscription))).payload == {"id": 9007199254740993, "room": "hall"}


async def test_function_is_called_with_its_declared_parameters(console):
    await console.open("functions")
    fields = {"text": " 12", "copies": " 09007199254740993 ", "framed": "yes"}
    await console.begin(console.row("Functions", "label"), "Call", fields)
    assert json.dumps([" 12", 2**53 + 1, True], indent=2) in await console.finish("Call")


async def test_tunnel_is_added_changed_checked_and_removed(console, pair, target):
    listen, closed = free_ports(2)
    await console.open("tunnels")
    fields = {"Machine": "garage", "Port of the service": str(closed), "Port to open": str(listen), "Name": "web"}
    await console.begin(console.panel("Tunnels"), "Add tunnel", fields)
    assert "The tunnel does not work yet" in await console.finish("Preview", "Apply", state="Done, but note:")
    assert [one.target for one in await pair.client.tunnels()] == [f"127.0.0.1:{closed}"]
    await console.begin(console.row("Tunnels", "web"), "Change", {"Port of the service": target.partition(":")[2]})
    await console.finish("Preview", "Apply")
    assert [one.target for one in await pair.client.tunnels()] == [target]
    await console.begin(console.row("Tunnels", "web"), "Check")
    assert "The service can be reached." in await console.finish("Check")
    await console.begin(console.row("Tunnels", "web"), "Remove")
    await console.finish("Apply")
    assert not await pair.client.tunnels()


async def test_tunnel_with_an_error_is_not_green(console):
    await console.alter("tunnels", lambda _: {"tunnels": [{"name": "db", "state": "listening", "error": "no path"}]})
    await console.open("tunnels")
    await console.row("Tunnels", "db").locator(".state.warn").wait_for()


async def test_preview_warns_of_an_unknown_machine_and_shows_the_change_without_json(console):
    await console.open("tunnels")
    fields = {"Machine": "'Garage' ", "Port of the service": "22", "Port to open": str(free_ports(1)[0])}
    await console.begin(console.panel("Tunnels"), "Add tunnel", fields)
    await console.dialog.locator("option[value=garage]").first.wait_for(state="attached")
    await console.press(console.dialog, "Preview")
    await console.sees("No machine is named Garage. Did you mean garage?", console.dialog)
    await console.sees("name: Garage-22", console.dialog)


async def test_fields_read_what_people_paste(console):
    await console.open("tunnels")
    read = "async ([kind, typed]) => (await import('/majula/console/fields.js'))[kind].read(typed)"
    for kind, typed, value in [
        ("SITES", "https://Shop.test/\n*.bücher.test\nshop.test:443", ["shop.test", "*.xn--bcher-kva.test", "shop.test:443"]),
        ("NAME", "“sensors.roof”", "sensors.roof"),
        ("NAME", '""quoted""', '"quoted"'),
        ("LINES", "'observe:*'", ["observe:*"]),
    ]:
        assert await console.page.evaluate(read, [kind, typed]) == value


async def test_whole_list_of_the_configuration_is_pasted_and_an_unknown_setting_is_not_reset(console):
    await console.open("configuration")
    await console.begin(console.panel("Settings"), "Change a setting", {"Setting": "stors"})
    await console.press(console.dialog, "Preview")
    await console.sees("has no setting stors", console.dialog)
    await console.dialog.get_by_label("Setting", exact=True).fill("stores")
    await console.dialog.locator("textarea").fill('[{"name": "jobs"}]')
    await console.press(console.dialog, "Preview")
    await console.sees("name: jobs", console.dialog)


@pytest.mark.skipif(not HAS_NGINX, reason="proxies need nginx")
async def test_proxy_is_added_changed_and_removed(console, pair, target):
    fields = {"Host": "a.test\nb.test", "Machine": "garage", "Port": target.partition(":")[2], "Password": "open sesame"}
    rare = {"Name": "shop", "Remove the path before the service gets a request": True}
    await console.open("proxies")
    await console.begin(console.panel("Proxies"), "Add proxy", fields | rare)
    await console.finish("Preview", "Apply")
    await console.sees(target, console.row("Targets", "shop"))
    await console.begin(console.row("Proxies", "shop"), "Change", {"Cut silent requests after": "0.5 min"})
    await console.finish("Preview", "Apply")
    await console.begin(console.panel("Proxies"), "Add proxy", fields | rare)
    await console.press(console.dialog, "Preview")
    await console.sees("there is a proxy shop already")
    await console.page.keyboard.press("Escape")
    (proxy,) = (await pair.client.proxies()).proxies
    assert (proxy.entry.hosts, proxy.entry.strip, proxy.entry.timeout_s) == (("a.test", "b.test"), True, 30)
    assert (proxy.entry.user, proxy.targets[0].node, proxy.targets[0].url) == ("guest", "garage", f"http://{target}")
    assert await console.row("Proxies", "shop").get_by_role("link").first.get_attribute("href") == proxy.urls[0]
    await console.begin(console.row("Proxies", "shop"), "Remove")
    await console.finish("Remove")
    assert not (await pair.client.proxies()).proxies


async def test_raft_group_shows_its_status(console, pair):
    await pair.client.raft("orders").put("a", 1)
    await console.open("raft")
    await console.begin(console.row("Raft groups", "orders"), "Status")
    assert re.search(r"Keys\s+1\s", await console.finish())


async def test_duty_is_given_up_at_the_node_of_its_candidate(console, pair):
    async with pair.far.election("gate/1", base_overtime_ms=60_000) as duty:
        await console.open("elections")
        await console.begin(console.row("Candidates", "gate/1"), "Give up")
        await console.sees(re.compile("End the duty of .+ in gate/1"))
        token = duty.token
        assert "at garage" in await console.finish("Give up")
        assert token not in [one.token for one in (await pair.far.elections()).candidates]


async def test_configuration_is_previewed_changed_rolled_back_and_reloaded(console, pair):
    before = await pair.client.config()
    await console.open("configuration")
    await console.begin(console.panel("Settings"), "Change a setting", {"Setting": "limits.messages_per_s", "Value": "1,5"})
    await console.press(console.dialog, "Preview")
    await console.sees("1,5", console.dialog.get_by_role("alert"))
    await console.dialog.locator("textarea").fill("40000")
    await console.press(console.dialog, "Preview")
    await console.sees("limits.messages_per_s", console.dialog)
    await console.sees("Reachable", console.dialog)
    assert await pair.client.config() == before
    await console.finish("Apply")
    await console.begin(console.row("Settings", "limits.messages_per_s"), "Change", {"Value": "50000"})
    await console.finish("Preview", "Apply")
    assert (await pair.client.config()).document["limits"]["messages_per_s"] == 50000
    await console.begin(console.row("Revisions", str(before.revision)), "Roll back")
    await console.finish("Apply")
    assert (await pair.client.config()).document == before.document
    pair.house.config.write_text(pair.house.config.read_text() + "\nlimits: {messages_per_s: 60000}\n")
    await console.begin(console.panel("Settings"), "Reload")
    assert "majula config reload" in await console.finish("Apply")
    assert (await pair.client.config()).document["limits"]["messages_per_s"] == 60000


async def test_second_entry_of_a_token_issuer_is_changed(console, pair):
    entries = [{"name": "shop", "algorithm": "HS256", "key": key * 32, "scopes": ["call:a"]} for key in "ab"]
    await pair.client.change_config({"token_issuers": entries})
    await console.open("configuration")
    await console.begin(console.row("Settings", "token_issuers.1.scopes"), "Change", {"Value": "call:b"})
    await console.finish("Preview", "Apply")
    assert [one["scopes"] for one in (await pair.client.config()).document["token_issuers"]] == [["call:a"], ["call:b"]]
    await pair.client.change_config({"token_issuers": None})


# --- tokens


async def test_token_is_created_signs_in_and_leads_back_to_the_question_when_it_is_revoked(console, pair):
    await console.open("access")
    fields = {"Rights": "observe:*\nadmin:*", "Purpose": "guest", "Valid for": "24h", "Client names": '"hall, left"'}
    await console.begin(console.panel("Tokens"), "Create token", fields)
    (secret,) = re.findall(r"mjl_\S+", await console.finish("Create token"))
    assert secret not in await console.page.content()
    (token,) = [one for one in (await pair.client.tokens()).tokens if one.note == "guest"]
    assert set(token.scopes) == {"observe:*", "admin:*"} and token.expires and token.clients == ("hall, left",)
    await console.press(console.page, "Sign out")
    await console.page.reload()
    await console.sign_in("wrong")
    await console.sees("unauthorized")
    await console.sign_in(f"{secret[:12]}…")
    await console.sees("copy it again")
    await console.sign_in(f'\t"Bearer {secret}"\N{NO-BREAK SPACE}')
    await console.begin(console.row("Tokens", token.id), "Revoke")
    await console.sees(f"Revoke the token {token.id} (guest)?")
    assert await console.page.context.cookies() == []
    await console.press(console.dialog, "Revoke")
    await console.sees("unauthorized", console.page.locator(".entrance"))
    assert (await pair.client.token(token.id)).state == "revoked"
    late = "import('/majula/console/api.js').then((api) => api.ask('nats.show', {})).catch((error) => error.status)"
    assert await console.page.evaluate(late) == 401  # a reader's second request leaves after the sign-out
    assert "unauthorized" in await console.page.locator(".entrance").inner_text()
    assert await console.page.evaluate("sessionStorage.length + localStorage.length") == 0


async def test_documentation_page_takes_a_typed_token(console, pair):
    await console.page.evaluate("sessionStorage.clear()")
    await console.page.goto(f"{pair.house.url()}/majula/docs")
    await console.sign_in(pair.token)
    await console.page.locator("details").first.wait_for()


# --- bad input and faults


@pytest.mark.parametrize(
    ("fields", "said"),
    [
        ({"Valid for": "2 months"}, "Valid for needs a time"),
        ({"Most messages a second": "1,5"}, "Most messages a second needs a number"),
        ({"Client names": "a,b"}, "Client names needs one entry per line"),
        ({"Rights": "publish:a call:b"}, "Rights needs one entry per line"),
        ({"Rights": " "}, "Rights is required"),
        ({"Rights": "observe"}, "verb:pattern"),
    ],
)
async def test_unclear_input_is_refused_where_the_operator_sees_it(console, fields, said):
    await console.open("access")
    await console.begin(console.panel("Tokens"), "Create token", {"Rights": "observe:*"} | fields)
    await console.dialog.get_by_label("Purpose").press("Enter")
    alert = console.dialog.get_by_role("alert")
    text = await alert.inner_text()
    assert said in text and "Missing scope" not in text
    box, footer = await alert.bounding_box(), await console.dialog.locator("footer").bounding_box()
    assert box["y"] + box["height"] <= footer["y"]


async def test_malformed_json_is_not_published_but_text_is(console, pair):
    subscription = await pair.client.subscribe("typed", sync=True)
    await console.open("topics")
    await console.begin(console.panel("Topics"), "Publish", {"Topic": "typed", "Message": "{'on': True}"})
    await console.press(console.dialog, "Publish")
    await console.sees("Message looks like JSON, but is malformed")
    await console.dialog.get_by_label("Message", exact=True).fill("[info] on ")
    await console.finish("Publish")
    assert (await anext(aiter(subscription))).payload == "[info] on "


async def test_a19_markup_is_inert_text_and_its_client_is_disconnected(console, pair):
    async def is_inert(place):
        await console.sees(MARKUP, place)
        assert await console.page.locator("img").count() == 0

    async with majula.connect(pair.house.address(), client_id=MARKUP) as client:
        await client.register(MARKUP, lambda: MARKUP, sync=True)
        await client.publish(f"bad.{MARKUP}", MARKUP, retain=True, ack=True)
        await console.follow("bad.*")
        for title, column in (("Topics", "topic"), ("Tail", "topic"), ("Tail", "payload")):
            await is_inert(console.cells(title, column))
        await console.open("functions")
        await console.begin(console.row("Functions", MARKUP), "Call")
        await console.press(console.dialog, "Call")
        await is_inert(console.dialog.locator("pre"))
        await console.open("clients")
        await console.begin(console.row("Clients", MARKUP), "Disconnect")
        await is_inert(console.dialog.locator(".notice"))
        ended = await pair.client.subscribe("$SYS.client.disconnected", sync=True)
        await console.finish("Disconnect")
        await anext(one async for one in ended if one.payload["fields"]["client_id"] == MARKUP)
    # No node starts with such an id.
    await console.alter("(nodes|links|routes)", lambda answer: json.loads(json.dumps(answer).replace("garage", MARKUP)))
    await console.open("mesh")
    for title in ("Nodes", "Links", "Routes"):
        await is_inert(console.panel(title).locator("table"))
    await console.page.locator("svg title", has_text=MARKUP).wait_for(state="attached")
    await console.open("machines")
    await is_inert(console.panel("Machines"))


async def test_warnings_of_the_status_stand_at_the_top(console):
    await console.alter(
        "status", lambda answer: answer | {"findings": [], "warnings": [f"raft_group:orders cannot reach {MARKUP}"]}
    )
    await console.open("machines")
    await console.sees(f"house: Raft group orders cannot reach {MARKUP}", console.problems)


async def test_answers_of_another_version_give_messages_and_the_rest_is_shown(console):
    await console.alter("info", lambda answer: answer | {"version": "99.0"})
    await console.alter("nodes", lambda answer: {"nodes": [node | {"colour": "red"} for node in answer["nodes"]]})
    await console.alter("links", lambda _: {"links": 7})
    await console.open("mesh")
    for message in ("Node house has version 99.0", "does not know: colour", "This part cannot be shown"):
        await console.sees(message)
    await console.row("Nodes", "garage").wait_for()


async def test_page_and_tail_go_on_without_a_click_after_the_gateway_was_killed(console, pair):
    gateway = f"gateway:{pair.house.ports[0]}"
    await console.follow("after")
    await pair.house.kill(gateway)
    await pair.house.wait_ready()
    await (await pair.house.connect()).publish("after", "back again", retain=True, ack=True)
    await console.sees(re.compile(r"[1-9]\d* B"), console.row("Topics", "after"))
    await console.sees("back again")
    await console.sees("The stream was interrupted")
    await console.open("roles")
    (role,) = [one for one in (await pair.client.status()).roles if one.role == gateway]
    await console.sees(role.deaths[0].reason, console.row("Roles", gateway))


async def test_link_is_ended(console, pair):
    ended = await pair.client.subscribe("$SYS.link.*", sync=True)
    await console.open("mesh")
    await console.begin(console.row("Links", "garage"), "End link")
    await console.finish("End link")
    for name in ("link.down", "link.up"):
        await anext(one async for one in ended if one.payload["name"] == name)
    await linked(pair.client, pair.far)


async def test_node_that_is_away_is_named_until_it_returns_and_a_transfer_to_it_is_cancelled(console, pair):
    (pair.shelf / "a").write_text("a")
    (pair.shelf / "b.hangs").touch()
    await console.open("transfers")
    copy = {"Direction": "upload", "Machine": "garage", "Path here": "a", "Path there": "b", "Wait for a refusal": "0"}
    await console.begin(console.panel("Transfers"), "Copy files", copy)
    await console.finish("Copy files")
    await pair.garage.stop()
    await console.begin(console.panel("Transfers"), "Cancel transfer")
    await console.finish("Cancel transfer")
    assert [(one.peer, one.state) for one in (await pair.client.transfers()).transfers] == [("garage", "cancelled")]
    await console.open("roles?node=garage")
    await console.sees("Node garage does not answer")
    await pair.garage.start()
    await console.row("Roles", f"gateway:{pair.garage.ports[0]}").wait_for()
    await console.page.locator("main:not(:has([role=alert]))").wait_for()
