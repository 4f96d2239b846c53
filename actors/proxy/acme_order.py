"""A program that orders one certificate with certbot's `acme` library. It reads an `Order`, and writes an `OrderResult`.

It is a process of its own because the library blocks, cannot be cancelled, and is needed for seconds at a time. The steps of
an order (RFC 8555, 7.4) are taken here, because the library's own polling mostly ignores `Retry-After` and cannot be continued.
"""

from __future__ import annotations

import signal
import sys
import time
from pathlib import Path
from typing import Any

import msgspec
import requests
from acme import challenges, client, crypto_util, errors, messages
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key
from josepy import errors as jose_errors
from josepy.interfaces import JSONDeSerializable
from josepy.jwa import ES256
from josepy.jwk import JWK, JWKEC
from msgspec.structs import replace
from requests.adapters import HTTPAdapter

from majula.api.tls import verifying_context
from majula.proxy.acme import NOT_COMPLETED, Order, OrderResult, Unfinished, read_retry_after
from majula.storage import read_file, write_file
from majula.system.linux import signal_at_end_of_parent

_REQUEST_S = 20
_POLL_S = 1.0
_MAX_SLEEP_S = 10.0  # a longer pause ends the process: it must outlast a restart, and other hosts wait for their turn


class _VerifyingAdapter(HTTPAdapter):
    """Gives each pool of connections a `verifying_context`. urllib3 would make its own, which is strict."""

    def cert_verify(self, conn: Any, url: str, verify: Any, cert: Any) -> None:
        super().cert_verify(conn, url, verify, cert)  # chooses the authorities: `ca_file`, REQUESTS_CA_BUNDLE or certifi's
        if conn.scheme == "https" and "ssl_context" not in conn.conn_kw:
            context = conn.conn_kw["ssl_context"] = verifying_context(conn.ca_certs, conn.ca_cert_dir)
            context.hostname_checks_common_name = False  # as urllib3 has it


class _ComeBackLater(Exception):
    """The authority is working on the order, and has asked for a long pause."""


def place(order: Order) -> OrderResult:
    """The certificate, or why there is none."""
    return _Ordering(order).run()


class _Ordering:
    """One conversation with the authority."""

    def __init__(self, order: Order) -> None:
        self._order = order
        self._placed = order.unfinished
        self._deadline = time.monotonic() + order.timeout_s
        self._is_logged_in = False
        self._status = 200  # of the last response
        self._retry_after_s = 0.0  # likewise
        self._proofs: set[Path] = set()

    def run(self) -> OrderResult:
        try:
            self._connect()
            result = OrderResult(pem=self._obtain())
        except _ComeBackLater:
            result = OrderResult(retry_after_s=self._retry_after_s, unfinished=self._placed)
        except (errors.Error, jose_errors.Error, OSError, ValueError, KeyError) as error:
            result = self._failure(error)
        if result.unfinished is None:  # else the authority may still ask for them
            for file in self._proofs:
                file.unlink(missing_ok=True)
        return result

    def _failure(self, error: Exception) -> OrderResult:
        is_busy = self._status == 429 or self._status >= 500
        if is_busy and isinstance(error, errors.ClientError):  # a page of a load balancer, or an answer to HEAD
            reason = f"the authority is not available (HTTP {self._status})"
        else:
            reason = _reason(error, self._order)
        if self._status < 400 or not self._retry_after_s:
            return OrderResult(error=reason)
        # A limit that an order meets may be that of its host alone.
        is_for_all = self._status == 503 or not self._is_logged_in
        unfinished = self._placed if is_busy else None
        return OrderResult(error=reason, retry_after_s=self._retry_after_s, is_for_all=is_for_all, unfinished=unfinished)

    def _note(self, response: requests.Response, **_: Any) -> None:
        headers = response.headers
        self._status = response.status_code
        self._retry_after_s = read_retry_after(headers.get("Retry-After", ""), headers.get("Date", ""), time.time())

    def _connect(self) -> None:
        network = client.ClientNetwork(_account_key(self._order), alg=ES256, user_agent="majula", timeout=_REQUEST_S)
        network.verify_ssl = self._order.ca_file or True  # type: ignore[assignment]  # `requests` takes a path too
        network.session.mount("https://", _VerifyingAdapter())
        network.session.hooks["response"].append(self._note)
        self._authority = client.ClientV2(client.ClientV2.get_directory(self._order.directory, network), network)
        _log_in(self._authority, self._order.email)
        self._is_logged_in = True

    def _post(self, url: str, content: JSONDeSerializable | None = None) -> requests.Response:
        """Send a signed request. Without content, it reads the resource."""
        return self._authority.net.post(url, content, new_nonce_url=self._authority.directory["newNonce"])

    def _pause(self) -> None:
        """Sleep between two polls. Raises _ComeBackLater, and the library's TimeoutError."""
        if self._retry_after_s > _MAX_SLEEP_S:
            raise _ComeBackLater
        time.sleep(max(self._retry_after_s, _POLL_S))
        if time.monotonic() > self._deadline:
            raise errors.TimeoutError

    def _obtain(self) -> str:
        former_key = _former_key(self._order)
        if self._placed is None:
            host = messages.Identifier(typ=messages.IDENTIFIER_FQDN, value=self._order.host)
            response = self._post(self._authority.directory["newOrder"], messages.NewOrder(identifiers=[host]))
            self._placed = Unfinished(response.headers["Location"], time.time(), "" if former_key else _new_key().decode())
        else:
            response = self._post(self._placed.url)
        key = self._placed.key.encode() or former_key
        if not key:
            raise errors.Error("the key of the unfinished order was deleted")
        state = messages.Order.from_json(response.json())
        if not self._placed.is_finalized:
            for url in state.authorizations or ():
                self._prove(url)
            state = self._finalize(state, key)
            self._placed = replace(self._placed, is_finalized=True)
        while state.status != messages.STATUS_VALID or not state.certificate:
            if state.status == messages.STATUS_INVALID:
                raise errors.IssuanceError(state.error) if state.error else errors.Error("the authority has cancelled the order")
            self._pause()
            state = messages.Order.from_json(self._post(self._placed.url).json())
            if state.status == messages.STATUS_READY:
                state = self._finalize(state, key)
        return f"{self._post(state.certificate).text}\n{key.decode()}"

    def _prove(self, url: str) -> None:
        """Return when this authorization is valid. It is so at once if the authority remembers an earlier proof."""
        authorization = messages.Authorization.from_json(self._post(url).json())
        if authorization.status == messages.STATUS_PENDING:
            self._answer(authorization)
        while authorization.status == messages.STATUS_PENDING:
            self._pause()
            authorization = messages.Authorization.from_json(self._post(url).json())
        if authorization.status != messages.STATUS_VALID:
            raise errors.ValidationError([messages.AuthorizationResource(body=authorization, uri=url)])

    def _answer(self, authorization: messages.Authorization) -> None:
        offered = next((one for one in authorization.challenges if isinstance(one.chall, challenges.HTTP01)), None)
        if offered is None:
            raise errors.Error("the authority does not offer the challenge HTTP-01")
        response, proof = offered.response_and_validation(self._authority.net.key)
        file = Path(self._order.challenges, offered.chall.encode("token"))  # base64url, so it is a plain name
        self._proofs.add(file)
        write_file(file, proof.encode())
        if offered.status == messages.STATUS_PENDING:  # else it was answered before a pause
            demanded_s = self._retry_after_s
            self._post(offered.uri, response)
            self._retry_after_s = max(self._retry_after_s, demanded_s)

    def _finalize(self, state: messages.Order, key: bytes) -> messages.Order:
        request = messages.CertificateRequest(csr=x509.load_pem_x509_csr(crypto_util.make_csr(key, [self._order.host])))
        try:
            state = messages.Order.from_json(self._post(state.finalize, request).json())
        except messages.Error as error:
            if error.code != "orderNotReady":  # polling tells when it is ready
                raise
        return state


