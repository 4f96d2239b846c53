"""By default, a gateway does not have the node's key in its memory."""

from __future__ import annotations

from pathlib import Path

from cryptography.hazmat.primitives.serialization import load_pem_private_key

from tests.cluster.rigs.mesh_rig import PATIENT, MeshRig


def holds(pid: int, *secrets: bytes) -> bool:
    """Whether the writable memory of a process of this test has one of them."""
    with Path(f"/proc/{pid}/mem").open("rb", buffering=0) as memory:
        for line in Path(f"/proc/{pid}/maps").read_text().splitlines():
            addresses, rights, *_ = line.split()
            if rights.startswith("rw"):
                start, end = (int(address, 16) for address in addresses.split("-"))
                memory.seek(start)
                try:
                    content = memory.read(end - start)
                except OSError:  # the process has freed it meanwhile
                    continue
                if any(secret in content for secret in secrets):
                    return True
    return False


async def test_the_links_hold_the_key_and_the_gateway_does_not(tmp_path: Path) -> None:
    async with MeshRig(tmp_path, more={"*": PATIENT}, is_encrypted=True) as rig:
        node = rig.nodes["a"]
        pem = (node.data_dir / "identity.key").read_bytes()
        spellings = load_pem_private_key(pem, None).private_bytes_raw(), pem.splitlines()[1]
        roles = await node.roles()
        (gateway,), (link,) = ([role for role in roles if role.startswith(kind)] for kind in ("gateway:", "link:"))
        assert holds(await node.pid(link), *spellings)
        assert not holds(await node.pid(gateway), *spellings)
