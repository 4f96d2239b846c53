"""What Kubernetes would make of packaging/kubernetes.yaml and the image, in namespaces.

    client -- haproxy, as the Service -- pod, pod, pod

A pod has its own network with a new address, its own processes, and a read-only root with this machine's programs. Command,
file, variables, user, volumes, modes, probes and hooks are those of the manifest and the Dockerfile. A hosts file replaces DNS.
"""

from __future__ import annotations

import compileall
import json
import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from itertools import count
from pathlib import Path
from shlex import join, quote
from typing import Any

import psutil
import yaml

from tests.conformance.clients.programs import program
from tests.crashes import watch_log
from tests.named import REPOSITORY
from tests.netns.network import Host, Network
from tests.volumes import apply_fs_group, write_secret
from tests.waiting import TIMEOUT_S, block_until

PACKAGING = REPOSITORY / "packaging"
DOCKERFILE = (PACKAGING / "Dockerfile").read_text()
OBJECTS = {(one["kind"], one["metadata"]["name"]): one for one in yaml.safe_load_all((PACKAGING / "kubernetes.yaml").read_text())}
SET = OBJECTS["StatefulSet", "majula"]["spec"]
POD = SET["template"]["spec"]
(CONTAINER,) = POD["containers"]
SERVICE = "majula"
(PORT,) = (entry["port"] for entry in OBJECTS["Service", SERVICE]["spec"]["ports"])

_OF_THE_SYSTEM = ("/usr", "/bin", "/sbin", "/lib", "/lib64", "/dev", "/etc/alternatives")
_ETC = {"passwd": "root:x:0:0::/root:/bin/sh", "group": "root:x:0:", "nsswitch.conf": "hosts: files"}


def instruction(start: str) -> str:
    """The rest of the one line that begins so, in the Dockerfile's last stage."""
    (rest,) = re.findall(rf"^{start} (.*)", DOCKERFILE.rpartition("\nFROM ")[2], re.MULTILINE)
    return rest


class Container:
    """The image, running with these arguments. Its standard error goes to `log`, its standard output to `out`.

    mounts: a file or folder for each path within. groups: beside that of the image's user.
    """

    def __init__(
        self,
        host: Host,
        folder: Path,
        arguments: Sequence[str],
        *,
        variables: Mapping[str, str],
        mounts: Mapping[str, Path],
        groups: Sequence[int] = (),
    ) -> None:
        self.host, self.log, self.out = host, folder / "stderr", folder / "stdout"
        user, group = instruction("USER").split(":")
        self._as_user = ["setpriv", f"--reuid={user}", f"--regid={group}", f"--groups={','.join(map(str, (group, *groups)))}"]
        self._as_user += ["--bounding-set=-all", "--no-new-privs", "env", f"--chdir={instruction('WORKDIR')}"]
        of_image = dict(word.split("=") for word in instruction("ENV").split())
        self._variables = {**of_image, "PATH": f"{Path(sys.executable).parent}:/usr/sbin:/usr/bin:/sbin:/bin", **variables}
        script = _boot_script(folder / "root", host.name, mounts)
        command = ["chroot", str(folder / "root"), *self._as_user, *json.loads(instruction("ENTRYPOINT")), *arguments]
        private = ["unshare", "--mount", "--propagation=private", "--uts", "--ipc", "--pid", "--fork", "--kill-child"]
        (folder / "root").mkdir()
        watch_log(self.log)
        with self.log.open("w") as log, self.out.open("w") as out:
            self._holder = subprocess.Popen(
                [*host.prefix, *private, "sh", "-ec", f"{script}\nexec {join(command)}"],
                env=self._variables,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=log,
                start_new_session=True,
            )

    @property
    def _init(self) -> int:
        return psutil.Process(self._holder.pid).children()[0].pid

    def run(self, *command: str) -> subprocess.CompletedProcess[str]:
        """As `kubectl exec`."""
        enter = ["nsenter", f"--target={self._init}", "--net", "--mount", "--uts", "--ipc", "--pid", "--root", "--wd"]
        options = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True, "timeout": TIMEOUT_S}
        return subprocess.run([*enter, *self._as_user, *command], env=self._variables, check=False, **options)

    def check_alive(self) -> None:
        assert self._holder.poll() is None, self.log.read_text()

    def said(self, event: str) -> list[dict[str, Any]]:
        """Its log's lines of this event. Every line must be JSON."""
        return [line for line in map(json.loads, self.log.read_text().split("\n")[:-1]) if line["event"] == event]

    def stop(self) -> int:
        """Send SIGTERM to its process 1, and return the exit code."""
        os.kill(self._init, signal.SIGTERM)
        return self._holder.wait(TIMEOUT_S)

    def close(self) -> None:
        with suppress(psutil.NoSuchProcess, IndexError):  # the kernel ends the others before it reports the end of process 1
            if self._holder.poll() is None:
                os.kill(self._init, signal.SIGKILL)
        self._holder.wait()


