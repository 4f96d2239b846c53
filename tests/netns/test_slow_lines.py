"""Links with default timers on lines that are far, narrow or stall. The tests mostly wait, so all kinds of links run at once."""

import asyncio
from contextlib import closing

import pytest

from tests.netns.administration import JOIN, invite
from tests.netns.machines import open_machines
from tests.netns.needs import missing
from tests.netns.path import Impairment
from tests.netns.slow_line import FAR, KINDS, LONG_QUEUE, NEAR, SHORT_QUEUE, WAYS, open_line
from tests.netns.wire import Wire
from tests.waiting import until

GOOD = Impairment(delay_ms=25)
SATELLITE = Impairment(delay_ms=1_500)
GIVING_UP = ("link.down", "signaling.unreachable")


@pytest.fixture(autouse=True)
def namespaces():
    if reason := missing():
        pytest.skip(reason)


async def on_lines(folder, impairment, scenario, kinds=KINDS):
    async def run(kind):
        try:
            async with open_line(folder / kind, kind, impairment) as line:
                await scenario(line)
        except Exception as error:
            error.add_note(f"the link was: {kind}")
            raise

    async with asyncio.TaskGroup() as tasks:
        for kind in kinds:
            tasks.create_task(run(kind))


async def test_both_ends_name_the_sender_that_a_lossy_line_limits(tmp_path):
    async with open_line(tmp_path, "tcp", GOOD) as line:
        line.spaces["far"].run("sysctl", "-w", "net.ipv4.tcp_congestion_control=reno")  # any namespace may choose it
        await line.clients["far"].disconnect_link("near")
        await until(lambda: len(line.said("link.up")) >= 4)
        await line.until_linked()
        line.wire.impair(Impairment(delay_ms=25, loss=0.02))

        async def named_senders():
            return [link.loss_limited_senders for client in line.clients.values() for link in await client.links()]

        assert await named_senders() == [(), ()]
        for _ in range(24):  # about a minute of this line
            await line.clients["far"].publish("line", bytes(1 << 19))
        await until(named_senders, lambda senders: senders == [("far",), ("far",)])


async def test_link_comes_up_at_a_round_trip_of_three_seconds(tmp_path):
    await on_lines(tmp_path, SATELLITE, lambda line: line.carry(100))


@pytest.mark.parametrize("way", ["direct", pytest.param("relayed", marks=pytest.mark.long)])
def test_machine_joins_at_a_round_trip_of_three_seconds(way):
    with open_machines(("home",)) as machines:
        vps, home = machines.values()
        vps.run("majula up --compact --public vps.example.org")
        if way == "relayed":
            vps.space.run("sh", "-c", "echo 80 >/proc/sys/net/ipv4/ip_unprivileged_port_start")
            vps.run("majula proxies enable")
            vps.space.run("nft", "insert rule ip firewall in iifname wan drop; insert rule ip firewall in tcp dport 443 accept")
        with closing(Wire(vps.router, home.space, name="line", seed="", addresses=(NEAR, FAR), mtu=1_500)) as wire:
            wire.impair(SATELLITE)
            home.space.run("ip", "route", "replace", "default", "dev", "line")
            assert f"{way}, by " in home.run(JOIN, typed=invite(vps))


async def test_link_at_64_kbit_carries_a_message_through_a_stall(tmp_path):
    async def scenario(line):
        await line.carry(40_000)
        await asyncio.gather(line.stall(10, then=SHORT_QUEUE), line.carry(40_000))
        await line.until_linked()
        assert not line.said(*GIVING_UP)

    await on_lines(tmp_path, LONG_QUEUE, scenario)


@pytest.mark.long
@pytest.mark.parametrize("modem", [SHORT_QUEUE, LONG_QUEUE], ids=["short queue", "long queue"])
async def test_link_at_64_kbit_carries_a_mebibyte(tmp_path, modem):
    async def scenario(line):
        await line.carry(1 << 20, timeout_s=400)
        assert not line.said(*GIVING_UP)

    await on_lines(tmp_path, modem, scenario)


@pytest.mark.long
async def test_direct_way_does_not_flood_its_modem_after_a_stall(tmp_path):
    async def scenario(line):
        await line.carry(80_000)
        await asyncio.gather(line.stall(5, then=LONG_QUEUE), line.carry(400_000, timeout_s=200))
        assert not line.said(*GIVING_UP)

    await on_lines(tmp_path, LONG_QUEUE, scenario, ["direct"])


async def test_link_through_the_server_follows_a_new_address_and_ends_by_the_word_of_a_restarted_peer(tmp_path):
    async def scenario(line):
        line.roam()
        await line.carry(100)
        line.wire.impair(Impairment(loss=1.0))
        await line.nodes["near"].stop()
        await line.nodes["near"].start()
        line.wire.impair(GOOD)
        assert (await line.nodes["far"].until_said("link.down"))["reason"] != "silent"

    await on_lines(tmp_path, GOOD, scenario, WAYS)
