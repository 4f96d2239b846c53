"""packaging/kubernetes.yaml through its life, from nothing to a lost volume; and a home machine in a container."""

import json
import re
import secrets
import shutil

import pytest
import yaml

from tests.named import REPOSITORY
from tests.netns.needs import missing
from tests.netns.pods import PACKAGING, PORT, SERVICE, instruction, open_cluster
from tests.waiting import block_until

HEALTH_CHECK = json.loads(instruction("HEALTHCHECK .* CMD"))
COMPOSE_CHECK = yaml.safe_load((PACKAGING / "compose-replicas.yaml").read_text())["x-replica"]["healthcheck"]["test"][1:]

pytestmark = pytest.mark.timeout(600)


@pytest.fixture
def cluster(tmp_path):
    if reason := missing():
        pytest.skip(reason)
    with open_cluster(tmp_path, {name: secrets.token_hex(32) for name in ("MESH_TOKEN", "APP_TOKEN", "METRICS_TOKEN")}) as made:
        yield made


def start_application(cluster):
    variables = {"MAJULA_ADDRESS": f"ws://{SERVICE}:{PORT}", "MAJULA_TOKEN": cluster.secret["APP_TOKEN"], "MAJULA_PLAINTEXT": "1"}
    return cluster.start_beside("app", ["python", str(REPOSITORY / "tests/netns/pod_client.py")], variables)


def goes_on(application):
    before = application.out.stat().st_size

    def has_done_both():
        application.check_alive()
        return {"wrote", "called"} <= set(application.out.read_text()[before:].split())

    block_until(has_done_both)


def findings(pod):
    return [finding["text"] for finding in json.loads(pod.run("majula", "status", "--json").stdout)["findings"]]


def test_replicas_serve_through_updates_a_wrong_secret_and_a_lost_volume(cluster):
    cluster.create()
    application = start_application(cluster)
    goes_on(application)

    addresses = {pod.host.address for pod in cluster.pods.values()}
    assert cluster.roll() == ["majula-2", "majula-1", "majula-0"]
    assert addresses.isdisjoint(pod.host.address for pod in cluster.pods.values())
    goes_on(application)
    scraper = {"Authorization": f"Bearer {cluster.secret['METRICS_TOKEN']}"}
    for pod in cluster.pods.values():
        status, metrics = cluster.get(pod.host.address, PORT, "/metrics", **scraper)
        assert status == 200 and "majula_raft_is_caught_up" in metrics
        assert pod.run(*HEALTH_CHECK).stdout == "serving\n" and pod.run(*COMPOSE_CHECK).returncode == 0
        block_until(lambda pod=pod: not findings(pod))

    right = cluster.secret["MESH_TOKEN"]
    cluster.secret["MESH_TOKEN"] = secrets.token_hex(32)
    assert cluster.roll() == ["majula-2"]
    goes_on(application)
    assert not cluster.passes("majula-2", "readinessProbe") and cluster.pods["majula-2"].run(*COMPOSE_CHECK).returncode == 1
    block_until(lambda: "the token differs" in " ".join(findings(cluster.pods["majula-2"])))

    cluster.secret["MESH_TOKEN"] = right
    cluster.delete_pod("majula-2")
    shutil.rmtree(cluster.volume_of("majula-2"))
    cluster.start_pod("majula-2")
    assert not cluster.becomes_ready("majula-2")
    block_until(lambda: "majula node forget majula-2" in " ".join(findings(cluster.pods["majula-2"])))
    for name in ("majula-0", "majula-1"):
        assert cluster.pods[name].run("majula", "node", "forget", "majula-2").returncode == 0
    block_until(lambda: cluster.passes("majula-2", "readinessProbe"))
    assert cluster.becomes_ready("majula-2")
    cluster.delete_pod("majula-1")  # so the new copy must vote
    goes_on(application)

    assert application.stop() == 0, application.log.read_text()
    name, *reconnects = application.out.read_text().splitlines()[-1].split()
    assert name == "reconnects" and all(map(int, reconnects))


def test_home_machine_of_the_guide_joins_once_and_returns_from_its_volume(cluster):
    (line,) = re.findall(r" majula (majula join .*)", (REPOSITORY / "docs/guides/containers.md").read_text())
    public = "exec majula up --foreground --name vps --public $(ip -4 -o address show eth0 | grep -oP 'inet \\K[0-9.]+')"
    server = cluster.start_beside("vps", ["sh", "-c", public], {})
    block_until(lambda: server.said("node.ready"))
    (invite,) = re.findall(r"mjj_\S+", server.run("majula", "invite", "home").stdout)
    for _ in range(2):
        home = cluster.start_beside("home", line.split(), {"INVITE": invite})
        block_until(lambda home=home: home.check_alive() or home.said("node.joined"))
        block_until(lambda home=home: home.run(*HEALTH_CHECK).returncode == 0)
        assert home.run("majula", "expose", "22").returncode == 0
        assert "restart it there" in home.run("majula", "restart").stderr
        assert home.stop() == 0