def _boot_script(root: Path, name: str, mounts: Mapping[str, Path]) -> str:
    lines = ["umask 022", f"hostname {quote(name)}", f"mount -n -t tmpfs -o mode=755 none {quote(str(root))}"]
    lines += [f"cd {quote(str(root))}", "mkdir etc proc"]
    lines += [f"echo {quote(text)} >etc/{file}" for file, text in _ETC.items()]
    system = [path for path in map(Path, _OF_THE_SYSTEM) if path.exists()]
    ours = sorted({Path(path).resolve() for path in (sys.base_prefix, sys.prefix, REPOSITORY)} - {Path("/usr")})
    # Volumes first: the repository may lie below /tmp.
    for within, source in (*mounts.items(), *((str(path), path) for path in (*system, *ours))):
        target = quote(f".{within}")
        lines.append(f"mkdir -p {target}" if source.is_dir() else f"install -D /dev/null {target}")
        lines.append(f"mount -n --rbind {quote(str(source))} {target}")
    lines += ["mount -n -t tmpfs -o mode=1777,size=64m none dev/shm", "mount -n -t proc none proc"]
    return "\n".join([*lines, "mount -n -o remount,ro,bind ."])


class Cluster:
    """The StatefulSet and its two Services. secret: what new pods get as the Secret. pods: the running ones, by name."""

    def __init__(self, network: Network, folder: Path, stack: ExitStack, secret: Mapping[str, str]) -> None:
        self._network, self._folder, self._stack = network, folder, stack
        self.secret = dict(secret)
        self.pods: dict[str, Container] = {}
        self.names = [f"majula-{ordinal}" for ordinal in range(SET["replicas"])]
        self._numbers = count()
        self._ready: set[str] = set()
        self._balancer = network.host("balancer")
        self._hosts = folder / "hosts"
        self._hosts.touch()
        self._hosts.chmod(0o644)
        self._publish_names()
        self._start_balancer()

    # --- the controller

    def create(self) -> None:
        """Start all pods from nothing, and wait until they are ready."""
        for name in self.names:
            self.start_pod(name)
            if SET.get("podManagementPolicy") != "Parallel":
                assert self.becomes_ready(name)
        assert all(map(self.becomes_ready, self.names))

    def roll(self) -> list[str]:
        """As `kubectl rollout restart`. Returns the pods that it has replaced; it stops at one that does not become ready."""
        replaced = []
        for name in reversed(self.names):
            self.delete_pod(name)
            self.start_pod(name)
            replaced.append(name)
            if not self.becomes_ready(name):
                break
        return replaced

    def becomes_ready(self, name: str) -> bool:
        """Wait until the pod passes its probes, or says that it is refused and has no link."""
        pod = self.pods[name]

        def is_shut_out() -> bool:
            return bool(pod.said("link.refused")) and any(line["code"] == "no_link" for line in pod.said("finding.started"))

        block_until(lambda: self.passes(name, "startupProbe"))
        block_until(lambda: self.passes(name, "readinessProbe") or is_shut_out())
        assert self.passes(name, "livenessProbe")
        if not self.passes(name, "readinessProbe"):
            return False
        self._ready.add(name)
        self._publish_names()
        self._tell_balancer(f"set server pods/{name} addr {pod.host.address}; set server pods/{name} state ready")
        return True

    # --- the kubelet

    def volume_of(self, name: str) -> Path:
        return self._folder / f"claim-{name}"

    def start_pod(self, name: str) -> None:
        (folder := self._folder / f"{name}-{next(self._numbers)}").mkdir()
        group = POD["securityContext"]["fsGroup"]
        volumes = {volume["name"]: _make_volume(volume, folder / volume["name"], group) for volume in POD["volumes"]}
        (claim,) = SET["volumeClaimTemplates"]
        volumes[claim["metadata"]["name"]] = self.volume_of(name)
        self.volume_of(name).mkdir(0o755, exist_ok=True)
        apply_fs_group(self.volume_of(name), group)  # whatever `fsGroupChangePolicy` says: some drivers ignore it
        mounts = {mount["mountPath"]: volumes[mount["name"]] / mount.get("subPath", "") for mount in CONTAINER["volumeMounts"]}
        assert CONTAINER["envFrom"] == [{"secretRef": {"name": "majula"}}]
        fields = {"metadata.name": name}
        variables = self.secret | {one["name"]: fields[one["valueFrom"]["fieldRef"]["fieldPath"]] for one in CONTAINER["env"]}
        self.pods[name] = self._start(folder, CONTAINER["args"], variables=variables, mounts=mounts, groups=[group])
        self._publish_names()

    def delete_pod(self, name: str) -> None:
        """The Service drops the pod, its hook runs, and it stops. Then its address is silent."""
        pod = self.pods[name]
        self._ready.discard(name)
        self._tell_balancer(f"set server pods/{name} state maint")
        assert pod.run(*CONTAINER["lifecycle"]["preStop"]["exec"]["command"]).returncode == 0
        assert pod.stop() == 0 and pod.said("node.stopped") and not pod.said("node.not_drained"), pod.log.read_text()
        self._network.unplug(pod.host.name)
        del self.pods[name]
        self._publish_names()

    def passes(self, name: str, probe: str) -> bool:
        self.pods[name].check_alive()
        asked = CONTAINER[probe]["httpGet"]
        (port,) = (one["containerPort"] for one in CONTAINER["ports"] if one["name"] == asked["port"])
        return self.get(self.pods[name].host.address, port, asked["path"])[0] == 200

    def get(self, address: str, port: int, path: str, **headers: str) -> tuple[int, str]:
        """Status and text of a request from beside the pods; 0: there was no answer."""
        with closing(HTTPConnection(address, port)) as connection:
            connection.sock = self._balancer.socket(socket.AF_INET, socket.SOCK_STREAM)
            connection.sock.settimeout(TIMEOUT_S)
            try:
                connection.sock.connect((address, port))
                connection.request("GET", path, headers=headers)
                response = connection.getresponse()
                return response.status, response.read().decode()
            except (OSError, HTTPException) as error:
                return 0, repr(error)

    def start_beside(self, name: str, arguments: Sequence[str], variables: Mapping[str, str]) -> Container:
        """Start another container of the image, with a volume of this name, as Docker does."""
        (folder := self._folder / f"{name}-{next(self._numbers)}").mkdir()
        (folder / "tmp").mkdir()
        (folder / "tmp").chmod(0o1777)
        self.volume_of(name).mkdir(0o700, exist_ok=True)
        os.chown(self.volume_of(name), *map(int, instruction("USER").split(":")))
        mounts = {"/tmp": folder / "tmp", instruction("VOLUME"): self.volume_of(name)}
        return self._start(folder, arguments, variables=variables, mounts=mounts)

    def _start(self, folder: Path, arguments: Sequence[str], *, mounts: Mapping[str, Path], **options: Any) -> Container:
        host = self._network.host(folder.name)
        container = Container(host, folder, arguments, mounts={**mounts, "/etc/hosts": self._hosts}, **options)
        self._stack.callback(container.close)
        return container

    # --- the Services

    def _publish_names(self) -> None:
        headless = OBJECTS["Service", SET["serviceName"]]["spec"]
        lines = ["127.0.0.1 localhost", f"{self._balancer.address} {SERVICE}"]
        for name, pod in self.pods.items():
            if name in self._ready or headless.get("publishNotReadyAddresses"):
                lines.append(f"{pod.host.address} {name}.{SET['serviceName']}")
        # In one write, without truncating: the pods have this very file, and read it at any time.
        with self._hosts.open("r+") as file:
            file.write("\n".join(lines).ljust(1_000) + "\n")

    def _start_balancer(self) -> None:
        servers = "".join(f"    server {name} 127.0.0.1:{PORT} disabled\n" for name in self.names)
        (configuration := self._folder / "haproxy.cfg").write_text(
            "global\n    maxconn 100\n    stats socket 127.0.0.1:9999 level admin\n"
            "defaults\n    mode tcp\n    retries 0\n    timeout connect 5s\n    timeout client 5m\n    timeout server 5m\n"
            f"listen pods\n    bind :{PORT}\n    balance roundrobin\n{servers}"
        )
        command = [*self._balancer.prefix, program("haproxy"), "-db", "-q", "-f", configuration]
        self._stack.callback(self._stack.enter_context(subprocess.Popen(command)).kill)
        block_until(lambda: "9999" in self._balancer.run("ss", "-Hltn"))

    def _tell_balancer(self, commands: str) -> None:
        with self._balancer.socket(socket.AF_INET, socket.SOCK_STREAM) as control:
            control.connect(("127.0.0.1", 9999))
            control.sendall(commands.encode() + b"\n")
            while control.recv(4_096):
                pass


