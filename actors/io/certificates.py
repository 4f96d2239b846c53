"""The check of a listener's certificate, before its port is opened."""

from __future__ import annotations

import ssl
from pathlib import Path

from majula.config.files import unusable


def why_unusable(cert_file: str, key_file: str) -> str:
    """Why no handshake can be made with these files, or the key is not private; empty: they are right. It blocks."""
    if reason := unusable(Path(cert_file), is_secret=False) or unusable(Path(key_file), is_secret=True):
        return reason
    try:
        # The empty password keeps OpenSSL from asking for one on the terminal.
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(cert_file, key_file, password="")
    except OSError as error:  # ssl.SSLError is one
        reason = getattr(error, "reason", None) or error.strerror or "no key and certificate that belong together"
        return f"the certificate {cert_file} with the key {key_file} cannot be used: {reason}"
    return ""
