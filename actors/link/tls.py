"""TLS of a link. Part of the link actor.

TLS encrypts and shows that the listener has the key of its certificate. The nodes authenticate each other in the handshake
inside TLS, which is bound to that certificate.
"""

from __future__ import annotations

import ssl
from pathlib import Path

from majula.errors import ConfigError
from majula.inbound.certificates import ListenerCertificate
from majula.inbound.tls import TlsLayer
from majula.system import files
from majula.system.sockets import wake_for

_HEADER_BYTES = 5  # of a record; the last two are the length of its body (RFC 8446, 5.1)
_LONG_READ_BYTES = 32 << 10


class LinkTls(TlsLayer):
    """TLS on TCP that lets the process sleep until a record is complete.

    On a limited line a record arrives packet by packet, and waking for each would be most of the receiver's work. A part of a
    record cannot be decrypted, so no frame and no sign of life comes later by this.
    """

    _missing_bytes = 0  # of the body that has begun
    _begun_header = b""
    _wake_bytes = 1

    def data_received(self, data: bytes) -> None:
        super().data_received(data)
        self._follow_records(self._begun_header + data)
        # After a long read the rest has probably arrived, and the system call would be wasted.
        wake_bytes = self._missing_bytes if self._missing_bytes and len(data) < _LONG_READ_BYTES else 1
        if wake_bytes != self._wake_bytes and not self._below.is_closing():
            self._wake_bytes = wake_bytes
            wake_for(self._below.get_extra_info("socket"), wake_bytes)

    def _follow_records(self, data: bytes) -> None:
        at = self._missing_bytes
        size = len(data)
        while at + _HEADER_BYTES <= size:
            at += _HEADER_BYTES + (data[at + 3] << 8 | data[at + 4])
        self._missing_bytes = at - size if at > size else 0
        self._begun_header = data[at:]


class Certificate(ListenerCertificate):
    """The listener's certificate, from files or made from the node's key. New connections use the newest valid one.

    Args:
        own: PEM of the certificate and of its key, for a channel without files.
    """

    def __init__(self, cert_file: str, key_file: str, own: tuple[bytes, bytes]) -> None:
        super().__init__(cert_file, key_file)
        self._own = own
        self.der = b""

    def _read(self) -> ssl.SSLContext:
        try:
            context, self.der = self._load()
        except (OSError, ValueError) as error:  # ssl.SSLError is an OSError
            if isinstance(error, OSError) and error.filename:
                raise ConfigError(f"{error.filename} cannot be read: {error.strerror}") from error
            which = "made from the node's key" if self._files is None else " with the key ".join(self._files)
            raise ConfigError(f"the certificate {which} cannot be used: {getattr(error, 'reason', None) or error}") from error
        return context

    def _load(self) -> tuple[ssl.SSLContext, bytes]:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        # Each connection authenticates by the handshake inside TLS, so a resumed session gains nothing; a ticket costs 500 bytes.
        context.num_tickets = 0
        if self._files is None:
            files.load_key(context, *self._own)
            return context, _first(self._own[0].decode())
        cert_file, key_file = self._files
        with open(cert_file, encoding="ascii", errors="replace") as file:
            pem = file.read(1 << 20)
        if exposure := files.exposure_of_secret(Path(key_file)):
            raise ValueError(f"the key {key_file} can be read by others {exposure}")
        # The empty password keeps OpenSSL from asking for one on the terminal.
        context.load_cert_chain(cert_file, key_file, password="")
        return context, _first(pem)


def _first(pem: str) -> bytes:
    """DER of the first certificate in a PEM text."""
    begin = "-----BEGIN CERTIFICATE-----"
    end = "-----END CERTIFICATE-----"
    at = pem.find(begin)
    upto = pem.find(end, at)
    if at < 0 or upto < 0:
        raise ValueError("no certificate in PEM")
    return ssl.PEM_cert_to_DER_cert(pem[at : upto + len(end)] + "\n")


def client_context() -> ssl.SSLContext:
    """TLS 1.3 without verification of the certificate: the peer authenticates in the handshake inside TLS."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context
