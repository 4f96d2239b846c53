"""The authorities that `https` targets are verified with. Part of the proxy manager; everything here blocks.

nginx before 1.27.2 parses its file of authorities once for each location, and the system's file takes some 40 ms. So a long file
becomes a folder as `openssl rehash` makes it, in which OpenSSL looks up only the authority that a handshake needs.
"""

from __future__ import annotations

import re
import shutil
import ssl
import subprocess
import tempfile
from datetime import UTC, datetime
from hashlib import sha256
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding

from majula.proxy.certificates import as_ascii, read_chain
from majula.proxy.entries import service_of
from majula.proxy.operations import Proxy

_PEM = re.compile(rb"-----BEGIN ((?:TRUSTED )?CERTIFICATE)-----[^-]*-----END \1-----")
_SHORT = 2  # certificates of a file that nginx gets as it is
_REHASH_S = 30.0


class Authorities:
    """The last usable content of `proxy.ca_file`, or of the system's file. nginx reads only copies, named after their content.

    Attributes:
        file: the copy for `proxy_ssl_trusted_certificate`; empty: nothing was read yet.
        folder: where OpenSSL looks instead; empty: `file` has all.
        whole: a file with all of them, for the health checks.
        problem: why the present content is not used.
    """

    def __init__(self, nginx_folder: Path) -> None:
        self._root = nginx_folder / "authorities"
        self._source = ""
        self._content: bytes | None = None
        self.file = self.folder = self.whole = self.problem = ""

    def read(self, ca_file: str) -> None:
        """Read the file again. Without any usable content no target is trusted, and nginx still takes other changes.

        Raises:
            OSError: the copies cannot be written.
        """
        source = ca_file or ssl.get_default_verify_paths().cafile or "/etc/ssl/certs/ca-certificates.crt"
        try:
            content = Path(source).read_bytes()
            blocks = _blocks(content) if content != self._content else []
        except (OSError, ValueError) as error:
            reason = error.strerror if isinstance(error, OSError) else error
            self.problem = f"the authorities of https targets in {source} cannot be used: {reason}"
            if source != self._source:
                self._copy([_nobody()])
                self._source = source
                self._content = None
            return
        if blocks:
            self._copy(blocks)
        self._source = source
        self._content = content
        self.problem = ""

    def remove_old_copies(self, served_file: str) -> None:
        """Delete the copies that are not in use. served_file: the `file` with which nginx runs."""
        for folder in self._root.glob("*"):
            if not any(Path(file).is_relative_to(folder) for file in (self.file, served_file)):
                shutil.rmtree(folder, ignore_errors=True)

    def _copy(self, blocks: list[bytes]) -> None:
        whole = b"".join(blocks)
        folder = self._root / sha256(whole).hexdigest()[:16]
        if not folder.exists():
            self._root.mkdir(exist_ok=True)
            with tempfile.TemporaryDirectory(dir=self._root) as temporary:
                (made := Path(temporary, "made")).mkdir()
                (made / "all.pem").write_bytes(whole)
                if len(blocks) > _SHORT and not _split(blocks, made / "each"):
                    shutil.rmtree(made / "each", ignore_errors=True)
                made.rename(folder)
        is_split = (folder / "each").exists()
        self.whole = str(folder / "all.pem")
        self.file = str(folder / "each/0.pem") if is_split else self.whole
        self.folder = str(folder / "each") if is_split else ""


def needs_authorities(proxy: Proxy) -> bool:
    return proxy.verify and service_of(proxy.targets[0].url).scheme == "https"


def _blocks(content: bytes) -> list[bytes]:
    """The certificates of a file, each as PEM. Raises ValueError."""
    text = as_ascii(content)
    found = [one[0] + b"\n" for one in _PEM.finditer(text)]
    if not found:
        return [one.public_bytes(Encoding.PEM) for one in read_chain(content)]
    with tempfile.NamedTemporaryFile() as file:  # `cadata` does not take a TRUSTED CERTIFICATE
        file.write(b"".join(found))
        file.flush()
        try:
            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(file.name)
        except ssl.SSLError:
            raise ValueError("a certificate in it is damaged") from None
    return list(dict.fromkeys(found))


def _split(blocks: list[bytes], folder: Path) -> bool:
    """Write a hashed folder of certificates.

    False: there is no `openssl`, or no room. Then nginx gets the whole file, and is slower to load.
    """
    try:
        folder.mkdir()
        for number, block in enumerate(blocks):
            (folder / f"{number}.pem").write_bytes(block)
        subprocess.run(["openssl", "rehash", folder], capture_output=True, timeout=_REHASH_S, check=True)  # noqa: S603, S607
    except OSError, subprocess.SubprocessError:
        return False
    return any(folder.glob("*.0"))


def _nobody() -> bytes:
    """An authority whose key is thrown away. nginx does not verify without at least one."""
    key = Ed25519PrivateKey.generate()
    name = x509.Name.from_rfc4514_string("CN=nobody")
    now = datetime.now(UTC)
    made = x509.CertificateBuilder(name, name, key.public_key(), 1, now, now).sign(key, None)
    return made.public_bytes(Encoding.PEM)
