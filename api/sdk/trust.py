"""How a client verifies its gateway before it sends anything, and where it gets its token."""

from __future__ import annotations

import os
from collections.abc import Mapping
from ipaddress import ip_address
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec import Struct

from majula.api.sdk.address import Address
from majula.errors import InvalidRequest, MajulaError, Unauthorized
from majula.system.files import user_id
from majula.system.sockets import uid_of
from majula.wire.saved_text import decode_saved
from majula.wire.signed_tokens import SIGNED_CHARACTERS

if TYPE_CHECKING:
    import ssl  # loaded where it is used: a client on a Unix socket needs none of it

TOKEN_ENVIRONMENT = "MAJULA_TOKEN"  # noqa: S105  # the variable's name
PLAINTEXT_ENVIRONMENT = "MAJULA_PLAINTEXT"
_TOKEN_FILE_BYTES = 4 * SIGNED_CHARACTERS  # room for UTF-16, and for white space around the token
_PIN_DIGITS = 64


class Distrusted(Unauthorized):
    """The gateway could not be verified. Fatal at first; later the reason may be a certificate that is renewed too late."""


class UnknownCertificate(Distrusted):
    """The gateway's certificate is not signed by a trusted authority, or not valid for this name and time."""


class Trust(Struct, frozen=True):
    """The settings with which a client verifies its gateway.

    ca_file: A PEM file of the authorities that may have signed a gateway's certificate. By default, the system's authorities.
    pin: The SHA-256 of the gateway's certificate in hexadecimal, with or without colons. Only this certificate is accepted,
        whatever its authority, name and dates.
    server_name: The name that the certificate must have. By default, the host of the address.
    node_user: The name or number of a further user whose process may answer at a `unix:` address, beside this user and root.
    plaintext: Allow the token without TLS to other machines. MAJULA_PLAINTEXT=1 allows it too.
    """

    ca_file: str = ""
    pin: str = ""
    server_name: str = ""
    node_user: str | int = ""
    plaintext: bool = False

    def digest(self) -> bytes:
        """The pin as bytes; empty without a pin.

        Raises:
            InvalidRequest: the pin is not a SHA-256.
        """
        digits = self.pin.replace(":", "").lower()
        if not digits:
            return b""
        try:
            if len(digits) == _PIN_DIGITS:
                return bytes.fromhex(digits)
        except ValueError:
            pass  # refused below
        raise InvalidRequest("a pin is the SHA-256 of a certificate, 64 hexadecimal digits")


class Secret:
    """A secret that is not shown by `repr` or a traceback."""

    __slots__ = ("_value",)

    def __init__(self, value: str) -> None:
        self._value = value

    def reveal(self) -> str:
        """The secret."""
        return self._value

    @property
    def is_renewable(self) -> bool:
        """Whether `renew` may find another."""
        return False

    async def renew(self) -> None:
        """Refresh the secret before each connection. A fixed one stays as it is."""

    def note_accepted(self, token: str) -> None:
        """A gateway has accepted this token for the present session."""

    def end_of_login(self, error: MajulaError) -> MajulaError | None:
        """The error with which the client closes, if this failure shows that its user is no longer logged in."""
        return None

    def forget_fallback(self) -> bool:
        """A gateway has refused the token. True: it was an earlier one, used during an outage, and is not used again."""
        return False

    def __bool__(self) -> bool:
        return bool(self._value) or self.is_renewable

    def __repr__(self) -> str:
        return "Secret(***)" if self._value else "Secret()"


def read_token(given: str | None, environment: Mapping[str, str]) -> str:
    """The token: `given` itself, or read from `env:NAME` or `file:PATH`. None: MAJULA_TOKEN, in the same forms. Empty: no token.

    Raises:
        InvalidRequest: the variable or file does not exist, or the token is malformed. The message never contains it.
    """
    named = TOKEN_ENVIRONMENT if given is None else "the argument"
    if given is None:
        given = environment.get(TOKEN_ENVIRONMENT, "")
    if given.startswith("env:"):
        where = given.removeprefix("env:")
        if where not in environment:
            raise InvalidRequest(f"the environment variable {where}, which should have the token, is not set")
        text = environment[where]
    elif given.startswith("file:"):
        where = given.removeprefix("file:")
        try:
            with Path(where).expanduser().open("rb") as file:
                data = file.read(_TOKEN_FILE_BYTES + 1)
        except OSError as error:
            raise InvalidRequest(
                f"the file {where}, which should have the token, cannot be read: {error.strerror or error}"
            ) from None
        text = decode_saved(data, "replace")
        if len(data) > _TOKEN_FILE_BYTES or len(text.strip()) > SIGNED_CHARACTERS:
            raise InvalidRequest(f"the file {where} is too long: a token has at most {SIGNED_CHARACTERS} characters")
        if not text.strip():
            raise InvalidRequest(f"the file {where}, which should have the token, is empty")
    else:
        text = given
        where = named
    token = text.strip()
    if token[:1] in ("'", '"'):  # files of variables for containers keep them
        raise InvalidRequest(f"the token in {where} is malformed: remove the quotation marks around it")
    if not is_one_word(token):
        raise InvalidRequest(f"the token in {where} is malformed: a token is one word of visible ASCII")
    return token


