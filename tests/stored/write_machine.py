"""`python -P write_machine.py EMPTY_FOLDER`: back up a running server that stores something of everything, to vps/backup.tar.gz.

PYTHONPATH leads to the commit whose format is wanted. Prints the constants of `test_machine.py`.
"""

import asyncio
import json
import os
import sys
from contextlib import closing
from pathlib import Path

import majula
from majula.config.changes.editing import edited
from tests.cluster.rigs.homes import JOIN, Home, public_address

SECRET = "7be0c1d95a3f4e68b2d7091c6f58a3e4"
MORE = """\
stores: [{name: jobs, attempts: 2, ack_s: 3600}, {name: readings, kind: log}]
raft: [{group: orders, peers: [vps]}]
token: file:mesh.token
"""


def make_home(folder: Path) -> Home:
    folder.mkdir()
    home = Home(folder)
    home.variables["PYTHONPATH"] = os.environ["PYTHONPATH"]
    return home


def make_mesh(vps: Home, folder: Path) -> None:
    """Two machines join, and one is removed. The server then loses its fixed port, so that a test can start it anywhere."""
    vps.run(f"majula up --public {public_address()} --name vps --single --port $PORT")
    for name in ("home", "stolen"):
        with closing(make_home(folder / name)) as member:
            member.run(f"{JOIN} --single", vps.invite(name))
            print(f"{name.upper()} = {json.loads(member.run('majula node identity --json'))['key']!r}")
    vps.run("majula nodes remove stolen && majula invite spare && majula down")
    vps.file.write_bytes(edited(vps.file.read_bytes(), {"public": None, "channels": None}))


async def fill_and_back_up(vps: Home) -> None:
    async with majula.connect() as client:
        shop = await client.create_token(["publish:orders.>"], note="shop")
        lost = await client.create_token(["*:*"], note="lost")
        await client.revoke_token(lost.token.id)
        print(f"VPS = {(await client.identity()).key!r}\nSHOP = {shop.secret!r}\nLOST = {lost.secret!r}")

        jobs = client.store("jobs")
        await jobs.append("resize", "dead", id="job-1")
        while found := await jobs.fetch("workers"):
            await jobs.settle("workers", found, "retry", error="no such photo")
        await jobs.append_many([majula.NewMessage("resize", state) for state in ("done", "held", "failed")])
        done, _, failed = await jobs.fetch("workers", limit=3)
        await jobs.settle("workers", [done])
        await jobs.settle("workers", [failed], "retry", delay_s=3_600)
        await jobs.append("mail", "delayed", delay_s=86_400)
        await jobs.append("resize", b"\xff\0", headers={"size": "größe"})

        readings = client.store("readings")
        await readings.append_many([majula.NewMessage("kitchen", degrees) for degrees in (20.5, 21, 19)])
        await readings.settle("chart", await readings.fetch("chart", limit=2))

        orders = client.raft("orders")
        await orders.put("größe", {"items": [1, None]})
        await orders.put("leased", b"\xff\0", ttl_s=86_400)
        await orders.put("deleted", 1)
        await orders.delete("deleted")
        async with client.election("door", candidate="porter", backed_by="orders"):
            await asyncio.to_thread(vps.run, "majula backup backup.tar.gz")


def main(folder: Path) -> None:
    with closing(make_home(folder / "vps")) as vps:
        make_mesh(vps, folder)
        vps.file.with_name("mesh.token").write_text(SECRET)
        vps.file.write_text(vps.file.read_text() + MORE)
        vps.run("majula up")
        os.environ.update(vps.variables)  # a client finds the node by them
        asyncio.run(fill_and_back_up(vps))


if __name__ == "__main__":
    os.umask(0o077)
    main(Path(sys.argv[1]).absolute())
