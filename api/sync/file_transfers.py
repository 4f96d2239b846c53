"""`FileTransfers` of the synchronous client."""

# Written by `make docs` from majula/api/sdk/file_transfers.py: change that one.

from __future__ import annotations

from majula.api.sync.requests import Requests


class FileTransfers(Requests):
    """Copy files and folders between nodes."""
