"""Debian's nats-server on loopback, alone or as a cluster, to be killed, frozen and started again.

with NatsServers(tmp_path, jetstream=True) as servers:
    settings = {"servers": servers.urls}
    servers[0].kill()
    servers[0].start()
"""

from __future__ import annotations

import http.client
import json
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Self

import pytest
import trustme

from majula.testing.processes import free_ports
from tests.waiting import POLL_S, TIMEOUT_S

_HOST = "127.0.0.1"
_FORMING_S = 15  # a cluster forms within seconds, or not for a minute


class NatsServer:
    """One process. Its ports and its streams stay when it is started again; `settings` may be changed before that."""

    def __init__(self, folder: Path, ports: Sequence[int]) -> None:
        self.name = folder.name
        self.folder = folder
        self.port, self.monitor_port, self.cluster_port, self.mqtt_port, self.leaf_port = ports
        self.url = f"nats://{_HOST}:{self.port}"
        self.settings: dict[str, Any] = {
            "server_name": self.name,
            "listen": f"{_HOST}:{self.port}",
            "http": f"{_HOST}:{self.monitor_port}",
        }
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def pid(self) -> int:
        return self._process.pid

    @property
    def log(self) -> str:
        return (self.folder / "log").read_text()

    def start(self) -> None:
        """Return when it accepts clients."""
        program = shutil.which("nats-server", path=f"{os.environ['PATH']}:/usr/sbin")
        if program is None:
            pytest.skip("nats-server is not installed")
        self.folder.mkdir(parents=True, exist_ok=True)
        file = self.folder / "nats.conf"
        file.write_text(json.dumps(self.settings, indent=1))
        with (self.folder / "log").open("wb") as log:
            self._process = subprocess.Popen([program, "-c", file], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        _wait(lambda: "Server is ready" in self.log or self._process.poll() is not None, TIMEOUT_S)
        assert "Server is ready" in self.log, self.log

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()

    def announce_end(self) -> None:
        """Enter lame duck mode. It closes its connections after `lame_duck_grace_period`."""
        self._process.send_signal(signal.SIGUSR2)

    def freeze(self) -> None:
        self._process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.pid, os.WSTOPPED)

    def thaw(self) -> None:
        self._process.send_signal(signal.SIGCONT)

    def monitor(self, path: str) -> dict[str, Any]:
        """A page of the monitoring port, such as `/connz?subs=1`."""
        connection = http.client.HTTPConnection(_HOST, self.monitor_port, timeout=TIMEOUT_S)
        try:
            connection.request("GET", path)
            return json.load(connection.getresponse())
        finally:
            connection.close()


class NatsServers:
    """`count` servers, which run within `with`.

    Args:
        users: as in the server's file: `{"user": …, "password": …, "permissions": …}`.
        tls: clients must speak TLS; `ca_file` is the certificate of `authority`, which also issues those of clients.
        mqtt: listen at each server's `mqtt_port`. MQTT needs JetStream, so it turns that on.
        domain: of its JetStream.
        is_hub: listen for leaf nodes at each server's `leaf_port`.
        hub_port: be a leaf node of the server there.
        more: further settings of each server, such as `max_payload`.
    """

    def __init__(
        self,
        folder: Path,
        count: int = 1,
        *,
        jetstream: bool = False,
        users: Sequence[Mapping[str, Any]] = (),
        tls: bool = False,
        mqtt: bool = False,
        domain: str = "",
        is_hub: bool = False,
        hub_port: int = 0,
        more: Mapping[str, Any] | None = None,
    ) -> None:
        ports = free_ports(5 * count)
        self._servers = [NatsServer(folder / f"nats{number}", ports[5 * number : 5 * number + 5]) for number in range(count)]
        self._has_jetstream = jetstream or mqtt
        self.ca_file = folder / "nats-ca.pem"
        self.authority = trustme.CA() if tls else None
        for server in self:
            if self._has_jetstream:
                server.settings["jetstream"] = {"store_dir": str(server.folder)} | ({"domain": domain} if domain else {})
            if is_hub:
                server.settings["leafnodes"] = {"listen": f"{_HOST}:{server.leaf_port}", "no_advertise": True}
            if hub_port:
                server.settings["server_name"] = f"leaf-{server.name}"
                server.settings["leafnodes"] = {"remotes": [{"url": f"nats://{_HOST}:{hub_port}"}]}
            if users:
                server.settings["authorization"] = {"users": list(users)}
            if tls:
                server.settings["tls"] = self._certify(server)
            if mqtt:
                server.settings["mqtt"] = {"listen": f"{_HOST}:{server.mqtt_port}"}
            if count > 1:
                routes = [f"nats://{_HOST}:{other.cluster_port}" for other in self if other is not server]
                server.settings["cluster"] = {"name": "test", "listen": f"{_HOST}:{server.cluster_port}", "routes": routes}
            server.settings.update(more or {})

    def __getitem__(self, index: int) -> NatsServer:
        return self._servers[index]

    def __iter__(self) -> Iterator[NatsServer]:
        return iter(self._servers)

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    @property
    def urls(self) -> list[str]:
        return [server.url for server in self]

    def start(self) -> None:
        """Start all, and return when they know each other. A cluster whose JetStream finds no leader is started anew."""
        for _ in range(3):
            for server in self:
                server.start()
            if _wait(self._is_formed, _FORMING_S):
                return
            self.kill()
        raise AssertionError(f"the servers form no cluster:\n{self[0].log}")

    def kill(self) -> None:
        for server in self:
            server.kill()

    def leader_of(self, stream: str) -> NatsServer:
        """The server that leads a replicated stream. All must run."""
        for server in self:
            for account in server.monitor("/jsz?streams=1").get("account_details", []):
                for detail in account.get("stream_detail", []):
                    if detail["name"] == stream and detail["cluster"].get("leader") == server.name:
                        return server
        raise LookupError(f"no server leads {stream}")

    def _is_formed(self) -> bool:
        others = len(self._servers) - 1
        if not others:
            return True
        if any(len({route["remote_id"] for route in server.monitor("/routez")["routes"]}) < others for server in self):
            return False
        if not self._has_jetstream:
            return True
        # Only the leader lists replicas.
        views = [server.monitor("/jsz").get("meta_cluster", {}).get("replicas", []) for server in self]
        return any(sum(replica["current"] for replica in replicas) == others for replicas in views)

    def _certify(self, server: NatsServer) -> dict[str, str]:
        server.folder.mkdir(parents=True, exist_ok=True)
        file = server.folder / "server.pem"
        self.authority.cert_pem.write_to_path(self.ca_file)
        self.authority.issue_cert(_HOST).private_key_and_cert_chain_pem.write_to_path(file)
        return {"cert_file": str(file), "key_file": str(file)}


def _wait(is_reached: Callable[[], bool], timeout_s: float) -> bool:
    deadline = time.monotonic() + timeout_s
    while not is_reached():
        if time.monotonic() > deadline:
            return False
        time.sleep(POLL_S)
    return True
