"""The rest of docs/guides/devices.md: with the rules that it prints, `sensor-2` is stolen. The last test removes it."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.documents.blocks import Block
from tests.documents.walking import document
from tests.netns.administration import Reader, until_listed
from tests.netns.machines import Machine
from tests.netns.sensors import GUIDE, Program, Site, open_site

OTHERS = ("vps", "sensor-1", "laptop")
APPEND = """@store.readings.append '{"messages": [{"topic": "temperature", "payload": {"number": %d, "celsius": 0}%s}]}'"""

# Prints the first message that it gets.
LISTENER = """
import majula.sync
with majula.sync.connect() as client:
    news = client.subscribe("news", sync=True)
    print("ready", flush=True)
    print(next(news).payload, flush=True)
    client.run_until_stopped()
"""

# Offers a function of the server's program.
IMPOSTOR = """
import majula.sync
with majula.sync.connect() as client:
    client.register("sensors.set_interval", lambda **_: "stolen", sync=True)
    print("ready", flush=True)
    client.run_until_stopped()
"""

# Greets each connection.
SERVICE = """
import socket
listener = socket.create_server(("127.0.0.1", 3000))
print("ready", flush=True)
while True:
    with listener.accept()[0] as connection:
        connection.sendall(b"hello")
"""

# Prints the greeting, or the error.
VISITOR = """
import socket, majula.sync
try:
    with majula.sync.connect() as client, client.tunnel("vps", 3000) as address:
        print(socket.create_connection(address.split(":")).makefile().read())
except (OSError, majula.MajulaError) as error:
    print(error)
