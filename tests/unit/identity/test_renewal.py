"""Who gets a new certificate and when, also after an upgrade or a restore of the authority."""

from __future__ import annotations

import json
import secrets
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from majula.errors import NotFound, Unauthorized, Unavailable
from majula.identity.certificate import CertificateError, check, issuer_node_of, read_certificate
from majula.identity.decisions import Decision, IdentityDecisions
from majula.identity.files import REGISTER, init_authority, load_authority, load_identity, store_register
from majula.identity.invites import accept, join_request
from majula.identity.keys import NodeKeys
from majula.identity.known import KnownKeys
from majula.identity.operations import ConfirmRequest, ForgetRequest, InviteRequest, RenewRequest
from majula.identity.renewal import RenewalSchedule, accept_renewal, renew_answer, renew_request
from majula.identity.settings import IdentitySettings

from .people import ANN, DAY_S, EVE, NOW

LATER = NOW + 50 * DAY_S


class Cluster:
    """An authority with its files, and its member ann."""

    def __init__(self, data_dir: Path) -> None:
        self.data_dir = data_dir
        self.key = init_authority(data_dir, "vps", secrets.token_bytes, NOW).keys.public
        self.restart()
        self.first = self.join(self.invite(), "ann", ANN)

    def restart(self) -> None:
        identity = load_identity(IdentitySettings(node_id="vps", data_dir=str(self.data_dir)), secrets.token_bytes)
        self.decisions = IdentityDecisions("vps", identity, load_authority(self.data_dir), secrets.token_bytes)

    def store[A](self, decision: Decision[A]) -> A:
        if decision.register is not None:
            store_register(self.data_dir, decision.register)
        self.decisions.stored(decision)
        return decision.answer

    def invite(self) -> str:
        return self.store(self.decisions.invite(InviteRequest(), NOW)).secret

    def join(self, invite: str, node_id: str, keys: NodeKeys) -> tuple[bytes, bytes]:
        request = join_request(invite, node_id, keys, bytes(32))
        return accept(invite, request, self.store(self.decisions.join(request, "", NOW)), NOW)

    def forget(self, node_id: str) -> None:
        self.store(self.decisions.forget(ForgetRequest(node_id), KnownKeys("vps")))

    def request(self, node_id: str = "ann", keys: NodeKeys = ANN) -> RenewRequest:
        return renew_request(node_id, keys, self.key, secrets.token_bytes(32))

    def renew(self, now: float = LATER) -> tuple[bytes, bytes]:
        request = self.request()
        return accept_renewal(request, self.store(self.decisions.renew(request, now)), now)

    def refusal(self, request: RenewRequest) -> object:
        with pytest.raises(Unauthorized) as refused:
            self.decisions.renew(request, LATER)
        return refused.value.detail["reason"]


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    return Cluster(tmp_path / "data")


def test_member_renews_long_after_its_expiry_and_a_restart_voids_nothing(cluster: Cluster) -> None:
    invite = cluster.invite()
    cluster.restart()
    certificate, _ = cluster.renew(NOW + 400 * DAY_S)
    assert read_certificate(certificate).expires_at == NOW + 490 * DAY_S
    assert issuer_node_of(certificate) == "vps"
    cluster.join(invite, "eve", EVE)


def test_only_the_registered_key_renews(cluster: Cluster) -> None:
    assert cluster.refusal(cluster.request("ann", EVE)) == "not_member"
    assert cluster.refusal(cluster.request("vps", ANN)) == "not_member"
    assert cluster.refusal(replace(cluster.request("ann", EVE), key=ANN.public.hex())) == "wrong_signature"
    assert cluster.refusal(renew_request("ann", ANN, EVE.public, bytes(32))) == "other_cluster"
    cluster.forget("ann")
    assert cluster.refusal(cluster.request()) == "not_member"


def test_repeated_request_writes_nothing(cluster: Cluster) -> None:
    cluster.renew()
    again = cluster.decisions.renew(cluster.request(), LATER + 60)
    assert (again.register, again.audited) == (None, None)


def test_recorded_or_forged_answer_is_not_accepted(cluster: Cluster) -> None:
    recorded = cluster.decisions.renew(cluster.request(), LATER).answer
    request = cluster.request()
    for answer in (recorded, renew_answer(request, EVE, recorded.certificate, recorded.authority)):
        with pytest.raises(CertificateError, match="not from this mesh"):
            accept_renewal(request, answer, LATER)


@pytest.mark.parametrize("years", [6, 11, -1])
def test_root_that_is_old_expired_or_from_the_future_is_made_anew_and_reaches_members(cluster: Cluster, years: int) -> None:
    now = NOW + years * 365 * DAY_S
    own, root = cluster.store(cluster.decisions.renew_own(now))
    cluster.decisions.certificates_stored(own, root)
    assert RenewalSchedule(own, cluster.first[1]).due_in_s(now) == 0
    assert RenewalSchedule(*cluster.renew(now)).due_in_s(now) == 45 * DAY_S
    check(cluster.first[0], root, node_id="ann", key=ANN.public, now_wall_s=NOW)


