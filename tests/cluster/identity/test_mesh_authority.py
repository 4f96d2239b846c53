"""A node becomes the authority of a mesh, another one joins by an invite, and strangers' certificates are not good enough."""

from __future__ import annotations

import secrets
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio

import majula
from majula.identity.certificate import issue, make_authority
from majula.identity.files import load_authority
from majula.identity.keys import SEED_BYTES, NodeKeys
from majula.identity.trust import Trust
from tests.cluster.rigs.node_rig import NodeRig, free_ports, read_files
from tests.cluster.rigs.stranger import Stranger, greet
from tests.cluster.rigs.terminal import run_majula

pytestmark = [pytest.mark.compact, pytest.mark.asyncio(loop_scope="module")]

_DAY_S = 86_400


def some_keys() -> NodeKeys:
    return NodeKeys.from_bytes(secrets.token_bytes(SEED_BYTES))


class Cluster:
    """Its authority, which runs, and a node that has not joined yet."""

    def __init__(self, folder: Path) -> None:
        (self.port,) = free_ports(1)
        self.root = self._node(folder / "root", f"type: server, listen_addr: '127.0.0.1:{self.port}'")
        self.leaf = self._node(folder / "leaf", f"type: client, remote_addr: '127.0.0.1:{self.port}'")

    @staticmethod
    def _node(folder: Path, channel: str) -> NodeRig:
        extra = f"mesh: {{auth: authority}}\nchannels: [{{{channel}, tcp: {{tls: 'off', max_connections_per_sec: 1000}}}}]\n"
        return NodeRig(folder, module="majula.runner", node_id=folder.name, entry="auth: token", extra=extra)

    async def greet(
        self, node_id: str = "mallory", *, has_own_key: bool = True, made_s_ago: float = 0.0, is_ours: bool = True
    ) -> Stranger:
        """Somebody comes with a certificate, valid for a day. is_ours: of this mesh's authority."""
        ours = load_authority(self.root.data_dir)
        assert ours is not None
        keys, authority, certificate = some_keys(), ours.keys, ours.certificate
        if not is_ours:
            authority = some_keys()
            certificate = make_authority(authority, serial=secrets.token_bytes(16), now_wall_s=time.time() - _DAY_S)
        own = issue(
            certificate,
            authority,
            node_id=node_id,
            key=keys.public if has_own_key else some_keys().public,
            serial=secrets.token_bytes(16),
            now_wall_s=time.time() - made_s_ago,
            valid_s=_DAY_S,
        )
        trust = Trust(node_id="mallory", keys=keys, mode="authority", certificate=own, authority=certificate)
        return await greet(self.port, keys=keys, trust=trust)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def cluster(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Cluster]:
    made = Cluster(tmp_path_factory.mktemp("c"))
    code, _, error = await run_majula("cluster", "init", str(made.root.config))
    assert code == 0, error
    async with made.root:
        yield made


async def test_node_joins_by_an_invite_and_links_and_the_invite_is_in_no_file_and_no_log(cluster: Cluster) -> None:
    root, leaf = cluster.root, cluster.leaf
    with pytest.raises(AssertionError, match="majula node join"):
        async with leaf:
            pass
    async with majula.connect(root.address()) as client:
        invite = (await client.invite()).secret
    where = f"127.0.0.1:{root.ports[0]}"
    code, out, error = await run_majula("node", "join", where, str(leaf.config), "--token", "-", given=f"{invite}\n")
    assert code == 0 and "leaf has a certificate" in out, error
    async with leaf:
        await leaf.until_said("link.up")
    assert [event["key"] for event in root.said("node.certified")]
    kept = read_files(root.folder, leaf.folder).values()
    assert invite.encode() not in b"".join(kept) and invite not in root.log_text(100_000)


async def test_a_node_of_the_authority_is_linked(cluster: Cluster) -> None:
    stranger = await cluster.greet()
    assert stranger.is_linked, stranger.code
    stranger.close()


async def test_a_node_of_another_authority_is_refused_and_both_sides_say_so(cluster: Cluster) -> None:
    stranger = await cluster.greet(is_ours=False)
    assert stranger.code == "wrong_authority"
    await cluster.root.until(lambda: any(one["reason"] == "wrong_authority" for one in cluster.root.said("link.refused")))


async def test_a_certificate_that_is_not_good_enough_is_refused(cluster: Cluster) -> None:
    assert (await cluster.greet(made_s_ago=3 * _DAY_S)).code == "certificate_expired"
    assert (await cluster.greet("leaf")).code == "wrong_certificate"  # it names another node
    assert (await cluster.greet(has_own_key=False)).code == "wrong_certificate"


async def test_a_token_proves_nothing_to_a_node_with_an_authority(cluster: Cluster) -> None:
    assert (await greet(cluster.port, token=secrets.token_hex(32))).code == "wrong_mode"
