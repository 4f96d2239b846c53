"""`python -P write_servers.py`: write a member's list of further servers, with the certificate of its authority.

The working directory is an empty folder. PYTHONPATH leads to the commit whose format is wanted.
"""

import secrets
import time
from pathlib import Path

from majula.datadir import store_file
from majula.identity.certificate import make_authority, to_pem
from majula.identity.files import AUTHORITY_CERTIFICATE, SERVERS
from majula.identity.keys import NodeKeys
from majula.identity.servers import Server, ServerBook

if __name__ == "__main__":
    keys = NodeKeys.from_bytes(secrets.token_bytes(32))
    store_file(Path(AUTHORITY_CERTIFICATE), to_pem(make_authority(keys, serial=secrets.token_bytes(16), now_wall_s=time.time())))
    book = ServerBook(keys.public)
    book.sign(keys, "vps", (Server("vps2", "22" * 32, "vps2.test:18443"), Server("vps3", "33" * 32, "[2001:db8::3]:2000")))
    store_file(Path(SERVERS), book.encode())
