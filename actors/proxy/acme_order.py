"""A program that orders one certificate with certbot's `acme` library. It reads an `Order`, and writes an `OrderResult`.

It is a process of its own because the library blocks, cannot be cancelled, and is needed for seconds in two months.
"""

from __future__ import annotations

import signal
import sys
from datetime import datetime
from pathlib import Path
from typing import Any

import msgspec
import requests
from acme import challenges, client, crypto_util, errors, messages
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key
from josepy import errors as jose_errors
from josepy.jwa import ES256
from josepy.jwk import JWK, JWKEC
from requests.adapters import HTTPAdapter

from majula.actorsystem.process import signal_at_end_of_parent
from majula.api.tls import verifying_context
from majula.proxy.acme import Order, OrderResult
from majula.storage import read_file, write_file

_REQUEST_S = 20


class _VerifyingAdapter(HTTPAdapter):
    """Gives each pool of connections a `verifying_context`. urllib3 would make its own, which is strict from Python 3.13 on."""

    def cert_verify(self, conn: Any, url: str, verify: Any, cert: Any) -> None:
        super().cert_verify(conn, url, verify, cert)  # chooses the authorities: `ca_file`, REQUESTS_CA_BUNDLE or certifi's
        if conn.scheme == "https" and "ssl_context" not in conn.conn_kw:
            context = conn.conn_kw["ssl_context"] = verifying_context(conn.ca_certs, conn.ca_cert_dir)
            context.hostname_checks_common_name = False  # as urllib3 has it


def place(order: Order) -> OrderResult:
    """The certificate, or why there is none."""
    retry_after_s = 0.0

    def note_pause(response: requests.Response, **_: Any) -> None:
        nonlocal retry_after_s
        if not response.ok:
            until = client.ClientV2.retry_after(response, default=0)
            retry_after_s = max(0.0, until.timestamp() - datetime.now().timestamp())

    try:
        network = client.ClientNetwork(_account_key(order), alg=ES256, user_agent="majula", timeout=_REQUEST_S)
        network.verify_ssl = order.ca_file or True  # type: ignore[assignment]  # `requests` takes a path too
        network.session.mount("https://", _VerifyingAdapter())
        network.session.hooks["response"].append(note_pause)
        authority = client.ClientV2(client.ClientV2.get_directory(order.directory, network), network)
        _log_in(authority, order.email)
        return OrderResult(pem=_obtain(authority, order))
    except (errors.Error, jose_errors.Error, OSError, ValueError, KeyError) as error:
        return OrderResult(error=_reason(error, order), retry_after_s=retry_after_s)


def _new_key() -> bytes:
    return ec.generate_private_key(ec.SECP256R1()).private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def _account_key(order: Order) -> JWK:
    """It is stored before its first use: an address may open only 10 accounts in 3 hours."""
    file = Path(order.account_file)
    if not read_file(file):
        write_file(file, _new_key())
    key = JWK.load(read_file(file))
    if not isinstance(key, JWKEC):
        raise errors.Error(f"{file} is damaged: restore it, or delete it for a new account")
    return key


def _host_key(order: Order) -> bytes:
    """A renewal keeps the key: nginx reads certificate and key one after the other, and the file may be replaced in between."""
    try:
        key = load_pem_private_key(read_file(Path(order.former_file)), None)
    except (ValueError, TypeError):  # there is none, or it is damaged
        return _new_key()
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def _log_in(authority: client.ClientV2, email: str) -> None:
    """The authority finds the account by its key, or opens one. So an authority that has lost its accounts does no harm."""
    wanted = messages.NewRegistration.from_data(email=email, terms_of_service_agreed=True)
    try:
        authority.new_account(wanted)
    except errors.ConflictError as known:
        account = authority.query_registration(messages.RegistrationResource(uri=known.location, body=messages.Registration()))
        if account.body.contact and account.body.contact != wanted.contact:
            authority.update_registration(account, account.body.update(contact=wanted.contact))


def _obtain(authority: client.ClientV2, order: Order) -> str:
    key = _host_key(order)
    placed = authority.new_order(crypto_util.make_csr(key, [order.host]))
    proofs = []
    try:
        for authorization in placed.authorizations:
            if authorization.body.status == messages.STATUS_VALID:  # the authority remembers an earlier proof
                continue
            offered = next((one for one in authorization.body.challenges if isinstance(one.chall, challenges.HTTP01)), None)
            if offered is None:
                raise errors.Error("the authority does not offer the challenge HTTP-01")
            response, proof = offered.response_and_validation(authority.net.key)
            proofs.append(Path(order.challenges, offered.chall.encode("token")))  # base64url, so it is a plain name
            write_file(proofs[-1], proof.encode())
            authority.answer_challenge(offered, response)
        return f"{authority.poll_and_finalize(placed).fullchain_pem}\n{key.decode()}"
    finally:
        for file in proofs:
            file.unlink(missing_ok=True)


def _reason(error: Exception, order: Order) -> str:
    if isinstance(error, errors.ValidationError):
        said = "; ".join(_said(one.error) for failed in error.failed_authzrs for one in failed.body.challenges if one.error)
        return f"the authority could not verify the host ({said}): port 80 of {order.host} must lead to proxy.http of this node"
    if isinstance(error, errors.IssuanceError):
        error = error.error
    if isinstance(error, messages.Error):
        return f"the authority has refused ({_said(error)})"
    if isinstance(error, errors.TimeoutError):
        return "the authority has not completed the order in time"
    if isinstance(error, requests.JSONDecodeError | errors.ClientError | jose_errors.DeserializationError | KeyError):
        return f"{order.directory} does not answer as an ACME directory: {error}"
    if isinstance(error, requests.RequestException):
        cause: BaseException = error
        while inner := cause.__cause__ or cause.__context__:
            cause = inner
        advice = "; proxy.acme.ca_file names a private authority" if isinstance(error, requests.exceptions.SSLError) else ""
        return f"{order.directory} cannot be reached: {cause}{advice}"
    return str(error)


def _said(error: messages.Error) -> str:
    return f"{error.typ.rpartition(':')[2]}: {error.detail}"


if __name__ == "__main__":
    signal_at_end_of_parent(signal.SIGKILL)
    sys.stdout.buffer.write(msgspec.json.encode(place(msgspec.json.decode(sys.stdin.buffer.read(), type=Order))))
