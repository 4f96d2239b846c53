"""Load the certificate of a listener, again when its files change, or say why it cannot be used. All that reads files blocks."""

from __future__ import annotations

import ssl
from pathlib import Path

from majula.config.files import secret_signature, unusable
from majula.errors import ConfigError


class ListenerCertificate:
    """The newest valid certificate in a listener's files. While only one of the two files is replaced, the former pair stays."""

    def __init__(self, cert_file: str, key_file: str) -> None:
        self._files = (cert_file, key_file) if cert_file else None
        self._stamp: tuple[object, ...] | None = None
        self.context: ssl.SSLContext | None = None
        """The TLS context of the listener. None: there is no valid certificate, so no connection is accepted."""
        self.problem = ""
        """Why the newest files are not used; empty: they are."""

    @property
    def has_files(self) -> bool:
        """Whether the certificate comes from files, which may change."""
        return self._files is not None

    def set_files(self, cert_file: str, key_file: str) -> None:
        """Use other files; `reload` reads them."""
        paths = (cert_file, key_file) if cert_file else None
        if paths != self._files:
            self._files = paths
            self._stamp = None

    def reload(self) -> bool:
        """Read the files if they have changed, or could not be used. Returns whether they or the problem have changed."""
        stamp = tuple(map(secret_signature, self._files or ()))  # first: a change during the read is seen the next time
        if stamp == self._stamp and not self.problem:
            return False
        former = self._stamp, self.problem
        self._stamp = stamp
        try:
            self.context = self._read()
            self.problem = ""
        except ConfigError as error:
            self.problem = error.message
        return (self._stamp, self.problem) != former

    def _read(self) -> ssl.SSLContext | None:
        """The context of a gateway; other listeners have their own. Raises ConfigError."""
        return None if self._files is None else server_context(*self._files)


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