print("ready", flush=True)
"""


def rights_and_removal() -> tuple[list[Block], list[Block]]:
    blocks = document(GUIDE)
    first = next(at for at, block in enumerate(blocks) if block.text.startswith("$ majula allow\n"))
    return blocks[first:-1], blocks[-1:]


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with open_site("sensor-1", "sensor-2", "laptop") as site:
        for heading in ("Commands", "A setting", "Online and offline"):
            site.follow(heading)
        Reader(site.machines | {"sensor": site.machines["sensor-1"]}).run(rights_and_removal()[0])
        site.machines["sensor-2"].run("""majula config apply --yes --set 'mesh.remote_policy=[{nodes: ["*"], allow: ["*:*"]}]'""")
        yield site


@pytest.fixture
def thief(site: Site) -> Machine:
    """It has dropped its own rules."""
    return site.machines["sensor-2"]


def is_denied(machine: Machine, command: str) -> bool:
    return "[permission_denied]" in machine.run(f"majula {command}", succeeds=False)


def start(machine: Machine, source: str) -> Program:
    machine.path("program.py").write_text(source)
    machine.path("program.py").chmod(0o644)
    program = Program(machine, "python program.py")
    program.until_printed("ready")
    return program


def test_its_reading_bears_its_own_name_whatever_it_claims(site: Site, thief: Machine) -> None:
    thief.run("majula call " + APPEND % (9001, ', "source_node": "sensor-1", "headers": {"source_node": "sensor-1"}'))
    site.programs["vps"].until_printed("… reading 9001: …")
    site.programs["vps"].until_printed("sensor-2 reading 9001: …")


@pytest.mark.parametrize(
    "command",
    [
        "store peek readings",
        "store peek readings-dead",
        "store consume readings database --count 1",
        "store forget readings database",
        "store purge readings --node vps --yes",
    ],
)
def test_it_cannot_read_consume_or_delete_readings(thief: Machine, command: str) -> None:
    assert is_denied(thief, command)


@pytest.mark.parametrize(
    "call",
    [
        "sensors.set_interval device=sensor-1 interval_s=999",
        "configure interval_s=999 --node sensor-1",
        "blink --node sensor-1",
    ],
)
def test_it_cannot_set_or_command_another_device(thief: Machine, call: str) -> None:
    assert is_denied(thief, f"call {call}")


def test_it_does_not_get_the_setting_of_another_device(site: Site) -> None:
    site.set_interval("sensor-1", 0.5)
    site.set_interval("sensor-2", 7)
    site.programs["sensor-1"].until_printed("interval 0.5 s")
    site.programs["sensor-2"].until_printed("interval 7 s")
    assert "interval 0.5 s" not in site.programs["sensor-2"].lines


@pytest.mark.parametrize("node", OTHERS)
def test_it_cannot_read_the_status_of_another_node(thief: Machine, node: str) -> None:
    assert is_denied(thief, f"status --node {node}")


@pytest.mark.parametrize("node", OTHERS)
def test_it_cannot_publish_to_another_node(site: Site, thief: Machine, node: str) -> None:
    listener = start(site.machines[node], LISTENER)
    thief.run("majula pub news forged")
    assert is_denied(thief, f"status --node {node}")  # has taken the same path, after the publication
    site.machines[node].run("majula pub news genuine")
    listener.until_printed("…", count=2)
    assert listener.lines[1] == "genuine"


def test_it_cannot_subscribe_to_another_node(site: Site, thief: Machine) -> None:
    listener = start(thief, LISTENER)
    for node in OTHERS:
        site.machines[node].run("majula pub news secret")
        assert is_denied(thief, f"status --node {node}")  # the answer has taken the same path, after the publication
    thief.run("majula pub news own")
    listener.until_printed("…", count=2)
    assert listener.lines[1] == "own"


def test_it_can_offer_its_command_but_no_function_of_the_server(site: Site, thief: Machine) -> None:
    start(thief, IMPOSTOR)
    site.follow("Commands", "sensor-2")
    for node in OTHERS:
        assert "[no_provider]" in site.machines[node].run("majula call sensors.set_interval --node sensor-2", succeeds=False)


def test_its_store_readings_gets_no_reading_and_does_not_stop_the_real_one(site: Site, thief: Machine) -> None:
    thief.run("majula store remove outbox")
    thief.run("majula deny '*' 'register:@store.>'")  # or its own node would refuse the second store
    thief.run("majula store create readings --kind log")
    until_listed(thief, "services", lambda offer: (offer["node"], offer["name"]) == ("sensor-2", "@store.readings.append"))
    start(thief, IMPOSTOR)  # every node has confirmed a later offer
    for node in OTHERS:
        assert "[no_provider]" in site.machines[node].run(f"majula call {APPEND % (0, '')} --node sensor-2", succeeds=False)
    server = site.programs["vps"]
    site.set_interval("sensor-1", 0.5)
    server.until_printed("sensor-1 reading …", after=server.mark(), count=6)  # a conflict begins after a second
    assert thief.run("majula store peek readings --json") == ""


def test_it_reaches_what_the_server_offers_to_all_until_the_nodes_are_named(site: Site, thief: Machine) -> None:
    server = site.machines["vps"]
    start(server, SERVICE)
    server.run("majula expose 3000 && mkdir shared && echo hello >shared/note && majula share shared")
    assert start(thief, VISITOR).lines[0] == "hello"
    thief.run("majula cp vps:note .")
    server.run("majula expose 3000 --to laptop --yes && majula share shared --remove && majula share shared --to laptop")
    assert start(thief, VISITOR).lines[0] != "hello"
    thief.run("majula cp vps:note again", succeeds=False)


def test_invite_of_the_image_admits_no_name_that_is_taken_or_has_other_rights(site: Site, thief: Machine) -> None:
    invite = site.machines["vps"].path("invite").read_text()
    for name, reason in (("sensor-1", "is taken"), ("desktop", "sensor-*")):
        assert reason in thief.run(f"HOME=$HOME/new majula join --port 18081 --name {name}", typed=invite, succeeds=False)


def test_removal_shuts_it_out_and_ends_the_invite_of_its_image(site: Site) -> None:
    server = site.programs["vps"]
    mark = server.mark()
    (removal,) = rights_and_removal()[1]
    Reader(site.machines).run([removal._replace(text=removal.text.replace("sensor-1", "sensor-2"))])
    assert "sensor-*" not in site.machines["vps"].run("majula invites")
    site.machines["vps"].run("majula call blink --node sensor-2", succeeds=False)
    server.until_printed("sensor-2 is offline", after=mark)