def _new_key() -> bytes:
    return ec.generate_private_key(ec.SECP256R1()).private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def _account_key(order: Order) -> JWK:
    """Read or create the key of the account.

    It is stored before its first use: an address may open only 10 accounts in 3 hours.
    """
    file = Path(order.account_file)
    if not read_file(file):
        write_file(file, _new_key())
    key = JWK.load(read_file(file))
    if not isinstance(key, JWKEC):
        raise errors.Error(f"{file} is damaged: restore it, or delete it for a new account")
    return key


def _former_key(order: Order) -> bytes:
    """The key of the former certificate.

    A renewal keeps the key: nginx reads certificate and key one after the other, and the file may be replaced in between.
    """
    try:
        key = load_pem_private_key(read_file(Path(order.former_file)), None)
    except ValueError, TypeError:  # it is missing or damaged
        return b""
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def _log_in(authority: client.ClientV2, email: str) -> None:
    """Log in.

    The authority finds the account by its key, or opens one. So an authority that has lost its accounts does no harm.
    """
    wanted = messages.NewRegistration.from_data(email=email, terms_of_service_agreed=True)
    try:
        authority.new_account(wanted)
    except errors.ConflictError as known:
        account = authority.query_registration(messages.RegistrationResource(uri=known.location, body=messages.Registration()))
        if account.body.contact and account.body.contact != wanted.contact:
            authority.update_registration(account, account.body.update(contact=wanted.contact))


def _reason(error: Exception, order: Order) -> str:
    if isinstance(error, errors.ValidationError):
        failed = error.failed_authzrs[0].body
        problems = [_in_words(challenge.error) for challenge in failed.challenges or () if challenge.error]
        why = "; ".join(problems) or failed.status.name
        advice = f"port 80 of {order.host} must lead to proxy.http of this node"
        if others := " or ".join(order.other_servers):
            advice += f", or to {others}, which then must be up, use --acme, and serve this host too"
        return f"the authority could not verify the host ({why}): {advice}"
    if isinstance(error, errors.IssuanceError):
        error = error.error
    if isinstance(error, messages.Error):
        return f"the authority has refused ({_in_words(error)})"
    if isinstance(error, errors.TimeoutError):
        return NOT_COMPLETED
    if isinstance(error, requests.JSONDecodeError | errors.ClientError | jose_errors.DeserializationError | KeyError):
        return f"{order.directory} does not answer as an ACME directory: {error}"
    if isinstance(error, requests.RequestException):
        cause: BaseException = error
        while inner := cause.__cause__ or cause.__context__:
            cause = inner
        advice = "; proxy.acme.ca_file names a private authority" if isinstance(error, requests.exceptions.SSLError) else ""
        return f"{order.directory} cannot be reached: {cause}{advice}"
    return str(error)


def _in_words(error: messages.Error) -> str:
    kind = error.typ.rpartition(":")[2]
    return f"{kind}: {error.detail}" if error.detail else str(kind)


if __name__ == "__main__":
    signal_at_end_of_parent(signal.SIGKILL)
    sys.stdout.buffer.write(msgspec.json.encode(place(msgspec.json.decode(sys.stdin.buffer.read(), type=Order))))
