"""Debian's pebble as an ACME authority on loopback. Its own name server answers 127.0.0.1 for every host."""

import asyncio
import contextlib
import json
import os
import shutil
import ssl
import subprocess
from datetime import UTC, datetime, timedelta

import aiohttp
import psutil
import pytest
import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from majula.storage import write_file
from tests.cluster.rigs.node_rig import free_ports
from tests.waiting import until

needs_pebble = pytest.mark.skipif(not shutil.which("pebble"), reason="needs lego and pebble")


@contextlib.asynccontextmanager
async def listening(command, ports, **environment):
    environment["PATH"] = os.environ["PATH"]
    process = await asyncio.create_subprocess_exec(*command.split(), env=environment, stdout=subprocess.DEVNULL)
    try:
        await until(lambda: {one.laddr.port for one in psutil.Process(process.pid).net_connections()} >= set(ports))
        yield
    finally:
        process.kill()
        await process.wait()


def age(file, host):
    """Replace the certificate by one with the same key, near its end."""
    key, now = serialization.load_pem_private_key(file.read_bytes(), None), datetime.now(UTC)
    name = x509.Name.from_rfc4514_string("CN=old")
    old = x509.CertificateBuilder(name, name, key.public_key(), 1, now - timedelta(days=61), now + timedelta(days=29))
    old = old.add_extension(x509.SubjectAlternativeName([x509.DNSName(host)]), critical=False).sign(key, hashes.SHA256())
    key_text = file.read_bytes().partition(b"-----BEGIN PRIVATE")
    write_file(file, old.public_bytes(serialization.Encoding.PEM) + key_text[1] + key_text[2])


class Pebble:
    """settings: the value of `proxy.acme`. trust: verifies the certificates that it issues."""

    @contextlib.asynccontextmanager
    async def running(self, folder, http_port, lifetime_s=90 * 86_400, *, remembers_proofs=True):
        ports = free_ports(4)
        directory, roots, dns, self._names = (f"127.0.0.1:{port}" for port in ports)
        authority = trustme.CA()
        authority.cert_pem.write_to_path(folder / "pebble-ca.pem")
        authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(folder / "pebble.pem")
        options = {"listenAddress": directory, "managementListenAddress": roots, "httpPort": http_port}
        options |= {"certificate": f"{folder}/pebble.pem", "privateKey": f"{folder}/pebble.pem"}
        options |= {"certificateValidityPeriod": lifetime_s}
        (folder / "pebble.json").write_text(json.dumps({"pebble": options}))
        self.settings = {"email": "a@mail.test", "directory": f"https://{directory}/dir", "agree_tos": True}
        self.settings["ca_file"] = f"{folder}/pebble-ca.pem"
        names = f"pebble-challtestsrv -dns01={dns} -management={self._names} -http01= -https01= -tlsalpn01= -defaultIPv6="
        steady = {
            "PEBBLE_VA_NOSLEEP": "1",
            "PEBBLE_WFE_NONCEREJECT": "0",
            "PEBBLE_AUTHZREUSE": "100" if remembers_proofs else "0",
        }
        async with (
            listening(names, ports[2:]),
            listening(f"pebble -config={folder}/pebble.json -dnsserver={dns}", ports[:2], **steady),
            aiohttp.ClientSession() as self._session,
        ):
            own = ssl.create_default_context(cafile=self.settings["ca_file"])
            async with self._session.get(f"https://{roots}/roots/0", ssl=own) as root:
                self.trust = ssl.create_default_context(cadata=await root.text())
            yield self

    async def point(self, host, address):
        """Let the name lead to this address alone."""
        for verb in ("clear-a", "add-a"):
            record = {"host": f"{host}.", "addresses": [address]}
            async with self._session.post(f"http://{self._names}/{verb}", json=record) as answer:
                assert answer.ok

    async def resolve(self, host, *, fails):
        url = f"http://{self._names}/{'set' if fails else 'clear'}-servfail"
        async with self._session.post(url, json={"host": f"{host}."}) as answer:
            assert answer.ok
