"""Two machines with one key: the router's verdicts, and the findings."""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from majula.identity.settings import IdentitySettings
from majula.link.dialing import MAX_PAUSE_S
from majula.messages import link
from majula.routing import effects
from majula.routing.announcements import LINKS, Announcement
from majula.routing.announcer import EARLIER_RAISES, RAISES
from majula.routing.claimants import CLAIMS, Claimants
from majula.routing.duplicates import REFUSALS, REMEMBERED_S, Duplicates, host_of
from majula.routing.forwarding import Hop
from majula.routing.router_messages import CopyRefused, Pong, encode_message
from majula.routing.servers import AWAY_S
from majula.routing.settings import RouterSettings
from majula.wire.frames import PREFIX_BYTES
from majula.wire.mesh import life
from tests.simulation.mesh import ROLE, World, ends

from .routers import core, listen, world

REFUSAL = link.Duplicated("home", "vps", "192.0.2.1", "192.0.2.2")


def told(heard: list[effects.Effect], kind: type) -> list:
    return [one.message for one in heard if isinstance(one, effects.SendToRole) and isinstance(one.message, kind)]


def tell(made: World, at: str, message: link.Message) -> list[effects.Effect]:
    """Returns the effects from now on."""
    heard = listen(made.nodes[at])
    core(made.nodes[at]).link_message(ROLE, message, made.now)
    made.nodes[at].step()
    return heard


def codes(made: World) -> dict[str, list[str]]:
    return {name: [one.code for one in core(node).findings(made.now)] for name, node in made.nodes.items()}


@pytest.mark.parametrize("epoch", [0, 2])
@pytest.mark.parametrize("holder", ["n1", "n2"])
def test_claim_is_refused_while_the_holder_answers_as_a_neighbour_or_behind_one(holder: str, epoch: int) -> None:
    made = world((0, 1), (1, 2))
    heard = tell(made, "n0", link.NodeKeyClaim(7, holder, epoch))
    made.run(made.now + 5.0)
    assert [(one.number, one.is_refused) for one in told(heard, link.Verdict)] == [(7, True)]


@pytest.mark.parametrize(("peer", "epoch"), [("n9", 2), ("n1", 1)])
def test_claim_is_admitted_at_once_if_no_other_start_is_reachable(peer: str, epoch: int) -> None:
    assert told(tell(world((0, 1)), "n0", link.NodeKeyClaim(7, peer, epoch)), link.Verdict) == [link.Verdict(7, False)]


def test_claim_is_admitted_within_two_seconds_if_the_holder_is_dead_and_nobody_has_noticed() -> None:
    made = world((0, 1), (1, 2))
    made.nodes["n2"].stop()
    heard = tell(made, "n0", link.NodeKeyClaim(7, "n2", 2))
    made.run(made.now + 1.6)
    assert told(heard, link.Verdict) == [link.Verdict(7, False)]


def test_restart_of_either_router_admits_no_copy() -> None:
    for restarted in ("n0", "n2"):
        made = world((0, 1), (1, 2))
        made.restart_router(restarted)
        heard = tell(made, "n0", link.NodeKeyClaim(7, "n2", 2))
        made.run(made.now + 5.0)
        assert [one.is_refused for one in told(heard, link.Verdict)] == [True]


def test_neighbour_whose_bytes_come_is_awaited_for_longer() -> None:
    made = world((0, 1))
    made.nodes["n1"].stop()
    heard = tell(made, "n0", link.NodeKeyClaim(7, "n1", 2))
    measured = link.Measured("n1", made.alive[ends("n0", "n1")], 1.0, 0.0, 0.0, 0, 0, 0, 0, 0, 0, 0, True, silent_s=0.1)
    for _ in range(4):
        made.run(made.now + 1.0)
        core(made.nodes["n0"]).link_message(ROLE, measured, made.now)
    assert told(heard, link.Verdict) == []


def claimants_with(cost_ms: float, heard_at: Callable[[], float]) -> Claimants:
    """One claim at the time 0, against a holder whose router does not answer."""

    def neighbour(_: str) -> SimpleNamespace:
        return SimpleNamespace(measured=SimpleNamespace(silent_s=0.0), measured_at=heard_at())

    made = Claimants(lambda _: Hop("n1", ROLE, cost_ms, 1, b"", b"", 1), SimpleNamespace(get=neighbour))
    made.add(ROLE, link.NodeKeyClaim(7, "n1", 2), 0.0)
    made.step(0.0)
    return made


@pytest.mark.parametrize("cost_ms", [23.0, 2_300.0, 11_025.0], ids=["plain", "weighted", "relayed with losses"])
def test_cost_of_a_path_does_not_prolong_the_wait_beyond_two_seconds(cost_ms: float) -> None:
    made = claimants_with(cost_ms, lambda: 0.0)
    while not made.step(now := made.next_deadline())[0]:
        assert now < 2.0
    assert now < 2.0


