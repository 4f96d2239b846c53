"""Only so many claims of client ids are under way. The test plays the router."""

import asyncio

import pytest

from majula import roles
from majula.actors.gateway import admission
from majula.actors.gateway.captures import GatewayCaptures
from majula.gateway.accounts import ANYBODY
from majula.gateway.exchange import Exchange
from majula.gateway.session import ConnectRequest
from majula.gateway.settings import GatewaySettings
from majula.messages.routing import ClientIdClaim, Granted, Refused
from tests.local_gateway import LocalGateway, LocalTables
from tests.waiting import until


class Gateway(LocalGateway):
    """What the admission needs of its actor. `claims` has the numbers of the claims, by client id."""

    role = "gateway:1"
    incarnation = 1

    def __init__(self):
        super().__init__(GatewaySettings(port=1))
        self.claims = {}
        self.admissions = {}
        self.tables = LocalTables(self)
        self.captures = GatewayCaptures(self, self.settings)
        self.admission = admission.SessionAdmission(self)
        self.admission.role_changed(roles.ROUTER, is_running=True)

    def send_role(self, role, message):
        if isinstance(message, ClientIdClaim):
            self.claims[message.client_id] = message.request
        return True

    def arm_at(self, deadline):
        """No deadline passes."""

    async def arrive(self, client_id, reserve=None):
        request = ConnectRequest("native", ANYBODY, client_id, reserve=reserve)
        self.admissions[client_id] = self.spawn(self.admission.admit(Exchange(self.switch), request), name="admit")
        await asyncio.sleep(0)


@pytest.fixture
async def gateway(monkeypatch):
    """The clients a and b fill the window, and c and d wait."""
    monkeypatch.setattr(admission, "_MAX_OPEN_CLAIMS", 2)
    gateway = Gateway()
    for client_id in "abcd":
        await gateway.arrive(client_id)
    assert list(gateway.claims) == ["a", "b"]
    yield gateway
    gateway.close()


@pytest.mark.parametrize("outcome", ["granted", "refused", "abandoned"])
async def test_the_end_of_a_claim_lets_the_next_client_claim(gateway, outcome):
    if outcome == "granted":
        gateway.admission.receive(Granted(request=gateway.claims["a"]), "router")
    elif outcome == "refused":
        gateway.admission.receive(Refused(request=gateway.claims["a"], code="overloaded"), "router")
    else:
        gateway.admissions["a"].cancel()
    await until(lambda: "c" in gateway.claims)
    assert list(gateway.claims) == ["a", "b", "c"]


@pytest.mark.parametrize(("reserve", "overtakes"), [("command", True), ("role", True), ("program", False)])
async def test_only_commands_and_roles_overtake_the_crowd(gateway, reserve, overtakes):
    await gateway.arrive("own", reserve)
    assert ("own" in gateway.claims) == overtakes


async def test_all_waiting_clients_are_admitted_when_the_router_ends(gateway):
    gateway.admission.role_changed(roles.ROUTER, is_running=False)
    sessions = await asyncio.gather(*gateway.admissions.values())
    assert [session.client_id for session in sessions] == list("abcd")
