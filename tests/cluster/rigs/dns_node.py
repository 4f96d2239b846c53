"""The real node, whose DNS is the file in DNS_RECORDS: each name has the addresses in it. While it is empty, DNS fails."""

import os
import socket
from pathlib import Path

from majula.actors.io import resolving
from majula.link import name_watch
from majula.runner.__main__ import main
from majula.signaling import approaches


def use_records():
    records, numeric = Path(os.environ["DNS_RECORDS"]), socket.getaddrinfo

    def getaddrinfo(host, *arguments, **options):
        if not str(host).endswith(".test"):
            return numeric(host, *arguments, **options)
        if addresses := records.read_text().split():
            return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (address, 0)) for address in addresses]
        raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")

    socket.getaddrinfo = getaddrinfo
    resolving.RECHECK_S = 0.2
    name_watch.PAUSES_S = (0.2,)
    name_watch.CONFIRM_S = 0.0
    approaches.is_this_machine = lambda _: True  # port 443 is not the test's


if __name__ == "__main__":
    use_records()
    main()