def test_claim_without_a_verdict_is_forgotten_after_its_handshake() -> None:
    now = 0.0
    made = claimants_with(23.0, lambda: now)
    while (now := made.next_deadline()) < inf:
        assert now < 21.0 and made.step(now)[0] == []


def test_claims_end_with_their_link() -> None:
    made = world((0, 1))
    made.nodes["n1"].stop()
    heard = tell(made, "n0", link.NodeKeyClaim(7, "n1", 2))
    core(made.nodes["n0"]).role_changed(ROLE, 1, made.now, is_here=False)
    made.run(made.now + 5.0)
    assert told(heard, link.Verdict) == []


def test_answer_of_the_claimant_itself_does_not_refuse_it() -> None:
    made = world((0, 1))
    heard = tell(made, "n0", link.NodeKeyClaim(7, "n1", 2))
    core(made.nodes["n0"]).frame("n1", 2, encode_message(Pong(-1))[PREFIX_BYTES:], made.now)
    made.nodes["n0"].step()
    assert told(heard, link.Verdict) == []


def test_open_claims_are_bounded() -> None:
    made = world((0, 1))
    heard = listen(made.nodes["n0"])
    for number in range(CLAIMS + 5):
        core(made.nodes["n0"]).link_message(ROLE, link.NodeKeyClaim(number, "n9", 2), made.now)
    made.nodes["n0"].step()
    assert len(told(heard, link.Verdict)) == CLAIMS


def test_admitted_start_with_a_lower_epoch_replaces_the_connection_of_another_link() -> None:
    made = world((0, 1))
    former = core(made.nodes["n0"]).neighbours.get("n1").up
    heard = tell(made, "n0", replace(former, connection=99, boot_epoch=0))
    assert told(heard, link.Close) == [link.Close("n1", former.connection, "duplicate")]


def test_neighbour_is_disconnected_once_if_another_start_announces_in_its_place() -> None:
    made = world((0, 1), (1, 2))
    first = core(made.nodes["n1"]).neighbours.get("n2").up
    heard = tell(made, "n0", replace(first, connection=99, boot_epoch=7))
    made.run(made.now + 5.0)
    assert told(heard, link.Close) == []  # as for a restored node, while only older announcements are known
    core(made.nodes["n2"]).announcer.links_changed(made.now)
    made.nodes["n2"].step()
    made.run(made.now + 10.0)
    assert told(heard, link.Close) == [link.Close("n2", 99, "duplicate")]


def test_refusal_reaches_the_first_machine_and_the_authority_and_ends_by_itself() -> None:
    made = world((0, 1), (1, 2), (2, 3), nodes=4)
    for node in made.nodes.values():
        core(node).duplicates.authority = "n3"
    tell(made, "n0", link.Duplicated("n2", "n0"))
    made.run(made.now + 2 * MAX_PAUSE_S - 1)
    assert codes(made) == {"n0": ["member_duplicated"], "n1": [], "n2": ["duplicate_key"], "n3": ["member_duplicated"]}
    made.run(made.now + 2)
    assert not any(codes(made).values())


def test_first_machine_tells_the_authority_what_a_mere_signaling_server_has_said() -> None:
    made = world((0, 1), nodes=2)
    for node in made.nodes.values():
        core(node).duplicates.authority = "n1"
    tell(made, "n0", link.Duplicated("n0", "signaling"))
    made.run(made.now + 1)
    assert codes(made) == {"n0": ["duplicate_key"], "n1": ["member_duplicated"]}


@pytest.mark.parametrize("word", [CopyRefused("n2", "n1", "", ""), CopyRefused("n0", "n2", "", "")])
def test_word_of_a_refusal_counts_only_from_a_party_and_for_one(word: CopyRefused) -> None:
    made = world((0, 1))
    core(made.nodes["n0"]).frame("n1", 1, encode_message(word)[PREFIX_BYTES:], made.now)
    assert codes(made)["n0"] == []


def test_refused_machine_without_a_link_leaves_the_signaling_server_to_the_other() -> None:
    made = world((0, 1))
    for name, count in (("n0", 0), ("n2", 1)):
        node = core(made.nodes[name])
        node.settings = replace(node.settings, has_signaling=True)
        assert len(told(tell(made, name, link.Duplicated(name, "n9", is_refused_here=True)), link.Unregister)) == count


def duplicates(node: str, *refusals: link.Duplicated) -> Duplicates:
    made = Duplicates(RouterSettings(node_id=node, identity=IdentitySettings(node_id=node, data_dir="/my data")))
    made.authority = "vps"
    for refusal in refusals:
        made.note(refusal, 0.0)
    return made


