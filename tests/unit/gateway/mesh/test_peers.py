"""The queues for other gateways, links and neighbours: when they apply backpressure, and when they are removed."""

import pytest

from majula.gateway.mesh.peers import LinkQueues, MeshRoute, RemoteOutbox, common_nodes
from majula.gateway.mesh.window import WINDOW_BYTES
from majula.gateway.overflow import BULK_BYTES, LARGE_CALL_BYTES
from majula.gateway.settings import GatewayLimits
from majula.routing.forwarding import Hop
from majula.wire.headers import Call, Result
from majula.wire.mesh import BULK, INTERACTIVE, TOPIC
from tests.unit.gateway.clients import call_header, provider
from tests.unit.gateway.mesh_world import Mesh

SHORT, LARGE, HUGE = LARGE_CALL_BYTES - 1, LARGE_CALL_BYTES, BULK_BYTES + 1


class TestRemoteOutbox:
    @pytest.fixture
    def outbox(self):
        return RemoteOutbox(GatewayLimits(), 0.0)

    def fitting(self, outbox):
        return [size for size in (SHORT, LARGE, HUGE) if outbox.fits(size)]

    @pytest.mark.parametrize(
        ("lanes", "fitting", "takes_results"),
        [((), [SHORT, LARGE, HUGE], True), ((BULK,), [SHORT, LARGE], True), ((INTERACTIVE,), [], False)],
    )
    def test_congested_lane_stops_its_calls_and_results_until_it_is_free(self, outbox, lanes, fitting, takes_results):
        outbox.set_congested_lanes(lanes)
        outbox.take(1 << 20, 0.0)
        assert (self.fitting(outbox), outbox.result_limit_bytes > 0) == (fitting, takes_results)
        outbox.set_congested_lanes(())
        assert (self.fitting(outbox), outbox.result_limit_bytes) == ([SHORT, LARGE, HUGE], BULK_BYTES)

    @pytest.mark.parametrize(("lane", "fitting", "takes_results"), [(0, [SHORT, HUGE], False), (1, [SHORT, LARGE], True)])
    def test_full_window_stops_the_large_calls_and_the_results_of_its_lane(self, outbox, lane, fitting, takes_results):
        outbox.windows[lane].sent = WINDOW_BYTES
        outbox.admit_results()
        assert (self.fitting(outbox), outbox.result_limit_bytes > 0) == (fitting, takes_results)

    @pytest.mark.parametrize(("lane", "fitting"), [(0, [SHORT, HUGE]), (1, [SHORT, LARGE])])
    def test_queued_frames_count_against_the_window(self, outbox, lane, fitting):
        outbox.windows[lane].sent = WINDOW_BYTES - 100
        assert self.fitting(outbox) == [SHORT, LARGE, HUGE]
        outbox.put(bytes(100), 0.0)
        assert self.fitting(outbox) == fitting

    def test_pause_stops_large_calls_only(self, outbox):
        outbox.is_paused = True
        assert self.fitting(outbox) == [SHORT]

    def test_large_call_needs_space_in_the_queue_too(self):
        outbox = RemoteOutbox(GatewayLimits(queue_bytes=10 * LARGE), 0.0)
        for _ in range(10):
            assert outbox.fits(LARGE)
            outbox.put(bytes(LARGE), 0.0)
        assert not outbox.fits(LARGE)


def test_results_beyond_a_window_leave_as_soon_as_the_other_gateway_has_acknowledged_the_earlier_ones():
    mesh = Mesh()
    serves, caller = provider(mesh["b"]), mesh["a"].client("caller")
    for number in range(1, 7):
        caller.send(Call(number, "f"))
        serves.send(Result(call_header(serves).call), bytes(WINDOW_BYTES // 4))
        assert caller.headers() == [Result(number)]


def hop(peer):
    """Return a path whose first link is used by no other neighbour."""
    return Hop(peer, f"link:{peer}", 1.0, 1, b"key", b"sealing key", 1)


def add_publication(queue, frame=b"frame"):
    queue.append(MeshRoute(queue, (queue.peer,), b"", knows_after=True), frame)


class TestLinkQueues:
    def test_new_link_queue_removes_the_empty_ones_that_nothing_uses(self):
        links = LinkQueues({"x": hop("routed")})
        for peer in ("routed", "busy", "idle"):
            link = links.link(f"link:{peer}")
            if peer == "busy":
                link.held.append(b"frame")
        links.link("link:new")
        assert list(links.by_role) == ["link:routed", "link:busy", "link:new"]

    def test_new_neighbour_queue_removes_the_empty_ones_that_no_path_uses(self):
        links = LinkQueues({"x": hop("routed")})
        links.neighbour(hop("routed"))
        add_publication(links.neighbour(hop("busy")))
        links.neighbour(hop("idle"))
        links.neighbour(hop("new"))
        assert [queue.peer for queue in links.neighbours()] == ["routed", "busy", "new"]
        assert list(links.by_role.values()) == [queue.link for queue in links.neighbours()]

    def test_link_with_urgent_frames_is_offered_once_and_has_them_in_order(self):
        links = LinkQueues({})
        for forward in (b"1", b"2"):
            links.send_first(hop("x"), [forward])
        assert [(link.role, link.held) for link in links.dirty] == [("link:x", [b"1", b"2"])]

    def test_neighbour_is_listed_as_congested_until_its_last_lane_is_free(self):
        links = LinkQueues({})
        for lane in (BULK, TOPIC):
            links.set_congested("link:x", "x", lane, is_congested=True)
        links.set_congested("link:x", "x", BULK, is_congested=False)
        assert links.congested == {("link:x", "x"): {TOPIC}}
        links.set_congested("link:x", "x", TOPIC, is_congested=False)
        assert links.congested == {}

    def test_neighbour_queue_counts_its_bytes_and_exempts_no_frame_once_it_is_emptied(self):
        queue = LinkQueues({}).neighbour(hop("x"))
        add_publication(queue, bytes(10))
        add_publication(queue, bytes(1_000))
        queue.large_bytes = 1_000
        assert queue.bytes == 1_010
        assert [len(frame) for _, frame in queue.take_all()] == [10, 1_000]
        assert (queue.waiting, queue.bytes, queue.large_bytes) == ([], 0, 0)


@pytest.mark.parametrize("nodes", [{"d"}, {"a", "d", "z"}, set("acdeg")])
def test_common_nodes_are_found_whichever_side_is_smaller(nodes):
    assert common_nodes(("b", "d", "f", "h"), nodes) == ["d"]
