"""The guide to Celery and Django Channels, on a server and a home machine that has joined it."""

import sys
from contextlib import closing

from tests.cluster.rigs.homes import JOIN, Home, public_address
from tests.documents.walking import Place, document, environment_of, put_commands, walk
from tests.forks import write_program


async def test_the_guide_is_true_at_two_machines(tmp_path_factory, tmp_path):
    commands = put_commands(tmp_path / "bin")
    write_program(commands / "celery", [sys.executable, "-m", "celery"])
    environment = environment_of(commands)
    with closing(Home(tmp_path_factory.mktemp("v"))) as vps, closing(Home(tmp_path_factory.mktemp("h"))) as home:
        vps.run(f"majula up --compact --name vps --public {public_address()} --port $PORT")
        home.run(f"{JOIN} --compact", vps.invite("home"))
        machines = {  # they share a folder, in place of the copy
            name: Place(tmp_path, environment | machine.variables | {"PATH": environment["PATH"]})
            for name, machine in (("vps", vps), ("home", home))
        }
        await walk(document("docs/guides/celery-and-channels.md"), tmp_path, environment, {}, machines=machines)
