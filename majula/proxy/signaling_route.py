"""The route by which nginx passes a public node's HTTPS port on to its signaling server (`majula.signaling.approaches`)."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from majula.proxy.certificates import Certificate
from majula.proxy.directives import Directive, Machine, block, line
from majula.signaling.approaches import PREFIX, WEB_SOCKET

ENVELOPE: Final = Certificate("envelope.crt", (), 0.0)
"""The certificate of a node that has none for its own name or address. Members check none, and browsers get nothing there."""

_UPSTREAM: Final = "signaling"
_LOCATION: Final = "/ signaling"  # the path of no proxy has a space


def signaling_upstream(machine: Machine) -> Directive:
    return block("upstream", _UPSTREAM, of=[line("server", f"unix:{machine.run_dir}/{WEB_SOCKET}")])


def signaling_route() -> Iterator[Directive]:
    """The route to signaling, for a `server` block. It applies before any location is chosen, so no site can take it.

    The headers of all proxies apply, and so `X-Real-IP` is that of the visitor whatever the visitor has sent.
    """
    yield line("rewrite", f"^{PREFIX}/", _LOCATION, "last")
    passing = [line("internal"), line("set", "$stripped", ""), line("proxy_pass", f"http://{_UPSTREAM}$request_uri")]
    unlogged = line("access_log", "off")  # no ban of visitors may shut out a member
    yield block("location", "=", _LOCATION, of=[*passing, unlogged])


def envelope_pem() -> bytes:
    """A new self-signed certificate with its key. It says nothing about the node. P-256, which every middlebox knows."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "invalid")])
    builder = x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number())
    builder = builder.not_valid_before(datetime(2000, 1, 1, tzinfo=UTC)).not_valid_after(datetime(9999, 12, 31, tzinfo=UTC))
    certificate = builder.sign(key, SHA256()).public_bytes(Encoding.PEM)
    return certificate + key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
