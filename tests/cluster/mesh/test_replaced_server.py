"""A member stays connected to a server whose name has moved. The rules are in `tests/unit/link/test_name_watch.py`."""

import pytest

from tests.cluster.mesh.test_failing_dns import mesh
from tests.cluster.rigs.findings_rig import until_passes

__all__ = ["mesh"]  # a fixture


@pytest.mark.parametrize("has_channel", [True, False], ids=["link and signaling", "only signaling"])
async def test_member_warns_once_that_the_name_has_moved_and_keeps_its_connections(mesh, has_channel):
    async def warns():
        texts = [one["text"] for one in (await home.status())["findings"] if one["code"] == "server_replaced"]
        assert len(texts) == 1 and "vps.test at 127.0.0.1, but that name now leads to 127.0.0.2" in texts[0]

    if not has_channel:
        lines = mesh.home.config.read_text().splitlines()
        mesh.home.config.write_text("\n".join(line for line in lines if not line.startswith("channels:")))
    home = await mesh.stage.start(mesh.home)
    await home.until_said("signaling.registered")
    if has_channel:
        await home.until_said("node.joined")
    before = len(home.events)
    mesh.records.write_text("127.0.0.2")
    await until_passes(warns)
    assert not {one["event"] for one in home.events[before:]} & {"link.down", "signaling.unreachable", "signaling.registered"}
