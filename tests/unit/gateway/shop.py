"""A gateway that lists the issuer `shop`."""

import msgspec
from msgspec.structs import replace

from majula.auth import TokenEntry, digest_of, make_token
from majula.auth.book import encode_entry
from majula.gateway.operations import SessionRenewAnswer
from majula.gateway.settings import GatewayLimits
from majula.wire.headers import MSGPACK, Error, Request
from tests.signing import SHOP
from tests.unit.gateway.world import Node


class Shop(Node):
    def __init__(self, issuer=SHOP, **limits):
        super().__init__(limits=GatewayLimits(**limits))
        (self.switch,) = self.switches
        self.switch.accounts.is_open = False
        self.list(issuer)

    def list(self, *issuers):
        self.switch.apply_settings(replace(self.settings(1), token_issuers=issuers))
        self.switch.tokens.end_signed_sessions(self.now)

    def identify(self, token):
        return self.switch.accounts.identify(token, "127.0.0.1", self.now)

    def tab(self, token, client_id="shop.ann.1"):
        return self.client(client_id, identity=self.identify(token))

    def stored(self, name, *scopes):
        token = make_token(name.encode().ljust(32)).reveal()
        self.switch.accounts.update({digest_of(token): encode_entry(TokenEntry(name, scopes, ("*",)))}, ())
        return token


def ask_renewal(client, token, node=""):
    client.send(Request(9, "sessions.renew", MSGPACK, node), msgspec.msgpack.encode({"token": token}))
    return client.frames()


def renew(client, token, node=""):
    """The answer, or the code of the refusal."""
    header, body = ask_renewal(client, token, node)[-1]
    return header.code if isinstance(header, Error) else msgspec.msgpack.decode(body, type=SessionRenewAnswer)
