"""Writes an archive of `majula backup` with the installed version: `python -m tests.stored.write_backup EMPTY_FOLDER`."""

from __future__ import annotations

import secrets
import sys
from contextlib import closing
from pathlib import Path

from tests.cluster.rigs.homes import Home, public_address

MORE = """\
stores: [{name: jobs, kind: queue, attempts: 0}]
raft: [{group: orders, peers: [vps], dbpath: orders-db}]
token: file:mesh.token
"""


def main(folder: Path) -> None:
    with closing(Home(folder)) as home:
        home.run(f"majula up --public {public_address()} --name vps --compact --port $PORT && majula down")
        secret = home.file.with_name("mesh.token")
        secret.touch(0o600)
        secret.write_text(secrets.token_hex(16))
        home.file.write_text(home.file.read_text() + MORE)
        home.run("majula up && majula invite home && majula token create --scope 'publish:*'")
        home.run("majula store append jobs photos.resize 1 && majula raft put orders bolt 99")
        print(home.run("majula backup backup.tar && gzip -9 backup.tar"))


if __name__ == "__main__":
    main(Path(sys.argv[1]).absolute())