def test_texts_tell_the_machines_apart_and_have_the_cure() -> None:
    (kept,) = duplicates("home", REFUSAL).findings(0.0)
    (copy,) = duplicates("home", replace(REFUSAL, is_refused_here=True)).findings(0.0)
    (witness,) = duplicates("vps", REFUSAL).findings(0.0)
    assert kept.text.startswith("a second home with the same key at 192.0.2.2 is refused by vps; this machine was there first")
    assert copy.text.startswith("this machine is refused as a copy of home: another one with the same key at 192.0.2.1")
    assert "the first at 192.0.2.1 keeps its place, the second at 192.0.2.2 is refused" in witness.text
    assert "run `majula down`, run `mv '/my data' '/my data.copy'`" in copy.text
    assert all("rename its data_dir" in one.text for one in (kept, witness))  # that machine may have another system
    assert all("`majula join`" in one.text for one in (kept, copy, witness))
    assert len(f"router: {kept.text}") <= 256


def test_neither_of_two_authorities_is_told_to_join_or_to_move_its_data() -> None:
    refusal = link.Duplicated("vps", "vps2", "192.0.2.1", "192.0.2.2")
    kept = duplicates("vps", refusal)
    refused = duplicates("vps", replace(refusal, is_refused_here=True))
    overtaken = duplicates("vps")
    for own in (kept, refused, overtaken):
        own.authority = ""  # as its first certificate has it
        own.is_authority = True
    for machine in (kept, refused, overtaken, duplicates("vps2", refusal)):
        (finding,) = machine.findings(0.0, overtaken_at=0.0 if machine is overtaken else -inf)
        assert finding.text.endswith("run `majula down --disable` on the machine that was replaced, or on the copy")
        assert "join" not in finding.text and "data" not in finding.text
        assert len(f"router: {finding.text}") <= 256


def test_refused_authority_does_not_call_the_server_that_refuses_it_away() -> None:
    made = world(nodes=1)
    router = core(made.nodes["n0"])
    router.settings = replace(router.settings, uses_servers=True)
    router.set_servers({"n0": "", "vps2": "vps2.test:18443"}, made.now)
    made.run(made.now + 2 * AWAY_S)
    assert codes(made)["n0"] == ["server_away"]
    tell(made, "n0", link.Duplicated("n0", "vps2", "192.0.2.1", is_refused_here=True))
    assert codes(made)["n0"] == ["duplicate_key"]
    made.run(made.now + 2 * REMEMBERED_S)
    assert codes(made)["n0"] == ["server_away"]


def test_machine_that_gets_the_place_is_no_longer_called_refused() -> None:
    copy = duplicates("home", replace(REFUSAL, is_refused_here=True))
    copy.admitted_by("other")
    assert list(copy.findings(0.0))
    copy.admitted_by("vps")
    assert not list(copy.findings(0.0))


def test_any_number_of_copies_makes_one_short_finding() -> None:
    witness = duplicates("vps", *(replace(REFUSAL, refused=f"2001:db8::{number:x}") for number in range(2 * REFUSALS)))
    (finding,) = witness.findings(0.0)
    assert f"and {REFUSALS - 3} more" in finding.text
    assert not list(witness.findings(REMEMBERED_S))


def test_overtaken_announcements_are_a_finding_until_one_machine_is_refused() -> None:
    (finding,) = duplicates("home").findings(REMEMBERED_S, overtaken_at=-1.0)
    assert "neither is refused" in finding.text
    assert not list(duplicates("home", REFUSAL).findings(REMEMBERED_S, overtaken_at=-1.0))


def test_machine_that_has_lost_its_place_no_longer_says_that_it_keeps_it() -> None:
    (finding,) = duplicates("home", REFUSAL, replace(REFUSAL, is_refused_here=True)).findings(0.0)
    assert finding.subject == "refused"


@pytest.mark.parametrize(("other_boot_epoch", "raises"), [(1, RAISES), (2, EARLIER_RAISES)])
def test_earlier_of_two_starts_overtakes_the_other_more_often(other_boot_epoch: int, raises: int) -> None:
    made = world((0, 1))
    announcer, epochs = core(made.nodes["n0"]).announcer, set()
    for _ in range(10):
        above = max(announcer.epoch, life(other_boot_epoch, 1)) + 1
        announcer.own_id_heard(Announcement("n0", above, LINKS, 1, b""), made.now, is_ours=True)
        epochs.add(announcer.epoch)
    assert (len(epochs), codes(made)["n0"]) == (raises, ["duplicate_key"])


@pytest.mark.parametrize(
    ("address", "host"), [("192.0.2.1:5", "192.0.2.1"), ("[::1]:5", "::1"), ("a:signaling", ""), ("ws://vps:80", ""), ("", "")]
)
def test_host_is_shown_without_its_port(address: str, host: str) -> None:
    assert host_of(address) == host
