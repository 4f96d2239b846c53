"""Scenes of a mesh with two servers. See `findings_rig`."""

from majula import findings
from majula.wire.addresses import link_address, signaling_keys
from tests.cluster.rigs.findings_rig import Expected, scene, start_again
from tests.cluster.rigs.homes import public_address
from tests.cluster.telemetry.findings_of_mesh import Cluster

CERTIFIED = {"auth": "authority"}


async def two_servers(stage):
    """Start the member `home`, which is watched, and its servers. Returns the second server, and its address."""
    first, second = public_address(), public_address()
    dialing = {"type": "client", "remote_addr": link_address(first)}

    def server(name, address, *more_channels):
        listening = {"name": "public", "type": "server", "listen_addr": link_address(address)}
        return stage.node(name, mesh=CERTIFIED, channels=[listening, *more_channels], public={"address": address})

    signaling = {"enabled": True, "peer_id": "vps", **signaling_keys(first)}
    home = stage.node("home", mesh=CERTIFIED, channels=[{"name": "public", **dialing}], signaling_server=signaling)
    vps, vps2 = server("vps", first), server("vps2", second, {"name": "authority", **dialing})
    await Cluster(stage).found(vps, home, vps2)
    await stage.start(home, vps2)
    await vps.client.add_server("vps2", second)
    await home.until_said("link.up", "link:auto")
    return vps2, second


@scene(Expected(findings.SERVER_AWAY, "router", "start vps2, or run `majula servers remove vps2` at vps"))
async def second_server_is_off(stage):
    vps2, _ = await two_servers(stage)
    yield
    await vps2.stop()
    yield
    await start_again(vps2)


@scene(Expected(findings.SERVER_UNREACHABLE, "link:signaling", "the server vps2 runs, but this node cannot register there"))
async def second_server_has_moved_and_the_authority_was_not_told(stage):
    vps2, listed = await two_servers(stage)
    yield
    operator = await vps2.connect()
    await operator.change_config({"public": {"address": public_address()}})
    await stage.watched.kill("link:signaling")  # its successor checks at once, and not within an hour
    yield
    await operator.change_config({"public": {"address": listed}})
