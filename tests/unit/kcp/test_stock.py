"""The C implementation of KCP, from the `kcp` package, as the other end."""

from random import Random

import pytest

from majula.kcp.conversation import Conversation
from majula.kcp.segments import DATAGRAM_BYTES
from tests.netns.path import Impairment, Path

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("reads_from_ms", [0, 2_000], ids=["reading", "window closes"])
@pytest.mark.parametrize("harm", [0.0, 0.1])
def test_bytes_arrive_whole_both_ways(harm, reads_from_ms):
    kcp = pytest.importorskip("kcp", reason="kcp belongs to the extra `dev`")
    ours = Conversation(7, 0.0)
    stock = kcp.KCP(7, max_transmission=DATAGRAM_BYTES, update_interval=10, no_congestion_control=True)
    there, back = Path("there"), Path("back")
    for path in (there, back):
        path.impair(Impairment(delay_ms=10, loss=harm, duplicate=harm, reorder=harm))
    stock.include_outbound_handler(lambda _, datagram: back.offer(bytes(datagram), now))
    to_stock, to_ours = Random(1).randbytes(400_000), Random(2).randbytes(400_000)
    ours.write(to_stock)
    for at in range(0, len(to_ours), 5_000):
        stock.enqueue(to_ours[at : at + 5_000])
    at_stock, at_ours = bytearray(), bytearray()
    for ms in range(1, 20_000, 5):
        now = ms / 1e3
        for datagram in there.due(now):
            stock.receive(datagram)
        if ms >= reads_from_ms:
            at_stock += b"".join(stock.get_all_received())
        stock.update(ms)
        assert all(map(ours.receive, back.due(now)))
        at_ours += ours.read()
        for datagram in ours.datagrams_to_send(now):
            there.offer(datagram, now)
    assert (at_stock, at_ours) == (to_stock, to_ours)
    assert ours.sender.is_done
    assert stock.get_outbound_packets() == 0
