"""A role hears of a renewal between the requests of the old token and those of the new one."""

import asyncio

import msgspec

from majula import roles
from majula.actors.gateway.admission import SessionAdmission
from majula.actors.gateway.captures import GatewayCaptures
from majula.auth import TokenEntry, digest_of, make_token
from majula.auth.book import encode_entry
from majula.election.operations import JOIN, ElectionJoinRequest
from majula.gateway.exchange import Exchange
from majula.gateway.operations import RENEW, SessionRenewRequest
from majula.gateway.session import ConnectRequest
from majula.gateway.settings import GatewaySettings
from majula.messages.operations import OperationRequest, SessionRenewed
from majula.wire.headers import MSGPACK, Request
from tests.local_gateway import LocalGateway, LocalTables


class Gateway(LocalGateway):
    """What the admission needs of its actor. `sent` has the messages to the election actor."""

    role = "gateway:1"
    incarnation = 1

    def __init__(self):
        super().__init__(GatewaySettings(port=1))
        self.switch.accounts.is_open = False
        self.sent = []
        self.tables = LocalTables(self)
        self.captures = GatewayCaptures(self, self.settings)
        self.admission = SessionAdmission(self)
        self.switch.renewals.begin = self.admission.renew

    def send_role(self, role, message):
        if role == roles.ELECTION_GROUP:
            self.sent.append(message)
        return True

    def send_requests(self):
        for role, request in self.switch.local_requests.take():
            self.send_role(role, request)

    def arm_at(self, deadline):
        """No deadline passes."""

    def new_token(self, name):
        token = make_token(name.encode().ljust(32)).reveal()
        self.switch.accounts.update({digest_of(token): encode_entry(TokenEntry(name, ("*:*",), ("*",)))}, ())
        return token

    def request(self, session, number, operation, request):
        header = Request(number, operation.name, MSGPACK)
        self.switch.client_ingress.submit(session, header, msgspec.msgpack.encode(request), self.loop.time())


async def test_the_news_has_left_in_the_turn_that_makes_the_answer():
    gateway = Gateway()
    identity = gateway.switch.accounts.identify(gateway.new_token("old"), "127.0.0.1", gateway.loop.time())
    session = await gateway.admission.admit(Exchange(gateway.switch), ConnectRequest("native", identity, "phone"))
    gateway.request(session, 1, JOIN, ElectionJoinRequest("night", candidate="c"))
    gateway.request(session, 2, RENEW, SessionRenewRequest(gateway.new_token("new")))

    await asyncio.sleep(0)

    # An event stream can write the answer in this very turn, and the client's next request can leave in the next one.
    assert session.who == "new"
    assert [type(message) for message in gateway.sent] == [OperationRequest, SessionRenewed]
    gateway.close()