def test_member_takes_a_certificate_that_has_not_begun_by_its_clock_but_no_expired_one(cluster: Cluster) -> None:
    request = cluster.request()
    answer = cluster.decisions.renew(request, LATER).answer
    assert read_certificate(accept_renewal(request, answer, 30.0)[0]).not_before == LATER
    with pytest.raises(CertificateError, match="set the wrong one"):
        accept_renewal(request, answer, LATER + 90 * DAY_S)


def test_authority_whose_clock_is_not_set_issues_nothing(cluster: Cluster) -> None:
    decisions, joining = cluster.decisions, join_request(cluster.invite(), "eve", EVE, bytes(32))
    for attempt in (
        lambda: decisions.renew(cluster.request(), 30.0),
        lambda: decisions.renew_own(30.0),
        lambda: decisions.join(joining, "", 30.0),
        lambda: decisions.invite(InviteRequest(), 30.0),
    ):
        with pytest.raises(Unavailable, match="the clock of the authority vps is not set"):
            attempt()


def test_members_of_a_former_version_renew_once_confirmed_and_expired_ones_only_by_name(cluster: Cluster) -> None:
    members = {"ann": {"key": ANN.public.hex(), "expires_at": LATER + 1}, "eve": {"key": EVE.public.hex(), "expires_at": NOW}}
    (cluster.data_dir / REGISTER).write_text(json.dumps({"version": 1, "invites": {}, "members": members}))
    cluster.restart()
    assert cluster.decisions.members_warning(NOW).startswith("ann, eve joined under a former version")
    assert cluster.refusal(cluster.request()) == "unconfirmed"
    answer = cluster.store(cluster.decisions.confirm(ConfirmRequest(unexpired=True), LATER))
    assert (answer.confirmed, [one.node for one in answer.waiting]) == (("ann",), ["eve"])
    cluster.restart()
    cluster.renew()
    assert cluster.refusal(cluster.request("eve", EVE)) == "unconfirmed"
    with pytest.raises(NotFound):
        cluster.decisions.confirm(ConfirmRequest(("eve", "typo")), LATER)
    cluster.store(cluster.decisions.confirm(ConfirmRequest(("eve",)), LATER))
    assert cluster.decisions.members_warning(LATER) == ""


@pytest.mark.parametrize("how", ["into an empty folder", "over the files", "the register alone"])
def test_restore_voids_invites_and_does_not_let_a_forgotten_key_renew(cluster: Cluster, tmp_path: Path, how: str) -> None:
    invite = cluster.invite()
    backup = shutil.copytree(cluster.data_dir, tmp_path / "backup")
    cluster.forget("ann")
    if how == "into an empty folder":
        shutil.rmtree(cluster.data_dir)
    if how == "the register alone":
        shutil.copy2(backup / REGISTER, cluster.data_dir / REGISTER)
    else:
        shutil.copytree(backup, cluster.data_dir, dirs_exist_ok=True)
    cluster.restart()
    cluster.invite()  # stores the register with a valid stamp
    cluster.restart()
    assert cluster.refusal(cluster.request()) == "unconfirmed"
    assert cluster.decisions.members_warning(NOW).startswith("ann joined")
    with pytest.raises(Unauthorized):
        cluster.join(invite, "eve", EVE)


def test_authority_and_member_report_an_overdue_renewal_two_weeks_ahead(cluster: Cluster) -> None:
    cluster.store(cluster.decisions.renew_own(LATER))
    schedule = RenewalSchedule(*cluster.first)
    assert (cluster.decisions.members_warning(NOW + 75 * DAY_S), schedule.expiry_event(NOW + 75 * DAY_S)) == ("", None)
    assert "no renewal from ann " in cluster.decisions.members_warning(NOW + 77 * DAY_S)
    event = schedule.expiry_event(NOW + 77 * DAY_S)
    assert event is not None and event.fields["days"] == "13"


def test_failing_renewal_of_a_metered_node_slows_down_to_five_minutes(cluster: Cluster) -> None:
    schedule = RenewalSchedule(*cluster.first, is_metered=True)
    for _ in range(12):
        schedule.failed("no route")
    assert schedule.pause_s(LATER) == 300


def test_failing_renewal_is_reported_once_slows_down_and_is_shown_until_it_succeeds(cluster: Cluster) -> None:
    schedule = RenewalSchedule(*cluster.first)
    attempts = [(schedule.failed("no route"), schedule.pause_s(LATER)) for _ in range(6)]
    assert attempts == [(True, 1), *((False, pause_s) for pause_s in (2, 4, 8, 15, 15))]
    assert schedule.problem(LATER).endswith("its renewal fails: no route (the authority is vps)")
    assert "other nodes refuse this one" in schedule.problem(NOW + 90 * DAY_S)
    schedule.renewed(*cluster.renew())
    assert schedule.problem(LATER) == ""
    assert schedule.pause_s(LATER + 50 * DAY_S) == 15  # a clock that is far ahead makes no busy loop
