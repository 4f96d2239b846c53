"""The machines of docs/guides/machines.md on loopback, for guides that begin where that one ends."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.cluster.rigs.homes import JOIN, Home, public_address
from tests.documents.walking import Place, environment_of, put_commands


@contextmanager
def linked_machines(folder: Path, *members: str) -> Iterator[Mapping[str, Place]]:
    """`vps` after `majula up --public`, and the members after `majula join`. `$PORT` is the port of a machine's gateway."""
    commands = put_commands(folder / "bin")
    homes = {name: Home(folder / name) for name in ("vps", *members)}
    places = {}
    with ExitStack() as running:
        for name, home in homes.items():
            home.folder.mkdir()
            running.callback(home.close)
            home.variables = environment_of(commands) | home.variables | {"PATH": environment_of(commands)["PATH"]}
            places[name] = Place(home.folder, home.variables)
            if name == "vps":
                home.run(f"majula up --name vps --port $PORT --public {public_address()}")
            else:
                home.run(JOIN, given=homes["vps"].invite(name))
        yield places
