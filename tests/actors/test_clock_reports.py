"""Which clocks of peers a link passes to the identity actor."""

from types import SimpleNamespace

from majula.actors.io.clock_reports import ClockReports

CLOCK_MS, HOUR_MS = 1_790_000_000_000, 3_600_000


def reports():
    sent = []
    return ClockReports(SimpleNamespace(send_role=lambda role, message: sent.append(message.node_id))), sent


def test_clock_of_a_peer_without_a_certificate_or_without_a_clock_is_not_passed_on():
    made, sent = reports()
    made.beat("stranger", CLOCK_MS)
    made.proven("former server", 0)
    assert sent == []


def test_heartbeat_is_passed_on_only_after_a_step_or_to_a_new_identity_actor():
    made, sent = reports()
    made.proven("vps", CLOCK_MS)
    made.beat("vps", CLOCK_MS)
    assert len(sent) == 1
    made.beat("vps", CLOCK_MS + HOUR_MS)
    made.identity_started()
    made.beat("vps", CLOCK_MS + HOUR_MS)
    assert len(sent) == 3