def is_one_word(token: str) -> bool:
    """Whether a token can be part of an HTTP header, which takes visible ASCII only."""
    return token.isascii() and token.isprintable() and " " not in token


def check_plaintext(address: Address, token: Secret, trust: Trust, environment: Mapping[str, str]) -> None:
    """Refuse to send a token in clear text to another machine.

    Raises:
        InvalidRequest: a token, no TLS, and another machine.
    """
    is_allowed = trust.plaintext or environment.get(PLAINTEXT_ENVIRONMENT, "").strip().lower() in ("1", "true")
    if not token or is_allowed or address.is_encrypted or address.kind == "unix" or _is_loopback(address.host):
        return
    encrypted = {"tcp": "majulas", "websocket": "wss", "http": "https"}[address.kind]
    raise InvalidRequest(
        f"{address.text} would carry the token in clear text to another machine: use {encrypted}://. Where the network itself is"
        f" protected, allow it by {PLAINTEXT_ENVIRONMENT}=1, a command's --plaintext, or Trust(plaintext=True)"
    )


def tls_context(trust: Trust) -> ssl.SSLContext:
    """The TLS context of a client. With a pin it verifies nothing, and `check_certificate` compares the certificate instead.

    Raises:
        InvalidRequest: `ca_file` cannot be read, or the pin is malformed.
    """
    import ssl  # noqa: PLC0415  # as above

    from majula.api.tls import verifying_context  # noqa: PLC0415

    try:
        context = verifying_context(os.path.expanduser(trust.ca_file))
    except OSError as error:  # ssl.SSLError is one
        raise InvalidRequest(f"the authorities in {trust.ca_file} cannot be read: {error}") from None
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    if trust.digest():
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context


def unknown_certificate(address: Address, reason: str, trust: Trust) -> UnknownCertificate:
    """The error for a certificate that was not verified: OpenSSL's reason, which argument was used, and what to do."""
    advice = "see Trust.ca_file and Trust.pin"
    if trust.ca_file:
        advice = f"it was checked with ca_file={trust.ca_file!r}; see also Trust.pin"
    return UnknownCertificate(f"the certificate of {address.text} is not trusted: {reason}; {advice}")


def check_certificate(connection: ssl.SSLObject | None, trust: Trust) -> None:
    """Compare the gateway's certificate with the pin, where there is one.

    Raises:
        Distrusted: it is another.
    """
    wanted = trust.digest()
    if not wanted:
        return
    import hashlib  # noqa: PLC0415  # as above
    import hmac  # noqa: PLC0415

    certificate = connection.getpeercert(binary_form=True) if connection is not None else None
    found = hashlib.sha256(certificate or b"").digest()
    if not hmac.compare_digest(found, wanted):
        raise Distrusted(f"the gateway's certificate is not the pinned one; its SHA-256 is {found.hex()}")


def check_peer(uid: int, path: str, trust: Trust) -> None:
    """Verify the user of the process that serves a Unix socket: any user may listen in a directory such as `/tmp`.

    Raises:
        Distrusted: it is neither this user, nor root, nor `node_user`.
    """
    if uid not in {0, user_id(), _number_of(trust.node_user)}:
        raise Distrusted(
            f"the process at {path} belongs to user {uid}, not to you; if the node runs as that user, use Trust(node_user={uid})"
        )


def _number_of(user: str | int) -> int:
    if isinstance(user, int):
        return user
    if not user:
        return 0
    if user.isdecimal():
        return int(user)
    try:
        return uid_of(user)
    except KeyError:
        raise InvalidRequest(f"there is no user {user} on this machine") from None


def _is_loopback(host: str) -> bool:
    try:
        address = ip_address(host)
        return address.is_loopback or address.is_unspecified  # 0.0.0.0, which a node shows, leads to this machine
    except ValueError:
        return host == "localhost" or host.endswith(".localhost")
