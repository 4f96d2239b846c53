"""Create tokens while the node is stopped: `majula init` creates the first one this way.

    python -m majula.runner.tokens [CONFIG] < request.json > answer.json

Request and answer are those of the operation `tokens.create`, as JSON on standard input and output, so that no secret appears in
a process list. The data directory is locked meanwhile. If a node holds the lock, use `majula token create` instead.
"""

from __future__ import annotations

import secrets
import sys
import time
from pathlib import Path

import msgspec

from majula.auth.operations import TokenCreateAnswer, TokenCreateRequest
from majula.auth.registry import ChangeResult, Create
from majula.auth.store import TokenStore
from majula.config import load_node_config
from majula.errors import ConfigError, InternalError, MajulaError
from majula.runner.exits import BAD_CONFIG, USAGE, NodeExit
from majula.runner.lock import DirectoryLock
from majula.system import files

REQUEST_BYTES = 1 << 20


def create_token(data_dir: Path, request: TokenCreateRequest, *, who: str = "") -> TokenCreateAnswer:
    """Create a token in the data directory of a stopped node. It is on disk when this returns.

    Args:
        data_dir: created if necessary.
        who: the name in the audit; empty: the user of this process, `uid:1000`.
    Raises:
        NodeExit: the node is running (ALREADY_RUNNING, with its pid), or the directory cannot be used.
        ConfigError: the file of tokens is damaged.
        MajulaError: the request is invalid (InvalidRequest, LimitReached), or the token cannot be stored (DiskFull, Unavailable).
    """
    lock = DirectoryLock(data_dir)
    try:
        token_store = TokenStore(data_dir, secrets.token_bytes)
        (result,) = token_store.commit([Create(request, who or f"uid:{files.user_id()}")], time.time())
    finally:
        lock.release()
    if isinstance(result, ChangeResult) and isinstance(result.answer, TokenCreateAnswer):
        return result.answer
    raise result if isinstance(result, MajulaError) else InternalError("the token was not made")


def main(arguments: list[str] | None = None) -> None:
    """Create the token, and end the process. The reason of a failure is on standard error."""
    given = sys.argv[1:] if arguments is None else arguments
    if len(given) > 1 or any(argument.startswith("-") for argument in given):
        print("usage: python -m majula.runner.tokens [CONFIG] < request.json", file=sys.stderr)
        sys.exit(USAGE)
    try:
        loaded = load_node_config(Path(given[0]) if given else None)
        request = msgspec.json.decode(sys.stdin.buffer.read(REQUEST_BYTES), type=TokenCreateRequest)
        answer = create_token(Path(loaded.config.data_dir), request)
    except ConfigError as error:
        print("\n".join(error.problems) or error.message, file=sys.stderr)
        sys.exit(BAD_CONFIG)
    except NodeExit as error:
        print(f"majula: {error.reason}", file=sys.stderr)
        sys.exit(error.code)
    except (MajulaError, msgspec.DecodeError) as error:
        print(f"majula: {error}", file=sys.stderr)
        sys.exit(USAGE)
    sys.stdout.write(msgspec.json.encode(answer).decode() + "\n")
