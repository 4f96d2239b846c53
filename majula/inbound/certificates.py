"""Load the certificate of a listener, or say why it cannot be used. Both functions block."""

from __future__ import annotations

import ssl
from pathlib import Path

from majula.config.files import unusable
from majula.errors import ConfigError


def server_context(cert_file: str, key_file: str) -> ssl.SSLContext:
    """TLS 1.2 or newer with this certificate, for HTTP/1.1 and the native port. Reads two small files.

    Raises:
        ConfigError: a file cannot be read, they do not belong together, or others than its owner may read the key.
    """
    if unreadable := unusable(Path(cert_file), is_secret=False) or unusable(Path(key_file), is_secret=True):
        raise ConfigError(unreadable)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    # TLS 1.2 only: a client that renegotiates again and again would keep the gateway busy.
    context.options |= ssl.OP_NO_RENEGOTIATION
    context.set_alpn_protocols(["http/1.1"])
    try:
        # A passphrase is not asked for on the terminal: the empty one does not open the key.
        context.load_cert_chain(cert_file, key_file, password="")
    except OSError as error:  # ssl.SSLError is one
        reason = getattr(error, "reason", None) or error.strerror or "no key and certificate that belong together"
        raise ConfigError(f"the certificate {cert_file} with the key {key_file} cannot be used: {reason}") from error
    return context


def why_unusable(cert_file: str, key_file: str) -> str:
    """Return why `server_context` refuses these files, or an empty text if it accepts them."""
    try:
        server_context(cert_file, key_file)
    except ConfigError as error:
        return error.message
    return ""