def _make_volume(volume: Mapping[str, Any], folder: Path, group: int) -> Path:
    folder.mkdir()
    if "configMap" in volume:
        contents = {name: text.encode() for name, text in OBJECTS["ConfigMap", volume["configMap"]["name"]]["data"].items()}
        write_secret(folder, contents, group=group, mode=volume["configMap"].get("defaultMode", 0o644) | 0o440)
        for made in (folder, folder / "..data"):
            made.chmod(0o755)
    else:
        assert volume["emptyDir"] == {}
        folder.chmod(0o777)
        apply_fs_group(folder, group)
    return folder


@contextmanager
def open_cluster(folder: Path, secret: Mapping[str, str]) -> Iterator[Cluster]:
    """A cluster without pods. An exception gets the end of their logs as a note."""
    program("tini")
    for name in ("majula", "actors", "api"):
        compileall.compile_dir(REPOSITORY / name, quiet=1, rx=re.compile("node_modules"))  # the user cannot store bytecode
    with ExitStack() as stack:
        try:
            yield Cluster(stack.enter_context(Network()), folder, stack, secret)
        except Exception as error:
            for log in sorted(folder.glob("*/stderr"), key=lambda path: path.stat().st_mtime)[-5:]:
                error.add_note("\n".join([f"{log.parent.name}:", *log.read_text().splitlines()[-25:]]))
            raise
