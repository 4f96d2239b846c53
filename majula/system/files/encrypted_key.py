"""Give OpenSSL a key on a system without files in memory. It reads keys only from files."""

from __future__ import annotations

import os
from contextlib import suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import ssl


def load_key(context: ssl.SSLContext, certificate: bytes, key: bytes) -> None:
    """Load a key by way of a temporary file. The key in it is encrypted, and the password never leaves the memory."""
    import tempfile  # noqa: PLC0415 - slow to import

    from cryptography.hazmat.primitives import serialization  # noqa: PLC0415 - a node without channels does not load it

    password = os.urandom(32).hex().encode()
    encrypted = serialization.load_pem_private_key(key, None).private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.BestAvailableEncryption(password)
    )
    descriptor, path = tempfile.mkstemp(".pem", "majula-")
    try:
        with open(descriptor, "wb") as file:
            file.write(certificate + encrypted)
        context.load_cert_chain(path, password=password)
    finally:
        with suppress(OSError):  # a virus scanner has it open, and it is of no use to anybody
            os.unlink(path)
