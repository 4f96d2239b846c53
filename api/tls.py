"""The one maker of TLS contexts that verify a server, for the clients and for every role of a node."""

from __future__ import annotations

import os
import ssl

from majula.system.files import SPARE_AUTHORITIES


def verifying_context(ca_file: str | None = None, ca_folder: str | None = None) -> ssl.SSLContext:
    """A context that verifies the chain and the name of a server. It blocks while it reads the authorities.

    Python's default also demands the extensions of RFC 5280, which an authority of plain `openssl req -x509` lacks.
    nginx, curl and browsers accept such an authority, and so does this context.

    Args:
        ca_file, ca_folder: the authorities, in PEM or as `openssl rehash` lays them out; both empty: the system's.
    Raises:
        OSError: they cannot be read.
    """
    if not (ca_file or ca_folder) and os.path.isfile(SPARE_AUTHORITIES):
        usual = ssl.get_default_verify_paths()
        ca_file = None if usual.cafile or usual.capath else SPARE_AUTHORITIES
    context = ssl.create_default_context(cafile=ca_file or None, capath=ca_folder or None)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context
