"""Joining a Raft group as a learner, and leaving it, as changes of the configuration."""

from __future__ import annotations

import re
from posixpath import join, normpath
from typing import Any

from majula.config.operations import ConfigChangeRequest
from majula.config.plain import given_values
from majula.errors import Conflict, InvalidRequest, NotFound
from majula.raft.operations import JoinRequest, LeaveRequest


def learner_change(request: JoinRequest | LeaveRequest, text: bytes, *, data_dir: str) -> ConfigChangeRequest:
    """The operation as a change of this text.

    Raises:
        Conflict: this node votes in the group. NotFound: this node is no learner of it.
        InvalidRequest: the directory is not below `data_dir`.
    """
    section = given_values(text).get("raft")
    there = [entry for entry in section if isinstance(entry, dict)] if isinstance(section, list) else []
    name = request.group
    old = next((entry for entry in there if entry.get("group") == name), None)
    if old is not None and not old.get("learner"):
        raise Conflict(f"this node votes in the group {name!r}: change its file to end that", group=name)
    change: Any
    if isinstance(request, LeaveRequest):
        if old is None:
            raise NotFound(f"this node is no learner of a group {name!r}", group=name)
        change = {name: None}
    elif old is not None:
        change = {name: {"peers": list(request.peers)}}
    else:
        entry = {"group": name, "peers": list(request.peers), "dbpath": _directory(request, data_dir), "learner": True}
        change = {name: entry} if there else [entry]
    return ConfigChangeRequest(change={"raft": change}, dry_run=request.dry_run)


def default_directory(group: str, data_dir: str) -> str:
    """Where a learner stores its copy, unless the client names a directory."""
    return normpath(join(data_dir, "raft", re.sub(r"[^A-Za-z0-9_-]+", "-", group)))


def _directory(request: JoinRequest, data_dir: str) -> str:
    """Where the copy is stored. A client chooses it, so it must not lie anywhere else on this machine."""
    found = normpath(join(data_dir, request.dbpath)) if request.dbpath else default_directory(request.group, data_dir)
    if not found.startswith(f"{normpath(data_dir)}/"):
        raise InvalidRequest(f"{request.dbpath!r} is not below the node's data_dir", dbpath=request.dbpath)
    return found
