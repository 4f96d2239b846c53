"""An authority, and an operator's certificate files."""

from __future__ import annotations

import ssl
from pathlib import Path

import pytest
import trustme


class Operator:
    """Files as an operator keeps them, and a client's trust in them."""

    def __init__(self, directory: Path, authority: trustme.CA, name: str = "own") -> None:
        self.cert_file, self.key_file = str(directory / f"{name}.crt"), str(directory / f"{name}.key")
        self._authority = authority
        self.issue()

    def issue(self) -> None:
        """A certificate and its key, the key for its owner alone."""
        issued = self._authority.issue_cert("localhost", "127.0.0.1")
        Path(self.cert_file).write_bytes(b"".join(blob.bytes() for blob in issued.cert_chain_pems))
        Path(self.key_file).write_bytes(issued.private_key_pem.bytes())
        Path(self.key_file).chmod(0o600)

    def context(self) -> ssl.SSLContext:
        """The TLS context of a client that trusts the authority."""
        context = ssl.create_default_context()
        self._authority.configure_trust(context)
        return context


@pytest.fixture(scope="module")
def authority() -> trustme.CA:
    return trustme.CA()


@pytest.fixture
def operator(tmp_path: Path, authority: trustme.CA) -> Operator:
    return Operator(tmp_path, authority)
